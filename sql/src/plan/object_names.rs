//! Prints values of `regclass` and the other object id types as names.
//!
//! Such a value is a number while a query runs. It becomes a name where it is cast to a string or
//! printed by a function, and in the query's result, whose column keeps the type.

use std::sync::Arc;

use datafusion::arrow::array::ListArray;
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::cast::as_list_array;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlan, Projection, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use meridian_sql_types::PgType;

use super::Scope;
use crate::tree::{PlanTree, Tree};

fn may_have_ids(field: &Field) -> bool {
    match field.data_type() {
        DataType::List(element) => *element.data_type() == DataType::UInt32,
        own => *own == DataType::UInt32,
    }
}

/// The name of an expression's value and its type, if it is such an object id or an array of them.
fn name_of(scope: &Scope, expr: &Expr, schema: &DFSchema) -> Option<(Expr, PgType)> {
    let (_, field) = expr.to_field(schema).ok().filter(|(_, field)| may_have_ids(field))?;
    let own = PgType::of_field(&field);
    let output = Arc::clone(
        scope.session.scalar_functions().get(&format!("{}out", own.base().plain().typname()))?,
    );
    let output = if own.is_array() {
        Arc::new(ScalarUDF::from(ElementNames(output, Signature::any(1, Volatility::Stable))))
    } else {
        output
    };
    Some((Expr::ScalarFunction(ScalarFunction::new_udf(output, vec![expr.clone()])), own))
}

/// Applies an output function to the elements of arrays.
#[derive(Debug, PartialEq, Eq, Hash)]
struct ElementNames(Arc<ScalarUDF>, Signature);

impl ScalarUDFImpl for ElementNames {
    fn name(&self) -> &'static str {
        "element_names"
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(DataType::new_list(DataType::Utf8, true))
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let (element, offsets, ids, nulls) =
            as_list_array(&call.args[0].to_array(call.number_rows)?)?.clone().into_parts();
        let (number_rows, text) =
            (ids.len(), Arc::new(Field::new_list_field(DataType::Utf8, true)));
        let names = self.0.invoke_with_args(ScalarFunctionArgs {
            args: vec![ids.into()],
            arg_fields: vec![element],
            number_rows,
            return_field: Arc::clone(&text),
            ..call
        })?;
        Ok(ColumnarValue::Array(Arc::new(ListArray::try_new(
            text,
            offsets,
            names.into_array(number_rows)?,
            nulls,
        )?)))
    }
}

/// Whether an expression uses the text of its operands.
fn prints(expr: &Expr) -> bool {
    match expr {
        Expr::Cast(cast) => *cast.field.data_type() == DataType::Utf8,
        Expr::ScalarFunction(call) => {
            call.name().contains("json")
                || matches!(
                    call.name(),
                    "array_to_string"
                        | "concat"
                        | "concat_ws"
                        | "format"
                        | "quote_literal"
                        | "quote_nullable"
                        | "textanycat"
                )
        }
        _ => false,
    }
}

/// Rewrites the casts to strings, and the arguments of functions that print them.
pub(super) fn in_casts(scope: &Scope, plan: LogicalPlan) -> Result<LogicalPlan> {
    let rewritten = plan.rewrite_all_up(|node| {
        if !node
            .expressions()
            .iter()
            .any(|expr| expr.any_node(|expr| Ok(prints(expr))).unwrap_or_default())
        {
            return Ok(Transformed::no(node));
        }
        let (schema, names) = (merge_schema(&node.inputs()), NamePreserver::new(&node));
        node.rewrite_expressions(|expr| {
            let name = names.save(&expr);
            let replace = |it: Expr| {
                Ok(name_of(scope, &it, &schema)
                    .map_or(Transformed::no(it), |(name, _)| Transformed::yes(name)))
            };
            let named = expr.rewrite_up(|expr| {
                if prints(&expr) {
                    expr.rewrite_children(replace)
                } else {
                    Ok(Transformed::no(expr))
                }
            })?;
            Ok(if named.transformed { named.update_data(|expr| name.restore(expr)) } else { named })
        })
    });
    Ok(rewritten?.data)
}

/// Rewrites the columns of the result.
pub(super) fn in_result(scope: &Scope, plan: LogicalPlan) -> Result<LogicalPlan> {
    let schema = plan.schema();
    if !schema.fields().iter().any(|field| may_have_ids(field)) {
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
