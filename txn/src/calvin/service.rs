//! Serves the requests of other nodes, which `requests` defines.
//!
//! A partition's *vote* is its result of validating its share of a transaction. A *checkpoint* is a
//! copy of this node's data, from which a lagging node catches up.

use std::sync::{Arc, Weak};

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_replication::ConfirmError;
use meridian_replication::net::{Incoming, Outgoing, Service, ServiceError};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{Timestamp, Work};
use meridian_truetime_macros::async_impl;
use tokio::sync::oneshot;

use super::checkpoint::{self, Header, Parts};
use super::groups::group_id;
use super::input::{Change, Task};
use super::node::Calvin;
use super::partitions::Boundaries;
use super::requests::{PartitionRequest, Request, SequencerRequest};
use super::sequencer::LeaderMessage;
use super::validate::validate;
use super::vote_cache::{Round, Vote};
use super::{closing, input_log, large, reexecution, snapshots};
use crate::api::{Result, TxnError, decode, encode};
use crate::gateway::Node;
use crate::gateway::rpc::{self, Rpc, answer};
use crate::sync::lock;

impl Rpc for Request {
    const SERVICE: &'static str = "sequencer";

    fn serve(self, node: &Node) -> BoxFuture<'_, Bytes> {
        Box::pin(async move {
            match self {
                Self::Sequencer { group, ask } => answer(serve_sequencer(node, group, ask).await),
                Self::Epochs { index, after, wanted } => {
                    answer(closing::closed_after(node, index, after, wanted))
                }
                Self::Reach(at) => answer(node.calvin().reached(at).await),
                Self::Reserve { txn, ranges } => {
                    node.calvin().reservations.observe(node.env(), txn, ranges).await;
                    answer(Ok(node.calvin().visible()))
                }
                Self::Turn { of, ranges, lasts, after } => {
                    let _ = node.calvin().reached(after).await;
                    node.calvin().reservations.observe_turn(node.env(), of, ranges, lasts).await;
                    answer(Ok(node.calvin().visible()))
                }
                Self::Executed { from, through, digest } => {
                    lock(&node.calvin().reported).insert(from, (through, digest));
                    answer(Ok(()))
                }
            }
        })
    }
}

/// Streams checkpoints, and serves the votes and validations that other partitions request.
#[derive(Debug)]
pub(super) struct CalvinService(pub(super) Weak<Calvin>);

impl CalvinService {
    fn calvin(&self) -> Result<Arc<Calvin>, ServiceError> {
        self.0.upgrade().ok_or_else(|| ServiceError::new("the node has stopped"))
    }
}

#[async_impl]
impl Service for CalvinService {
    async fn call(&self, _: NodeId, question: Bytes) -> Result<Bytes, ServiceError> {
        answer_question(&*self.calvin()?, &question)
            .await
            .map(Bytes::from)
            .map_err(ServiceError::new)
    }

    async fn stream(
        &self,
        _: NodeId,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), ServiceError> {
        let Some(Ok(wanted)) = incoming.next().await else { return Ok(()) };
        let wanted = decode(&wanted).map_err(ServiceError::new)?;
        let uncertainty = Arc::clone(&self.calvin()?.uncertainty);
        let copy = checkpoint::produce(&*self.calvin()?, wanted).await;
        let copy = copy.or_else(|refused| encode(&Err::<Header, _>(refused)).map(only));
        let copy = copy.map_err(ServiceError::new)?;
        for part in copy {
            let part = part.map_err(ServiceError::new)?;
            uncertainty.expect_transfer(part.len());
            outgoing.send(part).await.map_err(ServiceError::new)?;
        }
        Ok(())
    }
}

fn only(head: Vec<u8>) -> Parts {
    Box::new(std::iter::once(Ok(head.into())))
}

/// Serves a request to a sequencer, if this node is its leader.
async fn serve_sequencer(node: &Node, group: TabletId, ask: SequencerRequest) -> Result<Timestamp> {
    let calvin = node.calvin();
    let known = calvin.sequencer(group).ok_or(TxnError::NoSuchTablet { tablet: group })?;
    let not_leader = |leader| TxnError::NotLeader { tablet: group, leader };
    if known.replica.leader_term().is_none() {
        return Err(not_leader(known.replica.probable_leader()));
    }
    let stops = || TxnError::Unknown { reason: "the sequencer's leader is stopping".to_owned() };
    match ask {
        SequencerRequest::Sequence(input) => {
            let (sender, logged) = oneshot::channel();
            known.inbox.send(LeaderMessage::Add(input, sender)).map_err(|_| stops())?;
            logged.await.map_err(|_| stops())??;
        }
        SequencerRequest::Close(epoch) => drop(known.inbox.send(LeaderMessage::Close(epoch))),
        SequencerRequest::Last => {
            let _span = rpc::majority_span(node, &known.wanted().voters);
            known.replica.confirm().await.map_err(|error| match error {
                ConfirmError::NotLeader { leader } => not_leader(leader),
                ConfirmError::Unavailable(reason) => {
                    TxnError::Unavailable { tablet: group, reason }
                }
            })?;
            return Ok(known.log.head().last);
        }
    }
    Ok(Timestamp::MIN)
}

async fn answer_question(calvin: &Calvin, question: &[u8]) -> Result<Vec<u8>> {
    calvin.env.work(Work::Request).await;
    match decode(question)? {
        PartitionRequest::Vote(at, round) => encode(&own_vote(calvin, at, round).await),
        PartitionRequest::Unchanged { ranges, since, until } => {
            encode(&snapshots::is_unchanged_locally(calvin, &ranges, since, until).await)
        }
    }
}

async fn own_vote(calvin: &Calvin, at: Timestamp, round: Round) -> Result<Vote> {
    calvin.check()?;
    let past = at <= calvin.last();
    match calvin.votes.subscribe(at, round, past) {
        Some(vote) => vote.await.map_err(|_| TxnError::Internal("the vote was evicted".to_owned())),
        None => recompute_vote(calvin, at, round).await,
    }
}

/// Recomputes this partition's vote on the already executed transaction at `at`, for a peer that
/// asks when the vote is no longer in the `VoteCache`.
async fn recompute_vote(calvin: &Calvin, at: Timestamp, round: Round) -> Result<Vote> {
    let view = calvin.snapshot().await?;
    let horizon = calvin.progress().metadata.horizon;
    let gone = || TxnError::TooOld { tablet: group_id(0), horizon };
    let input = input_log::input_at(&view, calvin.calendar, at)?.ok_or_else(gone)?;
    let change = &match input.task {
        Task::Change(change) | Task::ChangeByColumn(change) => change,
        Task::Large(chunks) => large::assemble(&view, &chunks)?.ok_or_else(gone)?,
        Task::Collect(_) | Task::Remove(_) | Task::Chunk(_) => return Ok(Ok(())),
    };
    let too_old = change.reads.at < horizon && !change.reads.ranges.is_empty();
    if too_old || at.prev() < horizon || !calvin.history().reach(at) {
        return Err(gone());
    }
    let tablets = Boundaries::read(&view, at.prev())?.with(change)?;
    let computed = match (round, &change.call) {
        (Round::Reexecution, Some(call)) => reexecution::compute(calvin, at, change, call).await?,
        _ => return Ok(validate(&calvin.partitions.part(change, &tablets), at, &view)?),
    };
    match computed {
        Ok(computed) => {
            let rerun = Change { mutations: computed.mutations, ..Change::default() };
            Ok(validate(&calvin.partitions.part(&rerun, &tablets), at, &view)?)
        }
        Err(refused) => Ok(Err(refused)),
    }
}
