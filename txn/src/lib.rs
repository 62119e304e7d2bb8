//! Concurrency control: tablets, their timestamps, and the nodes that serve them.
//!
//! A [`Node`] is enough of a database to simulate a cluster without SQL: it holds replicas of
//! tablets, serves those that it leads, and is a gateway to all others.
//!
//! # A transaction
//!
//! A [`Transaction`] reads under locks ([`locks`]), keeps its writes at the gateway until the commit,
//! and commits with one entry of one tablet's log ([`WriteRequest`]), or by two-phase commit over
//! several (`commit`). The leader assigns a timestamp, logs the request, and the replicated state
//! machine validates and applies it (`tablet::machine`). The leader answers once the timestamp has
//! certainly passed (commit wait, overlapping with replication); until then nobody sees the write
//! ([`oracle`]).
//!
//! What is too large for one entry is sent ahead of the commit (`commit::ahead`).
//!
//! Or there are no tablets with leaders at all: a cluster that is created so agrees on the order of its transactions before
//! it executes them (`calvin`).
//!
//! # A read
//!
//! Reads go to the leader and see one timestamp ([`ReadAt`]). A leader serves within its lease
//! (`meridian_replication::raft::lease`), in which there is no other, so it needs to ask nobody.

mod autosplit;
mod calvin;
mod collect;
mod command;
mod commit;
mod compare;
mod directory;
mod error;
mod gateway;
mod holdings;
pub mod locks;
mod node;
mod once;
pub mod oracle;
mod placement;
pub mod points;
mod readers;
pub mod rebuild;
mod reconcile;
pub mod rest;
mod safe_time;
mod service;
mod tablet;
mod tend;
mod uncertainty;

pub use autosplit::SplitOptions;
pub use calvin::EPOCH;
pub use calvin::repeat::{Computed, Procedures};
pub use command::{
    Mutation, ReadAt, ReadSet, Row, ScanRequest, ScanResult, TxnLock, WholeTxn, WriteRequest,
};
pub use commit::ahead::PIECE;
pub use commit::{CommitProtocol, CommitReport, Phases};
pub use compare::{ReplicaCheck, Verdict};
pub use directory::{
    DirectoryRow, FIRST_USER_TABLE, SYSTEM_TABLET, directory_key, directory_put, first_tablet,
    new_table, table_range,
};
pub use error::TxnError;
pub use gateway::buffer::{Changes, Savepoint, WriteBuffer, changes_within, row_of};
pub use gateway::sequenced::ReadRanges;
pub use gateway::transaction::{Locking, Transaction, Wait};
pub use gateway::visits::Visits;
pub use meridian_replication::{Generation, Placement, PlacementChange, TabletDescriptor};
pub use node::{CalvinOptions, Member, Node, NodeOptions};
pub use placement::default_placement;
pub use readers::{DEFAULT_RETENTION, LONGEST_READ, Readers, Reading};
pub use service::{TabletLock, TabletStatus};
pub use tablet::{SOON, TabletRead};
