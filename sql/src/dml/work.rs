//! What the parts of one write statement share.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use datafusion::arrow::array::BooleanArray;
use datafusion::arrow::compute::concat_batches;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::TableInfo;
use meridian_sql_types::{ColumnDescription, SqlError, SqlState};
use meridian_txn::{Mode, OwnWrites};

use super::changes::{Changes, Stored};
use super::writer::{self, Written};
use super::{Dml, Verb, copy_from, insert, reading_plan, update, with};
use crate::context::Execution;
use crate::error_mapping::{QueryError, sql_error};
use crate::exec::scan::{Modes, Reads, Under};
use crate::expr::{Request, Routine};
use crate::plan::compiled::{CompiledQuery, Inputs};
use crate::plan::{Parameters, Scope, result_columns};
use crate::query::Reading;
use crate::tablets::Transaction;

/// One attempt at a statement, as one of its parts sees it.
#[derive(Clone, Copy)]
pub(super) struct Work<'w> {
    pub(super) execution: &'w Execution,
    pub(super) scope: &'w Scope,
    pub(super) txn: &'w Arc<dyn Transaction>,
    /// The statement's text, if its parts may be compiled.
    pub(super) text: Option<&'w Arc<str>>,
    pub(super) progress: &'w Progress,
}

/// What a statement has handed to its transaction so far.
///
/// Most statements do that once, at their end. One that is *staged* does it several times: after each
/// part of a WITH, or after each row, so that a volatile function sees the earlier rows.
#[derive(Default)]
pub(super) struct Progress {
    /// The statement is a transaction of its own.
    is_alone: bool,
    has_parts: bool,
    is_row_by_row: AtomicBool,
    staged: Mutex<Staged>,
}

#[derive(Default)]
pub(super) struct Staged {
    /// The keys of the rows that were inserted, updated or deleted.
    pub(super) rows: BTreeSet<Vec<u8>>,
    /// What foreign keys and deferrable constraints require at the end of the statement.
    pub(super) unchecked: Option<Changes>,
}

impl Progress {
    pub(super) fn new(is_alone: bool, has_parts: bool) -> Self {
        Self { is_alone, has_parts, ..Self::default() }
    }

    /// Decides whether a statement that calls these routines writes row by row.
    pub(super) async fn look_at(
        &self,
        routines: &[Routine],
        execution: &Execution,
    ) -> Result<(), SqlError> {
        for routine in routines {
            if let Routine::Function { id, volatile } = *routine
                && execution.routines.ask(Request::UsesTables(id)).await? == ScalarValue::from(true)
                && volatile
            {
                self.is_row_by_row.store(true, Ordering::Relaxed);
            }
        }
        Ok(())
    }

    pub(super) fn is_row_by_row(&self) -> bool {
        self.is_row_by_row.load(Ordering::Relaxed)
    }

    pub(super) fn is_staged(&self) -> bool {
        self.has_parts || self.is_row_by_row()
    }

    pub(super) fn staged(&self) -> MutexGuard<'_, Staged> {
        self.staged.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Work<'_> {
    /// Runs one part of the statement.
    pub(super) async fn write(
        &self,
        part: &Dml<'_>,
        parameters: &Parameters,
    ) -> Result<Written, QueryError> {
        let scope = part.authorized(self.scope.clone())?;
        let work = &Work { scope: &scope, text: part.text, ..*self };
        match part.write {
            Verb::Insert(insert) => Box::pin(insert::run(work, part, insert, parameters)).await,
            Verb::Update(update) => {
                Box::pin(update::run_update(work, part, update, parameters)).await
            }
            Verb::Delete(delete) | Verb::Truncate(delete) => {
                Box::pin(update::run_delete(work, part, delete, parameters)).await
            }
            Verb::Copy(copied, rows) => Box::pin(copy_from::run(work, part, copied, rows)).await,
            Verb::Select(query) => {
                let query = ast::Query { with: part.with.cloned(), ..query.clone() };
                Box::pin(with::select(work, &query, parameters)).await
            }
        }
    }

    /// Enforces the constraints that a staged statement has left for its end.
    pub(super) async fn finish(&self) -> Result<(), QueryError> {
        let unchecked = self.progress.staged().unchecked.take();
        match unchecked {
            Some(changes) => Box::pin(writer::finish_staged(self, changes)).await,
            None => Ok(()),
        }
    }

    /// Whether the commit follows at once, and can check that the inserted keys are new.
    pub(super) fn commits_at_once(&self) -> bool {
        self.progress.is_alone
            && !self.progress.is_staged()
            && !self.execution.routines.needs_block()
    }

    pub(super) fn is_alone(&self) -> bool {
        self.progress.is_alone
    }

    /// How a constraint reads a table that is about to be written.
    pub(super) fn under(&self, table: &TableInfo) -> Under {
        Under::new(self.txn, for_writing(table), self.execution.wait)
    }

    /// The same for the statement's queries, which do not see what it has written.
    pub(super) fn source_under(&self, table: &TableInfo) -> Under {
        self.execution.under(self.txn, for_writing(table), self.execution.wait)
    }

    /// Starts one of the statement's queries.
    pub(super) async fn start(
        &self,
        scope: &Scope,
        plan: &LogicalPlan,
        table: &TableInfo,
    ) -> Result<Reading, QueryError> {
        self.start_under(scope, plan, self.source_under(table)).await
    }

