//! Iterators over a snapshot. They own what they need and may be sent to another thread.

use std::iter::Peekable;
use std::ops::Bound;

use meridian_truetime::Timestamp;
use redb::OwnedRange;
use self_cell::self_cell;

use super::deleted::Run;
use super::file::Layers;
use super::memtable::Value;
use super::merge::{Entries, Entry};
use super::provisional::Hint;
use super::rowkey::{encode, split};
use super::small_key::SmallKey;
use super::{DataSnapshot, Row, failed};
use crate::error::StorageError;
use crate::pages::reading;
use crate::range::{KeyRange, prefix_end};

/// Which end of a range a scan begins at.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, serde::Deserialize)]
pub enum Direction {
    /// From the first key to the last.
    #[default]
    Forward,
    /// From the last key to the first.
    Backward,
}

pub(super) type Bounds = (Bound<Vec<u8>>, Bound<Vec<u8>>);

/// How many versions of a key are stepped over before the tree is descended again: a descent
/// costs about as much as that many steps.
const PATIENCE: u32 = 8;

/// Where the versions of a range's keys lie.
pub(super) fn bounds(range: &KeyRange) -> Bounds {
    let start = Bound::Included(encode(&range.start, Timestamp::MAX));
    let end = match &range.end {
        Some(end) => Bound::Excluded(encode(end, Timestamp::MAX)),
        None => Bound::Unbounded,
    };
    (start, end)
}

/// The rows of a range at a timestamp; see [`DataSnapshot::scan`].
pub struct Scan {
    scanner: OwnedScanner,
    failed: bool,
}

self_cell! {
    struct OwnedScanner {
        owner: DataSnapshot,
        #[not_covariant]
        dependent: Scanner,
    }
}

/// The position of a [`Scan`] in its snapshot.
struct Scanner<'s> {
    /// The first entry of the next key, met while the one before was decided.
    ahead: Option<Entry<'s>>,
    snapshot: &'s DataSnapshot,
    at: Timestamp,
    direction: Direction,
    /// What is still to be looked at.
    bounds: Bounds,
    entries: Entries<'s>,
    /// The key that was decided last; meaningless before the first.
    key: Vec<u8>,
    decided: bool,
    run: Run,
    hint: Hint,
}

/// Takes the key, timestamp and value of a row, and returns whether it wants another.
type Visit<'v> = &'v mut dyn FnMut(&[u8], Timestamp, &[u8]) -> bool;

/// Why a forward scan stops reading entries.
enum Pause {
    Enough,
    /// The key's newest version is a tombstone with this timestamp.
    Deleted(Timestamp),
    /// The key has newer versions, and the one to read is in the history or many steps away.
    LookUp,
    /// The key has many older versions, which it passes with a seek.
    Seek,
}

/// What a backward scan finds under a key.
enum Found<'s> {
    Row(Timestamp, Entry<'s>),
    /// The key's newest version is a tombstone with this timestamp.
    Deleted(Timestamp),
    /// The scan sees no row, but a later one may, here or under a key that was just passed.
    Hidden,
}

impl<'s> Found<'s> {
    fn of(ts: Timestamp, entry: Entry<'s>, has_newer: bool) -> Self {
        match entry.value() {
            Some(_) => Self::Row(ts, entry),
            None if has_newer => Self::Hidden,
            None => Self::Deleted(ts),
        }
    }
}

impl Scan {
    pub(super) fn new(
        snapshot: DataSnapshot,
        range: &KeyRange,
        at: Timestamp,
        direction: Direction,
    ) -> Result<Self, StorageError> {
        let scanner = OwnedScanner::try_new(snapshot, |it| Scanner::new(it, range, at, direction))?;
        Ok(Self { scanner, failed: false })
    }

    /// Passes the key and value of each row to `visit` without copying them, while that returns true.
    ///
    /// # Errors
    /// When the file can't be read.
    pub fn visit(
        mut self,
        visit: &mut dyn FnMut(&[u8], &[u8]) -> bool,
    ) -> Result<(), StorageError> {
        self.rows(&mut |key, _, value| visit(key, value))
    }

