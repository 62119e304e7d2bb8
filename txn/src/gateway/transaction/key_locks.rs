//! Locks the rows that new rows refer to, such as parents and the targets of foreign keys.
//!
//! The rows of one transaction often refer to the same row. No other transaction can delete it while
//! the lock is held, so only the first check needs a request. If the lock is lost, the commit restores
//! it or fails.

use super::Transaction;
use super::state::Wait;
use crate::api::{Result, RowLock};

impl Transaction {
    /// Takes [`RowLock::KeyShare`] locks, and returns which keys have a row, including the transaction's
    /// own writes.
    ///
    /// # Errors
    /// As for [`Self::get`].
    pub async fn lock_keys(&self, keys: &[Vec<u8>], wait: Wait) -> Result<Vec<bool>> {
        let (own, mut exists, mut unknown) = (self.own_writes(), Vec::new(), Vec::new());
        for key in keys {
            let is_locked = self.state().locked_keys.contains(key);
            let is_known = is_locked && own.get(key)?.is_none();
            exists.push(is_known);
            if !is_known {
                unknown.push(key.clone());
            }
        }
        drop(own);
        if !unknown.is_empty() {
            let rows = self.get_locked(unknown, RowLock::KeyShare.into(), wait).await?;
            for (exists, row) in exists.iter_mut().filter(|it| !**it).zip(rows) {
                *exists = row.is_some();
            }
        }
        Ok(exists)
    }
}
