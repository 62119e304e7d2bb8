//! The interface between the common part of a node and a transaction protocol.
//!
//! An engine decides who serves a read, how a transaction commits, and where a tablet's rows are.
//! Most methods get the [`Node`] that owns the engine. `docs/internals/adding-a-protocol.md` goes
//! through an implementation.

use std::any::Any;
use std::collections::BTreeSet;
use std::sync::Arc;

use async_trait::async_trait;
use meridian_replication::{PlacementChange, TabletDescriptor};
use meridian_storage::{DataSnapshot, KeyRange, NodeId, TabletId};
use meridian_truetime::{Moment, Timestamp};

use super::Node;
use super::retry::Retry;
use super::transaction::Transaction;
use crate::api::{
    Age, CatalogVersion, CommitProtocol, Committed, LeasedRead, Member, OwnWrites, Procedures,
    ReadAt, Result, TabletLock, TabletRead, TabletStatus, TxnError, TxnLock, WriteRequest,
};
use crate::tablets::balance::{Group, Move};
use crate::tablets::membership::{EngineSettings, Membership};

/// A transaction protocol with its replication, as one implementation of each interface.
pub(crate) struct Engine {
    pub(crate) reads: Box<dyn Reads>,
    pub(crate) concurrency: Box<dyn ConcurrencyControl>,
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
    /// The tablet map lists the replicas, of which one leads.
    Leader,
    /// The tablet id names one of the engine's own Raft groups, such as a sequencer, which the
    /// tablet map does not list.
    Group(Box<TabletDescriptor>),
    /// Any of these nodes can answer; the nearest is first.
    Copies(Vec<NodeId>),
}

/// Serves reads. The methods of [`Node`] that have the same names state the guarantees.
#[async_trait]
pub(crate) trait Reads: Send + Sync {
    fn route(&self, tablet: TabletId) -> Route;

    /// The kind of read with which a gateway refreshes its tablet map.
    fn map_read(&self, node: &Node) -> ReadAt;

    async fn present(&self, node: &Node, protocol: CommitProtocol) -> Result<Timestamp>;

    async fn check_leads(&self, node: &Node, tablet: TabletId, range: &KeyRange) -> Result<()>;

    async fn open_read(
        &self,
        node: &Node,
        tablet: TabletId,
        at: ReadAt,
        range: &KeyRange,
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

    /// The default, for engines without read leases, always fails.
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

    /// Whether the time spent reading this tablet counts as [`Phases::remote`](crate::Phases).
    fn is_remote(&self, tablet: TabletId) -> bool;

    /// Fails with [`TxnError::Conflict`] if something that a transaction has read may have changed.
    async fn check_reads(&self, txn: &Transaction) -> Result<()>;

    /// See [`Transaction::reserve`]. An engine with locks has nothing to do.
    async fn reserve(&self, _txn: &Transaction, _range: &KeyRange) -> Result<()> {
        Ok(())
    }

    /// Frees what a transaction holds when it is rolled back.
    fn release(&self, txn: &Transaction);
}

/// Makes the writes of a transaction take effect on all tablets or on none.
#[async_trait]
pub(crate) trait AtomicCommit: Send + Sync {
    /// Commits one write as a transaction of its own. `waiter` is the age of a transaction that is
    /// blocked on this write, whose priority the write inherits.
    async fn write(
        &self,
        node: &Node,
        request: WriteRequest,
        waiter: Option<Age>,
    ) -> Result<Timestamp>;

    /// As [`Self::write`], but fails with [`TxnError::Locked`] instead of waiting for a lock.
    async fn try_write(&self, node: &Node, request: WriteRequest) -> Result<Timestamp>;

    /// Whether a commit needs only a few of its writes in memory at a time.
    fn streams_writes(&self) -> bool {
        false
    }

    /// Commits a transaction's writes, of which `size` bytes were in memory.
    async fn commit(&self, txn: &Transaction, writes: OwnWrites, size: usize) -> Result<Committed>;

    /// Tries to abort a commit that its caller no longer waits for. Returns true if the transaction
    /// certainly has no effect.
    async fn cancel(&self, txn: &Transaction) -> bool;

    /// Receives the callback that runs stored procedures. An engine that never re-executes ignores it.
    fn set_procedures(&self, _procedures: Arc<dyn Procedures>) {}

    /// Called before a procedure is re-executed on this node.
    fn before_reexecution(&self, _node: &Node) -> Result<()> {
        Ok(())
    }
}

/// Tracks the catalog version. The methods of [`Node`] that have the same names state the guarantees.
#[async_trait]
pub(crate) trait CatalogVersions: Send + Sync {
    fn catalog_version_at(&self, at: Timestamp) -> Option<CatalogVersion>;

