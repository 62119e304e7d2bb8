//! A table as a DataFusion `TableProvider`.

use std::any::Any;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::catalog::{Session, TableProvider};
use datafusion::common::{Constraint, Constraints, Result};
use datafusion::datasource::source_as_provider;
use datafusion::logical_expr::{
    Expr, TableProviderFilterPushDown, TableSource, TableType, Volatility,
};
use datafusion::physical_plan::ExecutionPlan;
use futures::future::BoxFuture;
use meridian_sql_catalog::{TableInfo, codec};
use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;
use meridian_txn::{SYSTEM_TABLET, TxnError};

use super::access_path::{ReadsAsOf, Ways};
use super::computed_index::ComputedIndex;
use super::operator::{Part, Scan, ScanExec};
use crate::exec::needs_whole_plan;
use crate::tablets::Tablets;
use crate::tablets::fragment::filters::has_shallow_types;
use crate::tree::Tree;

/// A table of the catalog over its tablets.
#[derive(Debug)]
pub(crate) struct TabletTable {
    table: Arc<TableInfo>,
    ways: Ways,
    tablets: Arc<dyn Tablets>,
    schema: SchemaRef,
    constraints: Constraints,
}

impl TabletTable {
    pub(crate) fn new(table: Arc<TableInfo>, ways: Ways, tablets: Arc<dyn Tablets>) -> Self {
        let schema = codec::shown_schema(&table);
        // What is hidden can't be grouped by.
        let hidden = schema.fields().len() < table.columns.len();
        let key = (!hidden).then(|| Constraint::PrimaryKey(table.primary_key.clone()));
        let constraints = Constraints::new_unverified(key.into_iter().collect());
        Self { table, ways, tablets, schema, constraints }
    }

    /// The same with all columns, including a hidden one.
    pub(crate) fn whole(&self) -> Self {
        let schema = codec::schema(&self.table);
        let (table, tablets) = (Arc::clone(&self.table), Arc::clone(&self.tablets));
        let (ways, constraints) = (self.ways.clone(), self.constraints.clone());
        Self { table, ways, tablets, schema, constraints }
    }

    /// The same, where nothing may rest on its key's being unique.
    pub(crate) fn without_key(&self) -> Self {
        let (table, tablets) = (Arc::clone(&self.table), Arc::clone(&self.tablets));
        let (ways, schema) = (self.ways.clone(), Arc::clone(&self.schema));
        Self { table, ways, tablets, schema, constraints: Constraints::default() }
    }

    /// The same as it may have been before: what can't be NULL now could be then, or wasn't there.
    pub(crate) fn then(&self) -> Self {
        let then = |now: &Arc<TableInfo>| {
            let mut then = TableInfo::clone(now);
            for (position, column) in then.columns.iter_mut().enumerate() {
                column.nullable = now.index.is_some() || !now.is_key_column(position);
            }
            Arc::new(then)
        };
        let indexes = self.ways.indexes.iter().map(then).collect();
        let ways = Ways { indexes, computed: Arc::new(Vec::new().into()), ..self.ways.clone() };
        Self::new(then(&self.table), ways, Arc::clone(&self.tablets))
    }

    /// Lets its scans use partial indexes and those on expressions. `bind` runs at most once.
    pub(crate) fn bind_computed_indexes(&self, bind: impl FnOnce() -> Vec<ComputedIndex>) {
        self.ways.computed.get_or_init(bind);
    }

    pub(crate) fn table(&self) -> &Arc<TableInfo> {
        &self.table
    }
}

/// The table behind a source, if tablets hold it.
pub(crate) fn tablet_provider(source: &Arc<dyn TableSource>) -> Option<Arc<TabletTable>> {
    let provider: Arc<dyn Any + Send + Sync> = source_as_provider(source).ok()?;
    provider.downcast().ok()
}

