//! A gateway's estimate of which tablets are linked. A wrong estimate costs only time.

use std::collections::BTreeMap;
use std::time::Duration;

use meridian_storage::TabletId;
use meridian_truetime::Moment;

use super::messages::LINK_IDLE;

/// Leaves a request time to arrive before the link is removed.
const LIFETIME: Duration = LINK_IDLE.saturating_sub(Duration::from_secs(1));

/// When this gateway last committed in each set of tablets.
#[derive(Debug, Default)]
pub(crate) struct RecentLinks(BTreeMap<Vec<TabletId>, Moment>);

impl RecentLinks {
    /// Records a commit that writes these tablets. Returns whether an earlier one has linked them.
    pub(crate) fn record(&mut self, tablets: Vec<TabletId>, now: Moment) -> bool {
        let is_recent = |at: Moment| now.since(at) < LIFETIME;
        let is_linked = self.0.insert(tablets, now).is_some_and(is_recent);
        if !is_linked {
            self.0.retain(|_, at| is_recent(*at));
        }
        is_linked
    }
}
