//! Rows that are inserted blindly, each by a transaction of its own, and snapshots of the latest
//! ones: whose order do readers see?
//!
//! | what a reader sees | is called | is forbidden by |
//! |---|---|---|
//! | a row, but not one that was acknowledged before that one was asked for | causal reverse | strict serializability |
//! | no row that was acknowledged before the read began | a stale read | real time per key |
//! | one of two rows, while another reader sees the other one | long fork | serializability |
//!
//! The rows lie in tablets of their own, and whoever stays in a session for one operation only
//! ([`Pace::stay`](crate::workloads::recorder::Pace)) carries no timestamp from one tablet to the next. So
//! nothing but the clocks puts the first row before the second: see `CockroachDB`'s "comments" test
//! by Jepsen (2017) for the causal reverse, and Sovran et al., *Transactional storage for
//! geo-replicated systems* (SOSP 2011), for the long fork.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};

use async_trait::async_trait;
use serde::{Deserialize, Serialize};

use super::recorder::{Failure, Workload, below};
use crate::checkers::{Isolation, Level, Order, Permitted, Promise};
use crate::client::{Client, ClientError, Environment};
use crate::histories;
use crate::histories::{Operation, Status};

/// What a transaction did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// A row is inserted.
    Insert(u64),
    /// Rows are looked for; those that were found.
    Read(Vec<u64>, BTreeSet<u64>),
}

/// The rows of a slot are numbered from `slot * ROWS` on.
const ROWS: u64 = 1_000_000;

/// How many rows a reader looks for: the last ones that were begun.
const LATEST: u64 = 16;

/// The workload, shared by its clients.
#[derive(Debug)]
pub struct Inserts {
    slots: u64,
    begun: AtomicU64,
}

impl Inserts {
    /// Rows that take turns with so many slots.
    #[must_use]
    pub fn new(slots: u64) -> Self {
        Self { slots: slots.max(1), begun: AtomicU64::default() }
    }

    fn row(&self, number: u64) -> u64 {
        number % self.slots * ROWS + number / self.slots
    }
}

/// Looks for rows; those that are there.
async fn find(client: &mut dyn Client, rows: &[u64]) -> Result<BTreeSet<u64>, ClientError> {
    let keys: Vec<_> = rows.iter().map(ToString::to_string).collect();
    let sql = format!("SELECT k FROM inserts WHERE k IN ({})", keys.join(", "));
    let reply = client.execute(&sql).await?;
    let found = reply.rows.iter().map(|row| row[0].as_deref()?.parse().ok()).collect();
    let error = || ClientError::new("XX001", &format!("no keys: {reply:?}"));
    Option::ok_or_else(found, error)
}

#[async_trait]
impl Workload for Inserts {
    type Value = Step;

    fn name(&self) -> &'static str {
        "inserts"
    }

    fn needs(&self) -> Isolation {
        Isolation::ReadCommitted
    }

    fn schema(&self) -> Vec<String> {
        vec!["CREATE TABLE inserts (k int PRIMARY KEY)".to_owned()]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        (1..self.slots).map(|slot| ("inserts".to_owned(), slot * ROWS)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        if below(environment, 2) == 0 {
            let row = self.row(self.begun.fetch_add(1, Ordering::Relaxed));
            let inserted = client.execute(&format!("INSERT INTO inserts VALUES ({row})")).await;
            return (Step::Insert(row), inserted.map(drop).map_err(Failure::from));
        }
        let begun = self.begun.load(Ordering::Relaxed).max(1);
        let rows = (begun.saturating_sub(LATEST)..begun).map(|number| self.row(number));
        let rows: Vec<_> = rows.collect();
        match find(client, &rows).await {
            Ok(found) => (Step::Read(rows, found), Ok(())),
            Err(error) => (Step::Read(rows, BTreeSet::new()), Err(error.into())),
        }
    }

    async fn look(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        let begun = self.begun.load(Ordering::Relaxed).max(1);
        let rows: Vec<_> = (0..begun).map(|number| self.row(number)).collect();
        let found = find(client, &rows).await?;
        Ok(Step::Read(rows, found))
    }

    fn judge(&self, history: &[Operation<Step>], level: Level) -> Vec<String> {
        self.check(history, level.into()).0
    }

    fn check(&self, history: &[Operation<Step>], promise: Promise) -> (Vec<String>, Permitted) {
        let Surprises { causal_reverses, stale_reads, long_forks } = Surprises::of(history);
        let (surprises, causal_reversals) = match promise.order {
            Order::None | Order::Session => (Vec::new(), 0),
            Order::PerKey => (stale_reads, causal_reverses.len() as u64),
            Order::RealTime => ([causal_reverses, stale_reads].concat(), 0),
        };
        ([long_forks, surprises].concat(), Permitted { causal_reversals, ..Permitted::default() })
    }

    /// For Elle's rw-register: a row is a register that becomes 1 once.
    fn edn(&self, history: &[Operation<Step>]) -> Option<String> {
        Some(histories::edn(history, |step, reads| {
            Some(match step {
                Step::Insert(row) => histories::transaction(&[row], |row| format!("[:w {row} 1]")),
                Step::Read(rows, found) => histories::transaction(rows, |row| {
                    let value = if reads && found.contains(row) { "1" } else { "nil" };
                    format!("[:r {row} {value}]")
                }),
            })
        }))
    }
}

/// What readers have seen and must not, in words.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Surprises {
    /// A later row without an earlier one.
    pub causal_reverses: Vec<String>,
    /// No row that was there.
    pub stale_reads: Vec<String>,
    /// Two rows in both orders.
    pub long_forks: Vec<String>,
}

