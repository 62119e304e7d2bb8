//! Writes many versions into the file.
//!
//! redb's cursor fills a gap with ascending keys several times faster than single insertions, and
//! packs the pages. For scattered keys it is slower, so it is tried only now and then.

use std::iter::Peekable;
use std::ops::Bound;

use redb::{CursorError, Table, Value};

use super::rowkey::RowKey;

/// A cursor is worth its cost if it takes this many versions.
const LONG_RUN: usize = 16;
/// After a shorter run, this many versions are inserted one by one.
const SINGLY: usize = 256;

/// Inserts or replaces versions, given by their [positions](super::rowkey), in any order.
pub(super) fn insert_all<'v, P: AsRef<[u8]>, V: Value + 'static>(
    rows: &mut Table<'_, RowKey, V>,
    versions: impl Iterator<Item = (P, V::SelfType<'v>)>,
) -> Result<(), redb::Error> {
    let mut versions = versions.peekable();
    let mut singly = LONG_RUN;
    while versions.peek().is_some() {
        for (position, value) in versions.by_ref().take(singly) {
            rows.insert(position.as_ref(), value)?;
        }
        singly = if fill_gap(rows, &mut versions)? < LONG_RUN { SINGLY } else { 1 };
    }
    Ok(())
}

/// Inserts the next versions while they ascend within one gap of the table. Returns their number.
fn fill_gap<'v, P: AsRef<[u8]>, V: Value + 'static>(
    rows: &mut Table<'_, RowKey, V>,
    versions: &mut Peekable<impl Iterator<Item = (P, V::SelfType<'v>)>>,
) -> Result<usize, redb::Error> {
    let Some((first, _)) = versions.peek() else { return Ok(0) };
    let mut cursor = rows.lower_bound_mut(Bound::Included(first.as_ref()))?;
    let mut count = 0;
    while let Some((position, value)) = versions.peek() {
        match cursor.insert_before(position.as_ref(), value) {
            Ok(()) => count += 1,
            Err(CursorError::UnorderedKey) => break,
            Err(error) => return Err(error.into()),
        }
        versions.next();
    }
    cursor.close()?;
    Ok(count)
}
