//! The interface between the common part of a node and a transaction protocol.
//!
//! An *engine* implements a transaction protocol, such as Spanner's or Calvin's. It decides which
//! node serves a read, how a transaction commits, and where a tablet's rows are stored. Most
//! methods get the [`Node`] that owns the engine. `docs/internals/adding-a-protocol.md` walks
//! through an implementation.

use std::any::Any;
use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_replication::{PlacementChange, TabletDescriptor};
use meridian_storage::{DataSnapshot, KeyRange, NodeId, TabletId};
use meridian_truetime::{Moment, Timestamp};
use serde::{Deserialize, Serialize};

use super::Node;
use super::retry::Retry;
use super::transaction::Transaction;
use super::transaction::state::GrantedLocks;
use crate::api::{
    Age, CatalogVersion, ClockStamp, CommitProtocol, Committed, LeasedRead, LockEpoch,
    LockSavepoint, Member, OwnWrites, Procedures, ReadAt, Result, TabletLock, TabletRead,
    TabletStatus, TxnError, TxnId, TxnLock, WriteRequest,
};
use crate::tablets::balance::{Group, Move};
use crate::tablets::membership::{EngineSettings, Membership};

/// The protocol-specific part of a node. Each engine supplies one implementation of every trait in
/// this file, and the shared code calls them to read, commit and manage tablets.
pub(crate) struct Engine {
    pub(crate) reads: Box<dyn Reads>,
    pub(crate) concurrency: Box<dyn ConcurrencyControl>,
    /// What a transaction can use instead of `concurrency`.
    pub(crate) optimistic: Option<Box<dyn ConcurrencyControl>>,
    pub(crate) commits: Box<dyn AtomicCommit>,
    pub(crate) catalog: Arc<dyn CatalogVersions>,
    pub(crate) layout: Box<dyn Layout>,
    pub(crate) maintenance: Box<dyn Maintenance>,
    pub(crate) relocation: Box<dyn Relocation>,
    /// The engine's own state, which its tasks and request handlers reach through the node.
    pub(crate) state: Box<dyn Any + Send + Sync>,
}

/// How a request finds a node that can answer for a tablet.
#[derive(Debug)]
pub(crate) enum Route {
    /// The tablet is a Raft group. Search for its leader among the replicas in the tablet map.
    Leader,
    /// The id does not name a tablet, but another Raft group, such as a Calvin sequencer. The
    /// tablet map does not list such groups, so search for the leader among the replicas in this
    /// descriptor.
    Group(Box<TabletDescriptor>),
    /// The tablet has no leader (Calvin). Each of these nodes stores its rows and can answer. The
    /// nearest node is first.
    Copies(Vec<NodeId>),
}

/// Serves reads. The methods of [`Node`] that have the same names state the guarantees.
#[async_trait]
pub(crate) trait Reads: Send + Sync {
    fn route(&self, tablet: TabletId) -> Route;

    /// The kind of read with which a gateway refreshes its tablet map.
    fn map_read(&self, node: &Node) -> ReadAt;

    async fn snapshot(&self, node: &Node, protocol: CommitProtocol) -> Result<Timestamp>;

    fn now(&self, node: &Node, protocol: CommitProtocol) -> Timestamp {
        protocol.present(node.clock().now())
    }

    /// The default suits an engine whose snapshots never lie in the future.
    async fn await_past(&self, _at: Timestamp) {}

    /// A bound on the commits that were acknowledged before now, if a snapshot could lie below them.
    fn uncertain_up_to(&self) -> Option<Timestamp> {
        None
    }

    fn stamp(&self) -> ClockStamp {
        ClockStamp::None
    }

    fn observe(&self, _stamp: ClockStamp) {}

    async fn check_leads(&self, node: &Node, tablet: TabletId, range: &KeyRange) -> Result<()>;

    async fn open_read(
        &self,
        node: &Node,
        tablet: TabletId,
        at: ReadAt,
        ranges: &[KeyRange],
    ) -> Result<TabletRead>;

