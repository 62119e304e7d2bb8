//! Limits on the depth, size and memory of a statement.

use super::queries::with_stack;
use super::with_bench;

const TABLE: &str = "CREATE TABLE t (a int PRIMARY KEY, b text); INSERT INTO t VALUES (1, 'x')";

fn list(count: usize, separator: &str, item: impl Fn(usize) -> String) -> String {
    (0..count).map(item).collect::<Vec<_>>().join(separator)
}

fn nested(before: &str, inner: &str, behind: &str, times: usize) -> String {
    format!("{}{inner}{}", before.repeat(times), behind.repeat(times))
}

/// WITH queries that each read the one before, which `body` calls `@`; the last is `last`.
fn chain(count: usize, body: &str) -> String {
    let body = |number: usize| body.replace('@', &format!("c{number}"));
    let rest = list(count, ", ", |number| format!("c{} AS ({})", number + 1, body(number)));
    format!("WITH c0 AS (SELECT a FROM t), {rest}, last AS (SELECT * FROM c{count})")
}

fn counted(query: &str) -> String {
    format!("SELECT count(*) FROM ({query}) AS counted")
}

/// Runs each statement, and compares the last line of what it returns.
fn expect(cases: Vec<(String, &'static str)>) {
    with_stack(move || {
        with_bench(|mut b| async move {
            b.ok(TABLE).await;
            for (sql, expected) in cases {
                let output = b.run(&sql).await;
                let found = output.lines().any(|line| match expected.starts_with("ERROR") {
                    true => line.starts_with(expected),
                    false => line == expected,
                });
                assert!(found, "{sql:.100}: expected {expected}, found {output:.300}");
            }
        });
    });
}

#[test]
fn deep_and_exponential_statements_are_refused() {
    let arms = |count| format!("SELECT 1, 2{}", " UNION ALL SELECT 1, 2".repeat(count));
    let doubled = "SELECT a FROM @ UNION ALL SELECT a FROM @";
    let row = list(3_000, ", ", |_| "a".to_owned());
    let statements = [
        arms(20_000),
        format!("EXPLAIN {}", arms(2_001)),
        format!("CREATE TABLE u AS {}", arms(2_001)),
        format!("SELECT 1{}", " MINUS SELECT 1".repeat(10_001)),
        format!("SELECT {} FROM t", nested("(", "a", &format!("){}", " + a".repeat(200)), 20)),
        format!("SELECT 1 FROM {}", list(5_000, ", ", |n| format!("t t{n}"))),
        format!("SELECT 1 FROM t{}", " UNPIVOT (a FOR b IN (a, b))".repeat(4_000)),
        format!("SELECT ({row}) < ({row}) FROM t"),
        format!("{} SELECT * FROM last", chain(2_001, "SELECT a FROM @")),
        format!("{} SELECT * FROM last", chain(40, doubled)),
        format!("{} SELECT 1", chain(40, doubled)),
        format!("{} SELECT * FROM last WHERE a = 0", chain(40, "SELECT a + a AS a FROM @")),
        format!("SELECT {} FROM t", nested("coalesce(", "a", ", 1)", 40)),
        format!("SELECT {}", nested("(", "true", " BETWEEN SYMMETRIC true AND false)", 40)),
        format!("SELECT {}", nested("(SELECT ", "1", ")", 28)),
        format!("SELECT 1 FROM t GROUP BY CUBE ({})", list(30, ", ", |n| format!("a + {n}"))),
        format!("SELECT {}", list(2_001, ", ", |n| format!("rank() OVER (ORDER BY {n})"))),
        format!("ALTER TABLE t ADD CHECK ({} > 0)", nested("coalesce(", "a", ", 1)", 40)),
    ];
    expect(statements.into_iter().map(|sql| (sql, "ERROR 54001")).collect());
    expect(vec![(format!("SELECT {}", nested("CAST(", "1", " AS)", 40)), "ERROR 42601")]);
}

#[test]
fn generated_statements_work() {
    let items = list(10_000, ", ", |n| n.to_string());
    let joins = list(20, " ", |n| format!("FULL JOIN t t{n} USING (a)"));
    let branches = list(400, " ", |n| format!("WHEN {n} THEN {}", n + 6));
    expect(vec![
        (counted(&list(500, " UNION ALL ", |n| format!("SELECT {n}"))), "500"),
        (counted(&list(40, " UNION ALL ", |_| "SELECT a, b FROM t".to_owned())), "40"),
        (counted(&list(40, " UNION ", |n| format!("SELECT {}, 'x'", n % 7))), "7"),
        (counted(&format!("SELECT a FROM t WHERE a IN ({items})")), "1"),
        (format!("SELECT CASE a {branches} END FROM t"), "7"),
        (format!("SELECT a FROM t {joins}"), "1"),
    ]);
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn the_largest_statements_fit_the_stack() {
    let rows = list(10_000, ", ", |n| format!("({n}, 'x')"));
    expect(vec![
        (counted(&format!("VALUES {rows}")), "10000"),
        (counted(&list(1_990, " UNION ", |n| format!("SELECT {n}"))), "1990"),
        (format!("{} SELECT a FROM last", chain(1_000, "SELECT a FROM @")), "1"),
        (format!("SELECT (a = 1){} FROM t", " IS TRUE".repeat(490)), "t"),
        (format!("SELECT 1 IN ({}) FROM t", list(3_000, ", ", |n| format!("a + {n}"))), "t"),
    ]);
}

#[test]
fn a_query_holds_no_more_than_its_memory() {
    let wide = "(SELECT i, repeat('x', 1000) || i AS x FROM generate_series(1, 5000) AS g (i))";
    let window = format!("SELECT max(n) FROM (SELECT x, count(x) OVER () AS n FROM {wide} w) v");
    let running = "SELECT max(n) FROM (SELECT count(*) OVER (ROWS 1 PRECEDING) AS n \
                   FROM generate_series(1, 40000) AS g (i)) v";
    expect(vec![
        (window.clone(), "5000"),
        ("SET meridian.max_query_memory = '100kB'".to_owned(), "SET"),
        (window, "ERROR 53200"),
        (format!("SELECT x FROM {wide} w ORDER BY x"), "ERROR 53200"),
        (format!("SELECT count(*) FROM {wide} v JOIN {wide} w USING (x)"), "ERROR 53200"),
        (format!("SELECT count(DISTINCT x) FROM {wide} w"), "ERROR 53200"),
        // Rows that have left a window no longer count.
        (running.to_owned(), "2"),
    ]);
}
