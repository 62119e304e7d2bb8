//! Implements openraft's network, and adds to its messages what failure detection
//! (`raft::liveness`) and leader leases (`raft::lease`) need.
//!
//! Votes, *group heartbeats* (a leader's empty appends) and leadership transfers are single calls.
//! Appends go through a [`Pipeline`], and each snapshot has a stream of its own.

use std::sync::Arc;

use futures::future::{BoxFuture, Either, select};
use futures::stream::BoxStream;
use futures::{FutureExt, Stream, StreamExt};
use meridian_storage::NodeId;
use openraft::OptionalSend;
use openraft::errors::{ReplicationClosed, StreamingError};
use openraft::network::v2::RaftNetworkV2;
use openraft::network::{RPCOption, RaftNetworkFactory};
use openraft::raft::{
    AppendEntriesRequest, AppendResult, SnapshotResponse, TransferLeaderRequest,
    TransferLeaderResponse, VoteRequest, VoteResponse,
};

use super::connection::Connection;
use super::group::Group;
use super::machine::{NumberedSnapshot, RaftSnapshot};
use super::messages::{AppendResponse, Ballot, Call, Candidacy, Transfer};
use super::peer_stream::PeerStreams;
use super::pipeline::Pipeline;
use super::types::{Member, RaftTypes, RpcError, Vote};

/// Makes a replica's connections to the others of its group.
#[derive(Debug)]
pub(super) struct Network {
    pub(super) group: Arc<Group>,
    pub(super) peers: Arc<PeerStreams>,
}

impl RaftNetworkFactory<RaftTypes> for Network {
    type Network = Connection;

    async fn new_client(&mut self, target: u64, _node: &Member) -> Connection {
        let (group, peers) = (Arc::clone(&self.group), Arc::clone(&self.peers));
        Connection { group, peers, target: NodeId::new(target), is_for_heartbeats: false }
    }

    async fn new_heartbeat_client(&mut self, target: u64, node: &Member) -> Connection {
        Connection { is_for_heartbeats: true, ..self.new_client(target, node).await }
    }
}

impl RaftNetworkV2<RaftTypes> for Connection {
    type SnapshotData = NumberedSnapshot;

    /// Sends a group heartbeat. Log entries go through a pipeline instead.
    async fn append_entries(
        &mut self,
        rpc: AppendEntriesRequest<RaftTypes>,
        _option: RPCOption,
    ) -> Result<AppendResult<RaftTypes>, RpcError> {
        let Group { votes, liveness, lease, node_leases, .. } = &*self.group;
        if votes.matched(self.target, &rpc.vote).is_some() {
            return Ok(Ok(rpc.prev_log_id));
        }
        let [matched, committed] =
            [rpc.prev_log_id, rpc.leader_commit].map(|at| at.map_or(0, |at| at.index));
        let term = rpc.vote.leader_id.term;
        let sent = liveness.heartbeat(self.target, term, matched.min(committed));
        let epoch = node_leases.detector.epoch();
        // A successful response counts towards this leader's lease only until the follower restarts
        // and forgets it. The follower's incarnation, an ID that changes at each restart, detects
        // that. Read it before the call, because a later read could miss a restart just after the
        // response.
        let incarnation = node_leases.incarnation_of(self.target);
        let response: AppendResponse = self.call(Call::Heartbeat { epoch, append: rpc }).await?;
        if response.is_ok() {
            if let Some(incarnation) = incarnation {
                lease.add_supporter(self.target, incarnation, term, epoch);
            }
            if let Some(sent) = sent {
                liveness.on_acknowledged(self.target, sent);
            }
        }
        Ok(response.map_err(Into::into))
    }

    fn stream_append<S>(
        &mut self,
        input: S,
        option: RPCOption,
    ) -> BoxFuture<'_, Result<BoxStream<'_, Result<AppendResult<RaftTypes>, RpcError>>, RpcError>>
    where
        S: Stream<Item = AppendEntriesRequest<RaftTypes>> + OptionalSend + Unpin + 'static,
    {
        if self.is_for_heartbeats {
            return openraft::network::stream_append_sequential(self, input, option);
        }
        // After a failure, openraft backs off by delaying the first request in `input`. The
        // pipeline therefore waits for that request before it connects. Otherwise it would retry an
        // unreachable follower without a pause.
        let pipeline = Pipeline::new(self, input);
        let answers = futures::stream::unfold(Some(pipeline), |pipeline| async move {
            let mut pipeline = pipeline?;
            let answer = pipeline.next().await?;
            let is_accepted = matches!(answer, Ok(Ok(_)));
            Some((answer, is_accepted.then_some(pipeline)))
        });
        futures::future::ready(Ok(answers.boxed())).boxed()
    }

    async fn vote(
        &mut self,
        rpc: VoteRequest<RaftTypes>,
        _option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RpcError> {
        let Group { votes, lease, node_leases, machine, .. } = &*self.group;
        if let Some(response) = votes.response(self.target, &rpc) {
            return Ok(response);
        }
        let epoch = node_leases.detector.epoch();
        let (relinquished, configuration) = (lease.last_relinquished(), machine.configuration());
        let candidacy = Candidacy { request: rpc.clone(), epoch, relinquished, configuration };
        let Ballot { response, prior, promise } = self.call(Call::Vote(candidacy)).await?;
        lease.on_vote(self.target, rpc.vote.leader_id.term, prior, Some(epoch).zip(promise));
        votes.add(self.target, &rpc, &response);
        Ok(response)
    }

    async fn pre_vote(
        &mut self,
        rpc: VoteRequest<RaftTypes>,
        _option: RPCOption,
    ) -> Result<VoteResponse<RaftTypes>, RpcError> {
        self.call(Call::PreVote(rpc)).await
    }

    async fn full_snapshot(
        &mut self,
        vote: Vote,
        snapshot: RaftSnapshot,
        cancel: impl Future<Output = ReplicationClosed> + OptionalSend + 'static,
        _option: RPCOption,
    ) -> Result<SnapshotResponse<RaftTypes>, StreamingError<RaftTypes>> {
        let send = self.send_snapshot(vote, snapshot.clone());
        match select(std::pin::pin!(send), std::pin::pin!(cancel)).await {
            Either::Left((Ok(answer), _)) => Ok(answer),
            Either::Left((Err(error), _)) => {
                self.group.applied.keep_interrupted(&self.group.env, snapshot);
                Err(StreamingError::from(error))
            }
            Either::Right((closed, _)) => Err(StreamingError::Closed(closed)),
        }
    }

    async fn transfer_leader(
        &mut self,
        req: TransferLeaderRequest<RaftTypes>,
        _option: RPCOption,
    ) -> Result<TransferLeaderResponse<RaftTypes>, RpcError> {
        let Group { votes, lease, node_leases, .. } = &*self.group;
        let vote_early = req.last_log_id().is_some_and(|last| votes.allows_early_votes(*last));
        let epoch = node_leases.detector.epoch_of(NodeId::new(*req.to_node_id()));
        // Give up the leader lease before announcing the transfer. A voter that has the
        // announcement lets the new leader serve without waiting for this lease to expire.
        let highest_reserved = lease.relinquish(req.from_leader().leader_id.term);
        let transfer = Transfer { request: req, vote_early, highest_reserved, epoch };
        self.call(Call::Transfer(transfer)).await
    }
}
