//! Execution progress: how far a node has executed the global order of *inputs* (transactions and
//! maintenance tasks), and the *digest*, a running checksum of the results that replicas compare.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use meridian_storage::NodeId;
use meridian_truetime::{Moment, Timestamp};
use serde::{Deserialize, Serialize};

use super::validate::Metadata;
use crate::api::encode;
use crate::sync::lock;

/// The number of past digests that are kept for comparison with peers.
const HISTORY: usize = 20_000;

/// The storage key of this node's execution progress, a `Done`.
pub(super) const DONE: &[u8] = b"calvin/done";
/// The storage key of the `Metadata`: minimum schema versions and the garbage collection horizon.
pub(super) const METADATA: &[u8] = b"calvin/rules";

/// The fully executed prefix of the global order: the timestamp of its last input, and the digest
/// of its results.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Done {
    pub(super) through: Timestamp,
    pub(super) digest: u64,
}

/// Tracks which inputs are finished. They may finish out of order.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) done: Done,
    /// The inputs that are in the order but not finished.
    open: BTreeSet<Timestamp>,
    /// The finished inputs that come after an unfinished one, with their checksums.
    ahead: BTreeMap<Timestamp, Option<u32>>,
    pub(super) metadata: Metadata,
    /// Whether the node's cached tablet map includes all executed tablet changes.
    pub(super) is_map_current: bool,
    /// The executor has taken all inputs below this timestamp from the merged logs.
    pub(super) frontier: Timestamp,
    /// Incremented when a large transaction is reassembled from its chunks, and for each full batch
    /// of rows that it writes. Such a transaction can block reads for a long time. The reads do not
    /// time out while this counter keeps rising.
    pub(super) large_steps: u64,
    /// The digest after each of the most recent inputs.
    history: BTreeMap<Timestamp, u64>,
}

impl Progress {
    pub(super) fn new(done: Done, metadata: Metadata) -> Self {
        let history = BTreeMap::from([(done.through, done.digest)]);
        Self { done, metadata, history, ..Self::default() }
    }

    /// The highest timestamp up to which all inputs are finished, given that all inputs below
    /// `frontier` are known.
    pub(super) fn visible(&self, frontier: Timestamp) -> Timestamp {
        self.open.first().copied().unwrap_or(frontier).min(frontier).prev()
    }

    /// Records that an input has entered the order.
    pub(super) fn begin(&mut self, at: Timestamp) {
        self.open.insert(at);
    }

    /// Whether all inputs before this one are finished.
    pub(super) fn is_next(&self, at: Timestamp) -> bool {
        self.open.first() == Some(&at)
    }

    /// The peers whose reported digests differ from this node's at the same timestamp. Reports
    /// outside this node's history are ignored.
    pub(super) fn differing(
        &self,
        reported: &BTreeMap<NodeId, (Timestamp, u64)>,
    ) -> Vec<(NodeId, Timestamp)> {
        let differing = reported.iter().filter_map(|(other, (through, digest))| {
            (self.history.get(through)? != digest).then_some((*other, *through))
        });
        differing.collect()
    }

    /// Records that an input is finished. `checksum` is `None` if this partition took no part.
    pub(super) fn finish(&mut self, at: Timestamp, checksum: Option<u32>) {
        self.open.remove(&at);
        self.ahead.insert(at, checksum);
        while let Some(next) = self.ahead.first_entry()
            && self.open.first().is_none_or(|open| next.key() < open)
        {
            let (through, checksum) = next.remove_entry();
            self.done.through = through;
            if let Some(checksum) = checksum {
                let digest = self.done.digest.wrapping_mul(0x0000_0100_0000_01b3);
                self.done.digest = digest ^ u64::from(checksum);
            }
            self.history.insert(through, self.done.digest);
        }
        while self.history.len() > HISTORY {
            self.history.pop_first();
        }
    }
}

/// When this node last confirmed that it is up to date. In a *confirmation*, the node asks every
/// sequencer for its last committed input, and waits until it has executed those inputs. The node
/// trusts its cached privileges only for a short time after a confirmation, and gives transactions
/// no snapshot before its first one.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// When the latest successful confirmation began.
    pub(super) succeeded: Mutex<Option<Moment>>,
    /// When this node last spawned a task to confirm again before its cached privileges expire.
    pub(super) started: Mutex<Option<Moment>>,
}

impl Confirmations {
    pub(super) fn record(&self, began: Moment) {
        let mut succeeded = lock(&self.succeeded);
        *succeeded = (*succeeded).max(Some(began));
    }
}

/// A storage key that exists only while this node restores a checkpoint (a copy of another
/// replica's data).
pub(super) const RESTORING: &[u8] = b"calvin/copying";

/// Whether the node's rows are complete, that is, no checkpoint is being restored. `restores` is
/// incremented when a restore begins and when it ends, so it is odd during a restore.
pub(super) fn is_complete(restores: u64) -> bool {
    restores.is_multiple_of(2)
}

/// The storage key of a timestamp: this node has deleted the rows that had moved to other
/// partitions by then.
pub(super) const CLEARED: &[u8] = b"calvin/cleared";

pub(super) fn record<T: Serialize>(value: &T) -> Vec<u8> {
    encode(value).expect("a record can be encoded")
}

#[cfg(test)]
mod tests {
    use super::*;

    fn at(nanos: u64) -> Timestamp {
        Timestamp::from_nanos(nanos)
    }

    #[test]
    fn the_digest_does_not_depend_on_completion_order() {
        let orders = [[1, 2, 3, 4], [4, 3, 2, 1], [2, 4, 1, 3]];
        let results = orders.map(|order| {
            let mut progress = Progress::default();
            progress.open.extend([1, 2, 3, 4].map(at));
            for done in order {
                progress.finish(at(done), u32::try_from(done * 7).ok());
            }
            progress
        });
        assert_eq!(results[0].done.through, at(4));
        assert!(results.iter().all(|progress| progress.done == results[0].done));
        assert!(results.iter().all(|progress| progress.history == results[0].history));
    }

    #[test]
    fn digests_are_compared_at_equal_timestamps() {
        let mut progress = Progress::default();
        for place in 1..=3 {
            progress.finish(at(place), u32::try_from(place).ok());
        }
        let (same, wrong) = (progress.history[&at(2)], progress.history[&at(2)] + 1);
        let differs = |digests: [(u64, u64); 2]| {
            let reported = (1..)
                .zip(digests)
                .map(|(node, (place, digest))| (NodeId::new(node), (at(place), digest)));
            progress
                .differing(&reported.collect())
                .iter()
                .map(|(node, _)| node.get())
                .collect::<Vec<_>>()
        };
        assert!(differs([(2, same), (2, same)]).is_empty());
        assert_eq!(differs([(2, same), (2, wrong)]), [2]);
        assert_eq!(differs([(2, wrong), (2, wrong)]), [1, 2]);
        assert!(differs([(9, wrong), (2, same)]).is_empty(), "it is further than this one");
    }

    #[test]
    fn readers_see_all_up_to_the_first_that_is_not_done() {
        let mut progress = Progress::default();
        progress.open.extend([5, 6, 7].map(at));
        progress.finish(at(6), None);
        assert_eq!((progress.visible(at(10)), progress.done.through), (at(4), at(0)));
        progress.finish(at(5), None);
        assert_eq!((progress.visible(at(10)), progress.done.through), (at(6), at(6)));
        progress.finish(at(7), None);
        assert_eq!(progress.visible(at(10)), at(9));
    }
}
