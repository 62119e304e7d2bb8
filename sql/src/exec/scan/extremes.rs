//! Reads only the first or last row of each group, for `min` and `max` of a key's column.
//!
//! That needs a key in which the filters fix all columns in front of the aggregated one, the
//! grouping columns among them. Each key range then lies in one group, in the order of that column.

use std::sync::Arc;

use datafusion::common::{Column, Result};
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::{PhysicalExpr, expressions};
use datafusion::physical_plan::aggregates::AggregateExec;
use futures::stream::{self, StreamExt, TryStreamExt};
use meridian_sql_catalog::TableInfo;
use meridian_sql_types::PgType;
use meridian_storage::{KeyRange, Order};

use super::access_path::{Path, Paths};
use super::context::ScanContext;
use super::index_scan;
use super::operator::{Batches, Part, Scan, Visits, external, read};
use super::provider::locate;
use super::ranges::separate;
use crate::error_mapping::ReadError;
use crate::tablets::Tablets;
use crate::tablets::fragment::partial_aggregate::read_error;

/// Each range costs a request, so there must be few of them, with at least this many rows each.
const MAX_RANGES: usize = 256;
const MIN_ROWS: usize = 8;
/// How many ranges are read at once.
const AT_ONCE: usize = 16;

/// An aggregate that needs only the least or the greatest values of one column.
#[derive(Clone, Debug)]
pub(super) struct Extremes {
    /// The id of that column, and those of the grouping columns.
    column: u32,
    groups: Vec<u32>,
    /// Whether the greatest value is wanted, for each end that is.
    ends: Vec<bool>,
}

/// The ranges whose first rows are read, each with whether it is read backward.
#[derive(Clone, Debug)]
pub(super) struct Probes {
    pub(super) path: Option<Path>,
    pub(super) ranges: Vec<(KeyRange, bool)>,
    not_null: Option<Expr>,
}

impl Extremes {
    /// Recognizes such an aggregate of a scan's rows.
    pub(super) fn of(aggregate: &AggregateExec, scan: &Scan) -> Option<Self> {
        use PgType::{Date, Int2, Int4, Int8, Text, Timestamp, Timestamptz, Varchar};
        let column = |expr: &Arc<dyn PhysicalExpr>| {
            let place = expr.downcast_ref::<expressions::Column>()?.index();
            Some(&scan.table.columns[scan.projection[place]])
        };
        let (functions, groups) = (aggregate.aggr_expr(), aggregate.group_expr());
        let own = column(functions.first()?.expressions().first()?)?;
        let mut ends = Vec::new();
        for function in functions {
            let name = function.fun().name();
            if !matches!(name, "min" | "max")
                || column(function.expressions().first()?)?.id != own.id
            {
                return None;
            }
            ends.push(name == "max");
        }
        let is_ordered = matches!(
            own.pg_type,
            Int2 | Int4 | Int8 | Text | Varchar(_) | Date | Timestamp | Timestamptz
        );
        if !is_ordered || !groups.is_single() || aggregate.filter_expr().iter().any(Option::is_some)
        {
            return None;
        }
        let groups =
            groups.input_exprs().iter().map(|it| Some(column(it)?.id)).collect::<Option<_>>()?;
        Some(Self { column: own.id, groups, ends })
    }

    /// How to find them, given what else is `known` of the rows.
    pub(super) fn probes(&self, scan: &Scan, paths: &Paths, known: &[Expr]) -> Option<Probes> {
        let column = &scan.table.columns[scan.table.positions_of(&[self.column]).next()?];
        let not_null = column
            .nullable
            .then(|| Expr::Column(Column::new_unqualified(&column.name)).is_not_null());
        let filters: Vec<Expr> =
            scan.filters.iter().chain(known).chain(&not_null).cloned().collect();
        let decides =
            |path: &&Path| paths.best.is_none() && scan.filters.iter().all(|it| path.decides(it));
        let mut candidates =
            std::iter::once(paths.best.as_ref()).chain(paths.all.iter().filter(decides).map(Some));
        candidates.find_map(|path| {
            let ranges =
                self.ranges(path.map_or(&scan.table, |path| &path.index), &filters, paths.rows)?;
            Some(Probes { path: path.cloned(), ranges, not_null: not_null.clone() })
        })
    }

    fn ranges(
        &self,
        key: &TableInfo,
        filters: &[Expr],
        rows: usize,
    ) -> Option<Vec<(KeyRange, bool)>> {
        let place = key.key_columns().position(|column| column.id == self.column)?;
        let is_in_front = |id: &u32| key.key_columns().take(place).any(|column| column.id == *id);
        let found = separate(key, filters);
        let count = found.ranges.len();
        let is_cheaper = count == 1 || count <= MAX_RANGES && rows >= count * MIN_ROWS;
        if !(is_cheaper && found.told >= 2 * place && self.groups.iter().all(is_in_front)) {
            return None;
        }
        let descends = key.key_order(place) == Order::Desc;
        let both = |range: &KeyRange| {
            self.ends.iter().map(|is_max| (range.clone(), *is_max != descends)).collect::<Vec<_>>()
        };
        Some(found.ranges.iter().flat_map(both).collect())
    }
}

impl Probes {
    /// The partial aggregate of the rows that are found.
    pub(super) fn read(
        &self,
        mut scan: Scan,
        tablets: Arc<dyn Tablets>,
        statement: Arc<ScanContext>,
        visits: Visits,
    ) -> Result<Batches> {
        let (partial, path) = (scan.partial.take(), self.path.clone());
        scan.filters.extend(self.not_null.clone());
        let first = move |(range, reverse): (KeyRange, bool)| {
            let (scan, path) = (Scan { limit: Some(1), reverse, ..scan.clone() }, path.clone());
            let (tablets, statement, visits) =
                (Arc::clone(&tablets), Arc::clone(&statement), Arc::clone(&visits));
            async move {
                // The statement may leave its timestamp to the one leader that it was planned for.
                // Opening that part notices a split, and then fixes the timestamp.
                let parts = match path.as_ref().map_or(&scan.parts, |path| &path.parts).as_slice() {
                    [Part { tablet, .. }] if range.without(&tablet.range).is_empty() => {
                        Ok(vec![Part { tablet: tablet.clone(), ranges: vec![range] }])
                    }
                    _ => locate(tablets.as_ref(), vec![range]).await,
                };
                let parts = parts.map_err(|error| external(ReadError::Txn(error)))?;
                let rows = match path {
                    None => read(Scan { parts, ..scan }, tablets, statement, visits),
                    Some(path) => index_scan::read_by(
                        scan,
                        &Path { parts, ..path },
                        tablets,
                        statement,
                        visits,
                    )?,
                };
                rows.try_collect::<Vec<_>>().await.map(|batches| stream::iter(batches).map(Ok))
            }
        };
        let rows: Batches =
            stream::iter(self.ranges.clone()).map(first).buffered(AT_ONCE).try_flatten().boxed();
        let Some(partial) = partial else { return Ok(rows) };
        let groups = partial.of(rows.map_err(read_error).boxed());
        Ok(groups.map_err(|error| external(error.into()))?.map_err(external).boxed())
    }
}
