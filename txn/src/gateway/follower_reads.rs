//! Follower reads: a read of the past goes to the nearest replica whose safe time has reached it.

use std::cmp::Reverse;
use std::collections::BTreeMap;
use std::future::Future;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use futures::future::try_join_all;
use meridian_replication::TabletDescriptor;
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{Moment, Timestamp};

use super::Node;
use super::engine::Route;
use super::reads::{Request, Stale};
use super::rpc::Effect;
use crate::api::{LeasedRead, ReadAt, Row, SOON, ScanRequest, ScanResult, TabletRead, TxnError};
use crate::tablets::map::DirectoryRow;

/// A node that takes longer to say that it can't is asked last for a while.
const SILENT: Duration = Duration::from_secs(1);
const AVOIDED: Duration = Duration::from_secs(10);

/// Nodes that were asked in vain, until when they are asked last.
#[derive(Debug, Default)]
pub(crate) struct Silent(Mutex<BTreeMap<NodeId, Moment>>);

impl Silent {
    pub(crate) fn note(&self, node: NodeId, until: Moment) {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).insert(node, until);
    }

    pub(crate) fn is_silent(&self, node: NodeId, now: Moment) -> bool {
        let silent = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        silent.get(&node).is_some_and(|until| *until > now)
    }
}

impl Node {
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
        let executed = self.engine().snapshot().unwrap_or(Timestamp::MIN);
        if at.since(self.clock().now().latest.max(executed)) > SOON + self.uncertainty().margin() {
            return Err(TxnError::in_the_future());
        }
        self.engine().open_stale(self, tablet, at, range).await
    }

    /// The nearest replica of a tablet, if that belongs to a global table.
    #[must_use]
    pub fn lease_holder(&self, tablet: TabletId) -> Option<NodeId> {
        let all = self.tablet_map().all();
        let descriptor = all.iter().find(|it| it.id == tablet && it.placement.is_global())?;
        self.nearest(descriptor).first().copied()
    }

    /// Asks a [lease holder](Self::lease_holder). Returns `None` if it fails, so that the leader has to
    /// be asked. One that is slow to fail is avoided for a while.
    pub async fn at_lease_holder<T>(
        &self,
        holder: NodeId,
        attempt: impl Future<Output = Result<T, TxnError>>,
    ) -> Option<T> {
        let began = self.env().moment();
        let answer = attempt.await.ok();
        let now = self.env().moment();
        if answer.is_none() && holder != self.id() && now.since(began) > SILENT {
            self.silent().note(holder, now.plus(AVOIDED));
        }
        answer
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
        self.engine().open_leased(self, tablet, at, range)
    }

    /// Up to which timestamp this node's replica of a tablet serves reads by itself; `None` if there
    /// is no replica here.
    #[must_use]
    pub fn safe_time(&self, tablet: TabletId) -> Option<Timestamp> {
        self.engine().safe_time(self, tablet)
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
        let attempt = |node| self.ask(node, tablet, request.clone(), Effect::Repeatable);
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
        let attempt = |node| self.ask(node, tablet, request.clone(), Effect::Repeatable);
        self.at_nearest(tablet, attempt).await
    }

    /// The highest timestamp at which the nearest replicas of all of these tablets can serve reads
    /// now.
    ///
    /// # Errors
    /// [`TxnError`].
    pub async fn safe_time_near(&self, tablets: &[TabletId]) -> Result<Timestamp, TxnError> {
        let safe = tablets.iter().map(|tablet| {
            let request = Request::Stale(Stale::SafeTime { tablet: *tablet });
            let ask = move |node| self.ask(node, *tablet, request.clone(), Effect::Repeatable);
            self.at_nearest(*tablet, ask)
        });
        let safe: Vec<Timestamp> = try_join_all(safe).await?;
        Ok(safe.into_iter().min().unwrap_or_else(|| self.clock().now().earliest.prev()))
    }

    /// Makes `attempt` at replicas of a tablet, those that vote and those that don't, the nearest
    /// first, until one succeeds; in the end where [`Node::at_leader`] finds its leader.
    /// [`TxnError::TooFresh`] and what `at_leader` takes for "elsewhere" send it on; any other error
    /// ends it.
    ///
    /// # Errors
    /// The last attempt's error.
    pub async fn at_nearest<T, F, A>(&self, tablet: TabletId, mut attempt: A) -> Result<T, TxnError>
    where
        F: Future<Output = Result<T, TxnError>> + Send,
        A: FnMut(NodeId) -> F + Send,
    {
        if !matches!(self.engine().route(tablet), Route::Leader) {
            return self.at_leader(tablet, attempt).await;
        }
        for node in self.nearest(&self.replicas_of(tablet).await?) {
            let began = self.env().moment();
            match attempt(node).await {
                Ok(done) => return Ok(done),
                Err(TxnError::Moved { tablet, known }) => {
                    self.tablet_map().learn(known.iter().cloned().map(DirectoryRow::Live));
                    return Err(TxnError::Moved { tablet, known });
                }
                Err(
                    TxnError::TooFresh { .. }
                    | TxnError::NotLeader { .. }
                    | TxnError::Unavailable { .. }
                    | TxnError::Storage(_)
                    | TxnError::Damaged(_)
                    | TxnError::NoSuchTablet { .. },
                ) => {}
                Err(error) => return Err(error),
            }
            let now = self.env().moment();
            if node != self.id() && now.since(began) > SILENT {
                self.silent().note(node, now.plus(AVOIDED));
            }
        }
        self.at_leader(tablet, attempt).await
    }

    /// A tablet's replicas, the nearest first.
    fn nearest(&self, descriptor: &TabletDescriptor) -> Vec<NodeId> {
        let now = self.env().moment();
        let mut replicas: Vec<NodeId> = descriptor.replicas().collect();
        replicas.sort_by_key(|node| {
            let distance = self.distance(*node).unwrap_or(Duration::MAX);
            (self.silent().is_silent(*node, now), Reverse(*node == self.id()), distance, *node)
        });
        replicas
    }
}
