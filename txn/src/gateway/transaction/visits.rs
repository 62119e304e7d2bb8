//! Counts the tablets, nodes and round trips of a transaction, for EXPLAIN ANALYZE.

use std::time::Duration;

use meridian_storage::{NodeId, TabletId};
use serde::de::DeserializeOwned;

use super::Transaction;
use super::state::Visits;
use crate::api::Result;
use crate::gateway::rpc::{Effect, Rpc, ask};

impl Transaction {
    /// Returns the request statistics, and resets them.
    pub fn take_visits(&self) -> Visits {
        std::mem::take(&mut self.state().visits)
    }

    /// Records that `node` served `tablet`, which took `round_trips` requests to other nodes.
    pub fn visited(&self, tablet: TabletId, node: NodeId, round_trips: u32) {
        self.state().visits.add(tablet, node, round_trips);
    }

    /// Records time spent waiting for locks.
    pub fn waited(&self, lock_wait: Duration) {
        let mut state = self.state();
        state.lock_wait += lock_wait;
        state.visits.lock_wait += lock_wait;
    }

    /// Sends a request to a tablet's leader. Returns the response, and the duration of the attempt
    /// that succeeded.
    pub(crate) async fn ask<T: DeserializeOwned + Send>(
        &self,
        tablet: TabletId,
        request: impl Rpc,
        effect: Effect,
    ) -> Result<(T, Duration)> {
        let (node, env) = (&self.node, self.node.env());
        let (mut leader, mut sent, mut round_trips) = (None, env.moment(), 0);
        let asked = node.at_leader(tablet, |to| {
            // `at_leader` calls this closure once per attempt, and returns the last attempt's
            // response. Record the node and start time of that attempt.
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
