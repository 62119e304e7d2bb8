//! A view of a write buffer that includes the part in a [scratch file](super::scratch_changes). A change
//! in memory supersedes the one in the file.

use std::sync::Arc;

use meridian_storage::{Direction, KeyRange};

use super::data::{Changes, Mutation, changes_within};
use super::error::{Result, TxnError};
use super::scratch_changes::Spilled;

/// A transaction's changes at one moment, in memory or spilled.
#[derive(Clone, Debug)]
pub struct OwnWrites {
    pub(super) recent: Arc<Changes>,
    /// The spilled changes, if any. `Err` if the scratch file has failed, so that changes are lost.
    pub(super) spilled: Result<Option<Spilled>>,
}

impl From<Arc<Changes>> for OwnWrites {
    fn from(recent: Arc<Changes>) -> Self {
        Self { recent, spilled: Ok(None) }
    }
}

impl OwnWrites {
    pub(crate) fn spilled(&self) -> Result<Option<&Spilled>> {
        self.spilled.as_ref().map(Option::as_ref).map_err(Clone::clone)
    }

    /// The change of a key.
    ///
    /// # Errors
    /// When the scratch file has failed.
    pub fn get(&self, key: &[u8]) -> Result<Option<Mutation>> {
        match (self.recent.get(key), self.spilled()?) {
            (None, Some(spilled)) => spilled.get(key),
            (recent, _) => Ok(recent.cloned()),
        }
    }

    /// The changes in these ranges. The result may also contain changes outside them.
    ///
    /// # Errors
    /// [`TxnError::TooLarge`] if the spilled changes in `ranges` exceed the memory limit for one
    /// read. A storage error if the scratch file has failed.
    pub fn within(&self, ranges: &[KeyRange]) -> Result<Arc<Changes>> {
        let Some(spilled) = self.spilled()? else { return Ok(Arc::clone(&self.recent)) };
        let (mut found, mut size) = (Changes::new(), 0);
        for range in ranges {
            for change in spilled.scan(range, Direction::Forward)? {
                let change = change?;
                size += change.size();
                if size > spilled.read_limit {
                    return Err(TxnError::TooLarge { size, limit: spilled.read_limit });
                }
                found.insert(change.key().to_vec(), change);
            }
        }
        if found.is_empty() {
            return Ok(Arc::clone(&self.recent));
        }
        let recent = ranges.iter().flat_map(|range| changes_within(&self.recent, range));
        found.extend(recent.map(|(key, change)| (key.clone(), change.clone())));
        Ok(Arc::new(found))
    }

    /// The longest beginning of a range whose changes are all spilled. It ends with a change. `None` if
    /// there is no such change, or it cannot be read.
    pub(crate) fn spilled_prefix(&self, range: &KeyRange) -> Option<KeyRange> {
        let in_memory = changes_within(&self.recent, range).next().map(|(key, _)| key.clone());
        let range = KeyRange::new(range.start.clone(), in_memory.or(range.end.clone()));
        let last = self.spilled().ok()??.scan(&range, Direction::Backward).ok()?.next()?.ok()?;
        Some(KeyRange::new(range.start, KeyRange::point(last.key()).end))
    }

    /// Loads all changes into memory. Fails in the same cases as `within`.
    pub(crate) fn into_changes(self) -> Result<Changes> {
        let all = self.within(&[KeyRange::all()])?;
        drop(self);
        Ok(Arc::unwrap_or_clone(all))
    }
}
