//! The limit on the writes in one log entry.

use crate::api::{Result, TxnError};

const MAX_ENTRY_BYTES: usize = 60 << 20;

pub(super) fn check_entry_size(size: usize) -> Result<()> {
    let limit = MAX_ENTRY_BYTES;
    if size > limit { Err(TxnError::TooLarge { size, limit }) } else { Ok(()) }
}
