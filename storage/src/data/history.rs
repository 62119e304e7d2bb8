//! The table of replaced versions.
//!
//! If old versions stayed beside the current ones, an updated table would spread over ever more pages.
//! Reads would miss the cache, and a flush would write a page for each row. A replaced version therefore
//! moves here, under the time of its replacement, so that a flush writes only to the newest part of this table.
//!
//! ```text
//!   rows      a50* ──┐        b60*──┐  b20 (tombstone)  b10         * linked
//!                    ▼              ▼
//!   history          a30* ─▶ a10    b40
//! ```
//!
//! A version is *linked* if the previous one was moved. The link needs no address, because the previous
//! version is stored under the linked one's key and timestamp, after the *period* of that timestamp. The
//! linked versions below one in the table of rows form a *chain*.
//!
//! # Invariants
//!
//! - A key's newest version is in the table of rows, and so is every tombstone.
//! - No version in the table of rows has a timestamp within a chain of its key.
//! - Every version in the history is in a chain.
//! - Garbage collection may remove the target of a link. The chain then ends there.

use std::borrow::Cow;
use std::ops::Bound;

use meridian_truetime::Timestamp;
use redb::{Key, ReadableTable, Table, TableDefinition};

use super::estimate::weight;
use super::insertion::insert_all;
use super::rowkey::{RowKey, append, split};
use super::scan::bounds;
use crate::range::KeyRange;

/// A version's own timestamp, whether it is linked, and its row.
pub(super) type Fields = (u64, bool, &'static [u8]);

/// Files of formats 7 and 8 lack it until they are first written.
pub(super) const HISTORY: TableDefinition<RowKey, Fields> = TableDefinition::new("history");

/// The table, open for writing.
pub(super) type History<'t> = Table<'t, RowKey, Fields>;

/// A period has 2^33 ns, or 8.6 s. With a longer one, flushes would rewrite more of each other's pages.
/// With a shorter one, a read of the past would need more seeks.
const PERIOD_BITS: u32 = 33;
const PERIOD_BYTES: usize = size_of::<u32>();

/// A version in the history.
#[derive(Debug)]
pub(super) struct Replaced<'v> {
    pub(super) ts: Timestamp,
    pub(super) is_linked: bool,
    pub(super) row: Cow<'v, [u8]>,
}

impl Replaced<'_> {
    fn of((ts, is_linked, row): (u64, bool, &[u8])) -> Self {
        Self { ts: Timestamp::from_nanos(ts), is_linked, row: row.to_vec().into() }
    }
}

fn period_of(ts: Timestamp) -> u32 {
    (ts.as_nanos() >> PERIOD_BITS) as u32
}

fn position_in(period: u32, key: &[u8], ts: Timestamp) -> Vec<u8> {
    let mut bytes = Vec::with_capacity(PERIOD_BYTES + key.len() + size_of::<Timestamp>());
    bytes.extend_from_slice(&period.to_be_bytes());
    append(&mut bytes, key, ts);
    bytes
}

/// The position of the version that the one at `link` has replaced.
fn position(key: &[u8], link: Timestamp) -> Vec<u8> {
    position_in(period_of(link), key, link)
}

/// The version before the linked one at `link`.
pub(super) fn previous(
    history: &impl ReadableTable<RowKey, Fields>,
    key: &[u8],
    link: Timestamp,
) -> Result<Option<Replaced<'static>>, redb::Error> {
    Ok(history.get(position(key, link).as_slice())?.map(|it| Replaced::of(it.value())))
}

/// As [`previous`], and removes that version.
pub(super) fn take_previous(
    history: &mut History<'_>,
    key: &[u8],
    link: Timestamp,
) -> Result<Option<Replaced<'static>>, redb::Error> {
    Ok(history.remove(position(key, link).as_slice())?.map(|it| Replaced::of(it.value())))
}

