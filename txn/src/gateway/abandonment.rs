//! Drops a table although one of its tablets has no majority.
//!
//! Such a tablet cannot raise its fence, so after its return it would serve a gateway with an old
//! catalog. The transaction therefore records in the tablet map that the table is *abandoned*, and its
//! commit returns only when every gateway knows that or is not running. A node that is merely silent may
//! be serving the table behind a partition, and prevents all this until it is removed.
//!
//! The tablet stays in the map, because it may know outcomes that other tablets wait for. Its leader
//! removes it when it returns, and the controller does when its nodes leave the cluster.

use futures::future::{join_all, try_join_all};
use meridian_replication::TabletDescriptor;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::Timestamp;

use super::engine::Route;
use super::reads::Request;
use super::routing::{PATIENCE, PAUSE};
use super::rpc::Effect;
use super::transaction::Wait;
use super::{Node, Transaction};
use crate::api::TxnError;
use crate::tablets::map::{SYSTEM_TABLET, abandoned_key, table_range};

impl Transaction {
    /// Locks all rows of a root table that the transaction drops, except in tablets whose nodes are gone.
    ///
    /// # Errors
    /// As for [`Transaction::lock`].
    pub async fn lock_to_drop(&self, table: u64, wait: Wait) -> Result<(), TxnError> {
        let range = table_range(table);
        if self.state().abandoned.is_empty() {
            match self.lock(&range, wait).await {
                Err(TxnError::Unavailable { tablet, .. }) if self.node.is_lost(tablet).await => {}
                locked => return locked,
            }
        }
        for TabletDescriptor { id, range, .. } in self.node.tablets(&range).await? {
            if self.node.is_lost(id).await {
                self.put(abandoned_key(table), Vec::new());
                self.state().abandoned.insert(id, table);
            } else {
                self.lock(&range, wait).await?;
            }
        }
        Ok(())
    }

    /// Before the commit: returns the tables that it abandons, whose tablets must still be lost.
    pub(super) async fn confirm_abandoned(&self) -> Result<Vec<u64>, TxnError> {
        let mut tables = Vec::new();
        let abandoned = {
            let state = self.state();
            state
                .schema
                .keys()
                .try_for_each(|table| self.node.tablet_map().check_not_abandoned(*table))?;
            state.abandoned.clone()
        };
        for (tablet, table) in abandoned {
            // ROLLBACK TO may have undone the DROP.
            let key = meridian_storage::KeyRange::point(abandoned_key(table));
            if self.own_writes().within(&[key])?.contains_key(&abandoned_key(table)) {
                Box::pin(self.node.is_lost(tablet))
                    .await
                    .then_some(())
                    .ok_or(TxnError::Conflict)?;
                tables.push(table);
            }
        }
        Ok(tables)
    }
}

impl Node {
    async fn is_gone(&self, node: NodeId) -> bool {
        self.membership().is_removed(node) || self.transport().is_down(node).await
    }

    /// Whether a tablet's voters are too few without the nodes that are gone, and all others answer.
    async fn is_lost(&self, tablet: TabletId) -> bool {
        let has_leader =
            tablet != SYSTEM_TABLET && matches!(self.engine().route(tablet), Route::Leader);
        let Some(TabletDescriptor { voters, .. }) =
            self.tablet_map().get(tablet).filter(|_| has_leader)
        else {
            return false;
        };
        let gone = join_all(voters.iter().map(|voter| self.is_gone(*voter))).await;
        let told =
            self.peers().into_iter().map(|peer| self.tell_abandoned(peer, &[], Timestamp::MIN));
        gone.into_iter().filter(|is_gone| *is_gone).count() * 2 >= voters.len()
            && try_join_all(told).await.is_ok()
    }

    async fn tell_abandoned(
        &self,
        node: NodeId,
        tables: &[u64],
        at: Timestamp,
    ) -> Result<(), TxnError> {
        let request = Request::Abandoned { tables: tables.to_vec(), at };
        match self.ask(node, SYSTEM_TABLET, request, Effect::Repeatable).await {
            Err(_) if self.is_gone(node).await => Ok(()),
            told => told,
        }
    }

    /// After the commit: waits until no running gateway uses these tables.
    pub(super) async fn announce_abandoned(
        &self,
        tables: &[u64],
        at: Timestamp,
    ) -> Result<(), TxnError> {
        let deadline = self.retry_deadline(PATIENCE);
        let told = self.peers().into_iter().chain([self.id()]).map(|node| async move {
            while self.tell_abandoned(node, tables, at).await.is_err() {
                let reason =
                    format!("node {} has not confirmed that the table is dropped", node.get());
                self.pause(PAUSE.1, deadline, TxnError::Unknown { reason }).await?;
            }
            Ok(())
        });
        try_join_all(told).await.map(drop)
    }
}
