//! External consistency: if one commit was acknowledged before another was asked for, or seen by
//! anybody, its timestamp is smaller.
//!
//! This is what Spanner promises beyond serializability (OSDI 2012, section 1), and what commit wait is
//! for. Other workloads can only notice where it fails if somebody reads at the wrong moment; here the
//! timestamps themselves are compared.
//!
//! The rows lie in tablets of their own, and a reader looks at one of them only, so only the clocks can
//! put two transactions in order.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::recorder::{Failure, Workload, below};
use crate::checkers::{Isolation, Level, Order, Permitted, Promise};
use crate::client::{Client, ClientError, Environment};
use crate::commit::last_commit;
use crate::histories::{Operation, Status, nanos};

/// What a transaction did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// A row was inserted, or several.
    Write {
        /// The number of the transaction.
        number: u64,
        /// When it was acknowledged: before the session was asked for its timestamp.
        #[serde(with = "nanos")]
        acknowledged: Duration,
        /// Its commit timestamp, in a form in which later ones are greater texts.
        timestamp: Option<String>,
    },
    /// The latest rows of a slot were looked for. By whom those that were there were written.
    Read(Vec<u64>),
}

/// The rows of a slot are numbered from `slot * ROWS` on.
const ROWS: u64 = 1_000_000;

/// How many rows a reader looks for.
const LATEST: u64 = 4;

/// The workload, shared by its clients.
#[derive(Debug)]
pub struct Timestamps {
    slots: u64,
    begun: AtomicU64,
}

impl Timestamps {
    /// Rows in so many slots.
    #[must_use]
    pub fn new(slots: u64) -> Self {
        Self { slots: slots.max(1), begun: AtomicU64::default() }
    }

    /// Who has written the latest rows of a slot.
    async fn latest(&self, client: &mut dyn Client, slot: u64) -> Result<Vec<u64>, ClientError> {
        let begun = self.begun.load(Ordering::Relaxed);
        let numbers = (begun.saturating_sub(LATEST * self.slots)..begun)
            .filter(|number| number % self.slots == slot)
            .map(|number| (slot * ROWS + number).to_string());
        // One that is never there, so that there is always one to look for.
        let keys: Vec<_> = std::iter::once("-1".to_owned()).chain(numbers).collect();
        let sql = format!("SELECT k FROM timestamps WHERE k IN ({})", keys.join(", "));
        let found: Vec<[u64; 1]> = client.execute(&sql).await?.numbers()?;
        Ok(found.into_iter().map(|[key]| key % ROWS).collect())
    }
}

#[async_trait]
impl Workload for Timestamps {
    type Value = Step;

    fn name(&self) -> &'static str {
        "timestamps"
    }

    fn needs(&self) -> Isolation {
        Isolation::ReadCommitted
    }

    fn schema(&self) -> Vec<String> {
        vec!["CREATE TABLE timestamps (k int PRIMARY KEY)".to_owned()]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        (1..self.slots).map(|slot| ("timestamps".to_owned(), slot * ROWS)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        if below(environment, 3) == 0 {
            return match self.latest(client, below(environment, self.slots)).await {
                Ok(writers) => (Step::Read(writers), Ok(())),
                Err(error) => (Step::Read(Vec::new()), Err(error.into())),
            };
        }
        let number = self.begun.fetch_add(1, Ordering::Relaxed);
        let slot = number % self.slots;
        // One tablet, or two with a commit in two phases.
        let slots = slot..=(slot + below(environment, 2)).min(self.slots - 1);
        let rows: Vec<_> = slots.map(|slot| format!("({})", slot * ROWS + number)).collect();
        let sql = format!("INSERT INTO timestamps VALUES {}", rows.join(", "));
        let inserted = client.execute(&sql).await;
        let acknowledged = environment.now();
        // It has happened, whatever becomes of the question.
        let timestamp =
            if inserted.is_ok() { last_commit(client).await.unwrap_or_default() } else { None };
        let step = Step::Write { number, acknowledged, timestamp };
        (step, inserted.map(drop).map_err(Failure::from))
    }

    /// There is nothing to see: what counts was told.
    async fn look(&self, _: &mut dyn Client) -> Result<Step, ClientError> {
        Ok(Step::Read(Vec::new()))
    }

    fn judge(&self, history: &[Operation<Step>], level: Level) -> Vec<String> {
        self.check(history, level.into()).0
    }

    fn check(&self, history: &[Operation<Step>], promise: Promise) -> (Vec<String>, Permitted) {
        (judge(history, promise.order == Order::RealTime), Permitted::default())
    }
}

