//! The steps of MVCC garbage collection that all engines share: choosing the *horizon* (the
//! timestamp below which reads fail), and finding the versions that it makes obsolete. Keys are
//! scanned in *slices*: consecutive ranges with a limited number of bytes each.

use std::collections::BTreeSet;
use std::time::Duration;

use futures::future::join_all;
use meridian_storage::{KeyRange, NodeId};
use meridian_truetime::{EnvironmentExt, Timestamp, Work};

use super::{Node, requests};
use crate::api::Result;
use crate::tablets::protected_timestamps::horizon;

/// The `(minimum, maximum)` interval between garbage collection runs. The interval is a quarter of
/// the retention period of old versions, clamped to these limits.
pub(crate) const INTERVAL: (Duration, Duration) =
    (Duration::from_millis(250), Duration::from_mins(15));

/// The approximate size of a slice in bytes. A garbage collection entry in a tablet's Raft log
/// covers one slice, so this also bounds the work of applying such an entry.
const SLICE: usize = 1 << 20;

/// The pause between two slices, which leaves the disk to other work.
const SLICE_PAUSE: Duration = Duration::from_millis(2);

/// Computes the garbage collection horizon from the retention period and the oldest read of each
/// gateway. Returns `None` the first time that a gateway fails to respond, and adds the gateway to
/// `silent`. Later calls proceed without that gateway until it responds again.
pub(crate) async fn find_horizon(
    node: &Node,
    retention: Duration,
    silent: &mut BTreeSet<NodeId>,
) -> Option<Timestamp> {
    // A read that begins after its gateway has answered is not reported, but must still be above
    // the horizon. So read the clock before asking, and subtract a margin for gateways whose clocks
    // are behind.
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

/// The result of scanning one slice of keys.
#[derive(Debug)]
pub(crate) struct Slice {
    versions: u64,
    /// The number of obsolete versions.
    pub(crate) garbage: u64,
    /// The highest horizon at which none of the other versions is obsolete.
    pub(crate) live_through: Timestamp,
    /// The first key of the next slice. `None` if the scan has reached the end of the range.
    pub(crate) next: Option<Vec<u8>>,
}

impl Slice {
    /// Accounts for the scan's CPU time in simulations, and pauses.
    pub(crate) async fn pause(&self, node: &Node) {
        node.env().work(Work::Read(self.versions)).await;
        node.env().sleep(SLICE_PAUSE).await;
    }
}

/// Counts the obsolete versions in the first slice of a range.
pub(crate) fn scan_slice(node: &Node, rest: &KeyRange, horizon: Timestamp) -> Result<Slice> {
    let mut slice = Slice { versions: 0, garbage: 0, live_through: Timestamp::MAX, next: None };
    let mut bytes = 0;
    // The versions of a key come newest first.
    let mut last: Option<(Vec<u8>, Timestamp)> = None;
    for version in node.storage.data.snapshot()?.versions(rest)? {
        let (key, at, value) = version?;
        let replaced_at = match &last {
            Some((before, newer)) if *before == key => *newer,
            // End the slice only at a new key, so that all versions of a key are in one slice.
            _ if bytes >= SLICE => {
                slice.next = Some(key);
                break;
            }
            _ => Timestamp::MAX,
        };
        bytes += key.len() + value.as_ref().map_or(0, Vec::len) + 8;
        slice.versions += 1;
        let obsolete_at = if value.is_none() { at } else { replaced_at };
        if obsolete_at <= horizon {
            slice.garbage += 1;
        } else {
            slice.live_through = slice.live_through.min(obsolete_at.prev());
        }
        last = Some((key, at));
    }
    Ok(slice)
}
