//! List-append: transactions over lists, to which they append numbers that are never appended
//! twice.
//!
//! A list that was read tells the order of everything that was written to it before, and by whom.
//! So a history of such transactions can be judged almost as if one had looked into the database
//! ([`checkers::list_append`]).
//!
//! A list is a row with a text such as `3 7 8`. There are a few *slots*; each has one list at a
//! time, and a new one after so many appends. So lists stay short, rows keep coming into being, and
//! a slot stays where it is: a table can be split between slots.

mod edn;
mod statements;
#[cfg(test)]
mod tests;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use super::recorder::{Failure, UNIQUE_VIOLATION, Workload, below, commit};
use super::tables::CLOCK_SLACK;
use crate::checkers;
use crate::checkers::{Isolation, Level, Permitted, Promise};
use crate::client::{Client, ClientError, Environment};
use crate::histories::{Operation, Status};

pub use crate::histories::lists::{Element, Key, Step};
pub use edn::edn;

/// The lists of a slot are numbered from `slot * LISTS` on.
pub const LISTS: u64 = 10_000;

/// The workload, shared by its clients.
#[derive(Debug)]
pub struct ListAppend {
    tables: u64,
    appends_per_list: u64,
    /// How many appends were begun, by slot.
    slots: Vec<AtomicU64>,
    next_element: AtomicU64,
    /// Lists that exist, and from when every node's snapshots have them. None is ever deleted.
    there: Mutex<BTreeMap<Key, Duration>>,
}

/// How a transaction is carried out.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    /// BEGIN, its steps, COMMIT.
    Block,
    /// The same with BEGIN READ ONLY.
    ReadOnly,
    /// A statement alone.
    Alone,
    /// One CALL of a procedure that does all steps.
    Call,
}

impl ListAppend {
    /// Slots that take turns with the tables, and lists that end after so many appends.
    #[must_use]
    pub fn new(tables: u64, slots: u64, appends_per_list: u64) -> Self {
        Self {
            tables: tables.max(1),
            appends_per_list: appends_per_list.max(1),
            slots: (0..slots.max(1)).map(|_| AtomicU64::default()).collect(),
            next_element: AtomicU64::new(1),
            there: Mutex::default(),
        }
    }

    fn table(&self, key: Key) -> String {
        format!("lists{}", key / LISTS % self.tables)
    }

    /// Any slot, and how many appends to it were begun before.
    fn pick(&self, environment: &dyn Environment, appends: u64) -> (u64, u64) {
        let slot = below(environment, self.slots.len() as u64);
        let index = usize::try_from(slot).unwrap_or_default();
        (slot, self.slots[index].fetch_add(appends, Ordering::Relaxed))
    }

    fn list(&self, slot: u64, appended: u64) -> Key {
        slot * LISTS + (appended / self.appends_per_list) % LISTS
    }

    /// To a slot's present list.
    fn append(&self, environment: &dyn Environment) -> Step {
        let element = self.next_element.fetch_add(1, Ordering::Relaxed);
        let (slot, appended) = self.pick(environment, 1);
        Step::Append(self.list(slot, appended), element)
    }

    /// To two lists of a table that are there, or to one that may be.
    fn append_to_some(&self, environment: &dyn Environment) -> Vec<Step> {
        let first = self.append(environment);
        let Step::Append(key, element) = first else { return vec![first] };
        let (slot, appended) = self.pick(environment, 1);
        let other = self.list(slot, appended);
        let there = self.there.lock().unwrap_or_else(PoisonError::into_inner);
        let is_visible = |key| there.get(&key).is_some_and(|from| *from <= environment.now());
        let both = is_visible(key) && is_visible(other) && key != other;
        if both && self.table(key) == self.table(other) {
            vec![first, Step::Append(other, element)]
        } else {
            vec![first]
        }
    }

    /// Keeps in mind which lists are there.
    fn learn(&self, steps: &[Step], environment: &dyn Environment) {
        let keys = steps.iter().filter_map(|step| match step {
            Step::Append(key, _) => Some(*key),
            Step::Read(key, list) => list.as_ref().is_some_and(|l| !l.is_empty()).then_some(*key),
        });
        let visible = environment.now() + 2 * environment.largest_epsilon() + CLOCK_SLACK;
        let mut there = self.there.lock().unwrap_or_else(PoisonError::into_inner);
        for key in keys {
            there.entry(key).or_insert(visible);
        }
    }

    /// The present list, or while it is short the one before.
    fn read_some(&self, environment: &dyn Environment) -> Step {
        let (slot, appended) = self.pick(environment, 0);
        let back = below(environment, self.appends_per_list);
        Step::Read(self.list(slot, appended.saturating_sub(back)), None)
    }

    /// The steps of some transaction, for those who carry them out without SQL.
    pub fn draw(&self, environment: &dyn Environment) -> Vec<Step> {
        self.plan(environment).1
    }

