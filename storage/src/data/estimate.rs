//! How much a range holds, without reading it each time.
//!
//! The key space is cut into buckets of about a mebibyte, and wherever a range that somebody asks
//! about begins or ends. A bucket is measured, by reading it, when somebody first asks; from then on
//! commits keep its count. What a commit can't count cheaply (removal of a range, a bucket grown too
//! large) makes a bucket unknown again, so that errors don't add up: a version written twice counts
//! twice until then, and one that is committed while its bucket is measured may not count. An unknown
//! bucket keeps counting, for callers that cannot wait for a measurement.

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::{Mutex, MutexGuard, PoisonError};

use super::merge::Entries;
use super::{DataSnapshot, split};
use crate::error::StorageError;
use crate::range::KeyRange;

/// About how much a bucket holds when it was just measured.
const BUCKET: u64 = 1 << 20;

/// About how much one call of [`Sizes::estimate`] may read. The versions of one key are always read together.
const ESTIMATE_BUDGET: u64 = 8 * BUCKET;

/// Queries ask about any range, so they request no measurement while this many are waiting.
const MAX_UNMEASURED: usize = 64;

/// By first key; the last bucket reaches to the end.
type Buckets = BTreeMap<Vec<u8>, Bucket>;

#[derive(Clone, Copy, Debug, Default)]
struct Bucket {
    bytes: u64,
    /// If not, `bytes` is only the last count.
    is_known: bool,
}

impl Bucket {
    fn known(self) -> Option<u64> {
        self.is_known.then_some(self.bytes)
    }

    /// Counts a write. A bucket that has grown too large becomes unknown, so that it is measured and divided.
    ///
    /// The versions of one key cannot be divided, so a bucket can stay large. It is therefore measured only
    /// at each power of two, which keeps the reading proportional to the writing.
    fn grow(&mut self, bytes: u64) {
        let limit = (self.bytes + 1).next_power_of_two().max(2 * BUCKET);
        self.bytes += bytes;
        self.is_known &= self.bytes < limit;
    }
}

/// How much each part of the key space holds. Knows nothing at first.
#[derive(Debug)]
pub(super) struct Sizes {
    buckets: Mutex<Buckets>,
    /// The ranges that were divided or estimated without being fully measured.
    unmeasured: Mutex<Vec<KeyRange>>,
}

impl Sizes {
    pub(super) fn new() -> Self {
        let buckets = Mutex::new(BTreeMap::from([(Vec::new(), Bucket::default())]));
        Self { buckets, unmeasured: Mutex::default() }
    }

    pub(super) fn unmeasured(&self) -> MutexGuard<'_, Vec<KeyRange>> {
        self.unmeasured.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn request_measurement(&self, range: &KeyRange) {
        let mut unmeasured = self.unmeasured();
        if !unmeasured.contains(range) {
            unmeasured.push(range.clone());
        }
    }

