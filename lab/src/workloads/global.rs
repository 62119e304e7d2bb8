//! A global table that is read often and written now and then, beside an ordinary table.
//!
//! The global table holds a version in two rows, which may lie in different tablets. Readers look at it,
//! or copy it into a log within a transaction. A writer counts the log's rows of the current version and
//! raises the version in the same transaction. No row of that version may commit afterwards, although the
//! readers took no lock.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::recorder::{Failure, Workload, below, commit};
use crate::checkers::Level;
use crate::client::{Client, ClientError, Environment};
use crate::histories::{Operation, Status};

/// The time between two writes, in which read leases come back.
const WRITE_INTERVAL: Duration = Duration::from_secs(7);

/// What an operation found.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// It read these versions, one from each row.
    Read(Vec<u64>),
    /// It ended a version, of which the log had this many rows.
    Raise {
        /// The version before the write.
        from: u64,
        /// The rows of the log.
        logged: u64,
    },
    /// The number of rows in the log for each version, at the end.
    Look(BTreeMap<u64, u64>),
}

/// The workload, shared by its clients.
#[derive(Debug, Default)]
pub struct Global {
    rows: AtomicU64,
    /// When the next write is due, in milliseconds; 0 before the first operation.
    next_write: AtomicU64,
}

async fn versions(client: &mut dyn Client, sql: &str) -> Result<Vec<u64>, ClientError> {
    Ok(client.execute(sql).await?.numbers::<u64, 1>()?.concat())
}

fn first(values: &[u64]) -> Result<u64, ClientError> {
    values.first().copied().ok_or_else(|| ClientError::new("XX001", "a row is missing"))
}

impl Global {
    fn is_write_due(&self, environment: &dyn Environment) -> bool {
        let millis = |time: Duration| u64::try_from(time.as_millis()).unwrap_or(u64::MAX);
        let (now, due) = (millis(environment.now()), self.next_write.load(Ordering::Relaxed));
        if due == 0 {
            self.next_write.store(now + 2_500 + below(environment, 2_000), Ordering::Relaxed);
        } else if now >= due {
            self.next_write.store(now + millis(WRITE_INTERVAL), Ordering::Relaxed);
        }
        due != 0 && now >= due
    }

    async fn raise(client: &mut dyn Client) -> Result<Step, ClientError> {
        client.execute("BEGIN").await?;
        let sql = "UPDATE global_version SET v = v + 1 RETURNING v - 1";
        let from = first(&versions(client, sql).await?)?;
        let sql = format!("SELECT count(*) FROM global_log WHERE v = {from}");
        Ok(Step::Raise { from, logged: first(&versions(client, &sql).await?)? })
    }

    /// Copies the version into the log. Some transactions outlast their lease.
    async fn copy(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> Result<Step, ClientError> {
        client.execute("BEGIN").await?;
        let mut seen = versions(client, "SELECT v FROM global_version WHERE k = 1").await?;
        if below(environment, 5) == 0 {
            environment.sleep(Duration::from_millis(below(environment, 3_000))).await;
        } else {
            seen.extend(versions(client, "SELECT v FROM global_version WHERE k = 2").await?);
        }
        let (version, row) = (first(&seen)?, self.rows.fetch_add(1, Ordering::Relaxed));
        client.execute(&format!("INSERT INTO global_log VALUES ({version}, {row})")).await?;
        Ok(Step::Read(seen))
    }
}

#[async_trait]
impl Workload for Global {
    type Value = Step;

    fn name(&self) -> &'static str {
        "global"
    }

    fn schema(&self) -> Vec<String> {
        let statements = [
            "CREATE TABLE global_log (v int, n int, PRIMARY KEY (v, n))",
            "CREATE TABLE global_version (k int PRIMARY KEY, v int) WITH (locality = 'global')",
            "INSERT INTO global_version VALUES (1, 0), (2, 0)",
        ];
        statements.map(str::to_owned).into()
    }

