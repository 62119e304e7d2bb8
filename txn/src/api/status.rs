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
    /// Its region.
    pub region: String,
    /// The round-trip time from the local node.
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

/// The status of one replica of a tablet.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct TabletStatus {
    /// The tablet's descriptor as this replica has it.
    pub descriptor: TabletDescriptor,
    /// Where the replica is.
    pub node: NodeId,
    /// The leader, if this replica knows it.
    pub leader: Option<NodeId>,
    /// This replica's current Raft term.
    pub term: u64,
    /// The index of the last entry in this replica's log.
    pub last_index: u64,
    /// The index of the last entry that this replica has applied.
    pub applied_index: u64,
    /// The timestamp of the last write that this replica has applied.
    pub last_write: Timestamp,
    /// The approximate size of its rows in bytes, with all their versions. It can be far off until the
    /// node has measured the replica, which a report starts in the background.
    pub size_bytes: u64,
    /// The rate of reads and writes over
    /// [`SplitOptions::load_window`](crate::SplitOptions::load_window), if this replica is the
    /// leader.
    pub requests_per_second: Option<f64>,
}
