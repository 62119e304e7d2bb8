//! The reads that a replica serves, and the closed timestamps that let followers serve them.
//!
//! The leader's *high-water mark* is the highest timestamp of any read or write so far. Later
//! writes get higher timestamps.
//!
//! | read | served by | stays valid because of |
//! |---|---|---|
//! | [`locked`], in a read-write transaction | the leader | its locks |
//! | [`snapshot`], strong or at a timestamp | the leader | the high-water mark and the leader's lease |
//! | [`closed`], in the past | any replica | a [closed timestamp](crate::spanner::safe_time) |
//! | [`leased`], of a global table | any replica | a [read lease](crate::spanner::leader::read_leases) |

use std::collections::BTreeSet;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use meridian_replication::Generation;
use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, MAX_EPSILON, Timestamp, mutants, wait_until_after};

use super::context::TabletContext;
use super::handle::Tablet;
use super::uncertain_versions;
use crate::api::{
    LeasedRead, ReadAt, Result, SOON, TabletRead, TxnError, TxnId, TxnLock, TxnMeta, hull,
};
use crate::failpoints;
use crate::gateway::deadlock::registry::Blockers;
use crate::gateway::deadlock::search::{Party, Resource};
use crate::spanner::leader::Leader;
use crate::spanner::leader::locks::wait_policy;
use crate::spanner::locks::Claim;
use crate::spanner::safe_time::Closed;
use crate::spanner::timestamps::TabletTimestamps;
use crate::waits::{Cause, Span};

/// How far in the future a read timestamp may lie. The limit exists because all later writes must
/// commit above that timestamp, and so must wait for it to pass.
pub(super) const MAX_FUTURE_READ: Duration = Duration::from_secs(10);

/// Locks ranges, and opens a view of their latest committed rows.
pub(crate) async fn locked(
    tablet: &Tablet,
    request: TxnLock,
    ranges: Vec<KeyRange>,
) -> Result<TabletRead> {
    let TabletContext { env, machine, .. } = &*tablet.context;
    let TxnLock { meta, mode, savepoint, held, wait, .. } = request;
    let (leader, _admitted) = tablet.admit(meta).await?;
    // Wait until the previous leader's last writes are visible. They may still be in commit wait,
    // but their locks were lost in the leader change, so locking would not wait for them.
    let _ = leader.timestamps.await_visible(leader.timestamps.inherited).await;
    ranges.iter().try_for_each(|range| machine.check_present(range))?;
    let wanted: Vec<_> = ranges
        .iter()
        .map(|range| Claim {
            range: range.clone(),
            mode,
            savepoint,
            passes_row_locks: request.is_restorable,
        })
        .collect();
    let is_new = |key: &&KeyRange| request.needs_row && !leader.locks.has_any(meta.id, key);
    let (new, began) = (ranges.iter().filter(is_new).collect::<Vec<_>>(), env.moment());
    if wait.is_zero() {
        leader.await_outcomes(meta.id, &wanted).await;
    }
    let acquire = leader.acquire(meta, held, wanted, wait_policy(wait));
    let hold = Some(leader.locks.with_timeout(wait, acquire).await?);
    let lock_wait = env.moment().since(began);
    // Read at the high-water mark to see the latest rows: no commit in this tablet is above it.
    let at = leader.timestamps.allocator().high_water_mark();
    if request.is_restorable {
        leader.term.reserve(at).await?;
    }
    let snapshot = leader.view(&ranges)?;
    for key in new {
        if snapshot.get(&key.start, at)?.is_none_or(|it| it.value.is_none()) {
            leader.locks.release_key(meta.id, &key.start);
        }
    }
    // Check again, because the tablet may have been split during the wait.
    ranges.iter().try_for_each(|range| machine.check_present(range))?;
    Ok(TabletRead { at, hold, lock_wait, snapshot })
}

