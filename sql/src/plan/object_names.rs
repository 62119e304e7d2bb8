//! Prints values of `regclass` and the other object id types as names.
//!
//! Such a value is a number while a query runs. It becomes a name where it is cast to a string, and in
//! the query's result, whose column keeps the type.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{Expr, ExprSchemable, LogicalPlan, Projection};
use meridian_sql_types::PgType;

use super::Scope;

/// The name of an expression's value and its type, if it is such an object id.
fn name_of(scope: &Scope, expr: &Expr, schema: &DFSchema) -> Option<(Expr, PgType)> {
    let (_, field) =
        expr.to_field(schema).ok().filter(|(_, field)| *field.data_type() == DataType::UInt32)?;
    let own = PgType::of_field(&field);
    let output = scope.session.scalar_functions().get(&format!("{}out", own.typname()))?;
    Some((
        Expr::ScalarFunction(ScalarFunction::new_udf(Arc::clone(output), vec![expr.clone()])),
        own,
    ))
}

/// Rewrites the casts to strings.
pub(super) fn in_casts(scope: &Scope, plan: LogicalPlan) -> Result<LogicalPlan> {
    let to_string =
        |expr: &Expr| matches!(expr, Expr::Cast(cast) if *cast.field.data_type() == DataType::Utf8);
    let rewritten = plan.transform_up_with_subqueries(|node| {
        if !node
            .expressions()
            .iter()
            .any(|expr| expr.exists(|expr| Ok(to_string(expr))).unwrap_or_default())
        {
            return Ok(Transformed::no(node));
        }
        let (schema, names) = (merge_schema(&node.inputs()), NamePreserver::new(&node));
        node.map_expressions(|expr| {
            let name = names.save(&expr);
            let named = expr.transform_up(|expr| match &expr {
                Expr::Cast(cast) if to_string(&expr) => Ok(name_of(scope, &cast.expr, &schema)
                    .map_or(Transformed::no(expr), |(name, _)| Transformed::yes(name))),
                _ => Ok(Transformed::no(expr)),
            })?;
            Ok(if named.transformed { named.update_data(|expr| name.restore(expr)) } else { named })
        })
    });
    Ok(rewritten?.data)
}

/// Rewrites the columns of the result.
pub(super) fn in_result(scope: &Scope, plan: LogicalPlan) -> Result<LogicalPlan> {
    let schema = plan.schema();
    if schema.fields().iter().all(|field| *field.data_type() != DataType::UInt32) {
        return Ok(plan);
    }
    let columns = schema.columns().into_iter().map(|column| {
        let own = Expr::Column(column.clone());
        name_of(scope, &own, schema).map_or(own, |(name, pg_type)| {
            name.alias_qualified_with_metadata(
                column.relation,
                column.name,
                Some(FieldMetadata::from(&pg_type.field("", true))),
            )
        })
    });
    Projection::try_new(columns.collect(), Arc::new(plan)).map(LogicalPlan::Projection)
}
