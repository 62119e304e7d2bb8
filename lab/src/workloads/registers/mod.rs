//! Registers: transactions over rows whose value is replaced, never twice by the same one.
//!
//! A value tells who wrote it, though not what was there before; so a history of such transactions
//! can be judged, if not as well as one of lists ([`checkers::registers()`]).
//! In return, writes are blind, reads and writes of a row needn't meet in one statement, and there
//! is compare-and-set: `UPDATE ... SET v = 8 WHERE k = 1 AND v = 7`.
//!
//! As with lists, there are a few *slots*, and each goes on to a new register after so many writes:
//! the shorter a register's history, the more is known of it.

mod edn;
mod statements;

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use async_trait::async_trait;

use super::recorder::{Failure, Workload, below, commit};
use crate::checkers;
use crate::checkers::{Isolation, Level, Permitted, Promise};
use crate::client::{Client, ClientError, Environment};
use crate::histories::Operation;

pub use crate::histories::registers::{INITIAL, Key, Step, Value};
pub use edn::edn;

/// The registers of a slot are numbered from `slot * SPAN` on.
const SPAN: u64 = 1_000;

/// How many registers a slot has. After the last one, it begins anew.
const REGISTERS: u64 = 8;

/// The workload, shared by its clients.
#[derive(Debug)]
pub struct Registers {
    tables: u64,
    writes_per_register: u64,
    /// How many writes were begun, by slot.
    slots: Vec<AtomicU64>,
    next_value: AtomicU64,
    /// What registers had when somebody last heard of them.
    heard: Mutex<BTreeMap<Key, Value>>,
}

impl Registers {
    /// Slots that take turns with the tables, and go on to the next register after so many writes.
    #[must_use]
    pub fn new(tables: u64, slots: u64, writes_per_register: u64) -> Self {
        let slots = slots.max(1);
        Self {
            tables: tables.clamp(1, slots),
            writes_per_register: writes_per_register.max(1),
            slots: (0..slots).map(|_| AtomicU64::default()).collect(),
            next_value: AtomicU64::new(INITIAL + 1),
            heard: Mutex::default(),
        }
    }

    fn table(&self, key: Key) -> u64 {
        key / SPAN % self.tables
    }

    fn keys(&self) -> impl Iterator<Item = Key> {
        let slots = 0..self.slots.len() as u64;
        slots.flat_map(|slot| (0..REGISTERS).map(move |number| slot * SPAN + number))
    }

    /// A slot's present register.
    fn pick(&self, environment: &dyn Environment, writes: u64) -> Key {
        let slot = below(environment, self.slots.len() as u64);
        let index = usize::try_from(slot).unwrap_or_default();
        let written = self.slots[index].fetch_add(writes, Ordering::Relaxed);
        slot * SPAN + written / self.writes_per_register % REGISTERS
    }

    fn write(&self, environment: &dyn Environment) -> Step {
        let value = self.next_value.fetch_add(1, Ordering::Relaxed);
        Step::Write(self.pick(environment, 1), value)
    }

    fn read(&self, environment: &dyn Environment) -> Step {
        Step::Read(self.pick(environment, 0), None)
    }

    fn heard(&self) -> MutexGuard<'_, BTreeMap<Key, Value>> {
        self.heard.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn hear(&self, steps: &[Step]) {
        let values = steps.iter().filter_map(|step| match step {
            Step::Write(key, value) | Step::Read(key, Some(value)) => Some((*key, *value)),
            Step::Read(_, None) => None,
        });
        self.heard().extend(values);
    }

    /// Reads and writes in a transaction block.
    async fn block(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
        steps: &mut [Step],
    ) -> Result<(), Failure> {
        let writes = steps.iter().any(|step| matches!(step, Step::Write(..)));
        let begin = if writes { "BEGIN" } else { "BEGIN READ ONLY" };
        client.execute(begin).await.map_err(Failure::before_commit)?;
        for step in steps {
            let lock = if writes && below(environment, 4) == 0 { " FOR UPDATE" } else { "" };
            let done = self.carry_out(client, std::slice::from_mut(step), lock).await;
            done.map_err(Failure::before_commit)?;
        }
        commit(client).await
    }
}

#[async_trait]
impl Workload for Registers {
    type Value = Vec<Step>;

    fn name(&self) -> &'static str {
        "registers"
    }

    fn needs(&self) -> Isolation {
        Isolation::Snapshot
    }

    fn schema(&self) -> Vec<String> {
        let tables = (0..self.tables).flat_map(|table| {
            let keys = self.keys().filter(|key| self.table(*key) == table);
            let rows: Vec<_> = keys.map(|key| format!("({key}, {INITIAL})")).collect();
            [
                format!("CREATE TABLE registers{table} (k int PRIMARY KEY, v bigint NOT NULL)"),
                format!("INSERT INTO registers{table} VALUES {}", rows.join(", ")),
            ]
        });
        tables.collect()
    }

    fn splits(&self) -> Vec<(String, u64)> {
        let keys = (self.tables..self.slots.len() as u64).map(|slot| slot * SPAN);
        keys.map(|key| (format!("registers{}", self.table(key)), key)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Vec<Step>, Result<(), Failure>) {
        let some = |most| 0..=below(environment, most);
        let (steps, done) = match below(environment, 10) {
            0 | 1 => self.compare_and_set(client, environment).await,
            2 => {
                let mut steps = vec![self.write(environment)];
                let done = self.carry_out(client, &mut steps, "").await;
                (steps, done.map_err(Failure::from))
            }
            3 => {
                let mut steps: Vec<_> = some(4).map(|_| self.read(environment)).collect();
                let done = self.carry_out(client, &mut steps, "").await;
                (steps, done.map_err(Failure::from))
            }
            form => {
                let step = |_| {
                    let writes = form > 4 && below(environment, 2) == 0;
                    if writes { self.write(environment) } else { self.read(environment) }
                };
                let mut steps: Vec<_> = some(4).map(step).collect();
                let done = self.block(client, environment, &mut steps).await;
                (steps, done)
            }
        };
        if done.is_ok() {
            self.hear(&steps);
        }
        (steps, done)
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Vec<Step>, ClientError> {
        let mut steps: Vec<_> = self.keys().map(|key| Step::Read(key, None)).collect();
        self.carry_out(client, &mut steps, "").await?;
        Ok(steps)
    }

    fn check(
        &self,
        history: &[Operation<Vec<Step>>],
        promise: Promise,
    ) -> (Vec<String>, Permitted) {
        checkers::describe(checkers::check_registers(history, promise))
    }

    fn edn(&self, history: &[Operation<Vec<Step>>]) -> Option<String> {
        Some(edn(history))
    }

    fn judge(&self, history: &[Operation<Vec<Step>>], level: Level) -> Vec<String> {
        violations(history, level)
    }
}

/// Describes each anomaly in a history of registers.
pub(super) fn violations(history: &[Operation<Vec<Step>>], level: Level) -> Vec<String> {
    checkers::describe(checkers::check_registers(history, level.into())).0
}
