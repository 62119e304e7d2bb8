//! Decides for each proposed row whether it is inserted, updates a row, or is skipped.
//!
//! PostgreSQL handles the rows one after the other, so a row sees what the earlier ones did. Here
//! updates are collected and run together, until a row meets one that an update is pending for.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, AsArray, Int64Array, RecordBatch};
use datafusion::arrow::compute::{concat, sort_to_indices, take_arrays};
use datafusion::arrow::datatypes::Int64Type;
use datafusion::arrow::error::ArrowError;
use datafusion::sql::sqlparser::ast;
use meridian_sql_types::{SqlError, SqlState};

use super::{Conflicts, Met};
use crate::dml::changes::{Changes, Stored};
use crate::dml::violations::check_nulls;
use crate::dml::{Work, checks, rows};
use crate::error_mapping::{QueryError, sql_error};
use crate::plan::Parameters;

type Place = Vec<u8>;

/// The progress of one INSERT ... ON CONFLICT.
pub(in crate::dml) struct Upsert<'a> {
    conflicts: &'a Conflicts<'a>,
    work: &'a Work<'a>,
    stored: &'a Stored,
    parameters: &'a Parameters,
    update: Option<(ast::TableWithJoins, ast::DoUpdate)>,
    /// The places of the rows that the statement has inserted or updated.
    taken: BTreeSet<Place>,
    /// The places that updated rows had before.
    left: BTreeSet<Place>,
}

/// The updates that have not run yet: by place, the number of the proposed row and the key of the
/// row that it has met.
type Pending = BTreeMap<Place, (i64, Vec<u8>)>;

fn arrow(error: ArrowError) -> SqlError {
    sql_error(&error.into())
}

/// The proposed rows with these numbers, and the numbers as a last column.
fn numbered(columns: &[ArrayRef], numbers: Vec<i64>) -> Result<Vec<ArrayRef>, SqlError> {
    let numbers: ArrayRef = Arc::new(Int64Array::from(numbers));
    let mut rows = take_arrays(columns, &numbers, None).map_err(arrow)?;
    rows.push(numbers);
    Ok(rows)
}

impl<'a> Upsert<'a> {
    pub(in crate::dml) fn new(
        conflicts: &'a Conflicts<'a>,
        (work, stored): (&'a Work<'a>, &'a Stored),
        parameters: &'a Parameters,
    ) -> Result<Self, SqlError> {
        let (update, taken, left) = (conflicts.update()?, BTreeSet::new(), BTreeSet::new());
        Ok(Self { conflicts, work, stored, parameters, update, taken, left })
    }

    /// Writes one batch of proposed rows, and returns the written rows in their order.
    pub(in crate::dml) async fn write(
        &mut self,
        columns: &[ArrayRef],
        changes: &mut Changes,
    ) -> Result<Vec<ArrayRef>, QueryError> {
        // A row that could not be inserted may not be proposed either.
        let table = &self.conflicts.target.table;
        check_nulls(table, columns)?;
        checks::verify(self.work, table, &[columns.to_vec()]).await?;
        let met = self.conflicts.look(self.work, self.stored, columns).await?;
        let (mut new, mut pending, mut written) = (Vec::new(), Pending::new(), Vec::new());
        for (number, Met { mut places, row }) in (0..).zip(met) {
            if places.iter().any(|place| pending.contains_key(place)) {
                let pending = std::mem::take(&mut pending);
                written.extend(self.update(columns, pending, changes).await?);
            }
            let is_taken = places.iter().any(|place| self.taken.contains(place))
                || row.as_ref().is_some_and(|key| self.work.progress.staged().rows.contains(key));
            match row.filter(|_| !places.iter().any(|place| self.left.contains(place))) {
                _ if is_taken && self.update.is_some() => return Err(affected_twice().into()),
                None if !is_taken => {
                    self.taken.extend(places);
                    new.push(number);
                }
                // DO UPDATE has one arbiter.
                Some(key) if self.update.is_some() => {
                    pending.extend(places.pop().map(|place| (place, (number, key))));
                }
                _ => {}
            }
        }
        written.extend(self.update(columns, pending, changes).await?);
        let mut inserted = numbered(columns, new)?;
        self.stored.add(&inserted[..columns.len()], changes)?;
        if written.is_empty() {
            inserted.pop();
            return Ok(inserted);
        }
        written.push(inserted);
        Ok(in_order(&written, columns.len()).map_err(arrow)?)
    }

    /// Runs the pending updates, and returns the updated rows with their numbers.
    async fn update(
        &mut self,
        columns: &[ArrayRef],
        pending: Pending,
        changes: &mut Changes,
    ) -> Result<Vec<Vec<ArrayRef>>, QueryError> {
        let Some((from, update)) = &self.update else { return Ok(Vec::new()) };
        let conflicts = self.conflicts;
        let pending = pending.into_iter().map(|(place, (number, key))| (number, (place, key)));
        let mut pending: BTreeMap<i64, (Place, Vec<u8>)> = pending.collect();
        let keys = pending.values().map(|(_, key)| key.clone()).collect();
        let mut both = conflicts.rows(self.work, self.stored, keys).await?.columns().to_vec();
        both.extend(numbered(columns, pending.keys().copied().collect())?);
        let both = RecordBatch::try_new(conflicts.schema(), both).map_err(arrow)?;
        let table = &conflicts.target.table;
        let scope = rows::replace(self.work.scope, table, conflicts.schema(), vec![both])?;
        let assigning = conflicts.assigning(from.clone(), update);
        let mut updating = assigning.start(self.work, &scope, self.parameters).await?;
        let mut updated = Vec::new();
        while let Some(rows) = updating.next(changes).await? {
            updated.push(rows);
        }
        for (numbers, rows) in updated.iter().filter_map(|batch| batch.split_last()) {
            let numbers = numbers.as_primitive::<Int64Type>().values().iter();
            self.left.extend(numbers.filter_map(|number| Some(pending.remove(number)?.0)));
            for &arbiter in &conflicts.arbiters {
                self.taken
                    .extend(Conflicts::places(self.stored, arbiter, rows)?.into_iter().flatten());
            }
        }
        Ok(updated)
    }
}

/// Batches of `width` columns and a number, as one batch in the order of the numbers.
fn in_order(batches: &[Vec<ArrayRef>], width: usize) -> Result<Vec<ArrayRef>, ArrowError> {
    let column = |at: usize| concat(&batches.iter().map(|it| it[at].as_ref()).collect::<Vec<_>>());
    let order = sort_to_indices(&column(width)?, None, None)?;
    take_arrays(&(0..width).map(column).collect::<Result<Vec<_>, _>>()?, &order, None)
}

fn affected_twice() -> SqlError {
    let message = "ON CONFLICT DO UPDATE command cannot affect row a second time";
    SqlError::new(SqlState::CARDINALITY_VIOLATION, message).hint(
        "Ensure that no rows proposed for insertion within the same command have duplicate \
         constrained values.",
    )
}
