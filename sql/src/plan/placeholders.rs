//! Lowers expressions whose placeholders stand for [inputs](Input): parameters and clock functions.

use std::borrow::Cow;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::datatypes::{Field, Schema};
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{Column, DFSchema, Result, ScalarValue, internal_datafusion_err};
use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{Expr, LogicalPlan, ScalarUDF};
use meridian_sql_functions::clock;
use meridian_sql_parser::parameters::position;
use meridian_sql_types::PgType;
use meridian_sql_types::error::external;

use super::Scope;
use crate::exec::needs_whole_plan;
use crate::expr::{Input, Inputs, Lowered};
use crate::tree::{PlanTree, Tree};

/// The start of the names of placeholders that stand for clock functions; the type follows.
const CLOCK: &str = "$clock ";

pub(crate) fn input_of(Placeholder { id, .. }: &Placeholder) -> Result<Input> {
    match id.strip_prefix(CLOCK) {
        Some(name) => PgType::from_text(name).map(Input::Clock).map_err(external),
        None => position(id)
            .map(Input::Parameter)
            .ok_or_else(|| internal_datafusion_err!("{id} is no parameter")),
    }
}

/// Replaces the placeholders of an expression by constants.
pub(crate) fn with_inputs(expr: Expr, inputs: &Inputs) -> Result<Expr> {
    let replaced = expr.rewrite_up(|expr| {
        let Expr::Placeholder(placeholder) = &expr else { return Ok(Transformed::no(expr)) };
        let value = inputs.get(input_of(placeholder)?)?;
        // A text that stands for a `jsonb` or a `char(n)` must stay one.
        let is_text = matches!(value, ScalarValue::Utf8(_) | ScalarValue::List(_));
        let field =
            placeholder.field.as_deref().filter(|field| is_text && !field.metadata().is_empty());
        Ok(Transformed::yes(Expr::Literal(value, field.map(FieldMetadata::from))))
    })?;
    Ok(replaced.data)
}

/// Replaces the call of a clock function by a placeholder, which the optimizer leaves alone.
pub(super) fn with_clock_placeholder(expr: Expr) -> Transformed<Expr> {
    let Expr::ScalarFunction(call) = &expr else { return Transformed::no(expr) };
    let Some(as_type) = clock::result_type(&call.func) else { return Transformed::no(expr) };
    let field = Some(Arc::new(Field::new("", as_type.arrow_type(), false)));
    Transformed::yes(Expr::Placeholder(Placeholder { id: format!("{CLOCK}{as_type}"), field }))
}

/// The same for all such calls of a plan.
pub(crate) fn with_clock_placeholders(plan: LogicalPlan) -> Result<LogicalPlan> {
    let replace = |expr| Ok(with_clock_placeholder(expr));
    let replaced = plan.rewrite_up(|node| {
        let names = NamePreserver::new(&node);
        node.rewrite_expressions(|expr| {
            let name = names.save(&expr);
            Ok(expr.rewrite_up(replace)?.update_data(|expr| name.restore(expr)))
        })
    })?;
    Ok(replaced.data)
}

impl Scope {
    /// The row expression for a simplified expression over the columns of `schema`.
    pub(crate) fn lower(&self, expr: Expr, schema: &DFSchema) -> Result<Lowered> {
        // DataFusion has no physical placeholders, so they become columns.
        let (mut inputs, mut fields) = (Vec::new(), Vec::new());
        let expr = expr.rewrite_up(|expr| {
            let Expr::Placeholder(own @ Placeholder { field: Some(field), .. }) = &expr else {
                return Ok(Transformed::no(expr));
            };
            let name = format!("\u{1}input {}", inputs.len());
            inputs.push(input_of(own)?);
            fields.push(Field::clone(field).with_name(&name));
            Ok(Transformed::yes(Expr::Column(Column::new_unqualified(name))))
        })?;
        let schema = match fields.is_empty() {
            true => Cow::Borrowed(schema),
            false => Cow::Owned(schema.join(&DFSchema::try_from(Schema::new(fields))?)?),
        };
        let lowered = Lowered::new(
            self.physical_expression(&expr.data, &schema)?,
            Arc::clone(schema.inner()),
            inputs,
        )?;
        self.resources.counts().batch_expressions += u64::from(lowered.row.builds_batches());
        Ok(lowered)
    }
}

/// Whether a node reads more than one row, or would treat an input in a column differently from a
/// constant.
pub(crate) fn needs_general_path(expr: &Expr) -> bool {
    static BUILT_IN: LazyLock<Vec<Arc<ScalarUDF>>> =
        LazyLock::new(SessionStateDefaults::default_scalar_functions);
    let has = |expr: &Expr, is: fn(&Expr) -> bool| expr.any_node(|it| Ok(is(it))).unwrap_or(true);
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
