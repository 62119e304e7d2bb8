//! How much a range holds, without reading it each time.
//!
//! The key space is cut into buckets of about a mebibyte, and wherever a range that somebody asks
//! about begins or ends. A bucket is measured, by reading it, when somebody first asks; from then on
//! commits keep its count. What a commit can't count cheaply (removal of a range, a bucket grown too
//! large) makes a bucket unknown again, so that errors don't add up: a version written twice counts
//! twice until then, and one that is committed while its bucket is measured may not count.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::merge::Entries;
use super::scan::{Direction, bounds};
use super::{DataSnapshot, split};
use crate::error::StorageError;
use crate::range::KeyRange;

/// About how much a bucket holds when it was just measured.
const BUCKET: u64 = 1 << 20;

const MAX_UNMEASURED: usize = 64;

/// By first key; the last bucket reaches to the end. `None` is unknown.
type Buckets = BTreeMap<Vec<u8>, Option<u64>>;

/// How much each part of the key space holds. Knows nothing at first.
#[derive(Debug)]
pub(super) struct Sizes {
    buckets: Mutex<Buckets>,
    /// The ranges that were divided without being fully measured.
    unmeasured: Mutex<Vec<KeyRange>>,
}

impl Sizes {
    pub(super) fn new() -> Self {
        let buckets = Mutex::new(BTreeMap::from([(Vec::new(), None)]));
        Self { buckets, unmeasured: Mutex::default() }
    }