    async fn open_locked(
        &self,
        node: &Node,
        tablet: TabletId,
        lock: TxnLock,
        ranges: Vec<KeyRange>,
    ) -> Result<TabletRead>;

    async fn open_stale(
        &self,
        node: &Node,
        tablet: TabletId,
        at: Timestamp,
        range: &KeyRange,
    ) -> Result<TabletRead>;

    /// Opens a view of the local replica under a read lease: a period during which the tablet is
    /// not written. The default, for engines without read leases, always fails.
    fn open_leased(
        &self,
        _node: &Node,
        tablet: TabletId,
        _at: ReadAt,
        _range: &KeyRange,
    ) -> Result<LeasedRead> {
        Err(TxnError::TooFresh { tablet, safe: Timestamp::MIN, leader: None })
    }

    fn check_schema(
        &self,
        node: &Node,
        tablet: TabletId,
        planned: (u64, u64),
        at: Timestamp,
    ) -> Result<()>;

    fn safe_time(&self, node: &Node, tablet: TabletId) -> Option<Timestamp>;

    /// The safe time of this node's replica. If the replica is the leader, it first tries to
    /// advance its safe time to the present.
    fn fresh_safe_time(&self, node: &Node, tablet: TabletId) -> Result<Timestamp>;
}

/// Isolates read-write transactions from each other, with locks or by validating their reads.
#[async_trait]
pub(crate) trait ConcurrencyControl: Send + Sync {
    /// The timestamp at which a new transaction reads, if the engine validates reads at the commit.
    /// `None` if transactions lock what they read.
    fn snapshot(&self) -> Option<Timestamp>;

    /// Whether [`Self::snapshot`] may lack commits from before this node started. A successful
    /// [`Reads::snapshot`] ends that state.
    fn is_catching_up(&self) -> bool {
        false
    }

    /// Whether the tablet is in a Calvin partition other than this node's. Latency reports count
    /// the time spent reading such a tablet as [`Phases::remote`](crate::Phases).
    fn is_remote(&self, tablet: TabletId) -> bool;

    /// Fails with [`TxnError::Conflict`] if something that a transaction has read may have changed.
    async fn check_reads(&self, txn: &Transaction) -> Result<()>;

    /// Delays other writers of a range during a long read (see [`Transaction::reserve`]). The
    /// default does nothing, because an engine with locks already blocks those writers.
    async fn reserve(&self, _txn: &Transaction, _range: &KeyRange) -> Result<()> {
        Ok(())
    }

    /// See [`Transaction::await_turn`]. Locks are granted in order of age, so they need no turns.
    async fn await_turn(&self, _txn: &Transaction) {}

    /// Takes lost locks again, and fails with a conflict if their rows have changed.
    async fn relock(&self, _txn: &Transaction, _locks: Vec<GrantedLocks>) -> Result<()> {
        Err(TxnError::Conflict)
    }

    /// Starts to release the locks of some savepoints, or to reduce them to read locks.
    fn unlock(&self, _txn: &Transaction, _savepoints: Range<LockSavepoint>, _keeps_reads: bool) {}

    /// Called at rollback. Starts to release the transaction's locks, or the ranges that it passed
    /// to `reserve`. Does not wait for other nodes.
    fn release(&self, txn: &Transaction);
}

/// Makes the writes of a transaction take effect on all tablets or on none.
#[async_trait]
pub(crate) trait AtomicCommit: Send + Sync {
    /// Commits one write as a transaction of its own, and returns the commit timestamp. If another
    /// transaction is waiting for this write, `waiter` is that transaction's wound-wait priority,
    /// and the write inherits the priority.
    async fn write(
        &self,
        node: &Node,
        request: WriteRequest,
        waiter: Option<Age>,
    ) -> Result<Timestamp>;

    /// As [`Self::write`], but fails with [`TxnError::Locked`] instead of waiting for a lock.
    async fn try_write(&self, node: &Node, request: WriteRequest) -> Result<Timestamp>;

