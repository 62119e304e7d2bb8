//! The part of a write buffer that was moved to a scratch file, and views that include it.
//!
//! The file has one version for each key: the change's kind and value, or a tombstone where a
//! change was discarded. A change in memory supersedes the one in the file.

use std::sync::Arc;

use meridian_storage::{DataSnapshot, Direction, KeyRange, Scratch, WriteBatch};
use meridian_truetime::Timestamp;

use super::data::{Changes, Mutation, changes_within};
use super::error::{Result, TxnError};

const INSERT: u8 = 0;
const PUT: u8 = 1;
const DELETE: u8 = 2;

/// How many changes are written to the file at a time.
const BATCH: usize = 8_192;

/// The key and the value of a change in the file.
fn stored(change: Mutation) -> (Vec<u8>, Vec<u8>) {
    let (key, mut value, kind) = match change {
        Mutation::Insert { key, value } => (key, value, INSERT),
        Mutation::Put { key, value } => (key, value, PUT),
        Mutation::Delete { key } => (key, Vec::new(), DELETE),
    };
    value.reserve_exact(1);
    value.push(kind);
    (key, value)
}

fn restored(key: Vec<u8>, mut value: Vec<u8>) -> Result<Mutation> {
    match value.pop() {
        Some(INSERT) => Ok(Mutation::Insert { key, value }),
        Some(PUT) => Ok(Mutation::Put { key, value }),
        Some(DELETE) => Ok(Mutation::Delete { key }),
        _ => Err(TxnError::Internal("a spilled change has no kind".to_owned())),
    }
}

/// Changes in a scratch file. A clone does not see changes that are written after it was made.
#[derive(Clone, Debug)]
pub(crate) struct Spilled {
    /// Declared before `file`, so that it is dropped first.
    view: DataSnapshot,
    file: Arc<Scratch>,
    /// How many bytes of spilled changes one read may load into memory.
    read_limit: usize,
}

impl Spilled {
    pub(super) fn new(file: Scratch, read_limit: usize) -> Result<Self> {
        Ok(Self { view: file.write(WriteBatch::new())?, file: Arc::new(file), read_limit })
    }

    /// Stores changes, replacing earlier ones of the same keys. After an error, some may be missing.
    pub(super) fn write(&mut self, mut changes: impl Iterator<Item = Mutation>) -> Result<()> {
        loop {
            let mut batch = WriteBatch::new();
            for (key, value) in changes.by_ref().take(BATCH).map(stored) {
                batch.put(key, Timestamp::MIN, Some(value));
            }
            if batch.is_empty() {
                return Ok(());
            }
            self.view = self.file.write(batch)?;
        }
    }

    /// Removes the change of a key.
    pub(super) fn discard(&mut self, key: &[u8]) -> Result<()> {
        let mut batch = WriteBatch::new();
        batch.put(key, Timestamp::MIN, None);
        self.view = self.file.write(batch)?;
        Ok(())
    }

    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Mutation>> {
        let value = self.view.get(key, Timestamp::MAX)?.and_then(|version| version.value);
        value.map(|value| restored(key.to_vec(), value)).transpose()
    }

    /// The longest range that starts at `key` and has no entry in the file. The range is empty if
    /// `key` itself has an entry.
    pub(super) fn gap_from(&self, key: &[u8]) -> Result<KeyRange> {
        Ok(KeyRange::new(key, self.view.first_key(&KeyRange::new(key, None))?))
    }

    /// The changes of a range, in one direction.
    pub(crate) fn scan(
        &self,
        range: &KeyRange,
        direction: Direction,
    ) -> Result<impl Iterator<Item = Result<Mutation>> + Send + use<>> {
        Ok(self.view.scan(range, Timestamp::MAX, direction)?.map(|row| {
            let row = row?;
            restored(row.key, row.value)
        }))
    }
}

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

    /// Loads all changes into memory. Fails in the same cases as `within`.
    pub(crate) fn into_changes(self) -> Result<Changes> {
        let all = self.within(&[KeyRange::all()])?;
        drop(self);
        Ok(Arc::unwrap_or_clone(all))
    }
}
