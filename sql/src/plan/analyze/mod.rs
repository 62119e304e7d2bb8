//! Type analysis: gives the literals, casts, operators and calls of a new plan PostgreSQL's types
//! and semantics.

pub(crate) mod cast;
pub(crate) mod common_type;
pub(crate) mod comparison;
mod grouping;
pub(super) mod guards;
pub(crate) mod literals;
pub(crate) mod operator_functions;
mod operators;
mod outer_columns;
mod windows;

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    BinaryExpr, Cast, Expr, ExprSchemable, LogicalPlan, Operator, Values, lit,
};
use meridian_sql_functions as functions;
use meridian_sql_functions::aggregates;
use meridian_sql_functions::arithmetic::float;
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SessionFormat, SqlError, SqlState};

use self::literals::type_of;
use self::outer_columns::{OuterColumns, has_lateral};
use super::cte::recursive;
use crate::tree::{PlanTree, Tree};

/// Settles quoted literals and casts everywhere in a fresh plan. Constants are read in a format of their own:
/// a view's are those of when it was made.
pub(crate) fn coerce(
    plan: LogicalPlan,
    constants: &SessionFormat,
    format: &SessionFormat,
) -> Result<LogicalPlan> {
    coerce_plan(plan, &mut OuterColumns::default(), (constants, format))
}

/// Settles a node's inputs, then its subqueries, which may refer to them, and then the node.
fn coerce_plan(
    node: LogicalPlan,
    outer: &mut OuterColumns,
    formats: cast::Formats<'_>,
) -> Result<LogicalPlan> {
    let mut is_lateral = matches!(&node, LogicalPlan::Join(join) if has_lateral(&join.right));
    let depth = outer.depth();
    let node = node.rewrite_children(|input| {
        let input = coerce_plan(input, outer, formats)?;
        if std::mem::take(&mut is_lateral) {
            outer.push(Arc::clone(input.schema()));
        }
        Ok(Transformed::yes(input))
    })?;
    outer.truncate(depth);
    let node = match node.data {
        LogicalPlan::Union(union) => common_type::union(union, formats)?,
        LogicalPlan::Join(join) => common_type::set_operation(join, formats)?,
        LogicalPlan::RecursiveQuery(query) => {
            LogicalPlan::RecursiveQuery(recursive::typed(query, formats)?)
        }
        node => node,
    };
    let schema = Arc::new(merge_schema(&node.inputs()));
    outer.push(Arc::clone(&schema));
    let node =
        node.rewrite_subqueries(|it| coerce_plan(it, outer, formats).map(Transformed::yes))?;
    outer.truncate(depth);
    coerce_node(node.data, &schema, outer, formats)
}

/// Settles the expressions of a node whose inputs have the columns `schema`.
#[inline(never)]
fn coerce_node(
    node: LogicalPlan,
    schema: &DFSchema,
    outer: &OuterColumns,
    formats: cast::Formats<'_>,
) -> Result<LogicalPlan> {
    let names = NamePreserver::new(&node);
    let limits = matches!(node, LogicalPlan::Limit(_));
    let sorts = matches!(node, LogicalPlan::Sort(_));
    let settled = |expr: Expr| {
        let name = names.save(&expr);
        let mut expr = coerce_expression(outer.retyped(expr)?, schema, formats)?;
        if sorts {
            comparison::to_order_key(&mut expr, schema);
        }
        Ok(Transformed::yes(name.restore(expr)))
    };
    let node = node.rewrite_expressions(|expr| match expr {
        Expr::GroupingSet(_) => expr.rewrite_children(settled),
        _ if limits => settled(operators::cast(expr, PgType::Int8)),
        _ => settled(expr),
    })?;
    match node.data {
        LogicalPlan::Values(values) => with_column_precision(values).map(LogicalPlan::Values),
        // An input's types may have changed below.
        node => grouping::merged(node.recompute_schema()?),
    }
}

/// Widens each number in VALUES to the precision of its column, because an Arrow array has only one.
fn with_column_precision(mut values: Values) -> Result<Values> {
    for row in &mut values.values {
        for (value, column) in row.iter_mut().zip(values.schema.fields()) {
            if let DataType::Decimal128(..) = column.data_type() {
                *value = std::mem::take(value).cast_to(column.data_type(), &DFSchema::empty())?;
            }
        }
    }
    Ok(values)
}

/// Settles an expression that stands alone.
pub(crate) fn coerce_expression(
    expr: Expr,
    schema: &DFSchema,
    formats: cast::Formats<'_>,
) -> Result<Expr> {
    let before = |expr| Ok(with_float_constant(expr, schema));
    Ok(expr.transform_down_up(before, |expr| coerce_expr(expr, schema, formats))?.data)
}

