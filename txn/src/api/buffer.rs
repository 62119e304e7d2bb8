//! The write buffer of a transaction. It stays at the gateway until the commit, lets the
//! transaction read its own writes, and rolls back to savepoints. To save memory, the buffer can
//! *spill*: move its changes to a scratch file ([`super::scratch_changes`]).

use std::sync::Arc;

use meridian_storage::{DataStore, KeyRange};

use super::data::{Changes, Mutation, changes_within};
use super::error::{Result, TxnError};
use super::scratch_changes::SpillWriter;
use super::spill::OwnWrites;

/// The fewest rows that [`WriteBuffer::insert_all`] writes directly to the scratch file.
const LONG_RUN: usize = 16;

/// A point in a transaction to which its writes can be rolled back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Savepoint(usize);

/// The changes of one transaction.
#[derive(Debug, Default)]
pub struct WriteBuffer {
    /// Copied on write, so a scan keeps seeing the changes as they were when it began.
    changes: Arc<Changes>,
    size: usize,
    /// The undo log: for each change since the first savepoint, the key and its previous change.
    undo: Option<Vec<(Vec<u8>, Option<Mutation>)>>,
    /// The approximate size of the undo log in bytes.
    undo_size: usize,
    spilled: Option<SpillWriter>,
    /// Set if the scratch file has failed. The changes are then incomplete, and cannot be read or
    /// committed.
    failure: Option<TxnError>,
    /// Counts the changes, including those that were undone.
    count: u64,
}

fn undo_size((key, before): &(Vec<u8>, Option<Mutation>)) -> usize {
    before.as_ref().map_or(key.len() + 8, Mutation::size)
}

impl WriteBuffer {
    /// The changes that are in memory: all of them, unless the buffer was spilled.
    #[must_use]
    pub fn changes(&self) -> &Arc<Changes> {
        &self.changes
    }

    /// All changes so far.
    pub(crate) fn own_writes(&self) -> OwnWrites {
        let spilled = self
            .failure
            .clone()
            .map_or_else(|| Ok(self.spilled.as_ref().map(|it| it.spilled.clone())), Err);
        OwnWrites { recent: Arc::clone(&self.changes), spilled }
    }

    /// Moves the changes from memory to a scratch file, if one is available.
    pub(crate) fn spill(&mut self, data: &DataStore, read_limit: usize) -> Result<()> {
        if self.spilled.is_none() {
            let file = data.scratch().inspect_err(|error| {
                tracing::warn!(%error, "could not create a scratch file");
            });
            let Ok(Some(file)) = file else { return Ok(()) };
            self.spilled = Some(SpillWriter::new(file, read_limit)?);
        }
        self.spill_rest()
    }

    /// Moves the changes in memory to the scratch file, if the buffer already has one.
    fn spill_rest(&mut self) -> Result<()> {
        if let Some(spilled) = &mut self.spilled {
            let changes = Arc::unwrap_or_clone(std::mem::take(&mut self.changes));
            self.failure = self.failure.take().or(spilled.write(changes.into_values()).err());
            self.size = 0;
        }
        self.failure.clone().map_or(Ok(()), Err)
    }

    /// A key's change in memory. Keys that are written in ascending order need no search.
    fn recent(&self, key: &[u8]) -> Option<&Mutation> {
        self.changes.last_key_value().filter(|(last, _)| key <= last.as_slice())?;
        self.changes.get(key)
    }

    /// Looks up a key's change in the scratch file. Returns `None` if a change in memory supersedes
    /// it. A read error also gives `None`, and is recorded in `self.failure`.
    fn spilled_change(&mut self, key: &[u8]) -> Option<Mutation> {
        let writer = self.spilled.as_ref().filter(|_| self.recent(key).is_none())?;
        writer.spilled.get(key).map_err(|error| self.failure = Some(error)).ok()?
    }

    /// About how many bytes the changes in memory take.
    #[must_use]
    pub fn size(&self) -> usize {
        self.size
    }

    /// About how many bytes of changes were written to the scratch file.
    pub(crate) fn spilled_bytes(&self) -> usize {
        self.spilled.as_ref().map_or(0, |it| it.bytes)
    }

    /// The approximate bytes of the changes in memory. Once the buffer has spilled, the result also
    /// counts the undo log, which cannot be spilled.
    pub(crate) fn memory(&self) -> usize {
        self.size + if self.spilled.is_some() { self.undo_size } else { 0 }
    }

    /// Adds a row.
    ///
    /// # Errors
    /// [`TxnError::DuplicateKey`] if the buffer already has a row with this key.
    pub fn insert(&mut self, key: Vec<u8>, value: Vec<u8>) -> Result<()> {
        let spilled = self.spilled_change(&key);
        let new = match self.recent(&key).or(spilled.as_ref()) {
            None => Mutation::Insert { key: key.clone(), value },
            Some(Mutation::Delete { .. }) => Mutation::Put { key: key.clone(), value },
            Some(_) => return Err(TxnError::DuplicateKey { key }),
        };
        self.change(key, Some(new));
        Ok(())
    }

