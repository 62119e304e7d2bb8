//! Reads at a timestamp, which give the same rows whenever and wherever they are repeated.
//!
//! Clients share the timestamps of their commits. Each reads as of some of them, or as of a round time a
//! moment ago, from whatever node it is connected to, while others go on writing; or as of the latest time
//! that the nearest replicas can serve, which then is shared as well. So a version that was collected too
//! early shows, or a replica that answers before it has all that there was, or a transaction that commits
//! at a timestamp at which somebody has read already.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;
use chrono::{DateTime, SecondsFormat};
use serde::{Deserialize, Serialize};

use super::recorder::{Failure, Workload, below, look_back};
use crate::checkers::{Isolation, Level};
use crate::client::{Client, ClientError, Environment, Reply};
use crate::commit::last_commit;
use crate::histories::{Operation, Status};

/// What a transaction did.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// Rows were written.
    Write,
    /// The rows of some slots were read as of a timestamp.
    Read {
        /// When.
        at: String,
        /// The rows of each slot, with keys and values.
        slots: BTreeMap<u64, Vec<(u64, u64)>>,
    },
}

/// The rows of a slot are numbered from `slot * ROWS` on.
const ROWS: u64 = 1_000_000;

/// So many of them are always there.
const LASTING: u64 = 4;

/// How many timestamps are read at again and again: the latest ones.
const LATEST: usize = 6;

/// Between two round times.
const ROUND: i64 = 100_000_000;

/// The workload, shared by its clients.
#[derive(Debug)]
pub struct Snapshots {
    slots: u64,
    writes: AtomicU64,
    /// Timestamps of commits and of reads, and when they were heard of.
    times: Mutex<Vec<(String, Duration)>>,
}

impl Snapshots {
    /// Rows in so many slots.
    #[must_use]
    pub fn new(slots: u64) -> Self {
        Self { slots: slots.max(1), writes: AtomicU64::new(1), times: Mutex::default() }
    }

    /// One of the latest timestamps that anybody has shared, or a round time.
    fn pick(&self, environment: &dyn Environment) -> Option<String> {
        let times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
        if below(environment, 2) == 0 {
            let (last, heard) = times.last()?;
            let since = environment.now().saturating_sub(*heard);
            return round(last, since, below(environment, LATEST as u64));
        }
        let latest = &times[times.len().saturating_sub(LATEST)..];
        let index = below(environment, latest.len().max(1) as u64);
        latest.get(usize::try_from(index).unwrap_or_default()).map(|(at, _)| at.clone())
    }

