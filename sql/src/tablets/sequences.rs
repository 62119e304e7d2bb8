//! Allocates the values of sequences, each at most once.
//!
//! An engine reserves a block of values in a separate transaction, and hands them out from memory.
//! As in PostgreSQL, a rollback does not return values. An engine that stops loses the rest of its
//! block, so there are gaps but no repetitions. The block of a busy sequence grows.
//!
//! A statement that is run again, after a conflict or a schema change, reuses the values of its
//! earlier attempt.
//!
//! RESTART is transactional. Until its commit, the position is kept in memory ([`Restart`]).
//!
//! # Caveats
//!
//! * The values of one engine ascend; those of two engines interleave.
//! * `setval` affects this engine at once. Others continue with their blocks, as with CACHE in
//!   PostgreSQL. ALTER SEQUENCE and RESTART IDENTITY give the sequence a new generation, which
//!   voids all blocks.

use std::collections::{BTreeMap, VecDeque};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use meridian_sql_catalog::{
    CatalogSnapshot, Position, SequenceInfo, position, position_key, position_row,
};
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::{Age, CommitProtocol, Mode, TxnError, Wait};
use serde::{Deserialize, Serialize};

use super::backoff::Backoff;
use super::catalog_cache::read_row;
use super::{Tablets, sequence_service};
use crate::error_mapping::txn_error;

/// The size of a first block, and the largest.
const BLOCK: (u64, u64) = (32, 8_192);

/// The blocks of one engine.
#[derive(Debug, Default)]
pub(crate) struct Sequences {
    /// By sequence and generation.
    blocks: Mutex<BTreeMap<(u64, u64), Block>>,
    /// By the generation that each has begun.
    restarts: Mutex<BTreeMap<u64, Weak<Restart>>>,
}

/// The position of a sequence in the transaction that has restarted it, and which holds this.
#[derive(Debug)]
pub(crate) struct Restart {
    pub(crate) sequence: u64,
    position: Mutex<Position>,
}

impl Restart {
    pub(crate) fn new(sequence: u64, next: i64) -> Arc<Self> {
        Arc::new(Self { sequence, position: Mutex::new(Position { last: next, taken: false }) })
    }

    pub(crate) fn position(&self) -> MutexGuard<'_, Position> {
        self.position.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(super) struct Block {
    next: i64,
    left: u64,
    increment: i64,
    /// How large the next one will be.
    size: u64,
    /// The version of the position that its reservation wrote.
    version: Version,
}

/// The commit timestamp of a stored position. The position of an uncommitted restart has none.
type Version = Option<Timestamp>;

impl Block {
    /// The last value that was handed out, if the position has not changed since the reservation.
    /// Equal values do not prove that: after `setval` or RESTART, another block can have the same end.
    fn last_used(
        &self,
        sequence: &SequenceInfo,
        stored: Position,
        version: Version,
    ) -> Option<i64> {
        let used = self.next.checked_sub(self.increment)?;
        let end = i64::try_from(self.left).ok()?.checked_mul(self.increment)?.checked_add(used)?;
        let is_latest = self.version == version && stored.taken && end == stored.last;
        (is_latest && (sequence.min..=sequence.max).contains(&used)).then_some(used)
    }
}

impl Sequences {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<(u64, u64), Block>> {
        self.blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Lets a generation use the position of a restart, for as long as its transaction holds that.
    pub(crate) fn add_restart(&self, generation: u64, restart: &Arc<Restart>) {
        let mut restarts = self.restarts.lock().unwrap_or_else(PoisonError::into_inner);
        restarts.retain(|_, restart| restart.strong_count() > 0);
        restarts.insert(generation, Arc::downgrade(restart));
    }

    pub(crate) fn restart_of(&self, generation: u64) -> Option<Arc<Restart>> {
        self.restarts.lock().unwrap_or_else(PoisonError::into_inner).get(&generation)?.upgrade()
    }

    /// Changes the position of a sequence, and returns its new version.
    async fn change(
        &self,
        tablets: &dyn Tablets,
        caller: Caller,
        (sequence, generation): (u64, u64),
        mut to: impl FnMut(Option<Position>, Version) -> Result<Position, SqlError> + Send,
    ) -> Result<Version, SqlError> {
        let Some(restart) = self.restart_of(generation) else {
            return change_stored(tablets, caller, sequence, to).await.map(Some);
        };
        let mut position = restart.position();
        *position = to(Some(*position), None)?;
        Ok(None)
    }

