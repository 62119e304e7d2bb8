//! Reads outside of transactions, and the routing of requests.

use std::future::Future;

use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;

use crate::api::{
    CommitProtocol, LeasedRead, ReadAt, Row, SOON, ScanRequest, ScanResult, TabletRead, TxnError,
    TxnLock,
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
    pub async fn scan(&self, tablet: TabletId, scan: ScanRequest) -> Result<ScanResult, TxnError> {
        ask_leader(self, tablet, Request::Scan { tablet, scan }, Effect::Repeatable).await
    }

    /// Reads rows of one tablet by their keys; `None` for those that don't exist.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn get(
        &self,
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    ) -> Result<(Timestamp, Vec<Option<Row>>), TxnError> {
        ask_leader(self, tablet, Request::Get { tablet, keys, at }, Effect::Repeatable).await
    }

    /// When a strong read may read that begins now: all that was acknowledged before is seen then.
    ///
    /// # Errors
    /// When the engine has to ask other nodes, and cannot reach them.
    pub async fn present(&self, protocol: CommitProtocol) -> Result<Timestamp, TxnError> {
        self.engine.reads.present(self, protocol).await
    }

    /// Refuses unless this node leads a tablet that has these keys, and is about to go on with it.
    ///
    /// # Errors
    /// [`TxnError::NotLeader`], [`TxnError::NoSuchTablet`], [`TxnError::Moved`] or, without a majority,
    /// [`TxnError::Unavailable`].
    pub async fn check_leads(&self, tablet: TabletId, range: &KeyRange) -> Result<(), TxnError> {
        self.engine.reads.check_leads(self, tablet, range).await
    }

    /// A view of `range` of a tablet that this node leads, for services that run beside it.
    ///
    /// # Errors
    /// [`TxnError::NotLeader`] when another node leads it.
    pub async fn open_read(
        &self,
        tablet: TabletId,
        at: ReadAt,
        range: &KeyRange,
    ) -> Result<TabletRead, TxnError> {
        self.engine.reads.open_read(self, tablet, at, range).await
    }

    /// Refuses to have read as of `at` what was planned under an older version of a table's schema than this
    /// node's replica of a tablet knows of then. To be asked after the view was opened.
    ///
    /// # Errors
    /// [`TxnError::SchemaChanged`].
    pub fn check_schema(
        &self,
        tablet: TabletId,
        (table, version): (u64, u64),
        at: Timestamp,
    ) -> Result<(), TxnError> {
        self.engine.reads.check_schema(self, tablet, (table, version), at)
    }

    /// A view of what is committed in these ranges of a tablet that this node leads, under locks.
    ///
    /// # Errors
    /// [`TxnError::Locked`] when another transaction has them for too long.
    pub async fn open_locked(
        &self,
        tablet: TabletId,
        lock: TxnLock,
        ranges: Vec<KeyRange>,
    ) -> Result<TabletRead, TxnError> {
        self.engine.reads.open_locked(self, tablet, lock, ranges).await
    }

    /// A view of `range` of a tablet at a timestamp in the past, from this node's replica, whether it
    /// leads or not: for services that run beside it.
    ///
    /// # Errors
    /// [`TxnError::TooFresh`] when the replica doesn't have everything up to that timestamp yet;
    /// [`TxnError::TooOld`] when it may have something no more.
    pub async fn open_stale(
        &self,
        tablet: TabletId,
        at: Timestamp,
        range: &KeyRange,
    ) -> Result<TabletRead, TxnError> {
        // After a wrong clock, the executed epochs can be ahead of the present.
        let executed = self.engine.concurrency.snapshot().unwrap_or(Timestamp::MIN);
        if at.since(self.clock().now().latest.max(executed)) > SOON + self.uncertainty().margin() {
            return Err(TxnError::in_the_future());
        }
        self.engine.reads.open_stale(self, tablet, at, range).await
    }

    /// A view of `range` of a global tablet from this node's replica, without locks.
    ///
    /// # Errors
    /// [`TxnError::TooFresh`] when the replica has no read lease that covers `at`.
    pub fn open_leased(
        &self,
        tablet: TabletId,
        at: ReadAt,
        range: &KeyRange,
    ) -> Result<LeasedRead, TxnError> {
        self.engine.reads.open_leased(self, tablet, at, range)
    }

    /// Up to which timestamp this node's replica of a tablet serves reads by itself; `None` if there
    /// is no replica here.
    #[must_use]
    pub fn safe_time(&self, tablet: TabletId) -> Option<Timestamp> {
        self.engine.reads.safe_time(self, tablet)
    }

    /// Reads rows of one tablet by their keys, as they were at a timestamp; `None` for those that
    /// didn't exist. The nearest replica that can answers.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn get_stale(
        &self,
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: Timestamp,
    ) -> Result<Vec<Option<Row>>, TxnError> {
        let request = Request::Stale(Stale::Get { tablet, keys, at });
        let attempt = |node| ask(self, node, tablet, request.clone(), Effect::Repeatable);
        self.at_nearest(tablet, attempt).await
    }

    /// Reads rows of a range of one tablet; as they were at `scan.at`, if that is
    /// [`ReadAt::Exact`], at the nearest replica that can.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn scan_stale(
        &self,
        tablet: TabletId,
        scan: ScanRequest,
    ) -> Result<ScanResult, TxnError> {
        let ReadAt::Exact(_) = scan.at else { return self.scan(tablet, scan).await };
        let request = Request::Stale(Stale::Scan { tablet, scan });
        let attempt = |node| ask(self, node, tablet, request.clone(), Effect::Repeatable);
        self.at_nearest(tablet, attempt).await
    }

    /// Makes `attempt` at replicas of a tablet, those that vote and those that don't, the nearest
    /// first, until one succeeds; in the end where [`Node::at_leader`] finds its leader.
    /// [`TxnError::TooFresh`] and what `at_leader` takes for "elsewhere" send it on; any other error
    /// ends it.
    ///
    /// # Errors
    /// The last attempt's error.
    pub async fn at_nearest<T, F, A>(&self, tablet: TabletId, attempt: A) -> Result<T, TxnError>
    where
        F: Future<Output = Result<T, TxnError>> + Send,
        A: FnMut(NodeId) -> F + Send,
    {
        follower_reads::at_nearest(self, tablet, attempt).await
    }

    /// Asks a [lease holder](Self::lease_holder). Returns `None` if it fails, so that the leader has to
    /// be asked. One that is slow to fail is avoided for a while.
    pub async fn at_lease_holder<T>(
        &self,
        holder: NodeId,
        attempt: impl Future<Output = Result<T, TxnError>>,
    ) -> Option<T> {
        follower_reads::at_lease_holder(self, holder, attempt).await
    }

    /// The nearest replica of a tablet, if that belongs to a global table.
    #[must_use]
    pub fn lease_holder(&self, tablet: TabletId) -> Option<NodeId> {
        follower_reads::lease_holder(self, tablet)
    }

    /// The highest timestamp at which the nearest replicas of all of these tablets can serve reads
    /// now.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn safe_time_near(&self, tablets: &[TabletId]) -> Result<Timestamp, TxnError> {
        follower_reads::safe_time_near(self, tablets).await
    }

    /// Finds the leader of a tablet and makes `attempt` there. What certainly wasn't done
    /// ([`TxnError::NotLeader`], [`TxnError::TooFresh`], [`TxnError::Unavailable`],
    /// [`TxnError::Storage`], a replica that isn't there) is attempted again elsewhere, for several elections; any other error ends it.
    ///
    /// # Errors
    /// The attempt's last error.
    pub async fn at_leader<T, F, A>(&self, tablet: TabletId, attempt: A) -> Result<T, TxnError>
    where
        F: Future<Output = Result<T, TxnError>> + Send,
        A: FnMut(NodeId) -> F + Send,
    {
        routing::at_leader(self, tablet, attempt).await
    }

    /// A tracker for the waits of another node's request, which has just arrived.
    #[must_use]
    pub fn track_request(&self, from: NodeId) -> Tracker {
        Tracker::of_request(self.env(), self.roster.is_remote(from))
    }
}
