//! Runs a script on PostgreSQL and twice on Meridian.
//!
//! The *plain* session of Meridian gets the same statements as PostgreSQL, and runs them on the
//! general path. The *rearranged* session has the same tables in another schema, with an index on
//! every column and several tablets. It is connected to another node, sends constants as parameters,
//! and takes the fast path where it can.

use std::collections::BTreeMap;

use meridian_tests::support::{Outcome, Raw, Server, cstr, frame};

use crate::author::Statement;
use crate::compare::{Verdict, code, compare};
use crate::schema::{self, Table};

const NOT_SUPPORTED: &str = "0A000";

/// Parts of messages that have that code, but mean that the optimizer left out a sort.
const MISSING_SORT: [&str; 2] = ["does not satisfy order requirements", "expects PARTITION BY"];

/// Meridian, and the port of a PostgreSQL server.
pub struct Servers {
    pub meridian: Server,
    pub postgres: u16,
}

/// Two answers that should be the same.
#[derive(Debug)]
pub struct Difference {
    /// The part in which they differ.
    pub what: &'static str,
    /// The session of Meridian that answered.
    pub session: &'static str,
    pub meridian: Outcome,
    pub postgres: Outcome,
}

/// The outcomes of statements.
#[derive(Debug, Default)]
pub struct Counts {
    pub statements: usize,
    /// [`Verdict::Undecided`]
    pub undecided: usize,
    /// By SQLSTATE.
    pub errors: BTreeMap<String, usize>,
    /// What Meridian refused as not supported, by the message.
    pub refused: BTreeMap<String, usize>,
}

impl Servers {
    pub async fn start(postgres: u16) -> Self {
        let options = ["--topology", "local", "--epsilon", "0ms", "--retention", "10s"];
        Self { meridian: Server::start(&options).await, postgres }
    }

    /// New sessions, with these tables and no rows.
    pub async fn sessions(&self, tables: &[Table]) -> Sessions {
        let mut sessions = Sessions {
            postgres: Raw::session(self.postgres).await.0,
            plain: Raw::session(self.meridian.port).await.0,
            rearranged: Raw::session(self.meridian.port_of(2)).await.0,
            diverged: false,
        };
        let general = ask(&mut sessions.plain, "SET meridian.fast_path = off").await;
        assert!(general.error.is_none(), "{:?}", general.error);
        ask(&mut sessions.rearranged, "CREATE SCHEMA IF NOT EXISTS rearranged").await;
        ask(&mut sessions.rearranged, "SET search_path = rearranged").await;
        let drop = "DROP TABLE IF EXISTS t3, t2, t1, t0 CASCADE".to_owned();
        for sql in [drop].into_iter().chain(schema::definitions(tables)) {
            for session in sessions.all() {
                let error = ask(session, &sql).await.error;
                assert!(error.is_none(), "{sql}: {error:?}");
            }
        }
        for sql in tables.iter().flat_map(Table::rearrange) {
            // Some types cannot be indexed.
            ask(&mut sessions.rearranged, &sql).await;
        }
        sessions
    }
}

/// The three sessions of a script.
pub struct Sessions {
    postgres: Raw,
    plain: Raw,
    rearranged: Raw,
    /// A write had different outcomes, so the tables differ from now on.
    pub diverged: bool,
}

impl Sessions {
    fn all(&mut self) -> [&mut Raw; 3] {
        [&mut self.postgres, &mut self.plain, &mut self.rearranged]
    }

    /// Runs a statement in all sessions.
    pub async fn run(&mut self, statement: &Statement, counts: &mut Counts) -> Option<Difference> {
        counts.statements += 1;
        // If both sessions have created an index of the same name, the one in `public` must commit last.
        let committed = match statement.text.as_str() {
            "COMMIT" => Some(ask_with_parameters(&mut self.rearranged, statement).await),
            _ => None,
        };
        let plain = ask(&mut self.plain, &statement.text).await;
        if counts.is_refused(&plain) {
            self.roll_back().await;
            return None;
        }
        let (postgres, mut rearranged) =
            futures::join!(ask(&mut self.postgres, &statement.text), async {
                match committed {
                    Some(outcome) => outcome,
                    None => ask_with_parameters(&mut self.rearranged, statement).await,
                }
            });
        *counts.errors.entry(code(&postgres).to_owned()).or_default() += 1;
        // A parameter and a literal give their column different names.
        let columns = rearranged.columns.iter_mut().flatten();
        for (column, right) in columns.zip(postgres.columns.iter().flatten()) {
            column.0.clone_from(&right.0);
        }
        let failed = [&postgres, &plain, &rearranged].map(|outcome| outcome.error.is_some());
        let (mut difference, mut undecided) = (None, false);
        for (session, meridian) in [("rearranged", rearranged), ("plain", plain)] {
            if counts.is_refused(&meridian) {
                continue;
            }
            match compare(statement, (&meridian, &postgres), &mut self.postgres).await {
                Verdict::Same => {}
                Verdict::Undecided => undecided = true,
                Verdict::Different(what) => {
                    let postgres = postgres.clone();
                    difference = Some(Difference { what, session, meridian, postgres });
                }
            }
        }
        counts.undecided += usize::from(undecided);
        let split = failed.contains(&!failed[0]);
        self.diverged |= !statement.reads && (split || difference.is_some());
        if split || failed[0] && statement.reads {
            self.roll_back().await;
        }
        difference
    }

    async fn roll_back(&mut self) {
        for session in self.all() {
            ask(session, "ROLLBACK").await;
        }
    }
}

impl Counts {
    /// Counts an outcome if it is a refusal.
    fn is_refused(&mut self, outcome: &Outcome) -> bool {
        let Some((_, message)) = outcome.error.as_ref().filter(|e| e.0 == NOT_SUPPORTED) else {
            return false;
        };
        if MISSING_SORT.iter().any(|part| message.contains(part)) {
            return false;
        }
        let words = message.chars().filter(|c| !c.is_ascii_digit()).take(80);
        *self.refused.entry(words.collect()).or_default() += 1;
        true
    }
}

/// Runs a simple query.
pub async fn ask(server: &mut Raw, sql: &str) -> Outcome {
    server.message(b'Q', &cstr(sql)).await;
    Outcome::of(&server.until(b'Z').await)
}

/// Runs a statement with the extended protocol.
async fn ask_with_parameters(server: &mut Raw, statement: &Statement) -> Outcome {
    let count = u16::try_from(statement.parameters.len()).expect("few parameters").to_be_bytes();
    let mut parse = [&[0][..], &cstr(&statement.template), &count].concat();
    let mut bind = [&[0; 4][..], &count].concat();
    for (oid, value) in &statement.parameters {
        parse.extend(oid.to_be_bytes());
        let length = value.map_or(-1, |value| i32::try_from(value.len()).expect("a short value"));
        bind.extend(length.to_be_bytes());
        bind.extend(value.unwrap_or_default().as_bytes());
    }
    bind.extend([0, 0]);
    let messages =
        [(b'P', &parse[..]), (b'B', &bind), (b'D', b"P\0"), (b'E', &[0; 5]), (b'S', &[])];
    server.send(&messages.map(|(kind, body)| frame(kind, body)).concat()).await;
    Outcome::of(&server.until(b'Z').await)
}
