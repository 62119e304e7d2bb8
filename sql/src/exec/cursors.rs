//! The open cursors of a session, and their rows.
//!
//! As in PostgreSQL, a cursor ends with its transaction, and one declared WITH HOLD keeps its
//! remaining rows at the commit. Rows are read as they are fetched. They are retained only for
//! SCROLL and WITH HOLD.
//!
//! # Caveats
//!
//! * A cursor retains at most [`MOST_BYTES`] in memory.
//! * Without SCROLL no cursor can move backward; PostgreSQL lets some.

use std::collections::{BTreeMap, VecDeque};
use std::fmt;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use datafusion::arrow::array::{RecordBatch, UInt32Array};
use datafusion::arrow::compute::take_record_batch;
use futures::StreamExt;
use futures::stream::BoxStream;
use meridian_sql_parser::statement::cursor::Direction;
use meridian_sql_types::{ColumnDescription, SqlError, SqlState};
use meridian_truetime::Timestamp;

use crate::error_mapping::sql_error;
use crate::outcome::Outcome;

/// The most that a cursor keeps of its rows, in bytes.
const MOST_BYTES: usize = 64 << 20;

/// How many cursors a session may have.
const MOST_CURSORS: usize = 1_000;

/// BINARY, SCROLL and WITH HOLD.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Options {
    pub(crate) binary: bool,
    pub(crate) scroll: bool,
    pub(crate) hold: bool,
}

/// A session's cursors by their names.
#[derive(Clone, Default)]
pub struct Cursors(Arc<Open>);

#[derive(Default)]
struct Open {
    cursors: Mutex<BTreeMap<String, Cursor>>,
    /// How many there have been.
    declared: AtomicUsize,
}

impl fmt::Debug for Cursors {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Cursors")
    }
}

impl PartialEq for Cursors {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0)
    }
}

impl Eq for Cursors {}

/// A cursor, as `pg_cursors` shows it.
#[derive(Clone)]
pub(crate) struct Cursor {
    pub(crate) statement: Arc<str>,
    pub(crate) binary: bool,
    pub(crate) scroll: bool,
    pub(crate) hold: bool,
    pub(crate) created: Timestamp,
    /// Which of the transaction's cursors it is; none once that has ended.
    number: Option<usize>,
    pub(crate) columns: Arc<[ColumnDescription]>,
    rows: Arc<futures::lock::Mutex<Rows>>,
}

/// A cursor's rows, and where it is among them.
struct Rows {
    coming: Option<BoxStream<'static, Result<RecordBatch, SqlError>>>,
    /// Those that have come and may be asked for.
    kept: VecDeque<RecordBatch>,
    /// How many rows came before them.
    before: u64,
    /// The row that it is on, from 1; 0 in front of all, and one more than there are behind them.
    at: u64,
    scroll: bool,
    bytes: usize,
}

impl Cursors {
    pub(crate) fn all(&self) -> MutexGuard<'_, BTreeMap<String, Cursor>> {
        self.0.cursors.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn find(&self, name: &str) -> Result<Cursor, SqlError> {
        self.all().get(name).cloned().ok_or_else(|| {
            let message = format!("cursor \"{name}\" does not exist");
            SqlError::new(SqlState::INVALID_CURSOR_NAME, message)
        })
    }

    /// Checks that a cursor with this name can be opened.
    pub(crate) fn admit(&self, name: &str) -> Result<(), SqlError> {
        if self.all().contains_key(name) {
            let message = format!("cursor \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_CURSOR, message));
        }
        if self.all().len() >= MOST_CURSORS {
            let message = format!("a session can have at most {MOST_CURSORS} cursors");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .hint("Close those that are no longer needed."));
        }
        Ok(())
    }

    pub(crate) fn close(&self, name: &str) -> Result<(), SqlError> {
        self.find(name).map(|_| drop(self.all().remove(name)))
    }

    /// Adds a cursor over the result of its query.
    pub(crate) fn open(
        &self,
        (name, Options { binary, scroll, hold }): (&str, Options),
        statement: Arc<str>,
        created: Timestamp,
        columns: Arc<[ColumnDescription]>,
        batches: BoxStream<'static, Result<RecordBatch, SqlError>>,
    ) {
        let (coming, kept) = (Some(batches), VecDeque::new());
        let rows = Rows { coming, kept, before: 0, at: 0, scroll, bytes: 0 };
        let cursor = Cursor {
            statement,
            binary,
            scroll,
            hold,
            created,
            number: Some(self.0.declared.fetch_add(1, Ordering::Relaxed)),
            columns,
            rows: Arc::new(futures::lock::Mutex::new(rows)),
        };
        self.all().insert(name.to_owned(), cursor);
    }