/// Assigns ranges to the tablets that hold them.
pub(crate) async fn locate(
    tablets: &dyn Tablets,
    ranges: Vec<KeyRange>,
) -> Result<Vec<Part>, TxnError> {
    let (Some(first), Some(last)) = (ranges.first(), ranges.last()) else {
        return Ok(Vec::new());
    };
    let hull = KeyRange { start: first.start.clone(), end: last.end.clone() };
    let mut parts = Vec::new();
    for tablet in tablets.tablets(&hull).await? {
        let inside: Vec<KeyRange> = ranges
            .iter()
            .map(|range| range.intersect(&tablet.range))
            .filter(|range| !range.is_empty())
            .collect();
        if !inside.is_empty() {
            parts.push(Part { tablet, ranges: inside });
        }
    }
    if parts.is_empty() {
        // The directory lists no tablet: the table is gone. Any id serves to say so.
        return Err(TxnError::NoSuchTablet { tablet: SYSTEM_TABLET });
    }
    Ok(parts)
}

impl TableProvider for TabletTable {
    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn constraints(&self) -> Option<&Constraints> {
        Some(&self.constraints)
    }

    fn table_type(&self) -> TableType {
        TableType::Base
    }

    fn scan<'s: 'f, 'a: 'f, 'b: 'f, 'c: 'f, 'f>(
        &'s self,
        state: &'a dyn Session,
        projection: Option<&'b [usize]>,
        filters: &'c [Expr],
        limit: Option<usize>,
    ) -> BoxFuture<'f, Result<Arc<dyn ExecutionPlan>>> {
        let past = state.config().get_extension::<ReadsAsOf>().map(|past| past.0);
        self.plan(projection, filters, limit, past)
    }

    /// A leader evaluates any expression over the columns of one row.
    fn supports_filters_pushdown(
        &self,
        filters: &[&Expr],
    ) -> Result<Vec<TableProviderFilterPushDown>> {
        Ok(filters
            .iter()
            .map(|filter| {
                if self.runs_at_leader(filter) {
                    TableProviderFilterPushDown::Exact
                } else {
                    TableProviderFilterPushDown::Unsupported
                }
            })
            .collect())
    }
}

impl TabletTable {
    fn plan<'a>(
        &'a self,
        projection: Option<&'a [usize]>,
        filters: &'a [Expr],
        limit: Option<usize>,
        past: Option<Timestamp>,
    ) -> BoxFuture<'a, Result<Arc<dyn ExecutionPlan>>> {
        Box::pin(async move {
            let scan: Arc<dyn ExecutionPlan> =
                Arc::new(self.read(projection, filters, limit, past).await?);
            Ok(scan)
        })
    }

    /// The scan that a statement reads the table with, which may read as of `past`.
    pub(crate) async fn read(
        &self,
        projection: Option<&[usize]>,
        filters: &[Expr],
        limit: Option<usize>,
        past: Option<Timestamp>,
    ) -> Result<ScanExec> {
        let all = || (0..self.schema.fields().len()).collect();
        let scan = Scan {
            table: Arc::clone(&self.table),
            parts: Vec::new(),
            projection: projection.map_or_else(all, <[usize]>::to_vec),
            filters: filters.to_vec(),
            partial: None,
            limit,
            reverse: false,
        };
        ScanExec::find(scan, &[], &self.ways, Arc::clone(&self.tablets), past).await
    }

    /// Whether a leader can evaluate the filter: no subqueries, and only functions that every node
    /// has (some are bound to a session).
    fn runs_at_leader(&self, filter: &Expr) -> bool {
        let foreign = filter.any_node(|expr| {
            Ok(match expr {
                Expr::ScalarFunction(call) => {
                    let known = self.ways.functions.scalar_functions().get(call.func.name());
                    // What is left of those that depend on the session's settings can't go there.
                    known.is_none_or(|known| known != &call.func)
                        || call.func.signature().volatility != Volatility::Immutable
                }
                other => needs_whole_plan(other),
            })
        });
        !filter.is_volatile() && matches!(foreign, Ok(false)) && has_shallow_types(filter)
    }
}
