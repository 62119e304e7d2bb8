//! The projections and limits of a compiled statement.
//!
//! A projection gets its [`Inputs`] as additional columns of each batch, so its physical expressions
//! are the same for every execution.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{RecordBatch, RecordBatchOptions, new_null_array};
use datafusion::arrow::datatypes::{Field, Schema, SchemaRef};
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{DFSchema, Result};
use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::{
    self as logical, Expr, FetchType, LogicalPlan, ScalarUDF, SkipType,
};
use datafusion::physical_expr::PhysicalExpr;
use meridian_sql_functions::arithmetic::checked::checked;

use super::inputs::{Input, InputColumns, Inputs};
use crate::exec::needs_whole_plan;
use crate::expr::Routine;
use crate::plan::Scope;

/// One operator above the source of the rows.
#[derive(Debug)]
pub(super) enum Step {
    Project(Projection),
    Limit { skip: usize, fetch: Option<usize> },
}

/// Splits a plan into its steps, the lowest first, and the node below them. Returns `None` if a step
/// cannot be compiled.
pub(super) fn split<'p>(
    scope: &Scope,
    mut plan: &'p LogicalPlan,
) -> Result<Option<(Vec<Step>, &'p LogicalPlan)>> {
    let mut steps = Vec::new();
    loop {
        plan = match plan {
            LogicalPlan::SubqueryAlias(alias) => &alias.input,
            LogicalPlan::Projection(projection) => {
                let Some(compiled) = Projection::new(scope, projection)? else { return Ok(None) };
                steps.push(Step::Project(compiled));
                &projection.input
            }
            LogicalPlan::Limit(limit) => {
                let (SkipType::Literal(skip), FetchType::Literal(fetch)) =
                    (limit.get_skip_type()?, limit.get_fetch_type()?)
                else {
                    return Ok(None);
                };
                steps.push(Step::Limit { skip, fetch });
                &limit.input
            }
            source => {
                steps.reverse();
                return Ok(Some((steps, source)));
            }
        };
    }
}

/// The steps, if none of them is a limit.
pub(super) fn only_projections(steps: Vec<Step>) -> Option<Vec<Projection>> {
    let projection = |step| match step {
        Step::Project(projection) => Some(projection),
        Step::Limit { .. } => None,
    };
    steps.into_iter().map(projection).collect()
}

/// Expressions over the columns of a row and the inputs.
#[derive(Debug)]
pub(super) struct Projection {
    expressions: Vec<Arc<dyn PhysicalExpr>>,
    inputs: Vec<Input>,
    /// The columns of the row, then one for each input.
    extended: SchemaRef,
    output: SchemaRef,
}

impl Projection {
    fn new(scope: &Scope, projection: &logical::Projection) -> Result<Option<Self>> {
        for expr in &projection.expr {
            if expr
                .exists(|expr| Ok(needs_general_path(expr) || Routine::called_by(expr).is_some()))?
            {
                return Ok(None);
            }
        }
        let mut columns = InputColumns::default();
        let logical = projection.expr.iter().map(|expr| columns.replace_in(expr.clone()));
        let logical = logical.collect::<Result<Vec<_>>>()?;
        let InputColumns { inputs, fields } = columns;
        let schema = projection.input.schema().join(&DFSchema::try_from(Schema::new(fields))?)?;
        let mut expressions = Vec::new();
        for (expr, field) in logical.iter().zip(projection.schema.fields()) {
            let physical = checked(scope.physical_expression(expr, &schema)?)?;
            if !physical.data_type(schema.as_arrow())?.equals_datatype(field.data_type()) {
                return Ok(None);
            }
            expressions.push(physical);
        }
        let (extended, output) = (nullable(&schema), nullable(&projection.schema));
        Ok(Some(Self { expressions, inputs, extended, output }))
    }

    pub(super) fn apply(&self, batch: &RecordBatch, inputs: &Inputs<'_>) -> Result<RecordBatch> {
        let rows = batch.num_rows();
        let options =
            RecordBatchOptions::new().with_row_count(Some(rows)).with_match_field_names(false);
        let mut columns = batch.columns().to_vec();
        for (input, field) in self.inputs.iter().zip(&self.extended.fields()[columns.len()..]) {
            columns.push(match inputs.get(*input)? {
                value if value.is_null() => new_null_array(field.data_type(), rows),
                value => value.to_array_of_size(rows)?,
            });
        }
        let row = RecordBatch::try_new_with_options(Arc::clone(&self.extended), columns, &options)?;
        let values = self.expressions.iter().map(|expr| expr.evaluate(&row)?.into_array(rows));
        let values = values.collect::<Result<_>>()?;
        Ok(RecordBatch::try_new_with_options(Arc::clone(&self.output), values, &options)?)
    }
}

fn nullable(schema: &DFSchema) -> SchemaRef {
    let fields = schema.fields().iter().map(|field| Field::clone(field).with_nullable(true));
    Arc::new(Schema::new(fields.collect::<Vec<_>>()))
}

/// Whether a node reads more than one row, or would treat an input in a column differently from a
/// constant.
pub(super) fn needs_general_path(expr: &Expr) -> bool {
    static BUILT_IN: LazyLock<Vec<Arc<ScalarUDF>>> =
        LazyLock::new(SessionStateDefaults::default_scalar_functions);
    let has = |expr: &Expr, is: fn(&Expr) -> bool| expr.exists(|it| Ok(is(it))).unwrap_or(true);
    let has_input = |expr: &Expr| has(expr, |it| matches!(it, Expr::Placeholder(_)));
    match expr {
        _ if needs_whole_plan(expr) => true,
        // DataFusion takes a list for constant if it can compute it without a row, as it can a CASE.
        Expr::InList(list) => {
            let has_case = |item: &Expr| has(item, |it| matches!(it, Expr::Case(_)));
            list.list.iter().any(|item| has_input(item) && has_case(item))
        }
        // Some of DataFusion's functions require constants, or derive their type from them.
        Expr::ScalarFunction(call) => {
            call.args.iter().any(|argument| has_input(argument) && !argument.any_column_refs())
                && BUILT_IN.contains(&call.func)
        }
        _ => false,
    }
}
