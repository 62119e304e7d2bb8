//! Inserts the rows of COPY FROM.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use datafusion::common::ScalarValue;
use meridian_sql_catalog::TableInfo;
use meridian_sql_catalog::codec::{display, whole_table};
use meridian_sql_types::assign::assign;
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState, binary, text};
use meridian_txn::{TxnError, Wait};

use super::run::{Invocation, block_txn, run_alone, run_in};
use super::triggers::TriggerQueue;
use crate::bind::copy::copied_table;
use crate::bind::{Insertion, Unbound};
use crate::context::StatementContext;
use crate::copy::{Copied, Field as Given, Record};
use crate::error_mapping::{sql_error, txn_error};
use crate::expr::Row;
use crate::plan::Parameters;
use crate::tablets::Transaction;

/// What the groups of rows of one COPY share, so that they fire triggers as one statement.
#[derive(Debug, Default)]
pub(crate) struct CopyProgress {
    /// Whether another group follows the present one.
    pub(crate) continues: bool,
    earlier: Mutex<TriggerQueue>,
    /// Whether a malformed row has ended the COPY. Its error already names the line.
    is_malformed: AtomicBool,
}

impl CopyProgress {
    fn earlier(&self) -> MutexGuard<'_, TriggerQueue> {
        self.earlier.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn following(&self) -> TriggerQueue {
        self.earlier().following()
    }

    /// Takes the triggers that a group has queued, and returns those that are due.
    pub(super) fn due_with(&self, group: TriggerQueue) -> TriggerQueue {
        if self.continues {
            self.earlier().extend(group);
            return TriggerQueue::default();
        }
        // The last group may have to run again.
        let mut all = self.earlier().clone();
        all.extend(group);
        all
    }
}

/// Some of the rows of a COPY.
#[derive(Clone, Copy)]
pub(super) struct CopiedRows<'a> {
    copied: &'a Copied,
    records: &'a [Record],
    progress: &'a CopyProgress,
}

impl<'a> CopiedRows<'a> {
    pub(super) fn progress(self) -> &'a CopyProgress {
        self.progress
    }

    /// The rows with values of their columns' types.
    pub(super) fn parsed(
        self,
        table: &TableInfo,
        insertion: &Insertion,
        format: &'a SessionFormat,
    ) -> ParsedRows<'a> {
        let types =
            insertion.rows.iter().flatten().map(|(at, _)| table.columns[*at].pg_type).collect();
        ParsedRows { rest: self, types, format }
    }
}

/// See [`CopiedRows::parsed`].
pub(super) struct ParsedRows<'a> {
    rest: CopiedRows<'a>,
    types: Vec<PgType>,
    format: &'a SessionFormat,
}

impl ParsedRows<'_> {
    /// Parses the next rows, until there are `most_rows` or their input has `most_bytes`.
    /// A malformed row fails only as the first of a chunk, so that the rows before it are checked first.
    pub(super) fn next_chunk(
        &mut self,
        most_rows: usize,
        most_bytes: usize,
    ) -> Result<Option<Vec<Row>>, SqlError> {
        let CopiedRows { copied, records, progress } = &mut self.rest;
        let (mut chunk, mut bytes) = (Vec::with_capacity(records.len().min(most_rows)), 0);
        while chunk.len() < most_rows
            && bytes < most_bytes
            && let [record, rest @ ..] = *records
        {
            match parse(copied, record, &self.types, self.format) {
                Ok(row) => chunk.push(row),
                Err(_) if !chunk.is_empty() => break,
                Err(error) => {
                    progress.is_malformed.store(true, Ordering::Relaxed);
                    return Err(error);
                }
            }
            (*records, bytes) = (rest, bytes + record.size());
        }
        Ok(Some(chunk).filter(|it| !it.is_empty()))
    }
}

fn parse(
    copied: &Copied,
    record: &Record,
    types: &[PgType],
    format: &SessionFormat,
) -> Result<Row, SqlError> {
    let malformed =
        |message| copied.blame(record, SqlError::new(SqlState::BAD_COPY_FILE_FORMAT, message));
    if record.fields.len() > types.len() {
        return Err(malformed("extra data after last expected column".to_owned()));
    }
    let value = |place: usize| {
        let pg_type = types[place];
        let value = match record.fields.get(place) {
            Some(Given::Text(part)) => {
                text::parse_stored(pg_type, &record.values[part.clone()], format)
            }
            Some(Given::Binary(value)) => match binary::decode(pg_type, value) {
                // A number keeps its scale, as it does in a text.
                Ok(value) if pg_type == PgType::UnboundedNumeric || pg_type.is_array() => {
                    text::parse_stored(pg_type, &display(&value, pg_type), format)
                }
                value => value.and_then(|it| assign(&it, pg_type, pg_type, "", format)),
            },
            Some(Given::Null) => {
                ScalarValue::try_new_null(&pg_type.arrow_type()).map_err(|e| sql_error(&e))
            }
            None => {
                let column = copied.names.get(place).map_or("", String::as_str);
                return Err(malformed(format!("missing data for column \"{column}\"")));
            }
        };
        value.map_err(|error| error.context(copied.place(record, place)))
    };
    // A table without a primary key has a further, hidden column.
    let mut row = Row::with_capacity(types.len() + 1);
    for place in 0..types.len() {
        row.push(value(place)?);
    }
    Ok(row)
}

