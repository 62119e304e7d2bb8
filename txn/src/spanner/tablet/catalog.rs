//! Grants and revokes [catalog leases](crate::spanner::catalog), at the leader of the system
//! tablet.
//!
//! A *holder* is a gateway with a lease. Every catalog change writes the *version row*, whose
//! timestamp is the catalog version.

use std::time::Duration;

use futures::future::join_all;
use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use super::handle::Tablet;
use super::reads;
use crate::api::{
    CatalogVersion, Grant, LockEpoch, LockMode, ReadAt, Result, TabletRead, TxnError, TxnId,
    TxnLock,
};
use crate::gateway::Node;
use crate::gateway::rpc::{Effect, ask};
use crate::spanner::catalog::HolderId;
use crate::spanner::catalog::grants::{Granted, Reply, Step};
use crate::spanner::leader::Leader;
use crate::spanner::requests::{CatalogRequest, Request};
use crate::sync::lock;
use crate::waits::{Cause, Span};

/// A holder counts as *silent* (unresponsive) if it does not answer a ping within this time plus
/// two round trips.
const PING_TIMEOUT: Duration = Duration::from_millis(500);
/// How long a lease renewal waits for a catalog change that is being committed.
const RENEWAL_WAIT: Duration = Duration::from_secs(1);
/// The pause between attempts to lock the version row or to grant a lease.
const RETRY: Duration = Duration::from_millis(2);
/// The pause between messages to silent holders.
const PING: Duration = Duration::from_millis(50);

fn version_row() -> KeyRange {
    KeyRange::point(CatalogVersion::key())
}

fn version_in(read: &TabletRead) -> Result<CatalogVersion> {
    let row = read.snapshot.get(&CatalogVersion::key(), read.at)?;
    Ok(row.map_or_default(|row| CatalogVersion(row.ts)))
}

async fn catalog_version(tablet: &Tablet) -> Result<CatalogVersion> {
    version_in(
        &reads::snapshot(
            tablet,
            ReadAt::strong(tablet.context.clock.now()),
            &[version_row()],
            None,
        )
        .await?,
    )
}

/// Tries to grant `holder` a catalog lease. Returns the current catalog version, and the lease's
/// end if one was granted. If `waits` is set, waits up to `RENEWAL_WAIT` for a catalog change in
/// progress to finish.
pub(crate) async fn renew_lease(
    tablet: &Tablet,
    holder: HolderId,
    waits: bool,
) -> Result<(CatalogVersion, Option<Timestamp>)> {
    let (leader, env) = (tablet.leader().await?, &tablet.context.env);
    let deadline = env.moment().plus(RENEWAL_WAIT);
    loop {
        let now = tablet.context.clock.now().latest;
        leader.term.reserve(now).await?;
        let (until, is_changing) = {
            let mut leases = lock(&leader.catalog_leases);
            let is_locked = leases.writer.is_some_and(|(txn, hold)| leader.locks.holds(txn, hold));
            // Also check for pending writes of the version row. `is_locked` misses a write with an
            // unknown outcome or from an earlier term, because such a write no longer holds a lock.
            match leader.pending_writers(&version_row(), Timestamp::MAX).is_empty() {
                true => (leases.grants.grant(holder, now, is_locked), is_locked),
                false => (None, true),
            }
        };
        if until.is_some() || !(waits && is_changing) || env.moment() > deadline {
            // Read the version only after granting the lease. Any catalog change that this read
            // misses will then find the lease, and revoke it.
            return Ok((catalog_version(tablet).await?, until));
        }
        env.sleep(RETRY).await;
    }
}

/// Waits until every holder answers or its lease has ended. Returns the current catalog version.
pub(crate) async fn await_silent_holders(
    tablet: &Tablet,
    node: &Node,
    from: HolderId,
) -> Result<CatalogVersion> {
    let leader = tablet.leader().await?;
    let wait = async {
        if let Step::Revoke(mut live) = outwait_silent(node, &leader).await {
            live.retain(|lease| lease.holder != from);
            ask_holders(node, &leader, live, false).await;
            outwait_silent(node, &leader).await;
        }
        catalog_version(tablet).await
    };
    leader.locks.with_timeout(Duration::MAX, Box::pin(wait)).await
}

