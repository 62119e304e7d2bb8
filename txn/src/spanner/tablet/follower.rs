//! Closes timestamps at a leader, and serves follower reads at any replica
//! ([`crate::spanner::safe_time`]).

use std::time::Duration;

use meridian_replication::Generation;
use meridian_storage::KeyRange;
use meridian_truetime::{Timestamp, wait_until_after};

use super::leader::Tablet;
use super::leadership::guard;
use crate::api::{SOON, TabletRead, TxnError};
use crate::spanner::safe_time::Closed;
use crate::waits::{Cause, Span};

impl Tablet {
    /// Closes a timestamp no higher than `at_most`, which has certainly passed, if this replica leads
    /// and nothing keeps it from that at present. With the tablet's generation.
    pub(crate) fn close(&self, at_most: Timestamp) -> Option<(Generation, Closed)> {
        let inner = &self.inner;
        let leadership = inner.leadership.borrow().clone()?;
        // A vote is in doubt only when this is free.
        let _in_order = leadership.log_order.try_lock().ok()?;
        let certain = guard(&leadership.participant).certain().unwrap_or(Timestamp::MAX);
        let at = leadership.allocator().close(at_most.min(certain));
        inner.replica.take(leadership.term, at)?;
        // After the promise: who absorbs it learns of that, once it is frozen.
        let generation = inner.machine.serves()?;
        // After the promise, too: whatever is above it may be applied by now, but nothing below it
        // will be.
        Some((generation, Closed { at, index: inner.replica.applied() }))
    }

    /// Opens a view of `range` at a timestamp up to which this replica has everything: `safe`.
    pub(crate) async fn read_closed(
        &self,
        at: Timestamp,
        range: &KeyRange,
        safe: Timestamp,
    ) -> Result<TabletRead, TxnError> {
        let inner = &self.inner;
        if at > safe || at.since(inner.clock.now().earliest) > SOON + inner.uncertainty.margin() {
            let leader = inner.replica.probable_leader();
            return Err(TxnError::TooFresh { tablet: inner.id, safe, leader });
        }
        self.meter().count(|| range.clone());
        let _span = Span::of(Cause::CommitWait);
        wait_until_after(&*inner.env, &*inner.clock, at).await;
        let snapshot = inner.data.snapshot()?;
        inner.machine.check_view(&snapshot, range, at)?;
        Ok(TabletRead { at, hold: None, lock_wait: Duration::ZERO, snapshot })
    }
}
