//! Iterates over the versions of a range in the memtables and the file together.

use std::cmp::Ordering;
use std::ops::Bound;
use std::sync::Arc;

use imbl::OrdMap;
use meridian_truetime::Timestamp;
use redb::{AccessGuard, Key, Range, ReadableTable};

use super::file::{Layers, Stored};
use super::history::{self, Replaced};
use super::memtable::{Position, Value};
use super::rowkey::{RowKey, append, encode, split};
use super::scan::{Bounds, Direction, bounds};
use super::stored_value::StoredValue;
use super::tables::link_before;
use super::{DataSnapshot, failed};
use crate::error::StorageError;
use crate::range::KeyRange;

#[cfg(test)]
thread_local! {
    /// How many entries this thread has asked for.
    pub(super) static STEPS: std::cell::Cell<usize> = const { std::cell::Cell::new(0) };
}

/// One version of a row. It borrows its snapshot, because each of redb's owned guards counts a reference to
/// the transaction, which makes parallel scans slower than one.
pub(super) enum Entry<'s> {
    Stored(AccessGuard<'s, RowKey>, AccessGuard<'s, StoredValue<'static>>),
    /// From a memtable or from the history.
    Copied(Position, Value),
}

impl Entry<'_> {
    fn replaced(key: &[u8], version: &Replaced<'_>) -> Self {
        Self::Copied(Position::of(key, version.ts), Some(Arc::from(&*version.row)))
    }

    /// The row's key and the timestamp, [encoded](super::rowkey).
    pub(super) fn position(&self) -> &[u8] {
        match self {
            Self::Stored(position, _) => position.value(),
            Self::Copied(position, _) => &position.0,
        }
    }

    /// A copied entry counts as linked, because it may hide a linked one at the same position.
    fn stored_value(&self) -> StoredValue<'_> {
        match self {
            Self::Stored(_, value) => value.value(),
            Self::Copied(_, value) => StoredValue { row: value.as_deref(), is_linked: true },
        }
    }

    /// `None` is a tombstone.
    pub(super) fn value(&self) -> Option<&[u8]> {
        self.stored_value().row
    }
}

/// The newest version of a key at or below `at`.
pub(super) fn find<'s>(
    layers: &'s Layers,
    key: &[u8],
    at: Timestamp,
) -> Result<Option<Entry<'s>>, StorageError> {
    #[cfg(test)]
    STEPS.set(STEPS.get() + 1);
    let mut position = encode(key, at);
    let first = Position(position.as_slice().into());
    // Of equal positions, this is the first, and so the newest.
    let recent = layers.memtables().filter_map(|it| it.rows.get_next(&first)).min_by_key(|it| it.0);
    position.truncate(key.len());
    append(&mut position, &[], Timestamp::MAX);
    let stored = match first_stored(&layers.stored, &position).map_err(failed)? {
        Some(newest) if split(newest.position()).1 > at => {
            find_past(&layers.stored, &first.0).map_err(failed)?
        }
        newest => newest,
    };
    let recent = recent.filter(|(position, _)| {
        split(&position.0).0 == key
            && stored.as_ref().is_none_or(|it| RowKey::compare(&position.0, it.position()).is_le())
    });
    Ok(recent.map(|(position, value)| Entry::Copied(position.clone(), value.clone())).or(stored))
}

/// The first entry of the table of rows from a position on, if it has the same key.
fn first_stored<'s>(stored: &'s Stored, from: &[u8]) -> Result<Option<Entry<'s>>, redb::Error> {
    let first = stored.rows.range(from..)?.next().transpose()?;
    let first = first.filter(|(position, _)| split(position.value()).0 == split(from).0);
    Ok(first.map(|(position, value)| Entry::Stored(position, value)))
}

/// As [`first_stored`], but the version may also be in the history.
fn find_past<'s>(stored: &'s Stored, from: &[u8]) -> Result<Option<Entry<'s>>, redb::Error> {
    let (key, at) = split(from);
    if let Some(history) = &stored.history
        && let Some(link) = link_before(&stored.rows, key, Bound::Excluded(from))?
        && let Some(version) = history::find(history, key, link, at)?
    {
        return Ok(Some(Entry::replaced(key, &version)));
    }
    first_stored(stored, from)
}

