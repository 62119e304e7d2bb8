//! Indexes: which queries use them, and that they hold what the table holds.

use super::{Bench, with_bench};
use crate::tests;

const TABLE: &str = "create table t (id int primary key, a int, b text, c int, unique (c))";

/// How a query reads the table: the line of the plan about that.
async fn way(b: &mut Bench, query: &str) -> String {
    let plan = b.ok(&format!("explain {query}")).await;
    let line = plan.lines().find(|line| line.contains(" Scan"));
    let line = line.expect("it reads").trim().trim_start_matches("->  ");
    line.trim_end_matches(" on public.t").to_owned()
}

#[test]
fn the_key_of_which_filters_say_most_is_read() {
    with_bench(|mut b| async move {
        b.ok(TABLE).await;
        b.ok("create index by_a on t (a, b)").await;
        for (condition, expected) in [
            ("id = 1", "Tablet Scan"),
            ("id = 1 and a = 1 and b = 'x'", "Tablet Scan"),
            ("id > 1 and a = 1", "Index Scan using by_a"),
            ("id > 1 and a > 1", "Tablet Scan"),
            ("a > 1", "Index Scan using by_a"),
            ("a is null", "Index Scan using by_a"),
            ("b = 'x'", "Tablet Scan"),
            ("a = 1 and c = 1", "Index Scan using t_c_key"),
            ("a = 1 or c = 1", "Tablet Scan"),
            ("a = 1 or a = 2", "Index Scan using by_a"),
        ] {
            let found = way(&mut b, &format!("select * from t where {condition}")).await;
            assert_eq!(found, expected, "{condition}");
        }
        let only = "Index Only Scan using by_a";
        assert_eq!(way(&mut b, "select id, b from t where a = 1").await, only);
        assert_eq!(way(&mut b, "select a from t order by a").await, only);
        let first = "select * from t order by a desc limit 3";
        assert_eq!(way(&mut b, first).await, "Index Scan backward using by_a");
        assert!(!b.ok(&format!("explain {first}")).await.contains("Sort"));
        assert_eq!(way(&mut b, "select * from t order by a").await, "Tablet Scan");
    });
}

#[test]
fn ranges_of_an_index_are_shown_in_terms_of_its_columns() {
    with_bench(|mut b| async move {
        b.ok("create table t (id int primary key, a int, b int)").await;
        b.ok("create index i on t (a desc, b)").await;
        for (condition, expected) in [
            ("a = 1", "a = 1"),
            ("a > 1", "a >= 2"),
            ("a <= 1", "a <= 1"),
            ("a = 1 and b > 5", "a = 1 AND b >= 6"),
            ("a is null", "a IS NULL"),
        ] {
            let plan = b.ok(&format!("explain select * from t where {condition}")).await;
            assert!(plan.contains("Index Only Scan using i on public.t"), "{plan}");
            assert!(plan.contains(&format!("Keys: {expected}\n")), "{condition}\n{plan}");
        }
    });
}

#[test]
fn an_index_and_its_table_never_differ() {
    with_bench(|mut b| async move {
        b.ok(TABLE).await;
        b.ok("create index by_a on t (a desc)").await;
        let rows: Vec<_> = (0..300).map(|n| format!("({n}, {}, 'r{n}', {n})", n % 7)).collect();
        b.ok(&format!("insert into t values {}", rows.join(", "))).await;
        b.ok("update t set a = a + 1 where id % 3 = 0").await;
        b.ok("delete from t where id % 5 = 0").await;
        b.ok("update t set id = id + 1000 where id % 4 = 0").await;
        let by_table = b.ok("select id, a, b, c from t where a + 0 = 3 order by id").await;
        let by_index = b.ok("select id, a, b, c from t where a = 3 order by id").await;
        assert!(by_table.lines().count() > 20, "{by_table}");
        assert_eq!(by_index, by_table);
        let counted = b.ok("select count(*) from t").await;
        assert_eq!(b.ok("select count(*) from t where a is not null").await, counted);
        // In an open transaction, with its own changes laid over both.
        b.ok("begin").await;
        b.ok("insert into t values (5000, 3, 'new', 5000)").await;
        b.ok("update t set b = 'other' where a = 3 and id < 100").await;
        b.ok("delete from t where a = 3 and id > 1000 and id < 5000").await;
        let by_table = b.ok("select id, b from t where a + 0 = 3 order by id").await;
        assert_eq!(b.ok("select id, b from t where a = 3 order by id").await, by_table);
        assert!(by_table.contains("5000|new") && by_table.contains("|other"), "{by_table}");
        b.ok("rollback").await;
    });
}

#[test]
fn who_does_not_know_an_index_is_refused_and_learns() {
    with_bench(|mut b| async move {
        b.ok("create table t (id int primary key, a int)").await;
        let mut other = b.other_gateway();
        assert_eq!(tests::run(&mut other, "insert into t values (1, 1)").await, "INSERT 0 1");
        b.ok("create index by_a on t (a)").await;
        assert_eq!(tests::run(&mut other, "insert into t values (2, 1)").await, "INSERT 0 1");
        assert_eq!(b.ok("select id from t where a = 1 order by id").await, "[id]\n1\n2");
        b.ok("drop index by_a").await;
        assert_eq!(tests::run(&mut other, "insert into t values (3, 1)").await, "INSERT 0 1");
        assert_eq!(
            tests::run(&mut other, "select count(*) from t where a = 1").await,
            "[count]\n3"
        );
    });
}

#[test]
fn an_index_may_lie_with_the_rows_of_a_table_above() {
    with_bench(|mut b| async move {
        b.ok("create table w (w int primary key)").await;
        b.ok("create table o (w int, o int, c int, primary key (w, o)) interleave in parent w")
            .await;
        b.ok("create index by_c on o (w, c), interleave in w").await;
        b.ok("insert into w values (1), (2)").await;
        b.ok("insert into o values (1, 1, 9), (1, 2, 8), (2, 1, 9)").await;
        let query = "select o from o where w = 1 and c = 8";
        assert!(b.ok(&format!("explain {query}")).await.contains("Index Only Scan using by_c"));
        assert_eq!(b.ok(query).await, "[o]\n2");
        b.ok("delete from o where w = 1").await;
        b.ok("delete from w where w = 1").await;
        assert_eq!(b.ok("select o from o where w = 1 and c = 8").await, "[o]");
        let wrong = b.run("create index wrong on o (c), interleave in w").await;
        assert!(wrong.starts_with("ERROR"), "{wrong}");
        b.ok("drop table w cascade").await;
    });
}

#[test]
fn an_index_that_cannot_be_unique_leaves_nothing_behind() {
    with_bench(|mut b| async move {
        b.ok("create table t (id int primary key, a int)").await;
        b.ok("insert into t values (1, 1), (2, 1)").await;
        let error = b.run("create unique index u on t (a)").await;
        assert!(error.starts_with("ERROR 23505: could not create unique index"), "{error}");
        assert!(error.contains("Key (a)=(1) is duplicated."), "{error}");
        assert_eq!(b.ok("select count(*) from meridian.catalog_indexes").await, "[count]\n0");
        b.ok("insert into t values (3, 1)").await;
        b.ok("delete from t where id > 1").await;
        b.ok("create unique index u on t (a)").await;
        assert!(b.run("insert into t values (4, 1)").await.contains("23505"));
    });
}
