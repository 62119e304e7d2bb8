//! Index scans.
//!
//! Entries arrive in index order. If they have all requested columns, they are the result (an
//! index-only scan). Otherwise the rows are fetched by key in batches, and put into the order of
//! their entries. Entries and rows are read at one timestamp or under one transaction's locks, so
//! they agree. All filters are evaluated again, except those that a partial index guarantees.
//!
//! A statement that locks rows must lock the table's rows, because an entry changes only when its
//! own columns do.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, UInt32Array};
use datafusion::arrow::compute::{concat_batches, take_record_batch};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::Result;
use futures::stream::{self, StreamExt, TryStreamExt};
use meridian_sql_catalog::codec;
use meridian_sql_types::row::RowCodec;
use meridian_storage::KeyRange;

use super::access_path::Path;
use super::context::{Reads, ScanContext};
use super::operator::{Batches, Scan, Visits, external, read};
use super::provider::locate;
use crate::error_mapping::ReadError;
use crate::tablets::Tablets;
use crate::tablets::fragment::partial_aggregate::read_error;

/// How many rows are read at once at first, and at most.
const AT_ONCE: (usize, usize) = (64, 2_048);

/// Whether the entries are all that has to be read.
pub(super) fn is_enough(scan: &Scan, path: &Path) -> bool {
    path.covers(&scan.table, &scan.projection, &scan.filters)
}

/// The rows of a scan in the order of an index.
pub(super) fn read_by(
    mut scan: Scan,
    path: &Path,
    tablets: Arc<dyn Tablets>,
    statement: Arc<ScanContext>,
    visits: Visits,
) -> Result<Batches> {
    let locks_rows = match statement.reads() {
        Reads::Under(under) => under.locks_rows_of(&scan.table),
        Reads::At(_) | Reads::Stale(_) | Reads::Beside(..) => false,
    };
    let enough = is_enough(&scan, path) && !locks_rows;
    // The rows are still checked against all filters, because leased entries are read without locks.
    let open: Vec<_> = scan.filters.iter().filter(|it| !path.guarantees(it)).cloned().collect();
    let column = |position: usize| {
        let id = scan.table.columns[position].id;
        path.index.columns.iter().position(|column| column.id == id)
    };
    let partial = if enough { None } else { scan.partial.take() };
    let wanted = if enough { &scan.projection } else { &scan.table.primary_key };
    let filters: Vec<_> = open.iter().filter(|filter| path.has_columns(filter)).cloned().collect();
    let entries = Scan {
        table: Arc::clone(&path.index),
        parts: path.parts.clone(),
        projection: wanted.iter().filter_map(|&position| column(position)).collect(),
        limit: scan.limit.filter(|_| filters.len() == open.len()),
        filters,
        partial: scan.partial.clone(),
        reverse: scan.reverse,
    };
    let entries = read(entries, Arc::clone(&tablets), Arc::clone(&statement), Arc::clone(&visits));
    if enough {
        return Ok(entries);
    }
    let codec = codec::row_codec(&scan.table).map_err(|error| external(error.into()))?;
    let lookup = Lookup {
        left: scan.limit.unwrap_or(usize::MAX),
        at_once: AT_ONCE.0,
        keys: Vec::new(),
        scan,
        codec,
        entries,
        tablets,
        statement,
        visits,
    };
    let rows = stream::try_unfold(lookup, |mut lookup| async move {
        Ok(lookup.next().await?.map(|batch| (batch, lookup)))
    });
    match partial {
        None => Ok(rows.boxed()),
        Some(partial) => {
            let groups = partial.of(rows.map_err(read_error).boxed());
            Ok(groups.map_err(|error| external(error.into()))?.map_err(external).boxed())
        }
    }
}

struct Lookup {
    /// Of the table itself.
    scan: Scan,
    codec: RowCodec,
    entries: Batches,
    /// Those of entries whose rows are still to be read, the next one last.
    keys: Vec<Vec<u8>>,
    at_once: usize,
    left: usize,
    tablets: Arc<dyn Tablets>,
    statement: Arc<ScanContext>,
    visits: Visits,
}

impl Lookup {
    async fn next(&mut self) -> Result<Option<RecordBatch>> {
        while self.left > 0 {
            if self.keys.is_empty() {
                let Some(entries) = self.entries.try_next().await? else { return Ok(None) };
                let keys = self.codec.keys_of(entries.columns());
                self.keys = keys.map_err(|error| external(error.into()))?;
                self.keys.reverse();
                continue;
            }
            let keys = self.keys.split_off(self.keys.len().saturating_sub(self.at_once));
            self.at_once = (self.at_once * 4).min(AT_ONCE.1);
            let rows = self.rows(keys.into_iter().rev().collect()).await?;
            if rows.num_rows() > 0 {
                let rows = rows.slice(0, rows.num_rows().min(self.left));
                self.left -= rows.num_rows();
                return Ok(Some(rows));
            }
        }
        Ok(None)
    }

    /// The rows with these keys that pass the filters, in the order of the keys given.
    async fn rows(&mut self, keys: Vec<Vec<u8>>) -> Result<RecordBatch> {
        let mut projection = self.scan.projection.clone();
        let mut key = Vec::new();
        for position in &self.scan.table.primary_key {
            let place = projection.iter().position(|column| column == position);
            key.push(place.unwrap_or(projection.len()));
            if place.is_none() {
                projection.push(*position);
            }
        }
        let schema = codec::projected_schema(&self.scan.table, &projection);
        let mut ranges: Vec<_> = keys.iter().cloned().map(KeyRange::point).collect();
        ranges.sort_by(|one, other| one.start.cmp(&other.start));
        let parts = locate(self.tablets.as_ref(), ranges).await;
        let parts = parts.map_err(|error| external(ReadError::Txn(error)))?;
        let (limit, reverse) = (None, false);
        let scan = Scan { parts, projection, limit, reverse, ..self.scan.clone() };
        let (tablets, statement) = (Arc::clone(&self.tablets), Arc::clone(&self.statement));
        let batches = read(scan, tablets, statement, Arc::clone(&self.visits));
        let batches: Vec<RecordBatch> = batches.try_collect().await?;
        let rows = concat_batches(&schema, &batches)?;
        let columns: Vec<ArrayRef> = key.iter().map(|&at| Arc::clone(rows.column(at))).collect();
        let found = self.codec.keys_of(&columns).map_err(|error| external(error.into()))?;
        let found: BTreeMap<Vec<u8>, u32> = found.into_iter().zip(0..).collect();
        let order: UInt32Array = keys.iter().filter_map(|key| found.get(key).copied()).collect();
        let rows = take_record_batch(&rows, &order)?;
        Ok(rows.project(&(0..self.scan.projection.len()).collect::<Vec<_>>())?)
    }
}
