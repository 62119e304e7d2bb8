//! What the parts of one write statement share.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use datafusion::arrow::array::AsArray;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::ScalarValue;
use futures::TryStreamExt;
use meridian_sql_catalog::TableInfo;
use meridian_sql_catalog::index_entries::Entries;
use meridian_sql_types::SqlError;
use meridian_truetime::Timestamp;
use meridian_txn::{LockMode, LockedRow, Mutation, RowLock};

use super::changes::Changes;
use super::copy_from::CopiedRows;
use super::triggers::{TriggerQueue, fire_queued};
use super::violations::{failing_row, reads_too_much};
use super::writer::{TableWriter, finish_staged};
use crate::bind::{Bound, BoundKind, BoundTable, Check, RowRules, Shape};
use crate::context::Execution;
use crate::error_mapping::QueryError;
use crate::exec::memory::size_of_rows;
use crate::exec::rows::{Output, RowSet, set_column};
use crate::exec::scan::operator::Batches;
use crate::exec::scan::{Modes, Reads, ScanContext, Under};
use crate::expr::{MANY_ROWS, Request, Routine, Row, with_type};
use crate::plan::scalar::Evaluator;
use crate::plan::supplied::Supplies;
use crate::plan::{Parameters, Scope};
use crate::query::{InTransaction, row_versions};
use crate::tablets::Transaction;

/// How many keys are looked up with one request.
pub(super) const LOOKUPS: usize = 1_000;

/// One attempt at a statement.
///
/// Most statements hand their changes to the transaction once, at their end. One that is *staged* does
/// it several times: after each part of a WITH, or after each row, so that a volatile function sees
/// the earlier rows.
#[expect(clippy::struct_excessive_bools, reason = "they are independent")]
pub(super) struct Work<'w> {
    pub(super) execution: &'w Execution,
    pub(super) scope: &'w Scope,
    pub(super) evaluator: Evaluator<'w>,
    pub(super) txn: &'w Arc<dyn Transaction>,
    /// Whether the statement is a transaction of its own.
    pub(super) is_autocommit: bool,
    pub(super) is_staged: bool,
    pub(super) is_row_by_row: bool,
    /// Below SERIALIZABLE, a commit in several tablets should not wait for a key: its prepared writes
    /// would block plain reads meanwhile.
    locks_new_keys: bool,
    staged: Mutex<Staged>,
}

#[derive(Default)]
pub(super) struct Staged {
    /// The keys of the rows that were inserted, updated or deleted.
    pub(super) rows: BTreeSet<Vec<u8>>,
    /// What was written to those rows, if a function could change them afterwards.
    pub(super) values: BTreeMap<Vec<u8>, Option<Mutation>>,
    /// What foreign keys and deferrable constraints require at the end of the statement.
    pub(super) unchecked: Option<Changes>,
    pub(super) triggers: TriggerQueue,
}

/// The result of a statement, or of one of its parts.
#[derive(Default)]
pub(super) struct Written {
    /// Rows, as the command tag counts them.
    pub(super) count: u64,
    pub(super) returned: Option<(Shape, RowSet)>,
    /// The keys whose uniqueness the commit checks, if several constraints could be violated.
    pub(super) new_keys: Vec<Vec<u8>>,
}

impl<'w> Work<'w> {
    pub(super) fn new(
        execution: &'w Execution,
        scope: &'w Scope,
        parameters: &'w Parameters,
        txn: &'w Arc<dyn Transaction>,
    ) -> Self {
        let (evaluator, staged) =
            (Evaluator::new(scope, parameters, &execution.routines), Mutex::default());
        Self {
            execution,
            scope,
            evaluator,
            txn,
            is_autocommit: false,
            is_staged: false,
            is_row_by_row: false,
            locks_new_keys: false,
            staged,
        }
    }

