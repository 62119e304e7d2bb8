//! The tombstones of the tablet map that a node has read, and need not read again.
//!
//! Tombstones are permanent, so a scan of the whole map would take longer with every dropped table.
//! The map is ordered by tablet id, and a scan can therefore skip a run of consecutive tombstones.

use std::collections::BTreeMap;
use std::ops::Range;

use meridian_storage::TabletId;

/// The shortest run that scans skip. Reading fewer rows costs less than another request.
const SHORTEST_RUN: u64 = 256;

/// Runs of tablet ids: the first id of each, and the id after its last.
#[derive(Debug, Default)]
pub(super) struct Tombstones(BTreeMap<u64, u64>);

impl Tombstones {
    pub(super) fn insert(&mut self, tablet: TabletId) {
        let id = tablet.get();
        let start = match self.0.range(..=id).next_back() {
            Some((_, end)) if id < *end => return,
            Some((start, end)) if id == *end => *start,
            _ => id,
        };
        let end = self.0.remove(&(id + 1)).unwrap_or(id + 1);
        self.0.insert(start, end);
    }

    /// The runs that are worth skipping, in order. An id without a row ends a run, because its tablet may
    /// still be listed later.
    pub(super) fn long_runs(&self) -> impl Iterator<Item = Range<TabletId>> {
        let long = self.0.iter().filter(|(start, end)| *end - *start >= SHORTEST_RUN);
        long.map(|(start, end)| TabletId::new(*start)..TabletId::new(*end))
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn long_runs_are_found_in_any_order_of_insertion(
            spans in prop::collection::vec((2_u64..1_500, 1_u64..400, any::<bool>()), 0..8),
        ) {
            let (mut tombstones, mut is_gone) = (Tombstones::default(), vec![false; 2_000]);
            for (start, length, is_descending) in spans {
                for step in 0..length {
                    let id = start + if is_descending { length - 1 - step } else { step };
                    tombstones.insert(TabletId::new(id));
                    is_gone[usize::try_from(id).expect("small")] = true;
                }
            }
            let (mut expected, mut start) = (Vec::new(), 0);
            for run in is_gone.chunk_by(PartialEq::eq) {
                let end = start + run.len() as u64;
                if run[0] && end - start >= SHORTEST_RUN {
                    expected.push(TabletId::new(start)..TabletId::new(end));
                }
                start = end;
            }
            prop_assert_eq!(tombstones.long_runs().collect::<Vec<_>>(), expected);
        }
    }
}
