//! Remembers which transactions have failed validation, and so have earned a [turn](super::turns).

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use meridian_storage::KeyRange;
use meridian_truetime::Moment;

use super::input::Change;
use crate::api::{Age, Columns, hull};
use crate::gateway::transaction::Transaction;
use crate::sync::lock;

/// After this many failures, a transaction claims the rows that it has read whole, as it does to
/// write them. After twice as many, it claims everything that it has read.
const FAILURES: u32 = 3;
/// How long a gateway remembers a failure, and the limit on the duration of an attempt that counts.
const MEMORY: Duration = Duration::from_secs(10);
/// More ranges than this are merged.
const MAX_RANGES: usize = 100;

#[derive(Debug)]
struct Failed {
    count: u32,
    at: Moment,
    took: Duration,
    ranges: Vec<KeyRange>,
}

/// The recent failures of this gateway's transactions. A retry has the age of the failed attempt.
#[derive(Debug, Default)]
pub(super) struct Failures(Mutex<BTreeMap<Age, Failed>>);

impl Failures {
    /// The ranges that a retry may claim, and the duration of its last attempt.
    pub(super) fn claim(&self, age: Age) -> Option<(Vec<KeyRange>, Duration)> {
        lock(&self.0)
            .get(&age)
            .filter(|it| !it.ranges.is_empty())
            .map(|it| (it.ranges.clone(), it.took))
    }

    pub(super) fn record(&self, txn: &Transaction, change: &Change) {
        let (at, mut all) = (txn.node.env().moment(), lock(&self.0));
        let count = all.get(&txn.age()).map_or(1, |it| it.count + 1);
        while let Some(oldest) = all.first_entry().filter(|it| at.since(it.get().at) > MEMORY) {
            oldest.remove();
        }
        let is_claimed =
            |columns| count >= if columns == Columns::ALL { FAILURES } else { 2 * FAILURES };
        let ranges: Vec<_> =
            change.read_ranges().filter(|it| is_claimed(it.1)).map(|it| it.0.clone()).collect();
        let ranges = ranges.chunks(ranges.len() / MAX_RANGES + 1).map(hull).collect();
        all.insert(txn.age(), Failed { count, at, took: at.since(txn.begun).min(MEMORY), ranges });
    }
}
