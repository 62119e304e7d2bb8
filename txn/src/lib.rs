//! Distributed transactions over tablets, with two engines behind one interface.
//!
//! A [`Node`] is enough of a database to run a cluster without SQL. It stores replicas, and is a
//! gateway through which clients run a [`Transaction`] on any tablets.
//!
//! Each module uses only the modules in earlier rows of this table:
//!
//! | module | contents |
//! |---|---|
//! | [`waits`] | measures what a statement waits for |
//! | `api` | requests, results and errors |
//! | `tablets` | the membership, the tablet map, placement, balancing, split and merge policy, protected timestamps |
//! | `gateway` | [`Node`], [`Transaction`], routing, deadlock detection, and the interfaces of an engine |
//! | `spanner` | locks, two-phase commit, commit wait, safe time and follower reads |
//! | `calvin` | sequencers, deterministic scheduling and execution; does not use `spanner` |
//! | `operation` | joining, decommissioning, replacing lost nodes, balancing, handover |
//! | [`rebuild`], [`convergence`] | rebuilding a damaged node; checking that replicas agree |
//! | `node` | [`Node::start`], which chooses the engine |
//!
//! # Terms
//!
//! | term | meaning |
//! |---|---|
//! | gateway | the node to which a client is connected, and which runs its transactions |
//! | tablet | a range of keys with its replicas |
//! | system tablet | the tablet with the catalog, the tablet map and the membership |
//! | directory | in splitting, as in Spanner: a row of a top-level table with the rows interleaved in it, which no split separates. In names such as `DirectoryRow` and `refresh_directory`: the tablet map |
//! | generation | the version of a tablet's descriptor, which each split, merge or move raises |
//! | horizon | the garbage collection threshold: reads below it fail |
//! | schema fence | the oldest schema version of a table that a tablet accepts |
//! | in doubt | a transaction that has voted in two-phase commit, until its outcome is visible |
//! | leader lease | the time in which one replica may serve as a tablet's leader |
//! | read lease | the time in which a *global table* is not written, so that all its replicas can serve current reads |
//! | catalog lease | the time in which the catalog does not change, so that a gateway can use its cached copy |
//! | view | a consistent snapshot of a node's storage |
//! | lock epoch | a token that changes when a transaction loses its locks in a tablet; unrelated to a sequencer's epochs, and to a node's liveness epoch in Raft |
//! | pinned | of locks: their transaction is committing and cannot be wounded. Of a tablet: exempt from balancing. Of a catalog lease: in use by a commit in flight, whose `Pin` keeps the gateway from returning the lease early |
//! | input | in Calvin, one element of the global order: a transaction or a maintenance task |
//! | partition | in Calvin, a share of the tablets; each node stores one partition |
//! | re-execution | Calvin runs a stored procedure call again because its reads have changed |
//! | staged writes | writes too large for one log entry, sent in chunks before the prepare phase |
//! | anchor | a written key; the tablet that contains it coordinates the two-phase commit |
//! | vote (Raft) | a replica's support for a candidate in an election |
//! | vote (two-phase commit) | a participant's answer to a prepare request |
//! | vote (Calvin) | a partition's result of validating its share of a transaction |
//! | release a timestamp | record that its write has finished, so that reads stop waiting for it |
//! | reserve a timestamp | cover it with the leader lease, so that later leaders start above it |
//! | reserve a range (Calvin) | delay other writers of the range while a transaction scans it |
//! | reserve a range (replicas) | claim it on a node for a new replica or an incoming snapshot |
//! | mutant | a deliberate fault that tests the simulator; `mutants::is` is false in normal builds |

mod api;
mod calvin;
mod compat;
pub mod convergence;
mod detached;
pub mod failpoints;
mod gateway;
mod node;
mod operation;
pub mod rebuild;
mod spanner;
mod sync;
mod tablets;
pub mod waits;

pub use api::{
    AdvisoryLock, Age, CatalogAccess, CatalogCheck, CatalogVersion, Changes, ClockStamp, Columns,
    CommitKind, CommitMethod, CommitPath, CommitProtocol, CommitReport, Computed,
    ConcurrencyMethod, ConcurrencyOptions, ConflictCause, Isolation, LeasedRead, Lock, LockEpoch,
    LockMode, LockPolicy, LockSavepoint, LockedRow, Mechanisms, Member, Mode, Mutation,
    OnePhaseTxn, OwnWrites, Phases, Procedures, Protocol, ReadAt, ReadSet, Row, RowLock,
    RowLockRequest, SOON, Savepoint, ScanRequest, ScanResult, TableMode, TabletLock, TabletRead,
    TabletStatus, TimestampSource, TxnError, TxnId, TxnLock, TxnMeta, WriteBuffer, WriteRequest,
    changes_within, row_of,
};
pub use calvin::{CalvinOptions, EPOCH, Sequencers};
pub use compat::*;
pub use gateway::Node;
pub use gateway::activity::{AdvisoryClaim, LockActivity, TableClaim, TransactionWait};
pub use gateway::client_session::{Busy, ClientSession, UncertainReads};
pub use gateway::comparison::{ReplicaCheck, Verdict};
pub use gateway::roster::Policy;
pub use gateway::table_locks::TableLocks;
pub use gateway::transaction::Transaction;
pub use gateway::transaction::direct_load::DirectLoad;
pub use gateway::transaction::locking::Locking;
pub use gateway::transaction::state::{ReadRanges, Visits, Wait};
pub use meridian_replication::admission::Safeguards;
pub use meridian_replication::{Generation, Placement, PlacementChange, TabletDescriptor};
pub use node::{MembershipOptions, NodeOptions};
pub use operation::join::{discover, join};
pub use operation::lost_quorum::LostGroup;
pub use spanner::commit::staged::chunks::CHUNK_BYTES;
pub use tablets::autosplit::SplitOptions;
pub use tablets::map::{
    DirectoryRow, FIRST_USER_TABLE, SYSTEM_TABLET, directory_key, directory_put, first_tablet,
    new_table, table_range,
};
pub use tablets::membership::{Contact, EngineSettings, Membership, NodeRecord, NodeState};
pub use tablets::placement::default_placement;
pub use tablets::protected_timestamps::{DEFAULT_RETENTION, LONGEST_READ, Readers, Reading};
