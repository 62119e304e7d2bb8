//! Locks the rows that a statement has found in its snapshot, and reports which have changed since.

use meridian_storage::KeyRange;

use super::Transaction;
use super::locking::ask_until_granted;
use super::reads::MAX_REROUTES;
use super::state::Wait;
use crate::api::{
    ConflictCause, Found, LockMode, LockedRow, Result, RowLockRequest, TxnError, TxnLock,
    forwarding_prefix,
};
use crate::gateway::requests::Request;
use crate::gateway::tablet_map::tablet_of;

impl Transaction {
    /// Records that the transaction changes a row's key.
    pub fn moves_row(&self, from: &[u8], to: &[u8]) {
        self.delete([&forwarding_prefix(from), to].concat());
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
        self.limit_read_set().await?;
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
                    // If it has replaced a deleted row of the snapshot, the statement may meet it twice.
                    let key = std::slice::from_ref(&row.key);
                    let (earlier, moves) = self.lock_first(key, first, wait).await?.remove(0);
                    if earlier != LockedRow::Absent
                        && moves.iter().all(|(_, at)| *at <= first.snapshot)
                    {
                        return Err(self.conflict(ConflictCause::WriteConflict));
                    }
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
        mut rows: RowLockRequest,
        wait: Wait,
    ) -> Result<Vec<Found>> {
        let uncertain = self.active.session.get().and_then(|it| it.uncertain_reads());
        let uncertainty = uncertain.as_ref().map(|it| it.limit);
        rows.is_repeatable = uncertain.as_ref().is_some_and(|it| it.is_repeatable);
        for _ in 0..MAX_REROUTES {
            let first = tablet_of(&self.node, &keys[0]).await?;
            let keys = &keys[..keys.iter().take_while(|key| first.range.contains(key)).count()];
            let (tablet, mut locking) = (first.id, self.request_locks(first.id, rows.mode, wait)?);
            let validated = self.read_ranges_in(rows.mode).filter(|_| rows.mode != LockMode::NONE);
            let point = |key: &Vec<u8>| KeyRange::point(key.clone());
            uncertain.iter().for_each(|it| it.record(keys.iter().map(point)));
            let request = |lock| Request::LockRows {
                tablet,
                lock: TxnLock { uncertainty, ..lock },
                keys: keys.to_vec(),
                rows,
            };
            match ask_until_granted::<Vec<Found>, _, _>(self, &locking, request).await {
                Ok(((at, epoch, _), found)) => {
                    let present = keys
                        .iter()
                        .zip(&found)
                        .filter(|(_, it)| !matches!(it.0, LockedRow::Absent | LockedRow::Deleted))
                        .map(|(key, _)| point(key));
                    if let Some(validated) = validated {
                        validated.add(present);
                    } else if epoch.is_some() {
                        locking.cover(present);
                        self.granted(&locking, at, epoch)?;
                    }
                    return Ok(found);
                }
                Err(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }) => {
                    self.node.refresh_directory().await?;
                }
                Err(error) => {
                    return Err(match &uncertain {
                        Some(reads) => reads.read_error(error),
                        None => error,
                    });
                }
            }
        }
        Err(TxnError::Conflict)
    }
}
