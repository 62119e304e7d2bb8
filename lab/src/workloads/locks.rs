//! Transactions that take row, table and advisory locks in random order, so they deadlock.
//!
//! A row that is locked FOR SHARE or more strongly must keep its value until the commit, also after
//! `ROLLBACK TO` has released later locks. No increment may be lost. At READ COMMITTED, a transaction's
//! last statement must see what was committed since its first.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;

use super::increments::{self, Increments};
use super::recorder::{Failure, Workload, below, commit_after, one_of, query_number};
use crate::checkers::{Isolation, Level};
use crate::client::{Client, ClientError, Environment};
use crate::histories::Operation;

/// The weakest first.
const MODES: [&str; 4] = ["KEY SHARE", "SHARE", "NO KEY UPDATE", "UPDATE"];
/// Those that exclude writers.
const TABLE_MODES: [&str; 4] = ["SHARE", "SHARE ROW EXCLUSIVE", "EXCLUSIVE", "ACCESS EXCLUSIVE"];
/// The first key of the advisory locks, which keeps them apart from an application's.
const ADVISORY_CLASS: u32 = 0x6c6f_636b;
const LOCK_NOT_AVAILABLE: &str = "55P03";
/// A session that was cut off has lost its advisory locks.
const SESSION_EXPIRED: &str = "57000";

/// Values by row.
type Values = BTreeMap<u64, u64>;

#[derive(Debug)]
pub(super) struct Locks {
    rows: u64,
    uses_advisory: bool,
    /// The greatest value of each row whose commit was acknowledged.
    acknowledged: Mutex<Values>,
}

impl Locks {
    pub fn new(rows: u64, uses_advisory: bool) -> Self {
        Self { rows, uses_advisory, acknowledged: Mutex::default() }
    }

    fn acknowledged(&self) -> MutexGuard<'_, Values> {
        self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Runs a transaction up to its COMMIT.
    async fn transact(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
        done: &mut Increments,
    ) -> Result<(), ClientError> {
        let mut held = Values::new();
        client.execute("BEGIN").await?;
        for _ in 0..2 + below(environment, 2) {
            let row = below(environment, self.rows);
            match below(environment, if self.uses_advisory { 9 } else { 6 }) {
                0 if below(environment, 4) == 0 => {
                    let mode = one_of(environment, &TABLE_MODES);
                    held.entry(row).or_insert(lock_table(client, mode, row, done).await?);
                }
                0 | 1 => {
                    let mode = one_of(environment, &MODES);
                    let sql = format!("SELECT v FROM lab_locks WHERE k = {row} FOR {mode}");
                    let value = query_number(client, &sql).await?;
                    if mode != MODES[0] {
                        held.entry(row).or_insert(value);
                    }
                }
                2..5 => {
                    let sql = increment(environment, row, held.get(&row).copied());
                    held.extend(done.run(client, row, &sql).await?.map(|value| (row, value)));
                }
                5 => lock_and_roll_back(client, environment, row).await?,
                _ => {
                    let mode = one_of(environment, &["", "", "_shared"]);
                    client.execute(&advisory_lock(mode, row % 2)).await?;
                }
            }
        }
        if below(environment, 2) == 0 {
            self.audit(client, &held, done).await?;
        }
        Ok(())
    }

    /// Reads all rows, and compares them with the held and the acknowledged values.
    async fn audit(
        &self,
        client: &mut dyn Client,
        held: &Values,
        done: &mut Increments,
    ) -> Result<(), ClientError> {
        let level = client.execute("SHOW transaction_isolation").await?.rows.concat();
        let is_fresh = level == [Some(Isolation::ReadCommitted.sql().to_owned())];
        let acknowledged = self.acknowledged().clone();
        for [row, value] in
            client.execute("SELECT k, v FROM lab_locks").await?.numbers::<u64, 2>()?
        {
            if let Some(locked) = held.get(&row).filter(|it| **it != value) {
                done.wrong.push(format!("row {row} went from {locked} to {value} under a lock"));
            }
            if let Some(newer) = acknowledged.get(&row).filter(|it| is_fresh && **it > value) {
                done.stale.push(format!(
                    "a statement read {value} in row {row}, after {newer} was committed"
                ));
            }
        }
        Ok(())
    }
}

