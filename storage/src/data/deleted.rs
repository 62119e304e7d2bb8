//! Key ranges that hold only deleted rows, so that scans can skip them.
//!
//! Tombstones stay for the retention period. In a table that is used as a queue they precede the first
//! row, and every scan would step over all of them. A scan that passes a long [`Run`] of deleted rows
//! therefore records it as a *span*, and later scans seek past that.
//!
//! # Invariant
//!
//! The newest version of every key in a span is a tombstone at or below the span's timestamp. A write
//! removes its key from the span. Spans belong to the [layers](super::file::Layers) of a snapshot, so
//! they always agree with its rows. They are kept only in memory.

use imbl::OrdMap;
use meridian_truetime::Timestamp;

use super::scan::Direction;
use crate::range::KeyRange;

/// A shorter run is not recorded, because a seek costs almost as much as the steps.
const MIN_RUN: usize = 16;
/// A longer run is recorded in parts, because commits wait while a part is checked.
const MAX_RUN: usize = 1_024;
/// With more spans than this, all are forgotten.
const MAX_SPANS: usize = 4_096;

/// The keys from `start` up to, but not including, `end`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Span {
    pub(super) start: Vec<u8>,
    pub(super) end: Vec<u8>,
    /// Reads at or above this timestamp find no row.
    pub(super) since: Timestamp,
}

impl Span {
    /// The boundary at which a scan enters the span, and the one at which it leaves.
    pub(super) fn boundaries(&self, direction: Direction) -> (&[u8], &[u8]) {
        match direction {
            Direction::Forward => (&self.start, &self.end),
            Direction::Backward => (&self.end, &self.start),
        }
    }
}

/// Disjoint spans, by their first keys.
#[derive(Clone, Debug, Default)]
pub(super) struct DeletedSpans(OrdMap<Vec<u8>, Span>);

impl DeletedSpans {
    pub(super) fn containing(&self, key: &[u8]) -> Option<&Span> {
        self.0.get_prev(key).map(|(_, span)| span).filter(|span| key < span.end.as_slice())
    }

    /// Removes a key that is written.
    pub(super) fn remove_key(&mut self, key: &[u8]) {
        if self.containing(key).is_some() {
            self.remove(&KeyRange::point(key));
        }
    }

    /// Removes a range in which any key may be written.
    pub(super) fn remove(&mut self, range: &KeyRange) {
        let first = self.containing(&range.start).map_or(&range.start, |span| &span.start);
        let spans = self.0.range(first.clone()..).map(|(_, span)| span);
        let overlaps = |span: &&Span| range.end.as_ref().is_none_or(|end| span.start < *end);
        for span in spans.take_while(overlaps).cloned().collect::<Vec<_>>() {
            self.0.remove(&span.start);
            if span.start < range.start {
                self.put(Span { end: range.start.clone(), ..span.clone() });
            }
            if let Some(end) = range.end.as_ref().filter(|end| **end < span.end) {
                self.put(Span { start: end.clone(), ..span });
            }
        }
    }

    /// Adds a span, and merges the chain of spans that adjoin it. Merging raises a span's timestamp, so
    /// the deletions of the last two seconds are kept apart: statements with a slightly older snapshot
    /// can still skip all the others.
    pub(super) fn insert(&mut self, new: Span) {
        self.remove(&KeyRange::new(new.start.clone(), Some(new.end.clone())));
        let second = |span: &Span| span.since.as_micros() / 1_000_000;
        let (settled, mut start) = (second(&new).saturating_sub(2), new.start.clone());
        self.put(new);
        while let Some((_, before)) = self.0.range(..start.clone()).next_back()
            && before.end == start
        {
            start.clone_from(&before.start);
        }
        let Some(mut merged) = self.0.remove(&start) else { return };
        while let Some(next) = self.0.remove(&merged.end) {
            if second(&merged).max(settled) == second(&next).max(settled) {
                (merged.end, merged.since) = (next.end, merged.since.max(next.since));
            } else {
                self.put(std::mem::replace(&mut merged, next));
            }
        }
        self.put(merged);
    }

    fn put(&mut self, span: Span) {
        if self.0.len() >= MAX_SPANS {
            self.0.clear();
        }
        self.0.insert(span.start.clone(), span);
    }
}

/// The consecutive deleted rows that a scan has just passed.
#[derive(Debug)]
pub(super) struct Run {
    direction: Direction,
    /// The boundary at which the run begins. `None` if there is no run.
    from: Option<Vec<u8>>,
    last_key: Vec<u8>,
    rows: usize,
    since: Timestamp,
}

impl Run {
    pub(super) fn new(direction: Direction) -> Self {
        Self { direction, from: None, last_key: Vec::new(), rows: 0, since: Timestamp::MIN }
    }

    pub(super) fn has_begun(&self) -> bool {
        self.from.is_some()
    }

    /// Adds a key whose newest version is a tombstone. Returns a part of the run if that is long.
    pub(super) fn add(&mut self, key: &[u8], deleted_at: Timestamp) -> Option<Span> {
        self.from.get_or_insert_with(|| match self.direction {
            Direction::Forward => key.to_vec(),
            Direction::Backward => successor(key),
        });
        key.clone_into(&mut self.last_key);
        (self.rows, self.since) = (self.rows + 1, self.since.max(deleted_at));
        let part = (self.rows == MAX_RUN).then(|| self.end(None))??;
        self.begin_after(&part);
        Some(part)
    }

    /// Begins a run that adjoins a span.
    pub(super) fn begin_after(&mut self, span: &Span) {
        self.from = Some(span.boundaries(self.direction).1.to_vec());
    }

    /// Ends the run, and returns it if it is worth recording. `next` is the span that the scan has
    /// reached, if any.
    pub(super) fn end(&mut self, next: Option<&Span>) -> Option<Span> {
        let from = self.from.take()?;
        let since = std::mem::replace(&mut self.since, Timestamp::MIN);
        if std::mem::take(&mut self.rows) < MIN_RUN {
            return None;
        }
        let to = next.map(|span| span.boundaries(self.direction).0.to_vec());
        let (start, end) = match self.direction {
            Direction::Forward => (from, to.unwrap_or_else(|| successor(&self.last_key))),
            Direction::Backward => (to.unwrap_or_else(|| self.last_key.clone()), from),
        };
        Some(Span { start, end, since })
    }
}

fn successor(key: &[u8]) -> Vec<u8> {
    [key, &[0]].concat()
}