    /// Whether `commit` can stream writes from disk. Only then may a large transaction spill its
    /// write buffer.
    fn streams_writes(&self) -> bool {
        false
    }

    /// Called when a transaction may have spilled more writes. The engine may start to send them.
    fn on_spill(&self, _txn: &Transaction) {}

    /// Stores rows for a [direct load](Transaction::begin_load). An engine that
    /// [streams writes](Self::streams_writes) must implement this.
    async fn load(&self, _: &Node, _: LoadTarget, _rows: Vec<(Vec<u8>, Vec<u8>)>) -> Result<()> {
        Err(TxnError::Internal("this engine has no direct loads".to_owned()))
    }

    /// Commits a transaction's writes. `size` is the size in bytes of the writes that are in
    /// memory, without those that were spilled to disk.
    async fn commit(&self, txn: &Transaction, writes: OwnWrites, size: usize) -> Result<Committed>;

    /// Tries to abort a commit that its caller no longer waits for. Returns true if the transaction
    /// certainly has no effect.
    async fn cancel(&self, txn: &Transaction) -> bool;

    /// Sets the callback with which Calvin runs a stored procedure call again if the rows that the
    /// call read have changed. Other engines ignore the callback.
    fn set_procedures(&self, _procedures: Arc<dyn Procedures>) {}

    /// Called before this node runs a stored procedure call again (see `set_procedures`). Calvin
    /// refreshes the node's tablet map here.
    fn before_reexecution(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
}

/// Tracks the catalog version. The methods of [`Node`] that have the same names state the
/// guarantees.
#[async_trait]
pub(crate) trait CatalogVersions: Send + Sync {
    fn catalog_version_at(&self, at: Timestamp) -> Option<CatalogVersion>;

    fn recent_catalog_version(&self, node: &Node, privileges: bool) -> Option<CatalogVersion>;

    async fn catalog_version(&self, node: &Node, since: Moment) -> Result<CatalogVersion>;

    async fn renew_catalog_version(&self, node: &Node) -> Result<CatalogVersion>;

    async fn prepare_catalog_change(&self, node: &Node) -> Result<CatalogVersion>;
}

/// Splits, merges and moves tablets. `move_replica` must look its tablet up in the tablet map, and
/// check each attempt with `admin::plan_move`. For the other methods, the caller has already looked
/// the tablets up.
#[async_trait]
pub(crate) trait Layout: Send + Sync {
    /// Replaces a descriptor's replicas with the nodes that actually store the tablet. Calvin needs
    /// this, because it stores a tablet on the nodes of the tablet's partition, whatever placement
    /// was requested.
    fn locate(&self, _descriptor: &mut TabletDescriptor) {}

    /// Whether a new table's tablet has to be opened before the CREATE TABLE transaction commits.
    /// If so, the tablet map lists the tablet as `DirectoryRow::Planned` until the commit, so that
    /// the tablet can be removed if the transaction never commits.
    fn plans_tablets(&self) -> bool;

    async fn ensure_tablet(&self, node: &Node, descriptor: &TabletDescriptor) -> Result<()>;

    /// Splits `tablet` before `key`, and returns the tablet that begins at `key`. `sticky` marks
    /// the boundary as a manual split, which is never merged automatically.
    async fn split(
        &self,
        node: &Node,
        tablet: &TabletDescriptor,
        key: &[u8],
        sticky: bool,
    ) -> Result<TabletId>;

    /// Merges the tablets `(left, right)` in `neighbours`, which meet at the key `boundary`.
    /// Returns the id of the merged tablet, which keeps the id of `left`.
    async fn merge(
        &self,
        node: &Node,
        neighbours: (TabletId, TabletId),
        boundary: Vec<u8>,
        retry: Retry<'_>,
    ) -> Result<TabletId>;