/// Writes whose timestamps contradict real time, in words; without `real_time`, the order of their
/// own session. The history is in the order in which they were asked for.
///
/// Each write is compared with the greatest timestamp among all that were acknowledged or seen before.
fn judge(history: &[Operation<Step>], real_time: bool) -> Vec<String> {
    let ok = || (1..).zip(history).filter(|(_, operation)| operation.status == Status::Ok);
    let timestamp = |step: &Step| match step {
        Step::Write { number, timestamp: Some(timestamp), .. } => {
            Some((*number, timestamp.clone()))
        }
        _ => None,
    };
    let timestamps: BTreeMap<u64, String> =
        ok().filter_map(|(_, operation)| timestamp(&operation.value)).collect();
    // When somebody knows of a timestamp, and who.
    let mut known: Vec<(Duration, u64, usize, &String)> = Vec::new();
    for (line, operation) in ok() {
        let (at, numbers) = match &operation.value {
            Step::Write { number, acknowledged, .. } => {
                (*acknowledged, std::slice::from_ref(number))
            }
            Step::Read(writers) => (operation.completed, &writers[..]),
        };
        let seen = numbers.iter().filter_map(|number| timestamps.get(number)).max();
        known.extend(seen.map(|timestamp| (at, operation.process, line, timestamp)));
    }
    known.sort();
    let mut known = known.into_iter().peekable();
    let mut greatest: BTreeMap<Option<u64>, (&String, usize)> = BTreeMap::new();
    let session = |process: u64| (!real_time).then_some(process);
    let mut wrong = Vec::new();
    for (line, write) in ok() {
        while let Some((_, process, before, earlier)) =
            known.next_if(|(at, ..)| *at < write.invoked)
        {
            let latest = greatest.entry(session(process)).or_insert((earlier, before));
            *latest = (earlier, before).max(*latest);
        }
        let Some((_, timestamp)) = timestamp(&write.value) else { continue };
        let latest = greatest.get(&session(write.process));
        if let Some((earlier, before)) = latest.filter(|(earlier, _)| **earlier >= timestamp) {
            wrong.push(format!(
                "line {before} knew of {earlier} when line {line} began, which is not later: \
                 {timestamp}"
            ));
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Chance;
    use crate::fake::Story;
    use crate::fake::operation;

    fn at(timestamp: u64, acknowledged: u64) -> Step {
        let acknowledged = Duration::from_secs(acknowledged);
        Step::Write { number: timestamp, acknowledged, timestamp: Some(text(timestamp)) }
    }

    fn text(timestamp: u64) -> String {
        format!("{timestamp:09}")
    }

    #[test]
    fn timestamps_between_question_and_answer_are_accepted() {
        for seed in 0..3_000 {
            let chance = &mut Chance(seed);
            let mut story = Story::new(1 + chance.below(9));
            for timestamp in 0..chance.below(60) {
                let (status, _) = chance.outcome();
                let step = match chance.below(3) {
                    0 => Step::Read((0..timestamp).rev().step_by(2).take(3).collect()),
                    _ => at(timestamp, 0),
                };
                story.tell(chance, status, step);
            }
            let mut history = story.end();
            for write in &mut history {
                if let Step::Write { acknowledged, .. } = &mut write.value {
                    *acknowledged = write.completed;
                }
            }
            for real_time in [true, false] {
                assert_eq!(judge(&history, real_time), [""; 0], "seed {seed}: {history:?}");
            }
            // The same as comparing all pairs, if timestamps are wrong.
            for write in &mut history {
                if let Step::Write { timestamp, .. } = &mut write.value {
                    *timestamp = Some(text(chance.below(60)));
                }
            }
            let done = || history.iter().filter(|write| write.status == Status::Ok);
            let of = |wanted: u64| {
                done().find_map(|write| match &write.value {
                    Step::Write { number, timestamp, .. } if *number == wanted => timestamp.clone(),
                    _ => None,
                })
            };
            let knows = |operation: &Operation<Step>| match &operation.value {
                Step::Write { timestamp, .. } => timestamp.clone(),
                Step::Read(writers) => writers.iter().filter_map(|writer| of(*writer)).max(),
            };
            let late = done().filter(|write| match &write.value {
                Step::Write { timestamp, .. } => done()
                    .any(|before| before.completed < write.invoked && knows(before) >= *timestamp),
                Step::Read(_) => false,
            });
            assert_eq!(judge(&history, true).len(), late.count(), "seed {seed}: {history:?}");
        }
    }

    #[test]
    fn a_later_write_has_a_later_timestamp() {
        let write = |process, from, to, timestamp| {
            operation(process, from, to + 5, Status::Ok, at(timestamp, to))
        };
        let wrong = |history: &[_]| [true, false].map(|real_time| judge(history, real_time).len());
        assert_eq!(wrong(&[write(1, 0, 1, 7), write(2, 2, 3, 8)]), [0, 0]);
        assert_eq!(wrong(&[write(1, 0, 1, 7), write(2, 2, 3, 6)]), [1, 0]);
        assert_eq!(wrong(&[write(1, 0, 1, 7), write(1, 2, 3, 6)]), [1, 1]);
        assert_eq!(wrong(&[write(1, 0, 2, 7), write(2, 2, 3, 6)]), [0, 0]);
        let unknown = Operation { status: Status::Unknown, ..write(1, 0, 1, 7) };
        assert_eq!(wrong(&[unknown, write(2, 2, 3, 6)]), [0, 0]);
    }

    #[test]
    fn what_was_seen_is_earlier_though_nobody_has_acknowledged_it() {
        let first = operation(1, 0, 9, Status::Ok, at(7, 9));
        let read = operation(2, 1, 2, Status::Ok, Step::Read(vec![7]));
        let after = |process| operation(process, 3, 5, Status::Ok, at(6, 4));
        let wrong = |history: &[_]| [true, false].map(|real_time| judge(history, real_time).len());
        assert_eq!(wrong(&[first.clone(), after(2)]), [0, 0]);
        assert_eq!(wrong(&[first.clone(), read.clone(), after(2)]), [1, 1]);
        assert_eq!(wrong(&[first, read, after(3)]), [1, 0]);
    }
}