/// The versions between two bounds, in one direction. Only [`Entries::all`] includes the history.
pub(super) struct Entries<'s> {
    direction: Direction,
    /// The next entry of the file, if it was read already.
    peeked: Option<Entry<'s>>,
    stored: Range<'s, RowKey, StoredValue<'static>>,
    chain: Option<Chain<'s>>,
    /// The memtables that have entries left, the newest first.
    recent: Vec<Cursor>,
    /// The bound at which the iteration ends.
    last: Bound<Vec<u8>>,
}

/// Follows the links into the history.
struct Chain<'s> {
    stored: &'s Stored,
    /// The position of the file's last entry, if that is linked.
    linked: Option<Position>,
}

impl<'s> Chain<'s> {
    /// Continues below an entry of the table of rows. Returns whether that is linked.
    fn enter(&mut self, position: &[u8], value: StoredValue<'_>) -> bool {
        self.linked = value.is_linked.then(|| Position(position.into()));
        value.is_linked
    }

    fn next(&mut self) -> Result<Option<Entry<'s>>, redb::Error> {
        let Some((linked, history)) = self.linked.take().zip(self.stored.history.as_ref()) else {
            return Ok(None);
        };
        let (key, link) = split(&linked.0);
        let Some(version) = history::previous(history, key, link)? else { return Ok(None) };
        self.linked = version.is_linked.then(|| Position::of(key, version.ts));
        Ok(Some(Entry::replaced(key, &version)))
    }
}

struct Cursor {
    rows: OrdMap<Position, Value>,
    next: (Position, Value),
}

impl<'s> Entries<'s> {
    pub(super) fn new(
        snapshot: &'s DataSnapshot,
        bounds: &Bounds,
        direction: Direction,
    ) -> Result<Self, StorageError> {
        let layers = &snapshot.inner.layers;
        let range = (bounds.0.as_ref().map(Vec::as_slice), bounds.1.as_ref().map(Vec::as_slice));
        let stored = layers.stored.rows.range(range).map_err(failed)?;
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
        Ok(Self { direction, stored, chain: None, peeked: None, recent, last })
    }

    /// All versions of a range, forward.
    pub(super) fn all(snapshot: &'s DataSnapshot, range: &KeyRange) -> Result<Self, StorageError> {
        let chain = Chain { stored: &snapshot.inner.layers.stored, linked: None };
        Ok(Self { chain: Some(chain), ..Self::new(snapshot, &bounds(range), Direction::Forward)? })
    }

    pub(super) fn next(&mut self) -> Result<Option<Entry<'s>>, StorageError> {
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
        Ok(Some(Entry::Copied(position, value)))
    }

    /// Passes the position and value of each following entry to `visit`, until that returns something. It
    /// reads the file's entries in place, because moving them costs as much as finding them.
    pub(super) fn find_map<T>(
        &mut self,
        mut visit: impl FnMut(&[u8], StoredValue<'_>) -> Option<T>,
    ) -> Result<Option<T>, StorageError> {
        loop {
            let is_in_chain = self.chain.as_ref().is_some_and(|it| it.linked.is_some());
            if self.direction == Direction::Forward && self.peeked.is_none() && !is_in_chain {
                let recent = self.recent.iter().map(|cursor| &cursor.next.0).min();
                for stored in &mut self.stored {
                    let (position, value) = stored.map_err(failed)?;
                    let (bytes, stored) = (position.value(), value.value());
                    if self.chain.as_mut().is_some_and(|chain| chain.enter(bytes, stored))
                        || recent.is_some_and(|recent| RowKey::compare(bytes, &recent.0).is_ge())
                    {
                        self.peeked = Some(Entry::Stored(position, value));
                        break;
                    }
                    #[cfg(test)]
                    STEPS.set(STEPS.get() + 1);
                    if let found @ Some(_) = visit(bytes, stored) {
                        return Ok(found);
                    }
                }
            }
            let Some(entry) = self.next()? else { return Ok(None) };
            if let found @ Some(_) = visit(entry.position(), entry.stored_value()) {
                return Ok(found);
            }
        }
    }

    fn next_stored(&mut self) -> Result<Option<Entry<'s>>, StorageError> {
        if let Some(chain) = &mut self.chain
            && let older @ Some(_) = chain.next().map_err(failed)?
        {
            return Ok(older);
        }
        let next = match self.direction {
            Direction::Forward => self.stored.next(),
            Direction::Backward => self.stored.next_back(),
        };
        let Some((position, value)) = next.transpose().map_err(failed)? else { return Ok(None) };
        if let Some(chain) = &mut self.chain {
            chain.enter(position.value(), value.value());
        }
        Ok(Some(Entry::Stored(position, value)))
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
