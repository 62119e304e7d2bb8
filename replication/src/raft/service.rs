//! What a node does with Raft's messages.

use std::collections::BTreeMap;
use std::pin::pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::Bytes;
use futures::future::ready;
use futures::stream::{poll_fn, unfold};
use futures::{Stream, StreamExt, TryStreamExt};
use meridian_storage::{NodeId, Spool, TabletId};
use meridian_truetime::{Env, EnvironmentExt, mutants};
use meridian_truetime_macros::async_impl;
use openraft::async_runtime::watch::WatchReceiver;
use openraft::raft::{
    AppendEntriesRequest, AppendEntriesResponse, StreamAppendResult, TransferLeaderResponse,
    VoteResponse,
};
use openraft::storage::Snapshot;
use openraft::vote::RaftLeaderId;
use tokio::sync::Semaphore;
use tokio::sync::mpsc::{UnboundedReceiver, unbounded_channel};

use super::heartbeats::Heartbeats;
use super::host::{Replicas, lock};
use super::lease::Parting;
use super::machine::{NumberedImage, RESUMABLE};
use super::network::{Call, Candidacy, Ceased, Opening, Voted, answer};
use super::peer_stream::{self, Answers};
use super::replica::Replica;
use super::types::RaftTypes;
use crate::codec::decode;
use crate::net::{Incoming, Outgoing, Service, ServiceError};
use crate::snapshot::Image;

#[derive(Debug)]
pub(crate) struct RaftService {
    replicas: Arc<Replicas>,
    heartbeats: Arc<Heartbeats>,
    env: Env,
    partial: Arc<Mutex<Partial>>,
    /// Cloned for each snapshot.
    empty_spool: Spool,
    /// One permit for each byte of large appends that may wait for the disk.
    append_budget: Arc<Semaphore>,
}

/// The most bytes of large appends that all groups together hold until they are durable.
const APPEND_BUDGET: u32 = 16 << 20;

/// Images that were interrupted, for a while: their numbers, and the chunks that arrived.
type Partial = BTreeMap<TabletId, (u64, Spool)>;

fn malformed(error: impl std::fmt::Display) -> ServiceError {
    ServiceError::new(error)
}