    /// Counts `count` new versions, given by their keys and how much each occupies.
    pub(super) fn add<'k>(&self, count: usize, versions: impl Iterator<Item = (&'k [u8], u64)>) {
        let is_large = count > 256;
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
            if let Some((_, bucket)) = buckets.range_mut::<[u8], _>(through).next_back() {
                bucket.grow(bytes);
            }
        }
    }

    /// Counts new versions between two keys at once. Returns false, and counts nothing, if the keys are in
    /// different buckets.
    pub(super) fn add_between(&self, (first, last): (&[u8], &[u8]), bytes: u64) -> bool {
        let (mut buckets, through) = (self.lock(), (Bound::Unbounded, Bound::Included(last)));
        let bucket = buckets.range_mut::<[u8], _>(through).next_back();
        bucket.filter(|(start, _)| start.as_slice() <= first).map(|it| it.1.grow(bytes)).is_some()
    }

    /// Something was removed from these ranges.
    pub(super) fn forget(&self, ranges: &[KeyRange]) {
        for range in ranges {
            let mut buckets = self.lock();
            for start in overlapping(&buckets, range) {
                buckets.entry(start).or_default().is_known = false;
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
        if starts.iter().any(|start| !buckets[start].is_known)
            && self.unmeasured().len() < MAX_UNMEASURED
        {
            self.request_measurement(range);
        }
        let size = |start: &Vec<u8>| buckets[start].known().unwrap_or(BUCKET);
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
        match self.total(range) {
            Ok(total) => Ok(Some(total)),
            Err(unknown) => self.measure(snapshot, unknown).map(|_| None),
        }
    }

    /// See [`DataSnapshot::estimated_sizes`].
    pub(super) fn estimate(
        &self,
        snapshot: &DataSnapshot,
        ranges: &mut dyn Iterator<Item = &KeyRange>,
    ) -> Result<Vec<u64>, StorageError> {
        let mut read = 0;
        let estimate = |range| loop {
            match self.total(range) {
                Ok(total) => return Ok(total),
                Err(unknown) if read < ESTIMATE_BUDGET => {
                    read += self.measure(snapshot, unknown)?;
                }
                Err(_) => {
                    self.request_measurement(range);
                    let buckets = self.lock();
                    return Ok(overlapping(&buckets, range)
                        .iter()
                        .map(|it| buckets[it].bytes)
                        .sum());
                }
            }
        };
        ranges.map(estimate).collect()
    }

    /// See [`DataSnapshot::measure_next`]. It cuts only an unknown bucket, so the known ones stay known.
    pub(super) fn measure_next(
        &self,
        snapshot: &DataSnapshot,
        range: &KeyRange,
    ) -> Result<bool, StorageError> {
        let mut buckets = self.lock();
        let starts = overlapping(&buckets, range);
        let Some(start) = starts.iter().find(|start| !buckets[*start].is_known) else {
            return Ok(false);
        };
        let unknown = bucket(&buckets, start).intersect(range);
        cut_around(&mut buckets, &unknown);
        drop(buckets);
        self.measure(snapshot, unknown).map(|_| true)
    }

    /// What a range holds, or its first unknown bucket.
    fn total(&self, range: &KeyRange) -> Result<u64, KeyRange> {
        let mut buckets = self.lock();
        cut_around(&mut buckets, range);
        sum(&mut buckets, range)
    }

    /// Measures a bucket, or the first part of a large one. Returns the number of bytes read.
    fn measure(&self, snapshot: &DataSnapshot, unknown: KeyRange) -> Result<u64, StorageError> {
        let (bytes, rest) = read_bucket(snapshot, &unknown)?;
        let mut buckets = self.lock();
        // Unless somebody else was faster.
        if bucket(&buckets, &unknown.start) == unknown {
            let old = buckets.insert(unknown.start, Bucket { bytes, is_known: true });
            if let Some(rest) = rest {
                let bytes = old.map_or(0, |old| old.bytes.saturating_sub(bytes));
                buckets.insert(rest, Bucket { bytes, is_known: false });
            }
        }
        Ok(bytes)
    }

    fn lock(&self) -> MutexGuard<'_, Buckets> {
        self.buckets.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// What one version of a row occupies.
pub(super) fn weight(key: &[u8], value: Option<&[u8]>) -> u64 {
    (key.len() + value.map_or(0, <[u8]>::len)) as u64 + 8
}

/// Makes buckets begin at both ends of a range.
fn cut_around(buckets: &mut Buckets, range: &KeyRange) {
    cut(buckets, &range.start);
    if let Some(end) = &range.end {
        cut(buckets, end);
    }
}

/// Makes a bucket begin at `key`.
fn cut(buckets: &mut Buckets, key: &[u8]) {
    if buckets.contains_key(key) {
        return;
    }
    let before = (Bound::Unbounded, Bound::Excluded(key));
    if let Some((_, bucket)) = buckets.range_mut::<[u8], _>(before).next_back() {
        bucket.is_known = false;
    }
    buckets.insert(key.to_vec(), Bucket::default());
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
        let Some(size) = buckets[&start].known() else {
            return Err(bucket(buckets, &start));
        };
        total += size;
        before = match before {
            Some((key, before)) if before + size < BUCKET => {
                buckets.remove(&start);
                buckets.insert(key.clone(), Bucket { bytes: before + size, is_known: true });
                Some((key, before + size))
            }
            _ => Some((start, size)),
        };
    }
    Ok(total)
}

/// Reads a bucket: how much it holds, up to where another one should begin if it is large.
fn read_bucket(
    snapshot: &DataSnapshot,
    range: &KeyRange,
) -> Result<(u64, Option<Vec<u8>>), StorageError> {
    let mut last = Vec::new();
    let mut size = 0;
    let mut entries = Entries::all(snapshot, range)?;
    let rest = entries.find_map(|position, value| {
        let (key, _) = split(position);
        // All versions of a key are in one bucket.
        if size >= BUCKET && key != last {
            return Some(key.to_vec());
        }
        size += weight(key, value.row);
        if size >= BUCKET {
            key.clone_into(&mut last);
        }
        None
    })?;
    Ok((size, rest))
}
