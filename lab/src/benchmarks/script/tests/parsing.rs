//! How files are split, and the mistakes that are found without a database.

use futures::executor::block_on;

use super::super::lexer::Lexer;
use super::super::{columns, parse_define, split_weight};
use super::{Recorder, build, failure, rows, script, sent, source};
use crate::benchmarks::Benchmark;

#[test]
fn statements_end_at_semicolons_outside_quotes_comments_and_parentheses() {
    let text = "\u{feff}-- a comment; it's skipped\r\n;;\n\
        SELECT ';', 'it''s', E'\\';', \"a;b\" -- c;\n  FROM/* d; /* e */ ; */t;\n\
        DO $x$ $$; \\set $x$; SELECT a$b$, $1 \\; SELECT (1; 2)\n\\set n 1 + \\\r\n 2\nSELECT :n";
    let expected = [
        "SELECT ';', 'it''s', E'\\';', \"a;b\"  \n  FROM t",
        "DO $x$ $$; \\set $x$",
        "SELECT a$b$, $1; SELECT (1; 2)",
        "SELECT 3",
    ];
    assert_eq!(sent(text, &[]), expected);
}

#[test]
fn variables_are_replaced_outside_quotes_and_casts() {
    let text =
        "SELECT :n::text, 1::n, ':n', $$:n$$, a[1:k], a[1\\:n], 2-:n, :é, f(x := 1) /* :z */";
    let expected = "SELECT -5::text, 1::n, '-5', $$-5$$, a[1:k], a[1:n], 2- -5, 9, f(x := 1)";
    assert_eq!(sent(text, &["n=-5", "é=9"]), [expected]);
    let text = "SELECT :client_id, :region_id, :'region', :\"region\", :scale, :random_seed";
    assert_eq!(sent(text, &[]), ["SELECT 3, 1, 'St. John''s', \"St. John's\", 1, 7"]);
    assert_eq!(sent("SELECT :scale, :client_id", &["scale=4", "client_id=9"]), ["SELECT 4, 9"]);
}

#[test]
fn a_variable_is_replaced_inside_quotes_too() {
    let text = "SELECT '12:30', 'a:b', 'x::scale', 'in :region', \":region\"";
    let expected = "SELECT '12:30', 'a:b', 'x::scale', 'in St. John''s', \"St. John's\"";
    assert_eq!(sent(text, &[]), [expected]);
}

#[test]
fn mistakes_in_a_script_name_their_line() {
    let deep = "\\if true\n".repeat(101);
    for (text, line, expected) in [
        ("-- nothing\n;\n", 1, "the script has no commands"),
        ("SELECT 1;\n\\set a 1 +\n", 2, "syntax error"),
        ("\\set a \\\n 1\n\\set b nope(1)", 3, "unknown function"),
        ("\\set a", 1, "needs a variable name and an expression"),
        ("\\set 1a 1", 1, "invalid variable name"),
        ("\\set a 1\n\\if :b\n\\endif", 2, "variable \"b\" is never set"),
        ("SELECT 1,\n :b;", 2, "variable \"b\" is never set"),
        ("\\sleep :b ms", 1, "variable \"b\" is never set"),
        ("\\sleep", 1, "expected \\sleep"),
        ("\\sleep 1.5 s", 1, "expected \\sleep"),
        ("\\sleep 1 h", 1, "expected \\sleep"),
        ("\\sleep 604801", 1, "limited to 7 days"),
        ("\n\\if true\nSELECT 1;", 2, "\\if has no matching \\endif"),
        ("SELECT 1;\n\\endif", 2, "\\endif has no matching \\if"),
        ("\\if true\n\\else\n\\elif true\n\\endif", 3, "\\elif cannot follow \\else"),
        ("\\if true\n\\else true\n\\endif", 2, "takes no argument"),
        (deep.as_str(), 101, "nested more than 100"),
        ("\\shell ls", 1, "\\shell is not supported"),
        ("\\setshell a ls", 1, "\\setshell is not supported"),
        ("\\startpipeline", 1, "\\startpipeline is not supported"),
        ("\\echo a", 1, "unknown command \\echo"),
        ("\\set a 1\n\\gset", 2, "must follow a SQL command"),
        ("SELECT 1 AS a \\gset\n\\aset", 2, "must follow a SQL command"),
        ("SELECT 1 AS a \\gset p q", 1, "at most one argument"),
        ("SELECT 1 AS \"a b\" \\gset", 1, "invalid variable name"),
        ("SELECT a, a + 1 FROM t \\gset", 1, "column 2 needs a name"),
        ("SELECT t.* FROM t \\gset", 1, "list the columns"),
        ("DELETE FROM t \\gset", 1, "returns a row"),
        ("COPY t FROM STDIN;", 1, "COPY from or to the client"),
        ("SELECT 1;\nSELECT 'a;\n", 2, "unterminated quoted text"),
        ("SELECT $a$ b $$;", 1, "unterminated quoted text"),
        ("/* a /* b */ SELECT 1;", 1, "unterminated comment"),
        ("SELECT\n(1;\nSELECT 2;", 2, "\"(\" is not closed"),
        ("SELECT 1);", 1, "has no matching"),
        ("SELECT 1;\n\0", 2, "NUL byte"),
        ("SELECT 1;\nBEGIN;\nSAVEPOINT s;\nROLLBACK TO s;", 2, "still open"),
        ("BEGIN;\n\\if true\nCOMMIT AND CHAIN;\n\\endif", 1, "still open"),
    ] {
        let error = script(text, &[]).expect_err(text);
        assert_eq!((error.file.as_str(), error.line), ("s.pgbench", line), "{error}");
        assert!(error.problem.contains(expected), "{text}: {error}");
    }
}