impl RaftService {
    pub(crate) fn new(
        replicas: Arc<Replicas>,
        heartbeats: Arc<Heartbeats>,
        env: Env,
        empty_spool: Spool,
    ) -> Self {
        let append_budget = Arc::new(Semaphore::new(APPEND_BUDGET as usize));
        Self { replicas, heartbeats, env, partial: Arc::default(), empty_spool, append_budget }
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
        let raft = &replica.raft;
        match call {
            Call::Heartbeat { epoch, append } => {
                let vote = append.vote;
                let response = raft.append_entries(append).await.map_err(malformed)?;
                let leader = NodeId::new(*vote.leader_id.node_id());
                let of =
                    |ceased: &Ceased| (ceased.leader, ceased.term) == (leader, vote.leader_id.term);
                // It may have been sent before the leader handed over, and come afterwards.
                let is_late = replica.pulse.ceased().as_ref().is_some_and(of);
                if !is_late && !matches!(response, AppendEntriesResponse::HigherVote(_)) {
                    replica.pulse.vouched(&vote, epoch);
                    self.heartbeats.bind(&replica, leader, epoch, vote.leader_id.term);
                }
                answer(&response)
            }
            Call::PreVote(rpc) if rpc.last_log_id < replica.floor => answer(&refusal(&replica)),
            Call::Vote(candidacy) if is_outdated(&candidacy, &replica) => {
                let (parting, promised) = (Parting::NONE, None);
                answer(&Voted { response: refusal(&replica), parting, promised })
            }
            Call::PreVote(rpc) => match self.heartbeats.verdict(&replica, from, &rpc).await {
                Some(verdict) => answer(&verdict),
                None => answer(&raft.pre_vote(rpc).await.map_err(malformed)?),
            },
            Call::Vote(Candidacy { request: mut rpc, epoch, ceased, .. }) => {
                let handed_over = rpc.leadership_transfer;
                if let Some(ceased) = ceased {
                    // It may have come sooner than the leader's own word.
                    replica.pulse.release(ceased);
                }
                if !handed_over {
                    let verdict = self.heartbeats.verdict(&replica, from, &rpc).await;
                    if let Some(refusal) = verdict.filter(|verdict| !verdict.vote_granted) {
                        let (parting, promised) = (Parting::NONE, None);
                        return answer(&Voted { response: refusal, parting, promised });
                    }
                    // openraft's lease has nothing to say.
                    rpc.leadership_transfer = true;
                }
                // Before the vote: what is promised after it is promised to nobody else.
                let parted = self.heartbeats.part(&replica, from);
                let parting = parted.parting;
                let term = rpc.vote.leader_id.term;
                let response = raft.vote(rpc).await.map_err(malformed)?;
                if !response.vote_granted {
                    self.heartbeats.stay(&replica, parted);
                }
                // Nobody else stands; in an election, who loses would have to be parted from again.
                let helps = handed_over && response.vote_granted;
                let help = || self.heartbeats.help(&replica, from, epoch, term);
                let promised = helps.then(help).flatten();
                answer(&Voted { response, parting, promised })
            }
            Call::Transfer(transfer) => {
                replica.handing.handle(&replica, transfer).await;
                let handled: TransferLeaderResponse<RaftTypes> = Ok(());
                answer(&handled)
            }
            Call::Granted(granted) => {
                replica.handing.granted(&replica, from, granted);
                answer(&())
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
            Opening::Appends => {
                let accept = |group, appends, answers| self.accept(group, appends, answers);
                peer_stream::serve(incoming, outgoing, accept).await.map_err(malformed)
            }
            Opening::Append { group } => {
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
                        // If the stream has ended, the permit is dropped.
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
            Opening::Snapshot { group, vote, meta, number } => {
                let replica = self.replica(group)?;
                let image = self.receive(&replica, number, incoming, &outgoing).await?;
                // A lagging neighbor may have claimed the rows during the transfer.
                replica.machine.offered(&image.records().map_err(malformed)?).map_err(malformed)?;
                let snapshot = Snapshot { meta, snapshot: NumberedImage { number, image } };
                let installed = replica.raft.install_full_snapshot(vote, snapshot).await;
                outgoing.send(answer(&installed.map_err(malformed)?)?).await.map_err(malformed)
            }
        }
    }
}

/// Whether a candidate may lack what this replica acknowledged before it was removed or rebuilt.
fn is_outdated(candidacy: &Candidacy, replica: &Replica) -> bool {
    let has_no_bound =
        replica.may_lack_floor && replica.applied() == 0 && !mutants::is("removal-forgets-floor");
    candidacy.request.last_log_id < replica.floor
        || has_no_bound && candidacy.configuration < replica.machine.configuration()
}

/// The answer to such a candidate.
fn refusal(replica: &Replica) -> VoteResponse<RaftTypes> {
    VoteResponse::new(replica.raft.server_metrics().borrow_watched().vote, None, false)
}

/// Answers a leader's appends in their order; ends with the first that isn't accepted.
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
    replica.raft.stream_append(requests).map(|result| {
        let result: StreamAppendResult<RaftTypes> = result.map_err(malformed)?;
        answer(&result)
    })
}

impl RaftService {
    /// Starts serving one group's channel of a peer's stream.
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

    fn partial(&self) -> MutexGuard<'_, Partial> {
        self.partial.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Receives an image whole. Where the stream breaks, what has arrived is kept for the next
    /// attempt.
    async fn receive(
        &self,
        replica: &Replica,
        number: u64,
        mut incoming: Incoming,
        outgoing: &Outgoing,
    ) -> Result<Image, ServiceError> {
        let group = replica.group;
        // A copy: attempts that the leader has abandoned may arrive beside the one that counts.
        let partial = self.partial().get(&group).filter(|(of, _)| *of == number).cloned();
        let mut chunks = partial.map_or_else(|| self.empty_spool.clone(), |(_, chunks)| chunks);
        if chunks.count() > 0 {
            tracing::info!(tablet = %group, chunks = chunks.count(), "resuming a snapshot transfer");
        }
        let held = chunks.count();
        outgoing.send(answer(&(held as u64))?).await.map_err(malformed)?;
        let broken = loop {
            match incoming.next().await {
                Some(Ok(chunk)) => {
                    if chunks.count() == 0 {
                        // Whoever still has these rows here must give them up first; the leader
                        // tries again.
                        let records = Image::records_of(&chunk).map_err(malformed)?;
                        replica.machine.offered(&records).map_err(malformed)?;
                    }
                    let is_last = Image::ends_with(&chunk);
                    chunks.push(chunk).map_err(malformed)?;
                    if is_last {
                        self.partial().remove(&group);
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
        self.partial().insert(group, (number, chunks));
        let (env, partial) = (Arc::clone(&self.env), Arc::clone(&self.partial));
        self.env.spawn(async move {
            env.sleep(RESUMABLE).await;
            let mut partial = partial.lock().unwrap_or_else(PoisonError::into_inner);
            if partial.get(&group).is_some_and(|(of, _)| *of == number) {
                partial.remove(&group);
            }
        });
        Err(broken)
    }
}
