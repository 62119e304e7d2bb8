//! Closes timestamps for all tablets of an idle node at once.
//!
//! Closing a tablet's timestamp raises its high-water mark and reserves the timestamp under its lease. If
//! all tablets that the node leads are idle, they join a [`SharedReservation`], and the next rounds only
//! extend that. A tablet ends it before it uses its allocator or its lease, and takes over its highest
//! timestamp. An applied entry ends it too, because the published log indexes would be outdated.

use std::sync::Arc;

use meridian_replication::raft::SharedReservation;
use meridian_truetime::Timestamp;

use crate::spanner::tablet::Tablet;

/// A reservation is extended at most this many times. A round over all tablets follows, in case a change
/// was missed that does not affect safety.
const EXTENSIONS: u32 = 32;

/// Joining costs about as much as closing, so a busy node tries it only once in this many rounds.
const ROUNDS_PER_ATTEMPT: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct Idle {
    shared: Option<Arc<SharedReservation>>,
    extensions: u32,
    /// The rounds over all tablets since the last extension.
    full_rounds: u32,
}

impl Idle {
    /// Closes `at` for all tablets that this node leads, unless something has happened since they joined.
    pub(super) fn extend(&mut self, at: Timestamp) -> bool {
        self.extensions += 1;
        let is_extended =
            self.extensions <= EXTENSIONS && self.shared.as_ref().is_some_and(|it| it.extend(at));
        if is_extended {
            self.full_rounds = 0;
        }
        is_extended
    }

    /// Begins a round over all tablets, and returns the reservation that they should join, if any.
    pub(super) fn begin_full_round(
        &mut self,
        new: impl FnOnce() -> Arc<SharedReservation>,
    ) -> Option<Arc<SharedReservation>> {
        self.end();
        self.shared = self.full_rounds.is_multiple_of(ROUNDS_PER_ATTEMPT).then(new);
        (self.extensions, self.full_rounds) = (0, self.full_rounds.wrapping_add(1));
        self.shared.clone()
    }

    /// Whether the last round has found that no tablet was used since the one before.
    pub(super) fn is_idle(&self) -> bool {
        self.shared.is_some() && self.full_rounds == 0
    }

    /// Makes the next round visit all tablets.
    pub(super) fn end(&mut self) {
        if let Some(shared) = self.shared.take() {
            shared.end();
        }
    }
}

/// Adds a tablet that has just closed a timestamp with the log index `applied`. Returns false if it is not
/// idle; the caller must then end `shared`.
pub(super) fn join(tablet: &Tablet, applied: u64, shared: &Arc<SharedReservation>) -> bool {
    let Some(leader) = tablet.try_leader() else { return false };
    // A transaction that prepares after this uses the allocator, and so ends the reservation.
    let Ok(_in_order) = leader.term.log_order.try_lock() else { return false };
    let has_joined = leader.timestamps.join(shared);
    let has_prepared_writes = leader.participant().safe_time().is_some();
    has_joined
        && !has_prepared_writes
        && tablet.replica().join(leader.term.number, applied, shared)
        && !tablet.machine().is_global()
        && tablet.machine().serving_generation().is_some()
}
