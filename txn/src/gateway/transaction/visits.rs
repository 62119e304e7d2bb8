//! Counts the tablets, nodes and round trips of a transaction, for EXPLAIN ANALYZE.

use std::time::Duration;

use meridian_storage::{NodeId, TabletId};
use serde::de::DeserializeOwned;

use super::Transaction;
use super::state::Visits;
use crate::api::TxnError;
use crate::gateway::rpc::{Effect, Rpc, ask};

impl Transaction {
    /// What its requests have come to since this was last asked.
    pub fn take_visits(&self) -> Visits {
        std::mem::take(&mut self.state().visits)
    }

    /// For it, a node has answered for a tablet, after so many requests to other nodes.
    pub fn visited(&self, tablet: TabletId, node: NodeId, round_trips: u32) {
        self.state().visits.add(tablet, node, round_trips);
    }

    /// It has waited for locks.
    pub fn waited(&self, lock_wait: Duration) {
        let mut state = self.state();
        state.lock_wait += lock_wait;
        state.visits.lock_wait += lock_wait;
    }

    /// Asks a tablet's leader; what it says, and how long it took to say so.
    pub(crate) async fn ask<T: DeserializeOwned + Send>(
        &self,
        tablet: TabletId,
        request: impl Rpc,
        effect: Effect,
    ) -> Result<(T, Duration), TxnError> {
        let (node, env) = (&self.node, self.node.env());
        let (mut leader, mut sent, mut round_trips) = (None, env.moment(), 0);
        let asked = node.at_leader(tablet, |to| {
            // Whoever was asked before didn't lead.
            (leader, sent) = (Some(to), env.moment());
            round_trips += u32::from(to != node.id());
            ask(node, to, tablet, request.clone(), effect)
        });
        let answer = asked.await;
        if let Some(leader) = leader {
            self.visited(tablet, leader, round_trips);
        }
        Ok((answer?, env.moment().since(sent)))
    }
}