    fn splits(&self) -> Vec<(String, u64)> {
        vec![("global_version".to_owned(), 2), ("global_log".to_owned(), 1)]
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        let step = if self.is_write_due(environment) {
            Self::raise(client).await
        } else if below(environment, 2) == 0 {
            self.copy(client, environment).await
        } else {
            let rows = ["", " WHERE k = 2"][usize::from(below(environment, 2) == 0)];
            return match versions(client, &format!("SELECT v FROM global_version{rows}")).await {
                Ok(seen) => (Step::Read(seen), Ok(())),
                Err(error) => (Step::Read(Vec::new()), Err(Failure::before_commit(error))),
            };
        };
        match step {
            Ok(step) => (step, commit(client).await),
            Err(error) => (Step::Read(Vec::new()), Err(Failure::before_commit(error))),
        }
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        let reply = client.execute("SELECT v, count(*) FROM global_log GROUP BY v").await?;
        Ok(Step::Look(reply.numbers::<u64, 2>()?.into_iter().map(Into::into).collect()))
    }

    fn judge(&self, history: &[Operation<Step>], level: Level) -> Vec<String> {
        let done: Vec<_> = history.iter().filter(|it| it.status == Status::Ok).collect();
        let mut violations = Vec::new();
        for operation in &done {
            match &operation.value {
                Step::Read(seen) if seen.iter().any(|version| *version != seen[0]) => {
                    violations.push(format!("one transaction read the versions {seen:?}"));
                }
                Step::Read(_) if level == Level::StrictSerializable => {
                    violations.extend(stale_read(&done, operation));
                }
                Step::Look(counts) => violations.extend(late_rows(&done, counts)),
                Step::Read(_) | Step::Raise { .. } => {}
            }
        }
        violations
    }
}

impl Step {
    /// The version that is current after it.
    fn version(&self) -> Option<u64> {
        match self {
            Self::Read(seen) => seen.first().copied(),
            Self::Raise { from, .. } => Some(from + 1),
            Self::Look(_) => None,
        }
    }
}

/// Reports a read of an older version than one that was seen or written before it began.
fn stale_read(done: &[&Operation<Step>], read: &Operation<Step>) -> Option<String> {
    let before = done.iter().filter(|earlier| earlier.completed < read.invoked);
    let (known, seen) = (before.filter_map(|it| it.value.version()).max()?, read.value.version()?);
    (seen < known)
        .then(|| format!("version {seen} was read at {:?}, after version {known}", read.invoked))
}

/// Reports the versions of which the log has other rows than their last writer counted.
fn late_rows(done: &[&Operation<Step>], counts: &BTreeMap<u64, u64>) -> Vec<String> {
    let differs = |operation: &&Operation<Step>| {
        let Step::Raise { from, logged } = operation.value else { return None };
        let found = counts.get(&from).copied().unwrap_or(0);
        (found != logged)
            .then(|| format!("version {from} ended with {logged} rows, but has {found}"))
    };
    done.iter().filter_map(differs).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::operation;

    #[test]
    fn stale_torn_and_late_reads_are_violations() {
        let judge = |seen: &[u64], rows, level| {
            let history = [
                operation(0, 0, 1, Status::Ok, Step::Raise { from: 0, logged: 2 }),
                operation(1, 2, 3, Status::Ok, Step::Read(seen.to_vec())),
                operation(2, 4, 5, Status::Ok, Step::Look(BTreeMap::from([(0, rows)]))),
            ];
            Global::default().judge(&history, level)
        };
        assert_eq!(judge(&[1, 1], 2, Level::StrictSerializable), [""; 0]);
        assert_eq!(judge(&[0, 0], 2, Level::Serializable), [""; 0]);
        assert_eq!(
            judge(&[0], 2, Level::StrictSerializable),
            ["version 0 was read at 2s, after version 1"]
        );
        assert_eq!(
            judge(&[1, 0], 2, Level::StrictSerializable),
            ["one transaction read the versions [1, 0]"]
        );
        assert_eq!(
            judge(&[1], 3, Level::StrictSerializable),
            ["version 0 ended with 2 rows, but has 3"]
        );
    }
}
