//! Checks the rows that a part of a statement changes, and hands them to the transaction.
//!
//! Before rows reach the transaction, the writer checks CHECK constraints, view options, interleaved
//! rows and uniqueness. Foreign keys and deferrable constraints are enforced at the end of the whole
//! statement, which for a [staged](super::work::Progress) one is [`finish_staged`].

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef};
use meridian_sql_catalog::TableInfo;
use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::{Mode, Mutation};

use super::changes::Changes;
use super::returning::{Joined, Returned, Returning};
use super::target::Target;
use super::violations::{duplicate, too_large};
use super::{Dml, LOOKUPS, Verb, Work, checks, deferred, foreign_keys, interleave};
use crate::context::StatementContext;
use crate::error_mapping::{QueryError, txn_error};
use crate::expr::{Request, Routine};
use crate::plan::Parameters;
use crate::tablets::Transaction;

/// The result of a write.
pub(super) struct Written {
    /// Rows, as the command tag counts them.
    pub(super) count: u64,
    pub(super) returned: Option<Returned>,
}

/// Writes the rows of one INSERT, UPDATE, DELETE or COPY.
pub(super) struct Writer<'w> {
    work: &'w Work<'w>,
    verb: Verb<'w>,
    target: &'w Target,
    parameters: &'w Parameters,
    returning: Option<Returning<'w>>,
    /// Whether RETURNING calls user functions, which must run before the next row is written.
    returns_calls: bool,
    pub(super) joined: Joined,
    /// The changes that have not reached the transaction.
    pub(super) changes: Changes,
    /// Their rows, with the columns of the joined tables behind those of the target.
    rows: Vec<Vec<ArrayRef>>,
    /// The rows that RETURNING has not seen.
    unreturned: Vec<Vec<ArrayRef>>,
    written: Written,
}

impl<'w> Writer<'w> {
    pub(super) fn new(
        work: &'w Work<'w>,
        part: &Dml<'w>,
        target: &'w Target,
        parameters: &'w Parameters,
    ) -> Result<Self, SqlError> {
        let returning = part.returning()?;
        let joined = Joined::of(work.scope, returning.as_ref(), target, || parameters.fields())?;
        let calls = |item| work.scope.routines_in(item).into_iter().any(Routine::is_function);
        let returns_calls = work.progress.is_row_by_row()
            && returning.as_ref().is_some_and(|it| it.items.iter().any(calls));
        let (verb, changes, written) =
            (part.write, work.changes(), Written { count: 0, returned: None });
        let (rows, unreturned) = Default::default();
        Ok(Self {
            work,
            verb,
            target,
            parameters,
            returning,
            returns_calls,
            joined,
            changes,
            rows,
            unreturned,
            written,
        })
    }

    /// Notes rows whose changes were added to [`Self::changes`].
    pub(super) async fn add(&mut self, rows: Vec<ArrayRef>) -> Result<(), QueryError> {
        let count = rows.first().map_or(0, Array::len);
        self.rows.push(rows);
        self.add_unseen(count).await
    }

    /// The same for deleted rows of which only the keys were read.
    pub(super) async fn add_unseen(&mut self, count: usize) -> Result<(), QueryError> {
        self.written.count += count as u64;
        if self.work.progress.is_row_by_row() {
            Box::pin(self.flush()).await?;
        }
        Ok(())
    }

    pub(super) async fn finish(mut self) -> Result<Written, QueryError> {
        self.flush().await?;
        if self.written.returned.is_none() || !self.unreturned.is_empty() {
            self.compute_returning().await?;
        }
        let Work { execution, txn, .. } = self.work;
        execution.resources.write_counts.add(self.target.table.id, self.written.count);
        // Other statements lock each row, so spilling would only leave the leader's memory unbounded.
        if !self.work.is_alone() && matches!(self.verb, Verb::Copy(..)) {
            txn.spill(execution.max_transaction_size).map_err(QueryError::from)?;
        }
        Ok(self.written)
    }

    async fn flush(&mut self) -> Result<(), QueryError> {
        let (work, table) = (self.work, &self.target.table);
        let (is_staged, writes) = (work.progress.is_staged(), work.txn.write_count());
        let mut changes = std::mem::replace(&mut self.changes, work.changes());
        let is_delete = matches!(self.verb, Verb::Delete(_));
        if !matches!(self.verb, Verb::Truncate(_)) {
            if !is_delete {
                checks::verify(work, table, &self.rows).await?;
                Box::pin(self.target.verify(work, &self.rows)).await?;
            }
            // Futures that are seldom needed take no room on the stack.
            Box::pin(check_related(work, table, &mut changes, is_delete)).await?;
        }
        let commits_at_once = work.commits_at_once();
        check_keys(work, &mut changes).await?;
        match self.returning {
            Some(_) => self.unreturned.append(&mut self.rows),
            None => self.rows.clear(),
        }
        if !work.progress.is_row_by_row() {
            // If it fails, nothing was written. Its subqueries do not see the statement's rows.
            self.compute_returning().await?;
        }
        if work.txn.write_count() != writes {
            return Err(SqlError::unsupported(
                "a function that writes is not supported in a view's check option or columns",
            )
            .into());
        }
        if commits_at_once && !work.commits_at_once() {
            check_new(work, &changes).await?;
        }
        if is_staged {
            let mut staged = work.progress.staged();
            staged.rows.extend(changes.row_keys().cloned());
            staged.unchecked.get_or_insert_with(|| work.changes()).take_unchecked(&mut changes);
        }
        apply(work, changes).await?;
        if self.returns_calls && !self.unreturned.is_empty() {
            self.compute_returning().await?;
        }
        Ok(())
    }

