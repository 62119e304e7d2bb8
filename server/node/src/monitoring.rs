//! What a monitoring server needs of the nodes in its process.

use std::fmt::Debug;
use std::sync::Arc;

use meridian_sql::Engine;
use meridian_txn::Node;

/// The nodes of a process: all of a demo, or the one of `meridian start`.
pub trait LocalNodes: Debug + Send + Sync {
    /// Each node as it is now, in the order of their numbers.
    fn local_nodes(&self) -> Vec<LocalNode>;
}

/// A node of this process. Do not keep it, because it holds the node's storage.
#[derive(Debug)]
#[non_exhaustive]
pub struct LocalNode {
    /// The node's number.
    pub number: u64,
    /// Its `offset_ms` in `meridian.clocks`.
    pub clock_offset_ms: Option<f64>,
    /// Whether a demo's partitions keep it from most of the running nodes.
    pub is_cut_off: bool,
    /// The node and its SQL engine, unless it is starting, paused or stopped.
    pub serving: Option<(Arc<Node>, Arc<Engine>)>,
}
