//! Locks the rows of a snapshot at a tablet's leader, and reports which have changed since.

use meridian_storage::{KeyRange, TabletId, prefix_end};
use meridian_truetime::{Timestamp, Work, mutants};

use super::Node;
use crate::api::{
    Columns, Found, Grant, LockMode, LockedRow, Result, Row, RowLockRequest, TabletRead, TxnLock,
    forwarding_prefix,
};

/// Reads the snapshot, locks the rows that it has, and reads them again.
pub(super) async fn serve(
    node: &Node,
    (tablet, lock): (TabletId, TxnLock),
    keys: Vec<Vec<u8>>,
    request: RowLockRequest,
) -> Result<(Grant, Vec<Found>)> {
    node.env().work(Work::Read(keys.len() as u64)).await;
    let point = |key: &Vec<u8>| KeyRange::point(key.clone());
    let unlocked = TxnLock { snapshot: Some(request.snapshot), ..lock };
    let skips_present = !request.is_repeatable && lock.mode != LockMode::NONE;
    let first = TxnLock { uncertainty: lock.uncertainty.filter(|_| !skips_present), ..unlocked };
    let mut read = node.open_locked(tablet, first, keys.iter().map(point).collect()).await?;
    let before = keys.iter().map(|key| read.row(key.clone())).collect::<Result<Vec<_>>>()?;
    let present: Vec<_> = before.iter().flatten().map(|row| point(&row.key)).collect();
    if first != unlocked && present.len() < keys.len() {
        // The lock finds the newest version of a present row, so only the absent ones are uncertain.
        let absent = keys.iter().zip(&before).filter(|(_, row)| row.is_none());
        node.open_locked(tablet, unlocked, absent.map(|(key, _)| point(key)).collect()).await?;
    }
    if lock.mode != LockMode::NONE && !present.is_empty() {
        read = node.open_locked(tablet, TxnLock { needs_row: true, ..lock }, present).await?;
    }
    node.check_schema(tablet, request.planned, read.hold.map_or(read.at, |_| Timestamp::MAX))?;
    let found = keys.iter().zip(before).map(|(key, old)| compare(&read, key, old, request));
    let found: Vec<Found> = found.collect::<Result<_>>()?;
    if first != unlocked && found.iter().any(|(_, moves)| !moves.is_empty()) {
        // A row must not be followed if it may have moved before the statement began.
        node.open_locked(tablet, unlocked, keys.iter().map(point).collect()).await?;
    }
    Ok((read.grant(), found))
}

fn compare(
    read: &TabletRead,
    key: &[u8],
    old: Option<Row>,
    request: RowLockRequest,
) -> Result<Found> {
    let Some(mut old) = old else {
        return Ok((LockedRow::Absent, moves(read, key, request.snapshot, request.snapshot)?));
    };
    let new = read.row(key.to_vec())?;
    let moves = match new.as_ref().is_none_or(|new| new.ts >= request.snapshot) {
        true => moves(read, key, request.snapshot, read.at)?,
        false => Vec::new(),
    };
    let Some(new) = new else { return Ok((LockedRow::Deleted, moves)) };
    if new.ts != old.ts && request.mode.reads.overlaps(Columns::changed(&old.value, &new.value)) {
        let row = if mutants::is("write-from-stale-row") { old } else { new };
        return Ok((LockedRow::Changed(row), moves));
    }
    if !request.returns_unchanged {
        old.value.clear();
    }
    Ok((LockedRow::Unchanged(old), moves))
}

/// The forwarding tombstones of a key with timestamps in `first..=last`.
fn moves(
    read: &TabletRead,
    key: &[u8],
    first: Timestamp,
    last: Timestamp,
) -> Result<Vec<(Vec<u8>, Timestamp)>> {
    let (prefix, mut found) = (forwarding_prefix(key), Vec::new());
    for version in read.snapshot.versions(&KeyRange::new(prefix.clone(), prefix_end(&prefix)))? {
        let (tombstone, at, _) = version?;
        if (first..=last).contains(&at) {
            found.push((tombstone[prefix.len()..].to_vec(), at));
        }
    }
    Ok(found)
}
