//! Locks the rows that a statement has found in its snapshot, and reports which have changed since.
//!
//! A change of a row's key deletes it and inserts another. So that a waiting statement can follow the
//! row, the writer also leaves a *forwarding tombstone*: it deletes the key that consists of the old
//! key, [`FORWARD`] and the new key. No read sees a tombstone, and garbage collection removes it.

use meridian_storage::{KeyRange, TabletId, prefix_end};
use meridian_truetime::{Timestamp, Work, mutants};
use serde::{Deserialize, Serialize};

use super::Transaction;
use super::locking::ask_until_granted;
use super::reads::MAX_REROUTES;
use super::state::Wait;
use crate::api::{
    Columns, ConflictCause, Grant, LockMode, Result, Row, TabletRead, TxnError, TxnLock,
};
use crate::gateway::Node;
use crate::gateway::requests::Request;
use crate::gateway::service::rows;
use crate::gateway::tablet_map::tablet_of;

/// The key of an interleaved row continues with a table's id, which never begins with this byte.
const FORWARD: &[u8] = &[0];

/// How to lock rows of one table.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RowLockRequest {
    /// The table's id, and the schema version that the statement was planned under.
    pub planned: (u64, u64),
    /// The statement's snapshot.
    pub snapshot: Timestamp,
    /// A row counts as changed if a column that this mode reads has changed.
    pub mode: LockMode,
    /// Whether [`LockedRow::Unchanged`] includes the row's value.
    pub returns_unchanged: bool,
}

impl RowLockRequest {
    /// A request that returns all values.
    #[must_use]
    pub fn new(planned: (u64, u64), snapshot: Timestamp, mode: LockMode) -> Self {
        Self { planned, snapshot, mode, returns_unchanged: true }
    }
}

/// What has become of a row since a snapshot.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum LockedRow {
    /// The snapshot has no such row, so nothing was locked.
    Absent,
    /// The row as the snapshot has it.
    Unchanged(Row),
    /// The row's newest version, which may have another key.
    Changed(Row),
    /// The row no longer exists.
    Deleted,
}

/// A leader's result for one key, with the targets and timestamps of its forwarding tombstones.
type Found = (LockedRow, Vec<(Vec<u8>, Timestamp)>);

impl Transaction {
    /// Records that the transaction changes a row's key.
    pub fn moves_row(&self, from: &[u8], to: &[u8]) {
        self.delete([from, FORWARD, to].concat());
    }

    /// Locks the rows that a snapshot has under these keys, in the given order. The result does not
    /// include the transaction's own writes.
    ///
    /// # Errors
    /// As for [`Self::get`]. Also fails with a conflict if a row has moved, and its new key is not
    /// certain.
    pub async fn lock_rows(
        &self,
        keys: &[Vec<u8>],
        request: RowLockRequest,
        wait: Wait,
    ) -> Result<Vec<LockedRow>> {
        let mut locked = Vec::with_capacity(keys.len());
        while locked.len() < keys.len() {
            for (mut row, mut moves) in
                self.lock_first(&keys[locked.len()..], request, wait).await?
            {
                moves.retain(|(_, at)| *at > request.snapshot);
                if !moves.is_empty() {
                    row = Box::pin(self.follow((row, moves), request, wait)).await?;
                }
                locked.push(row);
            }
        }
        self.restore_locks().await?;
        Ok(locked)
    }

    /// Locks a row under the key to which it has moved.
    async fn follow(
        &self,
        mut found: Found,
        first: RowLockRequest,
        wait: Wait,
    ) -> Result<LockedRow> {
        let mut request = RowLockRequest { returns_unchanged: true, ..first };
        loop {
            match (found.0, &found.1[..]) {
                (LockedRow::Unchanged(row) | LockedRow::Changed(row), []) => {
                    return Ok(LockedRow::Changed(row));
                }
                (LockedRow::Absent | LockedRow::Deleted, []) => return Ok(LockedRow::Deleted),
                (_, [(key, at)]) if *at > request.snapshot => {
                    request.snapshot = *at;
                    found =
                        self.lock_first(std::slice::from_ref(key), request, wait).await?.remove(0);
                }
                // Several rows have used this key, and the tombstones do not tell them apart.
                _ => return Err(self.conflict(ConflictCause::WriteConflict)),
            }
        }
    }

    /// Locks the leading keys that lie in one tablet.
    async fn lock_first(
        &self,
        keys: &[Vec<u8>],
        rows: RowLockRequest,
        wait: Wait,
    ) -> Result<Vec<Found>> {
        for _ in 0..MAX_REROUTES {
            let first = tablet_of(&self.node, &keys[0]).await?;
            let keys = &keys[..keys.iter().take_while(|key| first.range.contains(key)).count()];
            let (tablet, mut locking) = (first.id, self.request_locks(first.id, rows.mode, wait)?);
            let request = |lock| Request::LockRows { tablet, lock, keys: keys.to_vec(), rows };
            match ask_until_granted::<Vec<Found>, _, _>(self, &locking, request).await {
                Ok(((_, None, _), found)) => return Ok(found),
                Ok(((at, epoch, _), found)) => {
                    let present =
                        keys.iter().zip(&found).filter(|(_, it)| it.0 != LockedRow::Absent);
                    locking.cover(present.map(|(key, _)| KeyRange::point(key.clone())));
                    return self.granted(&locking, at, epoch).map(|()| found);
                }
                Err(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }) => {
                    self.node.refresh_directory().await?;
                }
                Err(error) => return Err(error),
            }
        }
        Err(TxnError::Conflict)
    }
}

/// At the tablet's leader: reads the snapshot, locks the rows that it has, and reads them again.
pub(crate) async fn serve(
    node: &Node,
    (tablet, lock): (TabletId, TxnLock),
    keys: Vec<Vec<u8>>,
    request: RowLockRequest,
) -> Result<(Grant, Vec<Found>)> {
    node.env().work(Work::Read(keys.len() as u64)).await;
    let point = |key: &Vec<u8>| KeyRange::point(key.clone());
    let unlocked = TxnLock { snapshot: Some(request.snapshot), ..lock };
    let mut read = node.open_locked(tablet, unlocked, keys.iter().map(point).collect()).await?;
    let before = rows(&read, keys.clone())?;
    let present: Vec<_> = before.iter().flatten().map(|row| point(&row.key)).collect();
    if lock.mode != LockMode::NONE && !present.is_empty() {
        read = node.open_locked(tablet, lock, present).await?;
    }
    node.check_schema(tablet, request.planned, read.hold.map_or(read.at, |_| Timestamp::MAX))?;
    let found = keys.iter().zip(before).map(|(key, old)| compare(&read, key, old, request));
    Ok((read.grant(), found.collect::<Result<_>>()?))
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
    let new = rows(read, vec![key.to_vec()])?.remove(0);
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
    let (prefix, mut found) = ([key, FORWARD].concat(), Vec::new());
    for version in read.snapshot.versions(&KeyRange::new(prefix.clone(), prefix_end(&prefix)))? {
        let (tombstone, at, _) = version?;
        if (first..=last).contains(&at) {
            found.push((tombstone[prefix.len()..].to_vec(), at));
        }
    }
    Ok(found)
}
