//! Checks the parent and child rows of a write to an interleaved table.
//!
//! An inserted row needs its parent row, and a deleted row must leave no children. Both are read
//! under the transaction's locks, and the commit names their tables' versions. [`crate::ddl`]
//! explains why a stale catalog cannot orphan a row.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::record_batch::RecordBatch;
use meridian_sql_catalog::{CatalogSnapshot, OnDelete, TableInfo, codec};
use meridian_sql_types::row::RowCodec;
use meridian_sql_types::{SessionFormat, SqlError};
use meridian_storage::KeyRange;

use super::changes::Changes;
use super::triggers::Firing;
use super::violations::violation;
use super::work::{LOOKUPS, Work, collect};
use crate::bind::{BoundTable, Operation};
use crate::error_mapping::QueryError;
use crate::exec::scan::operator::{Scan, Visits, read};
use crate::exec::scan::provider::locate;

/// A statement's table, and what looking around it needs.
pub(super) struct Place<'s> {
    work: &'s Work<'s>,
    snapshot: &'s CatalogSnapshot,
    table: &'s TableInfo,
    codec: &'s RowCodec,
}

/// Looks at the rows above those that are added and below those that are taken away. With
/// `cascade`, adds the deletion of what goes with the latter; else they must have nothing below.
pub(super) async fn look(
    place: &Place<'_>,
    changes: &mut Changes,
    cascade: bool,
) -> Result<(), QueryError> {
    let table = place.table.id;
    let added: Vec<Vec<u8>> = match place.table.interleaved {
        Some(_) => changes.added(table).cloned().collect(),
        None => Vec::new(),
    };
    let gone: Vec<Vec<u8>> = changes.gone(table).cloned().collect();
    place.look_at(&added, &gone, cascade, changes).await
}

impl<'s> Place<'s> {
    pub(super) fn new(work: &'s Work<'s>, table: &'s BoundTable) -> Self {
        Self { work, snapshot: &work.scope.snapshot, table: &table.info, codec: &table.codec }
    }

    /// The same for rows given by their keys.
    pub(super) async fn look_at(
        &self,
        added: &[Vec<u8>],
        gone: &[Vec<u8>],
        cascade: bool,
        changes: &mut Changes,
    ) -> Result<(), QueryError> {
        self.look_above(added).await?;
        if gone.is_empty() {
            return Ok(());
        }
        self.look_below(self.table, gone, cascade, changes).await
    }

    async fn look_above(&self, added: &[Vec<u8>]) -> Result<(), QueryError> {
        let Some(interleaved) = self.table.interleaved else {
            return Ok(());
        };
        let mut above = BTreeSet::new();
        for key in added {
            above.insert(self.codec.key_above(key, interleaved.parent, interleaved.parent_key)?);
        }
        if above.is_empty() {
            return Ok(());
        }

        for ancestor in self.snapshot.ancestors(self.table) {
            self.work.planned_under(ancestor)?;
        }
        let above: Vec<_> = above.into_iter().collect();
        for keys in above.chunks(LOOKUPS) {
            for (key, exists) in keys.iter().zip(self.work.lock_keys(keys).await?) {
                if !exists {
                    return Err(self.missing(key).into());
                }
            }
        }
        Ok(())
    }