/// The newest version at or below `at` in the chain of the version at `link`, which must be the oldest one
/// above `at` in the table of rows.
///
/// Following the chain takes a seek for each period in which the row has changed since. Trying the periods
/// from `at` on takes one for each until its next change. It does both in turn.
pub(super) fn find(
    history: &impl ReadableTable<RowKey, Fields>,
    key: &[u8],
    mut link: Timestamp,
    at: Timestamp,
) -> Result<Option<Replaced<'static>>, redb::Error> {
    // The oldest version in a period that was replaced after `at` and up to `until`.
    let oldest = |period, until| {
        #[cfg(test)]
        super::merge::STEPS.set(super::merge::STEPS.get() + 1);
        let (first, end) = (position_in(period, key, until), position_in(period, key, at));
        let found = history.range(first.as_slice()..end.as_slice())?.next_back();
        Ok::<_, redb::Error>(found.transpose()?.map(|(_, it)| Replaced::of(it.value())))
    };
    let mut ahead = period_of(at);
    loop {
        match oldest(period_of(link), link)? {
            Some(version) if version.ts > at && version.is_linked => link = version.ts,
            last => return Ok(last.filter(|it| it.ts <= at)),
        }
        if ahead < period_of(link)
            && let found @ Some(_) = oldest(ahead, link)?.filter(|it| it.ts <= at)
        {
            return Ok(found);
        }
        ahead += 1;
    }
}

/// Removes the versions of a range that were replaced at or before `through`, or only those with the
/// timestamp `only`. Returns their size.
pub(super) fn remove(
    history: &mut History<'_>,
    range: &KeyRange,
    through: Timestamp,
    only: Option<Timestamp>,
) -> Result<u64, redb::Error> {
    let (mut removed, mut from) = (0, 0);
    while let Some(period) = first_period(history, from)?.filter(|it| *it <= period_of(through)) {
        from = period + 1;
        let within = |key: &[u8]| [&period.to_be_bytes(), key].concat();
        let end = range.end.as_deref().map_or_else(|| from.to_be_bytes().to_vec(), within);
        let (start, end) = bounds(&KeyRange::new(within(&range.start), Some(end)));
        let part = (start.as_ref().map(Vec::as_slice), end.as_ref().map(Vec::as_slice));
        history.retain_in(part, |position, (ts, _, row)| {
            let (key, replaced_at) = split(position);
            let is_kept = replaced_at > through || only.is_some_and(|it| it.as_nanos() != ts);
            removed += if is_kept { 0 } else { weight(&key[PERIOD_BYTES..], Some(row)) };
            is_kept
        })?;
    }
    Ok(removed)
}

/// The first period from `from` on that has any version.
fn first_period(history: &History<'_>, from: u32) -> Result<Option<u32>, redb::Error> {
    let start = position_in(from, &[], Timestamp::MAX);
    let mut rest = history.range((Bound::Included(&*start), Bound::Unbounded))?;
    let first = rest.next().transpose()?;
    Ok(first
        .and_then(|(position, _)| position.value().first_chunk().copied())
        .map(u32::from_be_bytes))
}

/// Versions on their way into the history, which is written faster in its own order.
#[derive(Default)]
pub(super) struct Pending<'v> {
    versions: Vec<(Vec<u8>, Replaced<'v>)>,
    bytes: usize,
}

impl<'v> Pending<'v> {
    /// Adds the version that the one at `link` replaces.
    pub(super) fn push(&mut self, key: &[u8], link: Timestamp, version: Replaced<'v>) {
        self.bytes += key.len() + version.row.len();
        self.versions.push((position(key, link), version));
    }

    pub(super) fn bytes(&self) -> usize {
        self.bytes
    }

    pub(super) fn write_to(mut self, history: &mut History<'_>) -> Result<(), redb::Error> {
        self.versions.sort_by(|a, b| RowKey::compare(&a.0, &b.0));
        let versions = self.versions.iter();
        insert_all(
            history,
            versions.map(|(at, it)| (at, (it.ts.as_nanos(), it.is_linked, &*it.row))),
        )
    }
}
