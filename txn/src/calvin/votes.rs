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

use std::time::Duration;

use futures::future::join_all;
use meridian_storage::NodeId;
use meridian_truetime::{EnvironmentExt, Timestamp};
use serde::de::DeserializeOwned;

use super::groups::unavailable;
use super::node::Calvin;
use super::partitions::Share;
use super::requests::{self, Question};
use super::vote_cache::{Round, Vote};
use crate::api::{TxnError, decode, encode};

/// Another node has so long to answer; then the next one is asked.
const ANSWER: Duration = Duration::from_secs(2);

/// After nobody has answered.
const PAUSE: Duration = Duration::from_millis(100);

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

/// What all partitions that take part find, of which this node has found its own. An error says that nobody can tell any
/// more: this node is far behind.
pub(super) async fn exchange(
    calvin: &Calvin,
    at: Timestamp,
    round: Round,
    own: Vote,
    share: &Share,
    waited: &mut Duration,
) -> Result<Vote, TxnError> {
    if share.here && !calvin.partitions.is_whole() {
        calvin.votes.cast(at, round, &own);
    }
    let asked = calvin.env.moment();
    let others = share.others.iter().map(|other| vote_of(calvin, *other, at, round));
    let others: Result<Vec<Vote>, TxnError> = join_all(others).await.into_iter().collect();
    if !share.others.is_empty() {
        *waited += calvin.env.moment().since(asked);
    }
    Ok(outcome([own].into_iter().chain(others?)))
}

async fn vote_of(
    calvin: &Calvin,
    other: usize,
    at: Timestamp,
    round: Round,
) -> Result<Vote, TxnError> {
    loop {
        let mut gone = None;
        for node in calvin.partitions.with(other) {
            match ask_peer(calvin, node, &Question::Vote(at, round)).await {
                Ok(vote) => return Ok(vote),
                Err(error @ TxnError::TooOld { .. }) => gone = Some(error),
                Err(error) => tracing::debug!(%node, %at, %error, "no vote"),
            }
        }
        if let Some(gone) = gone {
            return Err(gone);
        }
        calvin.env.sleep(PAUSE).await;
    }
}

/// Asks another node.
pub(super) async fn ask_peer<T: DeserializeOwned>(
    calvin: &Calvin,
    node: NodeId,
    question: &Question,
) -> Result<T, TxnError> {
    let question = encode(question)?;
    calvin.uncertainty.expect_transfer(question.len());
    let deadline = ANSWER + calvin.uncertainty.transfers();
    let answer = calvin.transport.call(node, requests::SERVICE, question.into(), deadline).await;
    let answer = answer.map_err(|error| unavailable(&error.to_string()))?;
    decode::<Result<T, TxnError>>(&answer)?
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
}
