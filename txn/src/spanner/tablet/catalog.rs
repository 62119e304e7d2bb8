//! Grants and revokes [catalog leases](crate::spanner::catalog), at the leader of the system tablet,
//! and keeps a coordinator's timestamps within them.

use std::time::Duration;

use futures::future::join_all;
use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};
use tokio::sync::MutexGuard;

use super::leader::Tablet;
use super::leadership::{Leadership, guard};
use crate::api::{CatalogVersion, Grant, Hold, Mode, ReadAt, TabletRead, TxnError, TxnId, TxnLock};
use crate::gateway::Node;
use crate::gateway::rpc::Effect;
use crate::spanner::catalog::grants::{Granted, Grants, Reply, Step};
use crate::spanner::catalog::{HolderId, Window};
use crate::spanner::commit::participant::Writes;
use crate::spanner::requests::{CatalogRequest, Request};
use crate::waits::{Cause, Span};

/// A holder is silent if it has not answered in this time plus two round trips.
const ANSWER: Duration = Duration::from_millis(500);
/// How long a renewal waits for a change that is being committed.
const RENEWAL_WAIT: Duration = Duration::from_secs(1);
/// The pause between attempts to get the version row or a lease.
const RETRY: Duration = Duration::from_millis(2);
/// The pause between messages to silent holders.
const PING: Duration = Duration::from_millis(50);
/// How many windows a coordinator tries before it aborts.
const WINDOWS: u32 = 4;

#[derive(Debug, Default)]
pub(super) struct CatalogLeases {
    pub(super) grants: Grants,
    /// The last transaction that locked the version row to write it.
    writer: Option<(TxnId, Hold)>,
}

fn version_row() -> KeyRange {
    KeyRange::point(CatalogVersion::key())
}

fn version_in(read: &TabletRead) -> Result<CatalogVersion, TxnError> {
    let row = read.snapshot.get(&CatalogVersion::key(), read.at)?;
    Ok(row.map(|row| CatalogVersion(row.ts)).unwrap_or_default())
}

impl Leadership {
    /// Assigns a commit timestamp within the transaction's window, or within a later one from its
    /// gateway. Also returns the lock that keeps the log in timestamp order.
    pub(super) async fn assign_within(
        &self,
        node: &Node,
        (mut lowest, mut window): (Timestamp, Option<Window>),
        txn: TxnId,
        writes: impl Fn() -> Writes,
    ) -> Result<(Timestamp, MutexGuard<'_, ()>), TxnError> {
        for _ in 0..WINDOWS {
            let in_order = self.log_order.lock().await;
            let at = self.assign(lowest, txn, writes());
            let Some(missed) = window.filter(|it| at > it.until) else { return Ok((at, in_order)) };
            self.release(at);
            drop(in_order);
            let later = Box::pin(missed.extend(node, txn, at)).await?;
            (lowest, window) = (lowest.max(later.after.next()), Some(later));
        }
        Err(TxnError::Conflict)
    }
}

impl Tablet {
    async fn catalog_version(&self) -> Result<CatalogVersion, TxnError> {
        version_in(&self.read(ReadAt::strong(self.inner.clock.now()), &version_row()).await?)
    }

    /// Returns the present version, and the end of the lease if one is granted.
    pub(crate) async fn renew_catalog_lease(
        &self,
        holder: HolderId,
        waits: bool,
    ) -> Result<(CatalogVersion, Option<Timestamp>), TxnError> {
        let (leadership, env) = (self.leadership().await?, &self.inner.env);
        let deadline = env.moment().plus(RENEWAL_WAIT);
        loop {
            let now = self.inner.clock.now().latest;
            self.take(&leadership, now).await?;
            let (until, is_changing) = {
                let mut leases = guard(&leadership.catalog_leases);
                let is_locked =
                    leases.writer.is_some_and(|(txn, hold)| leadership.locks.holds(txn, hold));
                // A write with an unknown outcome, or one from an earlier term, has no such lock.
                match leadership.unseen(&version_row(), Timestamp::MAX).is_empty() {
                    true => (leases.grants.grant(holder, now, is_locked), is_locked),
                    false => (None, true),
                }
            };
            if until.is_some() || !(waits && is_changing) || env.moment() > deadline {
                // The grant comes first: a change between it and this read has to revoke it.
                return Ok((self.catalog_version().await?, until));
            }
            env.sleep(RETRY).await;
        }
    }