    /// Changes the placement of the tablets in `range`, and returns their ids. The caller has
    /// already split the tablets at both ends of the range.
    async fn place(
        &self,
        node: &Node,
        range: &KeyRange,
        change: PlacementChange,
    ) -> Result<Vec<TabletId>>;

    async fn transfer_leader(
        &self,
        node: &Node,
        descriptor: TabletDescriptor,
        to: NodeId,
    ) -> Result<()>;

    async fn move_replica(
        &self,
        node: &Node,
        tablet: TabletId,
        from: NodeId,
        to: NodeId,
    ) -> Result<()>;
}

/// Starts, stops and reports on the engine's replicas.
#[async_trait]
pub(crate) trait Maintenance: Send + Sync {
    async fn claim_leadership(&self, node: &Node);

    /// Frees the in-memory state of this node's replicas. Called at shutdown, after Raft has
    /// stopped.
    fn stop(&self, _node: &Node) {}

    fn replicas(&self, node: &Node) -> Result<Vec<TabletStatus>>;

    fn locks(&self, node: &Node) -> Vec<TabletLock>;

    /// The engine's Raft groups that are not tablets, such as Calvin's sequencers. `None` if each
    /// tablet is a Raft group.
    fn groups(&self) -> Option<Vec<TabletDescriptor>>;

    /// The descriptor of a Raft group, according to this node's replica of the group.
    fn group(&self, node: &Node, id: TabletId) -> Option<TabletDescriptor>;

    /// Whether this node leads the system tablet or, under Calvin, the first sequencer. That node
    /// does the cluster-wide maintenance: it cleans up the tablet map, monitors the members and
    /// moves replicas.
    fn leads_map(&self, node: &Node) -> bool;

    /// Opens and removes replicas according to the tablet map. `listed` contains the tablets that
    /// have a row in the map.
    async fn follow_map(&self, _node: &Arc<Node>, _listed: &BTreeSet<TabletId>) -> Result<()> {
        Ok(())
    }

    /// Resumes unfinished reconfigurations of this node's tablets, such as replica moves. Called
    /// periodically.
    fn resume_changes(&self, _node: &Arc<Node>) {}

    /// Whether this node can supply the rows that node `other` needs to be rebuilt.
    fn has_rows_for(&self, other: NodeId, view: &DataSnapshot) -> bool;

    /// Checks the engine-specific conditions that must hold once an idle cluster has converged, for
    /// example that no tablet still has staged writes (those that a large transaction sends ahead
    /// of its commit). The error describes a violated condition.
    fn check_converged(&self, nodes: &[Arc<Node>]) -> Result<(), String>;
}

/// Moves Raft groups and their leadership when nodes join, leave or stop.
#[async_trait]
pub(crate) trait Relocation: Send + Sync {
    /// Called when this node adopts a newer membership, before [`Node::membership`] starts to
    /// return the new version.
    fn membership_changed(&self, _membership: &Membership, _members: &[Member]) {}

    /// The engine settings that a joining node must share with this node.
    fn settings(&self) -> EngineSettings;

    /// The groups that this node leads.
    fn led_groups(&self, node: &Node) -> Vec<Group>;

    /// Starts moving a group's replicas or leadership, unless the group has changed since
    /// `led_groups` reported it.
    async fn relocate(&self, node: &Node, group: &Group, next: Move) -> Result<()>;

    /// Whether this node has a complete copy of its rows, and has applied all transactions through
    /// the one that wrote `node.membership()`. Only Calvin overrides the default, because it does
    /// not replicate rows with Raft.
    async fn has_caught_up(&self, _node: &Node) -> bool {
        true
    }

    /// Tries to transfer the leadership of each Raft group that this node leads to one of
    /// `successors`. A group without a suitable successor keeps its leader.
    async fn hand_over(&self, node: &Node, successors: &[NodeId]);
}

/// The tablet of a [direct load](Transaction::begin_load), and the lock that permits it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoadTarget {
    pub(crate) tablet: TabletId,
    pub(crate) txn: TxnId,
    pub(crate) held: LockEpoch,
}
