//! The leader's side of [snapshot reads under hybrid clocks](crate::gateway::uncertain_reads).

use std::collections::BTreeSet;

use meridian_storage::{DataSnapshot, KeyRange};
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use crate::api::{Result, TxnError, TxnId, UncertaintyLimit};
use crate::failpoints;
use crate::spanner::leader::Leader;

/// The limit of a read at `at`, unless the read has reached it. The leader may know of a larger ε than
/// the gateway did, but not of the ε behind an earlier leader's writes.
pub(super) fn limit(leader: &Leader, given: UncertaintyLimit, at: Timestamp) -> Option<Timestamp> {
    let own = given.began.plus(leader.context.policies.other.lead()?);
    let announced = given.began.plus(leader.context.uncertainty.epsilon_bound());
    let inherited = leader.timestamps.inherited.min(announced);
    Some(given.limit.max(own).max(inherited)).filter(|it| *it > at)
}

/// The transactions in doubt that may have been acknowledged with a timestamp up to the limit.
pub(super) fn in_doubt(
    leader: &Leader,
    ranges: &[KeyRange],
    limit: Option<Timestamp>,
) -> BTreeSet<TxnId> {
    let Some(limit) = limit.filter(|_| !mutants::is("uncertain-prepare-ignored")) else {
        return BTreeSet::new();
    };
    ranges.iter().flat_map(|range| leader.participant().blockers(range, limit)).collect()
}

/// Fails if a range has a version or a tombstone above `at` and up to `limit`.
pub(super) fn check(
    leader: &Leader,
    view: &DataSnapshot,
    ranges: &[KeyRange],
    at: Timestamp,
    limit: Timestamp,
) -> Result<()> {
    let newest = leader.timestamps.allocator().strong_read(Timestamp::MIN).min(limit);
    if newest <= at || mutants::is("no-uncertainty-restart") {
        return Ok(());
    }
    for range in ranges {
        if view.changed_between(range, at, newest.next())? {
            leader.context.env.note(failpoints::UNCERTAIN);
            return Err(TxnError::uncertain(newest));
        }
    }
    Ok(())
}