    /// Adds rows. Once the buffer has spilled, a run of ascending keys between the existing ones goes
    /// directly to the scratch file.
    pub(crate) fn insert_all(&mut self, rows: Vec<(Vec<u8>, Vec<u8>)>) -> Result<()> {
        let is_direct = self.undo.is_none() && self.is_new_run(&rows);
        let Some(spilled) = self.spilled.as_mut().filter(|_| is_direct) else {
            return rows.into_iter().try_for_each(|(key, value)| self.insert(key, value));
        };
        self.count += rows.len() as u64;
        self.failure = self.failure.take().or(spilled.write_run(rows).err());
        Ok(())
    }

    /// Whether the buffer has spilled, the keys ascend, and no change lies between the first and the last.
    fn is_new_run(&self, rows: &[(Vec<u8>, Vec<u8>)]) -> bool {
        let (Some(writer), [(first, _), .., (last, _)]) = (&self.spilled, rows) else {
            return false;
        };
        let span = KeyRange::new(first.clone(), KeyRange::point(last.clone()).end);
        rows.len() >= LONG_RUN
            && rows.is_sorted_by(|(one, _), (next, _)| one < next)
            && changes_within(&self.changes, &span).next().is_none()
            && writer.spilled.has_change_between(first, last) == Ok(false)
    }

    /// Adds or replaces a row. A buffered insert stays an insert, so the commit still checks that
    /// the key is new.
    pub fn put(&mut self, key: Vec<u8>, value: Vec<u8>) {
        let spilled = self.spilled_change(&key);
        let before = self.recent(&key).or(spilled.as_ref());
        let inserted = matches!(before, Some(Mutation::Insert { .. }));
        let new = if inserted {
            Mutation::Insert { key: key.clone(), value }
        } else {
            Mutation::Put { key: key.clone(), value }
        };
        self.change(key, Some(new));
    }

    /// Removes a row, if it exists.
    pub fn delete(&mut self, key: Vec<u8>) {
        self.change(key.clone(), Some(Mutation::Delete { key }));
    }

    /// Removes the buffered change of a key.
    pub fn discard(&mut self, key: Vec<u8>) {
        self.change(key, None);
    }

    fn change(&mut self, key: Vec<u8>, new: Option<Mutation>) {
        self.count += 1;
        let spilled = self.undo.is_some().then(|| self.spilled_change(&key)).flatten();
        if let (None, Some(spilled)) = (&new, &mut self.spilled) {
            self.failure = self.failure.take().or(spilled.discard(&key).err());
        }
        let changes = Arc::make_mut(&mut self.changes);
        self.size += new.as_ref().map_or(0, Mutation::size);
        let undo = self.undo.as_mut().map(|undo| (undo, key.clone()));
        let old = match new {
            Some(new) => changes.insert(key, new),
            None => changes.remove(&key),
        };
        self.size -= old.as_ref().map_or(0, Mutation::size);
        if let Some((undo, key)) = undo {
            let before = (key, old.or(spilled));
            self.undo_size += undo_size(&before);
            undo.push(before);
        }
    }

    pub(crate) fn count(&self) -> u64 {
        self.count
    }

    /// Creates a savepoint.
    pub fn savepoint(&mut self) -> Savepoint {
        Savepoint(self.undo.get_or_insert_default().len())
    }

    /// Undoes the changes since a savepoint.
    pub fn roll_back(&mut self, to: Savepoint) {
        let since = match &mut self.undo {
            Some(undo) if undo.len() > to.0 => undo.split_off(to.0),
            _ => return,
        };
        self.undo_size -= since.iter().map(undo_size).sum::<usize>();
        let undo = self.undo.take();
        for (key, old) in since.into_iter().rev() {
            self.change(key, old);
        }
        self.undo = undo;
    }

    /// Empties a buffer that was never spilled, and returns its changes.
    pub fn take(&mut self) -> Changes {
        Arc::unwrap_or_clone(std::mem::take(self).changes)
    }

    /// Empties the buffer, and returns its changes: either all in memory, or all spilled.
    pub(crate) fn finish(&mut self) -> OwnWrites {
        // An error is kept in `self.failure`, so reads of the returned `OwnWrites` report it.
        let _ = self.spill_rest();
        std::mem::take(self).own_writes()
    }
}

#[cfg(test)]
mod tests {
    use meridian_storage::{SimulatedDisk, Storage, StorageOptions};
    use meridian_truetime::{CostModel, World};
    use proptest::prelude::*;

    use super::*;

    fn key(k: u8) -> Vec<u8> {
        vec![k]
    }

