//! The interface through which SQL reads and writes tablets, and the services built directly on it.
//!
//! [`Tablets`] has one implementation for a cluster, and one in memory for tests.

pub(crate) mod advisory_locks;
pub(crate) mod backoff;
pub(crate) mod catalog_cache;
pub(crate) mod catalog_keys;
pub(crate) mod cluster;
pub mod fragment;
pub(crate) mod lease;
pub(crate) mod row_ids;
pub(crate) mod sequence_service;
pub(crate) mod sequences;
pub(crate) mod serialization;
pub(crate) mod write_counts;

pub use meridian_txn::SYSTEM_TABLET;

pub use crate::error_mapping::ReadError;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use datafusion::arrow::record_batch::RecordBatch;
use futures::future::BoxFuture;
use futures::stream::BoxStream;
use meridian_replication::Uncertainty;
use meridian_replication::net::{Incoming, NetError, Outgoing, ServiceName};
use meridian_storage::{KeyRange, KeyType, NodeId, Order, TabletId};
use meridian_truetime::{Env, Moment, Timestamp, TtInterval};
use meridian_txn::{
    Age, CatalogAccess, CatalogCheck, CatalogVersion, Changes, CommitPath, CommitProtocol,
    CommitReport, LockEpoch, LockMode, LostGroup, Mode, Node, OwnWrites, PlacementChange, ReadAt,
    Readers, ReplicaCheck, Row, Savepoint, ScanRequest, ScanResult, TabletDescriptor, TxnError,
    Visits, Wait, table_range,
};

use self::fragment::{Access, Fragment};

/// The batches of a fragment, and the timestamp that they were read at.
pub struct FragmentRead {
    /// What the leader read at.
    pub at: Timestamp,
    /// Under which locks, if any.
    pub hold: Option<LockEpoch>,
    /// What it took.
    pub visit: Visit,
    /// Dropping it stops the reading.
    pub batches: BoxStream<'static, Result<RecordBatch, ReadError>>,
}

/// What it took to begin reading a tablet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Visit {
    /// The node that served the read.
    pub node: NodeId,
    /// How many requests went to other nodes, one after the other.
    pub round_trips: u32,
    /// The time spent waiting for locks.
    pub lock_wait: Duration,
}

/// A read-write transaction. It locks what it reads until it ends, and buffers its writes at the
/// gateway until it commits.
#[async_trait]
pub trait Transaction: Debug + Send + Sync {
    /// The cluster's transaction behind it. Isolation levels below SERIALIZABLE need one.
    fn in_cluster(&self) -> Option<&meridian_txn::Transaction> {
        None
    }

    /// How old it is; for another attempt.
    fn age(&self) -> Age;

    /// Everything that it has seen was committed up to here.
    fn seen(&self) -> Timestamp;

    /// It was planned under this version of a table's schema.
    ///
    /// # Errors
    /// [`TxnError::SchemaChanged`] if an earlier part of it was planned under another.
    fn planned_under(&self, table: u64, version: u64) -> Result<(), TxnError>;

    /// How many tables it has recorded a schema version for.
    fn planned_tables(&self) -> usize {
        0
    }

    /// Forgets the schema versions of all but so many tables, because the statement that recorded
    /// them has had no effect and is planned again.
    fn forget_plans_after(&self, _: usize) {}

    /// Its commit gives a table this version of the schema: what it writes itself is planned under it.
    fn alters(&self, table: u64, version: u64);

    /// The same, and tablets that hold keys of `range`, which it has locked, refuse older plans from then
    /// on; `u64::MAX` ends the table.
    fn fences(&self, table: u64, version: u64, range: KeyRange);

    /// Locks a range exclusively until the transaction ends.
    async fn lock(&self, range: &KeyRange, wait: Wait) -> Result<(), TxnError>;

    /// Locks a root table against every transaction that relies on its definition.
    async fn lock_to_alter(&self, table: u64, wait: Wait) -> Result<(), TxnError> {
        self.lock(&table_range(table), wait).await
    }

    /// Locks a root table that the transaction drops, except for tablets whose nodes are gone.
    async fn lock_to_drop(&self, table: u64, wait: Wait) -> Result<(), TxnError> {
        self.lock(&table_range(table), wait).await
    }

    /// Makes sure that all that it has read is so still, if several tablets said it.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] when it isn't.
    async fn check_locks(&self) -> Result<(), TxnError>;

    /// How long its commit waits for the locks that it hasn't got yet.
    fn set_wait(&self, wait: Wait);

    /// Its changes so far, except those that were spilled; later ones are not seen there.
    fn changes(&self) -> Arc<Changes>;