    async fn compute_returning(&mut self) -> Result<(), QueryError> {
        let Some(returning) = &self.returning else { return Ok(()) };
        let rows = std::mem::take(&mut self.unreturned);
        let more =
            returning.compute(self.work, self.target, &self.joined, rows, self.parameters).await?;
        match &mut self.written.returned {
            Some(returned) => returned.batches.extend(more.batches),
            none => *none = Some(more),
        }
        Ok(())
    }
}

/// Enforces the foreign keys and deferrable constraints for all that a staged statement has written.
pub(super) async fn finish_staged(work: &Work<'_>, mut changes: Changes) -> Result<(), QueryError> {
    changes.lose_at_once(0)?;
    foreign_keys::enforce(work, &mut changes).await?;
    check_keys(work, &mut changes).await?;
    apply(work, changes).await
}

/// Checks the parent and child rows of interleaved tables, and the foreign keys unless that must wait.
async fn check_related(
    work: &Work<'_>,
    table: &Arc<TableInfo>,
    changes: &mut Changes,
    cascade: bool,
) -> Result<(), QueryError> {
    let place = interleave::Place { work, snapshot: &work.scope.snapshot, table };
    interleave::look(&place, changes, cascade).await?;
    if work.progress.is_staged() {
        return Ok(());
    }
    if !cascade {
        changes.lose_at_once(0)?;
    }
    let enforced = foreign_keys::enforce(work, changes).await;
    // A duplicate key is reported before a missing reference.
    if let Err(error) = &enforced
        && error.sql.sqlstate == SqlState::FOREIGN_KEY_VIOLATION
    {
        check_new(work, changes).await?;
    }
    enforced
}

/// Checks uniqueness, unless the commit does, and the size of the transaction.
async fn check_keys(work: &Work<'_>, changes: &mut Changes) -> Result<(), QueryError> {
    for keys in changes.doubtful().chunks(LOOKUPS) {
        let there = work.txn.get(keys.to_vec(), Mode::Update, work.execution.wait).await;
        for row in there.map_err(QueryError::from)?.into_iter().flatten() {
            changes.settle(&row.key, &row.value);
        }
    }
    if !work.commits_at_once() {
        check_new(work, changes).await?;
    }
    let limit = work.execution.max_transaction_size;
    if work.txn.size() + changes.bytes() > limit {
        return Err(too_large(limit).into());
    }
    Ok(())
}

/// Checks that the added rows are new, and their entries in unique indexes.
async fn check_new(work: &Work<'_>, changes: &Changes) -> Result<(), QueryError> {
    let table = |id| work.scope.snapshot.table_by_id(id);
    let is_numbered = |id| table(id).is_some_and(|table| table.shown() < table.columns.len());
    let added: Vec<_> = changes.must_be_free(is_numbered).cloned().collect();
    for keys in added.chunks(LOOKUPS) {
        let rows = work.txn.get(keys.to_vec(), Mode::Update, work.execution.wait).await;
        if let Some(row) = rows.map_err(QueryError::from)?.into_iter().flatten().next() {
            return Err(duplicate(&work.scope.snapshot, &row.key).into());
        }
    }
    Ok(())
}

/// Hands changes to the transaction, and checks the deferrable UNIQUE constraints against it.
async fn apply(work: &Work<'_>, mut changes: Changes) -> Result<(), QueryError> {
    let txn = work.txn;
    if !work.is_alone() {
        // Once a statement of a block has written, it cannot be planned again.
        work.execution.routines.ask(Request::ConfirmCatalog).await?;
    }
    let unchecked = std::mem::take(&mut changes.unchecked);
    let savepoint = (!unchecked.is_empty()).then(|| txn.savepoint());
    for mutation in changes.finish() {
        match mutation {
            Mutation::Insert { key, value } => {
                txn.insert(key.clone(), value)
                    .map_err(|_| duplicate(&work.scope.snapshot, &key))?;
            }
            Mutation::Put { key, value } => txn.put(key, value),
            Mutation::Delete { key } => txn.delete(key),
        }
    }
    if let Some(savepoint) = savepoint {
        Box::pin(deferred::check_entries(work, unchecked))
            .await
            .inspect_err(|_| txn.roll_back_to(savepoint))?;
    }
    Ok(())
}

/// Lets a transaction that goes on writing spill its changes, and refuses one that keeps too many in
/// memory.
pub(crate) fn limit_memory(
    context: &StatementContext,
    txn: &dyn Transaction,
) -> Result<(), SqlError> {
    let limit = context.max_transaction_size();
    if txn.size() > limit {
        return Err(too_large(limit));
    }
    txn.spill(limit).map_err(|error| txn_error(&error))
}