    /// FETCH, or MOVE if `moves`.
    pub(crate) async fn fetch(
        &self,
        name: &str,
        direction: Direction,
        moves: bool,
    ) -> Result<Outcome, SqlError> {
        let Cursor { columns, rows: shared, .. } = self.find(name)?;
        let mut rows = shared.lock().await;
        if direction == Direction::Backward(Some(0)) && !(moves || rows.scroll) {
            return Err(only_forward());
        }
        let (batches, moved) = match rows.approach(direction).await? {
            Direction::Forward(count) if moves => (None, rows.ahead(count).await?),
            Direction::Forward(count) => (Some(stream(Arc::clone(&shared), count)), 0),
            Direction::Backward(None) if moves => {
                let passed = rows.at.saturating_sub(1);
                rows.rewind()?;
                (None, passed)
            }
            Direction::Backward(count) => {
                let found = rows.back(count)?;
                let moved = found.iter().map(|batch| batch.num_rows() as u64).sum();
                let found = futures::stream::iter(found.into_iter().map(Ok)).boxed();
                (Some(found), moved)
            }
            // Where it is.
            _ => {
                let is_on_row = rows.is_on_row().await?;
                if moves || !is_on_row {
                    (Some(futures::stream::empty().boxed()), u64::from(is_on_row))
                } else {
                    rows.back(Some(1))?;
                    (Some(stream(Arc::clone(&shared), Some(1))), 0)
                }
            }
        };
        match batches {
            Some(batches) if !moves => {
                Ok(Outcome::Rows { columns, batches, tag: "FETCH", counted: true })
            }
            _ => Ok(Outcome::Done { tag: format!("MOVE {moved}") }),
        }
    }

    /// How many have been declared so far.
    pub(crate) fn declared(&self) -> usize {
        self.0.declared.load(Ordering::Relaxed)
    }

    /// The transaction goes back to where so many had been declared; to its beginning if there were none.
    pub(crate) fn go_back_to(&self, declared: usize) {
        self.all().retain(|_, cursor| cursor.number.is_none_or(|number| number < declared));
    }

    /// Before a commit: those that are to outlive it get the rest of their rows.
    pub(crate) async fn hold(&self) -> Result<(), SqlError> {
        let holding = |cursor: &&Cursor| cursor.hold && cursor.number.is_some();
        let all: Vec<Cursor> = self.all().values().filter(holding).cloned().collect();
        for cursor in all {
            let mut rows = cursor.rows.lock().await;
            while rows.more().await? {}
        }
        Ok(())
    }

    /// The transaction is committed.
    pub(crate) fn outlive(&self) {
        let mut all = self.all();
        all.retain(|_, cursor| cursor.hold || cursor.number.is_none());
        all.values_mut().for_each(|cursor| cursor.number = None);
    }
}

fn only_forward() -> SqlError {
    let message = "cursor can only scan forward";
    SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message)
        .hint("Declare it with SCROLL option to enable backward scan.")
}

impl Rows {
    /// How many rows have come.
    fn known(&self) -> u64 {
        let kept: usize = self.kept.iter().map(RecordBatch::num_rows).sum();
        self.before + kept as u64
    }