/// Opens a view of `ranges` at the leader, without locks (Spanner, sections 4.1.3 and 4.2.2).
/// `request` names the reading transaction if that holds locks, and the limit of the uncertainty.
pub(crate) async fn snapshot(
    tablet: &Tablet,
    wanted: ReadAt,
    ranges: &[KeyRange],
    request: Option<TxnLock>,
) -> Result<TabletRead> {
    let range = &hull(ranges);
    let (context, leader) = (&tablet.context, tablet.leader().await?);
    context.machine.check(range)?;
    context.meter.count(|| range.clone());
    let is_exact = matches!(wanted, ReadAt::Exact(_));
    let promised = match wanted {
        ReadAt::Exact(at) | ReadAt::Strong { began: at, .. } => at,
        ReadAt::Unconfirmed => Timestamp::MIN,
    };
    // Refuse a timestamp that is too far in the future. It may come from the gateway's clock, whose
    // uncertainty may have risen before this node has heard of it.
    if promised > context.clock.now().latest.plus(MAX_FUTURE_READ + 4 * MAX_EPSILON) {
        return Err(TxnError::in_the_future());
    }
    let at = choose_read_timestamp(&leader, wanted, ranges).await?;
    // Check that the leader lease covers the present and the read timestamp. If so, no later leader
    // has written yet, and none will write at or below that timestamp.
    leader.term.reserve(at.max(promised)).await?;
    let limit = request.and_then(|it| uncertain_versions::limit(&leader, it.uncertainty?, at));
    let uncertain = uncertain_versions::in_doubt(&leader, ranges, limit);
    await_safe_time(&leader, ranges, (at, uncertain), request.map(|it| it.meta)).await?;
    let snapshot = leader.view(ranges)?;
    context.env.reach(failpoints::READS).await;
    // Check again, because part of the range may have been split off meanwhile. The new tablet
    // would not know of this read, and could write below its timestamp.
    context.machine.check(range)?;
    match context.machine.check_horizon(at) {
        // This leader chose `at`, and the garbage collection horizon passed it while the read
        // waited. A redirect makes the gateway retry, and the retry gets a new timestamp.
        Err(_) if !is_exact => return Err(context.redirect()),
        checked => checked?,
    }
    context.machine.check_dropped(at)?;
    if let Some(limit) = limit {
        uncertain_versions::check(&leader, &snapshot, ranges, at, limit)?;
    }
    Ok(TabletRead { at, hold: None, lock_wait: Duration::ZERO, snapshot })
}

fn pending_writers(leader: &Leader, ranges: &[KeyRange], at: Timestamp) -> BTreeSet<TxnId> {
    ranges.iter().flat_map(|range| leader.pending_writers(range, at)).collect()
}

/// The pending writers, and the transactions among `others` that still hide writes to `ranges`.
fn blockers(
    leader: &Leader,
    ranges: &[KeyRange],
    at: Timestamp,
    others: &BTreeSet<TxnId>,
) -> BTreeSet<TxnId> {
    let mut writers = pending_writers(leader, ranges, at);
    if !others.is_empty() {
        writers.extend(others & &pending_writers(leader, ranges, Timestamp::MAX));
    }
    writers
}

/// Waits until every write to `ranges` that may commit at or below `at`, or belongs to one of `others`,
/// is visible or aborted.
async fn await_safe_time(
    leader: &Arc<Leader>,
    ranges: &[KeyRange],
    (at, others): (Timestamp, BTreeSet<TxnId>),
    reader: Option<TxnMeta>,
) -> Result<()> {
    let is_safe = |allocator: &TabletTimestamps| {
        !leader.timestamps.has_unlisted(allocator, at)
            && blockers(leader, ranges, at, &others).is_empty()
    };
    if is_safe(&leader.timestamps.allocator()) {
        return Ok(());
    }
    let safe = pin!(leader.timestamps.wait_until(is_safe));
    let Some(TxnMeta { id, age }) = reader else { return safe.await };
    let TabletContext { id: tablet, env, waits, .. } = &*leader.context;
    let (leader, ranges, others) = (Arc::clone(leader), ranges.to_vec(), others.clone());
    let writers = move || {
        Blockers::holders(blockers(&leader, &ranges, at, &others).into_iter().map(Party::Txn))
    };
    let waiting =
        waits.register((Party::Txn(id), age), Resource::Commit(*tablet), env.moment(), writers);
    match select(safe, pin!(waiting.deadlock())).await {
        Either::Left((safe, _)) => safe,
        Either::Right((deadlock, _)) => Err(deadlock.into_error()),
    }
}

/// Chooses the timestamp of a read, and raises the high-water mark so that later writes get higher
/// ones.
async fn choose_read_timestamp(
    leader: &Leader,
    wanted: ReadAt,
    ranges: &[KeyRange],
) -> Result<Timestamp> {
    let promise = |at| {
        let mut allocator = leader.timestamps.allocator();
        if !mutants::is("read-raises-no-floor") {
            allocator.raise_high_water_mark(at);
        }
        allocator
    };
    let min = match wanted {
        ReadAt::Exact(at) => {
            drop(promise(at));
            return Ok(at);
        }
        ReadAt::Unconfirmed => Timestamp::MIN,
        // A write that the read misses must commit above `began`, the read's start time. Raising
        // the high-water mark ensures that for future writes. Writes to `ranges` that are already in
        // progress may commit at or below `began`, so the read waits for them.
        ReadAt::Strong { min, began } => {
            let mut writers = {
                let _allocator = promise(began);
                pending_writers(leader, ranges, began)
            };
            writers.extend(uncertain_versions::in_doubt(
                leader,
                ranges,
                leader.context.policies.uncertain_up_to(),
            ));
            if !writers.is_empty() {
                let are_done =
                    || writers.is_disjoint(&pending_writers(leader, ranges, Timestamp::MAX));
                leader.timestamps.wait_until(|_| are_done()).await?;
            }
            min
        }
    };
    // Read at or above the garbage collection horizon, even if the tablet's last write is older.
    let min = min.max(leader.context.machine.horizon());
    Ok(leader.timestamps.allocator().strong_read(min))
}