    /// Updates a row or all of some slots, inserts a row, or deletes some.
    async fn write(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> Result<(), Failure> {
        let number = self.writes.fetch_add(1, Ordering::Relaxed);
        let slot = below(environment, self.slots) * ROWS;
        let sql = match below(environment, 8) {
            0 => format!("INSERT INTO snapshots VALUES ({}, {number})", slot + LASTING + number),
            1 => {
                let (from, to) = (slot + LASTING, slot + ROWS - 1);
                format!("DELETE FROM snapshots WHERE k BETWEEN {from} AND {to}")
            }
            2 | 3 => format!("UPDATE snapshots SET v = {number} WHERE k >= {slot}"),
            _ => {
                let row = slot + below(environment, LASTING);
                format!("UPDATE snapshots SET v = {number} WHERE k = {row}")
            }
        };
        client.execute(&sql).await?;
        // It has happened, whatever becomes of the question.
        if let Ok(Some(timestamp)) = last_commit(client).await {
            self.share(timestamp, environment);
        }
        Ok(())
    }

    fn share(&self, time: String, environment: &dyn Environment) {
        let mut times = self.times.lock().unwrap_or_else(PoisonError::into_inner);
        times.push((time, environment.now()));
    }

    /// Reads what the nearest replicas have by themselves; when that was.
    async fn read_near(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
        slots: RangeInclusive<u64>,
    ) -> Result<(String, Slots), Failure> {
        client.execute("SET meridian.read_staleness = 'max 10s'").await?;
        let reply = client.execute(&select(&slots)).await;
        client.execute("RESET meridian.read_staleness").await?;
        let found = sort(&reply?, slots)?;
        let seen = client.execute("SHOW meridian.min_read_timestamp").await?;
        let at = seen.rows.into_iter().flatten().flatten().next().unwrap_or_default();
        self.share(at.clone(), environment);
        Ok((at, found))
    }
}

/// The round time so many before the one that was `since` after `commit`.
fn round(commit: &str, since: Duration, before: u64) -> Option<String> {
    let nanos = DateTime::parse_from_rfc3339(commit).ok()?.timestamp_nanos_opt()?;
    let now = nanos.checked_add(i64::try_from(since.as_nanos()).ok()?)?;
    let at = (now / ROUND - i64::try_from(before).ok()?) * ROUND;
    Some(DateTime::from_timestamp_nanos(at).to_rfc3339_opts(SecondsFormat::Nanos, true))
}

/// The rows of each slot, with keys and values.
type Slots = BTreeMap<u64, Vec<(u64, u64)>>;

fn select(slots: &RangeInclusive<u64>) -> String {
    let (from, to) = (slots.start() * ROWS, slots.end() * ROWS + ROWS - 1);
    format!("SELECT k, v FROM snapshots WHERE k BETWEEN {from} AND {to} ORDER BY k")
}

fn sort(reply: &Reply, slots: RangeInclusive<u64>) -> Result<Slots, ClientError> {
    let mut found: Slots = slots.map(|slot| (slot, Vec::new())).collect();
    for [key, value] in reply.numbers()? {
        found.entry(key / ROWS).or_default().push((key, value));
    }
    Ok(found)
}

/// Reads slots as of a time, in a block or in one statement.
async fn read(
    client: &mut dyn Client,
    at: &str,
    slots: RangeInclusive<u64>,
    in_a_block: bool,
) -> Result<Slots, Failure> {
    // A table that wasn't there yet had no rows for anyone.
    let reply = look_back(client, at, &[select(&slots)], in_a_block).await?.pop();
    Ok(sort(&reply.unwrap_or_default(), slots)?)
}

#[async_trait]
impl Workload for Snapshots {
    type Value = Step;

    fn name(&self) -> &'static str {
        "snapshots"
    }

    fn needs(&self) -> Isolation {
        Isolation::ReadCommitted
    }

    fn schema(&self) -> Vec<String> {
        let keys = (0..self.slots).flat_map(|slot| (0..LASTING).map(move |row| slot * ROWS + row));
        let rows: Vec<_> = keys.map(|key| format!("({key}, 0)")).collect();
        vec![
            "CREATE TABLE snapshots (k int PRIMARY KEY, v bigint NOT NULL)".to_owned(),
            format!("INSERT INTO snapshots VALUES {}", rows.join(", ")),
        ]
    }

    fn splits(&self) -> Vec<(String, u64)> {
        (1..self.slots).map(|slot| ("snapshots".to_owned(), slot * ROWS)).collect()
    }

    async fn operate(
        &self,
        client: &mut dyn Client,
        environment: &dyn Environment,
    ) -> (Step, Result<(), Failure>) {
        let first = below(environment, self.slots);
        let slots = first..=first + below(environment, self.slots - first);
        if below(environment, 4) == 0 {
            return match self.read_near(client, environment, slots).await {
                Ok((at, slots)) => (Step::Read { at, slots }, Ok(())),
                Err(failure) => {
                    (Step::Read { at: String::new(), slots: Slots::new() }, Err(failure))
                }
            };
        }
        let at = if below(environment, 5) < 2 { None } else { self.pick(environment) };
        let Some(at) = at else { return (Step::Write, self.write(client, environment).await) };
        match read(client, &at, slots, below(environment, 3) == 0).await {
            Ok(slots) => (Step::Read { at, slots }, Ok(())),
            Err(failure) => (Step::Read { at, slots: BTreeMap::new() }, Err(failure)),
        }
    }

