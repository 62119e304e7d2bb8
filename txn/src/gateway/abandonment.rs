//! Drops a table although one of its tablets has no majority.
//!
//! Such a tablet cannot record the DROP, so if it regained a majority it would still serve a
//! gateway with an old catalog. The transaction therefore marks the table as *abandoned* in the
//! tablet map, and the commit returns only when every running gateway knows of the mark. An
//! unreachable node that is not known to be down may still be using the table, so the DROP fails
//! until that node responds or is removed from the cluster.
//!
//! The tablet stays in the map, because it may have coordinated two-phase commits whose decisions
//! other tablets still wait for. If the tablet regains a majority, its leader removes it from the
//! map. If its nodes leave the cluster, the cluster's repair task (`operation::controller`) does
//! so.

use futures::future::{join_all, try_join_all};
use meridian_replication::TabletDescriptor;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::Timestamp;

use super::Node;
use super::engine::Route;
use super::requests::Request;
use super::retry::{MAX_BACKOFF, RETRY_TIMEOUT, Retry};
use super::rpc::{Effect, ask};
use super::transaction::Transaction;
use super::transaction::state::Wait;
use crate::api::{Result, TxnError};
use crate::tablets::map::{SYSTEM_TABLET, abandoned_key, table_range};

impl Transaction {
    /// Locks all rows of a root (not interleaved) table that the transaction drops. Skips *lost*
    /// tablets, which have no majority because their nodes are down or removed. If a tablet is
    /// lost, marks the table as abandoned.
    ///
    /// # Errors
    /// As for [`Transaction::lock`].
    pub async fn lock_to_drop(&self, table: u64, wait: Wait) -> Result<()> {
        let range = table_range(table);
        if self.state().abandoned.is_empty() {
            match self.lock(&range, wait).await {
                Err(TxnError::Unavailable { tablet, .. }) if is_lost(&self.node, tablet).await => {}
                locked => return locked,
            }
        }
        for TabletDescriptor { id, range, .. } in self.node.tablets(&range).await? {
            if is_lost(&self.node, id).await {
                self.put(abandoned_key(table), Vec::new());
                self.state().abandoned.insert(id, table);
            } else {
                self.lock(&range, wait).await?;
            }
        }
        Ok(())
    }
}

/// Before the commit, checks that the tablets that `lock_to_drop` skipped still have no majority,
/// and fails with a conflict otherwise. Returns the tables that the commit will mark as abandoned.
pub(super) async fn confirm(txn: &Transaction) -> Result<Vec<u64>> {
    let mut tables = Vec::new();
    let abandoned = {
        let state = txn.state();
        state
            .schema
            .keys()
            .try_for_each(|table| txn.node.tablet_map.check_not_abandoned(*table))?;
        state.abandoned.clone()
    };
    for (tablet, table) in abandoned {
        // ROLLBACK TO may have undone the DROP, so skip the table unless the write that marks it as
        // abandoned is still buffered.
        let key = meridian_storage::KeyRange::point(abandoned_key(table));
        if txn.own_writes().within(&[key])?.contains_key(&abandoned_key(table)) {
            Box::pin(is_lost(&txn.node, tablet)).await.then_some(()).ok_or(TxnError::Conflict)?;
            tables.push(table);
        }
    }
    Ok(tables)
}

async fn is_gone(node: &Node, peer: NodeId) -> bool {
    node.membership().is_removed(peer) || node.transport().is_down(peer).await
}

/// Whether a tablet is *lost*: at least half of its voters are down or removed. Returns false if
/// any peer is unreachable without being known to be down or removed, because that peer may still
/// be using the table.
async fn is_lost(node: &Node, tablet: TabletId) -> bool {
    let has_leader =
        tablet != SYSTEM_TABLET && matches!(node.engine.reads.route(tablet), Route::Leader);
    let Some(TabletDescriptor { voters, .. }) = node.tablet_map.get(tablet).filter(|_| has_leader)
    else {
        return false;
    };
    let gone = join_all(voters.iter().map(|voter| is_gone(node, *voter))).await;
    let notified =
        node.roster.peers().into_iter().map(|peer| notify(node, peer, &[], Timestamp::MIN));
    gone.into_iter().filter(|is_gone| *is_gone).count() * 2 >= voters.len()
        && try_join_all(notified).await.is_ok()
}

async fn notify(node: &Node, peer: NodeId, tables: &[u64], at: Timestamp) -> Result<()> {
    let request = Request::Abandoned { tables: tables.to_vec(), at };
    match ask(node, peer, SYSTEM_TABLET, request, Effect::Repeatable).await {
        Err(_) if is_gone(node, peer).await => Ok(()),
        notified => notified,
    }
}

/// After the commit, notifies every running gateway that these tables are abandoned, and waits
/// until each has acknowledged.
pub(super) async fn announce(node: &Node, tables: &[u64], at: Timestamp) -> Result<()> {
    let retry = &Retry::new(node, RETRY_TIMEOUT);
    let notified = node.roster.peers().into_iter().chain([node.id()]).map(|peer| async move {
        while notify(node, peer, tables, at).await.is_err() {
            let reason = format!("node {} has not confirmed that the table is dropped", peer.get());
            retry.pause(MAX_BACKOFF, TxnError::Unknown { reason }).await?;
        }
        Ok(())
    });
    try_join_all(notified).await.map(drop)
}
