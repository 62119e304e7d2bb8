//! Turns the rows of a write's source into inserted, updated and deleted rows.

use std::borrow::Cow;
use std::collections::BTreeSet;
use std::ops::Range;

use datafusion::common::ScalarValue;
use futures::stream::BoxStream;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_sql_catalog::TriggerEvent::{Delete, Insert, Update};
use meridian_sql_types::assign::{assign_array, is_unchanged};
use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::OwnWrites;

use super::copy_from::{CopiedRows, ParsedRows};
use super::upsert::Upsert;
use super::violations::already_modified;
use super::work::{Work, Written};
use super::writer::TableWriter;
use crate::bind::{Action, Assignments, BoundTable, Insertion, Operand};
use crate::error_mapping::QueryError;
use crate::exec::rows::set_column;
use crate::expr::{MANY_ROWS, Row};
use crate::query::lock_rows::LockRows;

/// Rows are taken from the source in chunks of this size, for which sequences and conflicts are looked
/// up together.
const CHUNK_ROWS: usize = 2_048;
const CHUNK_BYTES: usize = 1 << 20;

/// How many new rows are completed together.
const GROUP_ROWS: usize = 256;

/// The rows that a write is applied to.
enum SourceRows<'r> {
    /// A stream, and the most rows in a chunk.
    Read(BoxStream<'r, datafusion::common::Result<Row>>, usize),
    Locked(Box<LockRows<'r>>),
    /// The rows of a COPY, and the most in a chunk.
    Copied(ParsedRows<'r>, usize),
}

impl SourceRows<'_> {
    async fn next_chunk(&mut self) -> Result<Option<Vec<Row>>, QueryError> {
        let (rows, most) = match self {
            Self::Read(rows, most) => (rows, *most),
            Self::Locked(rows) => return rows.next_chunk().await,
            Self::Copied(rows, most) => return Ok(rows.next_chunk(*most, CHUNK_BYTES)?),
        };
        let (mut chunk, mut bytes) = (Vec::new(), 0);
        while chunk.len() < most
            && bytes < CHUNK_BYTES
            && let Some(row) = rows.try_next().await?
        {
            bytes += row.iter().map(ScalarValue::size).sum::<usize>();
            chunk.push(row);
        }
        Ok(Some(chunk).filter(|it| !it.is_empty()))
    }
}

/// Decides which of the rows that a source has found may be changed. As in PostgreSQL, a statement
/// changes no row twice.
pub(super) struct ChangeGuard {
    /// The keys found so far, if a join can find a row again.
    found: Option<BTreeSet<Vec<u8>>>,
    /// The transaction's writes as the source sees them, if the statement is staged.
    seen: Option<OwnWrites>,
}

impl ChangeGuard {
    pub(super) fn new(is_joined: bool, seen: Option<OwnWrites>) -> Self {
        Self { found: is_joined.then(BTreeSet::new), seen }
    }

    /// # Errors
    /// `27000` if a function has changed the row since it was read.
    pub(super) fn admits(
        &mut self,
        work: &Work<'_>,
        key: &[u8],
        verb: &str,
    ) -> Result<bool, SqlError> {
        if self.found.as_mut().is_some_and(|found| !found.insert(key.to_vec())) {
            return Ok(false);
        }
        self.is_unchanged(work, key, verb)
    }

    /// The same for a row that was admitted, after its BEFORE triggers.
    pub(super) fn is_unchanged(
        &self,
        work: &Work<'_>,
        key: &[u8],
        verb: &str,
    ) -> Result<bool, SqlError> {
        let Some(seen) = &self.seen else { return Ok(true) };
        let (staged, current) = (work.staged(), || work.txn.own_writes().get(key));
        let is_written = staged.rows.contains(key);
        let is_modified = match staged.values.get(key) {
            Some(written) => current().as_ref() != Ok(written),
            None => !is_written && seen.get(key) != current(),
        };
        if is_modified {
            return Err(already_modified(verb));
        }
        Ok(!is_written)
    }
}

/// Puts the values of a COPY, which have the types of their columns already, into the table's order.
fn copied_row(mut values: Row, given: &Assignments, width: usize) -> Row {
    if given.iter().map(|(position, _)| *position).eq(0..values.len()) {
        values.resize_with(width, || ScalarValue::Null);
        return values;
    }
    let mut row = vec![ScalarValue::Null; width];
    for ((position, _), value) in given.iter().zip(values) {
        row[*position] = value;
    }
    row
}

impl TableWriter<'_> {
    /// Runs the whole write.
    pub(super) async fn run(
        mut self,
        copied: Option<CopiedRows<'_>>,
    ) -> Result<Written, QueryError> {
        let (work, write) = (self.work, self.write);
        for operation in &write.operations {
            if let Some(firing) = self.firing(operation.event) {
                Box::pin(firing.before_statement()).await?;
            }
        }
        let under = write.source.as_ref().filter(|it| it.scans > 0).map(|it| self.under(it));
        let seen = under.as_ref().filter(|_| work.is_staged).map(|it| it.own.clone());
        let most = if work.is_row_by_row { 1 } else { CHUNK_ROWS };
        let source = match (&write.source, copied, &write.action) {
            (Some(source), ..) => {
                if let Some(plans) = source.locking.by_row(work.execution.snapshot.is_some())? {
                    drop(under);
                    SourceRows::Locked(Box::new(LockRows::new(
                        work.queries(),
                        plans,
                        self.supplies,
                        most,
                    )))
                } else {
                    SourceRows::Read(
                        self.start(source, under).await?.1.into_rows().fuse().boxed(),
                        most,
                    )
                }
            }
            (_, Some(copied), Action::Insert(insertion)) => {
                let rows = copied.parsed(&write.table.info, insertion, &work.scope.format);
                SourceRows::Copied(rows, most)
            }
            _ => SourceRows::Read(stream::iter([Ok(Row::new())]).boxed(), most),
        };
        let guard = move |is_joined| ChangeGuard::new(is_joined, seen);
        match &write.action {
            Action::Insert(insertion) => {
                self.insert_all(source, insertion, copied.is_some()).await?;
            }
            Action::Update { assignments, is_joined } => {
                self.update_all(source, guard(*is_joined), assignments).await?;
            }
            Action::Delete { reads_keys, is_joined, .. } => {
                self.delete_all(source, guard(*is_joined), *reads_keys).await?;
            }
        }
        let written = self.finish().await?;
        // Other statements lock each row, so spilling would only leave the leader's memory unbounded.
        if copied.is_some() && !work.is_autocommit {
            work.txn.spill(work.execution.max_transaction_size)?;
        }
        Ok(written)
    }

    async fn insert_all(
        &mut self,
        mut source: SourceRows<'_>,
        insertion: &Insertion,
        is_copy: bool,
    ) -> Result<(), QueryError> {
        let (work, table) = (self.work, &self.write.table.info);
        let mut upsert = insertion.on_conflict.as_ref().map(Upsert::new);
        if let Some((assignments, _)) =
            insertion.on_conflict.as_ref().and_then(|it| it.update.as_ref())
        {
            self.check_constants(assignments).await?;
        }
        let may_skip_rows = insertion.filter.is_some() || !self.write.operations.is_empty();
        let (row_id, defaults) = match insertion.defaults.split_last() {
            Some(((position, Operand::RowId), others)) => (Some(*position), others),
            _ => (None, insertion.defaults.as_slice()),
        };
        while let Some(mut chunk) = source.next_chunk().await? {
            let lists = self.convert_columns(&insertion.rows, &mut chunk)?;
            let count = chunk.len() * lists.len();
            for group in self.groups(count) {
                let (mut rows, ends_chunk) = (Vec::with_capacity(group.len()), group.end == count);
                let computed = async {
                    let (mut ids, size) = (None, group.len());
                    for place in group {
                        let (from, given) =
                            (&mut chunk[place / lists.len()], &lists[place % lists.len()]);
                        let mut row;
                        if is_copy {
                            row = copied_row(std::mem::take(from), given, table.columns.len());
                        } else {
                            row = vec![ScalarValue::Null; table.columns.len()];
                            self.assign(given, from, &mut row, count - place).await?;
                        }
                        if !defaults.is_empty() {
                            self.assign(defaults, from, &mut row, count - place).await?;
                        }
                        if let Some(position) = row_id {
                            // A function in the first row's values may have added earlier rows.
                            let ids = match &mut ids {
                                Some(ids) => ids,
                                None => ids.insert(work.evaluator.row_ids(size)?),
                            };
                            row[position] = ids.next().into();
                        }
                        if !may_skip_rows
                            || work.evaluator.accepts(insertion.filter.as_ref(), &row).await?
                                && self.before_row(Insert, None, Some(&mut row)).await?
                        {
                            rows.push(row);
                        }
                    }
                    Ok::<_, SqlError>(())
                }
                .await;
                let are_complete =
                    work.complete_many(table, &self.write.rules, &mut rows).is_some();
                if are_complete && upsert.is_none() {
                    self.insert_many(std::mem::take(&mut rows)).await?;
                }
                for (following, mut row) in (0..rows.len()).rev().zip(rows) {
                    if !are_complete {
                        work.complete(table, &self.write.rules, &mut row).await?;
                    }
                    match &mut upsert {
                        Some(upsert) => {
                            // A trigger may skip the last row of the chunk.
                            let is_last =
                                ends_chunk && following == 0 || !self.write.operations.is_empty();
                            Box::pin(upsert.propose(self, row, is_last)).await?;
                        }
                        None => self.insert(row).await?,
                    }
                }
                computed?;
            }
        }
        Ok(())
    }

    async fn update_all(
        &mut self,
        mut source: SourceRows<'_>,
        mut guard: ChangeGuard,
        assignments: &Assignments,
    ) -> Result<(), QueryError> {
        let (table, width) = (&self.write.table, self.write.table.info.columns.len());
        self.check_constants(assignments).await?;
        while let Some(mut chunk) = source.next_chunk().await? {
            let lists = self.convert_columns(std::slice::from_ref(assignments), &mut chunk)?;
            for group in self.groups(chunk.len()) {
                let (mut old, mut new) = (Vec::new(), Vec::new());
                let computed = async {
                    for place in group {
                        let found = &chunk[place];
                        let key = table.codec.key_of_row(&found[..width])?;
                        if guard.admits(self.work, &key, "updated")? {
                            let mut row = found[..self.write.written.fields().len()].to_vec();
                            self.assign(&lists[0], found, &mut row, chunk.len() - place).await?;
                            if self.write.operations.is_empty()
                                || self.before_row(Update, Some(found), Some(&mut row)).await?
                                    && guard.is_unchanged(self.work, &key, "updated")?
                            {
                                old.push((key, &found[..width]));
                                new.push(row);
                            }
                        }
                    }
                    Ok::<_, SqlError>(())
                }
                .await;
                let are_complete =
                    self.work.complete_many(&table.info, &self.write.rules, &mut new).is_some();
                for (old, mut new) in old.into_iter().zip(new) {
                    if !are_complete {
                        self.work
                            .complete(&table.info, &self.write.rules, &mut new[..width])
                            .await?;
                    }
                    self.update(old, new).await?;
                }
                computed?;
            }
        }
        Ok(())
    }

    async fn delete_all(
        &mut self,
        mut source: SourceRows<'_>,
        mut guard: ChangeGuard,
        reads_keys: bool,
    ) -> Result<(), QueryError> {
        let BoundTable { codec, info, .. } = self.write.table.as_ref();
        while let Some(chunk) = source.next_chunk().await? {
            for found in chunk {
                let key = if reads_keys {
                    codec.key_of(&found)?
                } else {
                    codec.key_of_row(&found[..info.columns.len()])?
                };
                if guard.admits(self.work, &key, "deleted")?
                    && (self.write.operations.is_empty()
                        || self.before_row(Delete, Some(&found), None).await?
                            && guard.is_unchanged(self.work, &key, "deleted")?)
                {
                    self.delete(key, found).await?;
                }
            }
        }
        Ok(())
    }

    /// Divides new rows into the groups that are completed together. If the values of a row cannot be
    /// computed, the earlier rows of its group are still checked first, so that their errors take precedence.
    fn groups(&self, rows: usize) -> impl Iterator<Item = Range<usize>> + use<> {
        let is_singly = rows < MANY_ROWS
            || self.work.is_row_by_row
            || self.write.rules.needs_session()
            || self.write.triggers().any(|it| it.is_before && it.is_for_rows);
        let size = if is_singly { 1 } else { GROUP_ROWS };
        (0..rows).step_by(size).map(move |start| start..rows.min(start + size))
    }

    /// Converts whole columns of a large chunk to the types that they are assigned to, and returns the
    /// assignments for the result. A column with an error is left to the conversion of single rows.
    fn convert_columns<'a>(
        &self,
        lists: &'a [Assignments],
        chunk: &mut [Row],
    ) -> Result<Cow<'a, [Assignments]>, QueryError> {
        if chunk.len() < MANY_ROWS {
            return Ok(Cow::Borrowed(lists));
        }
        let mut lists = lists.to_vec();
        for (position, operand) in lists.iter_mut().flatten() {
            let to = self.write.table.info.columns[*position].pg_type;
            if let Operand::Column(place, from) = operand
                && *from != to
                && let Ok(values) =
                    ScalarValue::iter_to_array(chunk.iter().map(|row| row[*place].clone()))
                && let Ok(values) = assign_array(&values, *from, to, "", &self.work.scope.format)
            {
                set_column(chunk, *place, &values)?;
                *from = to;
            }
        }
        Ok(Cow::Owned(lists))
    }

    /// A wrong constant or parameter in SET is an error even if no row is updated. The privilege on a
    /// default's sequence is needed only for a row.
    async fn check_constants(&self, assignments: &Assignments) -> Result<(), SqlError> {
        for (position, operand) in assignments {
            match operand {
                Operand::Invalid(error) if error.sqlstate != SqlState::INSUFFICIENT_PRIVILEGE => {
                    return Err(error.clone());
                }
                Operand::Parameter(_) => {
                    self.work
                        .evaluator
                        .value(operand, &self.write.table.info.columns[*position], &[], 1)
                        .await?;
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Sets columns of a new row. `rows` counts this row and those that are known to follow.
    pub(super) async fn assign(
        &self,
        assignments: &[(usize, Operand)],
        from: &[ScalarValue],
        row: &mut [ScalarValue],
        rows: usize,
    ) -> Result<(), SqlError> {
        for (position, operand) in assignments {
            let column = &self.write.table.info.columns[*position];
            row[*position] = match operand {
                Operand::Column(at, of) if is_unchanged(&from[*at], *of, column.pg_type) => {
                    from[*at].clone()
                }
                _ => self.work.evaluator.value(operand, column, from, rows).await?,
            };
        }
        Ok(())
    }
}
