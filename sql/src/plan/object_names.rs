//! Prints values of `regclass` and the other object id types as names.
//!
//! Such a value is a number while a query runs. It becomes a name where it is cast to a string or
//! printed by a function, and in the query's result, whose column keeps the type.

use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, ListArray, StructArray, new_empty_array};
use datafusion::arrow::datatypes::{DataType, Field};
use datafusion::common::cast::{as_list_array, as_struct_array};
use datafusion::common::config::ConfigOptions;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlan, Projection, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use meridian_sql_types::{PgType, SqlError};

use super::Scope;
use super::analyze::cast;
use crate::error_mapping::sql_error;
use crate::tree::{PlanTree, Tree};

fn may_have_ids(field: &Field) -> bool {
    match field.data_type() {
        DataType::List(element) => may_have_ids(element),
        DataType::Struct(fields) => fields.iter().any(|it| may_have_ids(it)),
        own => *own == DataType::UInt32,
    }
}

/// An expression with names in place of its object ids, and its type; `None` if it has none.
fn name_of(scope: &Scope, expr: &Expr, schema: &DFSchema) -> Option<(Expr, PgType)> {
    let (_, field) = expr.to_field(schema).ok().filter(|(_, field)| may_have_ids(field))?;
    let own = PgType::of_field(&field);
    let output = match Output::of(scope, own, field.data_type())? {
        Output::Function(function) => function,
        nested => {
            Arc::new(ScalarUDF::from(NestedNames(nested, Signature::any(1, Volatility::Stable))))
        }
    };
    Some((Expr::ScalarFunction(ScalarFunction::new_udf(output, vec![expr.clone()])), own))
}

/// Prepares a single value for its assignment to a type, which may need its name or its id.
pub(crate) fn for_assignment(
    scope: &Scope,
    value: ScalarValue,
    from: PgType,
    to: PgType,
) -> Result<(ScalarValue, PgType), SqlError> {
    let has_names = |it: PgType| it.is_oid() && it != PgType::Oid;
    let (of, suffix, returns) = match value {
        ScalarValue::UInt32(Some(_)) if has_names(from) && to.is_string() => {
            (from, "out", PgType::Text)
        }
        // The result of a query has the name.
        ScalarValue::Utf8(Some(_)) if has_names(from) && !to.is_string() => (from, "in", from),
        ScalarValue::Utf8(Some(_)) if has_names(to) => (to, "in", to),
        _ => return Ok((value, from)),
    };
    let Some(function) = scope.session.scalar_functions().get(&format!("{}{suffix}", of.typname()))
    else {
        return Ok((value, from));
    };
    let result = value.to_array().and_then(|it| invoke(function, it, returns, &Arc::default()));
    Ok((
        result
            .and_then(|it| ScalarValue::try_from_array(&it, 0))
            .map_err(|error| sql_error(&error))?,
        returns,
    ))
}

/// Applies an input or output function.
fn invoke(
    function: &ScalarUDF,
    values: ArrayRef,
    returns: PgType,
    options: &Arc<ConfigOptions>,
) -> Result<ArrayRef> {
    let number_rows = values.len();
    let call = ScalarFunctionArgs {
        arg_fields: vec![Arc::new(Field::new("value", values.data_type().clone(), true))],
        args: vec![values.into()],
        number_rows,
        return_field: Arc::new(returns.field("result", true)),
        config_options: Arc::clone(options),
    };
    function.invoke_with_args(call)?.into_array(number_rows)
}

/// Where a value has object ids, and their output functions.
#[derive(Debug, PartialEq, Eq, Hash)]
enum Output {
    Function(Arc<ScalarUDF>),
    Elements(Box<Self>),
    Fields(Vec<Option<Self>>),
}

impl Output {
    fn of(scope: &Scope, own: PgType, data_type: &DataType) -> Option<Self> {
        match data_type {
            DataType::UInt32 => {
                let name = format!("{}out", own.base().plain().typname());
                scope.session.scalar_functions().get(&name).cloned().map(Self::Function)
            }
            DataType::List(element) => {
                Self::of(scope, own, element.data_type()).map(Box::new).map(Self::Elements)
            }
            DataType::Struct(fields) => {
                let all: Vec<_> = fields
                    .iter()
                    .map(|it| Self::of(scope, PgType::of_field(it), it.data_type()))
                    .collect();
                all.iter().any(Option::is_some).then_some(Self::Fields(all))
            }
            _ => None,
        }
    }

    fn apply(&self, values: ArrayRef, options: &Arc<ConfigOptions>) -> Result<ArrayRef> {
        let field = |name: &str, values: &ArrayRef| {
            Arc::new(Field::new(name, values.data_type().clone(), true))
        };
        Ok(match self {
            Self::Function(_) if values.is_empty() => new_empty_array(&DataType::Utf8),
            Self::Function(function) => invoke(function, values, PgType::Text, options)?,
            Self::Elements(output) => {
                let (element, offsets, ids, nulls) = as_list_array(&values)?.clone().into_parts();
                let names = output.apply(ids, options)?;
                Arc::new(ListArray::try_new(field(element.name(), &names), offsets, names, nulls)?)
            }
            Self::Fields(outputs) => {
                let (fields, mut columns, nulls) = as_struct_array(&values)?.clone().into_parts();
                let mut fields = fields.to_vec();
                for ((output, own), column) in outputs.iter().zip(&mut fields).zip(&mut columns) {
                    let Some(output) = output else { continue };
                    *column = output.apply(Arc::clone(column), options)?;
                    *own = field(own.name(), column);
                }
                Arc::new(StructArray::try_new(fields.into(), columns, nulls)?)
            }
        })
    }
}

/// Applies output functions inside of arrays and records.
#[derive(Debug, PartialEq, Eq, Hash)]
struct NestedNames(Output, Signature);

impl ScalarUDFImpl for NestedNames {
    fn name(&self) -> &'static str {
        "nested_names"
    }

    fn signature(&self) -> &Signature {
        &self.1
    }

    fn return_type(&self, given: &[DataType]) -> Result<DataType> {
        Ok(self.0.apply(new_empty_array(&given[0]), &Arc::default())?.data_type().clone())
    }

    fn invoke_with_args(&self, call: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Ok(self.0.apply(call.args[0].to_array(call.number_rows)?, &call.config_options)?.into())
    }
}

/// Whether an expression uses the text of its operands.
fn prints(expr: &Expr) -> bool {
    let has_strings =
        |own: PgType| own.is_string() || own.is_array() && own.base().plain().is_string();
    match expr {
        Expr::Cast(cast) => {
            *cast.field.data_type() == DataType::Utf8 || has_strings(PgType::of_field(&cast.field))
        }
        Expr::ScalarFunction(call) if call.name() == cast::NAME => {
            cast::target_of(call).is_some_and(has_strings)
        }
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

/// Arrow's cast of a name would ignore the length of its target.
fn cut_to_length(expr: Expr) -> Expr {
    let Expr::Cast(own) = expr else { return expr };
    match PgType::of_field(&own.field) {
        target @ (PgType::Char(_) | PgType::Varchar(Some(_))) => {
            cast::converted(*own.expr, PgType::Text, target)
        }
        _ => Expr::Cast(own),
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
                    let named = expr.rewrite_children(replace)?;
                    Ok(if named.transformed { named.update_data(cut_to_length) } else { named })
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
