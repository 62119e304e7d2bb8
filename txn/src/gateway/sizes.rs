//! Measures the stored size of a key range in the background.

use std::time::Duration;

use meridian_storage::KeyRange;
use meridian_truetime::EnvironmentExt;

use super::Node;
use crate::api::Result;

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

/// Measures the ranges that a query could not divide because their size was unknown.
pub(crate) async fn measure_requested(node: &Node) -> Result<()> {
    let ranges = node.storage.data.snapshot()?.take_unmeasured();
    for range in ranges {
        measure(node, &range).await?;
    }
    Ok(())
}
