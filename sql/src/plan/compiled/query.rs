//! Compiled queries of a table, and of rows in memory.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::Result;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::logical_expr::{LogicalPlan, Sort, SortExpr};
use datafusion::sql::sqlparser::ast;
use futures::{StreamExt, TryStreamExt, future};
use meridian_sql_types::{ColumnDescription, SqlError};

use super::cached;
use super::inputs::{Inputs, with_clock_placeholders};
use super::steps::{self, Projection, Step};
use super::table_read::{Located, TableRead};
use crate::error_mapping::sql_error;
use crate::exec::scan::ScanContext;
use crate::exec::scan::operator::{Batches, limited};
use crate::expr::Routine;
use crate::plan::cache::CachedPlan;
use crate::plan::template::{calls_only_shared_functions, template};
use crate::plan::{Parameters, Scope, result_columns};

/// A query of one table that runs without planning.
#[derive(Debug)]
pub(crate) struct CompiledQuery {
    read: TableRead,
    steps: Vec<Step>,
    pub(crate) columns: Arc<[ColumnDescription]>,
}

impl CompiledQuery {
    /// The compiled form of the query that belongs to a statement's text, if it has one. `query` is
    /// called only when the form is not cached, and gives the query with its own text.
    pub(crate) fn of(
        scope: &Scope,
        (text, parameters): (&Arc<str>, &Parameters),
        query: impl FnOnce() -> Result<(ast::Query, Arc<str>), SqlError>,
    ) -> Option<Arc<Self>> {
        cached(&scope.resources.compiled.queries, scope, (text, parameters), || {
            let (query, text) = query()?;
            let Some(plan) = simple_plan(scope, Some(text), &query, parameters)? else {
                return Ok(None);
            };
            Ok(Self::compile(scope, &plan).unwrap_or_default())
        })
    }

    fn compile(scope: &Scope, plan: &LogicalPlan) -> Result<Option<Self>> {
        let plan = &plan.clone().transform_down(|node| Ok(sort_before_projecting(node)))?.data;
        let Some((steps, source)) = steps::split(scope, plan)? else { return Ok(None) };
        let read = TableRead::new(scope, source)?;
        Ok(read.map(|read| Self { read, steps, columns: result_columns(plan) }))
    }

    /// Finds the tablets to read. Returns `None` if this execution must take the general path.
    pub(crate) async fn locate(
        &self,
        scope: &Scope,
        inputs: &Inputs<'_>,
    ) -> Result<Option<Located>> {
        self.read.locate(scope, inputs).await
    }

    pub(crate) fn run(
        self: &Arc<Self>,
        scope: &Scope,
        (located, inputs): (Located, &Inputs<'_>),
        statement: Arc<ScanContext>,
    ) -> Result<Batches> {
        let mut batches = located.read(&scope.resources.tablets, statement)?;
        for (place, step) in self.steps.iter().enumerate() {
            batches = match *step {
                Step::Project(_) => {
                    let (query, inputs) = (Arc::clone(self), inputs.detached());
                    let project = move |batch: Result<RecordBatch>| match &query.steps[place] {
                        Step::Project(projection) => projection.apply(&batch?, &inputs),
                        Step::Limit { .. } => batch,
                    };
                    batches.map(project).boxed()
                }
                Step::Limit { skip, fetch } => {
                    limited(skipping(batches, skip), fetch.unwrap_or(usize::MAX))
                }
            };
        }
        Ok(batches)
    }
}

/// Moves a sort below a projection that only passes its columns on, so that it meets the scan.
fn sort_before_projecting(plan: LogicalPlan) -> Transformed<LogicalPlan> {
    let LogicalPlan::Sort(sort) = &plan else { return Transformed::no(plan) };
    let LogicalPlan::Projection(projection) = sort.input.as_ref() else {
        return Transformed::no(plan);
    };
    let below = |by: &SortExpr| {
        let place = projection.schema.maybe_index_of_column(by.expr.try_as_col()?)?;
        let source = projection.expr[place].clone().unalias();
        source.try_as_col().is_some().then(|| by.with_expr(source))
    };
    let Some(expr) = sort.expr.iter().map(below).collect() else {
        return Transformed::no(plan);
    };
    let sort = Sort { expr, input: Arc::clone(&projection.input), fetch: sort.fetch };
    let mut projection = projection.clone();
    projection.input = Arc::new(LogicalPlan::Sort(sort));
    Transformed::yes(LogicalPlan::Projection(projection))
}

fn skipping(batches: Batches, mut rows: usize) -> Batches {
    let rest = batches.try_filter_map(move |batch| {
        let skipped = rows.min(batch.num_rows());
        rows -= skipped;
        let left = batch.num_rows() - skipped;
        future::ok((left > 0).then(|| batch.slice(skipped, left)))
    });
    rest.boxed()
}

/// A select list over the rows that a statement writes.
#[derive(Debug)]
pub(crate) struct RowExpressions {
    /// The positions of the columns that are used, and their schema.
    used: (Vec<usize>, SchemaRef),
    projections: Vec<Projection>,
    pub(crate) columns: Arc<[ColumnDescription]>,
}

impl RowExpressions {
    /// The compiled form of the select list that `text` identifies, if it has one. `query` is called
    /// only when the form is not cached. It gives a query of one table in memory, and its scope.
    pub(crate) fn of(
        scope: &Scope,
        (text, parameters): (&Arc<str>, &Parameters),
        query: impl FnOnce() -> Result<(Scope, ast::Query), SqlError>,
    ) -> Option<Arc<Self>> {
        cached(&scope.resources.compiled.row_expressions, scope, (text, parameters), || {
            let (scope, query) = query()?;
            let plan = simple_plan(&scope, None, &query, parameters)?;
            Ok(plan.and_then(|plan| Self::compile(&scope, &plan).unwrap_or_default()))
        })
    }

