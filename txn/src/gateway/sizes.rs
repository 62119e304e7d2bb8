//! Measures the stored size of a key range in the background.

use std::sync::Weak;
use std::time::Duration;

use meridian_storage::KeyRange;
use meridian_truetime::EnvironmentExt;

use super::{Node, tick_after};
use crate::api::Result;

/// How often [`run`] looks for requests.
const INTERVAL: Duration = Duration::from_secs(1);

/// The pause after reading one slice of a range, which leaves the disk to other work.
pub(crate) const SLICE_PAUSE: Duration = Duration::from_millis(1);

/// The most slices that one call measures. Without a limit, a fast-growing range could stall its caller.
const SLICES: u32 = 256;

/// The size of a range in bytes; `None` if `SLICES` slices were not enough to measure it. The next
/// call then continues.
pub(crate) async fn measure(node: &Node, range: &KeyRange) -> Result<Option<u64>> {
    for _ in 0..SLICES {
        let view = node.storage.data.snapshot()?;
        if let Some(size) = view.size_or_measure(range)? {
            return Ok(Some(size));
        }
        drop(view);
        node.env().sleep(SLICE_PAUSE).await;
    }
    Ok(None)
}

/// Measures the ranges whose size was unknown when a query divided them or a status reported them. Runs
/// until the node stops.
pub(crate) async fn run(node: Weak<Node>) {
    while let Some(node) = tick_after(INTERVAL, &node).await {
        if let Err(error) = measure_requested(&node).await {
            tracing::debug!(%error, "could not measure the stored rows");
        }
    }
}

async fn measure_requested(node: &Node) -> Result<()> {
    let ranges = node.storage.data.snapshot()?.take_unmeasured();
    for range in ranges {
        while node.storage.data.snapshot()?.measure_next(&range)? {
            node.env().sleep(SLICE_PAUSE).await;
        }
    }
    Ok(())
}
