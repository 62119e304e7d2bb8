//! Drives the [timestamp allocator](crate::spanner::timestamps), and wakes the requests that wait for
//! writes to become visible.

use std::collections::BTreeMap;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard};

use futures::future::select;
use meridian_replication::raft::SharedReservation;
use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;
use tokio::sync::watch;

use super::read_leases::ReadLeases;
use crate::api::{Result, TxnId};
use crate::spanner::commit::two_phase::messages::Writes;
use crate::spanner::tablet::context::TabletContext;
use crate::spanner::timestamps::TabletTimestamps;
use crate::sync::lock;
use crate::waits::{Cause, Span};

/// A leader's timestamp allocator, pending writes and read leases.
#[derive(Debug)]
pub(crate) struct Timestamps {
    context: Arc<TabletContext>,
    term: u64,
    /// The timestamp of the last write of earlier leaders.
    pub(crate) inherited: Timestamp,
    pub(crate) read_leases: ReadLeases,
    allocator: Mutex<Allocator>,
    /// The writes that have a commit timestamp and are not visible yet.
    pending: Mutex<BTreeMap<Timestamp, (TxnId, Writes)>>,
    changed: watch::Sender<()>,
}

#[derive(Debug)]
struct Allocator {
    timestamps: TabletTimestamps,
    /// The reservation through which the node closes timestamps while the tablet is idle.
    shared: Option<Arc<SharedReservation>>,
}

/// The locked allocator.
pub(crate) struct AllocatorGuard<'t>(MutexGuard<'t, Allocator>);

impl Deref for AllocatorGuard<'_> {
    type Target = TabletTimestamps;

    fn deref(&self) -> &TabletTimestamps {
        &self.0.timestamps
    }
}

impl DerefMut for AllocatorGuard<'_> {
    fn deref_mut(&mut self) -> &mut TabletTimestamps {
        &mut self.0.timestamps
    }
}

impl Timestamps {
    /// `prior_max` is the highest timestamp that earlier leaders may have used.
    pub(super) fn new(context: Arc<TabletContext>, term: u64, prior_max: Timestamp) -> Self {
        let inherited = context.machine.last_write();
        let mut allocator = TabletTimestamps::new(inherited, context.clock.now().earliest);
        allocator.raise_high_water_mark(prior_max);
        let is_global = context.machine.is_global();
        let read_leases =
            if is_global { ReadLeases::inherited(prior_max) } else { ReadLeases::default() };
        let allocator = Allocator { timestamps: allocator, shared: None }.into();
        let (pending, changed) = Default::default();
        Self { context, term, inherited, read_leases, allocator, pending, changed }
    }

    /// Locks the allocator. This ends the shared reservation, and raises the high-water mark to all that
    /// was closed through it.
    pub(crate) fn allocator(&self) -> AllocatorGuard<'_> {
        let mut allocator = lock(&self.allocator);
        if let Some(shared) = allocator.shared.take() {
            allocator.timestamps.raise_high_water_mark(shared.end());
        }
        AllocatorGuard(allocator)
    }

    /// Lets `shared` close timestamps until the allocator is used again. Returns false if a write is pending.
    pub(crate) fn join(&self, shared: &Arc<SharedReservation>) -> bool {
        let mut allocator = self.allocator();
        allocator.0.shared = Some(Arc::clone(shared));
        !allocator.must_wait(Timestamp::MAX)
    }

    /// Assigns the lowest commit timestamp `>= at_least` that is above all earlier writes, reads
    /// and read leases. Reads at or above that timestamp wait until [`Self::release`] is called.
    pub(crate) fn assign(&self, at_least: Timestamp, txn: TxnId, writes: Writes) -> Timestamp {
        let leased = self.read_leases.pause(at_least);
        let mut allocator = self.allocator();
        let at = allocator.assign(at_least.max(leased.next()));
        lock(&self.pending).insert(at, (txn, writes));
        at
    }

    /// The transactions that have a pending (not yet visible) write to `range` with a commit
    /// timestamp `<= at`.
    pub(super) fn pending_writers(&self, range: &KeyRange, at: Timestamp) -> Vec<TxnId> {
        let pending = lock(&self.pending);
        let overlapping = pending.range(..=at).filter(|(_, (_, writes))| writes.overlaps(range));
        overlapping.map(|(_, (txn, _))| *txn).collect()
    }

    /// Whether a write with unknown keys is pending at or below `at`: an earlier leader's, or a merge.
    pub(crate) fn has_unlisted(&self, allocator: &TabletTimestamps, at: Timestamp) -> bool {
        let listed = lock(&self.pending);
        allocator.pending_up_to(at).any(|at| !listed.contains_key(&at))
    }

    /// Stops the write at `at` from blocking reads. Call it once the write is applied and past its
    /// commit wait, or once it is certain never to be applied.
    pub(crate) fn release(&self, at: Timestamp) {
        let mut allocator = self.allocator();
        allocator.release(at);
        let visible = allocator.visible();
        drop(allocator);
        lock(&self.pending).retain(|at, _| *at > visible);
        self.wake_waiters();
    }

    /// Makes the writes of earlier leaders visible. The caller must first finish the commit wait of
    /// those writes.
    pub(crate) fn release_inherited(&self) {
        self.allocator().release_inherited(self.inherited);
        self.release(self.inherited);
    }

    pub(crate) fn wake_waiters(&self) {
        self.changed.send_replace(());
    }

    /// Waits for a condition, which is checked whenever a pending write or a transaction in doubt
    /// finishes. Fails if the leader's term ends first.
    pub(crate) async fn wait_until(
        &self,
        mut is_met: impl FnMut(&TabletTimestamps) -> bool + Send,
    ) -> Result<()> {
        let (mut changes, mut terms) =
            (self.changed.subscribe(), self.context.serving_term.subscribe());
        while !is_met(&self.allocator()) {
            if *terms.borrow_and_update() != Some(self.term) {
                return Err(self.context.redirect());
            }
            let _span = Span::of(Cause::Lock);
            select(std::pin::pin!(changes.changed()), std::pin::pin!(terms.changed())).await;
        }
        Ok(())
    }

    /// Waits until no write at or below `at` is pending.
    pub(crate) async fn await_visible(&self, at: Timestamp) -> Result<()> {
        self.wait_until(|allocator| allocator.visible() >= at).await
    }
}