    fn rows(&mut self, visit: Visit<'_>) -> Result<(), StorageError> {
        reading(|| self.scanner.with_dependent_mut(|_, scanner| scanner.rows(visit)))
    }
}

impl<'s> Scanner<'s> {
    fn new(
        snapshot: &'s DataSnapshot,
        range: &KeyRange,
        at: Timestamp,
        direction: Direction,
    ) -> Result<Self, StorageError> {
        let bounds = bounds(range);
        let entries = Entries::new(snapshot, &bounds, direction)?;
        Ok(Self {
            snapshot,
            at,
            direction,
            bounds,
            entries,
            key: Vec::new(),
            decided: false,
            ahead: None,
            run: Run::new(direction),
            hint: Hint::default(),
        })
    }

    /// Passes the following rows to `visit`, while that returns true.
    fn rows(&mut self, visit: Visit<'_>) -> Result<(), StorageError> {
        let has_ended = match self.direction {
            Direction::Forward => self.rows_forward(visit)?,
            Direction::Backward => self.rows_backward(visit)?,
        };
        if has_ended {
            self.snapshot.record_deleted(self.run.end(None));
        }
        Ok(())
    }

    /// Returns whether it has reached the end of the range.
    fn rows_forward(&mut self, visit: Visit<'_>) -> Result<bool, StorageError> {
        let mut has_newer = false;
        loop {
            let Self { entries, key: last, decided, run, hint, snapshot, at, .. } = self;
            let loads = snapshot.loads();
            let mut skipped = 0;
            let pause = entries.find_map(|position, value| {
                let (key, stored) = split(position);
                skipped += 1;
                if *decided && key == last.as_slice() {
                    return (skipped >= PATIENCE).then_some(Pause::Seek);
                }
                let visible = loads.timestamp((key, stored), hint).filter(|ts| ts <= at);
                if visible.is_none() && !value.is_linked && skipped < PATIENCE {
                    has_newer = true;
                    return None;
                }
                (*decided, skipped) = (true, 0);
                key.clone_into(last);
                let follows_newer = std::mem::take(&mut has_newer);
                let Some(ts) = visible else { return Some(Pause::LookUp) };
                let is_hidden = follows_newer || ts >= snapshot.inner.overlay_from;
                if value.row.is_none() && !is_hidden {
                    return Some(Pause::Deleted(ts));
                }
                if run.has_begun() {
                    snapshot.record_deleted(run.end(None));
                }
                (!visit(key, ts, value.row?)).then_some(Pause::Enough)
            })?;
            match pause {
                None => return Ok(true),
                Some(Pause::Enough) => return Ok(false),
                Some(Pause::Deleted(ts)) => self.pass_deleted(ts)?,
                Some(Pause::LookUp) => {
                    self.snapshot.record_deleted(self.run.end(None));
                    if let Some((ts, entry)) = self.snapshot.find(&self.key, self.at)?
                        && let Some(value) = entry.value()
                        && !visit(&self.key, ts, value)
                    {
                        return Ok(false);
                    }
                }
                Some(Pause::Seek) => {
                    self.bounds.0 = Bound::Excluded(encode(&self.key, Timestamp::MIN));
                    self.entries = Entries::new(self.snapshot, &self.bounds, self.direction)?;
                }
            }
        }
    }

    /// Returns whether it has reached the start of the range.
    fn rows_backward(&mut self, visit: Visit<'_>) -> Result<bool, StorageError> {
        while let Some(found) = self.backward()? {
            if let Found::Deleted(ts) = found
                && ts < self.snapshot.inner.overlay_from
            {
                self.pass_deleted(ts)?;
                continue;
            }
            self.snapshot.record_deleted(self.run.end(None));
            if let Found::Row(ts, entry) = found
                && !visit(&self.key, ts, entry.value().unwrap_or_default())
            {
                return Ok(false);
            }
        }
        Ok(true)
    }

