//! Iterates over the versions of a range in the memtables and the file together.

use std::cmp::Ordering;
use std::ops::Bound;

use imbl::OrdMap;
use meridian_truetime::Timestamp;
use redb::{AccessGuard, Key, Range};

use super::file::Layers;
use super::memtable::{Position, Value};
use super::rowkey::{RowKey, split};
use super::scan::{Bounds, Direction};
use super::{DataSnapshot, failed};
use crate::error::StorageError;

type StoredValue = Option<&'static [u8]>;

#[cfg(test)]
thread_local! {
    /// How many entries this thread has asked for.
    pub(super) static STEPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// One version of a row, which must be dropped before its snapshot. redb's owned guards would lift that
/// rule, but each counts a reference to the transaction, which makes parallel scans slower than one.
pub(super) enum Entry {
    Stored(AccessGuard<'static, RowKey>, AccessGuard<'static, StoredValue>),
    Recent(Position, Value),
}

impl Entry {
    /// The row's key and the timestamp, [encoded](super::rowkey).
    pub(super) fn position(&self) -> &[u8] {
        match self {
            Self::Stored(position, _) => position.value(),
            Self::Recent(position, _) => &position.0,
        }
    }

    /// `None` is a tombstone.
    pub(super) fn value(&self) -> Option<&[u8]> {
        match self {
            Self::Stored(_, value) => value.value(),
            Self::Recent(_, value) => value.as_deref(),
        }
    }
}

/// The newest version of a key at or below `at`.
pub(super) fn find(
    layers: &Layers,
    key: &[u8],
    at: Timestamp,
) -> Result<Option<Entry>, StorageError> {
    #[cfg(test)]
    STEPS.set(STEPS.get() + 1);
    let first = Position::of(key, at);
    // Of equal positions, this is the first, and so the newest.
    let recent = layers.memtables().filter_map(|it| it.rows.get_next(&first)).min_by_key(|it| it.0);
    let mut following = layers.stored.rows.range::<&[u8]>(&*first.0..).map_err(failed)?;
    let stored = following.next().transpose().map_err(failed)?;
    let stored = stored.filter(|(position, _)| split(position.value()).0 == key);
    let recent = recent.filter(|(position, _)| {
        split(&position.0).0 == key
            && stored.as_ref().is_none_or(|it| RowKey::compare(&position.0, it.0.value()).is_le())
    });
    Ok(match recent {
        Some((position, value)) => Some(Entry::Recent(position.clone(), value.clone())),
        None => stored.map(|(position, value)| Entry::Stored(position, value)),
    })
}

/// The versions between two bounds, in one direction.
pub(super) struct Entries {
    direction: Direction,
    /// The next entry of the file, if it was read already.
    peeked: Option<Entry>,
    stored: Range<'static, RowKey, StoredValue>,
    /// The memtables that have entries left, the newest first.
    recent: Vec<Cursor>,
    /// The bound at which the iteration ends.
    last: Bound<Vec<u8>>,
}

struct Cursor {
    rows: OrdMap<Position, Value>,
    next: (Position, Value),
}

impl Entries {
    pub(super) fn new(
        snapshot: &DataSnapshot,
        bounds: &Bounds,
        direction: Direction,
    ) -> Result<Self, StorageError> {
        let layers = &snapshot.inner.layers;
        let range = (bounds.0.as_ref().map(Vec::as_slice), bounds.1.as_ref().map(Vec::as_slice));
        let stored = layers.stored.rows.range::<&[u8]>(range).map_err(failed)?;
        let (first, last) = match direction {
            Direction::Forward => range,
            Direction::Backward => (range.1, range.0),
        };
        let first = first.map(|first| Position(first.into()));
        let cursor = |rows: &OrdMap<Position, Value>| {
            let next = seek(rows, (first.as_ref(), last), direction)?;
            Some(Cursor { rows: rows.clone(), next })
        };
        let recent: Vec<_> = layers.memtables().filter_map(|table| cursor(&table.rows)).collect();
        let last = if recent.is_empty() { Bound::Unbounded } else { last.map(<[u8]>::to_vec) };
        Ok(Self { direction, stored, peeked: None, recent, last })
    }

    pub(super) fn next(&mut self) -> Result<Option<Entry>, StorageError> {
        #[cfg(test)]
        STEPS.set(STEPS.get() + 1);
        let stored = match self.peeked.take() {
            Some(entry) => Some(entry),
            None => self.next_stored()?,
        };
        let direction = self.direction;
        // Of equal positions, this is the first, and so the newest.
        let recent = self.recent.iter().map(|cursor| &cursor.next);
        let Some(recent) = recent.min_by(|a, b| order(&a.0.0, &b.0.0, direction)) else {
            return Ok(stored);
        };
        match stored.as_ref().map(|stored| order(stored.position(), &recent.0.0, direction)) {
            Some(Ordering::Less) => return Ok(stored),
            Some(Ordering::Greater) => self.peeked = stored,
            Some(Ordering::Equal) | None => {}
        }
        let (position, value) = recent.clone();
        let rest = (Bound::Excluded(&position), self.last.as_ref().map(Vec::as_slice));
        self.recent.retain_mut(|cursor| {
            cursor.next.0 != position
                || seek(&cursor.rows, rest, direction).map(|next| cursor.next = next).is_some()
        });
        Ok(Some(Entry::Recent(position, value)))
    }

    /// Passes the position and value of each following entry to `visit`, until that returns something. It
    /// reads the file's entries in place, because moving them costs as much as finding them.
    pub(super) fn find_map<T>(
        &mut self,
        mut visit: impl FnMut(&[u8], Option<&[u8]>) -> Option<T>,
    ) -> Result<Option<T>, StorageError> {
        loop {
            if self.direction == Direction::Forward && self.peeked.is_none() {
                let recent = self.recent.iter().map(|cursor| &cursor.next.0).min();
                for stored in &mut self.stored {
                    let (position, value) = stored.map_err(failed)?;
                    let bytes = position.value();
                    if recent.is_some_and(|recent| RowKey::compare(bytes, &recent.0).is_ge()) {
                        self.peeked = Some(Entry::Stored(position, value));
                        break;
                    }
                    #[cfg(test)]
                    STEPS.set(STEPS.get() + 1);
                    if let found @ Some(_) = visit(bytes, value.value()) {
                        return Ok(found);
                    }
                }
            }
            let Some(entry) = self.next()? else { return Ok(None) };
            if let found @ Some(_) = visit(entry.position(), entry.value()) {
                return Ok(found);
            }
        }
    }

    fn next_stored(&mut self) -> Result<Option<Entry>, StorageError> {
        let next = match self.direction {
            Direction::Forward => self.stored.next(),
            Direction::Backward => self.stored.next_back(),
        };
        let next = next.transpose().map_err(failed)?;
        Ok(next.map(|(position, value)| Entry::Stored(position, value)))
    }
}

/// Whether a position comes before or after another in that direction.
fn order(a: &[u8], b: &[u8], direction: Direction) -> Ordering {
    match direction {
        Direction::Forward => RowKey::compare(a, b),
        Direction::Backward => RowKey::compare(b, a),
    }
}

/// The first entry of a memtable from one bound on, unless it lies beyond the other.
fn seek(
    rows: &OrdMap<Position, Value>,
    (first, last): (Bound<&Position>, Bound<&[u8]>),
    direction: Direction,
) -> Option<(Position, Value)> {
    let (position, value) = match (direction, first) {
        (Direction::Forward, Bound::Included(first)) => rows.get_next(first),
        (Direction::Forward, _) => rows.range::<_, Position>((first, Bound::Unbounded)).next(),
        (Direction::Backward, _) => {
            rows.range::<_, Position>((Bound::Unbounded, first)).next_back()
        }
    }?;
    let is_within = match last {
        Bound::Included(last) => order(&position.0, last, direction).is_le(),
        Bound::Excluded(last) => order(&position.0, last, direction).is_lt(),
        Bound::Unbounded => true,
    };
    is_within.then(|| (position.clone(), value.clone()))
}