    fn run(first: u8, count: u8) -> Vec<(Vec<u8>, Vec<u8>)> {
        (first..first + count).map(|k| (key(k), vec![k])).collect()
    }

    #[test]
    fn new_ascending_rows_bypass_the_memory_of_a_spilled_buffer() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let disk = Arc::new(SimulatedDisk::new());
            let storage =
                Storage::open(world.node(1), disk, StorageOptions::default()).expect("it opens");
            let mut buffer = WriteBuffer::default();
            buffer.insert_all(run(100, 20)).expect("new");
            buffer.spill(&storage.data, usize::MAX).expect("spilled");
            for first in [120, 50] {
                buffer.insert_all(run(first, 20)).expect("new");
            }
            assert_eq!((buffer.changes().len(), buffer.count()), (0, 60));
            assert_eq!(
                buffer.insert_all(run(40, 20)),
                Err(TxnError::DuplicateKey { key: key(50) })
            );
            assert_eq!(buffer.changes().len(), 10);
        });
    }

    #[test]
    fn changes_of_one_key_are_combined() {
        let mut buffer = WriteBuffer::default();
        buffer.insert(key(1), vec![1]).expect("new");
        buffer.put(key(1), vec![2]);
        let own = buffer.insert(key(1), vec![3]);
        assert_eq!(own, Err(TxnError::DuplicateKey { key: key(1) }));
        buffer.delete(key(2));
        buffer.insert(key(2), vec![4]).expect("its own deletion came first");
        let changes: Vec<_> = buffer.take().into_values().collect();
        assert_eq!(
            changes,
            [
                Mutation::Insert { key: key(1), value: vec![2] },
                Mutation::Put { key: key(2), value: vec![4] },
            ]
        );
    }

    #[test]
    fn rollback_undoes_the_changes_after_a_savepoint() {
        let mut buffer = WriteBuffer::default();
        buffer.put(key(1), vec![1]);
        let (size, before) = (buffer.size(), Arc::clone(buffer.changes()));
        let first = buffer.savepoint();
        buffer.put(key(1), vec![2, 2]);
        buffer.delete(key(3));
        let second = buffer.savepoint();
        buffer.discard(key(1));
        buffer.put(key(3), vec![3]);
        buffer.roll_back(second);
        assert_eq!(buffer.changes().get(&key(3)), Some(&Mutation::Delete { key: key(3) }));
        buffer.put(key(4), vec![4]);
        buffer.roll_back(first);
        buffer.roll_back(first);
        assert_eq!((buffer.changes(), buffer.size()), (&before, size));
    }

    #[test]
    fn a_snapshot_excludes_later_changes() {
        let mut buffer = WriteBuffer::default();
        buffer.put(key(1), vec![1]);
        let seen = Arc::clone(buffer.changes());
        buffer.put(key(2), vec![2]);
        assert_eq!(seen.len(), 1);
        let all = KeyRange { start: Vec::new(), end: Some(key(2)) };
        assert_eq!(changes_within(buffer.changes(), &all).count(), 1);
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        #[test]
        fn spilling_changes_nothing_but_the_memory(
            steps in prop::collection::vec((0..8_u8, 0..6_u8), 0..60),
        ) {
            World::run_virtual(1, CostModel::default(), |world| async move {
                let disk = Arc::new(SimulatedDisk::new());
                let storage = Storage::open(world.node(1), disk, StorageOptions::default());
                compare_with_memory(&storage.expect("it opens").data, &steps);
            });
        }
    }

    fn compare_with_memory(data: &DataStore, steps: &[(u8, u8)]) {
        let (mut spilling, mut model) = (WriteBuffer::default(), WriteBuffer::default());
        let mut savepoint = None;
        for (&(action, k), value) in steps.iter().zip(0_u8..) {
            let mut step = |buffer: &mut WriteBuffer| {
                match action {
                    0 => return buffer.insert(key(k), vec![value]),
                    1 => buffer.put(key(k), vec![value]),
                    2 => buffer.delete(key(k)),
                    3 => buffer.discard(key(k)),
                    4 => savepoint = Some(buffer.savepoint()),
                    5 => savepoint.into_iter().for_each(|to| buffer.roll_back(to)),
                    7 => return buffer.insert_all(run(k * 13, 16)),
                    _ => {}
                }
                Ok(())
            };
            assert_eq!(step(&mut spilling), step(&mut model));
            if action == 6 {
                spilling.spill(data, 1 << 20).expect("spilled");
                assert_eq!(spilling.size(), 0);
            }
            let own = spilling.own_writes();
            assert_eq!(own.get(&key(k)), Ok(model.changes().get(&key(k)).cloned()));
            assert_eq!(own.within(&[KeyRange::all()]).as_ref(), Ok(model.changes()));
        }
        assert_eq!(spilling.finish().into_changes(), Ok(model.take()));
    }
}
