//! The changes of a write buffer in a scratch file.
//!
//! An entry of the file is a *block* of changes in key order, and has the key of its last change.
//! Blocks do not overlap. Changes that fall between the existing blocks, as those of a bulk load do,
//! fill large blocks. Any other change is a block by itself, and first divides the block that it falls
//! into. A discarded change leaves a tombstone, so a search never goes beyond the keys that it asks for:
//! after a rollback to a savepoint, it could pass any number of tombstones before the next block.

use std::sync::Arc;

use imbl::OrdMap;
use meridian_storage::{DataSnapshot, Direction, KeyRange, Scratch, WriteBatch};
use meridian_truetime::Timestamp;
use serde_bytes::Bytes;

use super::data::Mutation;
use super::error::{Result, TxnError};
use super::key_filter::KeyFilter;

const INSERT: u8 = 0;
const PUT: u8 = 1;
const DELETE: u8 = 2;

/// The most bytes of a block with several changes. It fits into four pages of the file.
const BLOCK_BYTES: usize = 15 << 10;

/// How many bytes of changes are written to the file at a time.
const BATCH_BYTES: usize = 1 << 20;

/// A change within a block: its kind, key and value.
type Stored<'b> = (u8, &'b Bytes, &'b Bytes);

fn malformed(error: impl std::fmt::Display) -> TxnError {
    TxnError::Internal(format!("a block of spilled changes is malformed: {error}"))
}

/// Adds one block to a batch.
fn put_block(batch: &mut WriteBatch, changes: &[Mutation]) -> Result<()> {
    let Some(last) = changes.last() else { return Ok(()) };
    let mut block = Vec::with_capacity(changes.iter().map(Mutation::size).sum());
    for change in changes {
        let (kind, value) = match change {
            Mutation::Insert { value, .. } => (INSERT, value.as_slice()),
            Mutation::Put { value, .. } => (PUT, value.as_slice()),
            Mutation::Delete { .. } => (DELETE, [].as_slice()),
        };
        let stored: Stored<'_> = (kind, Bytes::new(change.key()), Bytes::new(value));
        block = postcard::serialize_with_flavor(&stored, block).map_err(malformed)?;
    }
    batch.put_slice(last.key(), Timestamp::MIN, Some(&block));
    Ok(())
}

/// The first `most` changes of a block that lie in a range.
fn decode_block(mut block: &[u8], range: &KeyRange, most: usize) -> Result<Vec<Mutation>> {
    let mut changes = Vec::new();
    while !block.is_empty() && changes.len() < most {
        let ((kind, key, value), rest) =
            postcard::take_from_bytes::<Stored<'_>>(block).map_err(malformed)?;
        block = rest;
        if range.contains(key) {
            let (key, value) = (key.to_vec(), value.to_vec());
            changes.push(match kind {
                INSERT => Mutation::Insert { key, value },
                PUT => Mutation::Put { key, value },
                DELETE => Mutation::Delete { key },
                _ => return Err(malformed("a change has no kind")),
            });
        }
    }
    Ok(changes)
}

/// The first key of each block that has several changes, by its last key.
#[derive(Clone, Debug, Default)]
struct LargeBlocks(OrdMap<Vec<u8>, Vec<u8>>);

impl LargeBlocks {
    /// The last key of the block that spans `key`, if there is one.
    fn spanning(&self, key: &[u8]) -> Option<&[u8]> {
        let (last, first) = self.0.get_next(key)?;
        (first.as_slice() <= key).then_some(last)
    }
}

/// The changes in a scratch file at one moment.
#[derive(Clone, Debug)]
pub(crate) struct Spilled {
    /// Declared before `file`, so that it is dropped first.
    view: DataSnapshot,
    file: Arc<Scratch>,
    large_blocks: LargeBlocks,
    keys: KeyFilter,
    /// How many bytes of spilled changes one read may load into memory.
    pub(super) read_limit: usize,
}

impl Spilled {
    /// The entries of the file that may hold changes of a range. The last block may end after the range.
    fn blocks_of(&self, range: &KeyRange) -> KeyRange {
        let last = range.end.as_ref().and_then(|end| self.large_blocks.spanning(end));
        let end = last.map_or_else(|| range.end.clone(), |last| KeyRange::point(last).end);
        KeyRange::new(range.start.clone(), end)
    }

    /// Whether the key of any change lies between `first` and `last`, inclusive.
    pub(super) fn has_change_between(&self, first: &[u8], last: &[u8]) -> Result<bool> {
        let range = KeyRange::new(first, KeyRange::point(last).end);
        Ok(self.scan(&range, Direction::Forward)?.next().transpose()?.is_some())
    }

