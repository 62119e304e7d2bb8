//! Reads of global tables under read leases, which take no locks. The engine checks them at the commit.

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::Timestamp;

use super::Transaction;
use crate::api::{Leased, ReadAt, Row};
use crate::gateway::reads::{Request, Stale};
use crate::gateway::rpc::Effect;

impl Transaction {
    /// How it reads under a lease now.
    #[must_use]
    pub fn lease_read(&self) -> ReadAt {
        ReadAt::Strong { min: self.seen(), began: self.node.clock().now().latest }
    }

    /// It has read ranges of a tablet that stay as they are from `at` to `until`.
    pub fn read_under_lease(
        &self,
        tablet: TabletId,
        ranges: impl IntoIterator<Item = KeyRange>,
        (at, until): (Timestamp, Timestamp),
    ) {
        let mut state = self.state();
        state.after = state.after.max(at);
        let leased = state.leased.entry(tablet).or_insert(Leased { until, ranges: Vec::new() });
        leased.until = leased.until.min(until);
        leased.ranges.extend(ranges);
    }

    /// Reads rows of one tablet under a lease, if it is global and the nearest replica has one.
    pub(super) async fn get_leased(
        &self,
        tablet: TabletId,
        keys: &[Vec<u8>],
    ) -> Option<Vec<Option<Row>>> {
        let (node, holder) = (&self.node, self.node.lease_holder(tablet)?);
        let request = Stale::Leased { tablet, keys: keys.to_vec(), at: self.lease_read() };
        let ask = node.ask(holder, tablet, Request::Stale(request), Effect::Repeatable);
        let (valid, rows) = node.at_lease_holder(holder, Box::pin(ask)).await?;
        self.visited(tablet, holder, u32::from(holder != node.id()));
        self.read_under_lease(tablet, keys.iter().map(|key| KeyRange::point(key.clone())), valid);
        Some(rows)
    }
}