    /// Runs all parts of a statement. As in PostgreSQL, no part's query sees the changes of another.
    pub(super) async fn run(
        &mut self,
        bound: &Bound,
        copied: Option<CopiedRows<'_>>,
    ) -> Result<Written, QueryError> {
        for routine in &bound.effects.routines {
            if let Routine::Function { id, volatile } = *routine {
                let uses_tables =
                    self.execution.routines.ask(Request::UsesTables(id)).await? == true.into();
                self.is_row_by_row |= uses_tables && volatile;
            }
        }
        for write in bound.writes() {
            for trigger in write.triggers() {
                let uses_tables =
                    self.execution.routines.ask(Request::UsesTables(trigger.function)).await?
                        == true.into();
                self.is_row_by_row |= uses_tables && trigger.is_before;
            }
        }
        if let Some(copied) = copied {
            self.staged().triggers = copied.progress().following();
        }
        self.is_staged = self.is_row_by_row || bound.parts.len() > 1;
        self.locks_new_keys = self.execution.snapshot.is_some()
            && matches!(bound.main(), BoundKind::Write(it) if !it.table.indexes.is_empty());
        let (mut supplies, mut result) = (Supplies::new(), Written::default());
        for part in &bound.parts {
            self.queries().supply(&part.subqueries, &mut supplies).await?;
            let written = match &part.kind {
                BoundKind::Query(query) => {
                    let (shape, rows) = Box::pin(self.queries().collect(query, &supplies)).await?;
                    // Batches give all values exactly the types of their columns.
                    let rows = RowSet::of(&shape.schema, rows.into_batches()?);
                    Written { returned: Some((shape, rows)), ..Written::default() }
                }
                BoundKind::Write(write) => {
                    TableWriter::new(self, write, &mut supplies)?.run(copied).await?
                }
            };
            match part.slot {
                Some(slot) => supplies.extend(written.returned.map(|(_, rows)| (slot, rows))),
                None => result = written,
            }
        }
        let unchecked = self.staged().unchecked.take();
        if let Some(changes) = unchecked {
            Box::pin(finish_staged(self, changes)).await?;
        }
        let mut queue = std::mem::take(&mut self.staged().triggers);
        if let Some(copied) = copied {
            queue = copied.progress().due_with(queue);
        }
        if queue.has_triggers() {
            Box::pin(fire_queued(self, queue)).await?;
        }
        Ok(result)
    }

    pub(super) fn queries(&self) -> InTransaction<'_> {
        InTransaction { execution: self.execution, evaluator: &self.evaluator, txn: self.txn }
    }

    pub(super) fn staged(&self) -> MutexGuard<'_, Staged> {
        self.staged.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether the commit follows at once, and can check that the inserted keys are new.
    pub(super) fn commits_at_once(&self) -> bool {
        self.is_autocommit
            && !self.is_staged
            && !self.locks_new_keys
            && !self.execution.routines.needs_block()
            && !self.staged().triggers.has_triggers()
    }

    /// Locks keys and returns their rows, with all changes that have reached the transaction.
    pub(super) async fn get(
        &self,
        keys: &[Vec<u8>],
        mode: impl Into<LockMode> + Copy + Send,
    ) -> Result<Vec<Option<meridian_txn::Row>>, QueryError> {
        let mut rows = Vec::with_capacity(keys.len());
        for keys in keys.chunks(LOOKUPS) {
            rows.extend(
                self.txn.get_locked(keys.to_vec(), mode.into(), self.execution.wait).await?,
            );
        }
        Ok(rows)
    }

    /// Keeps other transactions from deleting rows, and returns which of the keys have one.
    pub(super) async fn lock_keys(&self, keys: &[Vec<u8>]) -> Result<Vec<bool>, QueryError> {
        let Some(txn) = self.txn.in_cluster() else {
            return Ok(self
                .get(keys, RowLock::KeyShare)
                .await?
                .iter()
                .map(Option::is_some)
                .collect());
        };
        let mut exists = Vec::with_capacity(keys.len());
        for keys in keys.chunks(LOOKUPS) {
            exists.extend(Box::pin(txn.lock_keys(keys, self.execution.wait)).await?);
        }
        Ok(exists)
    }

    /// Locks the rows that a table has under these keys at `at`, and returns their current versions.
    pub(super) async fn lock_rows(
        &self,
        table: &TableInfo,
        keys: &[Vec<u8>],
        at: Timestamp,
        mode: LockMode,
    ) -> Result<Vec<Option<meridian_txn::Row>>, QueryError> {
        let under = Under::new(self.txn, Modes::default(), self.execution.wait);
        let found =
            row_versions::lock(&under, keys, row_versions::request(table, at, mode)).await?;
        let current = |row| match row {
            LockedRow::Unchanged(row) | LockedRow::Changed(row) => Some(row),
            _ => None,
        };
        Ok(found.into_iter().map(current).collect())
    }

    /// Locks the rows that have these entries in an index at `at`, but not the entries.
    pub(super) async fn lock_rows_of(
        &self,
        (table, index): (&BoundTable, &Entries),
        keys: &[Vec<u8>],
        at: Timestamp,
        mode: RowLock,
    ) -> Result<(), QueryError> {
        let mut rows = Vec::new();
        for entry in self.lock_rows(&index.index, keys, at, LockMode::NONE).await?.iter().flatten()
        {
            rows.push(index.row_of((&table.info, &table.codec), (&entry.key, &entry.value))?);
        }
        self.lock_rows(&table.info, &rows, at, mode.into()).await.map(drop)
    }

    /// Under REPEATABLE READ, fails if another transaction has written a row since the snapshot.
    pub(super) fn check_visible(&self, row: &meridian_txn::Row) -> Result<(), SqlError> {
        let is_newer = |at| at < row.ts && row.ts < Timestamp::MAX;
        match self.execution.snapshot.is_some_and(|it| it.is_repeatable && is_newer(it.at)) {
            true => row_versions::refuse_change(self.txn.as_ref()),
            false => Ok(()),
        }
    }

    /// How a constraint scans a table. Unlike the statement's queries, it sees all writes.
    pub(super) fn scans(&self, table: &TableInfo, for_update: bool) -> Arc<ScanContext> {
        let modes = if for_update { for_writing(table) } else { Modes::default() };
        self.execution.scans(Reads::Under(Under::new(self.txn, modes, self.execution.wait)))
    }

    pub(super) fn planned_under(&self, table: &TableInfo) -> Result<(), QueryError> {
        self.txn.planned_under(table.id, table.version).map_err(QueryError::from)
    }

    /// No changes yet.
    pub(super) fn changes(&self) -> Changes {
        Changes::new(&self.scope.snapshot, self.execution.max_transaction_size)
    }

    /// Another table than the target, which a constraint reads or writes.
    pub(super) fn table(&self, table: &Arc<TableInfo>) -> Result<Arc<BoundTable>, QueryError> {
        let table = BoundTable::of(self.scope, table)?;
        table.relations().try_for_each(|relation| self.planned_under(relation))?;
        Ok(table)
    }

    /// Rounds the times of a new row, computes its generated columns, and checks its domains, NOT NULL and CHECK.
    pub(super) async fn complete(
        &self,
        table: &TableInfo,
        rules: &RowRules,
        row: &mut [ScalarValue],
    ) -> Result<(), SqlError> {
        rules.round(row)?;
        if !rules.generated.is_empty() {
            for (position, generated) in &rules.generated {
                row[*position] = generated.value(row)?;
            }
            rules.round(row)?;
        }
        self.verify(&rules.domains, row).await?.map_or(Ok(()), Err)?;
        let null = table
            .columns
            .iter()
            .zip(&*row)
            .find(|(column, value)| !column.nullable && value.is_null());
        let violation = match null {
            Some((column, _)) => Some(SqlError::not_null(&table.schema, &table.name, &column.name)),
            None => self.verify(&rules.checks, row).await?,
        };
        violation.map_or(Ok(()), |mut error| {
            error.detail.get_or_insert_with(|| failing_row(table, row));
            Err(error)
        })
    }

    /// Completes many rows at once. If it returns `None`, each must go through [`Self::complete`], which
    /// finds the first error.
    pub(super) fn complete_many(
        &self,
        table: &TableInfo,
        rules: &RowRules,
        rows: &mut [Row],
    ) -> Option<()> {
        if rows.len() < MANY_ROWS {
            return None;
        }
        let round = |rows: &mut [Row]| rows.iter_mut().try_for_each(|row| rules.round(row)).ok();
        round(rows)?;
        if !rules.generated.is_empty() {
            for (position, generated) in &rules.generated {
                set_column(rows, *position, &generated.of_rows(rows)?).ok()?;
            }
            round(rows)?;
        }
        for check in rules.domains.iter().chain(&rules.checks) {
            self.evaluator
                .of_rows(&check.condition, rows)?
                .as_boolean_opt()
                .filter(|it| it.false_count() == 0)?;
        }
        let mut required = (0..table.columns.len()).filter(|at| !table.columns[*at].nullable);
        required.all(|at| rows.iter().all(|row| !row[at].is_null())).then_some(())
    }

    /// The error of the first check that a row violates.
    async fn verify(
        &self,
        checks: &[Check],
        row: &[ScalarValue],
    ) -> Result<Option<SqlError>, SqlError> {
        for check in checks {
            if self.evaluator.evaluate(&check.condition, row).await? == false.into() {
                return Ok(Some(check.violation.clone()));
            }
        }
        Ok(None)
    }
}

