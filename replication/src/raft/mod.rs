//! Raft groups on openraft.
//!
//! A node holds many groups, one per tablet. They share the node's log file, its data file and its
//! connections. openraft runs each group. This module gives it storage and a network, replaces its
//! timers with failure detection between nodes, and adds leader leases. The layers above use a
//! [`Replica`] to propose commands and to check leadership.
//!
//! # Layers
//!
//! Each file uses only those in earlier rows, or earlier in its own row.
//!
//! | layer | files |
//! |---|---|
//! | pure state machines and data | `types`, `timing`, `liveness`, [`lease`], `log_trimming`, `commit_notice`, `spares`, `rest`, `messages` |
//! | openraft's storage and instance | `log`, `machine`, `instance` |
//! | state of the node | `failure_detector`, `node_leases`, `lease_record`, `peer_stream` |
//! | state of one replica | `group_liveness`, `group_lease`, `vote_cache`, `group` |
//! | sending | `connection`, `pipeline`, `network` |
//! | operations | `handover`, `replica`, `election`, `forced`, `rebuild` |
//! | tasks, receiving and assembly | `heartbeats`, `service`, `host` |
//!
//! Each component keeps its mutex private. Only three mutexes are ever nested, in this order:
//! `FailureDetector`, `NodeLeases`, one `GroupLease`. Some code reads openraft's metrics while
//! holding these mutexes. To avoid a deadlock, never call a component while borrowing the metrics.
//!
//! # Guarantees
//!
//! * The vote and every entry are durable on a node before that node acknowledges them (Ongaro,
//!   *Consensus: Bridging Theory and Practice*, section 3.8).
//! * A command for which [`Submitted::outcome`] succeeds is committed: it is on the disks of a
//!   majority.
//! * After [`Replica::confirm`], everything that any leader had committed before the call is
//!   applied locally (Raft's read index, section 6.4). No clock is involved. openraft's own lease
//!   read is not used, because it assumes clocks that do not drift.
//!
//! # Caveats
//!
//! * A proposal that fails with [`ProposeError::Unknown`] may be committed later or never.
//! * After a crash, the log replays the commands whose effects the data file has lost. State
//!   machines must therefore be deterministic, so that a second application has exactly the same
//!   effects.
//! * A node whose disk was wiped must not return under its old id, because it has forgotten its
//!   votes. A node that discards damaged files first records how far its votes and acknowledged
//!   entries may have reached ([`RaftSummary`]).

mod commit_notice;
mod connection;
mod election;
mod failure_detector;
mod forced;
mod group;
mod group_lease;
mod group_liveness;
mod handover;
mod heartbeats;
mod host;
mod instance;
pub mod lease;
mod lease_record;
mod liveness;
mod log;
mod log_trimming;
mod machine;
mod messages;
mod mutex;
mod network;
mod node_leases;
mod peer_stream;
mod pipeline;
mod rebuild;
mod replica;
mod rest;
mod service;
mod shared_reservation;
mod spares;
#[cfg(test)]
mod tests;
mod timing;
mod types;
mod vote_cache;

pub use forced::LogSummary;
pub use host::Host;
pub use machine::{bootstrap_group, remove_group};
pub use rebuild::{GroupSummary, RaftSummary};
pub use replica::{ConfirmError, ProposeError, Replica, ReplicaStatus, Submitted};
pub use shared_reservation::SharedReservation;
pub use timing::Timing;

#[doc(hidden)]
pub use crate::compat::{birth, death};
