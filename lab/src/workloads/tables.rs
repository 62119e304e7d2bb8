//! Tables that are created, filled, rewritten, truncated and dropped, with some of these steps in one
//! transaction.
//!
//! While somebody is at a table nobody else is, so it is known what must be there. Each table's rows
//! say in which of its lives they were written: none of an earlier one may be seen again, whichever
//! node is asked, and none may be missing. Where nobody knows whether a table was made or dropped, that
//! may yet happen later: then nobody uses its name any more.
//!
//! Under two-phase commit a session may miss what others have just done, where clocks disagree. There it
//! waits until all clocks have passed that.

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::recorder::{Failure, Workload, below};
use crate::checkers::{Isolation, Level};
use crate::client::{Client, ClientError, Environment, Outcome};
use crate::histories::Operation;

/// Added to the 2ε by which two correct clocks can differ.
pub(super) const CLOCK_SLACK: Duration = Duration::from_millis(20);

/// The rows that are inserted before a rewrite, so that it needs several of a simulation's small chunks.
const REWRITE_ROWS: u64 = 30;

/// Whether a session knows all that was acknowledged to others.
async fn knows_others(client: &mut dyn Client) -> Result<bool, ClientError> {
    let protocol = client.execute("SHOW meridian.commit_protocol").await?;
    Ok(protocol.rows.iter().flatten().flatten().any(|name| name == "commit_wait"))
}

/// Waits until every session sees the commits that have been acknowledged so far.
pub(super) async fn wait_for_clocks(client: &mut dyn Client, environment: &dyn Environment) {
    if !knows_others(client).await.unwrap_or_default() {
        environment.sleep(2 * environment.largest_epsilon() + CLOCK_SLACK).await;
    }
}

/// A statement, and what is wrong with what came of it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct Step {
    /// The statement, or several in one message.
    pub sql: String,
    /// In words.
    pub wrong: Vec<String>,
}

/// A table as it is known.
#[derive(Clone, Debug, PartialEq, Eq)]
struct Table {
    name: String,
    exists: bool,
    /// How often it was created. All its rows say so.
    life: u64,
    /// How many rows there are, numbered from 0 on.
    rows: u64,
    /// Whether there may be one more.
    doubt: bool,
}

/// The workload, shared by its clients.
#[derive(Debug)]
pub struct Tables(Mutex<Vec<Table>>);