    fn compile(scope: &Scope, plan: &LogicalPlan) -> Result<Option<Self>> {
        let Some((steps, LogicalPlan::TableScan(scan))) = steps::split(scope, plan)? else {
            return Ok(None);
        };
        let all = || (0..scan.source.schema().fields().len()).collect();
        let positions = scan.projection.clone().unwrap_or_else(all);
        let used = (positions, Arc::clone(scan.projected_schema.inner()));
        let projections = steps::only_projections(steps).filter(|_| scan.filters.is_empty());
        Ok(projections.map(|projections| Self { used, projections, columns: result_columns(plan) }))
    }

    /// Computes the list for batches of rows that have all columns of the table.
    pub(crate) fn apply(
        &self,
        rows: &[Vec<ArrayRef>],
        inputs: &Inputs<'_>,
    ) -> Result<Vec<RecordBatch>> {
        let (positions, schema) = &self.used;
        let compute = |columns: &Vec<ArrayRef>| {
            let options = RecordBatchOptions::new().with_row_count(columns.first().map(Array::len));
            let used = positions.iter().map(|&at| Arc::clone(&columns[at])).collect();
            let batch = RecordBatch::try_new_with_options(Arc::clone(schema), used, &options)?;
            self.projections.iter().try_fold(batch, |batch, step| step.apply(&batch, inputs))
        };
        let has_rows = |columns: &&Vec<ArrayRef>| columns.first().is_some_and(|it| !it.is_empty());
        rows.iter().filter(has_rows).map(compute).collect()
    }
}

/// The optimized plan of a query, if it has only the nodes that can be compiled and every session
/// may use it.
fn simple_plan(
    scope: &Scope,
    text: Option<Arc<str>>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<Option<Arc<LogicalPlan>>, SqlError> {
    let ast::SetExpr::Select(select) = query.body.as_ref() else { return Ok(None) };
    if query.with.is_some() || !matches!(&select.from[..], [from] if from.joins.is_empty()) {
        return Ok(None);
    }
    let CachedPlan { plan, optimized } = template(scope, text, query, &parameters.fields())?;
    let is_other = |node: &LogicalPlan| {
        use LogicalPlan::{Filter, Limit, Projection, Sort, SubqueryAlias, TableScan};
        Ok(!matches!(
            node,
            Filter(_) | Limit(_) | Projection(_) | Sort(_) | SubqueryAlias(_) | TableScan(_)
        ))
    };
    if plan.exists(is_other).unwrap_or(true) || !calls_only_shared_functions(scope, &plan)? {
        return Ok(None);
    }
    if !Routine::all_in(&plan).is_empty() {
        return Ok(None);
    }
    if optimized {
        return Ok(Some(plan));
    }
    let plan = with_clock_placeholders(Arc::unwrap_or_clone(plan)).map_err(|e| sql_error(&e))?;
    Ok(Some(Arc::new(scope.optimize(&plan)?)))
}
