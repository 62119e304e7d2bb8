//! Views: what other gateways see of their changes, and how deep they go.

use super::queries::with_stack;
use super::{run, with_bench};

/// A gateway with an old catalog answers with the view as it is now, whether tablets are asked or not.
#[test]
fn a_view_that_another_gateway_has_replaced_is_the_new_one() {
    with_bench(|mut b| async move {
        b.ok("CREATE TABLE t (id int PRIMARY KEY, a int); INSERT INTO t VALUES (1, 10), (2, 20)")
            .await;
        b.ok("CREATE VIEW v AS SELECT a FROM t WHERE id = 1").await;
        b.ok("CREATE VIEW one AS SELECT 1 AS n").await;
        b.ok("CREATE VIEW above AS SELECT a + n AS sum FROM v, one").await;
        let mut other = b.other_gateway();
        assert_eq!(run(&mut other, "SELECT * FROM v").await, "[a]\n10");
        assert_eq!(run(&mut other, "SELECT * FROM one").await, "[n]\n1");
        assert_eq!(run(&mut other, "SELECT * FROM above").await, "[sum]\n11");
        b.ok("CREATE OR REPLACE VIEW v AS SELECT a, id FROM t WHERE id = 2").await;
        assert_eq!(run(&mut other, "SELECT * FROM v").await, "[a|id]\n20|2");
        b.ok("CREATE OR REPLACE VIEW one AS SELECT 2 AS n").await;
        assert_eq!(run(&mut other, "SELECT * FROM one").await, "[n]\n2");
        b.ok("CREATE OR REPLACE VIEW one AS SELECT 3 AS n").await;
        assert_eq!(run(&mut other, "SELECT * FROM above").await, "[sum]\n23");
        b.ok("DROP VIEW v CASCADE").await;
        let gone = run(&mut other, "SELECT * FROM v").await;
        assert!(gone.contains("relation \"v\" does not exist"), "{gone}");
    });
}

/// Nobody drops a table by a catalog that doesn't know what depends on it.
#[test]
fn a_view_that_another_gateway_has_made_keeps_its_table() {
    with_bench(|mut b| async move {
        b.ok("CREATE TABLE t (id int PRIMARY KEY)").await;
        let mut other = b.other_gateway();
        run(&mut other, "SELECT * FROM t").await;
        b.ok("CREATE VIEW v AS SELECT id FROM t").await;
        let refused = run(&mut other, "DROP TABLE t").await;
        assert!(refused.contains("cannot drop table t because"), "{refused}");
        assert!(refused.contains("view v depends on table t"), "{refused}");
    });
}

/// What recurses over views in views stays shallow, and the plan small.
#[test]
#[ignore = "long: .ci/full runs it"]
fn views_nest_only_so_deep() {
    with_stack(|| {
        with_bench(|mut b| async move {
            b.ok("CREATE VIEW v0 AS SELECT 1 AS n").await;
            let mut above = 1;
            let refused = loop {
                let (below, sum) = (above - 1, "n".to_owned() + &" + 1".repeat(10));
                let view = format!("CREATE VIEW v{above} AS SELECT {sum} AS n FROM v{below}");
                let made = b.run(&view).await;
                if made != "CREATE VIEW" {
                    break made;
                }
                above += 1;
            };
            assert!(refused.contains("too complex"), "{refused}");
            let deep = format!("SELECT {}n FROM v{}", "1 + ".repeat(290), above - 1);
            assert!(!b.run(&deep).await.contains("ERROR"));
        });
    });
}

#[test]
fn a_printed_definition_keeps_its_meaning_when_tables_change() {
    let views = [
        "as select * from l where e = 'x'",
        "(p, q) as select a, e from public.l",
        "(p, q) as select public.l.a as n, e from public.l order by n",
        "as select * from l natural full join r",
        "as select to_json(l) from l",
        "as select e, b from l, r",
        "as select b from l cross join r join r as o (j, b2) on true join (select 3 b) s using (b)",
        "as with l as materialized (select * from l) select * from l",
        "as select 2 = any ((select array[k] from r)::int[]) as found",
    ];
    let changes = [
        "select 1",
        "alter table l add b int",
        "alter table l rename a to z",
        "alter table l rename to m",
    ];
    with_bench(|mut b| async move {
        b.ok("create type e as enum ('x'); create table l (a int, k int, e e); create table r (k int, b int)").await;
        b.ok("insert into l values (1, 2, 'x'); insert into r values (2, 3)").await;
        for (number, view) in views.iter().enumerate() {
            b.ok(&format!("create view v{number} {view}")).await;
        }
        for change in changes {
            b.ok(change).await;
            for number in 0..views.len() {
                let printed = b.ok(&format!("select pg_get_viewdef('v{number}')")).await;
                let (_, query) = printed.split_once('\n').expect("a header");
                let expected = b.ok(&format!("select * from v{number}")).await;
                assert_eq!(b.ok(query).await, expected, "{change}: {query}");
            }
        }
    });
}