    /// Gets more rows; false if there are none.
    async fn more(&mut self) -> Result<bool, SqlError> {
        let Some(coming) = &mut self.coming else { return Ok(false) };
        let Some(batch) = coming.next().await else {
            self.coming = None;
            return Ok(false);
        };
        let batch = batch?;
        self.bytes += batch.get_array_memory_size();
        self.kept.push_back(batch);
        if self.bytes > MOST_BYTES {
            let message = format!("the rows of a cursor take more than {} MiB", MOST_BYTES >> 20);
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                .hint("Declare it without SCROLL and WITH HOLD, so that rows are not retained."));
        }
        Ok(true)
    }

    /// Goes ahead by at most so many rows, which all lie in one batch; none if there are no more.
    async fn next(&mut self, most: u64) -> Result<Option<RecordBatch>, SqlError> {
        if most == 0 {
            return Ok(None);
        }
        while self.known() <= self.at {
            if !self.more().await? {
                self.at = self.known() + 1;
                return Ok(None);
            }
        }
        let mut first = self.before;
        for batch in &self.kept {
            let rows = batch.num_rows() as u64;
            if self.at < first + rows {
                let skipped = self.at - first;
                let taken = most.min(rows - skipped);
                let slice = batch.slice(index(skipped), index(taken));
                self.at += taken;
                self.forget();
                return Ok(Some(slice));
            }
            first += rows;
        }
        Err(SqlError::internal("a cursor has lost its place"))
    }

    /// Drops the rows that cannot be fetched again.
    fn forget(&mut self) {
        while !self.scroll
            && let Some(first) = self.kept.front()
            && self.before + first.num_rows() as u64 <= self.at
        {
            self.before += first.num_rows() as u64;
            self.bytes = self.bytes.saturating_sub(first.get_array_memory_size());
            self.kept.pop_front();
        }
    }

    /// Goes ahead by so many rows, or to the end; over how many it has come.
    async fn ahead(&mut self, count: Option<u64>) -> Result<u64, SqlError> {
        let mut left = count.unwrap_or(u64::MAX);
        while let Some(batch) = self.next(left).await? {
            left -= batch.num_rows() as u64;
        }
        Ok(count.unwrap_or(u64::MAX) - left)
    }

    /// Goes back by so many rows, or to the beginning; these rows, the last first.
    fn back(&mut self, count: Option<u64>) -> Result<Vec<RecordBatch>, SqlError> {
        if !self.scroll {
            return Err(only_forward());
        }
        let end = self.at.saturating_sub(1);
        let start = end.saturating_sub(count.unwrap_or(u64::MAX));
        let is_short = count.is_none_or(|count| end - start < count);
        self.at = if is_short { 0 } else { start + 1 };
        let (mut last, mut found) = (self.known(), Vec::new());
        for batch in self.kept.iter().rev() {
            let first = last - batch.num_rows() as u64;
            let (from, to) = (start.max(first), end.min(last));
            if from < to {
                let rows = (from - first..to - first).rev();
                let rows: UInt32Array = rows.map(|row| u32::try_from(row).ok()).collect();
                let rows = take_record_batch(batch, &rows);
                found.push(rows.map_err(|error| sql_error(&error.into()))?);
            }
            last = first;
        }
        Ok(found)
    }

    /// Goes back in front of all rows.
    fn rewind(&mut self) -> Result<(), SqlError> {
        if self.at > 0 && !self.scroll {
            return Err(only_forward());
        }
        self.at = 0;
        Ok(())
    }

    /// Goes to where the rows begin that are asked for; what is left to do then.
    async fn approach(&mut self, direction: Direction) -> Result<Direction, SqlError> {
        let (one, none) = (Some(1), Some(0));
        match direction {
            Direction::Absolute(0) => {
                self.rewind()?;
                Ok(Direction::Forward(none))
            }
            Direction::Absolute(row) if row > 0 => {
                let row = row.unsigned_abs();
                if row <= self.at {
                    self.rewind()?;
                }
                self.ahead(Some(row - 1 - self.at)).await?;
                Ok(Direction::Forward(one))
            }
            Direction::Absolute(row) => {
                self.ahead(None).await?;
                if row < -1 {
                    self.back(Some(row.unsigned_abs() - 1))?;
                }
                Ok(Direction::Backward(one))
            }
            Direction::Relative(by) if by > 0 => {
                self.ahead(Some(by.unsigned_abs() - 1)).await?;
                Ok(Direction::Forward(one))
            }
            Direction::Relative(by) if by < 0 => {
                if by < -1 {
                    self.back(Some(by.unsigned_abs() - 1))?;
                }
                Ok(Direction::Backward(one))
            }
            // The row that it is on.
            Direction::Relative(_) | Direction::Forward(Some(0)) | Direction::Backward(Some(0)) => {
                Ok(Direction::Relative(0))
            }
            other => Ok(other),
        }
    }

    /// Whether it is on a row, and not in front or behind.
    async fn is_on_row(&mut self) -> Result<bool, SqlError> {
        if self.at == 0 {
            return Ok(false);
        }
        while self.known() < self.at && self.more().await? {}
        Ok(self.at <= self.known())
    }
}

fn index(number: u64) -> usize {
    usize::try_from(number).unwrap_or(usize::MAX)
}

/// So many rows ahead, as they are asked for.
fn stream(
    rows: Arc<futures::lock::Mutex<Rows>>,
    count: Option<u64>,
) -> BoxStream<'static, Result<RecordBatch, SqlError>> {
    let left = count.unwrap_or(u64::MAX);
    futures::stream::unfold(Some((rows, left)), |state| async {
        let (rows, left) = state?;
        let next = rows.lock().await.next(left).await;
        match next {
            Ok(None) => None,
            Ok(Some(batch)) => {
                let left = left - batch.num_rows() as u64;
                Some((Ok(batch), Some((rows, left))))
            }
            Err(error) => Some((Err(error), None)),
        }
    })
    .fuse()
    .boxed()
}