impl Surprises {
    /// Of a history of inserts and reads.
    #[must_use]
    pub fn of(history: &[Operation<Step>]) -> Self {
        let mut surprises = Self::default();
        let inserts = history.iter().filter_map(|operation| match operation.value {
            Step::Insert(row) => Some((row, operation)),
            Step::Read(..) => None,
        });
        let inserts: BTreeMap<u64, &Operation<Step>> = inserts.collect();
        // Pairs of which somebody saw the first row only, and who.
        let mut seen: BTreeMap<(u64, u64), usize> = BTreeMap::new();
        for (line, read) in (1..).zip(history) {
            let Step::Read(rows, found) = &read.value else { continue };
            if read.status != Status::Ok {
                continue;
            }
            let latest =
                found.iter().filter_map(|row| Some((inserts.get(row)?.invoked, row))).max();
            for missing in rows.iter().filter(|row| !found.contains(row)) {
                let insert = inserts.get(missing).filter(|insert| insert.status == Status::Ok);
                if let Some(insert) = insert {
                    let there = insert.completed;
                    if let Some((asked, row)) = latest.filter(|(asked, _)| *asked > there) {
                        surprises.causal_reverses.push(format!(
                            "line {line} has {row}, asked for at {asked:?}, but not {missing}, \
                             there since {there:?}"
                        ));
                    }
                    if there < read.invoked {
                        let began = read.invoked;
                        surprises.stale_reads.push(format!(
                            "line {line}, begun at {began:?}, has no {missing}, there since {there:?}"
                        ));
                    }
                }
                for row in found {
                    seen.entry((*row, *missing)).or_insert(line);
                    if let Some(other) = seen.get(&(*missing, *row)) {
                        surprises.long_forks.push(format!(
                            "line {line} has {row} and not {missing}, line {other} the contrary"
                        ));
                    }
                }
            }
        }
        surprises
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Chance;
    use crate::fake::Story;
    use crate::fake::operation;

    fn insert(from: u64, to: u64, row: u64) -> Operation<Step> {
        operation(from, from, to, Status::Ok, Step::Insert(row))
    }

    fn read(from: u64, to: u64, found: &[u64]) -> Operation<Step> {
        let found = found.iter().copied().collect();
        operation(from, from, to, Status::Ok, Step::Read(vec![1, 2, 3], found))
    }

    fn count(history: &[Operation<Step>]) -> [usize; 3] {
        let Surprises { causal_reverses, stale_reads, long_forks } = Surprises::of(history);
        [causal_reverses.len(), stale_reads.len(), long_forks.len()]
    }

    /// Rows, of which some were inserted, and readers of the latest ones.
    fn happened(chance: &mut Chance) -> Vec<Operation<Step>> {
        let (mut story, mut there) = (Story::new(1 + chance.below(9)), BTreeSet::new());
        let mut next = 0;
        for _ in 0..chance.below(60) {
            let (status, happens) = chance.outcome();
            let step = if chance.below(2) == 0 {
                next += 1;
                there.extend(happens.then_some(next));
                Step::Insert(next)
            } else {
                let rows: Vec<_> = (next.saturating_sub(LATEST)..=next).collect();
                let found = rows.iter().copied().filter(|row| there.contains(row)).collect();
                Step::Read(rows, found)
            };
            story.tell(chance, status, step);
        }
        story.end()
    }

    #[test]
    fn what_happened_surprises_nobody() {
        for seed in 0..4_000 {
            let history = happened(&mut Chance(seed));
            assert_eq!(count(&history), [0; 3], "seed {seed}: {history:?}");
        }
    }

    #[test]
    fn a_row_is_a_register_to_elle() {
        let expected = "\
{:index 0, :time 0, :type :invoke, :process 0, :f :txn, :value [[:w 2 1]]}
{:index 1, :time 1000000000, :type :ok, :process 0, :f :txn, :value [[:w 2 1]]}
{:index 2, :time 2000000000, :type :invoke, :process 2, :f :txn, :value [[:r 1 nil] [:r 2 nil] [:r 3 nil]]}
{:index 3, :time 3000000000, :type :ok, :process 2, :f :txn, :value [[:r 1 nil] [:r 2 1] [:r 3 nil]]}
";
        let history = [insert(0, 1, 2), read(2, 3, &[2])];
        assert_eq!(Inserts::new(1).edn(&history).as_deref(), Some(expected));
    }

    #[test]
    fn readers_are_surprised_by_what_real_time_forbids() {
        let inserts = [insert(0, 1, 1), insert(2, 4, 2), insert(3, 5, 3)];
        let with = |reads: &[Operation<Step>]| count(&[&inserts[..], reads].concat());
        assert_eq!(with(&[read(0, 6, &[]), read(0, 6, &[1]), read(0, 6, &[1, 3])]), [0, 0, 0]);
        // 2 and 3 were under way together: any order will do, but only one.
        assert_eq!(with(&[read(0, 6, &[1, 2]), read(0, 6, &[1, 3])]), [0, 0, 1]);
        assert_eq!(with(&[read(0, 6, &[2])]), [1, 0, 0]);
        assert_eq!(with(&[read(2, 6, &[])]), [0, 1, 0]);
        assert_eq!(with(&[read(6, 7, &[3])]), [1, 2, 0]);
    }

    #[test]
    fn who_was_not_told_that_a_row_is_there_is_not_surprised() {
        let unknown = operation(0, 0, 1, Status::Unknown, Step::Insert(1));
        assert_eq!(count(&[unknown, insert(2, 3, 2), read(4, 5, &[2])]), [0, 0, 0]);
    }
}
