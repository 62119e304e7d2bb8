//! Collects the rows that a part of a statement changes, and hands them to the transaction.
//!
//! Before rows reach the transaction, the writer checks view options, interleaved rows and uniqueness,
//! with batched reads. Foreign keys and deferrable constraints are enforced at the end of the whole
//! statement, which for a [staged](Work) one is [`finish_staged`].

use datafusion::common::ScalarValue;
use futures::TryStreamExt;
use meridian_sql_catalog::{TriggerEvent, codec};
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::{LockMode, Mode, Mutation, RowLock, TxnError};

use super::changes::Changes;
use super::triggers::Firing;
use super::violations::{duplicate, failing_row, reads_too_much, too_large};
use super::work::{LOOKUPS, Work, Written, collect_rows};
use super::{deferred, foreign_keys, interleave};
use crate::bind::{Action, BoundTable, BoundWrite, Shape, Source, ViewCheck};
use crate::context::StatementContext;
use crate::error_mapping::{QueryError, txn_error};
use crate::exec::rows::{Output, RowSet};
use crate::exec::scan::Under;
use crate::expr::{Request, Row};
use crate::plan::supplied::{Supplies, WRITTEN};
use crate::query::row_versions;
use crate::tablets::Transaction;
use crate::tablets::write_counts::Writes;

/// Writes the rows of one INSERT, UPDATE, DELETE or COPY.
pub(super) struct TableWriter<'w> {
    pub(super) work: &'w Work<'w>,
    pub(super) write: &'w BoundWrite,
    pub(super) supplies: &'w mut Supplies,
    /// The changes that have not reached the transaction.
    changes: Changes,
    /// The rows that the view's check option has not seen.
    unchecked: RowSet,
    /// The rows that RETURNING has not seen.
    unreturned: RowSet,
    written: Written,
    /// See [`Writes::neutral`].
    neutral_updates: u64,
}

impl<'w> TableWriter<'w> {
    pub(super) fn new(
        work: &'w Work<'w>,
        write: &'w BoundWrite,
        supplies: &'w mut Supplies,
    ) -> Result<Self, QueryError> {
        write.table.relations().try_for_each(|relation| work.planned_under(relation))?;
        let (unchecked, unreturned) = (RowSet::new(&write.written), RowSet::new(&write.written));
        Ok(Self {
            work,
            write,
            supplies,
            changes: work.changes(),
            unchecked,
            unreturned,
            written: Written::default(),
            neutral_updates: 0,
        })
    }

