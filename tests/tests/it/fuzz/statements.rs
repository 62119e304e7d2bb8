//! The SQL front end: mutations of the statements in `tests/sql` are parsed, planned and executed.
//! Each must end with a result or a SQLSTATE, and none may cause a panic.

use std::fs;

use meridian_tests::support::{PATIENCE, Raw, Server, cstr, field, real_time, workspace};
use meridian_truetime::{EnvironmentExt, seeds};

use super::{Random, against_a_server};

/// The scripts that one seed uses, and how many mutations it runs of each.
const SCRIPTS: usize = 2;
const MUTATIONS: usize = 250;

/// Tokens at the edges of what types and the grammar accept.
const ODD: [&str; 24] = [
    "NULL",
    "0",
    "-1",
    "2147483647",
    "-2147483648",
    "9223372036854775807",
    "1e308",
    "0.000000000000000000000000000000000000001",
    "''",
    "'NaN'",
    "'infinity'",
    "'ä€𝄞'",
    "'{}'",
    "ARRAY[]",
    "ROW()",
    "(SELECT)",
    "DEFAULT",
    "$1",
    "$0",
    "*",
    "\"\"",
    "(",
    ")",
    ",",
];

/// What goes before and behind a token to nest it or to chain it.
const NESTS: [(&str, &str); 10] = [
    ("(", ")"),
    ("(SELECT ", ")"),
    ("coalesce(", ", NULL)"),
    ("CAST(", " AS text)"),
    ("ARRAY[", "]"),
    ("NOT ", ""),
    ("", " + 1"),
    ("", "[1]"),
    ("", " BETWEEN SYMMETRIC true AND false"),
    ("", " UNION ALL SELECT 1, 2"),
];

#[test]
#[ignore = "long: .ci/full runs it"]
fn mutated_statements_are_answered() {
    seeds::run("fuzz::statements::mutated_statements_are_answered", 0..1, |seed| {
        against_a_server(async |server| {
            let (mut random, scripts, mut succeeded) = (Random(seed), scripts(), 0);
            for _ in 0..SCRIPTS {
                let script = random.pick(&scripts);
                succeeded += run_script(server, script, &mut random).await;
            }
            format!("{succeeded} of {} mutations succeeded", SCRIPTS * MUTATIONS)
        })
    });
}

/// Runs a script for the tables that it creates, with mutations in between that are rolled back.
async fn run_script(server: &Server, script: &[String], random: &mut Random) -> usize {
    let (mut raw, _) = Raw::session(server.port).await;
    let (mut mutating, _) = Raw::session(server.port).await;
    run(server, &mut mutating, "SET statement_timeout = '1s'; SET lock_timeout = '10ms'").await;
    let mut places: Vec<_> = (0..MUTATIONS).map(|_| random.below(script.len())).collect();
    places.sort_unstable();
    let mut succeeded = 0;
    for (place, sql) in script.iter().enumerate() {
        for _ in places.iter().filter(|at| **at == place) {
            let mutation = mutated(sql, random.pick(script).as_str(), random);
            // A timeout cannot interrupt one call, and a series may have 33 million values.
            if mutation.contains("generate_series") {
                continue;
            }
            run(server, &mut mutating, "BEGIN").await;
            succeeded += usize::from(run(server, &mut mutating, &mutation).await);
            run(server, &mut mutating, "ROLLBACK").await;
        }
        if !sql.starts_with("SELECT") {
            run(server, &mut raw, sql).await;
        }
    }
    succeeded
}

/// Whether a statement succeeds.
async fn run(server: &Server, raw: &mut Raw, sql: &str) -> bool {
    let shown: String = sql.chars().take(2_000).collect();
    raw.message(b'Q', &cstr(sql)).await;
    let mut succeeded = true;
    loop {
        let answer = real_time().timeout(PATIENCE / 2, raw.answer()).await.ok().flatten();
        match answer.unwrap_or_else(|| panic!("no answer: {shown}")) {
            (b'Z', _) => return succeeded,
            (b'G', _) => raw.message(b'f', &cstr("no data")).await,
            (b'E', error) => {
                let state = field(&error, b'C').unwrap_or_default();
                assert_eq!(state.len(), 5, "no SQLSTATE: {shown}");
                assert!(!server.stderr().contains("panicked"), "the server panicked: {shown}");
                succeeded = false;
            }
            _ => {}
        }
    }
}

/// The statements of each script.
fn scripts() -> Vec<Vec<String>> {
    let files = fs::read_dir(workspace().join("tests/sql")).expect("the scripts");
    let mut paths: Vec<_> = files.map(|file| file.expect("a script").path()).collect();
    paths.sort();
    let statement = |record: &str| {
        let is_header = |line: &&str| line.starts_with("statement") || line.starts_with("query");
        let lines = record.lines().skip_while(|line| !is_header(line)).skip(1);
        let lines: Vec<_> = lines.take_while(|line| *line != "----").collect();
        (!lines.is_empty()).then(|| lines.join("\n"))
    };
    let texts = paths.iter().map(|path| fs::read_to_string(path).expect("readable"));
    texts.map(|text| text.split("\n\n").filter_map(statement).collect()).collect()
}

/// Words, numbers and strings, and each other character by itself; white space is kept.
fn tokens(sql: &str) -> Vec<&str> {
    let is_word = |c: char| c.is_alphanumeric() || c == '_';
    let (mut tokens, mut rest) = (Vec::new(), sql);
    while let Some(first) = rest.chars().next() {
        let end = match first {
            '\'' => rest[1..].find('\'').map(|at| at + 2),
            _ if is_word(first) => rest.find(|c| !is_word(c)),
            _ => Some(first.len_utf8()),
        };
        let (token, behind) = rest.split_at(end.unwrap_or(rest.len()));
        tokens.push(token);
        rest = behind;
    }
    tokens
}

/// A statement with one or two changes, which may take tokens from another.
fn mutated(sql: &str, other: &str, random: &mut Random) -> String {
    let mut own: Vec<String> = tokens(sql).into_iter().map(str::to_owned).collect();
    let other = tokens(other);
    let is_constant = |token: &str| token.starts_with(|c: char| c == '\'' || c.is_ascii_digit());
    for _ in 0..=random.below(2) {
        // Changes to constants mostly keep the syntax valid, and so reach the later stages.
        let constants: Vec<_> = (0..own.len()).filter(|at| is_constant(&own[*at])).collect();
        let at = match constants.is_empty() || random.below(3) == 0 {
            true => random.below(own.len()),
            false => *random.pick(&constants),
        };
        let from = random.below(other.len());
        own[at] = match random.below(10) {
            0 => String::new(),
            1 => other[from..other.len().min(from + random.below(20))].concat(),
            2 | 3 => {
                let constant = other[from..].iter().find(|token| is_constant(token));
                (*constant.unwrap_or(&other[from])).to_owned()
            }
            4 => {
                let mut bytes = own[at].clone().into_bytes();
                random.mutate(&mut bytes);
                String::from_utf8_lossy(&bytes).replace('\0', "")
            }
            5 => {
                let ((before, behind), times) =
                    (random.pick(&NESTS), *random.pick(&[1, 2, 8, 30, 3_000, 30_000]));
                format!("{}{}{}", before.repeat(times), own[at], behind.repeat(times))
            }
            _ => (*random.pick(&ODD)).to_owned(),
        };
    }
    own.concat()
}