/// Locks the table, and returns a row's newest value. A plain read must return it too, unless snapshots
/// can be stale. The row lock is released again, so that only the table lock protects the value.
async fn lock_table(
    client: &mut dyn Client,
    mode: &str,
    row: u64,
    done: &mut Increments,
) -> Result<u64, ClientError> {
    client.execute(&format!("LOCK TABLE lab_locks IN {mode} MODE")).await?;
    let sql = format!("SELECT v FROM lab_locks WHERE k = {row}");
    let plain = query_number(client, &sql).await?;
    client.execute("SAVEPOINT s").await?;
    let newest = query_number(client, &format!("{sql} FOR SHARE")).await?;
    client.execute("ROLLBACK TO s").await?;
    if plain != newest {
        done.stale.push(format!("row {row} went from {plain} to {newest} under a table lock"));
    }
    Ok(newest)
}

fn advisory_lock(mode: &str, key: u64) -> String {
    format!("SELECT pg_advisory_xact_lock{mode}({ADVISORY_CLASS}, {key})")
}

/// The client does the addition if it has read the row under a lock.
fn increment(environment: &dyn Environment, row: u64, held: Option<u64>) -> String {
    match held {
        Some(value) => {
            format!("UPDATE lab_locks SET v = {} WHERE k = {row} RETURNING v", value + 1)
        }
        None if below(environment, 4) == 0 => format!(
            "INSERT INTO lab_locks VALUES ({row}, 1) \
             ON CONFLICT (k) DO UPDATE SET v = lab_locks.v + 1 RETURNING v"
        ),
        None => format!("UPDATE lab_locks SET v = v + 1 WHERE k = {row} RETURNING v"),
    }
}

async fn lock_and_roll_back(
    client: &mut dyn Client,
    environment: &dyn Environment,
    row: u64,
) -> Result<(), ClientError> {
    let sql = match below(environment, 3) {
        0 => format!("UPDATE lab_locks SET v = v + 1000000 WHERE k = {row}"),
        1 => format!("SELECT v FROM lab_locks WHERE k >= {row} FOR UPDATE"),
        _ => format!("SELECT v FROM lab_locks WHERE k = {row} FOR UPDATE NOWAIT"),
    };
    client.execute("SAVEPOINT s").await?;
    match client.execute(&sql).await {
        Err(error) if error.sqlstate != LOCK_NOT_AVAILABLE || !sql.ends_with("NOWAIT") => {
            Err(error)
        }
        _ => client.execute("ROLLBACK TO s").await.map(drop),
    }
}

#[async_trait]
impl Workload for Locks {
    type Value = Increments;

    fn name(&self) -> &'static str {
        "locks"
    }

    fn needs(&self) -> Isolation {
        Isolation::ReadCommitted
    }

    fn provokes(&self, sqlstate: &str, _: Isolation) -> bool {
        self.uses_advisory && sqlstate == SESSION_EXPIRED
    }

    fn schema(&self) -> Vec<String> {
        vec![
            "CREATE TABLE lab_locks (k int PRIMARY KEY, v bigint NOT NULL)".to_owned(),
            format!(
                "INSERT INTO lab_locks SELECT k, 0 FROM generate_series(0, {}) k",
                self.rows - 1
            ),
        ]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        (1..self.rows).map(|row| ("lab_locks".to_owned(), row)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Increments, Result<(), Failure>) {
        let mut done = Increments::default();
        let result = if below(environment, 4) == 0 {
            let row = below(environment, self.rows);
            let sql = increment(environment, row, None);
            done.run(client, row, &sql).await.map(drop).map_err(Failure::from)
        } else {
            commit_after(self.transact(client, environment, &mut done).await, client).await
        };
        let mut acknowledged = self.acknowledged();
        for (row, value) in done.rows.iter().filter(|_| result.is_ok()) {
            let greatest = acknowledged.entry(*row).or_default();
            *greatest = value.unwrap_or_default().max(*greatest);
        }
        (done, result)
    }

    /// Takes every lock, so it hangs if one was never released.
    async fn look(&self, client: &mut dyn Client) -> Result<Increments, ClientError> {
        if self.uses_advisory {
            client.execute(&advisory_lock("", 0)).await?;
            client.execute(&advisory_lock("", 1)).await?;
        }
        Increments::totals(client, "UPDATE lab_locks SET v = v RETURNING k, v").await
    }

    fn judge(&self, history: &[Operation<Increments>], level: Level) -> Vec<String> {
        increments::violations(history, level)
    }
}