    /// The triggers that one of the write's events fires, if there are any.
    pub(super) fn firing(&self, event: TriggerEvent) -> Option<Firing<'w>> {
        Firing::new(self.work, &self.write.table, self.write.operation(event)?)
    }

    /// Fires the BEFORE triggers of a row, and returns whether it is still to be written.
    pub(super) async fn before_row(
        &self,
        event: TriggerEvent,
        old: Option<&[ScalarValue]>,
        mut new: Option<&mut Row>,
    ) -> Result<bool, SqlError> {
        let Some(firing) = self.firing(event) else { return Ok(true) };
        if let Some(new) = &mut new {
            // They are computed afterwards.
            self.write.rules.generated.iter().for_each(|(at, _)| new[*at] = ScalarValue::Null);
            self.write.rules.round(new)?;
        }
        Box::pin(firing.before_row(old, new)).await
    }

    /// Adds a row that was [completed](Work::complete).
    pub(super) async fn insert(&mut self, row: Row) -> Result<(), QueryError> {
        self.changes.write(&self.write.table, None, Some(&row))?;
        self.note(TriggerEvent::Insert, None, row).await
    }

    /// The same for many rows, whose index expressions are computed together.
    pub(super) async fn insert_many(&mut self, rows: Vec<Row>) -> Result<(), QueryError> {
        let table = &self.write.table;
        let is_observed = self.work.is_row_by_row
            || self.write.operation(TriggerEvent::Insert).is_some()
            || self.write.view_check.is_some()
            || self.write.returning.is_some();
        if !is_observed && self.changes.append(table, &rows)? {
            self.written.count += rows.len() as u64;
            return Ok(());
        }
        let mut entries = table.entries_of(&rows).into_iter().flatten();
        for row in rows {
            match entries.next() {
                Some(entries) => self.changes.insert(table, &row, entries)?,
                None => self.changes.write(table, None, Some(&row))?,
            }
            self.note(TriggerEvent::Insert, None, row).await?;
        }
        Ok(())
    }

    /// Replaces a row by a completed one, which the joined columns follow.
    pub(super) async fn update(
        &mut self,
        old: (Vec<u8>, &[ScalarValue]),
        new: Row,
    ) -> Result<(), QueryError> {
        let (own, before) = (&new[..old.1.len()], old.1);
        self.changes.write(&self.write.table, Some(old), Some(own))?;
        let is_neutral = self.write.table.counted.iter().all(|&at| own[at] == before[at]);
        self.neutral_updates += u64::from(is_neutral);
        self.note(TriggerEvent::Update, Some(before), new).await
    }

    pub(super) async fn delete(&mut self, key: Vec<u8>, row: Row) -> Result<(), QueryError> {
        self.changes.write(&self.write.table, Some((key, &row)), None)?;
        self.note(TriggerEvent::Delete, None, row).await
    }

    /// `row` is the one that RETURNING sees, and `old` the one that it has replaced.
    async fn note(
        &mut self,
        event: TriggerEvent,
        old: Option<&[ScalarValue]>,
        row: Row,
    ) -> Result<(), QueryError> {
        if let Some(firing) = self.firing(event) {
            let own = Some(row.as_slice());
            Box::pin(firing.after_row(if event == TriggerEvent::Delete {
                [own, None]
            } else {
                [old, own]
            }))
            .await?;
        }
        self.written.count += 1;
        if self.write.view_check.is_some() {
            self.unchecked.push(row.clone())?;
        }
        if self.write.returning.is_some() {
            self.unreturned.push(row)?;
        }
        if self.unreturned.bytes() > self.work.execution.max_transaction_size {
            return Err(reads_too_much().into());
        }
        if self.work.is_row_by_row { Box::pin(self.flush()).await } else { Ok(()) }
    }

    /// How the statement's queries read. They do not see what it has written.
    pub(super) fn under(&self, source: &Source) -> Under {
        let mut under = self.work.queries().under(source);
        under.modes.set(self.write.table.info.id, RowLock::NoKeyUpdate);
        under
    }

    pub(super) async fn start(
        &self,
        source: &Source,
        under: Option<Under>,
    ) -> Result<(Shape, Output), QueryError> {
        self.work
            .queries()
            .start(source, self.supplies, || under.unwrap_or_else(|| self.under(source)))
            .await
    }

    pub(super) async fn finish(mut self) -> Result<Written, QueryError> {
        for operation in self.write.operations.iter().rev() {
            if let Some(firing) = self.firing(operation.event) {
                Box::pin(firing.after_statement()).await?;
            }
        }
        self.flush().await?;
        if self.written.returned.is_none() || !self.unreturned.is_empty() {
            self.compute_returning().await?;
        }
        let writes = Writes { rows: self.written.count, neutral: self.neutral_updates };
        self.work.execution.resources.write_counts.add(self.write.table.info.id, writes);
        Ok(self.written)
    }

    async fn flush(&mut self) -> Result<(), QueryError> {
        let (work, write, writes) = (self.work, self.write, self.work.txn.write_count());
        let mut changes = std::mem::replace(&mut self.changes, work.changes());
        // Futures that are seldom needed take no room on the stack.
        if let Some(check) = write.view_check.as_ref().filter(|_| !self.unchecked.is_empty()) {
            Box::pin(self.check_views(check)).await?;
        }
        if work.txn.write_count() != writes {
            let message = "a function that writes is not supported in a view's check option";
            return Err(SqlError::unsupported(message).into());
        }
        if !matches!(write.action, Action::Delete { is_truncate: true, .. }) {
            let is_delete = matches!(write.action, Action::Delete { .. });
            Box::pin(check_related(work, &write.table, &mut changes, is_delete)).await?;
        }
        let commits_at_once = work.commits_at_once();
        check_keys(work, &mut changes).await?;
        if !work.is_row_by_row {
            // If it fails, nothing was written. Its subqueries do not see the statement's rows.
            self.compute_returning().await?;
        }
        if commits_at_once && !work.commits_at_once() {
            check_new(work, &changes).await?;
        }
        if work.commits_at_once() && changes.adds_unique_entry() {
            self.written.new_keys.extend(new_keys(work, &changes));
        }
        if work.is_staged {
            let mut staged = work.staged();
            staged.rows.extend(changes.row_keys().cloned());
            staged.unchecked.get_or_insert_with(|| work.changes()).take_unchecked(&mut changes);
        }
        let watched: Vec<_> = changes
            .row_keys()
            .take_while(|_| work.is_staged && work.is_row_by_row)
            .cloned()
            .collect();
        apply(work, changes).await?;
        for key in watched {
            let value = work.txn.own_writes().get(&key)?;
            work.staged().values.insert(key, value);
        }
        // The user functions of RETURNING run before the next row is written.
        let has_calls =
            write.returning.iter().flat_map(|it| &it.routines).any(|it| it.is_function());
        if has_calls && !self.unreturned.is_empty() {
            self.compute_returning().await?;
        }
        Ok(())
    }

    /// Refuses rows that a view WITH CHECK OPTION would not show.
    async fn check_views(&mut self, check: &ViewCheck) -> Result<(), QueryError> {
        self.supplies.insert(WRITTEN, self.unchecked.clone());
        let mut results = self.start(&check.conditions, None).await?.1.into_rows();
        for row in self.unchecked.take().into_rows() {
            let met = results.try_next().await?.unwrap_or_default();
            if let Some((view, _)) =
                check.views.iter().zip(met).find(|(_, met)| *met != true.into())
            {
                let message = format!("new row violates check option for view \"{view}\"");
                let error = SqlError::new(SqlState::WITH_CHECK_OPTION_VIOLATION, message);
                return Err(error.detail(failing_row(&self.write.table.info, &row?)).into());
            }
        }
        Ok(())
    }

    async fn compute_returning(&mut self) -> Result<(), QueryError> {
        let Some(returning) = &self.write.returning else { return Ok(()) };
        self.supplies.insert(WRITTEN, self.unreturned.take());
        let (shape, output) = Box::pin(self.start(returning, None)).await?;
        let rows = collect_rows(output, &shape, self.work.execution.max_transaction_size).await?;
        match &mut self.written.returned {
            Some((_, earlier)) => earlier.append(rows)?,
            None => self.written.returned = Some((shape, rows)),
        }
        Ok(())
    }
}

