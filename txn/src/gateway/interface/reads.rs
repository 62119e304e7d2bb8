//! Reads outside of transactions, and the routing of requests.

use std::future::Future;

use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;

use crate::api::{
    LeasedRead, ReadAt, Result, Row, SOON, ScanRequest, ScanResult, TabletRead, TxnError, TxnLock,
};
use crate::gateway::requests::{Request, Stale};
use crate::gateway::routing::{self, ask_leader};
use crate::gateway::rpc::{Effect, ask};
use crate::gateway::{Node, follower_reads};
use crate::waits::Tracker;

impl Node {
    /// Reads rows of a range of one tablet.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn scan(&self, tablet: TabletId, scan: ScanRequest) -> Result<ScanResult> {
        ask_leader(self, tablet, Request::Scan { tablet, scan }, Effect::Repeatable).await
    }

    /// Reads rows of one tablet by key. Returns the read timestamp and one entry for each key,
    /// which is `None` if the row does not exist.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn get(
        &self,
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    ) -> Result<(Timestamp, Vec<Option<Row>>)> {
        ask_leader(self, tablet, Request::Get { tablet, keys, at }, Effect::Repeatable).await
    }

    /// Fails unless this node leads the tablet, the tablet covers `range`, and no leadership
    /// transfer is in progress. Under Calvin, tablets have no leaders and the check always
    /// succeeds.
    ///
    /// # Errors
    /// [`TxnError::NotLeader`], [`TxnError::NoSuchTablet`], [`TxnError::Moved`] or, without a
    /// majority, [`TxnError::Unavailable`].
    pub async fn check_leads(&self, tablet: TabletId, range: &KeyRange) -> Result<()> {
        self.engine.reads.check_leads(self, tablet, range).await
    }

    /// Opens a view of `range` in a tablet that this node leads, for code that runs at the leader,
    /// such as a pushed-down scan.
    ///
    /// # Errors
    /// [`TxnError::NotLeader`] when another node leads it.
    pub async fn open_read(
        &self,
        tablet: TabletId,
        at: ReadAt,
        range: &KeyRange,
    ) -> Result<TabletRead> {
        self.open_ranges(tablet, at, std::slice::from_ref(range)).await
    }

    /// As [`Self::open_read`], for several ranges. It does not wait for writes between them.
    ///
    /// # Errors
    /// As for [`Self::open_read`].
    pub async fn open_ranges(
        &self,
        tablet: TabletId,
        at: ReadAt,
        ranges: &[KeyRange],
    ) -> Result<TabletRead> {
        self.engine.reads.open_read(self, tablet, at, ranges).await
    }

    /// Checks the schema `version` of `table` that a read was planned with. Fails if the local
    /// replica knows that the version is outdated at the read timestamp `at`. Call this after
    /// opening the read's view.
    ///
    /// # Errors
    /// [`TxnError::SchemaChanged`].
    pub fn check_schema(
        &self,
        tablet: TabletId,
        (table, version): (u64, u64),
        at: Timestamp,
    ) -> Result<()> {
        self.engine.reads.check_schema(self, tablet, (table, version), at)
    }

    /// Locks ranges in a tablet that this node leads, and opens a view of their committed rows.
    /// Calvin takes no locks here, and only opens the view, at the transaction's snapshot
    /// timestamp.
    ///
    /// # Errors
    /// [`TxnError::Locked`] if the wait for the locks times out.
    pub async fn open_locked(
        &self,
        tablet: TabletId,
        lock: TxnLock,
        ranges: Vec<KeyRange>,
    ) -> Result<TabletRead> {
        self.engine.reads.open_locked(self, tablet, lock, ranges).await
    }

    /// Opens a view of `range` at a past timestamp, from this node's replica. The replica need not
    /// be the leader.
    ///
    /// # Errors
    /// [`TxnError::TooFresh`] above the replica's safe time, and [`TxnError::TooOld`] below its
    /// garbage collection horizon.
    pub async fn open_stale(
        &self,
        tablet: TabletId,
        at: Timestamp,
        range: &KeyRange,
    ) -> Result<TabletRead> {
        // Refuse a timestamp that is too far in the future. Under Calvin, a fast clock may have
        // produced commit timestamps ahead of the real time, and those commits must be readable. So
        // measure from the later of the clock and `executed`, the timestamp up to which this node
        // has executed transactions.
        let executed = self.engine.concurrency.snapshot().unwrap_or(Timestamp::MIN);
        if at.since(self.clock().now().latest.max(executed)) > SOON + self.uncertainty().margin() {
            return Err(TxnError::in_the_future());
        }
        self.engine.reads.open_stale(self, tablet, at, range).await
    }

    /// Opens a view of `range` from this node's replica of a global table (one with a replica in
    /// every region). The read takes no locks. It relies on a read lease: a period during which the
    /// tablet is not written.
    ///
    /// # Errors
    /// [`TxnError::TooFresh`] when the replica has no read lease that covers `at`.
    pub fn open_leased(
        &self,
        tablet: TabletId,
        at: ReadAt,
        range: &KeyRange,
    ) -> Result<LeasedRead> {
        self.engine.reads.open_leased(self, tablet, at, range)
    }

    /// The safe time of this node's replica of a tablet; `None` without a replica.
    #[must_use]
    pub fn safe_time(&self, tablet: TabletId) -> Option<Timestamp> {
        self.engine.reads.safe_time(self, tablet)
    }

    /// Reads rows by key at the past timestamp `at`, from the nearest replica whose safe time has
    /// reached `at`. A missing row is `None`.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn get_stale(
        &self,
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: Timestamp,
    ) -> Result<Vec<Option<Row>>> {
        let request = Request::Stale(Stale::Get { tablet, keys, at });
        let attempt = |node| ask(self, node, tablet, request.clone(), Effect::Repeatable);
        self.at_nearest(tablet, attempt).await
    }

    /// Scans a range of one tablet. A [`ReadAt::Exact`] scan goes to the nearest replica whose safe
    /// time has reached the scan's timestamp. Any other scan goes to the leader.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn scan_stale(&self, tablet: TabletId, scan: ScanRequest) -> Result<ScanResult> {
        let ReadAt::Exact(_) = scan.at else { return self.scan(tablet, scan).await };
        let request = Request::Stale(Stale::Scan { tablet, scan });
        let attempt = |node| ask(self, node, tablet, request.clone(), Effect::Repeatable);
        self.at_nearest(tablet, attempt).await
    }

    /// Calls `attempt` for each replica of a tablet, nearest first, until one succeeds, and finally
    /// falls back to [`Node::at_leader`]. It moves to the next replica after `TxnError::Damaged`, after
    /// `TxnError::Moved` from a replica that lags behind the tablet map, and after the errors that
    /// `at_leader` retries. It stops at any other error.
    ///
    /// # Errors
    /// The last attempt's error.
    pub async fn at_nearest<T, F, A>(&self, tablet: TabletId, attempt: A) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send,
        A: FnMut(NodeId) -> F + Send,
    {
        follower_reads::at_nearest(self, tablet, attempt).await
    }

    /// Awaits a read from a [read lease holder](Self::lease_holder). Returns `None` if the read
    /// fails, and the caller must then read from the leader. If the failure took long, the gateway
    /// prefers other replicas for a while.
    pub async fn at_lease_holder<T>(
        &self,
        holder: NodeId,
        attempt: impl Future<Output = Result<T>>,
    ) -> Option<T> {
        follower_reads::at_lease_holder(self, holder, attempt).await
    }

    /// The replica to ask for a read under a read lease: the nearest one. `None` unless the tablet
    /// belongs to a global table (one with a replica in every region).
    #[must_use]
    pub fn lease_holder(&self, tablet: TabletId) -> Option<NodeId> {
        follower_reads::lease_holder(self, tablet)
    }

    /// The highest timestamp at which the nearest replicas of all of these tablets can serve reads
    /// now.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn safe_time_near(&self, tablets: &[TabletId]) -> Result<Timestamp> {
        follower_reads::safe_time_near(self, tablets).await
    }

    /// Calls `attempt` for a tablet's leader, searching for the leader for up to several election
    /// timeouts. It tries again after [`TxnError::NotLeader`], [`TxnError::TooFresh`],
    /// [`TxnError::Unavailable`], [`TxnError::Storage`] and [`TxnError::NoSuchTablet`], which all
    /// mean that the request is safe to repeat.
    ///
    /// Under Calvin, tablets have no leaders, so this calls `attempt` for each node that stores the
    /// tablet until one succeeds. In that case it retries different errors, including
    /// `TxnError::Unknown` (see `routing::at_copies`).
    ///
    /// # Errors
    /// The attempt's last error.
    pub async fn at_leader<T, F, A>(&self, tablet: TabletId, attempt: A) -> Result<T>
    where
        F: Future<Output = Result<T>> + Send,
        A: FnMut(NodeId) -> F + Send,
    {
        self.usage.count_request(tablet, crate::waits::origin().unwrap_or(self.id()));
        routing::at_leader(self, tablet, attempt).await
    }

    /// Starts the [latency accounting](crate::waits) for a request that has just arrived from
    /// another node.
    #[must_use]
    pub fn track_request(&self, from: NodeId) -> Tracker {
        Tracker::of_request(self.env(), from, self.roster.is_remote(from))
    }
}
