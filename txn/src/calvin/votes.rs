//! Votes: what partitions say to each other while they execute one transaction.
//!
//! Each partition validates what it has of a transaction; that is its vote. All who take part ask one node of each other
//! partition, the nearest, and come to the same: everybody writes, or nobody does. (In the paper only a transaction's reads
//! are exchanged, section 3.2, for none is ever refused; a transaction that was computed beforehand may be.) Nobody prepares
//! anything and nobody has to be heard again: whoever crashes before it has written asks again.
//!
//! A vote is a function of the input and of what comes before it. So any node of a partition can give it, and one that has
//! forgotten it, for the others it is long past, finds it out anew; for as long as it has the input, and the versions that
//! the transaction has read.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use futures::future::join_all;
use meridian_storage::{KeyRange, NodeId};
use meridian_truetime::{EnvironmentExt, Timestamp, Work};
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};
use tokio::sync::oneshot;

use super::execute::Effects;
use super::gateway::unavailable;
use super::node::Calvin;
use super::partitions::{Share, Tablets};
use super::validate::validate;
use super::{Change, Task, checkpoint, large, sequencer};
use crate::api::{TxnError, decode, encode};
use crate::sync::lock;

/// So many votes are remembered.
const REMEMBERED: usize = 10_000;

/// Another node has so long to answer; then the next one is asked.
const ANSWER: Duration = Duration::from_secs(2);

/// After nobody has answered.
const PAUSE: Duration = Duration::from_millis(100);

/// What a partition finds: that is so, or why it can't be.
pub(super) type Vote = Result<(), TxnError>;

/// Which vote on a transaction: the first is on what its gateway has computed, the second on what came of running its
/// procedure anew.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(super) enum Round {
    First,
    Anew,
}

/// What nodes ask each other.
#[derive(Debug, Serialize, Deserialize)]
pub(super) enum Question {
    /// How does your partition vote on what is at this place?
    Vote(Timestamp, Round),
    /// Has anything changed in these ranges behind the first timestamp, up to the second?
    Unchanged(Vec<KeyRange>, Timestamp, Timestamp),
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
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(Timestamp, Round), Known>> {
        lock(&self.0)
    }

    /// This node has found out how it votes.
    pub(super) fn cast(&self, at: Timestamp, round: Round, vote: &Vote) {
        let mut votes = self.lock();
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
    fn hear(&self, at: Timestamp, round: Round, past: bool) -> Option<oneshot::Receiver<Vote>> {
        let (tell, told) = oneshot::channel();
        let mut votes = self.lock();
        match votes.get_mut(&(at, round)) {
            Some(Known::Cast(vote)) => drop(tell.send(vote.clone())),
            _ if past => return None,
            Some(Known::Awaited(others)) => others.push(tell),
            None => drop(votes.insert((at, round), Known::Awaited(vec![tell]))),
        }
        Some(told)
    }
}

/// What all votes come to. What was read too early to count comes before all else: who computes it anew may find no other
/// fault.
fn outcome(votes: impl IntoIterator<Item = Vote>) -> Vote {
    let mut refused = Ok(());
    for vote in votes {
        match vote {
            Err(TxnError::Conflict) => return vote,
            Err(_) if refused.is_ok() => refused = vote,
            _ => {}
        }
    }
    refused
}

impl Calvin {
    /// What all partitions that take part find, of which this node has found its own. An error says that nobody can tell any
    /// more: this node is far behind.
    pub(super) async fn agree(
        &self,
        at: Timestamp,
        round: Round,
        own: Vote,
        share: &Share,
        effects: &mut Effects,
    ) -> Result<Vote, TxnError> {
        if share.here && !self.partitions.is_whole() {
            self.votes.cast(at, round, &own);
        }
        let asked = self.env.moment();
        let others = share.others.iter().map(|other| self.vote_of(*other, at, round));
        let others: Result<Vec<Vote>, TxnError> = join_all(others).await.into_iter().collect();
        if !share.others.is_empty() {
            effects.remote += self.env.moment().since(asked);
        }
        Ok(outcome([own].into_iter().chain(others?)))
    }

    async fn vote_of(&self, other: usize, at: Timestamp, round: Round) -> Result<Vote, TxnError> {
        loop {
            let mut gone = None;
            for node in self.partitions.with(other) {
                match self.ask(node, &Question::Vote(at, round)).await {
                    Ok(vote) => return Ok(vote),
                    Err(error @ TxnError::TooOld { .. }) => gone = Some(error),
                    Err(error) => tracing::debug!(%node, %at, %error, "no vote"),
                }
            }
            if let Some(gone) = gone {
                return Err(gone);
            }
            self.env.sleep(PAUSE).await;
        }
    }

