//! Implements the gateway's engine traits for Spanner: reads, concurrency control, commits and
//! maintenance. Splits, merges and moves are in [`super::layout`].

use std::collections::BTreeSet;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_replication::{ReplicaStatus, TabletDescriptor};
use meridian_storage::{DataSnapshot, KeyRange, NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};
use meridian_truetime_macros::async_impl;

use super::optimistic::ReadCheck;
use super::reconfiguration::reconfigure;
use super::requests::Request;
use super::tablet::{Tablet, reads};
use super::timestamp_policy::policies::Policies;
use super::{commit, leased_reads, reconcile, relock};
use crate::api::{
    Age, ClockStamp, CommitProtocol, Committed, ConflictCause, LeasedRead, LockMode, LockSavepoint,
    OnePhaseTxn, OwnWrites, ReadAt, Result, TabletLock, TabletRead, TabletStatus, TxnError,
    TxnLock, WriteRequest,
};
use crate::failpoints;
use crate::gateway::Node;
use crate::gateway::engine::{
    AtomicCommit, ConcurrencyControl, LoadTarget, Maintenance, Reads, Route,
};
use crate::gateway::retry::{RETRY_TIMEOUT, Retry};
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::{Effect, RESPONSE_TIMEOUT};
use crate::gateway::transaction::state::{GrantedLocks, Wait};
use crate::gateway::transaction::{Transaction, locking, new_meta};
use crate::tablets::map::SYSTEM_TABLET;

/// The most locks that `Maintenance::locks` lists for one node.
const MAX_LOCKS: usize = 10_000;

pub(super) struct TabletReads(pub(super) Arc<Policies>);

#[async_impl]
impl Reads for TabletReads {
    fn route(&self, _: TabletId) -> Route {
        Route::Leader
    }

    fn map_read(&self, node: &Node) -> ReadAt {
        ReadAt::strong(node.clock().now())
    }

    async fn snapshot(&self, node: &Node, protocol: CommitProtocol) -> Result<Timestamp> {
        if !mutants::is("read-skips-oracle") {
            self.0.of(protocol).synchronize(node).await?;
        }
        Ok(self.now(node, protocol))
    }

    fn now(&self, _: &Node, protocol: CommitProtocol) -> Timestamp {
        self.0.of(protocol).now()
    }

    async fn await_past(&self, at: Timestamp) {
        self.0.await_past(at).await;
    }

    fn uncertain_up_to(&self) -> Option<Timestamp> {
        self.0.uncertain_up_to()
    }

    fn stamp(&self) -> ClockStamp {
        self.0.other.stamp()
    }

    fn observe(&self, stamp: ClockStamp) {
        self.0.other.observe(stamp);
    }

    async fn check_leads(&self, node: &Node, tablet: TabletId, range: &KeyRange) -> Result<()> {
        let tablet = node.tablet(tablet)?;
        tablet.stable_leader().await?;
        tablet.machine().check_present(range)
    }

    async fn open_read(
        &self,
        node: &Node,
        tablet: TabletId,
        at: ReadAt,
        ranges: &[KeyRange],
    ) -> Result<TabletRead> {
        reads::snapshot(&node.tablet(tablet)?, at, ranges, None).await
    }

    async fn open_locked(
        &self,
        node: &Node,
        tablet: TabletId,
        lock: TxnLock,
        ranges: Vec<KeyRange>,
    ) -> Result<TabletRead> {
        let tablet = node.tablet(tablet)?;
        match lock.snapshot {
            Some(at) => reads::snapshot(&tablet, ReadAt::Exact(at), &ranges, Some(lock)).await,
            None => reads::locked(&tablet, lock, ranges).await,
        }
    }

    async fn open_stale(
        &self,
        node: &Node,
        tablet: TabletId,
        at: Timestamp,
        range: &KeyRange,
    ) -> Result<TabletRead> {
        let tablet = node.tablet(tablet)?;
        let safe = node.spanner().safe_time.of(&tablet);
        if at > safe && tablet.replica().leader_term().is_some() {
            // Above the closed timestamp, the leader can still serve an ordinary snapshot read.
            return reads::snapshot(&tablet, ReadAt::Exact(at), std::slice::from_ref(range), None)
                .await;
        }
        node.env().note(failpoints::STALE);
        reads::closed(&tablet.context, at, range, safe).await
    }

