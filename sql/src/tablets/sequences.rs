//! Allocates the values of sequences, each at most once.
//!
//! An engine reserves a block of values in a separate transaction, and hands them out from memory.
//! As in PostgreSQL, a rollback does not return values. An engine that stops loses the rest of its
//! block, so there are gaps but no repetitions. The block of a busy sequence grows.
//!
//! `nextval` can be called inside any expression, where it cannot wait. If the session runs out of
//! values, the statement stops, the session reserves another block ([`Numbers::answer`]), and the
//! statement restarts with the values that it already had. Nothing was sent or written by then.
//!
//! # Caveats
//!
//! * The values of one engine ascend; those of two engines interleave.
//! * `setval` affects this engine at once. Others continue with their blocks, as with CACHE in
//!   PostgreSQL. ALTER SEQUENCE and RESTART IDENTITY give the sequence a new generation, which
//!   voids all blocks.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meridian_sql_catalog::{
    CatalogSnapshot, Position, SequenceInfo, position, position_key, position_row,
};
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::{Age, CommitProtocol, Mode, TxnError, Wait};

use super::Tablets;
use super::backoff::Backoff;
use super::catalog_cache::read_row;
use crate::error_mapping::txn_error;

/// The size of a first block, and the largest.
const BLOCK: (u64, u64) = (32, 8_192);

/// The blocks of one engine, by their sequences.
#[derive(Debug, Default)]
pub(crate) struct Sequences {
    blocks: Mutex<BTreeMap<u64, Block>>,
}

#[derive(Clone, Copy, Debug)]
struct Block {
    next: i64,
    left: u64,
    increment: i64,
    /// How large the next one will be.
    size: u64,
    generation: u64,
}

impl Block {
    /// The last value that was handed out, if no block was reserved after this one.
    fn last_used(&self, sequence: &SequenceInfo, stored: Position) -> Option<i64> {
        let used = self.next.checked_sub(self.increment)?;
        let end = i64::try_from(self.left).ok()?.checked_mul(self.increment)?.checked_add(used)?;
        (stored.taken && end == stored.last && (sequence.min..=sequence.max).contains(&used))
            .then_some(used)
    }
}

impl Sequences {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<u64, Block>> {
        self.blocks.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// How far a sequence has come. If the latest block is this engine's, its unused values do not count.
    pub(crate) async fn position(
        &self,
        tablets: &dyn Tablets,
        sequence: &SequenceInfo,
    ) -> Result<Position, SqlError> {
        let Some(row) = read_row(tablets, position_key(sequence.id)?).await? else {
            return Ok(Position { last: sequence.start, taken: false });
        };
        let stored = position(&row.key, &row.value)?;
        let used =
            self.lock().get(&sequence.id).and_then(|block| block.last_used(sequence, stored));
        Ok(Position { last: used.unwrap_or(stored.last), ..stored })
    }

    /// Gives up this engine's block, and returns its unused values if no later block exists.
    pub(crate) async fn release_block(
        &self,
        tablets: &dyn Tablets,
        caller: Caller,
        (sequence, generation): (&SequenceInfo, u64),
    ) -> Result<(), SqlError> {
        let mut block = self.lock().remove(&sequence.id).filter(|it| it.generation == generation);
        change(tablets, caller, sequence.id, |stored| {
            let stored = stored.unwrap_or(Position { last: sequence.start, taken: false });
            // Only the first attempt returns values: after an unknown outcome, they may be in use again.
            let used = block.take().and_then(|block| block.last_used(sequence, stored));
            Ok(Position { last: used.unwrap_or(stored.last), ..stored })
        })
        .await
    }