    pub(super) fn unmeasured(&self) -> MutexGuard<'_, Vec<KeyRange>> {
        self.unmeasured.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Counts new versions, given by their keys and how much each occupies.
    pub(super) fn add<'k>(&self, versions: impl Iterator<Item = (&'k [u8], u64)>) {
        let is_large = versions.size_hint().1.is_none_or(|most| most > 256);
        let (mut buckets, mut versions) = (self.lock(), versions.peekable());
        while let Some((key, mut bytes)) = versions.next() {
            // The keys of a large batch ascend, so those that follow are mostly in the same bucket.
            if is_large {
                let after = (Bound::Excluded(key), Bound::Unbounded);
                let end = buckets.range::<[u8], _>(after).next().map(|(end, _)| end.as_slice());
                while let Some((_, more)) =
                    versions.next_if(|it| key <= it.0 && end.is_none_or(|end| it.0 < end))
                {
                    bytes += more;
                }
            }
            let through = (Bound::Unbounded, Bound::Included(key));
            if let Some((_, size)) = buckets.range_mut::<[u8], _>(through).next_back() {
                *size = size.and_then(|size| grown(size, bytes));
            }
        }
    }

    /// Something was removed from these ranges.
    pub(super) fn forget(&self, ranges: &[KeyRange]) {
        for range in ranges {
            let mut buckets = self.lock();
            for bucket in overlapping(&buckets, range) {
                buckets.insert(bucket, None);
            }
        }
    }

    /// See [`DataSnapshot::split_points`]. An unknown bucket is taken to have the usual size.
    pub(super) fn split_points(
        &self,
        range: &KeyRange,
        parts: u64,
        min_bytes: u64,
    ) -> Vec<Vec<u8>> {
        let buckets = self.lock();
        let starts = overlapping(&buckets, range);
        if starts.iter().any(|start| buckets.get(start) == Some(&None)) {
            let mut unmeasured = self.unmeasured();
            if unmeasured.len() < MAX_UNMEASURED && !unmeasured.contains(range) {
                unmeasured.push(range.clone());
            }
        }
        let size = |start: &Vec<u8>| buckets.get(start).copied().flatten().unwrap_or(BUCKET);
        let total: u64 = starts.iter().map(size).sum();
        let parts = parts.min(total / min_bytes.max(1)).max(1);
        let (mut points, mut before) = (Vec::new(), 0);
        for start in starts {
            let (next, own) = (points.len() as u64 + 1, size(&start));
            if next < parts && before > 0 && before + own / 2 >= total * next / parts {
                points.push(start);
            }
            before += own;
        }
        points
    }

    /// What a range holds. If some bucket of it is unknown, measures one instead, or the first part
    /// of one, and answers `None`.
    pub(super) fn of(
        &self,
        snapshot: &DataSnapshot,
        range: &KeyRange,
    ) -> Result<Option<u64>, StorageError> {
        let unknown = {
            let mut buckets = self.lock();
            cut(&mut buckets, &range.start);
            if let Some(end) = &range.end {
                cut(&mut buckets, end);
            }
            match sum(&mut buckets, range) {
                Ok(total) => return Ok(Some(total)),
                Err(unknown) => unknown,
            }
        };
        let (size, rest) = measure(snapshot, &unknown)?;
        let mut buckets = self.lock();
        // Unless somebody else was faster.
        if bucket(&buckets, &unknown.start) == unknown {
            if let Some(rest) = rest {
                buckets.insert(rest, None);
            }
            buckets.insert(unknown.start, Some(size));
        }
        Ok(None)
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<Vec<u8>, Option<u64>>> {
        self.buckets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What one version of a row occupies.
pub(super) fn weight(key: &[u8], value: Option<&[u8]>) -> u64 {
    (key.len() + value.map_or(0, <[u8]>::len)) as u64 + 8
}

/// The size of a bucket after a write, or `None` if it should be measured again and divided.
///
/// The versions of one key cannot be divided, so a bucket can stay large. It is therefore measured only
/// at each power of two, which keeps the reading proportional to the writing.
fn grown(size: u64, bytes: u64) -> Option<u64> {
    let limit = (size + 1).next_power_of_two().max(2 * BUCKET);
    Some(size + bytes).filter(|size| *size < limit)
}

/// Makes a bucket begin at `key`.
fn cut(buckets: &mut Buckets, key: &[u8]) {
    if buckets.contains_key(key) {
        return;
    }
    let before = (Bound::Unbounded, Bound::Excluded(key));
    if let Some((_, size)) = buckets.range_mut::<[u8], _>(before).next_back() {
        *size = None;
    }
    buckets.insert(key.to_vec(), None);
}

/// The bucket that begins at `start`.
fn bucket(buckets: &Buckets, start: &[u8]) -> KeyRange {
    let behind = (Bound::Excluded(start), Bound::Unbounded);
    let end = buckets.range::<[u8], _>(behind).next().map(|(key, _)| key.clone());
    KeyRange::new(start, end)
}

/// The first keys of the buckets that have keys of a range.
fn overlapping(buckets: &Buckets, range: &KeyRange) -> Vec<Vec<u8>> {
    if range.is_empty() {
        return Vec::new();
    }
    let start = range.start.as_slice();
    let through = (Bound::Unbounded, Bound::Included(start));
    let first = buckets.range::<[u8], _>(through).next_back();
    let end = range.end.as_deref().map_or(Bound::Unbounded, Bound::Excluded);
    let others = buckets.range::<[u8], _>((Bound::Excluded(start), end));
    first.into_iter().chain(others).map(|(key, _)| key.clone()).collect()
}

/// What the buckets of a range hold, or the first that is unknown. Small neighbours become one: what
/// once was the end of a range need not be one any more.
fn sum(buckets: &mut Buckets, range: &KeyRange) -> Result<u64, KeyRange> {
    let mut total = 0;
    let mut before: Option<(Vec<u8>, u64)> = None;
    for start in overlapping(buckets, range) {
        let Some(Some(size)) = buckets.get(&start).copied() else {
            return Err(bucket(buckets, &start));
        };
        total += size;
        before = match before {
            Some((key, before)) if before + size < BUCKET => {
                buckets.remove(&start);
                buckets.insert(key.clone(), Some(before + size));
                Some((key, before + size))
            }
            _ => Some((start, size)),
        };
    }
    Ok(total)
}

/// Reads a bucket: how much it holds, up to where another one should begin if it is large.
fn measure(
    snapshot: &DataSnapshot,
    range: &KeyRange,
) -> Result<(u64, Option<Vec<u8>>), StorageError> {
    let mut last = Vec::new();
    let mut size = 0;
    let mut entries = Entries::new(snapshot, &bounds(range), Direction::Forward)?;
    let rest = entries.find_map(|position, value| {
        let (key, _) = split(position);
        // All versions of a key are in one bucket.
        if size >= BUCKET && key != last {
            return Some(key.to_vec());
        }
        size += weight(key, value);
        if size >= BUCKET {
            key.clone_into(&mut last);
        }
        None
    })?;
    Ok((size, rest))
}