    /// All its changes so far; later ones are not seen there.
    fn own_writes(&self) -> OwnWrites {
        self.changes().into()
    }

    /// Moves its changes from memory to disk if they are many. One read may bring back the given
    /// number of bytes.
    ///
    /// # Errors
    /// When the disk fails.
    fn spill(&self, _: usize) -> Result<(), TxnError> {
        Ok(())
    }

    /// About how many bytes its changes take in memory.
    fn size(&self) -> usize;

    /// A place to go back to.
    fn savepoint(&self) -> Savepoint;

    /// Takes back all changes since; its locks stay.
    fn roll_back_to(&self, savepoint: Savepoint);

    /// Undoes all its changes and invalidates its savepoints. Its locks and its read set stay.
    fn discard_writes(&self) {
        self.changes().keys().for_each(|key| self.discard(key.clone()));
    }

    /// A number that grows with each change, and is 0 before the first.
    fn write_count(&self) -> u64 {
        self.size() as u64
    }

    /// Whether its commit checks the schema version of a table.
    fn is_planned(&self, _table: u64) -> bool {
        false
    }

    /// Makes it commit above a timestamp.
    fn commit_after(&self, _at: Timestamp) {}

    /// Makes it commit only under this catalog version, or under a later one that the check accepts.
    fn depend_on_catalog(
        &self,
        _version: CatalogVersion,
        _access: CatalogAccess,
        _check: Arc<dyn CatalogCheck>,
    ) {
    }

    /// Announces a long read of a range; see [`meridian_txn::Transaction::reserve`].
    async fn reserve(&self, _range: &KeyRange) -> Result<(), TxnError> {
        Ok(())
    }

    /// Rows by their keys, its own changes included.
    async fn get(
        &self,
        keys: Vec<Vec<u8>>,
        mode: Mode,
        wait: Wait,
    ) -> Result<Vec<Option<Row>>, TxnError>;

    /// Runs a part of a plan beside the tablet, under locks on its ranges; without its own changes.
    async fn fragment(
        &self,
        tablet: TabletId,
        fragment: Fragment,
        mode: Mode,
        wait: Wait,
    ) -> Result<FragmentRead, ReadError>;

    /// As [`Self::fragment`], in any mode.
    fn fragment_locked(
        &self,
        tablet: TabletId,
        fragment: Fragment,
        mode: LockMode,
        wait: Wait,
    ) -> BoxFuture<'_, Result<FragmentRead, ReadError>> {
        self.fragment(tablet, fragment, mode.into(), wait)
    }

    /// As [`Self::get`], in any mode. The caller may use only the columns that the mode reads.
    fn get_locked(
        &self,
        keys: Vec<Vec<u8>>,
        mode: LockMode,
        wait: Wait,
    ) -> BoxFuture<'_, Result<Vec<Option<Row>>, TxnError>> {
        match self.in_cluster() {
            Some(txn) => Box::pin(txn.get_locked(keys, mode, wait)),
            None => self.get(keys, mode.into(), wait),
        }
    }

    /// Locks one key, and returns the read timestamp and the stored row, without the
    /// transaction's own change. `planned` is the table's id and version. `None` means that the caller
    /// must use [`Self::fragment`].
    async fn row_locked(
        &self,
        _tablet: TabletId,
        _planned: (u64, u64),
        _key: &KeyRange,
        _mode: LockMode,
        _wait: Wait,
    ) -> Result<Option<(Timestamp, Option<Row>)>, ReadError> {
        Ok(None)
    }

    /// Adds a row. If there is one already when it commits, that fails.
    ///
    /// # Errors
    /// [`TxnError::DuplicateKey`] if there is one of its own.
    fn insert(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), TxnError>;

    /// Adds rows, as [`Self::insert`] does.
    ///
    /// # Errors
    /// As for [`Self::insert`].
    fn insert_all(&self, rows: Vec<(Vec<u8>, Vec<u8>)>) -> Result<(), TxnError> {
        rows.into_iter().try_for_each(|(key, value)| self.insert(key, value))
    }

    /// Adds or replaces a row.
    fn put(&self, key: Vec<u8>, value: Vec<u8>);

    /// Removes a row, if it exists.
    fn delete(&self, key: Vec<u8>);

    /// Takes back what it has written there so far.
    fn discard(&self, key: Vec<u8>);

    /// Commits; the commit timestamp, or [`Timestamp::MIN`] if nothing was written.
    async fn commit(&self) -> Result<Timestamp, TxnError>;

    /// After its commit was given up where it stood: keeps it from taking effect, if that is still
    /// possible. False if it may have been committed, or may yet be.
    async fn cancel(&self) -> bool;

    /// What its commit came to.
    fn report(&self) -> CommitReport;

    /// The way that its commit took.
    fn commit_path(&self) -> CommitPath {
        CommitPath::OneTablet
    }

    /// What its requests to tablets have come to since this was last asked.
    fn take_visits(&self) -> Visits;

    /// Ends it without effect.
    fn roll_back(&self);

    /// Declares that the transaction is this one call of a procedure, which a sequenced protocol
    /// may re-execute.
    fn repeats(&self, _: Vec<u8>) {}

    /// The procedure's result, if it was re-executed at the commit.
    fn answer(&self) -> Option<Vec<u8>> {
        None
    }
}