/// Opens a view of `range` as of `at`, on any replica. `safe` is the replica's safe time: it has
/// applied every write at or below that timestamp.
pub(crate) async fn closed(
    context: &TabletContext,
    at: Timestamp,
    range: &KeyRange,
    safe: Timestamp,
) -> Result<TabletRead> {
    if at > safe || at.since(context.clock.now().earliest) > SOON + context.uncertainty.margin() {
        let leader = context.replica.probable_leader();
        return Err(TxnError::TooFresh { tablet: context.id, safe, leader });
    }
    context.meter.count(|| range.clone());
    let _span = Span::of(Cause::CommitWait);
    wait_until_after(&*context.env, &*context.clock, at).await;
    let snapshot = context.data.snapshot()?;
    context.machine.check_view(&snapshot, range, at)?;
    Ok(TabletRead { at, hold: None, lock_wait: Duration::ZERO, snapshot })
}

/// Opens a view of `range` at a replica whose read lease ends at `until`. A read lease is the
/// leader's promise that no new write commits at or below `until`.
pub(crate) fn leased(
    context: &TabletContext,
    at: ReadAt,
    range: &KeyRange,
    until: Timestamp,
) -> Result<LeasedRead> {
    let snapshot = context.data.snapshot()?;
    let last_write = context.machine.check_view(&snapshot, range, until)?;
    let (at, needed) = match at {
        ReadAt::Exact(at) => (at, at),
        ReadAt::Strong { min, began } => {
            let acknowledged = context.policies.uncertain_up_to().unwrap_or_default();
            (last_write.max(min), last_write.max(min).max(began).max(acknowledged))
        }
        ReadAt::Unconfirmed => (last_write, last_write.max(context.clock.now().latest)),
    };
    if needed > until && !mutants::is("read-lease-expired") {
        return Err(TxnError::TooFresh { tablet: context.id, safe: until, leader: None });
    }
    context.machine.check_horizon(at)?;
    context.env.note(failpoints::LEASED);
    context.meter.count(|| range.clone());
    let read = TabletRead { at, hold: None, lock_wait: Duration::ZERO, snapshot };
    Ok(LeasedRead { read, until })
}

/// Closes the highest possible timestamp up to `at_most`: the leader promises that no further write
/// commits at or below it. `at_most` must be in the past. Returns the tablet's generation
/// (descriptor version) and the closed timestamp.
///
/// Returns `None` if this replica has no valid leader lease, the `log_order` mutex is busy, or the
/// tablet has stopped serving.
pub(crate) fn close_timestamp(tablet: &Tablet, at_most: Timestamp) -> Option<(Generation, Closed)> {
    let leader = tablet.try_leader()?;
    // Preparing a transaction needs this mutex, so none can prepare between the calls of
    // `safe_time` and `close`.
    let _in_order = leader.term.log_order.try_lock().ok()?;
    let safe = leader.participant().safe_time().unwrap_or(Timestamp::MAX);
    let at = leader.timestamps.allocator().close(at_most.min(safe));
    tablet.replica().reserve(leader.term.number, at)?;
    // This fails if the tablet has stopped serving for a merge. It must come after `close`, which
    // raises the high-water mark. A merge that starts later then sees the raised mark, and keeps
    // the merged tablet's writes above `at`.
    let generation = tablet.machine().serving_generation()?;
    // Read the applied index last, so that it covers every write at or below `at`.
    Some((generation, Closed { at, index: tablet.replica().applied() }))
}

/// Grants a read lease: a promise that no new write commits up to a timestamp in the near future.
/// Also returns the tablet's generation (descriptor version).
///
/// Returns `None` if a write is pending or prepared, or if this replica does not lead. Only global
/// tables, which every region reads from its own replica, have read leases.
pub(crate) fn grant_read_lease(tablet: &Tablet) -> Option<(Generation, Closed)> {
    let leader = tablet.try_leader().filter(|_| tablet.machine().is_global())?;
    // No write can get a timestamp or prepare while this lock is held.
    let _in_order = leader.term.log_order.try_lock().ok()?;
    let has_prepared_writes = leader.participant().safe_time().is_some();
    if has_prepared_writes || leader.timestamps.allocator().must_wait(Timestamp::MAX) {
        return None;
    }
    leader.timestamps.read_leases.grant(&tablet.context, leader.term.number)
}
