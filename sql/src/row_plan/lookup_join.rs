//! Joins rows with those of a table whose primary key they determine. Each tablet gets one request
//! for all its keys.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::logical_expr::Expr;
use futures::{StreamExt, TryStreamExt, stream};
use meridian_sql_types::error::external;
use meridian_storage::KeyRange;

use super::key::{WholeKey, equalities};
use super::table_read::TableRead;
use crate::exec::memory::size_of_rows;
use crate::exec::rows::{Rows, rows_of};
use crate::exec::scan::ScanContext;
use crate::exec::scan::operator::{Visits, read};
use crate::exec::scan::ranges::MAX_RANGES;
use crate::expr::{Inputs, Row};
use crate::plan::Scope;
use crate::tablets::Tablets;

#[derive(Debug)]
pub(super) struct LookupJoin {
    /// Reads the columns that the join returns, and then those that only the key needs.
    inner: TableRead,
    width: usize,
    /// Where the key's columns are in the rows of `inner`.
    key_columns: Vec<usize>,
    key: WholeKey,
}

impl LookupJoin {
    /// `on` has pairs of equal expressions: one of the inner table, and one over `outer`.
    pub(super) fn new<'e>(
        mut inner: TableRead,
        on: impl Iterator<Item = (&'e Expr, &'e Expr)>,
        outer: &DFSchema,
    ) -> Option<Self> {
        let (table, width) = (Arc::clone(inner.provider.table()), inner.projection.len());
        let mut pairs: Vec<_> = on.collect();
        pairs.extend(equalities(&inner.filters).flatten());
        // A table with one known row is better read first.
        let key = WholeKey::new(&table, &pairs, outer)
            .filter(|_| inner.limit().is_none() && !inner.is_one_row())?;
        let place = |position: &usize| {
            inner.projection.iter().position(|it| it == position).unwrap_or_else(|| {
                inner.projection.push(*position);
                inner.projection.len() - 1
            })
        };
        let key_columns = table.primary_key.iter().map(place).collect();
        Some(Self { inner, width, key_columns, key })
    }

    /// The outer rows that have a partner, in their order, each followed by the partner's columns.
    pub(super) fn run(
        self: Arc<Self>,
        scope: &Scope,
        outer: Rows,
        inputs: Arc<Inputs>,
        scans: Arc<ScanContext>,
        memory: MemoryReservation,
    ) -> Result<Rows> {
        let (filters, tablets) =
            (self.inner.filters_for(&inputs)?, Arc::clone(&scope.resources.tablets));
        let joined = outer.try_chunks(MAX_RANGES).map_err(|error| error.1).and_then(move |rows| {
            let keyed =
                rows.into_iter().filter_map(|row| Some((self.key.encode(&row, &inputs)?, row)));
            Arc::clone(&self).look_up(
                keyed.collect(),
                filters.clone(),
                Arc::clone(&tablets),
                Arc::clone(&scans),
                memory.new_empty(),
            )
        });
        Ok(joined.try_flatten().boxed())
    }

    async fn look_up(
        self: Arc<Self>,
        outer: Vec<(Vec<u8>, Row)>,
        filters: Vec<Expr>,
        tablets: Arc<dyn Tablets>,
        scans: Arc<ScanContext>,
        memory: MemoryReservation,
    ) -> Result<Rows> {
        memory.try_grow(outer.iter().flat_map(|(_, row)| row).map(ScalarValue::size).sum())?;
        let keys: BTreeSet<_> = outer.iter().map(|(key, _)| key.clone()).collect();
        let keys = keys.into_iter().map(KeyRange::point).collect();
        let scan = self.inner.of_keys(tablets.as_ref(), keys, filters).await?;
        let (mut batches, mut found) =
            (read(scan, tablets, scans, Visits::default()), BTreeMap::new());
        while let Some(batch) = batches.try_next().await? {
            memory.try_grow(size_of_rows(&batch))?;
            let keys = self
                .key
                .codec
                .keys_of(batch.project(&self.key_columns)?.columns())
                .map_err(external)?;
            found.extend(keys.into_iter().zip(rows_of(batch).collect::<Result<Vec<_>>>()?));
        }
        let joined = outer.into_iter().filter_map(move |(key, mut row)| {
            row.extend_from_slice(&found.get(&key)?[..self.width]);
            Some(Ok(row))
        });
        Ok(stream::iter(joined).boxed())
    }
}