/// The tablets as a gateway reaches them.
#[async_trait]
pub trait Tablets: Debug + Send + Sync {
    /// The node's environment.
    fn env(&self) -> &Env;

    /// The node, if these are the tablets of a cluster.
    fn node(&self) -> Option<&Arc<Node>> {
        None
    }

    /// `TT.now()`.
    fn now(&self) -> TtInterval;

    /// How much a large clock uncertainty adds to the distance between two nodes' clock readings,
    /// and so to one commit wait.
    fn clock_margin(&self) -> Duration {
        Duration::ZERO
    }

    /// Why this node works with none of its peers, if it knows a reason.
    fn isolation(&self) -> Option<String> {
        None
    }

    /// What extends deadlines between nodes, if there is a network.
    fn uncertainty(&self) -> Option<&Uncertainty> {
        None
    }

    /// The timestamp of a strong read of several tablets that begins now: it sees all that was acknowledged before.
    async fn present(&self, protocol: CommitProtocol) -> Result<Timestamp, TxnError> {
        Ok(protocol.present(self.now()))
    }

    /// See [`meridian_txn::Node::catalog_version_at`].
    fn catalog_version_at(&self, _at: Timestamp) -> Option<CatalogVersion> {
        None
    }

    /// See [`meridian_txn::Node::recent_catalog_version`].
    fn recent_catalog_version(&self, _privileges: bool) -> Option<CatalogVersion> {
        None
    }

    /// See [`meridian_txn::Node::catalog_version`].
    async fn catalog_version(&self, _since: Moment) -> Result<CatalogVersion, TxnError> {
        self.renew_catalog_version().await
    }

    /// See [`meridian_txn::Node::renew_catalog_version`].
    async fn renew_catalog_version(&self) -> Result<CatalogVersion, TxnError> {
        let (_, rows) = self
            .get(SYSTEM_TABLET, vec![CatalogVersion::key()], ReadAt::strong(self.now()))
            .await?;
        Ok(CatalogVersion::of(rows.iter().flatten().next()))
    }

    /// See [`meridian_txn::Node::prepare_catalog_change`].
    async fn prepare_catalog_change(&self) -> Result<CatalogVersion, TxnError> {
        self.renew_catalog_version().await
    }

    /// The timestamps at which this gateway reads.
    fn readers(&self) -> &Arc<Readers>;

    /// The tablets that hold the range's keys, in the order of their keys.
    async fn tablets(&self, range: &KeyRange) -> Result<Vec<TabletDescriptor>, TxnError>;

    /// Rows of a range, at the tablet's leader.
    async fn scan(&self, tablet: TabletId, request: ScanRequest) -> Result<ScanResult, TxnError>;

    /// Rows by their keys, at the tablet's leader.
    async fn get(
        &self,
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    ) -> Result<(Timestamp, Vec<Option<Row>>), TxnError>;

    /// Runs a part of a plan beside the tablet.
    async fn fragment(
        &self,
        tablet: TabletId,
        fragment: Fragment,
    ) -> Result<FragmentRead, ReadError>;

    /// The same at the nearest replica that can serve the timestamp ([`Access::Stale`]).
    ///
    /// [`Access::Stale`]: crate::fragment::Access::Stale
    async fn fragment_near(
        &self,
        tablet: TabletId,
        fragment: Fragment,
    ) -> Result<FragmentRead, ReadError>;

    /// Reads one key at its tablet's leader, and returns the read timestamp and the row. `planned` is the
    /// table's id and version. `None` means that the caller must use [`Self::fragment`].
    async fn row(
        &self,
        _tablet: TabletId,
        _planned: (u64, u64),
        _key: &KeyRange,
        _access: Access,
    ) -> Result<Option<(Timestamp, Option<Row>)>, ReadError> {
        Ok(None)
    }

    /// Up to which timestamp the nearest replicas of all of these tablets can serve reads now.
    async fn safe_time_near(&self, tablets: &[TabletId]) -> Result<Timestamp, TxnError>;