/// Reads a `numeric` constant beside a float as the `double precision` that it is converted to. One
/// such as `1e300` has too many digits for a `numeric`.
fn with_float_constant(mut expr: Expr, schema: &DFSchema) -> Transformed<Expr> {
    if let Expr::BinaryExpr(BinaryExpr { left, right, .. }) = &mut expr {
        let convert = |constant: &mut Expr, other: &Expr| {
            if let Expr::Cast(cast) = constant
                && matches!(*cast.expr, Expr::Literal(ScalarValue::Utf8(_), _))
                && PgType::of_field(&cast.field) == PgType::UnboundedNumeric
                && matches!(type_of(other, schema), Some(PgType::Float4 | PgType::Float8))
            {
                cast.field = Arc::new(PgType::Float8.field("", true));
            }
        };
        convert(left, right);
        convert(right, left);
    }
    Transformed::no(expr)
}

fn is_record(expr: &Expr, schema: &DFSchema) -> bool {
    matches!(expr.get_type(schema), Ok(DataType::Struct(_)))
}

fn called(function: &str, argument: Expr) -> Transformed<Expr> {
    Transformed::yes(functions::call(function, vec![argument]).unwrap_or_default())
}

fn coerce_expr(
    expr: Expr,
    schema: &DFSchema,
    (constants, format): cast::Formats<'_>,
) -> Result<Transformed<Expr>> {
    match expr {
        Expr::InList(list) => {
            comparison::in_list(list, schema, (constants, format)).map(Transformed::yes)
        }
        Expr::Between(between) => {
            comparison::between(between, schema, (constants, format)).map(Transformed::yes)
        }
        Expr::IsNull(row) if is_record(&row, schema) => Ok(called("record_is_null", *row)),
        Expr::IsNotNull(row) if is_record(&row, schema) => Ok(called("record_is_not_null", *row)),
        // A pattern sees the blanks of a `char(n)`.
        Expr::Like(mut like) if matches!(type_of(&like.expr, schema), Some(PgType::Char(_))) => {
            *like.expr = functions::call("with_padding", vec![*like.expr]).unwrap_or_default();
            Ok(Transformed::yes(Expr::Like(like)))
        }
        Expr::Cast(Cast { expr: inner, field }) => {
            let target = PgType::of_field(&field);
            if let Expr::Placeholder(Placeholder { id, field: None }) = *inner {
                let field = Arc::new(target.field("", true));
                let typed = Expr::Placeholder(Placeholder { id, field: Some(field) });
                return Ok(Transformed::yes(typed));
            }
            cast::coerce(*inner, (target, field), schema, (constants, format))
        }
        Expr::ScalarFunction(call) if let Some(binary) = operators::on_floats(&call, schema) => {
            let settled = operators::settled(binary, schema, (constants, format))?;
            Ok(Transformed::yes(settled.data))
        }
        Expr::ScalarFunction(call) => {
            let call = functions::coerce_arguments(call, schema, constants)?;
            common_type::call(call, schema, (constants, format))
                .map(|call| Transformed::yes(call.data))
        }
        Expr::Case(case) => common_type::case(case, schema, (constants, format)),
        Expr::BinaryExpr(binary) => operators::settled(binary, schema, (constants, format)),
        Expr::AggregateFunction(mut call) => {
            let params = &mut call.params;
            if params.distinct && !params.order_by.iter().all(|by| params.args.contains(&by.expr)) {
                let message = "in an aggregate with DISTINCT, ORDER BY expressions must appear in argument list";
                return Err(external(SqlError::new(SqlState::INVALID_COLUMN_REFERENCE, message)));
            }
            guards::filter_arguments(&mut params.args, params.filter.as_deref(), schema);
            for by in &mut params.order_by {
                let key = std::slice::from_mut(&mut by.expr);
                guards::filter_arguments(key, params.filter.as_deref(), schema);
            }
            aggregates::coerce_arguments(&call.func, &mut params.args, schema)?;
            if params.distinct && call.func.name() == "count" {
                params.args.iter_mut().for_each(|argument| comparison::to_key(argument, schema));
            }
            comparison::to_sort_keys(&mut params.order_by, schema);
            if !params.order_by.is_empty() {
                aggregates::for_order_by(&mut call.func);
            }
            Ok(Transformed::yes(Expr::AggregateFunction(call)))
        }
        Expr::WindowFunction(mut call) => {
            windows::coerce(&mut call, schema, (constants, format))?;
            Ok(Transformed::yes(Expr::WindowFunction(call)))
        }
        Expr::Negative(inner) => match type_of(&inner, schema) {
            // There is one more integer below zero than above.
            Some(PgType::Int2 | PgType::Int4 | PgType::Int8) => {
                let zero = ScalarValue::new_zero(&inner.get_type(schema)?)?;
                let negative = BinaryExpr::new(Box::new(lit(zero)), Operator::Minus, inner);
                operators::settled(negative, schema, (constants, format))
                    .map(|e| Transformed::yes(e.data))
            }
            own => Ok(match own.and_then(|own| float::negated(&inner, own)) {
                Some(negated) => Transformed::yes(negated),
                None => Transformed::no(Expr::Negative(inner)),
            }),
        },
        other => Ok(Transformed::no(other)),
    }
}
