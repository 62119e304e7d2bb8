//! What a node reports about the cluster, its replicas and their locks.

use std::time::Duration;

use meridian_replication::TabletDescriptor;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::locks::Lock;

/// A member of the cluster, as one node sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Member {
    /// The node.
    pub id: NodeId,
    /// Where it is.
    pub region: String,
    /// How far it is from the node that has this list.
    pub round_trip: Duration,
}

/// A lock in a tablet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TabletLock {
    /// The tablet.
    pub tablet: TabletId,
    /// The lock.
    pub lock: Lock,
}

/// How one replica of a tablet stands.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TabletStatus {
    /// The tablet's descriptor as this replica has it.
    pub descriptor: TabletDescriptor,
    /// Where the replica is.
    pub node: NodeId,
    /// The leader that it knows.
    pub leader: Option<NodeId>,
    /// Raft's term here.
    pub term: u64,
    /// The last entry in the log here.
    pub last_index: u64,
    /// The last applied entry here.
    pub applied_index: u64,
    /// The timestamp of the last applied write here.
    pub last_write: Timestamp,
    /// The bytes of rows with all their versions here, about.
    pub size_bytes: u64,
    /// How many requests per second, reads and writes, the tablet is asked, if this replica leads;
    /// over [`SplitOptions::load_window`](crate::SplitOptions::load_window).
    pub requests_per_second: Option<f64>,
}