    /// Looks below rows of the statement's table that go, at the tables right below `table`, which
    /// is that one or lies below it.
    async fn look_below(
        &self,
        table: &TableInfo,
        gone: &[Vec<u8>],
        cascade: bool,
        changes: &mut Changes,
    ) -> Result<(), QueryError> {
        for child in self.snapshot.children(table.id) {
            let below =
                |key: &Vec<u8>| self.codec.prefix_below(key, child.id).map(KeyRange::prefix);
            let ranges = gone.iter().map(below).collect::<Result<Vec<_>, _>>()?;
            let on_delete = child.interleaved.map(|interleaved| interleaved.on_delete);
            let cascade = cascade && on_delete == Some(OnDelete::Cascade);
            let bound = self.work.table(child)?;
            // For a row that the statement has changed, its new version counts.
            let written = changes
                .written(&bound, |key, _| Ok(ranges.iter().any(|range| range.contains(key))))?;
            let stored = self.rows_in(child, ranges, !cascade && !changes.has(child.id)).await?;
            let stored = changes.untouched(&bound, stored)?;
            if stored.is_empty() && written.is_empty() {
                // Then the tables below the child have no rows there either.
                continue;
            }
            let deletion = Operation::DELETE;
            let firing = Firing::new(self.work, &bound, &deletion).filter(|_| cascade);
            if let Some(firing) = firing {
                if firing.has_before_triggers() {
                    // A row that the trigger keeps would have no parent.
                    let message = format!(
                        "a BEFORE DELETE trigger on \"{}\" is not supported when its parent row is deleted",
                        child.name
                    );
                    return Err(SqlError::unsupported(message)
                        .hint("Delete the interleaved rows first.")
                        .into());
                }
                Box::pin(firing.before_statement()).await?;
            }
            for (rows, is_written) in [(stored, false), (written, true)] {
                for row in rows.into_rows() {
                    let row = row?;
                    let key = bound.codec.key_of_row(&row)?;
                    if !cascade {
                        return Err(still_there(table, child, &key).into());
                    } else if is_written {
                        changes.withdraw(&bound, &row)?;
                        changes.rewrite(&bound, &row, None)?;
                    } else {
                        changes.write(&bound, Some((key, &row)), None)?;
                    }
                    if let Some(firing) = firing {
                        Box::pin(firing.after_row([Some(&row), None])).await?;
                    }
                }
            }
            if let Some(firing) = firing {
                Box::pin(firing.after_statement()).await?;
            }
            Box::pin(self.look_below(child, gone, cascade, changes)).await?;
        }
        Ok(())
    }

    /// A table's rows in these ranges, or just the first.
    async fn rows_in(
        &self,
        table: &Arc<TableInfo>,
        ranges: Vec<KeyRange>,
        first: bool,
    ) -> Result<Vec<RecordBatch>, QueryError> {
        let execution = self.work.execution;
        let tablets = execution.tablets();
        let parts = locate(tablets.as_ref(), ranges).await.map_err(QueryError::from)?;

        let scan = Scan {
            table: Arc::clone(table),
            parts,
            projection: (0..table.columns.len()).collect(),
            filters: Vec::new(),
            partial: None,
            limit: first.then_some(1),
            reverse: false,
        };
        let batches =
            read(scan, Arc::clone(tablets), self.work.scans(table, !first), Visits::default());
        collect(batches, execution.max_transaction_size).await
    }

    /// `23503` for a row without a row above it.
    fn missing(&self, above: &[u8]) -> SqlError {
        let (table, parent) = (self.table, self.snapshot.parent(self.table));
        let parent_name = parent.map_or("", |parent| parent.name.as_str());
        let message = format!(
            "insert or update on table \"{}\" violates foreign key constraint \"{}\"",
            table.name,
            table.interleave_name()
        );
        let error = violation(table, &table.interleave_name(), message).hint(format!(
            "\"{}\" is interleaved in \"{parent_name}\", so each of its rows needs a parent row.",
            table.name
        ));
        let values = parent
            .and_then(|parent| codec::row_codec(parent).ok()?.decode_key(above).ok())
            .and_then(|values| self.codec.describe_values(&values, &SessionFormat::default()).ok());
        match values {
            Some(key) => {
                error.detail(format!("Key {key} is not present in table \"{parent_name}\"."))
            }
            None => error,
        }
    }
}

/// `23503` for a row of `parent` that has rows below it, of `child`.
fn still_there(parent: &TableInfo, child: &TableInfo, first: &[u8]) -> SqlError {
    let message = format!(
        "update or delete on table \"{}\" violates foreign key constraint \"{}\" on table \
         \"{}\"",
        parent.name,
        child.interleave_name(),
        child.name
    );
    let error = violation(child, &child.interleave_name(), message);
    let key = codec::row_codec(parent).and_then(|of_parent| {
        let columns = parent.primary_key.len();
        let above = codec::row_codec(child)?.key_above(first, parent.id, columns)?;
        of_parent.describe_key(&above, &SessionFormat::default())
    });
    match key {
        Ok(key) => {
            error.detail(format!("Key {key} is still referenced from table \"{}\".", child.name))
        }
        Err(_) => error,
    }
}
