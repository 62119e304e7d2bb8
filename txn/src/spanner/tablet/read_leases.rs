//! Read leases, which let every replica of a global table serve current reads without locks.
//!
//! A *read lease* is a [closed timestamp](crate::spanner::safe_time) in the future: the leader promises
//! that nothing is written up to [`READ_LEASE`] from now. A replica that has applied the log as far as the
//! lease says therefore has the current rows. A read-write transaction that has read under a lease commits
//! at or below its end ([`crate::spanner::leased_reads`]).
//!
//! ```text
//!   leases    ├──────────┤
//!                 ├──────────┤ no more are granted         ├──────────┤
//!   writer            ├─ waits ─┼─ commits ─┤    pause     │
//! ```
//!
//! # Guarantees
//!
//! * A lease is granted only while no write is pending or in doubt, so all versions that it covers are
//!   visible.
//! * Every write gets a timestamp above the last lease. So does every write after a split, a merge or a
//!   change of the placement.
//! * A leader grants only at a time that it has taken within its own leader lease. Its successor assumes
//!   a read lease up to [`READ_LEASE`] after the highest such time.

use std::sync::Arc;
use std::time::Duration;

use meridian_replication::Generation;
use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use super::leader::Tablet;
use super::leadership::{Leadership, guard};
use crate::api::{LeasedRead, READ_LEASE, ReadAt, TabletRead, TxnError};
use crate::failpoints;
use crate::spanner::safe_time::Closed;

/// What a leader knows of the read leases of its tablet.
#[derive(Debug, Default)]
pub(super) struct ReadLeases {
    /// No lease ends later.
    end: Timestamp,
    /// None is granted before this time, because the tablet is being written.
    paused_until: Timestamp,
    /// Each change of the tablet's range or placement holds a clone while it is under way.
    changes: Arc<()>,
}

impl ReadLeases {
    /// Those of a new leader, whose predecessors have taken timestamps up to `above`.
    pub(super) fn inherited(above: Timestamp) -> Self {
        Self { end: above.plus(READ_LEASE), ..Self::default() }
    }

    /// Pauses the leases for a write that comes at `now`. Returns the timestamp that it has to be above.
    pub(super) fn pause(&mut self, now: Timestamp) -> Timestamp {
        self.paused_until = self.paused_until.max(now.max(self.end).plus(READ_LEASE));
        if mutants::is("read-leases-ignored") { Timestamp::MIN } else { self.end }
    }
}

impl Tablet {
    /// Grants a lease if the tablet is global, is led here and is not being written.
    pub(crate) fn grant_read_lease(&self) -> Option<(Generation, Closed)> {
        let inner = &self.inner;
        let leadership = inner.leadership.borrow().clone().filter(|_| inner.machine.is_global())?;
        // A write gets its timestamp or its vote under this lock.
        let _in_order = leadership.log_order.try_lock().ok()?;
        let is_in_doubt = guard(&leadership.participant).certain().is_some();
        if is_in_doubt || leadership.allocator().must_wait(Timestamp::MAX) {
            return None;
        }
        let (now, mut leases) = (inner.clock.now().latest, guard(&leadership.read_leases));
        let is_paused = now < leases.paused_until || Arc::strong_count(&leases.changes) > 1;
        if is_paused || !inner.machine.is_global() {
            return None;
        }
        inner.replica.take(leadership.term, now)?;
        let generation = inner.machine.serves()?;
        leases.end = leases.end.max(now.plus(READ_LEASE));
        Some((generation, Closed { at: now.plus(READ_LEASE), index: inner.replica.applied() }))
    }

    /// Stops granting leases for a while, and returns the end of the last one.
    pub(crate) async fn pause_read_leases(&self) -> Result<Timestamp, TxnError> {
        let leadership = self.leadership().await?;
        Ok(guard(&leadership.read_leases).pause(self.inner.clock.now().latest))
    }

    /// Makes this leader and all later ones stay above the leases, and grants none while the result is held.
    pub(super) async fn end_read_leases(
        &self,
        leadership: &Leadership,
    ) -> Result<Arc<()>, TxnError> {
        let (change, end) = {
            let leases = guard(&leadership.read_leases);
            (Arc::clone(&leases.changes), leases.end)
        };
        if end > Timestamp::MIN {
            self.inner.env.sleep(end.since(self.inner.clock.now().latest)).await;
            leadership.allocator().promise(end);
            self.take(leadership, end).await?;
        }
        Ok(change)
    }

    /// Opens a view of `range` at a replica whose safe time is `until`.
    pub(crate) fn read_leased(
        &self,
        at: ReadAt,
        range: &KeyRange,
        until: Timestamp,
    ) -> Result<LeasedRead, TxnError> {
        let inner = &self.inner;
        let snapshot = inner.data.snapshot()?;
        let last_write = inner.machine.check_view(&snapshot, range, until)?;
        let (at, needed) = match at {
            ReadAt::Exact(at) => (at, at),
            ReadAt::Strong { min, began } => (last_write.max(min), last_write.max(min).max(began)),
            ReadAt::Unconfirmed => (last_write, last_write.max(inner.clock.now().latest)),
        };
        if needed > until && !mutants::is("read-lease-expired") {
            return Err(TxnError::TooFresh { tablet: inner.id, safe: until, leader: None });
        }
        inner.machine.check_horizon(at)?;
        inner.env.note(failpoints::LEASED);
        self.meter().count(|| range.clone());
        let read = TabletRead { at, hold: None, lock_wait: Duration::ZERO, snapshot };
        Ok(LeasedRead { read, until })
    }
}
