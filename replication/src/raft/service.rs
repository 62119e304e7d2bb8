//! Receives Raft's messages, and passes each to the replica of its group.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex};

use bytes::Bytes;
use futures::future::ready;
use futures::stream::{poll_fn, unfold};
use futures::{Stream, StreamExt, TryStreamExt};
use meridian_storage::{NodeId, Spool, TabletId};
use meridian_truetime::{Env, EnvironmentExt};
use meridian_truetime_macros::async_impl;
use openraft::raft::{AppendEntriesRequest, AppendError, TransferLeaderResponse};
use openraft::storage::Snapshot;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::election;
use super::heartbeats::Replicas;
use super::liveness::{Epoch, GroupHeartbeat};
use super::machine::{NumberedSnapshot, RESUMABLE};
use super::messages::{AppendResponse, Call, StreamHeader, respond};
use super::mutex::lock;
use super::peer_stream::{self, Answers};
use super::replica::Replica;
use super::types::{RaftTypes, node_of};
use crate::codec::decode;
use crate::net::{Incoming, Outgoing, Service, ServiceError};
use crate::snapshot::Image;

#[derive(Debug)]
pub(super) struct RaftService {
    replicas: Arc<Replicas>,
    env: Env,
    partial: Arc<Mutex<Partial>>,
    /// An empty buffer for chunks, which is cloned for each incoming snapshot.
    empty_spool: Spool,
    /// Enforces `APPEND_BUDGET`, with one permit per byte.
    append_budget: Arc<Semaphore>,
}

/// The limit, across all groups, on the bytes of appends that are received but not yet durable. It
/// applies only to streams that serve a single group. A leader opens such a stream for appends that
/// do not fit into the stream that all groups share.
const APPEND_BUDGET: u32 = 16 << 20;

/// For each group, the id and the received chunks of an interrupted snapshot transfer.
type Partial = BTreeMap<TabletId, (u64, Spool)>;

fn malformed(error: impl std::fmt::Display) -> ServiceError {
    ServiceError::new(error)
}

impl RaftService {
    pub(super) fn new(replicas: Arc<Replicas>, env: Env, empty_spool: Spool) -> Self {
        let append_budget = Arc::new(Semaphore::new(APPEND_BUDGET as usize));
        Self { replicas, env, partial: Arc::default(), empty_spool, append_budget }
    }

    fn replica(&self, group: TabletId) -> Result<Replica, ServiceError> {
        let replica = lock(&self.replicas).get(&group).cloned();
        replica.ok_or_else(|| ServiceError::new(format_args!("no replica of {group} here")))
    }
}

#[async_impl]
impl Service for RaftService {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let (group, call): (TabletId, Call) = decode(&request).map_err(malformed)?;
        let replica = self.replica(group)?;
        match call {
            Call::Heartbeat { epoch, append } => on_group_heartbeat(&replica, epoch, append).await,
            Call::PreVote(request) => {
                respond(&election::on_pre_vote(&replica, from, request).await.map_err(malformed)?)
            }
            Call::Vote(candidacy) => {
                respond(&election::on_vote(&replica, from, candidacy).await.map_err(malformed)?)
            }
            Call::Transfer(transfer) => {
                replica.handover.on_transfer(transfer).await;
                respond(&TransferLeaderResponse::<RaftTypes>::Ok(()))
            }
            Call::EarlyVote(vote) => {
                replica.handover.on_early_vote(from, vote);
                respond(&())
            }
        }
    }

    async fn stream(
        &self,
        _from: NodeId,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), ServiceError> {
        let Some(header) = incoming.next().await else { return Ok(()) };
        match decode(&header.map_err(malformed)?).map_err(malformed)? {
            StreamHeader::Appends => {
                let accept = |group, appends, answers| self.accept(group, appends, answers);
                peer_stream::serve(incoming, outgoing, accept).await.map_err(malformed)
            }
            StreamHeader::Append { group } => {
                let appends = unfold(incoming, |mut incoming| async move {
                    Some((incoming.next().await?.ok()?, incoming))
                });
                let (budget, (hold, mut held)) =
                    (Arc::clone(&self.append_budget), unbounded_channel());
                let appends = appends.then(move |message| {
                    let bytes = u32::try_from(message.len()).unwrap_or(u32::MAX).min(APPEND_BUDGET);
                    let (permit, hold) =
                        (Arc::clone(&budget).acquire_many_owned(bytes), hold.clone());
                    async move {
                        // Hold the permit until the loop below has this append's result. If the
                        // loop has ended, the send fails and releases the permit.
                        let _ = hold.send(permit.await);
                        message
                    }
                });
                let replica = self.replica(group)?;
                let mut results = pin!(append(&replica, appends));
                while let Some(result) = results.next().await {
                    drop(held.try_recv());
                    outgoing.send(result?).await.map_err(malformed)?;
                }
                Ok(())
            }
            StreamHeader::Snapshot { group, vote, meta, number } => {
                let replica = self.replica(group)?;
                let image = self.receive(&replica, number, incoming, &outgoing).await?;
                // Only one replica on this node may own a key range. `receive` claimed the
                // snapshot's range at the first chunk. Claim it again, because a lagging replica of
                // another tablet may have taken it over during the transfer.
                replica.instance.offer(&image.records().map_err(malformed)?).map_err(malformed)?;
                let snapshot = Snapshot { meta, snapshot: NumberedSnapshot { number, image } };
                let installed = replica.instance.raft.install_full_snapshot(vote, snapshot).await;
                outgoing.send(respond(&installed.map_err(malformed)?)?).await.map_err(malformed)
            }
        }
    }
}