    /// So many numbers, or as many as are there.
    fn take(&self, sequence: u64, generation: u64, count: u64) -> Vec<i64> {
        let mut blocks = self.lock();
        let Some(block) = blocks.get_mut(&sequence).filter(|it| it.generation == generation) else {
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

    /// Counts a sequence on for at least so many numbers, and keeps them.
    async fn fetch(
        &self,
        tablets: &dyn Tablets,
        caller: Caller,
        (sequence, generation): (&SequenceInfo, u64),
        count: u64,
    ) -> Result<(), SqlError> {
        let size = self.lock().get(&sequence.id).map_or(BLOCK.0, |block| block.size);
        let wanted = count.max(size).max(sequence.cache.unsigned_abs());
        let mut block = None;
        change(tablets, caller, sequence.id, |position| {
            let (next, left) = next_block(sequence, position, wanted)?;
            let steps = i64::try_from(left - 1).unwrap_or(i64::MAX);
            // The last one fits, however it is come by.
            let last = next.wrapping_add(steps.wrapping_mul(sequence.increment));
            let increment = sequence.increment;
            block =
                Some(Block { next, left, increment, size: (wanted * 2).min(BLOCK.1), generation });
            Ok(Position { last, taken: true })
        })
        .await?;
        let Some(mut block) = block else { return Ok(()) };
        let mut blocks = self.lock();
        // What is left of the one before goes first, unless another engine has come in between.
        if let Some(before) = blocks.get(&sequence.id)
            && (before.increment, before.generation) == (block.increment, generation)
            && i64::try_from(before.left)
                .ok()
                .and_then(|left| left.checked_mul(block.increment)?.checked_add(before.next))
                == Some(block.next)
        {
            (block.next, block.left) = (before.next, before.left + block.left);
        }
        blocks.insert(sequence.id, block);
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

/// Changes how far a sequence has come.
async fn change(
    tablets: &dyn Tablets,
    Caller { protocol, wait, mut age }: Caller,
    sequence: u64,
    mut to: impl FnMut(Option<Position>) -> Result<Position, SqlError> + Send,
) -> Result<(), SqlError> {
    let mut again = Backoff::new(tablets);
    loop {
        let txn = tablets.begin(age, protocol, Timestamp::MIN);
        age = Some(txn.age());
        txn.set_wait(wait);
        let changed = match txn.get(vec![position_key(sequence)?], Mode::Update, wait).await {
            Ok(rows) => {
                let row = rows.into_iter().flatten().next();
                let now = row.map(|row| position(&row.key, &row.value)).transpose()?;
                let (key, value) = position_row(sequence, to(now)?)?;
                txn.put(key, value);
                txn.commit().await.map(drop)
            }
            Err(error) => Err(error),
        };
        match changed {
            Ok(()) => return Ok(()),
            // Values that were never handed out may be lost.
            Err(TxnError::Conflict | TxnError::Unknown { .. }) if again.pause().await => {}
            Err(error) => return Err(txn_error(&error)),
        }
    }
}

/// What a session needs before its statement can go on.
#[derive(Clone, Debug)]
enum Ask {
    Numbers { sequence: Arc<SequenceInfo>, generation: u64, count: u64 },
    Set(Arc<SequenceInfo>, Position),
}

/// The numbers that a session has taken.
#[derive(Debug)]
pub struct Numbers {
    shared: Arc<Sequences>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// The last number of each sequence, and which was the last of all.
    last: BTreeMap<u64, i64>,
    latest: Option<u64>,
    asked: Option<Ask>,
    /// The next statement is another attempt at the last one.
    is_replanned: bool,
    /// What the statement has got of each sequence, in order, and how much of it it has used since it has begun
    /// again.
    got: BTreeMap<u64, (Vec<Got>, usize)>,
}

/// What a call came to.
#[derive(Clone, Copy, Debug, PartialEq)]
enum Got {
    /// A value, and the generation of its block.
    Number(i64, u64),
    Set(Position),
}

impl Numbers {
    pub(crate) fn new(shared: &Arc<Sequences>) -> Self {
        Self { shared: Arc::clone(shared), state: Mutex::default() }
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// A statement begins that knows nothing of those before.
    pub(crate) fn begin(&self) {
        let mut state = self.state();
        let is_replanned = std::mem::take(&mut state.is_replanned);
        state.got.retain(|_, (got, used)| {
            *used = 0;
            is_replanned && got.iter().all(|it| matches!(it, Got::Number(..)))
        });
        state.asked = None;
    }

    /// Lets a statement that is planned again use the values that its first attempt has got.
    pub(crate) fn keep_for_next_attempt(&self) {
        self.state().is_replanned = true;
    }

    /// Forgets the values of earlier statements, so that no attempt can use them again.
    pub(crate) fn forget_taken(&self) {
        self.state().got.clear();
    }

    /// Whether the statement has ended for want of them.
    pub(crate) fn are_missing(&self) -> bool {
        self.state().asked.is_some()
    }

    /// Whether the statement has taken any so far.
    pub(crate) fn are_taken(&self) -> bool {
        !self.state().got.is_empty()
    }

    /// The next numbers of a sequence. If there are too few, the statement has to begin again after
    /// [`Numbers::answer`].
    pub(crate) fn next(
        &self,
        catalog: &CatalogSnapshot,
        sequence: &Arc<SequenceInfo>,
        count: u64,
    ) -> Result<Vec<i64>, SqlError> {
        let generation = catalog.sequence_generation(sequence.id);
        let mut guard = self.state();
        let state = &mut *guard;
        let (got, used) = state.got.entry(sequence.id).or_default();
        let mut numbers = Vec::new();
        loop {
            let left = count - numbers.len() as u64;
            if left == 0 {
                break;
            }
            if let Some(Got::Number(number, of)) = got.get(*used)
                && *of == generation
            {
                numbers.push(*number);
                *used += 1;
                continue;
            }
            got.truncate(*used);
            let more = self.shared.take(sequence.id, generation, left);
            if more.is_empty() {
                // As many again, so that a statement that asks one by one doesn't begin too often.
                let wanted = left.max(got.len() as u64);
                state.asked = Some(Ask::Numbers {
                    sequence: Arc::clone(sequence),
                    generation,
                    count: wanted,
                });
                return Err(begin_again());
            }
            got.extend(more.into_iter().map(|number| Got::Number(number, generation)));
        }
        if let Some(last) = numbers.last() {
            state.last.insert(sequence.id, *last);
            state.latest = Some(sequence.id);
        }
        Ok(numbers)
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

    /// The last number that the session has taken at all.
    pub(crate) fn last(&self) -> Result<i64, SqlError> {
        let state = self.state();
        state.latest.and_then(|latest| state.last.get(&latest).copied()).ok_or_else(|| {
            let message = "lastval is not yet defined in this session";
            SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        })
    }

    /// Sets where a sequence stands: `last` was the last number, or is the next one.
    pub(crate) fn set(
        &self,
        sequence: &Arc<SequenceInfo>,
        last: i64,
        taken: bool,
    ) -> Result<i64, SqlError> {
        if !(sequence.min..=sequence.max).contains(&last) {
            let message = format!(
                "setval: value {last} is out of bounds for sequence \"{}\" ({}..{})",
                sequence.name, sequence.min, sequence.max
            );
            return Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message));
        }
        let mut guard = self.state();
        let state = &mut *guard;
        let position = Position { last, taken };
        let (got, used) = state.got.entry(sequence.id).or_default();
        if got.get(*used) == Some(&Got::Set(position)) {
            *used += 1;
            if taken {
                state.last.insert(sequence.id, last);
            }
            return Ok(last);
        }
        got.truncate(*used);
        state.asked = Some(Ask::Set(Arc::clone(sequence), position));
        Err(begin_again())
    }

    /// Gets what a statement has ended for. False if it ended for another reason.
    ///
    /// # Errors
    /// When there are no more numbers, or the sequence can't be counted on.
    pub(crate) async fn answer(
        &self,
        tablets: &dyn Tablets,
        caller: Caller,
    ) -> Result<bool, SqlError> {
        let asked = {
            let mut state = self.state();
            state.got.values_mut().for_each(|(_, used)| *used = 0);
            state.asked.take()
        };
        match asked {
            None => return Ok(false),
            Some(Ask::Numbers { sequence, generation, count }) => {
                self.shared.fetch(tablets, caller, (&sequence, generation), count).await?;
            }
            Some(Ask::Set(sequence, position)) => {
                change(tablets, caller, sequence.id, |_| Ok(position)).await?;
                self.shared.lock().remove(&sequence.id);
                let mut state = self.state();
                state.got.entry(sequence.id).or_default().0.push(Got::Set(position));
            }
        }
        Ok(true)
    }
}

/// Only seen where a statement can't begin again.
fn begin_again() -> SqlError {
    let message = "the reserved values of a sequence are used up";
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("The statement might succeed if retried.")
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