/// Locks `writes` exclusively, and then the catalog's version row in `lock.mode`. Returns the
/// lock's `Grant` and the catalog version. If `lock.mode` is exclusive, also ends all catalog
/// leases. The timestamp in the `Grant` is then at least the highest at which a lease was used.
pub(crate) async fn lock_version(
    tablet: &Tablet,
    node: &Node,
    mut lock: TxnLock,
    writes: Vec<KeyRange>,
    may_queue: bool,
) -> Result<(Grant, CatalogVersion)> {
    let (env, wait) = (&tablet.context.env, lock.wait);
    let (leader, asked) = (tablet.leader().await?, env.moment());
    let _span = Span::of(Cause::Lock);
    let locked = async {
        if !writes.is_empty() {
            let exclusive = TxnLock { mode: LockMode::EXCLUSIVE, ..lock };
            lock.held = reads::locked(tablet, exclusive, writes).await?.hold;
        }
        // Under wound-wait, a waiting request aborts younger lock holders. If `may_queue` is false,
        // avoid that by polling with requests that do not wait.
        lock.wait = if may_queue { wait } else { Duration::ZERO };
        let read = loop {
            match reads::locked(tablet, lock, vec![version_row()]).await {
                Err(TxnError::Locked) => env.sleep(RETRY).await,
                read => break read?,
            }
        };
        let (version, lock_wait) = (version_in(&read)?, env.moment().since(asked));
        let used = match (lock.mode, read.hold) {
            (LockMode::EXCLUSIVE, Some(hold)) if !mutants::is("catalog-leases-ignored") => {
                end_catalog_leases(node, &leader, (lock.meta.id, hold)).await?
            }
            _ => Timestamp::MIN,
        };
        Ok(((read.at.max(used), read.hold, lock_wait), version))
    };
    leader.locks.with_timeout(wait, Box::pin(locked)).await
}

/// Revokes all catalog leases, and returns the highest timestamp at which one was used. No new
/// lease is granted while the transaction holds its locks.
async fn end_catalog_leases(
    node: &Node,
    leader: &Leader,
    (txn, hold): (TxnId, LockEpoch),
) -> Result<Timestamp> {
    loop {
        {
            let mut leases = lock(&leader.catalog_leases);
            if !leader.locks.holds(txn, hold) {
                return Err(TxnError::Conflict);
            }
            leases.writer = Some((txn, hold));
        }
        match outwait_silent(node, leader).await {
            Step::Commit(used) => return Ok(used),
            Step::Revoke(live) => ask_holders(node, leader, live, true).await,
            Step::Wait(_) => {}
        }
    }
}

/// Pings unresponsive lease holders until they respond or their leases expire, and returns what a
/// catalog change must do next: `Step::Revoke` or `Step::Commit`.
async fn outwait_silent(node: &Node, leader: &Leader) -> Step {
    loop {
        let now = node.clock().now().latest;
        let step = lock(&leader.catalog_leases).grants.step(now);
        let Step::Wait(silent) = step else { return step };
        ask_holders(node, leader, silent, false).await;
        node.env().sleep(PING).await;
    }
}

async fn ask_holders(node: &Node, leader: &Leader, leases: Vec<Granted>, revokes: bool) {
    let ask = |lease: Granted| async move {
        let holder = lease.holder;
        let request = Request::Catalog(CatalogRequest::Ping { holder, revokes });
        let asked =
            Box::pin(ask(node, holder.node, leader.context.id, request, Effect::Repeatable));
        let timeout = PING_TIMEOUT + 2 * node.roster.distance(holder.node).unwrap_or_default();
        let reply = match node.env().timeout(timeout, asked).await {
            Ok(Ok(Some(highest))) => Reply::Returned(highest),
            Ok(Ok(None)) => Reply::Alive,
            Ok(Err(_)) | Err(_) => Reply::Silent,
        };
        lock(&leader.catalog_leases).grants.replied(lease, reply);
    };
    join_all(leases.into_iter().map(ask)).await;
}