    /// Adds the current key to the run of deleted rows, or seeks past the span that contains it.
    fn pass_deleted(&mut self, deleted_at: Timestamp) -> Result<(), StorageError> {
        let Some(span) = self.snapshot.deleted_spans().containing(&self.key) else {
            self.snapshot.record_deleted(self.run.add(&self.key, deleted_at));
            return Ok(());
        };
        self.snapshot.record_deleted(self.run.end(Some(span)));
        if span.since > self.at {
            return Ok(());
        }
        self.run.begin_after(span);
        let boundary = encode(span.boundaries(self.direction).1, Timestamp::MAX);
        match self.direction {
            Direction::Forward => self.bounds.0 = Bound::Included(boundary),
            Direction::Backward => self.bounds.1 = Bound::Excluded(boundary),
        }
        self.ahead = None;
        self.entries = Entries::new(self.snapshot, &self.bounds, self.direction)?;
        Ok(())
    }

    /// Reads the versions of the next key, from the oldest on.
    fn backward(&mut self) -> Result<Option<Found<'s>>, StorageError> {
        let mut next = match self.ahead.take() {
            None => self.entries.next()?,
            ahead => ahead,
        };
        let Some(first) = &next else { return Ok(None) };
        split(first.position()).0.clone_into(&mut self.key);
        let (mut newest, mut steps) = (None, 0);
        while let Some(entry) = next {
            let (key, stored) = split(entry.position());
            if key != self.key {
                self.ahead = Some(entry);
                break;
            }
            steps += 1;
            let ts = self.snapshot.loads().timestamp((key, stored), &mut self.hint);
            let Some(ts) = ts.filter(|ts| *ts <= self.at && steps < PATIENCE) else {
                self.pass_key()?;
                return self.look_up().map(Some);
            };
            newest = Some((ts, entry));
            next = self.entries.next()?;
        }
        Ok(Some(newest.map_or(Found::Hidden, |(ts, entry)| Found::of(ts, entry, false))))
    }

    /// Finds the current key's version with a seek.
    fn look_up(&self) -> Result<Found<'s>, StorageError> {
        let Some((ts, entry)) = self.snapshot.find(&self.key, self.at)? else {
            return Ok(Found::Hidden);
        };
        let has_newer = entry.value().is_none() && self.snapshot.newest(&self.key)? > Some(ts);
        Ok(Found::of(ts, entry, has_newer))
    }

    /// Goes to the last entry before the newest version that the key can have.
    fn pass_key(&mut self) -> Result<(), StorageError> {
        self.bounds.1 = Bound::Excluded(encode(&self.key, Timestamp::MAX));
        self.entries = Entries::new(self.snapshot, &self.bounds, self.direction)?;
        Ok(())
    }
}

impl Iterator for Scan {
    type Item = Result<Row, StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        if self.failed {
            return None;
        }
        let mut row = None;
        let read = self.rows(&mut |key, ts, value| {
            row = Some(Row { key: key.to_vec(), ts, value: value.to_vec() });
            false
        });
        self.failed = read.is_err();
        read.map(|()| row).transpose()
    }
}

/// See [`DataSnapshot::changed_between`].
pub(super) fn changed_between(
    snapshot: &DataSnapshot,
    range: &KeyRange,
    since: Timestamp,
    before: Timestamp,
) -> Result<bool, StorageError> {
    let mut bounds = bounds(range);
    let mut found = Entries::new(snapshot, &bounds, Direction::Forward)?;
    let mut last: Option<Vec<u8>> = None;
    let (mut skipped, mut hint) = (0, Hint::default());
    while let Some(entry) = found.next()? {
        let (key, stored) = split(entry.position());
        if last.as_deref() == Some(key) {
            skipped += 1;
            if skipped == PATIENCE {
                bounds.0 = Bound::Excluded(encode(key, Timestamp::MIN));
                found = Entries::new(snapshot, &bounds, Direction::Forward)?;
            }
            continue;
        }
        key.clone_into(last.get_or_insert_default());
        skipped = 0;
        // A key's entries begin with its newest.
        let newest_before = match snapshot.loads().timestamp((key, stored), &mut hint) {
            Some(ts) if ts >= before => snapshot.find(key, before.prev())?.map(|(ts, _)| ts),
            newest => newest,
        };
        if newest_before.is_some_and(|ts| since < ts && ts < before) {
            return Ok(true);
        }
        if entry.value().is_none()
            && let Some(span) = snapshot.deleted_spans().containing(key)
            && span.since <= since
        {
            bounds.0 = Bound::Included(encode(&span.end, Timestamp::MAX));
            found = Entries::new(snapshot, &bounds, Direction::Forward)?;
        }
    }
    Ok(false)
}