impl Tables {
    /// So many tables, empty at first.
    #[must_use]
    pub fn new(tables: u64) -> Self {
        let table = |number| Table {
            name: format!("comes{number}"),
            exists: true,
            life: 0,
            rows: 0,
            doubt: false,
        };
        Self(Mutex::new((0..tables).map(table).collect()))
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Table>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What is to be done with a table.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Deed {
    Create(u64),
    /// Dropped and made anew with so many rows.
    Replace(u64),
    /// Adds rows, and copies all rows into a new table with the next `life`.
    Rewrite,
    Truncate,
    Drop,
    Insert,
    Read,
}

impl Table {
    fn choose(&self, environment: &dyn Environment) -> Deed {
        let rows = below(environment, 3);
        match (self.exists, below(environment, 20)) {
            (false, 0..15) => Deed::Create(rows),
            (true, 0..9) => Deed::Insert,
            (true, 9..12) => Deed::Drop,
            (true, 12..14) => Deed::Replace(rows),
            // The row in doubt might come after it.
            (true, 14) if !self.doubt => Deed::Truncate,
            (true, 15) if !self.doubt => Deed::Rewrite,
            _ => Deed::Read,
        }
    }

    /// What makes its next life.
    fn birth(&self, rows: u64) -> String {
        let Self { name, life, .. } = self;
        let mut sql = format!("CREATE TABLE {name} (k int PRIMARY KEY, life bigint NOT NULL)");
        for k in 0..rows {
            sql += &format!("; INSERT INTO {name} VALUES ({k}, {})", life + 1);
        }
        sql
    }

    fn sql(&self, deed: Deed) -> String {
        let Self { name, life, rows, .. } = self;
        match deed {
            Deed::Create(rows) => self.birth(rows),
            Deed::Replace(rows) => format!("DROP TABLE {name}; {}", self.birth(rows)),
            Deed::Rewrite => format!(
                "INSERT INTO {name} SELECT k, {life} FROM generate_series({rows}, {}) k; \
                 ALTER TABLE {name} ALTER life TYPE bigint USING life + 1",
                rows + REWRITE_ROWS - 1
            ),
            Deed::Truncate => format!("TRUNCATE {name}"),
            Deed::Drop => format!("DROP TABLE {name}"),
            Deed::Insert => format!("INSERT INTO {name} VALUES ({rows}, {life})"),
            Deed::Read => format!("SELECT k, life FROM {name} ORDER BY k"),
        }
    }

    /// What was done, or not, or perhaps.
    fn learn(&mut self, deed: Deed, done: Result<(), Outcome>) {
        let unknown = done == Err(Outcome::Unknown);
        match deed {
            Deed::Read => {}
            Deed::Insert if done.is_ok() => (self.rows, self.doubt) = (self.rows + 1, false),
            Deed::Insert => self.doubt |= unknown,
            _ if unknown => {
                let name = self.name.split('_').next().unwrap_or_default();
                self.name = format!("{name}_{}", self.life + 1);
                (self.exists, self.life) = (false, self.life + 1);
            }
            _ if done.is_err() => {}
            Deed::Rewrite => (self.rows, self.life) = (self.rows + REWRITE_ROWS, self.life + 1),
            Deed::Drop => self.exists = false,
            Deed::Truncate => (self.rows, self.doubt) = (0, false),
            Deed::Create(rows) | Deed::Replace(rows) => {
                (self.exists, self.life) = (true, self.life + 1);
                (self.rows, self.doubt) = (rows, false);
            }
        }
    }

    /// What is wrong with rows that were read.
    fn judge(&self, found: &[[u64; 2]]) -> Vec<String> {
        let expected = |rows| (0..rows).map(|k| [k, self.life]).collect::<Vec<_>>();
        let fits = self.exists
            && (found == expected(self.rows) || self.doubt && found == expected(self.rows + 1));
        if fits { Vec::new() } else { vec![format!("{self:?}, but there is {found:?}")] }
    }

    async fn read(&self, client: &mut dyn Client) -> Result<Vec<String>, ClientError> {
        match client.execute(&self.sql(Deed::Read)).await {
            Ok(reply) => Ok(self.judge(&reply.numbers()?)),
            Err(error) if error.sqlstate == "42P01" && !self.exists => Ok(Vec::new()),
            Err(error) => Err(error),
        }
    }

    async fn operate(
        &mut self,
        client: &mut dyn Client,
        deed: Deed,
    ) -> (Step, Result<(), Failure>) {
        let sql = self.sql(deed);
        if deed == Deed::Read {
            return match self.read(client).await {
                Ok(wrong) => (Step { sql, wrong }, Ok(())),
                Err(error) => (Step { sql, wrong: Vec::new() }, Err(error.into())),
            };
        }
        let mut done = client.execute(&sql).await.map(drop);
        if deed == Deed::Insert && self.doubt {
            // The row before was there.
            done =
                done.or_else(|error| if error.sqlstate == "23505" { Ok(()) } else { Err(error) });
        }
        self.learn(deed, done.as_ref().map_or_else(|error| Err(error.outcome), |()| Ok(())));
        (Step { sql, wrong: Vec::new() }, done.map_err(Failure::from))
    }
}

#[async_trait]
impl Workload for Tables {
    type Value = Step;

    fn name(&self) -> &'static str {
        "tables"
    }

    fn needs(&self) -> Isolation {
        Isolation::ReadCommitted
    }

    fn schema(&self) -> Vec<String> {
        let create = |table: &Table| {
            format!("CREATE TABLE {} (k int PRIMARY KEY, life bigint NOT NULL)", table.name)
        };
        self.lock().iter().map(create).collect()
    }

    fn splits(&self) -> Vec<(String, u64)> {
        Vec::new()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        let taken = {
            let mut free = self.lock();
            let count = free.len().max(1) as u64;
            let place = usize::try_from(below(environment, count)).unwrap_or_default();
            (!free.is_empty()).then(|| free.swap_remove(place))
        };
        let Some(mut table) = taken else { return (Step::default(), Ok(())) };
        wait_for_clocks(client, environment).await;
        let deed = table.choose(environment);
        let done = table.operate(client, deed).await;
        self.lock().push(table);
        done
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        let mut wrong = Vec::new();
        let tables = self.lock().clone();
        for table in tables {
            wrong.extend(table.read(client).await?);
        }
        Ok(Step { sql: "all tables".to_owned(), wrong })
    }

    fn judge(&self, history: &[Operation<Step>], _: Level) -> Vec<String> {
        let all = history.iter().flat_map(|operation| {
            let sql = &operation.value.sql;
            operation.value.wrong.iter().map(move |wrong| format!("{sql}: {wrong}"))
        });
        all.collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::{BTreeMap, BTreeSet};

    use futures::executor::block_on;

    use super::*;
    use crate::client::Reply;
    use crate::fake::Chance;
    use crate::fake::Clock;

    /// A database that runs statements one after the other. Now and then it refuses, or doesn't say how
    /// it went; an INSERT of that kind may come much later, unless its table is gone by then.
    struct Forgetful {
        chance: Chance,
        /// Each table with its number, which none has again.
        tables: BTreeMap<String, (u64, BTreeMap<u64, u64>)>,
        created: u64,
        late: Vec<(u64, String)>,
    }

    impl Forgetful {
        fn run(&mut self, sql: &str) -> Result<Reply, ClientError> {
            let words: Vec<_> = sql.split([' ', '(', ')', ',']).filter(|w| !w.is_empty()).collect();
            let missing = || ClientError::new("42P01", "no such table");
            let mut reply = Reply::default();
            match words[..] {
                ["CREATE", _, name, ..] => {
                    self.created += 1;
                    let new = (self.created, BTreeMap::new());
                    assert_eq!(self.tables.insert(name.to_owned(), new), None, "{sql}");
                }
                ["DROP", _, name] => drop(self.tables.remove(name).ok_or_else(missing)?),
                ["TRUNCATE", name] => self.tables.get_mut(name).ok_or_else(missing)?.1.clear(),
                ["ALTER", _, name, ..] => {
                    let (_, rows) = self.tables.get_mut(name).ok_or_else(missing)?;
                    rows.values_mut().for_each(|life| *life += 1);
                }
                ["INSERT", _, name, "SELECT", _, life, _, _, first, last, _] => {
                    let (_, rows) = self.tables.get_mut(name).ok_or_else(missing)?;
                    let [life, first, last]: [u64; 3] =
                        [life, first, last].map(|number| number.parse().expect("a number"));
                    rows.extend((first..=last).map(|k| (k, life)));
                }
                ["INSERT", _, name, _, k, life] => {
                    let (_, rows) = self.tables.get_mut(name).ok_or_else(missing)?;
                    let [k, life] = [k, life].map(|number| number.parse().expect("a number"));
                    if rows.contains_key(&k) {
                        return Err(ClientError::new("23505", "it is there"));
                    }
                    rows.insert(k, life);
                    // Of two that insert a row, one has lost.
                    self.late.retain(|(_, late)| late != sql);
                }
                ["SELECT", .., name, "ORDER", "BY", "k"] => {
                    let (_, rows) = self.tables.get(name).ok_or_else(missing)?;
                    let row =
                        |(k, life): (&u64, &u64)| vec![Some(k.to_string()), Some(life.to_string())];
                    reply.rows = rows.iter().map(row).collect();
                }
                ["SHOW", _] => reply.rows = vec![vec![Some("commit_wait".to_owned())]],
                _ => panic!("{sql}"),
            }
            Ok(reply)
        }

        fn catch_up(&mut self) {
            for (table, sql) in std::mem::take(&mut self.late) {
                if self.chance.below(4) > 0 {
                    self.late.push((table, sql));
                } else if self.tables.values().any(|(number, _)| *number == table) {
                    // Who finds the row there has lost.
                    if let Err(error) = self.run(&sql) {
                        assert_eq!(error.sqlstate, "23505", "{sql}: {error}");
                    }
                }
            }
        }
    }

    #[async_trait]
    impl Client for Forgetful {
        async fn execute(&mut self, sql: &str) -> Result<Reply, ClientError> {
            self.catch_up();
            let unknown = Err(ClientError::new("08006", "nobody knows"));
            match self.chance.below(12) {
                0 => return Err(ClientError::new("40001", "try again")),
                1 => return unknown,
                2 if sql.starts_with("INSERT") && !sql.contains("ALTER") => {
                    let name = sql.split(' ').nth(2).expect("a table");
                    let table = self.tables.get(name).map(|(number, _)| (*number, sql.to_owned()));
                    self.late.retain(|(_, late)| late != sql);
                    self.late.extend(table);
                    return unknown;
                }
                _ => {}
            }
            let mut last = Reply::default();
            for statement in sql.split("; ") {
                last = self.run(statement)?;
            }
            if self.chance.below(12) == 0 { unknown } else { Ok(last) }
        }
    }

    #[test]
    fn what_happened_is_accepted() {
        let (clock, workload) = (Clock::default(), Tables::new(3));
        let (tables, chance) = (BTreeMap::new(), Chance(1));
        let mut client = Forgetful { chance, tables, created: 0, late: Vec::new() };
        for sql in workload.schema() {
            client.run(&sql).expect("created");
        }
        let mut deeds = BTreeSet::new();
        for _ in 0..20_000 {
            let (step, done) = block_on(workload.operate(&mut client, &clock));
            assert_eq!(step.wrong, [""; 0], "{}", step.sql);
            let told = done.map_or_else(|failure| failure.error.sqlstate, |()| String::new());
            assert!(["", "08006", "40001"].contains(&&*told), "{}: {told}", step.sql);
            deeds.extend(
                step.sql.split("; ").filter_map(|sql| sql.split(' ').next()).map(str::to_owned),
            );
        }
        assert_eq!(deeds.len(), 6, "{deeds:?}");
    }

    fn table(exists: bool, rows: u64, doubt: bool) -> Table {
        Table { name: "t".to_owned(), exists, life: 3, rows, doubt }
    }

    #[test]
    fn rows_are_those_of_the_present_life() {
        let fits = |table: Table, rows: &[[u64; 2]]| table.judge(rows).is_empty();
        assert!(fits(table(true, 2, false), &[[0, 3], [1, 3]]));
        assert!(!fits(table(true, 2, false), &[[0, 3], [1, 2]]), "of an earlier one");
        assert!(!fits(table(true, 2, false), &[[0, 3]]), "one is missing");
        assert!(!fits(table(true, 1, false), &[[0, 3], [1, 3]]), "one too many");
        assert!(fits(table(true, 1, true), &[[0, 3], [1, 3]]));
        assert!(!fits(table(false, 0, false), &[]), "it is gone");
    }

    #[test]
    fn what_is_done_is_known_or_in_doubt() {
        let mut known = table(false, 0, false);
        assert_eq!(
            known.sql(Deed::Create(1)),
            "CREATE TABLE t (k int PRIMARY KEY, life bigint NOT NULL); INSERT INTO t VALUES (0, 4)"
        );
        known.learn(Deed::Create(1), Ok(()));
        assert_eq!(known.sql(Deed::Insert), "INSERT INTO t VALUES (1, 4)");
        known.learn(Deed::Insert, Err(Outcome::Retry));
        assert_eq!(known, Table { life: 4, ..table(true, 1, false) });
        known.learn(Deed::Insert, Err(Outcome::Unknown));
        assert!(known.doubt && known.rows == 1);
        known.learn(Deed::Truncate, Ok(()));
        assert!(!known.doubt && known.rows == 0);
        known.learn(Deed::Replace(0), Err(Outcome::Unknown));
        assert_eq!(known, Table { name: "t_5".to_owned(), life: 5, ..table(false, 0, false) });
        known.learn(Deed::Create(0), Err(Outcome::Unknown));
        assert_eq!(known.name, "t_6");
    }
}
