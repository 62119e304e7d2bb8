//! The exchange of votes between the partitions that execute one transaction.
//!
//! Each partition validates its share of the transaction, and the result is its vote. Each
//! participating node fetches the vote of every other participating partition from that partition's
//! nearest node, so all reach the same outcome. In the Calvin paper (section 3.2), partitions
//! exchange the rows that they read instead, because transactions there are never refused.
//!
//! Votes are not logged, because they are a function of the input and of the state before it. A
//! node that crashes asks again. Any node of a partition can recompute a vote, as long as it has
//! the input and the row versions that the transaction read.

use std::time::Duration;

use futures::future::join_all;
use meridian_storage::NodeId;
use meridian_truetime::{EnvironmentExt, Timestamp};
use serde::de::DeserializeOwned;

use super::groups::unavailable;
use super::node::Calvin;
use super::partitions::Participants;
use super::requests::{self, PartitionRequest};
use super::vote_cache::{Round, Vote};
use crate::api::{Result, TxnError, decode, encode};

/// How long to wait for a peer before asking the next one.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(2);

/// The pause after no node of a partition has responded.
const PAUSE: Duration = Duration::from_millis(100);

/// Combines the votes. A conflict takes precedence over other errors, because those errors may
/// result from the transaction's stale reads and vanish in a retry.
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

/// Publishes this partition's vote, collects the other participants' votes, and returns the
/// combined outcome. Adds the time spent collecting to `waited`. The outer error means that this
/// node lags so far that another partition can no longer compute its vote.
pub(super) async fn exchange(
    calvin: &Calvin,
    at: Timestamp,
    round: Round,
    own: Vote,
    share: &Participants,
    waited: &mut Duration,
) -> Result<Vote> {
    if share.here && !calvin.partitions.is_unpartitioned() {
        calvin.votes.cast(at, round, &own);
    }
    let asked = calvin.env.moment();
    let others = share.others.iter().map(|other| vote_of(calvin, *other, at, round));
    let others: Result<Vec<Vote>> = join_all(others).await.into_iter().collect();
    if !share.others.is_empty() {
        *waited += calvin.env.moment().since(asked);
    }
    Ok(outcome([own].into_iter().chain(others?)))
}

async fn vote_of(calvin: &Calvin, other: usize, at: Timestamp, round: Round) -> Result<Vote> {
    loop {
        let mut gone = None;
        for node in calvin.partitions.with(other) {
            match ask_peer(calvin, node, &PartitionRequest::Vote(at, round)).await {
                Ok(vote) => return Ok(vote),
                Err(error @ TxnError::TooOld { .. }) => gone = Some(error),
                Err(error) => tracing::debug!(%node, %at, %error, "could not fetch a vote"),
            }
        }
        if let Some(gone) = gone {
            return Err(gone);
        }
        calvin.env.sleep(PAUSE).await;
    }
}

pub(super) async fn ask_peer<T: DeserializeOwned>(
    calvin: &Calvin,
    node: NodeId,
    question: &PartitionRequest,
) -> Result<T> {
    let question = encode(question)?;
    calvin.uncertainty.expect_transfer(question.len());
    let deadline = RESPONSE_TIMEOUT + calvin.uncertainty.transfers();
    let answer = calvin.transport.call(node, requests::SERVICE, question.into(), deadline).await;
    let answer = answer.map_err(|error| unavailable(&error.to_string()))?;
    decode::<Result<T>>(&answer)?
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
