//! A replica's connection to another replica of its group.
//!
//! Streams are reliable, so a timeout and a retry would not speed up a slow transfer. Appends and
//! snapshots therefore have no deadline. The sender waits until the stream breaks or the peer stops
//! responding to node heartbeats (`raft::liveness`).

use std::io;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt;
use futures::future::{BoxFuture, Either, select};
use meridian_storage::NodeId;
use meridian_truetime::mutants;
use openraft::AnyError;
use openraft::errors::{NetworkError, RPCError, Unreachable};
use openraft::raft::SnapshotResponse;
use serde::de::DeserializeOwned;

use super::group::Group;
use super::machine::{NumberedSnapshot, RaftSnapshot};
use super::messages::{Call, SERVICE, StreamHeader};
use super::peer_stream::PeerStreams;
use super::types::{RaftTypes, RpcError, Vote};
use crate::codec::{decode, encode};
use crate::net::{Incoming, NetError, Outgoing};

/// Sends calls and opens streams to the replica on `target`.
#[derive(Debug)]
pub(super) struct Connection {
    pub(super) group: Arc<Group>,
    pub(super) peers: Arc<PeerStreams>,
    pub(super) target: NodeId,
    /// Whether openraft uses this connection for heartbeats (empty appends) instead of log entries.
    pub(super) is_for_heartbeats: bool,
}

fn unreachable(error: &NetError) -> RpcError {
    if error.certainly_not_executed() {
        RPCError::Unreachable(Unreachable::new(error))
    } else {
        RPCError::Network(NetworkError::new(error))
    }
}

pub(super) fn broken(error: &io::Error) -> RpcError {
    RPCError::Network(NetworkError::new(error))
}

impl Connection {
    pub(super) async fn call<T: DeserializeOwned>(&self, call: Call) -> Result<T, RpcError> {
        let group = &self.group;
        let request = encode(&(group.id, call)).map_err(|error| broken(&error))?;
        let deadline = group.timing.deadline();
        let response = group.transport.call(self.target, SERVICE, request, deadline).await;
        decode(&response.map_err(|error| unreachable(&error))?).map_err(|error| broken(&error))
    }

    /// Returns a future that yields a timeout error once the peer's node has stopped responding to
    /// heartbeats. The future sleeps for `timing.deadline()` before each check, including the
    /// first.
    pub(super) fn silence(&self) -> BoxFuture<'static, RpcError> {
        let Group { env, node_leases, timing, .. } = &*self.group;
        let (env, detector) = (Arc::clone(env), Arc::clone(&node_leases.detector));
        let (to, deadline) = (self.target, timing.deadline());
        let mut due = env.moment().plus(deadline);
        Box::pin(async move {
            loop {
                env.sleep_until(due).await;
                if detector.contact(to).is_none() || mutants::is("deadline-ignores-size") {
                    return unreachable(&NetError::DeadlineExceeded { to, deadline });
                }
                due = env.moment().plus(deadline);
            }
        })
    }

    /// Runs one send or receive on a stream for as long as the peer's node answers heartbeats.
    async fn while_alive<T>(
        &self,
        step: impl Future<Output = Result<T, RpcError>>,
    ) -> Result<T, RpcError> {
        match select(std::pin::pin!(step), self.silence()).await {
            Either::Left((done, _)) => done,
            Either::Right((error, _)) => Err(error),
        }
    }

    pub(super) async fn send(&self, outgoing: &Outgoing, message: Bytes) -> Result<(), RpcError> {
        self.while_alive(outgoing.send(message).map(|sent| sent.map_err(|e| unreachable(&e)))).await
    }

    pub(super) async fn open(
        &self,
        header: &StreamHeader,
    ) -> Result<(Outgoing, Incoming), RpcError> {
        let header = encode(header).map_err(|error| broken(&error))?;
        let opened = self.group.transport.open(self.target, SERVICE).await;
        let (outgoing, incoming) = opened.map_err(|error| unreachable(&error))?;
        outgoing.send(header).await.map_err(|error| unreachable(&error))?;
        Ok((outgoing, incoming))
    }

    /// Sends the chunks that the follower does not have yet, and waits until it has installed the
    /// snapshot.
    pub(super) async fn send_snapshot(
        &self,
        vote: Vote,
        snapshot: RaftSnapshot,
    ) -> Result<SnapshotResponse<RaftTypes>, RpcError> {
        let group = self.group.id;
        let NumberedSnapshot { number, image } = snapshot.snapshot;
        let header = StreamHeader::Snapshot { group, vote, meta: snapshot.meta, number };
        let (outgoing, mut incoming) = self.open(&header).await?;
        let held: u64 = self.while_alive(incoming.next().map(received)).await?;
        for (position, chunk) in (0_u64..).zip(image.chunks()) {
            let chunk = chunk.map_err(|error| broken(&error))?;
            if position < held {
                continue;
            }
            self.send(&outgoing, chunk).await?;
        }
        drop(outgoing);
        self.while_alive(incoming.next().map(received)).await
    }
}

fn closed() -> RpcError {
    RPCError::Network(NetworkError::new(&AnyError::error("the stream was closed")))
}

pub(super) fn received<T: DeserializeOwned>(
    response: Option<Result<Bytes, NetError>>,
) -> Result<T, RpcError> {
    match response {
        Some(Ok(response)) => decode(&response).map_err(|error| broken(&error)),
        Some(Err(error)) => Err(unreachable(&error)),
        None => Err(closed()),
    }
}
