//! The gateway's side of snapshot reads under hybrid clocks.
//!
//! A write that was acknowledged before a read began can have a higher timestamp than the read, up to a
//! limit. A leader refuses a read that would miss such a version. The statement must then restart at a
//! later snapshot, with the same limit. A transaction can move its snapshot only if what it has read
//! earlier is unchanged.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::try_join_all;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Timestamp, mutants};

use super::Node;
use super::client_session::{ClientSession, UncertainReads};
use super::requests::Request;
use super::routing::ask_leader;
use super::rpc::Effect;
use super::transaction::locking::Locking;
use super::transaction::{Transaction, new_meta};
use crate::api::{
    Columns, LockMode, LockSavepoint, Result, TxnError, TxnLock, TxnMeta, UncertaintyLimit,
};
use crate::sync::lock;

/// A snapshot at which this many ranges were read no longer moves.
const MAX_RANGES: usize = 10_000;

impl UncertainReads {
    /// Gives a session the limit of a snapshot that begins now, if the cluster's snapshots have limits.
    pub fn begin(node: &Node, session: &Arc<ClientSession>, is_repeatable: bool) {
        let Some(limit) = node.engine.reads.uncertain_up_to() else { return };
        session.set_uncertain_reads(Some(Arc::new(Self {
            limit: UncertaintyLimit { began: node.clock().now().latest, limit },
            reader: new_meta(node),
            session: Arc::downgrade(session),
            is_repeatable,
            ranges: Mutex::default(),
            moved_to: Mutex::default(),
        })));
    }

    /// Records a read of ranges at `at`, and returns its request. A transaction that holds locks passes
    /// [its own](Transaction::request_snapshot).
    #[must_use]
    pub fn request(&self, at: Timestamp, ranges: &[KeyRange], own: Option<TxnLock>) -> TxnLock {
        self.record(ranges.iter().cloned());
        // An open cursor continues at the snapshot to which its transaction has moved.
        let at = at.max(*lock(&self.moved_to));
        let request = own.unwrap_or_else(|| snapshot_request(self.reader, at));
        TxnLock { uncertainty: Some(self.limit), snapshot: Some(at), ..request }
    }

    pub(super) fn record(&self, ranges: impl Iterator<Item = KeyRange>) {
        let mut all = lock(&self.ranges);
        let room = MAX_RANGES - all.len();
        all.extend(ranges.take(room));
    }

    /// Turns a leader's refusal into a conflict, and tells the session [where to restart](ClientSession::restart_at).
    #[must_use]
    pub fn read_error(self: &Arc<Self>, error: TxnError) -> TxnError {
        let Some(at) = error.as_uncertain() else { return error };
        if let Some(session) = self.session.upgrade() {
            session.request_restart(self, at);
        }
        TxnError::Conflict
    }

    /// How many ranges were read.
    #[must_use]
    pub fn position(&self) -> usize {
        lock(&self.ranges).len()
    }

    /// Returns whether the reads before `position` have the same results at `from` and at `to`. If so,
    /// it forgets the later ones, which the caller repeats.
    ///
    /// # Errors
    /// When a tablet cannot tell.
    pub async fn refresh(
        &self,
        node: &Node,
        txn: Option<&Transaction>,
        position: usize,
        (from, to): (Timestamp, Timestamp),
    ) -> Result<bool> {
        if position >= MAX_RANGES {
            return Ok(false);
        }
        let earlier: Vec<_> = lock(&self.ranges).iter().take(position).cloned().collect();
        let is_unchanged = mutants::is("restart-without-refresh")
            || are_unchanged(node, txn, earlier, (from, to)).await?;
        if is_unchanged {
            lock(&self.ranges).truncate(position);
            *lock(&self.moved_to) = to;
        }
        Ok(is_unchanged)
    }
}

fn snapshot_request(meta: TxnMeta, at: Timestamp) -> TxnLock {
    TxnLock {
        meta,
        mode: LockMode::NONE,
        savepoint: LockSavepoint::default(),
        is_restorable: false,
        needs_row: false,
        held: None,
        wait: Duration::ZERO,
        snapshot: Some(at),
        uncertainty: None,
    }
}

/// Whether ranges are the same at `from` and at `to`. `txn` is the reader's, if it may hold locks.
pub(crate) async fn are_unchanged(
    node: &Node,
    txn: Option<&Transaction>,
    ranges: Vec<KeyRange>,
    (from, to): (Timestamp, Timestamp),
) -> Result<bool> {
    let mut by_tablet: BTreeMap<TabletId, Vec<KeyRange>> = BTreeMap::new();
    for range in ranges {
        for tablet in node.tablets(&range).await? {
            by_tablet.entry(tablet.id).or_default().push(range.intersect(&tablet.range));
        }
    }
    let checks = by_tablet.into_iter().map(|(tablet, ranges)| async move {
        let own = txn.and_then(|txn| txn.request_snapshot(tablet, to));
        let lock = own.as_ref().map_or_else(|| snapshot_request(new_meta(node), to), Locking::lock);
        let request = Request::Refresh { tablet, lock, ranges, from };
        ask_leader::<bool>(node, tablet, request, Effect::Repeatable).await
    });
    Ok(!try_join_all(checks).await?.contains(&false))
}

/// At a tablet's leader: whether ranges are the same at `from` and at the snapshot of `lock`.
pub(super) async fn is_unchanged(
    node: &Node,
    (tablet, lock): (TabletId, TxnLock),
    ranges: Vec<KeyRange>,
    from: Timestamp,
) -> Result<bool> {
    let read = node.open_locked(tablet, lock, ranges.clone()).await?;
    // This fails if garbage collection may have removed a tombstone.
    node.open_locked(tablet, TxnLock { snapshot: Some(from), ..lock }, ranges.clone()).await?;
    for range in &ranges {
        if Columns::ALL.differ(&read.snapshot, range, from, read.at)? {
            return Ok(false);
        }
    }
    Ok(true)
}