    /// The change of a key.
    pub(super) fn get(&self, key: &[u8]) -> Result<Option<Mutation>> {
        if !self.keys.may_contain(key) {
            return Ok(None);
        }
        let entry = self.large_blocks.spanning(key).unwrap_or(key);
        let block = self.view.get(entry, Timestamp::MAX)?.and_then(|it| it.value);
        let first = decode_block(&block.unwrap_or_default(), &KeyRange::new(key, None), 1)?.pop();
        Ok(first.filter(|change| change.key() == key))
    }

    /// The changes of a range, in one direction.
    pub(crate) fn scan(
        &self,
        range: &KeyRange,
        direction: Direction,
    ) -> Result<impl Iterator<Item = Result<Mutation>> + Send + use<>> {
        let (blocks, range) = (self.blocks_of(range), range.clone());
        Ok(self.view.scan(&blocks, Timestamp::MAX, direction)?.flat_map(move |block| {
            let decoded = block
                .map_err(TxnError::from)
                .and_then(|it| decode_block(&it.value, &range, usize::MAX));
            let (mut changes, error) = match decoded {
                Ok(changes) => (changes, None),
                Err(error) => (Vec::new(), Some(error)),
            };
            if direction == Direction::Backward {
                changes.reverse();
            }
            changes.into_iter().map(Ok).chain(error.map(Err))
        }))
    }
}

/// Writes changes to a scratch file. After an error, some may be missing.
#[derive(Debug)]
pub(super) struct SpillWriter {
    pub(super) spilled: Spilled,
    /// Includes the batch that is being prepared, unlike those of `spilled`.
    large_blocks: LargeBlocks,
    /// The size of all changes that were written, including those that were replaced.
    pub(super) bytes: usize,
}

impl SpillWriter {
    pub(super) fn new(file: Scratch, read_limit: usize) -> Result<Self> {
        let (view, keys) = (file.write(WriteBatch::new())?, KeyFilter::new(read_limit / 16));
        let (file, large_blocks) = (Arc::new(file), LargeBlocks::default());
        let spilled = Spilled { view, file, large_blocks: large_blocks.clone(), keys, read_limit };
        Ok(Self { spilled, large_blocks, bytes: 0 })
    }

    fn write_batch(&mut self, batch: WriteBatch) -> Result<()> {
        self.spilled.view = self.spilled.file.write(batch)?;
        self.spilled.large_blocks = self.large_blocks.clone();
        Ok(())
    }

    /// Stores changes that are in key order, and replaces earlier ones of the same keys.
    pub(super) fn write(&mut self, changes: impl Iterator<Item = Mutation>) -> Result<()> {
        let keys = self.spilled.keys.clone();
        self.write_blocks(changes.inspect(|change| keys.add(change.key())))
    }

    /// Stores a part of a sorted load.
    pub(super) fn write_run(&mut self, rows: Vec<(Vec<u8>, Vec<u8>)>) -> Result<()> {
        if let Some(((first, _), (last, _))) = rows.first().zip(rows.last()) {
            self.spilled.keys.add_range(first, last);
        }
        self.write_blocks(rows.into_iter().map(|(key, value)| Mutation::Insert { key, value }))
    }

    fn write_blocks(&mut self, changes: impl Iterator<Item = Mutation>) -> Result<()> {
        let (mut changes, mut group) = (changes.peekable(), Vec::new());
        while changes.peek().is_some() {
            let (mut batch, mut batch_bytes) = (WriteBatch::new(), 0);
            while batch_bytes < BATCH_BYTES && changes.peek().is_some() {
                let mut bytes = 0;
                while let Some(change) =
                    changes.next_if(|it| bytes == 0 || bytes + it.size() <= BLOCK_BYTES)
                {
                    bytes += change.size();
                    group.push(change);
                }
                self.put_group(&mut batch, &group)?;
                group.clear();
                batch_bytes += bytes;
            }
            self.write_batch(batch)?;
            self.bytes += batch_bytes;
        }
        Ok(())
    }

    /// Adds changes as one block if no stored change lies between them, and otherwise one by one.
    fn put_group(&mut self, batch: &mut WriteBatch, group: &[Mutation]) -> Result<()> {
        if let [first, .., last] = group {
            self.divide_block_at(batch, first.key())?;
            if !self.spilled.has_change_between(first.key(), last.key())? {
                self.large_blocks.0.insert(last.key().to_vec(), first.key().to_vec());
                return put_block(batch, group);
            }
        }
        for change in group {
            self.divide_block_at(batch, change.key())?;
            put_block(batch, std::slice::from_ref(change))?;
        }
        Ok(())
    }

