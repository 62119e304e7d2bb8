//! The service through which a node reports its state to its peers.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use meridian_replication::net::{GrpcTransport, Service, ServiceError, ServiceName, Transport};
use meridian_storage::NodeId;
use meridian_truetime::{Timestamp, TrueTime};
use meridian_truetime_macros::async_impl;
use meridian_txn::Protocol;
use serde::de::DeserializeOwned;
use serde::{Deserialize, Serialize};

use super::config::StartConfig;
use super::run::Condition;

/// The name of the service.
pub(super) const SERVICE: ServiceName = "node";

/// What a node can be asked.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) enum Question {
    /// For [`About`].
    About,
    /// For a [`Link`] to every other node.
    Links {
        /// How long the others may take to answer.
        patience: Duration,
    },
    /// For [`NodeProtocol`].
    Protocol,
}

/// The protocol that a node is configured with.
#[derive(Debug, Serialize, Deserialize)]
pub(super) struct NodeProtocol {
    pub protocol: Protocol,
    pub is_serving: bool,
}

/// How a node stands.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct About {
    /// Where it serves clients.
    pub sql: String,
    /// Whether it runs, or why not.
    pub state: String,
    /// When its process started.
    pub started: Timestamp,
    /// `TT.now()`.
    pub earliest: Timestamp,
    /// `TT.now()`.
    pub latest: Timestamp,
}

/// A node's way to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(super) struct Link {
    /// The other.
    pub to: NodeId,
    /// How long a question and its answer took, if there was one.
    pub round_trip: Option<Duration>,
    /// Messages sent there.
    pub messages: u64,
    /// Their bytes.
    pub bytes: u64,
}

/// Asks a node, itself too.
pub(super) async fn ask<T: DeserializeOwned>(
    transport: &GrpcTransport,
    node: NodeId,
    question: Question,
    patience: Duration,
) -> Result<T, String> {
    let request = postcard::to_vec(&question).map_err(|error| error.to_string())?;
    let answer = transport.call(node, SERVICE, request.into(), patience).await;
    let answer = answer.map_err(|error| error.to_string())?;
    postcard::from_bytes(&answer).map_err(|error| error.to_string())
}

/// Answers questions about a node.
pub(super) struct NodeService {
    pub config: Arc<StartConfig>,
    pub protocol: Protocol,
    pub clock: Arc<dyn TrueTime>,
    pub started: Timestamp,
    pub transport: GrpcTransport,
    pub condition: Arc<Condition>,
}

impl NodeService {
    fn about(&self) -> About {
        let now = self.clock.now();
        let sql = self.config.own().and_then(|own| own.sql.clone());
        About {
            sql: sql.unwrap_or_else(|| self.config.sql.clone()),
            state: self.condition.state(),
            started: self.started,
            earliest: now.earliest,
            latest: now.latest,
        }
    }

    async fn links(&self, patience: Duration) -> Vec<Link> {
        let links = self.transport.peers().into_iter().map(|to| async move {
            let begun = self.transport.moment();
            let answer = ask::<About>(&self.transport, to, Question::About, patience).await;
            let round_trip = answer.ok().map(|_| self.transport.moment().since(begun));
            let (messages, bytes) = self.transport.sent(to);
            Link { to, round_trip, messages, bytes }
        });
        futures::future::join_all(links).await
    }
}

#[async_impl]
impl Service for NodeService {
    async fn call(&self, _from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let answer = match postcard::from_bytes(&request).map_err(ServiceError::new)? {
            Question::About => postcard::to_vec(&self.about()),
            Question::Links { patience } => postcard::to_vec(&self.links(patience).await),
            Question::Protocol => {
                let is_serving = self.condition.engine().is_some();
                postcard::to_vec(&NodeProtocol { protocol: self.protocol, is_serving })
            }
        };
        Ok(answer.map_err(ServiceError::new)?.into())
    }
}