    async fn start_under(
        &self,
        scope: &Scope,
        plan: &LogicalPlan,
        under: Under,
    ) -> Result<Reading, QueryError> {
        // Only the plan shows the functions that views call.
        self.progress.look_at(&Routine::all_in(plan), self.execution).await?;
        Ok(Box::pin(Reading::start(self.execution, scope, plan, under)).await?)
    }

    /// Runs one to its end.
    pub(super) async fn read(
        &self,
        scope: &Scope,
        plan: &LogicalPlan,
        table: &TableInfo,
    ) -> Result<Vec<RecordBatch>, QueryError> {
        self.start(scope, plan, table).await?.all().await
    }

    /// Starts the source query of an UPDATE or DELETE. The query is built only if it has to be planned.
    pub(super) async fn source(
        &self,
        (scope, table): (&Scope, &TableInfo),
        parameters: &Parameters,
        query: impl Fn() -> Result<ast::Query, SqlError>,
    ) -> Result<Source, QueryError> {
        let (under, writes) = (self.source_under(table), self.txn.write_count());
        let seen = under.own.clone();
        let with_text = || query().map(|query| (query.clone(), query.to_string().into()));
        let (reading, columns) = if let Some(text) = self.text
            && let Some(compiled) = CompiledQuery::of(scope, (text, parameters), with_text)
            && let inputs = Inputs::new(scope, parameters)
            && let Some(located) = compiled.locate(scope, &inputs).await?
        {
            let batches = compiled.run(
                scope,
                (located, &inputs),
                self.execution.scans(Reads::Under(under)),
            )?;
            (Reading::new(self.execution, batches), Arc::clone(&compiled.columns))
        } else {
            let plan = reading_plan(scope, &query()?, parameters)?;
            (self.start_under(scope, &plan, under).await?, result_columns(&plan))
        };
        Ok(Source { rows: Rows::new(self, reading).await?, columns, seen, writes })
    }

    pub(super) fn planned_under(&self, table: &TableInfo) -> Result<(), QueryError> {
        self.txn.planned_under(table.id, table.version).map_err(QueryError::from)
    }

    /// No changes yet.
    pub(super) fn changes(&self) -> Changes {
        Changes::new(self.execution.max_transaction_size)
    }

    /// A table whose rows are about to change, and its indexes.
    pub(super) fn stored(&self, table: &Arc<TableInfo>) -> Result<Stored, QueryError> {
        self.planned_under(table)?;
        let stored = Stored::new(self.scope, table)?;
        stored.concerned().try_for_each(|relation| self.planned_under(relation))?;
        Ok(stored)
    }
}

fn for_writing(table: &TableInfo) -> Modes {
    let mut modes = Modes::default();
    modes.set(table.id, Mode::Update);
    modes
}

/// The batches that a write is computed from.
pub(super) enum Rows {
    Read(std::vec::IntoIter<RecordBatch>),
    /// Single rows, and the rest of the current batch. A batch is computed after the earlier ones
    /// were written.
    Pending(Reading, Option<RecordBatch>),
}

impl Rows {
    pub(super) async fn new(work: &Work<'_>, reading: Reading) -> Result<Self, QueryError> {
        if work.progress.is_row_by_row() {
            return Ok(Self::Pending(reading, None));
        }
        let mut batches = reading.all().await?;
        // An operator that calls routines returns single rows.
        if batches.len() > 1 && batches.iter().all(|batch| batch.num_rows() == 1) {
            let all = concat_batches(&batches[0].schema(), &batches);
            batches = vec![all.map_err(|error| sql_error(&error.into()))?];
        }
        Ok(Self::Read(batches.into_iter()))
    }

    pub(super) async fn next(&mut self) -> Result<Option<RecordBatch>, QueryError> {
        match self {
            Self::Read(batches) => Ok(batches.next()),
            Self::Pending(reading, rest) => loop {
                if let Some(batch) = rest.take().filter(|batch| batch.num_rows() > 0) {
                    *rest = Some(batch.slice(1, batch.num_rows() - 1));
                    return Ok(Some(batch.slice(0, 1)));
                }
                *rest = reading.next().await?;
                if rest.is_none() {
                    return Ok(None);
                }
            },
        }
    }
}

/// The rows that an UPDATE or DELETE has found.
pub(super) struct Source {
    pub(super) rows: Rows,
    pub(super) columns: Arc<[ColumnDescription]>,
    /// The transaction's writes as the query has seen them.
    seen: OwnWrites,
    writes: u64,
}

impl Source {
    /// Which of the rows with these keys the statement may change, unless that is all of them. As in
    /// PostgreSQL, it changes no row twice.
    ///
    /// # Errors
    /// `27000` if a function has changed one since it was read.
    pub(super) fn unchanged(
        &self,
        work: &Work<'_>,
        verb: &str,
        keys: impl FnOnce() -> Result<Vec<Vec<u8>>, SqlError>,
    ) -> Result<Option<BooleanArray>, SqlError> {
        if !work.progress.is_staged() && work.txn.write_count() == self.writes {
            return Ok(None);
        }
        let (staged, now) = (work.progress.staged(), work.txn.own_writes());
        let is_unchanged = |key: &Vec<u8>| {
            if staged.rows.contains(key) {
                return Ok(Some(false));
            }
            if self.seen.get(key) == now.get(key) {
                return Ok(Some(true));
            }
            let message = format!(
                "tuple to be {verb} was already modified by an operation triggered by the current command"
            );
            Err(SqlError::new(SqlState::TRIGGERED_DATA_CHANGE_VIOLATION, message))
        };
        keys()?.iter().map(is_unchanged).collect::<Result<_, _>>().map(Some)
    }
}
