//! Finds tablets whose lock requests wait for the advisory lock of a dead session.
//!
//! Such a lock lasts until the session's lease expires. A live transaction that waits for it keeps
//! its other locks meanwhile, so they block writers although the cluster is healthy.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_storage::TabletId;
use meridian_txn::{AdvisoryClaim, Node, TxnId};

/// Whether a request at the tablet waits for such a transaction, directly or through others.
///
/// Simulated sessions have no process ids, so a wait for an advisory lock is attributed to all
/// transactions of its node's sessions.
pub(super) fn block(nodes: &[Arc<Node>], tablet: TabletId) -> bool {
    let activities: Vec<_> = nodes.iter().map(|node| node.lock_activity()).collect();
    let is_wait = |claim: &AdvisoryClaim| claim.waits_since.is_some();
    let (awaited, held): (Vec<_>, Vec<_>) =
        activities.iter().flat_map(|it| &it.advisory).partition(|it| is_wait(it));
    if awaited.iter().all(|wanted| held.iter().any(|it| it.lock.conflicts(&wanted.lock))) {
        return false;
    }
    let gateways = activities.iter().filter(|it| it.advisory.iter().any(is_wait));
    let waits = activities.iter().flat_map(|it| &it.waits).map(|it| (it.waiter, it.blocker));
    let blocked: BTreeSet<TxnId> = with_waiters(
        gateways.flat_map(|it| it.processes.keys().copied()).collect(),
        &waits.collect::<Vec<_>>(),
    );
    let mut locks = nodes.iter().flat_map(|node| node.locks());
    locks.any(|it| it.tablet == tablet && !it.lock.waits_for.is_disjoint(&blocked))
}

/// Adds everything that waits for a member of `blocked`. `waits` are pairs of waiter and blocker.
fn with_waiters<T: Copy + Ord>(mut blocked: BTreeSet<T>, waits: &[(T, T)]) -> BTreeSet<T> {
    while let Some((waiter, _)) = waits
        .iter()
        .find(|(waiter, blocker)| blocked.contains(blocker) && !blocked.contains(waiter))
    {
        blocked.insert(*waiter);
    }
    blocked
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_deadlock_elsewhere_is_not_blocked_by_the_dead_session() {
        let waits = [(3, 2), (2, 1), (4, 5), (5, 4), (1, 6)];
        assert_eq!(with_waiters(BTreeSet::from([1]), &waits), BTreeSet::from([1, 2, 3]));
    }
}