    /// How far a sequence has come. If the latest block is this engine's, its unused values do not count.
    pub(crate) async fn position(
        &self,
        tablets: &dyn Tablets,
        (sequence, generation): (&SequenceInfo, u64),
    ) -> Result<Position, SqlError> {
        let (stored, version) = match self.restart_of(generation) {
            Some(restart) => (*restart.position(), None),
            None => match read_row(tablets, position_key(sequence.id)?).await? {
                Some(row) => (position(&row.key, &row.value)?, Some(row.ts)),
                None => return Ok(Position { last: sequence.start, taken: false }),
            },
        };
        let used = self
            .lock()
            .get(&(sequence.id, generation))
            .and_then(|it| it.last_used(sequence, stored, version));
        Ok(Position { last: used.unwrap_or(stored.last), ..stored })
    }

    /// Stops handing out the values of a block.
    pub(super) fn give_up(&self, key: (u64, u64)) -> Option<Block> {
        self.lock().remove(&key)
    }

    /// Takes the blocks from all engines that answer, and returns the unused values of the latest.
    pub(crate) async fn release_blocks(
        &self,
        tablets: &dyn Tablets,
        caller: Caller,
        (sequence, generation): (&SequenceInfo, u64),
    ) -> Result<(), SqlError> {
        let key = (sequence.id, generation);
        let mut blocks = Vec::from_iter(self.give_up(key));
        if let Some(node) = tablets.node() {
            blocks.extend(sequence_service::recall_blocks(node, key).await);
        }
        self.change(tablets, caller, key, |stored, version| {
            let stored = stored.unwrap_or(Position { last: sequence.start, taken: false });
            let used = blocks.iter().find_map(|block| block.last_used(sequence, stored, version));
            Ok(Position { last: used.unwrap_or(stored.last), ..stored })
        })
        .await
        .map(drop)
    }

    /// So many numbers, or as many as are there.
    fn take(&self, sequence: u64, generation: u64, count: u64) -> Vec<i64> {
        let mut blocks = self.lock();
        let Some(block) = blocks.get_mut(&(sequence, generation)) else {
            return Vec::new();
        };
        let numbers = (0..count.min(block.left)).map(|_| {
            let number = block.next;
            // Behind the last there may be no other.
            block.next = number.saturating_add(block.increment);
            block.left -= 1;
            number
        });
        numbers.collect()
    }

