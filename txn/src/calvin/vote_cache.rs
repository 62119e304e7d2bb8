//! This node's recent [votes](super::votes), and the requests that wait for one. A vote is a
//! partition's result of validating a transaction.

use std::collections::BTreeMap;
use std::sync::Mutex;

use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::api::Result;
use crate::sync::lock;

/// The number of votes that the cache keeps.
const CAPACITY: usize = 10_000;

/// The result of one partition's validation.
pub(super) type Vote = Result<()>;

/// Which of a transaction's two possible validations a vote belongs to. The first checks the reads
/// and writes that the gateway submitted. If it finds stale reads in a stored procedure call, the
/// call runs again, and a second validation checks any inserts of that run.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Round {
    First,
    Reexecution,
}

#[derive(Debug)]
enum Known {
    Cast(Vote),
    /// The vote is not cast yet, and these requests wait for it.
    Awaited(Vec<oneshot::Sender<Vote>>),
}

/// The votes of this node.
#[derive(Debug, Default)]
pub(super) struct VoteCache(Mutex<BTreeMap<(Timestamp, Round), Known>>);

impl VoteCache {
    /// Records this node's vote, and passes it to the waiting requests.
    pub(super) fn cast(&self, at: Timestamp, round: Round, vote: &Vote) {
        let mut votes = lock(&self.0);
        if let Some(Known::Awaited(others)) = votes.insert((at, round), Known::Cast(vote.clone())) {
            for other in others {
                let _ = other.send(vote.clone());
            }
        }
        while votes.len() > CAPACITY {
            votes.pop_first();
        }
    }

    /// Returns a channel that yields this node's vote on the transaction at `at`, once it is cast.
    /// `past` says that this node has already executed the transaction. In that case, returns
    /// `None` if the vote is not in the cache.
    pub(super) fn subscribe(
        &self,
        at: Timestamp,
        round: Round,
        past: bool,
    ) -> Option<oneshot::Receiver<Vote>> {
        let (sender, receiver) = oneshot::channel();
        let mut votes = lock(&self.0);
        match votes.get_mut(&(at, round)) {
            Some(Known::Cast(vote)) => drop(sender.send(vote.clone())),
            _ if past => return None,
            Some(Known::Awaited(others)) => others.push(sender),
            None => drop(votes.insert((at, round), Known::Awaited(vec![sender]))),
        }
        Some(receiver)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::TxnError;

    #[test]
    fn a_vote_can_be_requested_before_or_after_it_is_cast() {
        let (votes, at) = (VoteCache::default(), Timestamp::from_nanos(7));
        let mut early = votes.subscribe(at, Round::First, false).expect("it will come");
        votes.cast(at, Round::First, &Err(TxnError::Conflict));
        let mut late = votes.subscribe(at, Round::First, true).expect("it is remembered");
        for receiver in [&mut early, &mut late] {
            assert_eq!(receiver.try_recv(), Ok(Err(TxnError::Conflict)));
        }
        assert!(votes.subscribe(at, Round::Reexecution, true).is_none());
    }
}