    fn open_leased(
        &self,
        node: &Node,
        tablet: TabletId,
        at: ReadAt,
        range: &KeyRange,
    ) -> Result<LeasedRead> {
        let tablet = node.tablet(tablet)?;
        reads::leased(&tablet.context, at, range, node.spanner().safe_time.of(&tablet))
    }

    fn check_schema(
        &self,
        node: &Node,
        tablet: TabletId,
        planned: (u64, u64),
        at: Timestamp,
    ) -> Result<()> {
        node.tablet(tablet)?.machine().check_schema(planned.0, planned.1, at)
    }

    fn safe_time(&self, node: &Node, tablet: TabletId) -> Option<Timestamp> {
        Some(node.spanner().safe_time.in_the_past(node, &node.tablet(tablet).ok()?))
    }

    fn fresh_safe_time(&self, node: &Node, tablet: TabletId) -> Result<Timestamp> {
        let tablet = node.tablet(tablet)?;
        let closed = reads::close_timestamp(&tablet, node.clock().now().earliest.prev());
        let closed = closed.map_or(Timestamp::MIN, |(_, closed)| closed.at);
        let safe = node.spanner().safe_time.in_the_past(node, &tablet).max(closed);
        if safe > Timestamp::MIN {
            return Ok(safe);
        }
        let leader = tablet.replica().probable_leader();
        Err(TxnError::TooFresh { tablet: tablet.id(), safe, leader })
    }
}

pub(super) struct TwoPhaseLocking;

#[async_impl]
impl ConcurrencyControl for TwoPhaseLocking {
    fn snapshot(&self) -> Option<Timestamp> {
        None
    }

    fn is_remote(&self, _: TabletId) -> bool {
        false
    }

    async fn check_reads(&self, txn: &Transaction) -> Result<()> {
        leased_reads::secure(txn, false).await?;
        let held = txn.held.granted();
        if held.len() < 2 {
            return Ok(());
        }
        let asks = held.into_keys().map(|tablet| locking::check_locks_in(txn, tablet));
        match join_all(asks).await.into_iter().find_map(Result::err) {
            Some(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }) => Err(TxnError::Conflict),
            Some(error) => Err(error),
            None => Ok(()),
        }
    }

    async fn relock(&self, txn: &Transaction, locks: Vec<GrantedLocks>) -> Result<()> {
        relock::restore(txn, locks).await
    }

    fn unlock(&self, txn: &Transaction, savepoints: Range<LockSavepoint>, keeps_reads: bool) {
        for tablet in txn.held.requested() {
            let savepoints = savepoints.clone();
            let request = Request::Unlock { tablet, txn: txn.id(), savepoints, keeps_reads };
            commit::rpc::send_detached(&txn.node, tablet, request);
        }
    }

    fn release(&self, txn: &Transaction) {
        commit::rpc::release_locks(txn, txn.held.requested());
    }
}

fn without_cause(error: TxnError) -> TxnError {
    ConflictCause::of(&error).map_or(error, |_| TxnError::Conflict)
}

pub(super) struct TabletCommit;

#[async_impl]
impl AtomicCommit for TabletCommit {
    async fn write(
        &self,
        node: &Node,
        mut request: WriteRequest,
        waiter: Option<Age>,
    ) -> Result<Timestamp> {
        let tablet = request.tablet;
        // Make this write older than the transaction that waits for it. Wound-wait is free of
        // deadlocks only if no transaction waits for a younger one.
        let age = waiter.map(|it| Age { began: it.began.prev(), ..it });
        let txn = node.this()?.begin(age, CommitProtocol::default(), Timestamp::MIN);
        let _in_flight = txn.lock_request(tablet, LockMode::EXCLUSIVE, Wait::Forever);
        let (meta, held, wait) = (txn.meta, None, RESPONSE_TIMEOUT);
        request.txn =
            Some(OnePhaseTxn { stamp: meta, held, protocol: CommitProtocol::default(), wait });
        let deadline = Retry::new(node, RETRY_TIMEOUT).deadline();
        loop {
            let request = Request::Write(request.clone(), Timestamp::MAX, ReadCheck::default());
            let written: Result<Committed, _> =
                ask_leader(node, tablet, request, Effect::Once).await;
            match written {
                Err(TxnError::Locked) if node.env().moment() < deadline => {}
                outcome => return outcome.map(|committed| committed.at).map_err(without_cause),
            }
        }
    }