/// Enforces the foreign keys and deferrable constraints for all that a staged statement has written.
pub(super) async fn finish_staged(work: &Work<'_>, mut changes: Changes) -> Result<(), QueryError> {
    foreign_keys::enforce(work, &mut changes).await?;
    check_keys(work, &mut changes).await?;
    apply(work, changes).await
}

/// Hands changes to the transaction in the middle of the referential actions, so that a trigger sees
/// them. What they require of constraints stays in `changes`.
pub(super) async fn flush_for_trigger(
    work: &Work<'_>,
    changes: &mut Changes,
) -> Result<(), QueryError> {
    let mut written = std::mem::replace(changes, work.changes());
    changes.take_unchecked(&mut written);
    check_keys(work, &mut written).await?;
    apply(work, written).await
}

/// Checks the parent and child rows of interleaved tables, and the foreign keys unless that must wait.
async fn check_related(
    work: &Work<'_>,
    table: &BoundTable,
    changes: &mut Changes,
    cascade: bool,
) -> Result<(), QueryError> {
    let place = interleave::Place::new(work, table);
    interleave::look(&place, changes, cascade).await?;
    if work.is_staged {
        return Ok(());
    }
    if work.execution.snapshot.is_some() && changes.has_lost_keys() {
        // The holder of a FOR KEY SHARE lock may be about to remove the referencing rows.
        Box::pin(lock_freed(work, changes)).await?;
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

/// Locks the rows and index entries whose keys the statement gives up.
async fn lock_freed(work: &Work<'_>, changes: &mut Changes) -> Result<(), QueryError> {
    let mut freed = std::mem::take(&mut changes.freed);
    if work.execution.snapshot.is_none() {
        // At SERIALIZABLE, those who rely on these keys have read locks that the commit waits for.
        freed.clear();
    }
    freed.extend(changes.moved.iter().map(|[from, _]| from.clone()));
    work.get(&freed, RowLock::Update).await?;
    Ok(())
}

/// Checks uniqueness, unless the commit does, and the size of the transaction.
async fn check_keys(work: &Work<'_>, changes: &mut Changes) -> Result<(), QueryError> {
    lock_freed(work, changes).await?;
    for row in work.get(&changes.doubtful(), Mode::Update).await?.into_iter().flatten() {
        changes.settle(&row.key, &row.value);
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

/// The keys that must not exist yet: those of the added rows, and then their entries in unique indexes.
fn new_keys(work: &Work<'_>, changes: &Changes) -> Vec<Vec<u8>> {
    let table = |id| work.scope.snapshot.table_by_id(id);
    let is_numbered = |id| table(id).is_some_and(|table| table.shown() < table.columns.len());
    changes.must_be_free(is_numbered).cloned().collect()
}

/// Checks that the added rows are new, and their entries in unique indexes.
async fn check_new(work: &Work<'_>, changes: &Changes) -> Result<(), QueryError> {
    let added = new_keys(work, changes);
    for keys in added.chunks(LOOKUPS) {
        if let Some(row) = work.get(keys, Mode::Update).await?.into_iter().flatten().next() {
            return Err(duplicate(&work.scope.snapshot, &row.key).into());
        }
    }
    match work.execution.snapshot.filter(|it| it.is_repeatable) {
        Some(snapshot) => Box::pin(check_new_at(work, added, snapshot.at)).await,
        None => Ok(()),
    }
}

/// Fails if the transaction takes a key that another one has freed since its snapshot. Its write would
/// hide either a row of the snapshot or that row's index entry, but not both.
async fn check_new_at(
    work: &Work<'_>,
    mut keys: Vec<Vec<u8>>,
    at: Timestamp,
) -> Result<(), QueryError> {
    let catalog = &work.scope.snapshot;
    keys.retain(|key| {
        codec::table_of(catalog, key)
            .is_some_and(|it| it.index.is_some() || catalog.indexes_of(it.id).next().is_some())
    });
    if let Some(relation) = keys.first().and_then(|key| codec::table_of(catalog, key))
        && work.lock_rows(relation, &keys, at, LockMode::NONE).await?.iter().any(Option::is_some)
    {
        row_versions::refuse_change(work.txn.as_ref())?;
    }
    Ok(())
}

/// Hands changes to the transaction, and checks the deferrable UNIQUE constraints against it.
async fn apply(work: &Work<'_>, mut changes: Changes) -> Result<(), QueryError> {
    let txn = work.txn;
    if !work.is_autocommit {
        // Once a statement of a block has written, it cannot be planned again.
        work.execution.routines.ask(Request::ConfirmCatalog).await?;
    }
    let unchecked = std::mem::take(&mut changes.unchecked);
    let savepoint = (!unchecked.is_empty()).then(|| txn.savepoint());
    if let Some(txn) = txn.in_cluster().filter(|_| work.scope.resources.has_weak_isolation()) {
        changes.moved.iter().for_each(|[from, to]| txn.moves_row(from, to));
    }
    let mut mutations = changes.finish().peekable();
    while let Some(mutation) = mutations.next() {
        match mutation {
            Mutation::Insert { key, value } => {
                let (root, mut rows) = (codec::root_of(&key), vec![(key, value)]);
                let follows = |it: &Mutation| matches!(it, Mutation::Insert { key, .. } if codec::root_of(key) == root);
                while let Some(Mutation::Insert { key, value }) = mutations.next_if(follows) {
                    rows.push((key, value));
                }
                txn.insert_all(rows).map_err(|error| match error {
                    TxnError::DuplicateKey { key } => duplicate(&work.scope.snapshot, &key),
                    error => txn_error(&error),
                })?;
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
    txn.spill(limit).map_err(|error| txn_error(&error))?;
    if txn.size() > limit { Err(too_large(limit)) } else { Ok(()) }
}
