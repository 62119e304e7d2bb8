//! Locks stored rows by their keys, and finds the versions that a statement continues with.

use meridian_sql_catalog::TableInfo;
use meridian_sql_types::SqlError;
use meridian_truetime::{Timestamp, mutants};
use meridian_txn::{ConflictCause, LockMode, LockedRow, RowLockRequest, TxnError, row_of};

use crate::error_mapping::txn_error;
use crate::exec::scan::Under;
use crate::tablets::Transaction;

/// How many keys are locked with one request.
pub(super) const KEYS_PER_REQUEST: usize = 1_000;

pub(crate) fn request(table: &TableInfo, snapshot: Timestamp, mode: LockMode) -> RowLockRequest {
    RowLockRequest::new((table.id, table.version), snapshot, mode)
}

/// Locks the rows that a snapshot has under these keys. A row that the transaction has written counts
/// as unchanged.
pub(crate) async fn lock(
    under: &Under,
    keys: &[Vec<u8>],
    request: RowLockRequest,
) -> Result<Vec<LockedRow>, TxnError> {
    let txn = under
        .txn
        .in_cluster()
        .ok_or_else(|| TxnError::Internal("a snapshot outside of a cluster".into()))?;
    let mut rows = Vec::with_capacity(keys.len());
    for keys in keys.chunks(KEYS_PER_REQUEST) {
        for (key, stored) in keys.iter().zip(txn.lock_rows(keys, request, under.wait).await?) {
            let own = under.own.get(key)?.as_ref().map(row_of);
            rows.push(
                own.map_or(stored, |own| own.map_or(LockedRow::Absent, LockedRow::Unchanged)),
            );
        }
    }
    Ok(rows)
}

/// Under REPEATABLE READ, the first transaction to change a row wins. Fails the later one.
pub(crate) fn refuse_change(txn: &dyn Transaction) -> Result<(), SqlError> {
    if mutants::is("no-first-updater-check") {
        return Ok(());
    }
    let error = txn.in_cluster().map(|txn| txn.conflict(ConflictCause::WriteConflict));
    Err(txn_error(&error.unwrap_or(TxnError::Conflict)))
}
