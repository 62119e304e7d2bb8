//! Registers that are columns of the same rows, to test conflicts by column.
//!
//! A transaction reads one register, and then reads and writes another. It may read by selecting the
//! column, by selecting a column that is generated from it, or by naming it only in a filter. A conflict
//! that the database misses shows as write skew. A write that copies an old value of the row's other
//! register shows as a lost update.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;

use super::recorder::{Failure, Workload, below, commit_after, query_number};
use super::registers::{self, INITIAL, Key, Step, Value};
use crate::checkers::{self, Isolation, Level, Permitted, Promise};
use crate::client::{Client, ClientError, Environment};
use crate::histories::Operation;

#[derive(Debug)]
pub(super) struct Columns {
    rows: u64,
    next_value: AtomicU64,
    /// The last known value of each register, for which filters look.
    known: Mutex<BTreeMap<Key, Value>>,
}

/// The row and the column of a register.
fn cell(key: Key) -> (u64, &'static str) {
    (key / 2, if key.is_multiple_of(2) { "a" } else { "b" })
}

impl Columns {
    pub fn new(rows: u64) -> Self {
        Self { rows, next_value: AtomicU64::new(INITIAL + 1), known: Mutex::default() }
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<Key, Value>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    async fn read(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
        key: Key,
    ) -> Result<Value, ClientError> {
        let (row, column) = cell(key);
        let from = match below(environment, 2) {
            0 => format!("FROM lab_cells WHERE k = {row}"),
            _ => format!("FROM lab_cells WHERE k >= {row} AND k < {}", row + 1),
        };
        let way = below(environment, 5);
        if way < 2 {
            let guess = self.known().get(&key).copied().unwrap_or(INITIAL);
            let sql = format!("SELECT k {from} AND {column} = {guess}");
            if !client.execute(&sql).await?.rows.is_empty() {
                return Ok(guess);
            }
        }
        let selected = if way > 2 { format!("twice_{column} / 2") } else { column.to_owned() };
        query_number(client, &format!("SELECT {selected} {from}")).await
    }
}

#[async_trait]
impl Workload for Columns {
    type Value = Vec<Step>;

    fn name(&self) -> &'static str {
        "columns"
    }

    fn needs(&self) -> Isolation {
        Isolation::Snapshot
    }

    fn schema(&self) -> Vec<String> {
        let create = "CREATE TABLE lab_cells (k int PRIMARY KEY, a bigint, b bigint, \
                      twice_a bigint GENERATED ALWAYS AS (a * 2) STORED, \
                      twice_b bigint GENERATED ALWAYS AS (b * 2) STORED)";
        let rows: Vec<_> = (0..self.rows).map(|k| format!("({k}, {INITIAL}, {INITIAL})")).collect();
        vec![
            create.to_owned(),
            format!("INSERT INTO lab_cells (k, a, b) VALUES {}", rows.join(", ")),
        ]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        (1..self.rows).map(|row| ("lab_cells".to_owned(), row)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Vec<Step>, Result<(), Failure>) {
        let (registers, mut steps) = (2 * self.rows, Vec::new());
        let written = below(environment, registers);
        let other = (written + 1 + below(environment, registers - 1)) % registers;
        let value = self.next_value.fetch_add(1, Ordering::Relaxed);
        let work = async {
            client.execute("BEGIN").await?;
            for key in [other, written] {
                steps.push(Step::Read(key, Some(self.read(client, environment, key).await?)));
            }
            steps.push(Step::Write(written, value));
            let (row, column) = cell(written);
            client
                .execute(&format!("UPDATE lab_cells SET {column} = {value} WHERE k = {row}"))
                .await
        };
        let result = commit_after(work.await.map(drop), client).await;
        if result.is_ok() {
            self.known().insert(written, value);
        }
        (steps, result)
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Vec<Step>, ClientError> {
        let rows = client.execute("SELECT k, a, b FROM lab_cells ORDER BY k").await?.numbers()?;
        let reads =
            |[k, a, b]: [u64; 3]| [Step::Read(2 * k, Some(a)), Step::Read(2 * k + 1, Some(b))];
        Ok(rows.into_iter().flat_map(reads).collect())
    }

    fn judge(&self, history: &[Operation<Vec<Step>>], level: Level) -> Vec<String> {
        registers::violations(history, level)
    }

    fn check(
        &self,
        history: &[Operation<Vec<Step>>],
        promise: Promise,
    ) -> (Vec<String>, Permitted) {
        checkers::describe(checkers::check_registers(history, promise))
    }

    fn edn(&self, history: &[Operation<Vec<Step>>]) -> Option<String> {
        Some(registers::edn(history))
    }
}