/// All versions of a range; see [`DataSnapshot::versions`].
pub struct Versions {
    entries: Option<OwnedEntries>,
    hint: Hint,
    includes_hidden: bool,
}

self_cell! {
    struct OwnedEntries {
        owner: DataSnapshot,
        #[not_covariant]
        dependent: Entries,
    }
}

impl Versions {
    pub(super) fn new(
        snapshot: &DataSnapshot,
        range: &KeyRange,
        includes_hidden: bool,
    ) -> Result<Self, StorageError> {
        let entries = Some(OwnedEntries::try_new(snapshot.clone(), |it| Entries::all(it, range))?);
        Ok(Self { entries, hint: Hint::default(), includes_hidden })
    }
}

impl Iterator for Versions {
    type Item = Result<(Vec<u8>, Timestamp, Option<Vec<u8>>), StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        next_entry(&mut self.entries, |entries| {
            entries.with_dependent_mut(|snapshot, entries| {
                while let Some(entry) = entries.next()? {
                    let (key, stored) = split(entry.position());
                    let ts = snapshot.loads().timestamp((key, stored), &mut self.hint);
                    if let Some(ts) = ts.or(self.includes_hidden.then_some(stored)) {
                        return Ok(Some((key.to_vec(), ts, entry.value().map(<[u8]>::to_vec))));
                    }
                }
                Ok(None)
            })
        })
    }
}

/// Records by name; see [`DataSnapshot::records`].
pub struct Records {
    entries: Option<MergedRecords>,
}

struct MergedRecords {
    stored: OwnedRange<&'static [u8], &'static [u8]>,
    /// The next record of the file, if it was read already.
    peeked: Option<Record>,
    /// The memtables' changes, by name.
    recent: Peekable<std::vec::IntoIter<(SmallKey, Value)>>,
}

type Record = (Vec<u8>, Vec<u8>);

impl Records {
    pub(super) fn new(layers: &Layers, prefix: &[u8]) -> Result<Self, StorageError> {
        let end = prefix_end(prefix);
        let end = end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
        let range = (Bound::Included(prefix), end);
        let stored = layers.stored.records.range_owned(range).map_err(failed)?;
        let mut recent: Vec<_> = layers.memtables().flat_map(|it| it.records(prefix)).collect();
        if layers.memtables().count() > 1 {
            // The sort is stable, so the newest change of each record is kept.
            recent.sort_by(|a, b| a.0.cmp(&b.0));
            recent.dedup_by(|a, b| a.0 == b.0);
        }
        let recent = recent.into_iter().peekable();
        Ok(Self { entries: Some(MergedRecords { stored, peeked: None, recent }) })
    }
}

impl MergedRecords {
    fn next(&mut self) -> Result<Option<Record>, StorageError> {
        loop {
            if self.peeked.is_none() {
                let next = self.stored.next().transpose().map_err(failed)?;
                self.peeked = next.map(|(name, value)| (name.value().into(), value.value().into()));
            }
            let stored = self.peeked.as_ref().map(|(name, _)| name.as_slice());
            let recent = self.recent.next_if(|it| stored.is_none_or(|name| *it.0 <= *name));
            let Some((name, value)) = recent else { return Ok(self.peeked.take()) };
            self.peeked.take_if(|(stored, _)| **stored == *name);
            if let Some(value) = value {
                return Ok(Some((name.to_vec(), value.to_vec())));
            }
        }
    }
}

impl Iterator for Records {
    type Item = Result<(Vec<u8>, Vec<u8>), StorageError>;

    fn next(&mut self) -> Option<Self::Item> {
        next_entry(&mut self.entries, MergedRecords::next)
    }
}

/// The next entry of a range. After an error the range's position is undefined, so it is dropped.
fn next_entry<R, T>(
    entries: &mut Option<R>,
    next: impl FnOnce(&mut R) -> Result<Option<T>, StorageError>,
) -> Option<Result<T, StorageError>> {
    let range = entries.as_mut()?;
    let entry = reading(|| next(range));
    if entry.is_err() {
        *entries = None;
    }
    entry.transpose()
}