    /// Asks another node.
    pub(super) async fn ask<T: DeserializeOwned>(
        &self,
        node: NodeId,
        question: &Question,
    ) -> Result<T, TxnError> {
        let question = encode(question)?;
        self.uncertainty.expect_transfer(question.len());
        let deadline = ANSWER + self.uncertainty.transfers();
        let answer =
            self.transport.call(node, checkpoint::SERVICE, question.into(), deadline).await;
        let answer = answer.map_err(|error| unavailable(&error.to_string()))?;
        decode::<Result<T, TxnError>>(&answer)?
    }

    /// Answers another node.
    pub(super) async fn answer(&self, question: &[u8]) -> Result<Vec<u8>, TxnError> {
        self.env.work(Work::Request).await;
        match decode(question)? {
            Question::Vote(at, round) => encode(&self.vote(at, round).await),
            Question::Unchanged(ranges, since, until) => {
                encode(&self.is_unchanged(&ranges, since, until).await)
            }
        }
    }

    async fn vote(&self, at: Timestamp, round: Round) -> Result<Vote, TxnError> {
        self.check()?;
        let past = at <= self.last();
        match self.votes.hear(at, round, past) {
            Some(vote) => vote.await.map_err(|_| TxnError::Internal("it stops".to_owned())),
            None => self.found_out_anew(at, round).await,
        }
    }

    /// How this node has voted on what it has executed.
    async fn found_out_anew(&self, at: Timestamp, round: Round) -> Result<Vote, TxnError> {
        let view = self.snapshot().await?;
        let horizon = self.progress().rules.horizon;
        let gone = || TxnError::TooOld { tablet: sequencer::group_id(0), horizon };
        let input = sequencer::input_at(&view, self.calendar, at)?.ok_or_else(gone)?;
        let change = &match input.task {
            Task::Change(change) => change,
            Task::Large(pieces) => large::assemble(&view, &pieces)?.ok_or_else(gone)?,
            Task::Collect(_) | Task::Remove(_) | Task::Piece(_) => return Ok(Ok(())),
        };
        let too_old = change.reads.at < horizon && !change.reads.ranges.is_empty();
        if too_old || at.prev() < horizon || !self.maps().reach(at) {
            return Err(gone());
        }
        let tablets = Tablets::read(&view, at.prev())?.with(change)?;
        let computed = match (round, &change.call) {
            (Round::Anew, Some(call)) => self.compute(at, change, call).await?,
            _ => return Ok(validate(&self.partitions.part(change, &tablets), at, &view)?),
        };
        match computed {
            Ok(computed) => {
                let anew = Change { mutations: computed.mutations, ..Change::default() };
                Ok(validate(&self.partitions.part(&anew, &tablets), at, &view)?)
            }
            Err(refused) => Ok(Err(refused)),
        }
    }

    /// Whether nothing in these ranges has changed behind `since`, up to `until`.
    pub(super) async fn is_unchanged(
        &self,
        ranges: &[KeyRange],
        since: Timestamp,
        until: Timestamp,
    ) -> Result<bool, TxnError> {
        let maps = self.maps();
        let view = self.view(until).await?;
        // What was removed since may be gone without a trace.
        if since < self.progress().rules.horizon {
            return Ok(false);
        }
        // Rows may have come here, or gone, without a trace in the view.
        if !Arc::ptr_eq(&maps, &self.maps()) || !maps.have(&self.partitions, ranges, until) {
            return Ok(false);
        }
        for range in ranges {
            if view.changed_between(range, since, until.next())? {
                return Ok(false);
            }
        }
        Ok(true)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_refusal_counts_and_a_conflict_more_than_others() {
        let exists = |key: u8| Err(TxnError::DuplicateKey { key: vec![key] });
        assert_eq!(outcome([Ok(()), Ok(())]), Ok(()));
        assert_eq!(outcome([Ok(()), exists(1), exists(2)]), exists(1));
        assert_eq!(outcome([exists(1), Ok(()), Err(TxnError::Conflict)]), Err(TxnError::Conflict));
    }

    #[test]
    fn a_vote_is_heard_whoever_comes_first() {
        let (votes, at) = (Votes::default(), Timestamp::from_nanos(7));
        let mut early = votes.hear(at, Round::First, false).expect("it will come");
        votes.cast(at, Round::First, &Err(TxnError::Conflict));
        let mut late = votes.hear(at, Round::First, true).expect("it is remembered");
        for told in [&mut early, &mut late] {
            assert_eq!(told.try_recv(), Ok(Err(TxnError::Conflict)));
        }
        assert!(votes.hear(at, Round::Anew, true).is_none());
    }
}