fn for_writing(table: &TableInfo) -> Modes {
    let mut modes = Modes::default();
    modes.set(table.id, RowLock::NoKeyUpdate);
    modes
}

/// Like [`collect`], but builds no batch for a few rows.
pub(super) async fn collect_rows(
    output: Output,
    Shape { schema, .. }: &Shape,
    room: usize,
) -> Result<RowSet, QueryError> {
    let mut rows = match output {
        Output::Batches(batches) => return Ok(RowSet::of(schema, collect(batches, room).await?)),
        Output::Rows(rows) => rows,
    };
    let mut all = RowSet::new(schema);
    while let Some(row) = rows.try_next().await? {
        let values = row.into_iter().zip(schema.fields());
        let values = values.map(|(value, field)| with_type(value, field.data_type()));
        all.push(values.collect::<Result<_, _>>()?)?;
        if all.exceeds(room)? {
            return Err(reads_too_much().into());
        }
    }
    Ok(all)
}

/// Runs a query to its end, unless it returns more than `room` bytes.
pub(super) async fn collect(
    mut batches: Batches,
    mut room: usize,
) -> Result<Vec<RecordBatch>, QueryError> {
    let mut all = Vec::new();
    while let Some(batch) = batches.try_next().await? {
        room = room.checked_sub(size_of_rows(&batch)).ok_or_else(reads_too_much)?;
        all.push(batch);
    }
    Ok(all)
}