    /// Waits until every holder answers or its lease has ended. Returns the present version.
    pub(crate) async fn await_silent_holders(
        &self,
        node: &Node,
        from: HolderId,
    ) -> Result<CatalogVersion, TxnError> {
        let leadership = self.leadership().await?;
        let wait = async {
            if let Step::Revoke(mut live) = self.outwait_silent(node, &leadership).await {
                live.retain(|lease| lease.holder != from);
                self.ask_holders(node, &leadership, live, false).await;
                self.outwait_silent(node, &leadership).await;
            }
            self.catalog_version().await
        };
        self.patiently(Duration::MAX, Box::pin(wait)).await
    }

    /// Locks `writes` exclusively, and then the version row in the lock's mode. An exclusive lock
    /// is granted when no lease is left, with a timestamp above all their uses.
    pub(crate) async fn lock_catalog_version(
        &self,
        node: &Node,
        mut lock: TxnLock,
        writes: Vec<KeyRange>,
        wounds: bool,
    ) -> Result<(Grant, CatalogVersion), TxnError> {
        let (env, wait) = (&self.inner.env, lock.wait);
        let (leadership, asked) = (self.leadership().await?, env.moment());
        let _span = Span::of(Cause::Lock);
        let locked = async {
            if !writes.is_empty() {
                let exclusive = TxnLock { mode: Mode::Exclusive, ..lock };
                lock.held = self.read_locked(exclusive, writes).await?.hold;
            }
            // A request that does not wait does not wound.
            lock.wait = if wounds { wait } else { Duration::ZERO };
            let read = loop {
                match self.read_locked(lock, vec![version_row()]).await {
                    Err(TxnError::Locked) => env.sleep(RETRY).await,
                    read => break read?,
                }
            };
            let (version, lock_wait) = (version_in(&read)?, env.moment().since(asked));
            let used = match (lock.mode, read.hold) {
                (Mode::Exclusive, Some(hold)) if !mutants::is("catalog-leases-ignored") => {
                    self.end_catalog_leases(node, &leadership, (lock.stamp.id, hold)).await?
                }
                _ => Timestamp::MIN,
            };
            Ok(((read.at.max(used), read.hold, lock_wait), version))
        };
        self.patiently(wait, Box::pin(locked)).await
    }

    /// Returns the highest timestamp at which a lease was used. No lease is granted afterwards
    /// while the transaction has its locks.
    async fn end_catalog_leases(
        &self,
        node: &Node,
        leadership: &Leadership,
        (txn, hold): (TxnId, Hold),
    ) -> Result<Timestamp, TxnError> {
        loop {
            {
                let mut leases = guard(&leadership.catalog_leases);
                if !leadership.locks.holds(txn, hold) {
                    return Err(TxnError::Conflict);
                }
                leases.writer = Some((txn, hold));
            }
            match self.outwait_silent(node, leadership).await {
                Step::Commit(used) => return Ok(used),
                Step::Revoke(live) => self.ask_holders(node, leadership, live, true).await,
                Step::Wait(_) => {}
            }
        }
    }

    /// Returns the first step that is not [`Step::Wait`].
    async fn outwait_silent(&self, node: &Node, leadership: &Leadership) -> Step {
        loop {
            let now = self.inner.clock.now().latest;
            let step = guard(&leadership.catalog_leases).grants.step(now);
            let Step::Wait(silent) = step else { return step };
            self.ask_holders(node, leadership, silent, false).await;
            self.inner.env.sleep(PING).await;
        }
    }

    async fn ask_holders(
        &self,
        node: &Node,
        leadership: &Leadership,
        leases: Vec<Granted>,
        revokes: bool,
    ) {
        let ask = |lease: Granted| async move {
            let holder = lease.holder;
            let request = Request::Catalog(CatalogRequest::Ping { holder, revokes });
            let asked = Box::pin(node.ask(holder.node, self.id(), request, Effect::Repeatable));
            let patience = ANSWER + 2 * node.distance(holder.node).unwrap_or_default();
            let reply = match node.env().timeout(patience, asked).await {
                Ok(Ok(Some(highest))) => Reply::Returned(highest),
                Ok(Ok(None)) => Reply::Alive,
                Ok(Err(_)) | Err(_) => Reply::Silent,
            };
            guard(&leadership.catalog_leases).grants.replied(lease, reply);
        };
        join_all(leases.into_iter().map(ask)).await;
    }
}
