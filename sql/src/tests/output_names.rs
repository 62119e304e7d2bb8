//! Select lists that repeat a name, in every place where a query can stand.

use super::with_bench;

/// Items of a select list, with their values over the only row of `t AS x`.
const ITEMS: [(&str, &str); 9] = [
    ("k", "1"),
    ("(k)", "1"),
    ("+x.k", "1"),
    ("(x).k", "1"),
    ("k::bigint", "1"),
    ("5", "5"),
    ("a AS k", "2"),
    ("*", "1|2"),
    ("x.*", "1|2"),
];

/// Queries that return the row of `{select}`. `{empty}` has the same width, and no rows.
const PLACES: [&str; 7] = [
    "{select}",
    "SELECT * FROM (SELECT * FROM ({select}) s) r",
    "SELECT * FROM ({select}) s",
    "SELECT s.* FROM ({select} ORDER BY x.a LIMIT 1) s",
    "WITH w AS ({select}) SELECT * FROM w",
    "{empty} UNION ALL {select}",
    "{empty} UNION ALL ({select} ORDER BY x.a LIMIT 1)",
];

#[test]
fn every_pair_of_items_keeps_its_values_in_every_place() {
    with_bench(|mut b| async move {
        b.ok("CREATE TABLE t (k int PRIMARY KEY, a int); INSERT INTO t VALUES (1, 2)").await;
        let mut wrong = Vec::new();
        for (first, second) in ITEMS.iter().flat_map(|first| ITEMS.map(|it| (first, it))) {
            let select = format!("SELECT {}, {} FROM t x", first.0, second.0);
            let row = format!("{}|{}", first.1, second.1);
            let names = &["k", "a", "0 AS c", "0 AS d"][..row.split('|').count()];
            let empty = format!("SELECT {} FROM t WHERE k = 0", names.join(", "));
            let placed =
                PLACES.map(|it| it.replace("{select}", &select).replace("{empty}", &empty));
            let exists = (format!("SELECT EXISTS ({select})"), "t");
            for (sql, row) in placed.into_iter().map(|sql| (sql, &*row)).chain([exists]) {
                let output = b.run(&sql).await;
                if output.split_once('\n').is_none_or(|(_, rows)| rows != row) {
                    wrong.push(format!("{sql}: {output}"));
                }
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    });
}

#[test]
fn a_name_that_an_alias_shares_with_a_wildcard_is_ambiguous() {
    with_bench(|mut b| async move {
        b.ok("CREATE TABLE t (k int PRIMARY KEY, a int); INSERT INTO t VALUES (1, 2)").await;
        let output = b.run("SELECT * FROM (SELECT a AS k, * FROM t) s").await;
        assert_eq!(output, "[k|k|a]\n2|1|2");
        let nested = "SELECT * FROM (SELECT 5 AS k, * FROM (SELECT a AS k, * FROM t) s) r";
        assert_eq!(b.run(nested).await, "[k|k|k|a]\n5|2|1|2");
        for sql in [
            "SELECT k FROM (SELECT a AS k, * FROM t) s",
            "WITH w AS (SELECT *, a AS k FROM t) SELECT 1 FROM w WHERE w.k = 1",
            "SELECT * FROM (SELECT a AS k, * FROM t ORDER BY k) s",
        ] {
            let output = b.run(sql).await;
            assert!(output.contains("42702"), "{sql}: {output}");
        }
    });
}

#[test]
fn an_output_name_hides_no_column_in_any_branch() {
    // Each returns 20 in a column `k`, and something else if the output column hides `t.k`.
    let selects = [
        "(SELECT a AS k FROM t ORDER BY -k LIMIT 1)",
        "(SELECT a AS k FROM t ORDER BY t.k DESC LIMIT 1)",
        "(SELECT (k * 10)::bigint AS k FROM t GROUP BY t.k ORDER BY max(k) DESC LIMIT 1)",
        "(SELECT k[1] FROM (SELECT ARRAY[a, -k] AS k FROM t) u ORDER BY k[2] LIMIT 1)",
        "(SELECT min(a) AS k FROM t GROUP BY k HAVING k = 2)",
        "SELECT min(a) AS k FROM t GROUP BY k HAVING k = 2",
    ];
    let places = [
        "({select})",
        "{select} UNION ALL {empty}",
        "{select} UNION ALL {empty} ORDER BY k",
        "{empty} UNION ALL {select} ORDER BY k",
        "{empty} UNION ALL ({select} UNION ALL {empty})",
        "({select} UNION ALL {empty} ORDER BY k) UNION {empty} ORDER BY k",
        "SELECT s.k FROM ({select} UNION ALL {empty}) s",
        "SELECT s.k FROM (({select})) s",
        "WITH w AS ({select} EXCEPT {empty}) SELECT k FROM w",
        "WITH RECURSIVE w AS (({select})) SELECT k FROM w",
        "WITH RECURSIVE w AS ({select} UNION {empty}) SELECT k FROM w",
        "WITH RECURSIVE w AS ({select} UNION SELECT k FROM w) SELECT k FROM w",
        "SELECT ({empty} UNION {select}) AS k",
        "SELECT ({select} UNION {empty}) AS k",
    ];
    with_bench(|mut b| async move {
        b.ok("CREATE TABLE t (k int PRIMARY KEY, a int); INSERT INTO t VALUES (1, 30), (2, 20)")
            .await;
        let mut wrong = Vec::new();
        for (select, place) in selects.iter().flat_map(|select| places.map(|it| (select, it))) {
            let empty = "SELECT k FROM t WHERE k = 0";
            let sql = place.replace("{select}", select).replace("{empty}", empty);
            let output = b.run(&sql).await;
            if output != "[k]\n20" {
                wrong.push(format!("{sql}: {output}"));
            }
        }
        assert!(wrong.is_empty(), "{}", wrong.join("\n"));
    });
}