    /// Compares the replicas of a range's tablets at a timestamp; one result for each replica.
    async fn compare_replicas(
        &self,
        _: &KeyRange,
        _: Timestamp,
    ) -> Result<Vec<ReplicaCheck>, TxnError> {
        Ok(Vec::new())
    }

    /// Begins a transaction, as old as `age` says if it is another attempt at one that has failed. Its
    /// commit timestamp will lie above `after`.
    fn begin(
        &self,
        age: Option<Age>,
        protocol: CommitProtocol,
        after: Timestamp,
    ) -> Arc<dyn Transaction>;

    /// A tablet id that was never used.
    async fn new_tablet_id(&self) -> Result<TabletId, TxnError>;

    /// A descriptor for a new tablet: where its replicas go is decided here, by the cluster's
    /// default placement with a change made to it.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when the nodes can't satisfy it.
    fn new_tablet(
        &self,
        id: TabletId,
        range: KeyRange,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor, TxnError>;

    /// Makes the first tablet of a new root table, which serves when this returns; its id says the
    /// table's ([`new_table`](meridian_txn::new_table)). It goes away by itself unless a transaction that
    /// has locked its row in the directory makes that a live one.
    async fn plan_tablet(
        &self,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor, TxnError>;

    /// As [`Self::new_tablet_id`], with the lock priority of the transaction that waits for it.
    async fn new_tablet_id_for(&self, _waiter: Option<Age>) -> Result<TabletId, TxnError> {
        self.new_tablet_id().await
    }

    /// As [`Self::new_tablet_id_for`], for an object of the catalog that has no tablet.
    async fn new_object_id(&self, waiter: Option<Age>) -> Result<TabletId, TxnError> {
        self.new_tablet_id_for(waiter).await
    }

    /// As [`Self::plan_tablet`], with the lock priority of the transaction that waits for it.
    async fn plan_tablet_for(
        &self,
        _waiter: Age,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor, TxnError> {
        self.plan_tablet(root_key, change).await
    }

    /// Splits the tablet that holds `key` in front of it; the tablet that begins there.
    async fn split(&self, key: Vec<u8>) -> Result<TabletId, TxnError>;

    /// Merges a tablet with its right neighbour of the same root table; the tablet that is left.
    async fn merge(&self, tablet: TabletId) -> Result<TabletId, TxnError>;

    /// Changes where the replicas of a range's tablets should be, after splitting at its ends.
    async fn place(
        &self,
        range: &KeyRange,
        change: PlacementChange,
    ) -> Result<Vec<TabletId>, TxnError>;

    /// Hands a tablet's leadership to the replica on `node`.
    async fn transfer_leader(&self, tablet: TabletId, node: NodeId) -> Result<(), TxnError>;

    /// Moves a tablet's replica from one node to another.
    async fn move_replica(
        &self,
        tablet: TabletId,
        from: NodeId,
        to: NodeId,
    ) -> Result<(), TxnError>;

    /// Moves all replicas off a node and removes it from the cluster. False if it was removed before.
    async fn decommission(&self, _node: NodeId) -> Result<bool, TxnError> {
        Err(no_nodes())
    }

    /// Cancels a decommissioning. False if there was none.
    async fn recommission(&self, _node: NodeId) -> Result<bool, TxnError> {
        Err(no_nodes())
    }

    /// The Raft groups that have no majority without these nodes. With `applies`, they continue without them.
    async fn recover_quorum(
        &self,
        _lost: &[NodeId],
        _applies: bool,
    ) -> Result<Vec<LostGroup>, TxnError> {
        Err(no_nodes())
    }

    /// The rows that this node's own replicas have in a range. They may be outdated.
    ///
    /// # Errors
    /// When the data cannot be read.
    fn local_rows(&self, _range: &KeyRange) -> Result<Vec<Row>, TxnError> {
        Ok(Vec::new())
    }

    /// The tablet's leader, as far as this node knows.
    fn leader(&self, tablet: &TabletDescriptor) -> NodeId;

    /// The other node that led the tablet when this one last asked it for something.
    fn led_elsewhere(&self, tablet: TabletId) -> Option<NodeId>;

    /// Forgets an unresponsive leader, so that the next request looks for it again.
    fn forget_leader(&self, tablet: TabletId);

    /// Opens a stream to a service of another node.
    ///
    /// # Errors
    /// If it is known at once that there can be none.
    async fn open(
        &self,
        node: NodeId,
        service: ServiceName,
    ) -> Result<(Outgoing, Incoming), NetError>;

    /// Where a node is.
    fn region(&self, node: NodeId) -> Option<String>;

    /// The region of this node.
    fn own_region(&self) -> Option<String> {
        None
    }
}

fn no_nodes() -> TxnError {
    TxnError::Refused { message: "these tablets have no nodes".to_owned(), hint: None }
}
