//! Process ids. Each node has its own range, so they are unique without coordination.

use std::ops::Range;

use meridian_storage::NodeId;

/// The process id of a session without a connection.
pub(crate) const NONE: i32 = 0;

/// The process ids of a node. Node ids go up to a million, so only low ones get a wide range.
pub(crate) fn range_of(node: NodeId) -> Range<i32> {
    let (first, count) = match i32::try_from(node.get() % 1_000_000).unwrap_or_default() {
        low @ 1..1_000 => (low * 1_000_000, 1_000_000),
        high => (1_000_000_000 + high * 1_000, 1_000),
    };
    first..first + count
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn ranges_do_not_overlap() {
        let nodes = [1, 2, 999, 1_000_000, 1_000, 1_001, 999_999];
        let ranges = nodes.map(|id| range_of(NodeId::new(id)));
        assert!(ranges[0].start > NONE);
        assert!(ranges.is_sorted_by(|low, high| low.end <= high.start));
    }
}
