//! The rows of session leases and of advisory locks.

use std::collections::BTreeMap;

use datafusion::common::ScalarValue;
use meridian_sql_types::SqlError;
use meridian_truetime::Timestamp;
use meridian_txn::Row;

use super::bootstrap::{ADVISORY_LOCKS, SESSIONS};
use super::view::json;
use super::{corrupted, int8, row, system_codec, text, text_from};

/// The sessions that hold an advisory lock, and whether each holds it exclusively.
pub type Holders = BTreeMap<u64, bool>;

/// The key of a session's lease.
///
/// # Errors
/// When the id can't be encoded.
pub fn session_key(session: u64) -> Result<Vec<u8>, SqlError> {
    system_codec(SESSIONS)?.key_of(&[int8(session)])
}

/// The row of a session's lease, with its key.
///
/// # Errors
/// When a value can't be encoded.
pub fn session_row(session: u64, until: Timestamp) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    let micros = i64::try_from(until.as_micros() + 1).ok();
    row(SESSIONS, &[int8(session), ScalarValue::TimestampMicrosecond(micros, Some("UTC".into()))])
}

/// When the lease in a row ends.
///
/// # Errors
/// `XX001`
pub fn leased_until(row: &Row) -> Result<Timestamp, SqlError> {
    match system_codec(SESSIONS)?.decode_scalars(&row.key, &row.value)?.as_slice() {
        [_, ScalarValue::TimestampMicrosecond(Some(micros), _)] => {
            Ok(Timestamp::from_nanos(micros.unsigned_abs().saturating_mul(1_000)))
        }
        _ => Err(corrupted()),
    }
}

/// The key of an advisory lock's row.
///
/// # Errors
/// When a value can't be encoded.
pub fn lock_key(database: u64, lock: &str) -> Result<Vec<u8>, SqlError> {
    system_codec(ADVISORY_LOCKS)?.key_of(&[int8(database), text(lock)])
}

/// The row of an advisory lock, with its key.
///
/// # Errors
/// When a value can't be encoded.
pub fn lock_row(
    database: u64,
    lock: &str,
    holders: &Holders,
) -> Result<(Vec<u8>, Vec<u8>), SqlError> {
    row(ADVISORY_LOCKS, &[int8(database), text(lock), json(holders)?])
}

/// The holders in the row of an advisory lock.
///
/// # Errors
/// `XX001`
pub fn holders(row: &Row) -> Result<Holders, SqlError> {
    let values = system_codec(ADVISORY_LOCKS)?.decode_scalars(&row.key, &row.value)?;
    serde_json::from_str(&text_from(&values, 2)?).map_err(|_| corrupted())
}
