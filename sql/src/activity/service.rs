//! Answers questions about a node's sessions, and delivers signals. The asking node checks privileges.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use meridian_replication::net::{Service, ServiceError, ServiceName};
use meridian_storage::NodeId;
use meridian_truetime::Timestamp;
use meridian_truetime_macros::async_impl;
use meridian_txn::{Lock, LockActivity, Member, Node};
use serde::{Deserialize, Serialize};

use super::{Registry, Signal, Status};
use crate::tablets::serialization::{decode, encode};

pub(crate) const ACTIVITY: ServiceName = "activity";

/// How long a node may take to answer, beyond two round trips.
const TIMEOUT: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) enum Request {
    /// All sessions and waits.
    Activity,
    /// The locks in the tablets that the node leads, which are more costly to list.
    Locks,
    Session(i32),
    /// The start time tells the session from a later one with the same process id.
    Signal {
        pid: i32,
        backend_start: Option<Timestamp>,
        signal: Signal,
    },
}

/// An answer. The parts that were not asked for are empty.
#[derive(Debug, Default, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) sessions: BTreeMap<i32, Status>,
    pub(super) activity: LockActivity,
    pub(super) locks: Vec<Lock>,
}

/// Returns `None` if the member does not answer in time.
pub(crate) async fn ask(
    node: &Node,
    registry: &Registry,
    member: &Member,
    request: Request,
) -> Option<Report> {
    if member.id == node.id() {
        return Some(answer(node, registry, request));
    }
    let (request, timeout) = (encode(&request).ok()?, TIMEOUT + 2 * member.round_trip);
    decode(&node.transport().call(member.id, ACTIVITY, request, timeout).await.ok()?).ok()
}

fn answer(node: &Node, registry: &Registry, request: Request) -> Report {
    let mut report = Report::default();
    match request {
        Request::Activity => {
            (report.activity, report.sessions) = (node.lock_activity(), registry.statuses(..));
        }
        Request::Locks => report.locks = node.locks().into_iter().map(|it| it.lock).collect(),
        Request::Session(pid) => report.sessions = registry.statuses(pid..=pid),
        Request::Signal { pid, backend_start, signal } => {
            let entry = registry.get(pid).filter(|it| it.status().backend_start == backend_start);
            if let Some(entry) = entry {
                (entry.on_signal)(signal);
            }
        }
    }
    report
}

pub(crate) struct ActivityService {
    pub(crate) node: Weak<Node>,
    pub(crate) registry: Arc<Registry>,
}

#[async_impl]
impl Service for ActivityService {
    async fn call(&self, _: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let node = self.node.upgrade().ok_or_else(|| ServiceError::new("the node has stopped"))?;
        let request = decode(&request).map_err(ServiceError::new)?;
        encode(&answer(&node, &self.registry, request)).map_err(ServiceError::new)
    }
}