    async fn try_write(&self, node: &Node, request: WriteRequest) -> Result<Timestamp> {
        let (meta, held, wait) = (new_meta(node), None, Duration::ZERO);
        let txn =
            Some(OnePhaseTxn { stamp: meta, held, protocol: CommitProtocol::default(), wait });
        let tablet = request.tablet;
        let request =
            Request::Write(WriteRequest { txn, ..request }, Timestamp::MAX, ReadCheck::default());
        let written: Committed =
            ask_leader(node, tablet, request, Effect::Once).await.map_err(without_cause)?;
        Ok(written.at)
    }

    fn streams_writes(&self) -> bool {
        true
    }

    fn on_spill(&self, txn: &Transaction) {
        commit::staged::early::send(txn);
    }

    async fn load(
        &self,
        node: &Node,
        target: LoadTarget,
        rows: Vec<(Vec<u8>, Vec<u8>)>,
    ) -> Result<()> {
        commit::direct_load::gateway::send(node, target, rows).await
    }

    async fn commit(&self, txn: &Transaction, writes: OwnWrites, size: usize) -> Result<Committed> {
        commit::gateway::commit(txn, writes, size).await
    }

    async fn cancel(&self, txn: &Transaction) -> bool {
        commit::gateway::cancel(txn).await
    }
}

pub(super) struct TabletMaintenance;

#[async_impl]
impl Maintenance for TabletMaintenance {
    async fn claim_leadership(&self, node: &Node) {
        for tablet in node.open_tablets().values() {
            if tablet.descriptor().preferred_leader == node.id() {
                tablet.replica().campaign().await;
            }
        }
    }

    fn stop(&self, node: &Node) {
        node.spanner().replicas.clear();
    }

    fn replicas(&self, node: &Node) -> Result<Vec<TabletStatus>> {
        let tablets = node.open_tablets();
        let descriptors: Vec<_> = tablets.values().map(Tablet::descriptor).collect();
        let ranges = descriptors.iter().map(|descriptor| &descriptor.range);
        let sizes = node.storage.data.snapshot()?.estimated_sizes(ranges)?;
        let mut found = Vec::new();
        for ((tablet, descriptor), size_bytes) in tablets.values().zip(descriptors).zip(sizes) {
            let last_write = tablet.machine().last_write();
            let ReplicaStatus { leader, term, last_index, applied_index, .. } =
                tablet.replica().status();
            found.push(TabletStatus {
                descriptor,
                node: node.id(),
                leader: leader.filter(|it| *it != node.id() || !tablet.replica().is_isolated()),
                term,
                last_index,
                applied_index,
                last_write,
                size_bytes,
                requests_per_second: tablet.meter().stats().map(|stats| stats.rate),
            });
        }
        Ok(found)
    }

    fn locks(&self, node: &Node) -> Vec<TabletLock> {
        let tablets = node.open_tablets();
        let locks = tablets.values().flat_map(|tablet| {
            let of = tablet.id();
            tablet.locks().into_iter().map(move |lock| TabletLock { tablet: of, lock })
        });
        locks.take(MAX_LOCKS).collect()
    }

    fn groups(&self) -> Option<Vec<TabletDescriptor>> {
        None
    }

    fn group(&self, node: &Node, id: TabletId) -> Option<TabletDescriptor> {
        node.tablet(id).ok().map(|tablet| tablet.descriptor())
    }

    fn leads_map(&self, node: &Node) -> bool {
        node.tablet(SYSTEM_TABLET).is_ok_and(|system| system.replica().leader_term().is_some())
    }

    async fn follow_map(&self, node: &Arc<Node>, listed: &BTreeSet<TabletId>) -> Result<()> {
        reconcile::follow_map(node, listed).await
    }

    fn resume_changes(&self, node: &Arc<Node>) {
        for tablet in node.open_tablets().values() {
            reconfigure(node, tablet);
        }
    }

    fn has_rows_for(&self, _: NodeId, _: &DataSnapshot) -> bool {
        true
    }

    fn check_converged(&self, nodes: &[Arc<Node>]) -> Result<(), String> {
        for node in nodes {
            let tablets = node.open_tablets();
            if let Some(tablet) = tablets.values().find(|it| !it.machine().staged().is_empty()) {
                return Err(format!("{} has staged writes", tablet.id()));
            }
            let orphan = node.spanner().replicas.find_orphan(node);
            if let Some(orphan) = orphan.map_err(|error| error.to_string())? {
                return Err(format!("{} stores {orphan} without an open replica", node.id()));
            }
        }
        Ok(())
    }
}
