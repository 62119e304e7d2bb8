//! SQL scripts (`tests/sql/*.slt`), in sqllogictest's form: what each statement comes to, with the types of
//! the columns, or the SQLSTATE and the message of its error.
//!
//! What they expect is PostgreSQL's answer, not our opinion: `.ci/oracle` runs them on PostgreSQL 15, and
//! with `MERIDIAN_UPDATE=1` writes down what that says. A record behind `onlyif meridian` is for what
//! differs on purpose.

use std::fs;
use std::time::Duration;

use async_trait::async_trait;
use meridian_tests::support::{Outcome, Raw, Server, cstr, real_time, workspace};
use meridian_truetime::EnvironmentExt;
use sqllogictest::{AsyncDB, ColumnType, DBOutput, Runner};

/// A session, and what it is connected to.
struct Database {
    raw: Raw,
    engine: &'static str,
}

/// `23505: duplicate key value ...`
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
struct Refused(String);

/// A column's type as one letter.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Type(char);

/// The letters of the types that have one, by PostgreSQL's object ids.
const TYPES: &[(u32, char)] = &[
    (16, 'B'),
    (17, 'X'),
    (20, 'L'),
    (21, 'S'),
    (23, 'I'),
    (25, 'T'),
    (114, 'J'),
    (700, 'F'),
    (701, 'D'),
    (1042, 'C'),
    (1043, 'V'),
    (1082, 'Y'),
    (1083, 'H'),
    (1114, 'M'),
    (1184, 'Z'),
    (1186, 'P'),
    (1700, 'N'),
    (2950, 'U'),
    (3802, 'K'),
];

impl ColumnType for Type {
    fn from_char(value: char) -> Option<Self> {
        Some(Self(value))
    }

    fn to_char(&self) -> char {
        self.0
    }
}

#[async_trait]
impl AsyncDB for Database {
    type Error = Refused;
    type ColumnType = Type;

    async fn run(&mut self, sql: &str) -> Result<DBOutput<Type>, Refused> {
        self.raw.message(b'Q', &cstr(sql)).await;
        let outcome = Outcome::of(&self.raw.until(b'Z').await);
        if let Some((code, message)) = outcome.error {
            return Err(Refused(format!("{code}: {message}")));
        }
        let Some(columns) = &outcome.columns else {
            return Ok(DBOutput::StatementComplete(outcome.count()));
        };
        let letter = |oid: &u32| TYPES.iter().find(|(known, _)| known == oid).map_or('?', |t| t.1);
        let shown = |value: Option<String>| match value.as_deref() {
            None => "NULL".to_owned(),
            Some("") => "(empty)".to_owned(),
            Some(text) => text.replace('\n', "\\n"),
        };
        Ok(DBOutput::Rows {
            types: columns.iter().map(|(_, oid)| Type(letter(oid))).collect(),
            rows: outcome
                .rows
                .into_iter()
                .map(|row| row.into_iter().map(shown).collect())
                .collect(),
        })
    }

    async fn shutdown(&mut self) {}

    fn engine_name(&self) -> &str {
        self.engine
    }

    async fn sleep(duration: Duration) {
        real_time().sleep(duration).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn statements_answer_as_in_postgresql() {
    let first = Server::local_with(&["--nodes", "1"]).await;
    if first.is_postgres() {
        return run_scripts(&first, |_| true).await;
    }
    // This is the longest test, so two servers share the scripts.
    let second = Server::local_with(&["--nodes", "1"]).await;
    tokio::join!(run_scripts(&first, |at| at % 2 == 0), run_scripts(&second, |at| at % 2 == 1));
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn statements_answer_the_same_on_three_nodes() {
    run_scripts(&Server::local().await, |_| true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn statements_answer_the_same_under_calvin() {
    let options = ["--topology", "local", "--protocol", "calvin", "--epoch", "5ms"];
    run_scripts(&Server::start(&options).await, |_| true).await;
}

#[tokio::test(flavor = "multi_thread")]
#[ignore = "long: .ci/full runs it"]
async fn statements_answer_the_same_at_read_committed() {
    run_scripts(&Server::local_with(&["--nodes", "1", "--isolation", "postgres"]).await, |_| true)
        .await;
}

/// Runs the scripts whose positions in the sorted list are selected.
async fn run_scripts(server: &Server, is_selected: fn(usize) -> bool) {
    let engine = if server.is_postgres() { "postgres" } else { "meridian" };
    let folder = workspace().join("tests/sql");
    let mut scripts: Vec<_> = fs::read_dir(&folder)
        .expect("scripts")
        .map(|entry| entry.expect("a script").path())
        .collect();
    scripts.sort();
    let wanted = std::env::var("MERIDIAN_SCRIPT").unwrap_or_default();
    let mut wrong = Vec::new();
    let selected = scripts.iter().enumerate().filter_map(|(at, it)| is_selected(at).then_some(it));
    for script in selected.filter(|script| script.to_string_lossy().contains(&wanted)) {
        let port = server.port;
        let mut runner = Runner::new(move || async move {
            let (raw, _) = Raw::session(port).await;
            Ok::<_, Refused>(Database { raw, engine })
        });
        runner.with_column_validator(sqllogictest::strict_column_validator);
        if std::env::var_os("MERIDIAN_UPDATE").is_some() {
            let updated = runner.update_test_file(
                script,
                " ",
                sqllogictest::default_validator,
                sqllogictest::default_normalizer,
                sqllogictest::strict_column_validator,
            );
            updated.await.expect("a script can be updated");
        }
        if let Err(error) = runner.run_file_async(script).await {
            wrong.push(error.display(false).to_string());
        }
    }
    assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
}
