//! What a transaction costs besides time: messages, log writes and rows.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_truetime::world::Done;

use super::testbed::Testbed;

/// How long the cluster is left idle, to measure its background traffic.
pub(super) const IDLE: Duration = Duration::from_secs(10);

/// The messages and the work of all nodes so far.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Traffic {
    messages: u64,
    round_trips: u64,
    bytes: u64,
    cross_region_bytes: u64,
    done: Done,
}

impl Traffic {
    pub(super) fn of(testbed: &Testbed<'_>) -> Self {
        let cluster = &testbed.cluster;
        let links = cluster.network().links();
        let crossing =
            links.iter().filter(|it| testbed.region_of(it.from) != testbed.region_of(it.to));
        Self {
            messages: links.iter().map(|link| link.messages).sum(),
            round_trips: links.iter().map(|link| link.requests).sum(),
            bytes: links.iter().map(|link| link.bytes).sum(),
            cross_region_bytes: crossing.map(|link| link.bytes).sum(),
            done: cluster.world().worked(),
        }
    }

    /// By their names in results.
    fn since(self, before: Self) -> [(&'static str, u64); 7] {
        let (done, earlier) = (self.done, before.done);
        [
            ("messages", self.messages - before.messages),
            ("round_trips", self.round_trips - before.round_trips),
            ("bytes", self.bytes - before.bytes),
            ("cross_region_bytes", self.cross_region_bytes - before.cross_region_bytes),
            ("log_syncs", done.syncs - earlier.syncs),
            ("rows_read", done.rows_read - earlier.rows_read),
            ("rows_written", done.rows_written - earlier.rows_written),
        ]
    }
}

/// The costs of one transaction without the background traffic, and how long it holds a tablet's locks.
pub(super) fn costs(
    busy: (Traffic, Traffic),
    idle: (Traffic, Traffic),
    lasted: Duration,
    transactions: u64,
) -> BTreeMap<String, f64> {
    let mut costs = BTreeMap::new();
    let holds = busy.1.done.holds - busy.0.done.holds;
    if let Ok(holds @ 1..) = u32::try_from(holds) {
        let held = (busy.1.done.held - busy.0.done.held) / holds;
        costs.insert("lock_hold_ms".to_owned(), held.as_secs_f64() * 1e3);
    }
    if transactions == 0 {
        return costs;
    }
    for ((name, busy), (_, idle)) in busy.1.since(busy.0).into_iter().zip(idle.1.since(idle.0)) {
        #[expect(clippy::cast_precision_loss, reason = "nobody counts to 2^52")]
        let [busy, idle, count] = [busy, idle, transactions].map(|count| count as f64);
        let background = idle * lasted.as_secs_f64() / IDLE.as_secs_f64();
        costs.insert(name.to_owned(), ((busy - background) / count).max(0.0));
    }
    costs
}