    /// As of the last time that was shared, at which others have read.
    async fn look(&self, client: &mut dyn Client) -> Result<Step, ClientError> {
        let last = self.times.lock().unwrap_or_else(PoisonError::into_inner).last().cloned();
        let Some((at, _)) = last else { return Ok(Step::Write) };
        let slots = read(client, &at, 0..=self.slots - 1, false).await;
        slots.map(|slots| Step::Read { at, slots }).map_err(|failure| failure.error)
    }

    fn judge(&self, history: &[Operation<Step>], _: Level) -> Vec<String> {
        judge(history)
    }
}

/// Reads of a slot at a time that disagree, in words.
fn judge(history: &[Operation<Step>]) -> Vec<String> {
    let mut known = BTreeMap::new();
    let mut wrong = Vec::new();
    for (line, operation) in (1..).zip(history) {
        let Step::Read { at, slots } = &operation.value else { continue };
        if operation.status != Status::Ok {
            continue;
        }
        for (slot, rows) in slots {
            let (first, before) = *known.entry((at, slot)).or_insert((line, rows));
            if before != rows {
                wrong.push(format!(
                    "slot {slot} at {at}: line {first} has {before:?}, line {line} has {rows:?}"
                ));
            }
        }
    }
    wrong
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fake::Chance;
    use crate::fake::operation;

    fn read(at: u64, slots: &[(u64, &[(u64, u64)])]) -> Operation<Step> {
        let slots = slots.iter().map(|(slot, rows)| (*slot, rows.to_vec())).collect();
        operation(0, 0, 1, Status::Ok, Step::Read { at: at.to_string(), slots })
    }

    #[test]
    fn a_snapshot_is_the_same_each_time() {
        let (whole, part) = (read(1, &[(0, &[(0, 5)]), (1, &[])]), read(1, &[(0, &[(0, 5)])]));
        let later = read(2, &[(0, &[(0, 6)]), (1, &[(ROWS, 1)])]);
        assert_eq!(judge(&[whole.clone(), part.clone(), later.clone()]), [""; 0]);
        let changed = read(1, &[(0, &[(0, 6)])]);
        let wrong = "slot 0 at 1: line 1 has [(0, 5)], line 3 has [(0, 6)]";
        assert_eq!(judge(&[whole.clone(), part, changed.clone()]), [wrong]);
        let failed = Operation { status: Status::Failed, ..changed };
        assert_eq!(judge(&[whole.clone(), failed]), [""; 0]);
        assert_eq!(judge(&[whole, read(1, &[(1, &[(ROWS, 1)])])]).len(), 1);
    }

    #[test]
    fn round_times_are_the_same_for_all() {
        let at = |since, before| round("2026-01-01T00:00:07.123456789Z", since, before);
        let expected = Some("2026-01-01T00:00:07.100000000Z".to_owned());
        assert_eq!(at(Duration::ZERO, 0), expected);
        assert_eq!(at(Duration::from_millis(370), 3), expected);
        assert_eq!(round("", Duration::ZERO, 0), None);
    }

    #[test]
    fn reads_of_what_there_was_are_accepted() {
        for seed in 0..3_000 {
            let chance = &mut Chance(seed);
            let row = |at, slot| (slot * ROWS, at * (slot + 1));
            let reads = (0..chance.below(50)).map(|_| {
                let (at, slot) = (chance.below(5), chance.below(3));
                let rows = [row(at, slot), row(at, slot + 1)];
                read(at, &[(slot, &rows[..1]), (slot + 1, &rows[1..])])
            });
            assert_eq!(judge(&reads.collect::<Vec<_>>()), [""; 0]);
        }
    }
}