    /// A look at every list that there may be.
    #[must_use]
    pub fn everything(&self) -> Vec<Step> {
        let mut steps = Vec::new();
        for (slot, appended) in (0..).zip(&self.slots) {
            let lists = appended.load(Ordering::Relaxed) / self.appends_per_list;
            let lists =
                (0..=lists.min(LISTS - 1)).map(|list| Step::Read(slot * LISTS + list, None));
            steps.extend(lists);
        }
        steps
    }

    /// What to do next, and how.
    fn plan(&self, environment: &dyn Environment) -> (Form, Vec<Step>) {
        let form = match below(environment, 14) {
            0..6 => Form::Block,
            6..8 => Form::ReadOnly,
            8..10 => Form::Alone,
            _ => Form::Call,
        };
        if form == Form::Alone && below(environment, 2) == 0 {
            return (form, self.append_to_some(environment));
        }
        let steps = (0..=below(environment, 5)).map(|_| {
            let appends = matches!(form, Form::Block | Form::Call) && below(environment, 2) == 0;
            if appends { self.append(environment) } else { self.read_some(environment) }
        });
        (form, steps.collect())
    }
}

#[async_trait]
impl Workload for ListAppend {
    type Value = Vec<Step>;

    fn name(&self) -> &'static str {
        "lists"
    }

    fn needs(&self) -> Isolation {
        Isolation::ReadCommitted
    }

    /// Two clients can both find that a row is missing, and insert it.
    fn provokes(&self, sqlstate: &str, isolation: Isolation) -> bool {
        sqlstate == UNIQUE_VIOLATION && isolation < Isolation::Serializable
    }

    fn schema(&self) -> Vec<String> {
        let create = |table| {
            format!("CREATE TABLE lists{table} (k int PRIMARY KEY, v text NOT NULL, drawn int)")
        };
        (0..self.tables).map(create).chain([self.procedure()]).collect()
    }

    fn splits(&self) -> Vec<(String, u64)> {
        let slots = self.tables..self.slots.len() as u64;
        slots.map(|slot| (self.table(slot * LISTS), slot * LISTS)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Vec<Step>, Result<(), Failure>) {
        let (mut form, mut steps) = self.plan(environment);
        if form == Form::Call {
            let called = statements::call(client, &mut steps).await;
            let result = called.map(|()| self.learn(&steps, environment)).map_err(Failure::from);
            return (steps, result);
        }
        if form == Form::Alone {
            match self.alone(client, &mut steps).await {
                Ok(true) => {
                    self.learn(&steps, environment);
                    return (steps, Ok(()));
                }
                Err(error) => return (steps, Err(error.into())),
                Ok(false) => form = Form::Block,
            }
        }
        let locks = form == Form::Block;
        let begin = if locks { "BEGIN" } else { "BEGIN READ ONLY" };
        let block = async {
            client.execute(begin).await.map_err(Failure::before_commit)?;
            let done = self.carry_out(client, environment, locks, &mut steps).await;
            done.map_err(Failure::before_commit)?;
            commit(client).await
        };
        let result = block.await;
        if result.is_ok() {
            self.learn(&steps, environment);
        }
        (steps, result)
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Vec<Step>, ClientError> {
        let mut steps = self.everything();
        self.read(client, &mut steps).await?;
        Ok(steps)
    }

    fn edn(&self, history: &[Operation<Vec<Step>>]) -> Option<String> {
        Some(edn(history))
    }

    fn judge(&self, history: &[Operation<Vec<Step>>], level: Level) -> Vec<String> {
        self.check(history, level.into()).0
    }

    fn check(
        &self,
        history: &[Operation<Vec<Step>>],
        promise: Promise,
    ) -> (Vec<String>, Permitted) {
        let (mut wrong, permitted) = checkers::describe(checkers::check_lists(history, promise));
        // At the end all lists were read, by somebody who came after everybody else.
        let last = history.iter().max_by_key(|operation| operation.invoked);
        let lost = last.map_or_else(Vec::new, |last| lost(history, &last.value));
        wrong.extend(lost.iter().map(|(key, element)| {
            format!("{element} was appended to list {key} but is missing at the end")
        }));
        (wrong, permitted)
    }
}

/// The appends that were acknowledged, but aren't in the lists that somebody read in the end.
fn lost(history: &[Operation<Vec<Step>>], end: &[Step]) -> Vec<(Key, Element)> {
    let there: BTreeSet<(Key, Element)> = end
        .iter()
        .flat_map(|step| match step {
            Step::Read(key, Some(list)) => list.iter().map(|element| (*key, *element)).collect(),
            _ => Vec::new(),
        })
        .collect();
    let acknowledged = history.iter().filter(|operation| operation.status == Status::Ok);
    let appends =
        acknowledged.flat_map(|operation| &operation.value).filter_map(|step| match step {
            Step::Append(key, element) => Some((*key, *element)),
            Step::Read(..) => None,
        });
    appends.filter(|append| !there.contains(append)).collect()
}