    fn recent_catalog_version(&self, node: &Node, privileges: bool) -> Option<CatalogVersion>;

    async fn catalog_version(&self, node: &Node, since: Moment) -> Result<CatalogVersion>;

    async fn renew_catalog_version(&self, node: &Node) -> Result<CatalogVersion>;

    async fn prepare_catalog_change(&self, node: &Node) -> Result<CatalogVersion>;
}

/// Splits, merges and moves tablets. The caller has looked them up in the tablet map, except for
/// `move_replica`, where the engine checks each attempt with `admin::plan_move`.
#[async_trait]
pub(crate) trait Layout: Send + Sync {
    /// Replaces a descriptor's replicas with the nodes that actually store the tablet, for an
    /// engine that ignores the requested placement.
    fn locate(&self, _descriptor: &mut TabletDescriptor) {}

    /// Whether a new table's tablet has to be opened before its transaction commits. The tablet map
    /// then lists it as `DirectoryRow::Planned`, so that it is removed if the transaction never
    /// commits.
    fn plans_tablets(&self) -> bool;

    async fn ensure_tablet(&self, node: &Node, descriptor: &TabletDescriptor) -> Result<()>;

    /// Splits `tablet` before `key`, and returns the tablet that begins there.
    async fn split(
        &self,
        node: &Node,
        tablet: &TabletDescriptor,
        key: &[u8],
        sticky: bool,
    ) -> Result<TabletId>;

    /// Merges two neighbours that meet at `boundary`.
    async fn merge(
        &self,
        node: &Node,
        neighbours: (TabletId, TabletId),
        boundary: Vec<u8>,
        retry: Retry<'_>,
    ) -> Result<TabletId>;

    /// Changes the placement of the tablets of a range whose ends are tablet boundaries.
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

    /// Drops the replicas after their Raft groups have stopped.
    fn stop(&self, _node: &Node) {}

    fn replicas(&self, node: &Node) -> Result<Vec<TabletStatus>>;

    fn locks(&self, node: &Node) -> Vec<TabletLock>;

    /// The engine's Raft groups that are not tablets, such as sequencers. `None` if each tablet is
    /// a Raft group.
    fn groups(&self) -> Option<Vec<TabletDescriptor>>;

    /// A Raft group as this node's replica knows it.
    fn group(&self, node: &Node, id: TabletId) -> Option<TabletDescriptor>;

    /// Whether this node is the one that cleans up the tablet map.
    fn leads_map(&self, node: &Node) -> bool;

    /// Opens and removes replicas according to the tablet map. `listed` contains the tablets that
    /// have a row in the map.
    async fn follow_map(&self, _node: &Arc<Node>, _listed: &BTreeSet<TabletId>) -> Result<()> {
        Ok(())
    }

    /// Resumes interrupted changes of tablets. Called periodically.
    fn resume_changes(&self, _node: &Arc<Node>) {}

    /// Whether this node can supply the rows that node `other` needs to be rebuilt.
    fn has_rows_for(&self, other: NodeId, view: &DataSnapshot) -> bool;

    /// Checks the engine's own conditions for a cluster that has converged.
    fn check_converged(&self, nodes: &[Arc<Node>]) -> Result<(), String>;
}

/// Moves Raft groups and their leadership when nodes join, leave or stop.
#[async_trait]
pub(crate) trait Relocation: Send + Sync {
    /// Called with each newer membership, before [`Node::membership`] returns it.
    fn membership_changed(&self, _membership: &Membership, _members: &[Member]) {}

    /// The engine settings that a joining node must share with this node.
    fn settings(&self) -> EngineSettings {
        EngineSettings::default()
    }

    /// The groups that this node leads.
    fn led_groups(&self, node: &Node) -> Vec<Group>;

    /// Starts moving a group's replicas or leadership, unless the group has changed since
    /// `led_groups` reported it.
    async fn relocate(&self, node: &Node, group: &Group, next: Move) -> Result<()>;

    /// Whether this node has a complete copy of its rows, and has applied all transactions up to
    /// the one that wrote its current membership version. This matters only if rows are not
    /// replicated by Raft.
    async fn has_caught_up(&self, _node: &Node) -> bool {
        true
    }

    /// Hands the leadership of all groups to the given nodes, as far as possible.
    async fn hand_over(&self, node: &Node, successors: &[NodeId]);
}