/// Locks a table to which very many rows are added, which saves a lock for each. Returns false if
/// another transaction uses the table. Waiting for it would deadlock with a second COPY.
pub(crate) async fn try_lock_copied(
    context: &StatementContext,
    copied: &Copied,
) -> Result<bool, SqlError> {
    let table = copied_table(&context.scope(), &copied.table)?;
    let Some(txn) = context.block_txn() else { return Ok(true) };
    match txn.lock(&whole_table(&table), Wait::For(Duration::ZERO)).await {
        Err(TxnError::Locked) => Ok(false),
        locked => locked.map(|()| true).map_err(|error| txn_error(&error)),
    }
}

fn adding<'a>(
    copied: &'a Copied,
    records: &'a [Record],
    progress: &'a CopyProgress,
) -> Invocation<'a> {
    static NONE: Parameters = Parameters { types: Vec::new(), values: Vec::new() };
    Invocation {
        statement: Unbound::copy(copied),
        parameters: &NONE,
        copied: Some(CopiedRows { copied, records, progress }),
    }
}

/// Adds rows that a client copies, in the session's transaction or in one of their own; how many there are.
pub(crate) async fn copy(
    context: &mut StatementContext,
    copied: &Copied,
    progress: &CopyProgress,
    alone: bool,
) -> Result<u64, SqlError> {
    // An error of the lookup is reported when the rows are bound.
    let has_triggers = copied_table(&context.scope(), &copied.table)
        .is_ok_and(|table| context.catalog().triggers(table.id).enabled().next().is_some());
    if copied.rows.is_empty() && !has_triggers {
        return Ok(0);
    }
    let copy = adding(copied, &copied.rows, progress);
    // Trying the rows again would repeat triggers, and a malformed row is known already.
    let is_final = || has_triggers || progress.is_malformed.load(Ordering::Relaxed);
    if !alone {
        let txn = block_txn(context)?;
        let writes = txn.write_count();
        return match run_in(context, &txn, &copy).await {
            Ok(written) => Ok(written.count),
            Err(error) if is_final() => Err(error),
            // A function in WHERE has made it write row by row, so the rows cannot be tried again.
            Err(error) if copied.filter.is_some() && txn.write_count() != writes => Err(error),
            Err(error) => Err(first_wrong(context, &txn, copied, error).await),
        };
    }
    let written = loop {
        let attempt = context.begin_attempt();
        let written = match run_alone(context, &copy).await {
            Err(error) => Err(context.confirm_error(error).await),
            written => written,
        };
        if written.is_ok() || !context.replan(attempt) {
            break written;
        }
    };
    match written {
        Ok(written) => Ok(written.count),
        Err(error) if is_final() => Err(error),
        Err(error) => {
            let txn = context.begin_alone(None);
            let error = first_wrong(context, &txn, copied, error).await;
            txn.roll_back();
            context.leave_own_block();
            Err(error)
        }
    }
}

/// What is wrong with the first row that can't be added, after all together have failed with that error.
async fn first_wrong(
    context: &mut StatementContext,
    txn: &Arc<dyn Transaction>,
    copied: &Copied,
    error: SqlError,
) -> SqlError {
    let for_a_row = |error: &SqlError| {
        ["0A", "22", "23"].iter().any(|class| error.sqlstate.code().starts_with(class))
    };
    let (mut rest, mut size) = (copied.rows.as_slice(), copied.rows.len());
    // Foreign keys are checked after the last row, so their errors have no line.
    let is_of_foreign_key = |error: &SqlError| error.sqlstate == SqlState::FOREIGN_KEY_VIOLATION;
    if !for_a_row(&error) || is_of_foreign_key(&error) {
        return error;
    }
    // How many rows at the start of `rest` are valid, but not written because they refer to later
    // rows. Each attempt includes them, since the wrong row may repeat one of their keys.
    let mut valid = 0;
    while valid < rest.len() {
        let (rows, behind) = rest.split_at(rest.len().min(valid + size.max(1)));
        let writes = txn.write_count();
        match run_in(context, txn, &adding(copied, rows, &CopyProgress::default())).await {
            Err(error) if is_of_foreign_key(&error) && txn.write_count() == writes => {
                // Doubling bounds the repeated work if the first error does not recur.
                (valid, size) = (rows.len(), 2 * size.max(1));
            }
            Ok(_) => (rest, valid) = (behind, 0),
            Err(error) if is_of_foreign_key(&error) => (rest, valid) = (behind, 0),
            // The earlier attempts have used up a sequence, so the row cannot be found.
            Err(spent) if spent.sqlstate == SqlState::SEQUENCE_GENERATOR_LIMIT_EXCEEDED => break,
            Err(error) if rows.len() == valid + 1 => return copied.blame(&rows[valid], error),
            Err(error)
                if !for_a_row(&error) || copied.filter.is_some() && txn.write_count() != writes =>
            {
                return error;
            }
            Err(_) => size = (rows.len() - valid) / 2,
        }
    }
    error
}
