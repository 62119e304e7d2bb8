//! Read leases, which let every replica of a global table serve current reads without locks.
//!
//! A *read lease* is a [closed timestamp](crate::spanner::safe_time) in the future: the leader
//! promises that nothing is written with a timestamp up to [`READ_LEASE`] from now. A replica that
//! has applied the log up to the index given in the lease therefore has the current rows. A
//! read-write transaction that has read under a lease commits at or below the lease's end
//! ([`crate::spanner::leased_reads`]).
//!
//! ```text
//!   leases    ├──────────┤
//!                 ├──────────┤ no more are granted         ├──────────┤
//!   writer            ├─ waits ─┼─ commits ─┤    pause     │
//! ```
//!
//! # Guarantees
//!
//! * A read lease is granted only while no write awaits replication or commit wait, and no
//!   transaction is in doubt. All versions that the read lease covers are therefore visible.
//! * Every write gets a timestamp above the end of the last read lease. This also holds across a
//!   split, a merge or a change of the placement.
//! * A leader grants a read lease only at a time that its *leader lease* covers. A new leader knows
//!   an upper bound on those times, and assumes that a read lease lasts until [`READ_LEASE`] after
//!   that bound.

use std::sync::{Arc, Mutex};

use meridian_replication::Generation;
use meridian_truetime::{Timestamp, mutants};

use crate::api::READ_LEASE;
use crate::spanner::safe_time::Closed;
use crate::spanner::tablet::context::TabletContext;
use crate::sync::lock;

/// The read leases that a leader has granted or inherited.
#[derive(Debug, Default)]
pub(crate) struct ReadLeases(Mutex<State>);

#[derive(Debug, Default)]
struct State {
    /// The end of the last lease.
    end: Timestamp,
    /// No lease is granted before this time, because the tablet is being written.
    paused_until: Timestamp,
    /// Each split, merge or placement change in progress holds a clone of this `Arc`. No read lease
    /// is granted while a clone exists.
    suspensions: Arc<()>,
}

impl ReadLeases {
    /// The state of a new leader. Earlier leaders may have granted a read lease at any time up to
    /// `prior_max`, so one may last until `prior_max + READ_LEASE`.
    pub(super) fn inherited(prior_max: Timestamp) -> Self {
        Self(State { end: prior_max.plus(READ_LEASE), ..State::default() }.into())
    }

    /// Stops granting leases for a while, because a write arrives at `now`. Returns the end of the
    /// last lease, above which the write must commit.
    pub(crate) fn pause(&self, now: Timestamp) -> Timestamp {
        let mut state = lock(&self.0);
        state.paused_until = state.paused_until.max(now.max(state.end).plus(READ_LEASE));
        if mutants::is("read-leases-ignored") { Timestamp::MIN } else { state.end }
    }

    /// Stops granting leases until the returned guard is dropped. Also returns the end of the last lease.
    pub(crate) fn suspend(&self) -> (Arc<()>, Timestamp) {
        let state = lock(&self.0);
        (Arc::clone(&state.suspensions), state.end)
    }

    /// Grants a read lease, and returns the tablet's descriptor generation with the lease as a
    /// closed timestamp. Returns `None` if grants are paused or suspended, the tablet is not global
    /// or not serving, or the leader lease does not cover the present. The caller ensures that no
    /// write is pending or in doubt.
    pub(crate) fn grant(&self, context: &TabletContext, term: u64) -> Option<(Generation, Closed)> {
        let (now, mut state) = (context.clock.now().latest, lock(&self.0));
        let is_paused = now < state.paused_until || Arc::strong_count(&state.suspensions) > 1;
        if is_paused || !context.machine.is_global() {
            return None;
        }
        context.replica.reserve(term, now)?;
        let generation = context.machine.serving_generation()?;
        state.end = state.end.max(now.plus(READ_LEASE));
        Some((generation, Closed { at: now.plus(READ_LEASE), index: context.replica.applied() }))
    }
}
