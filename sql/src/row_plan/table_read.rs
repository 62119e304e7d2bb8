//! The scan of a row plan.
//!
//! If the conditions are equalities on the whole primary key, an execution only encodes that key.
//! Otherwise it chooses the ranges and the index as DataFusion's scan does.

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::{DFSchema, DFSchemaRef, Result};
use datafusion::logical_expr::expr_rewriter::unnormalize_cols;
use datafusion::logical_expr::simplify::SimplifyContext;
use datafusion::logical_expr::{Expr, LogicalPlan, TableScan};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::sort_pushdown::SortOrderPushdownResult;
use meridian_storage::KeyRange;

use super::Located;
use super::key::{WholeKey, equalities};
use super::sort::Sort;
use crate::exec::scan::operator::{Scan, external};
use crate::exec::scan::provider::locate;
use crate::exec::scan::{ScanExec, TabletTable, tablet_provider};
use crate::expr::Inputs;
use crate::plan::Scope;
use crate::plan::optimizer::simplify::{input_schema, simplify};
use crate::plan::placeholders::with_inputs;
use crate::plan::template::is_simplified;
use crate::tablets::{ReadError, Tablets};

/// A scan whose conditions have placeholders.
#[derive(Debug)]
pub(super) struct TableRead {
    pub(super) provider: Arc<TabletTable>,
    pub(super) projection: Vec<usize>,
    pub(super) filters: Vec<Expr>,
    /// The columns that the filters can name.
    schema: DFSchemaRef,
    /// DataFusion's options. Sessions that share the plan have the same, but build them only on demand.
    options: Arc<ConfigOptions>,
    fetch: Option<usize>,
    key: Option<WholeKey>,
    /// The order that the rows must come in.
    pub(super) order: Option<Sort>,
}

pub(super) fn projection_of(scan: &TableScan) -> Vec<usize> {
    scan.projection.clone().unwrap_or_else(|| (0..scan.source.schema().fields().len()).collect())
}

impl TableRead {
    /// Lowers a scan of a stored table, with or without a sort above it.
    pub(super) fn new(scope: &Scope, plan: &LogicalPlan) -> Option<Self> {
        match plan {
            LogicalPlan::SubqueryAlias(alias) => Self::new(scope, &alias.input),
            LogicalPlan::TableScan(scan) => {
                let (provider, schema) =
                    (tablet_provider(&scan.source)?, input_schema(plan).ok()?.into());
                // The provider does not know what the query calls its table.
                let (table, filters) =
                    (provider.table(), unnormalize_cols(scan.filters.iter().cloned()));
                let pairs = equalities(&filters)
                    .collect::<Option<Vec<_>>>()
                    .filter(|it| it.len() == table.primary_key.len());
                let key = pairs.and_then(|pairs| WholeKey::new(table, &pairs, &DFSchema::empty()));
                Some(Self {
                    provider,
                    projection: projection_of(scan),
                    filters,
                    schema,
                    options: Arc::clone(scope.session.config_options()),
                    fetch: scan.fetch,
                    key,
                    order: None,
                })
            }
            LogicalPlan::Sort(sort)
                if sort.expr.iter().all(|by| by.expr.try_as_col().is_some()) =>
            {
                let read = Self::new(scope, &sort.input).filter(|read| read.order.is_none())?;
                Some(Self { order: Some(Sort::new(scope, sort)?), ..read })
            }
            _ => None,
        }
    }

    pub(super) fn limit(&self) -> Option<usize> {
        self.fetch.into_iter().chain(self.order.as_ref().and_then(|it| it.fetch)).min()
    }

    pub(super) fn is_one_row(&self) -> bool {
        self.key.is_some()
    }

    /// The primary key that its conditions name.
    pub(super) fn key(&self, inputs: &Inputs) -> Option<Vec<u8>> {
        self.key.as_ref()?.encode(&[], inputs)
    }

    /// Whether it has a condition or a limit.
    pub(super) fn is_restricted(&self) -> bool {
        !self.filters.is_empty() || self.limit().is_some()
    }

    /// The scan of some keys, which are in ascending order.
    pub(super) async fn of_keys(
        &self,
        tablets: &dyn Tablets,
        keys: Vec<KeyRange>,
        filters: Vec<Expr>,
    ) -> Result<Scan> {
        let parts = locate(tablets, keys).await.map_err(|error| external(ReadError::Txn(error)))?;
        let (table, projection) = (Arc::clone(self.provider.table()), self.projection.clone());
        Ok(Scan {
            table,
            parts,
            projection,
            filters,
            partial: None,
            limit: self.limit(),
            reverse: false,
        })
    }

    /// Finds the tablets to read. Returns `None` if DataFusion would find the first rows by an index.
    pub(super) async fn locate(&self, scope: &Scope, inputs: &Inputs) -> Result<Option<Located>> {
        if let Some((key, whole)) = self.key(inputs).zip(self.key.as_ref()) {
            let scan = self.of_keys(
                scope.resources.tablets.as_ref(),
                vec![KeyRange::point(key)],
                Vec::new(),
            );
            return Ok(Some(Located::Key(scan.await?, whole.codec.clone())));
        }
        let filters = self.filters_for(inputs)?;
        let scan =
            Box::pin(self.provider.read(Some(&self.projection), &filters, self.fetch, scope.past))
                .await?;
        let Some(Sort { order, fetch }) = &self.order else {
            return Ok(Some(Located::Ranges(Box::new(scan))));
        };
        let SortOrderPushdownResult::Exact { inner } = scan.try_pushdown_sort(order)? else {
            let by_index =
                fetch.map(|rows| scan.first_by_index(order, rows)).transpose()?.flatten();
            return Ok(by_index.is_none().then(|| Located::Unordered(Box::new(scan))));
        };
        let ordered = if fetch.is_some() { inner.with_fetch(*fetch) } else { Some(inner) };
        let ordered = ordered.and_then(|plan| plan.downcast_ref::<ScanExec>().cloned());
        Ok(ordered.map(|scan| Located::Ranges(Box::new(scan))))
    }

    /// The conditions of one execution.
    pub(super) fn filters_for(&self, inputs: &Inputs) -> Result<Vec<Expr>> {
        let instantiate = |filter: &Expr| {
            let filter = with_inputs(filter.clone(), inputs)?;
            if is_simplified(&filter) {
                return Ok(filter);
            }
            let context = SimplifyContext::builder()
                .with_schema(Arc::clone(&self.schema))
                .with_config_options(Arc::clone(&self.options))
                .build();
            Ok(simplify(filter, &context)?.data)
        };
        self.filters.iter().map(instantiate).collect()
    }
}