    /// If a large block spans `key`, makes each of its changes a block by itself.
    fn divide_block_at(&mut self, batch: &mut WriteBatch, key: &[u8]) -> Result<()> {
        let Some(last) = self.large_blocks.spanning(key).map(<[u8]>::to_vec) else { return Ok(()) };
        self.large_blocks.0.remove(&last);
        let block = self.spilled.view.get(&last, Timestamp::MAX)?.and_then(|it| it.value);
        let block = block.ok_or_else(|| malformed("it is missing"))?;
        let changes = decode_block(&block, &KeyRange::all(), usize::MAX)?;
        changes.chunks(1).try_for_each(|change| put_block(batch, change))
    }

    /// Removes the change of a key.
    pub(super) fn discard(&mut self, key: &[u8]) -> Result<()> {
        let mut batch = WriteBatch::new();
        self.divide_block_at(&mut batch, key)?;
        batch.put(key, Timestamp::MIN, None);
        self.write_batch(batch)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use meridian_storage::{SimulatedDisk, Storage, StorageOptions};
    use meridian_truetime::{CostModel, World};
    use proptest::prelude::*;

    use super::*;

    fn with_writer(test: impl FnOnce(SpillWriter)) {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let disk = Arc::new(SimulatedDisk::new());
            let storage =
                Storage::open(world.node(1), disk, StorageOptions::default()).expect("it opens");
            let file = storage.data.scratch().expect("created").expect("a free slot");
            test(SpillWriter::new(file, 1 << 16).expect("written"));
        });
    }

    #[test]
    fn ascending_changes_share_entries_of_the_file() {
        with_writer(|mut writer| {
            let put =
                |key: u32| Mutation::Put { key: key.to_be_bytes().into(), value: vec![0; 88] };
            for start in [0, 1_500, 3_000] {
                writer.write((start..start + 1_500).map(put)).expect("written");
            }
            assert_eq!(
                writer.spilled.view.versions(&KeyRange::all()).expect("readable").count(),
                30
            );
        });
    }

    #[test]
    fn keys_that_were_never_written_seldom_need_a_search_of_the_file() {
        with_writer(|mut writer| {
            let put = |key: u32| Mutation::Put { key: key.to_be_bytes().into(), value: Vec::new() };
            writer.write((0..2_000).step_by(2).map(put)).expect("written");
            let needs_search = |key: &u32| writer.spilled.keys.may_contain(&key.to_be_bytes());
            assert!((1_000..1_010).contains(&(0..2_000).filter(needs_search).count()));
        });
    }

    #[test]
    fn a_search_passes_only_the_tombstones_of_its_own_keys() {
        with_writer(|mut writer| {
            let key = u32::to_be_bytes;
            let put = |k| Mutation::Put { key: key(k).into(), value: Vec::new() };
            writer.write((0..500).map(put)).expect("written");
            (0..500).try_for_each(|k| writer.discard(&key(k))).expect("written");
            let spilled = &writer.spilled;
            let blocks = spilled.blocks_of(&KeyRange::new(key(10), Some(key(13).into())));
            assert_eq!(spilled.view.versions(&blocks).expect("readable").count(), 3);
            assert_eq!(spilled.get(&key(10)), Ok(None));
        });
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(32))]

        /// A block holds three of these changes.
        #[test]
        fn blocks_read_like_a_map(
            steps in prop::collection::vec((0..40_u8, 0..12_u8, 1..5_usize, any::<bool>()), 1..12),
        ) {
            with_writer(|mut writer| {
                let mut model = BTreeMap::new();
                for (&(first, length, step, discards), fill) in steps.iter().zip(0..) {
                    let put = |key| Mutation::Put { key: vec![key], value: vec![fill; 4_000] };
                    let keys = (first..first + length * 2).step_by(step);
                    writer.write(keys.clone().map(put)).expect("written");
                    model.extend(keys.map(|key| (key, put(key))));
                    if discards {
                        writer.discard(&[first + 1]).expect("written");
                        model.remove(&(first + 1));
                    }
                    for key in 0..64 {
                        assert!(writer.spilled.get(&[key]) == Ok(model.get(&key).cloned()), "key {key}");
                    }
                    let (range, wanted) = (KeyRange::new([length], Some(vec![length + first])), length..length + first);
                    let scan = |direction| writer.spilled.scan(&range, direction).expect("readable");
                    let expected = || model.range(wanted.clone()).map(|(_, it)| Ok(it.clone()));
                    assert!(scan(Direction::Forward).eq(expected()));
                    assert!(scan(Direction::Backward).eq(expected().rev()));
                }
            });
        }
    }
}
