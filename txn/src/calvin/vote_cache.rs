//! This node's recent [votes](super::votes), and the requests that wait for one.

use std::collections::BTreeMap;
use std::sync::Mutex;

use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use crate::api::TxnError;
use crate::sync::lock;

/// So many votes are remembered.
const REMEMBERED: usize = 10_000;

/// What a partition finds: that is so, or why it can't be.
pub(super) type Vote = Result<(), TxnError>;

/// Which vote on a transaction: the first is on what its gateway has computed, the second on what came of running its
/// procedure anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Round {
    First,
    Anew,
}

#[derive(Debug)]
enum Known {
    Cast(Vote),
    /// Who waits for it.
    Awaited(Vec<oneshot::Sender<Vote>>),
}

/// The votes of this node.
#[derive(Debug, Default)]
pub(super) struct Votes(Mutex<BTreeMap<(Timestamp, Round), Known>>);

impl Votes {
    /// This node has found out how it votes.
    pub(super) fn cast(&self, at: Timestamp, round: Round, vote: &Vote) {
        let mut votes = lock(&self.0);
        if let Some(Known::Awaited(others)) = votes.insert((at, round), Known::Cast(vote.clone())) {
            for other in others {
                let _ = other.send(vote.clone());
            }
        }
        while votes.len() > REMEMBERED {
            votes.pop_first();
        }
    }

    /// The vote, now or later; nothing if it isn't remembered and is `past`.
    pub(super) fn subscribe(
        &self,
        at: Timestamp,
        round: Round,
        past: bool,
    ) -> Option<oneshot::Receiver<Vote>> {
        let (tell, told) = oneshot::channel();
        let mut votes = lock(&self.0);
        match votes.get_mut(&(at, round)) {
            Some(Known::Cast(vote)) => drop(tell.send(vote.clone())),
            _ if past => return None,
            Some(Known::Awaited(others)) => others.push(tell),
            None => drop(votes.insert((at, round), Known::Awaited(vec![tell]))),
        }
        Some(told)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_vote_is_heard_whoever_comes_first() {
        let (votes, at) = (Votes::default(), Timestamp::from_nanos(7));
        let mut early = votes.subscribe(at, Round::First, false).expect("it will come");
        votes.cast(at, Round::First, &Err(TxnError::Conflict));
        let mut late = votes.subscribe(at, Round::First, true).expect("it is remembered");
        for told in [&mut early, &mut late] {
            assert_eq!(told.try_recv(), Ok(Err(TxnError::Conflict)));
        }
        assert!(votes.subscribe(at, Round::Anew, true).is_none());
    }
}
