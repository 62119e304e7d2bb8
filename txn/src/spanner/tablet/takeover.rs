//! Recovery after a leader change: rebuilds a new leader's state from the tablet's log.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp, wait_until_after};

use super::context::TabletContext;
use super::handle::Tablet;
use super::reads::MAX_FUTURE_READ;
use crate::api::{Mode, Result};
use crate::failpoints;
use crate::spanner::commit::one_entry::log::holds_writes;
use crate::spanner::commit::one_entry::recovery::recall_links;
use crate::spanner::commit::two_phase::log;
use crate::spanner::commit::two_phase::participant::InDoubt;
use crate::spanner::leader::Leader;

/// The pause before a new leader repeats a failed attempt to catch up.
const RETRY: Duration = Duration::from_millis(50);

/// Creates a [`Leader`] for each term that this replica leads, and closes the `Leader` when the
/// term ends. If the tablet was just split off, `parent_mark` is the highest read or write
/// timestamp that the parent tablet's leader on this node has used. New writes stay above it.
pub(crate) async fn follow_leadership(tablet: Tablet, parent_mark: Timestamp) {
    let context = &tablet.context;
    let mut seen = None;
    'terms: while let Some(current) = context.replica.leadership_changed(seen).await {
        seen = current;
        tablet.set_leader(None);
        let Some(term) = current else { continue };
        let prior_max = loop {
            match catch_up(context, term).await {
                Some(prior_max) => break prior_max,
                None if context.replica.leader_term() != seen => continue 'terms,
                None => context.env.sleep(RETRY).await,
            }
        };
        context.env.reach(failpoints::NEW_LEADER).await;
        warn_of_future_write(context);
        let leader = Arc::new(Leader::new(context, term, prior_max));
        leader.timestamps.allocator().raise_high_water_mark(parent_mark);
        if let Err(error) = recover_transactions(&leader) {
            tracing::error!(tablet = %context.id, %error, "could not recover prepared transactions");
            continue;
        }
        tablet.set_leader(Some(Arc::clone(&leader)));
        tracing::info!(tablet = %context.id, term, "became the leader");
        context.machine.notify();
        if let Ok(node) = context.node() {
            node.spanner().safe_time.wake();
        }

        // The old leader may have failed during a commit wait, so this leader completes that wait.
        let (env, clock) = (Arc::clone(&context.env), Arc::clone(&context.clock));
        let (last_write, leader) = (leader.timestamps.inherited, Arc::downgrade(&leader));
        context.env.spawn(async move {
            wait_until_after(&*env, &*clock, last_write).await;
            leader.upgrade().inspect(|leader| leader.timestamps.release_inherited());
        });
    }
}

/// Applies all writes that were committed before `term`, and waits for earlier leader leases to
/// end. This includes fetching from other tablets any writes that they committed as coordinators,
/// but that this tablet has not logged yet (see `commit::one_entry`). Returns the highest timestamp
/// that earlier leaders may have used, or `None` if a step fails or the term ends first.
async fn catch_up(context: &TabletContext, term: u64) -> Option<Timestamp> {
    let prior_max = context.replica.start_term(term).await.ok()?;
    let ended = std::pin::pin!(context.replica.leadership_changed(Some(term)));
    match select(Box::pin(recall_links(context, term)), ended).await {
        Either::Left((recalled, _)) => recalled.ok().map(|()| prior_max),
        Either::Right(_) => None,
    }
}

fn warn_of_future_write(context: &TabletContext) {
    let lead = context.machine.last_write().since(context.clock.now().latest);
    if lead > MAX_FUTURE_READ + context.uncertainty.margin() {
        tracing::error!(
            "tablet {} is blocked by a timestamp {} s in the future; see docs/recovery.md",
            context.id.get(),
            lead.as_secs() + 1
        );
    }
}

/// Restores the locks of prepared transactions, and marks those transactions as in doubt. Also
/// loads the decisions that this tablet has logged as a two-phase commit coordinator. [Periodic
/// recovery](crate::spanner::recovery) then resolves the in-doubt transactions and delivers the
/// decisions.
fn recover_transactions(leader: &Leader) -> Result<()> {
    let TabletContext { id, env, data, machine, .. } = &*leader.context;
    for prepared in log::all_prepared(*id, &data.snapshot()?)? {
        env.note(failpoints::LOCKS_RESTORED);
        let in_doubt = InDoubt::logged(&prepared, env.moment());
        let written: Vec<KeyRange> = match prepared.staged {
            // A schema change excludes all other transactions from the tablet.
            _ if prepared.alters => Vec::from_iter(machine.state().map(|it| it.descriptor.range)),
            Some(staged) => vec![staged.span],
            None => prepared.mutations.iter().map(|it| KeyRange::point(it.key())).collect(),
        };
        let written = written.into_iter().map(|range| (range, Mode::Exclusive));
        leader.locks.restore(prepared.txn, written.chain(prepared.locks).collect());
        leader.mark_in_doubt(
            prepared.txn.id,
            in_doubt,
            leader.split_latch.share_during_recovery()?,
        );
    }
    if holds_writes(*id, &data.snapshot()?)? {
        leader.deliveries.mark_pending();
    }
    leader.load_decisions()
}
