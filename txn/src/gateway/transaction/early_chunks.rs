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