    /// Reserves a block of at least `count` values, or of all that the sequence has left.
    pub(crate) async fn reserve(
        &self,
        tablets: &dyn Tablets,
        caller: Caller,
        (sequence, generation): (&SequenceInfo, u64),
        count: u64,
    ) -> Result<(), SqlError> {
        let key = (sequence.id, generation);
        // The position of a restart is in memory, so nothing is gained by reserving ahead.
        let is_restart = self.restart_of(generation).is_some();
        let size = self.lock().get(&key).map_or(BLOCK.0, |block| block.size);
        let wanted =
            count.max(if is_restart { 1 } else { size }).max(sequence.cache.unsigned_abs());
        let mut block = None;
        let version = self
            .change(tablets, caller, key, |position, _| {
                let (next, left) = next_block(sequence, position, wanted)?;
                let steps = i64::try_from(left - 1).unwrap_or(i64::MAX);
                // The last one fits, however it is come by.
                let last = next.wrapping_add(steps.wrapping_mul(sequence.increment));
                let increment = sequence.increment;
                let size = wanted.saturating_mul(2).clamp(BLOCK.0, BLOCK.1);
                block = Some(Block { next, left, increment, size, version: None });
                Ok(Position { last, taken: true })
            })
            .await?;
        let Some(mut block) = block else { return Ok(()) };
        block.version = version;
        // A restart may be rolled back, and then the earlier generation goes on with its block.
        let mut blocks = self.lock();
        if !is_restart {
            blocks.retain(|other, _| other.0 != sequence.id || *other == key);
        }
        // What is left of the one before goes first, unless another engine has come in between.
        if let Some(before) = blocks.get(&key)
            && before.increment == block.increment
            && i64::try_from(before.left)
                .ok()
                .and_then(|left| left.checked_mul(block.increment)?.checked_add(before.next))
                == Some(block.next)
        {
            (block.next, block.left) = (before.next, before.left + block.left);
        }
        blocks.insert(key, block);
        Ok(())
    }
}

/// The next numbers of a sequence: the first, and how many, at most as many as are wanted.
fn next_block(
    sequence: &SequenceInfo,
    position: Option<Position>,
    wanted: u64,
) -> Result<(i64, u64), SqlError> {
    let SequenceInfo { increment, min, max, start, .. } = *sequence;
    let ascends = increment > 0;
    let (first, last) = if ascends { (min, max) } else { (max, min) };
    let next = match position {
        None => Some(start),
        Some(Position { last, taken: false }) => Some(last),
        Some(Position { last, taken: true }) => last.checked_add(increment),
    };
    let next = match next.filter(|next| (min..=max).contains(next)) {
        Some(next) => next,
        None if sequence.cycles => first,
        None => {
            let end = if ascends { "maximum" } else { "minimum" };
            let name = &sequence.name;
            let message = format!("nextval: reached {end} value of sequence \"{name}\" ({last})");
            return Err(SqlError::new(SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED, message));
        }
    };
    let left = (last.abs_diff(next) / increment.unsigned_abs()).saturating_add(1);
    Ok((next, wanted.min(left)))
}

/// The session for which a sequence is changed, in a separate transaction.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Caller {
    pub(crate) protocol: CommitProtocol,
    pub(crate) wait: Wait,
    /// The age of its open transaction, which could deadlock if it waited for a younger one.
    pub(crate) age: Option<Age>,
}

/// Changes the stored position of a sequence, in a transaction of its own.
async fn change_stored(
    tablets: &dyn Tablets,
    Caller { protocol, wait, mut age }: Caller,
    sequence: u64,
    mut to: impl FnMut(Option<Position>, Version) -> Result<Position, SqlError> + Send,
) -> Result<Timestamp, SqlError> {
    let mut again = Backoff::new(tablets);
    loop {
        let txn = tablets.begin(age, protocol, Timestamp::MIN);
        age = Some(txn.age());
        txn.set_wait(wait);
        let changed = match txn.get(vec![position_key(sequence)?], Mode::Update, wait).await {
            Ok(rows) => {
                let row = rows.into_iter().flatten().next();
                let version = row.as_ref().map(|row| row.ts);
                let now = row.map(|row| position(&row.key, &row.value)).transpose()?;
                let (key, value) = position_row(sequence, to(now, version)?)?;
                txn.put(key, value);
                txn.commit().await
            }
            Err(error) => Err(error),
        };
        match changed {
            Ok(at) => return Ok(at),
            // Values that were never handed out may be lost.
            Err(TxnError::Conflict | TxnError::Unknown { .. }) if again.pause().await => {}
            Err(error) => return Err(txn_error(&error)),
        }
    }
}

/// How many values a statement remembers for another attempt.
const REMEMBERED: usize = 65_536;

/// The numbers that a session has taken.
#[derive(Debug)]
pub struct Numbers {
    pub(crate) shared: Arc<Sequences>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The last number of each sequence, and which was the last of all.
    last: BTreeMap<u64, i64>,
    latest: Option<u64>,
    /// The values that the statement has taken, each with its sequence and that sequence's generation.
    taken: Vec<((u64, u64), i64)>,
    /// Those of earlier attempts, which are used first.
    returned: BTreeMap<(u64, u64), VecDeque<i64>>,
}

impl Numbers {
    pub(crate) fn new(shared: &Arc<Sequences>) -> Self {
        Self { shared: Arc::clone(shared), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Forgets the values of earlier statements, so that no attempt can use them again.
    pub(crate) fn forget_taken(&self) {
        let mut state = self.state();
        state.taken.clear();
        state.returned.clear();
    }

    /// A position for [`Self::give_back`].
    pub(crate) fn position(&self) -> usize {
        self.state().taken.len()
    }

    /// Hands out the values that were taken since a position again. All their uses must be undone.
    pub(crate) fn give_back(&self, position: usize) {
        let State { taken, returned, .. } = &mut *self.state();
        for (sequence, value) in taken.drain(position.min(taken.len())..).rev() {
            returned.entry(sequence).or_default().push_front(value);
        }
    }

    /// The next `count` values of a sequence, or as many as are [reserved](Sequences::reserve).
    pub(crate) fn take(
        &self,
        catalog: &CatalogSnapshot,
        sequence: &SequenceInfo,
        count: usize,
    ) -> Vec<i64> {
        let key = (sequence.id, catalog.sequence_generation(sequence.id));
        let mut state = self.state();
        let mut values = Vec::new();
        if let Some(returned) = state.returned.get_mut(&key) {
            values.extend(returned.drain(..count.min(returned.len())));
        }
        values.extend(self.shared.take(key.0, key.1, (count - values.len()) as u64));
        let room = REMEMBERED - state.taken.len();
        state.taken.extend(values.iter().take(room).map(|value| (key, *value)));
        if let Some(last) = values.last() {
            state.last.insert(sequence.id, *last);
            state.latest = Some(sequence.id);
        }
        values
    }

    /// The last number that the session has taken from a sequence.
    pub(crate) fn last_of(&self, sequence: &SequenceInfo) -> Result<i64, SqlError> {
        self.state().last.get(&sequence.id).copied().ok_or_else(|| {
            let message = format!(
                "currval of sequence \"{}\" is not yet defined in this session",
                sequence.name
            );
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        })
    }

    /// DISCARD SEQUENCES: `currval` and `lastval` become undefined.
    pub(crate) fn discard(&self) {
        *self.state() = State::default();
    }

    /// The last number that the session has taken at all, unless its sequence was dropped.
    pub(crate) fn last(&self, catalog: &CatalogSnapshot) -> Result<i64, SqlError> {
        let state = self.state();
        let latest = state.latest.filter(|id| catalog.sequence_by_id(*id).is_some());
        latest.and_then(|latest| state.last.get(&latest).copied()).ok_or_else(|| {
            let message = "lastval is not yet defined in this session";
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        })
    }

    /// Sets where a sequence stands: `last` was the last number, or is the next one.
    pub(crate) async fn set(
        &self,
        tablets: &dyn Tablets,
        caller: Caller,
        (sequence, generation): (&SequenceInfo, u64),
        last: i64,
        taken: bool,
    ) -> Result<(), SqlError> {
        if !(sequence.min..=sequence.max).contains(&last) {
            let message = format!(
                "setval: value {last} is out of bounds for sequence \"{}\" ({}..{})",
                sequence.name, sequence.min, sequence.max
            );
            return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        self.shared
            .change(tablets, caller, (sequence.id, generation), |_, _| Ok(Position { last, taken }))
            .await?;
        self.shared.lock().remove(&(sequence.id, generation));
        self.forget_taken();
        if taken {
            self.state().last.insert(sequence.id, last);
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_sql_types::PgType;

    fn sequence(increment: i64, (min, max): (i64, i64), cycles: bool) -> SequenceInfo {
        SequenceInfo {
            id: 1,
            schema: "public".to_owned(),
            name: "s".to_owned(),
            pg_type: PgType::Int8,
            start: if increment > 0 { min } else { max },
            increment,
            min,
            max,
            cache: 1,
            cycles,
            owner: None,
        }
    }

    #[test]
    fn blocks_follow_each_other_up_to_the_end() {
        let at = |last| Some(Position { last, taken: true });
        let up = sequence(3, (1, 10), false);
        assert_eq!(next_block(&up, None, 2).unwrap(), (1, 2));
        assert_eq!(next_block(&up, at(4), 100).unwrap(), (7, 2));
        let error = next_block(&up, at(10), 1).unwrap_err();
        assert_eq!(error.message, "nextval: reached maximum value of sequence \"s\" (10)");
        let down = sequence(-4, (-10, -1), true);
        assert_eq!(next_block(&down, None, 100).unwrap(), (-1, 3));
        assert_eq!(next_block(&down, at(-9), 1).unwrap(), (-1, 1));
        let all = sequence(1, (i64::MIN, i64::MAX), false);
        assert!(next_block(&all, at(i64::MAX), 1).is_err());
        assert_eq!(next_block(&all, at(-1), 5).unwrap(), (0, 5));
        assert_eq!(next_block(&all, Some(Position { last: 7, taken: false }), 1).unwrap(), (7, 1));
    }
}
