//! Records which writes the engine has sent before the commit, and whether they are still current.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use meridian_storage::{KeyRange, TabletId};

use crate::api::{LockEpoch, OwnWrites};

/// The number of chunks that each tablet has acknowledged. `None` if any may be missing.
type Counts = BTreeMap<TabletId, Option<u64>>;

/// What a transaction has sent before its commit.
#[derive(Debug, Default)]
pub(crate) struct EarlyChunks {
    /// The ranges that the transaction has locked exclusively.
    locked: Vec<KeyRange>,
    pattern: Pattern,
    /// By the first keys of their ranges.
    pub(crate) sent: BTreeMap<Vec<u8>, Sent>,
    /// The size of the spilled writes when the last task started.
    pub(crate) spilled_bytes: usize,
    /// A running task holds this lock.
    pub(crate) counts: Option<Arc<tokio::sync::Mutex<Counts>>>,
}

/// What the transaction has written since its last exclusive lock.
#[derive(Debug, Default)]
struct Pattern {
    /// The last key in a locked range.
    last: Vec<u8>,
    has_descended: bool,
    /// Whether it has written outside the locked ranges, for example to an index.
    has_others: bool,
}

/// The chunks for one tablet.
#[derive(Debug)]
pub(crate) struct Sent {
    pub(crate) tablet: TabletId,
    pub(crate) held: LockEpoch,
    /// The chunks have all writes in this range, which starts with the tablet.
    pub(crate) range: KeyRange,
    pub(crate) is_outdated: bool,
}

impl EarlyChunks {
    pub(super) fn on_lock(&mut self, range: &KeyRange) {
        self.pattern = Pattern::default();
        if !self.locked.contains(range) {
            self.locked.push(range.clone());
        }
    }

    /// Whether the transaction writes ascending keys into a locked range. Only then do chunks stay current.
    pub(crate) fn is_loading(&self) -> bool {
        !self.pattern.last.is_empty() && !self.pattern.has_descended
    }

    /// Whether it writes nothing else meanwhile. Other writes are cheaper while they stay in memory.
    pub(super) fn is_only_loading(&self) -> bool {
        self.is_loading() && !self.pattern.has_others
    }

    pub(super) fn on_write(&mut self, key: &[u8]) {
        let Pattern { last, has_descended, has_others } = &mut self.pattern;
        if self.locked.iter().any(|locked| locked.contains(key)) {
            *has_descended |= key <= last.as_slice();
            key.clone_into(last);
        } else {
            *has_others = true;
        }
        let mut before = self.sent.range_mut::<[u8], _>((Bound::Unbounded, Bound::Included(key)));
        if let Some((_, sent)) = before.next_back() {
            sent.is_outdated |= sent.range.contains(key);
        }
    }

    /// [`Self::on_write`] for each row. Of a sorted run, only the ends usually matter.
    pub(super) fn on_writes(&mut self, rows: &[(Vec<u8>, Vec<u8>)]) {
        if let [(first, _), .., (last, _)] = rows
            && rows.is_sorted_by(|(one, _), (next, _)| one < next)
            && self.locked.iter().any(|locked| locked.contains(first) && locked.contains(last))
            && self
                .sent
                .range::<Vec<u8>, _>((Bound::Excluded(first), Bound::Included(last)))
                .next()
                .is_none()
        {
            self.on_write(first);
            self.on_write(last);
        } else {
            rows.iter().for_each(|(key, _)| self.on_write(key));
        }
    }

    /// Call this when the transaction undoes writes or releases locks.
    pub(super) fn on_undo(&mut self) {
        (self.locked, self.pattern) = Default::default();
        self.sent.values_mut().for_each(|sent| sent.is_outdated = true);
    }

    pub(crate) fn is_locked(&self, range: &KeyRange) -> bool {
        self.locked.iter().any(|locked| locked.contains_range(range))
    }

    /// Extends the sent range of a tablet over the writes that can follow it, and returns the extension.
    pub(crate) fn extend(
        &mut self,
        (tablet, held): (TabletId, LockEpoch),
        range: &KeyRange,
        writes: &OwnWrites,
    ) -> Option<KeyRange> {
        // The ranges of tablets change only when the locks on them are lost.
        let mut earlier =
            self.sent.values().filter(|it| it.tablet == tablet || it.range.overlaps(range));
        let start = match (earlier.next(), earlier.next()) {
            (None, _) => range.start.clone(),
            (Some(own), None)
                if (own.tablet, own.held, &own.range.start) == (tablet, held, &range.start)
                    && !own.is_outdated =>
            {
                own.range.end.clone()?
            }
            _ => return None,
        };
        let next = writes.spilled_prefix(&KeyRange::new(start, range.end.clone()))?;
        let range = KeyRange::new(range.start.clone(), next.end.clone());
        self.sent.insert(range.start.clone(), Sent { tablet, held, range, is_outdated: false });
        Some(next)
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    proptest! {
        #[test]
        fn a_run_of_writes_has_the_effect_of_its_keys(
            bounds in prop::array::uniform6(0..12_u8),
            mut keys in prop::collection::vec(0..12_u8, 0..5),
            is_sorted: bool,
        ) {
            let range = |at: usize| {
                let (a, b) = (bounds[at], bounds[at + 1]);
                KeyRange::new([a.min(b)], Some(vec![a.max(b) + 1]))
            };
            let [mut together, mut singly] = [(); 2].map(|()| {
                let mut chunks = EarlyChunks::default();
                chunks.on_lock(&range(0));
                chunks.on_write(&[3]);
                for range in [range(2), range(4)] {
                    let (tablet, held) = (TabletId::new(2), LockEpoch::NONE);
                    chunks.sent.insert(range.start.clone(), Sent { tablet, held, range, is_outdated: false });
                }
                chunks
            });
            if is_sorted {
                keys.sort_unstable();
            }
            together.on_writes(&keys.iter().map(|key| (vec![*key], Vec::new())).collect::<Vec<_>>());
            keys.iter().for_each(|key| singly.on_write(&[*key]));
            prop_assert_eq!(format!("{together:?}"), format!("{singly:?}"));
        }
    }
}
