//! The steps of MVCC garbage collection that all engines share: choosing the horizon, and finding
//! the versions below it.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use meridian_storage::{KeyRange, NodeId};
use meridian_truetime::{EnvironmentExt, Timestamp, Work};

use super::{Node, requests};
use crate::api::TxnError;
use crate::tablets::protected_timestamps::horizon;

/// Tablets are looked through four times in a retention period, but no more and no less often than
/// this.
pub(crate) const INTERVAL: (Duration, Duration) =
    (Duration::from_millis(250), Duration::from_mins(15));

/// So many bytes are looked through at a time: about what one entry of the log has every replica do.
const SLICE: usize = 1 << 20;

/// Between two slices: others want the disk, too.
const BREATH: Duration = Duration::from_millis(2);

/// Finds out below which timestamp nobody reads any more; none if a gateway doesn't say that did so before.
/// Those who don't are `silent`.
pub(crate) async fn find_horizon(
    node: &Node,
    retention: Duration,
    silent: &mut BTreeSet<NodeId>,
) -> Option<Timestamp> {
    // Taken before the gateways are asked, and as early as any of their clocks may have it.
    let now = node.clock().now().earliest.minus(node.uncertainty().margin());
    let members = node.current_members();
    let asks = members
        .iter()
        .map(|member| async { (member.id, requests::oldest_read(node, member.id).await) });
    let (mut oldest, mut may_answer) = (Timestamp::MAX, false);
    for (gateway, answer) in join_all(asks).await {
        match answer {
            Ok(read) => {
                silent.remove(&gateway);
                oldest = oldest.min(read);
            }
            Err(_) => may_answer |= silent.insert(gateway),
        }
    }
    if may_answer {
        return None;
    }
    let horizon = horizon(now, retention, oldest);
    node.readers().set_horizon(horizon);
    Some(horizon)
}

/// What was found in a slice.
#[derive(Debug, Default)]
pub(crate) struct Slice {
    versions: u64,
    /// Versions that can be collected.
    pub(crate) garbage: u64,
    /// Where the next one begins.
    pub(crate) next: Option<Vec<u8>>,
}

impl Slice {
    /// Takes the time that looking at it has cost, and lets others go on.
    pub(crate) async fn rest(&self, node: &Node) {
        node.env().work(Work::Read(self.versions)).await;
        node.env().sleep(BREATH).await;
    }
}

/// Looks at the beginning of a range.
pub(crate) fn look_at(node: &Node, rest: &KeyRange, horizon: Timestamp) -> Result<Slice, TxnError> {
    let mut slice = Slice::default();
    let mut bytes = 0;
    // The key, and whether its newest version at or below the horizon has passed by.
    let mut last: Option<(Vec<u8>, bool)> = None;
    for version in node.storage.data.snapshot()?.versions(rest)? {
        let (key, at, value) = version?;
        let settled = match &last {
            Some((before, settled)) if *before == key => *settled,
            // All versions of a key are in one slice.
            _ if bytes >= SLICE => {
                slice.next = Some(key);
                break;
            }
            _ => false,
        };
        bytes += key.len() + value.as_ref().map_or(0, Vec::len) + 8;
        slice.versions += 1;
        if at <= horizon && (settled || value.is_none()) {
            slice.garbage += 1;
        }
        last = Some((key, settled || at <= horizon));
    }
    Ok(slice)
}
