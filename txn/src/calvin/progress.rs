//! Execution progress: how far a node has executed the order, and the digest of the results.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use meridian_storage::NodeId;
use meridian_truetime::{Moment, Timestamp};
use serde::{Deserialize, Serialize};

use super::validate::Rules;
use crate::api::encode;
use crate::sync::lock;

/// So many digests are kept to be compared.
const HISTORY: usize = 20_000;

/// Where a node remembers how far it has come, and what is agreed on besides the rows.
pub(super) const DONE: &[u8] = b"calvin/done";
pub(super) const RULES: &[u8] = b"calvin/rules";

/// Up to where everything was executed, and the digest of what came of it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Done {
    pub(super) through: Timestamp,
    pub(super) digest: u64,
}

/// How far execution is.
#[derive(Debug, Default)]
pub(super) struct Progress {
    pub(super) done: Done,
    /// What is ordered and not done.
    open: BTreeSet<Timestamp>,
    /// What is done before something that comes earlier.
    ahead: BTreeMap<Timestamp, Option<u32>>,
    pub(super) rules: Rules,
    /// Whether the node's copy of the directory has all changes of tablets that are done.
    pub(super) is_taught: bool,
    /// Below this the order is known.
    pub(super) frontier: Timestamp,
    /// How many parts of large transactions were gone through: who waits behind one sees that it gets on.
    pub(super) strides: u64,
    /// The last digests.
    history: BTreeMap<Timestamp, u64>,
}

impl Progress {
    pub(super) fn new(done: Done, rules: Rules) -> Self {
        let history = BTreeMap::from([(done.through, done.digest)]);
        Self { done, rules, history, ..Self::default() }
    }

    /// Up to here everything is done, if nothing else comes below `frontier`.
    pub(super) fn visible(&self, frontier: Timestamp) -> Timestamp {
        self.open.first().copied().unwrap_or(frontier).min(frontier).prev()
    }

    /// What is at this place has to be done.
    pub(super) fn begin(&mut self, at: Timestamp) {
        self.open.insert(at);
    }

    /// Whether everything is done that comes before.
    pub(super) fn is_next(&self, at: Timestamp) -> bool {
        self.open.first() == Some(&at)
    }

    /// The nodes whose copies aren't like this one, and as of when. Those that were elsewhere when they said how they are
    /// can't be compared.
    pub(super) fn differing(
        &self,
        told: &BTreeMap<NodeId, (Timestamp, u64)>,
    ) -> Vec<(NodeId, Timestamp)> {
        let differing = told.iter().filter_map(|(other, (through, digest))| {
            (self.history.get(through)? != digest).then_some((*other, *through))
        });
        differing.collect()
    }

    /// What is at this place is done: it has come to something with that checksum, or was none of this node's.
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

/// When a node last made sure that it has executed everything that was acknowledged.
#[derive(Debug, Default)]
pub(super) struct Confirmations {
    /// When the latest successful confirmation began.
    pub(super) succeeded: Mutex<Option<Moment>>,
    /// When one was last started in the background.
    pub(super) started: Mutex<Option<Moment>>,
}

impl Confirmations {
    pub(super) fn record(&self, began: Moment) {
        let mut succeeded = lock(&self.succeeded);
        *succeeded = (*succeeded).max(Some(began));
    }
}

/// A record that is there while a node's rows are neither its old ones nor another's.
pub(super) const COPYING: &[u8] = b"calvin/copying";

/// Whether as many copies were finished as were begun.
pub(super) fn is_complete(copies: u64) -> bool {
    copies.is_multiple_of(2)
}

/// Rows that had come into other partitions by then are removed here.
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
    fn whatever_is_done_first_the_digest_is_that_of_the_order() {
        let orders = [[1, 2, 3, 4], [4, 3, 2, 1], [2, 4, 1, 3]];
        let books = orders.map(|order| {
            let mut progress = Progress::default();
            progress.open.extend([1, 2, 3, 4].map(at));
            for done in order {
                progress.finish(at(done), u32::try_from(done * 7).ok());
            }
            progress
        });
        assert_eq!(books[0].done.through, at(4));
        assert!(books.iter().all(|progress| progress.done == books[0].done));
        assert!(books.iter().all(|progress| progress.history == books[0].history));
    }

    #[test]
    fn copies_are_compared_at_equal_places() {
        let mut progress = Progress::default();
        for place in 1..=3 {
            progress.finish(at(place), u32::try_from(place).ok());
        }
        let (equal, wrong) = (progress.history[&at(2)], progress.history[&at(2)] + 1);
        let differs = |digests: [(u64, u64); 2]| {
            let told = (1..)
                .zip(digests)
                .map(|(node, (place, digest))| (NodeId::new(node), (at(place), digest)));
            progress
                .differing(&told.collect())
                .iter()
                .map(|(node, _)| node.get())
                .collect::<Vec<_>>()
        };
        assert!(differs([(2, equal), (2, equal)]).is_empty());
        assert_eq!(differs([(2, equal), (2, wrong)]), [2]);
        assert_eq!(differs([(2, wrong), (2, wrong)]), [1, 2]);
        assert!(differs([(9, wrong), (2, equal)]).is_empty(), "it is further than this one");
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