/// Passes a leader's heartbeat, an empty append, to Raft. Unless the heartbeat is stale, this
/// replica then treats the leader as alive and supports the leader's lease. Both apply only to
/// `epoch`, a number that the leader's node changes when it restarts or gives up all its leases.
pub(super) async fn on_group_heartbeat(
    replica: &Replica,
    epoch: Epoch,
    append: AppendEntriesRequest<RaftTypes>,
) -> Result<Bytes, ServiceError> {
    let Replica { group, instance, .. } = replica;
    let (leader, term) = (node_of(&append.vote), append.vote.leader_id.term);
    let _in_order = group.lease.serialize_support().await;
    let response = instance.raft.append_entries(append).await.map_err(malformed)?;
    // The announcement of a leadership transfer may have overtaken this heartbeat. The leader has
    // then given up its lease, and this replica must not resume supporting that lease.
    let is_late =
        group.lease.last_relinquished().is_some_and(|it| (it.leader, it.term) == (leader, term));
    if !is_late && !matches!(response, Err(AppendError::HigherVote(_))) {
        group.liveness.on_heartbeat(GroupHeartbeat { leader, term, epoch });
        group.lease.support(leader, epoch, term);
    }
    respond::<AppendResponse>(&response.map_err(Into::into))
}

/// Passes a leader's appends to Raft, and yields the responses in order. The stream ends at the
/// first append that is not accepted.
fn append(
    replica: &Replica,
    appends: impl Stream<Item = Bytes> + Send + 'static,
) -> impl Stream<Item = Result<Bytes, ServiceError>> + Send {
    let requests = appends.scan((), |(), message| {
        let request = decode::<AppendEntriesRequest<RaftTypes>>(&message);
        ready(
            request.inspect_err(|error| tracing::error!(%error, "could not decode an append")).ok(),
        )
    });
    replica
        .instance
        .raft
        .stream_append(requests)
        .map(|result| respond::<AppendResponse>(&result.map_err(malformed)?.map_err(Into::into)))
}

impl RaftService {
    /// Spawns a task that answers one group's appends from the stream that all groups of a peer
    /// share (see `peer_stream`).
    fn accept(&self, group: TabletId, mut appends: UnboundedReceiver<Bytes>, answers: Answers) {
        let replica = match self.replica(group) {
            Ok(replica) => replica,
            Err(error) => return answers.close(Err(error)),
        };
        self.env.spawn(async move {
            let appends = poll_fn(move |context| appends.poll_recv(context));
            let results = append(&replica, appends).map_ok(|result| answers.send(result));
            let outcome = results.try_collect().await;
            answers.close(outcome);
        });
    }

    /// Receives a snapshot. If the stream breaks, the chunks are kept for the next attempt.
    async fn receive(
        &self,
        replica: &Replica,
        number: u64,
        mut incoming: Incoming,
        outgoing: &Outgoing,
    ) -> Result<Image, ServiceError> {
        let group = replica.group();
        // Resume from the chunks that an interrupted transfer of this snapshot saved. Clone them,
        // because an attempt that the leader has abandoned may still run alongside this one.
        let partial = lock(&self.partial).get(&group).filter(|(of, _)| *of == number).cloned();
        let mut chunks = partial.map_or_else(|| self.empty_spool.clone(), |(_, chunks)| chunks);
        if chunks.count() > 0 {
            tracing::info!(tablet = %group, chunks = chunks.count(), "resuming a snapshot transfer");
        }
        let held = chunks.count();
        outgoing.send(respond(&(held as u64))?).await.map_err(malformed)?;
        let broken = loop {
            match incoming.next().await {
                Some(Ok(chunk)) => {
                    if chunks.count() == 0 {
                        // Claim the snapshot's key range. This fails while another local replica
                        // still owns these rows. The leader then retries.
                        let records = Image::records_of(&chunk).map_err(malformed)?;
                        replica.instance.offer(&records).map_err(malformed)?;
                    }
                    let is_last = Image::ends_with(&chunk);
                    chunks.push(chunk).map_err(malformed)?;
                    if is_last {
                        lock(&self.partial).remove(&group);
                        return Ok(Image::Received(chunks));
                    }
                }
                Some(Err(error)) => break malformed(error),
                None => break ServiceError::new("a snapshot is truncated"),
            }
        };
        if chunks.count() == held {
            return Err(broken);
        }
        lock(&self.partial).insert(group, (number, chunks));
        let (env, partial) = (Arc::clone(&self.env), Arc::clone(&self.partial));
        self.env.spawn(async move {
            env.sleep(RESUMABLE).await;
            let mut partial = lock(&partial);
            if partial.get(&group).is_some_and(|(of, _)| *of == number) {
                partial.remove(&group);
            }
        });
        Err(broken)
    }
}