#[test]
fn columns_get_the_names_that_postgresql_gives() {
    let names = |sql| columns::names(&Lexer::new(sql).collect::<Vec<_>>()).map(|n| n.join(" "));
    for (sql, expected) in [
        ("SELECT A, t.b, 1 AS c, a + 1 d, f(x, y) \"E\" FROM t, u", "a b c d E"),
        ("SELECT count(*), max(a)::double precision, b[1], t.c::int FROM t", "count max b c"),
        ("SELECT DISTINCT ON (a, b) a IS DISTINCT FROM b AS from, c ORDER BY 1, 2", "from c"),
        ("WITH w AS (SELECT 1 AS x) SELECT (SELECT y FROM t) z FROM w", "z"),
        ("(SELECT 1 AS a) UNION SELECT 2 AS b", "a"),
        ("INSERT INTO t SELECT x FROM u RETURNING id, v * 2 AS twice", "id twice"),
        ("INSERT INTO t SELECT x FROM u", ""),
        ("SHOW search_path", "search_path"),
    ] {
        assert_eq!(names(sql).as_deref(), Ok(expected), "{sql}");
    }
    for sql in [
        "SELECT 1",
        "SELECT a + b",
        "SELECT a AND b",
        "SELECT a IS NULL",
        "SELECT interval '1' day",
        "CALL p(1)",
    ] {
        assert!(names(sql).is_err(), "{sql}");
    }
}

#[test]
fn arguments_are_split() {
    assert_eq!(split_weight("a.sql"), Ok(("a.sql", 1)));
    assert_eq!(split_weight("a@b.sql@0"), Ok(("a@b.sql", 0)));
    assert_eq!(split_weight("v@2/a.sql"), Ok(("v@2/a.sql", 1)));
    for bad in ["", "@3", "a@", "a@-1", "a@1.5", "a@x", "a@99999999999"] {
        assert!(split_weight(bad).is_err(), "{bad}");
    }
    assert_eq!(parse_define("a=b=c"), Ok(("a".to_owned(), "b=c".to_owned())));
    for bad in ["a", "a=", "=1", "1a=1", "a-b=1"] {
        assert!(parse_define(bad).is_err(), "{bad}");
    }
}

#[test]
fn weights_must_have_a_positive_sum() {
    let problem = |weights: &[u64]| {
        let scripts = weights.iter().map(|weight| (source("a", "SELECT 1"), *weight));
        build(None, scripts.collect(), &[]).expect_err("invalid").to_string()
    };
    assert_eq!(problem(&[]), "the workload needs at least one script");
    assert_eq!(problem(&[0, 0]), "a: at least one weight must be above 0");
    assert_eq!(problem(&[u64::MAX, 1]), "a: the sum of the weights is too large");
}

#[test]
fn the_setup_file_runs_statement_by_statement() {
    let setup = "CREATE TABLE t (a int, b text);\n\
        COPY t (a, b) FROM stdin; -- data\n1\tit's;\n2\t\\N\n\\.\n\
        CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; END;\n\
        INSERT INTO t VALUES (:scale)";
    let scripts = build(Some(setup), vec![(source("a", "SELECT 1"), 1)], &["scale=3"]);
    let (scripts, mut terminal) = (scripts.expect("valid"), Recorder::default());
    assert_eq!(scripts.parts(), 1);
    block_on(scripts.load(0, &mut terminal)).expect("loaded");
    let expected = [
        "CREATE TABLE t (a int, b text)",
        "COPY t (a, b) FROM stdin <1\tit's;\n2\t\\N\n>",
        "CREATE FUNCTION f() RETURNS int BEGIN ATOMIC SELECT CASE WHEN true THEN 1 END; END",
        "INSERT INTO t VALUES (3)",
    ];
    assert_eq!(terminal.sent, expected);

    let mut terminal = Recorder::answering([Ok(rows(&[])), Ok(rows(&[])), failure("42P01")]);
    let error = block_on(scripts.load(0, &mut terminal)).expect_err("the third fails");
    assert_eq!(error.to_string(), "setup.sql:6: it failed (42P01)");
    assert_eq!(terminal.sent.len(), 3);
}

#[test]
fn mistakes_in_the_setup_file_name_their_line() {
    for (setup, expected) in [
        ("SELECT 1;\n\\! ls", "setup.sql:2: \\! is not supported"),
        ("\\set now `date`", "setup.sql:1: shell commands"),
        ("\\echo a \\set b 1", "setup.sql:1: write each backslash command"),
        ("\\if 1\n\\else\n\\else\n\\endif", "setup.sql:3: \\else has no matching"),
        ("\n\\if 1", "setup.sql:2: \\if has no"),
        ("\\copy t to out.csv", "setup.sql:1: \\copy is supported only"),
        ("SELECT 1;\nBEGIN;\nSELECT 2;", "setup.sql:2: the transaction block"),
        ("\nSELECT :n;", "setup.sql:2: variable \"n\" is not set"),
        ("COPY t FROM STDIN; SELECT 1;\n\\.", "setup.sql:1: COPY FROM STDIN must be the last"),
    ] {
        let error = build(Some(setup), vec![(source("a", "SELECT 1"), 1)], &[]).expect_err(setup);
        assert!(error.to_string().starts_with(expected), "{error}");
    }
}
