//! The tree of a row expression, and its evaluation.

use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, new_empty_array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{ColumnarValue, Operator};
use datafusion::physical_expr_common::datum::apply_cmp;
use futures::future::BoxFuture;
use meridian_sql_types::error::external;

use super::kernel::Kernel;
use super::routine::{Request, Routine, Routines};

/// An expression over the values of one row.
#[derive(Debug)]
pub(crate) enum RowExpr {
    Column(usize),
    Constant(ScalarValue),
    /// An operation that needs all its operands.
    Kernel(Kernel, Vec<RowExpr>),
    Routine(Routine, Vec<RowExpr>),
    /// AND if `deciding` is false, and OR if it is true. Each operand comes with whether it is
    /// volatile.
    Logic {
        deciding: bool,
        operands: Vec<(RowExpr, bool)>,
    },
    /// With an `operand`, the conditions are values that it is compared with.
    Case {
        operand: Option<Box<RowExpr>>,
        branches: Vec<[RowExpr; 2]>,
        otherwise: Box<RowExpr>,
    },
    Coalesce(Box<[RowExpr; 2]>),
}

impl RowExpr {
    /// Evaluates operands from left to right, and only those that the result depends on.
    pub(crate) async fn evaluate(
        &self,
        row: &[ScalarValue],
        routines: &Routines,
    ) -> Result<ScalarValue> {
        match self {
            Self::Column(position) => Ok(row[*position].clone()),
            Self::Constant(value) => Ok(value.clone()),
            _ => self.compute(row, routines).await,
        }
    }

    fn compute<'a>(
        &'a self,
        row: &'a [ScalarValue],
        routines: &'a Routines,
    ) -> BoxFuture<'a, Result<ScalarValue>> {
        Box::pin(async move {
            match self {
                Self::Column(_) | Self::Constant(_) => self.evaluate(row, routines).await,
                Self::Kernel(kernel, operands) => kernel.apply(all(operands, row, routines).await?),
                Self::Routine(routine, arguments) => {
                    let call = Request::Call(*routine, all(arguments, row, routines).await?);
                    routines.ask(call).await.map_err(external)
                }
                Self::Logic { deciding, operands } => {
                    logic(*deciding, operands, row, routines).await
                }
                Self::Case { operand, branches, otherwise } => {
                    let operand = match operand {
                        Some(operand) => Some(operand.evaluate(row, routines).await?),
                        None => None,
                    };
                    for [when, then] in branches {
                        if is_chosen(operand.as_ref(), when.evaluate(row, routines).await?)? {
                            return then.evaluate(row, routines).await;
                        }
                    }
                    otherwise.evaluate(row, routines).await
                }
                Self::Coalesce(operands) => match operands[0].evaluate(row, routines).await? {
                    first if first.is_null() => operands[1].evaluate(row, routines).await,
                    first => Ok(first),
                },
            }
        })
    }
}

async fn all(
    operands: &[RowExpr],
    row: &[ScalarValue],
    routines: &Routines,
) -> Result<Vec<ScalarValue>> {
    let mut values = Vec::with_capacity(operands.len());
    for operand in operands {
        values.push(operand.evaluate(row, routines).await?);
    }
    Ok(values)
}

/// The optimizer reorders conditions. As for batches, the error of an operand that is not volatile
/// therefore counts only if no other operand decides.
async fn logic(
    deciding: bool,
    operands: &[(RowExpr, bool)],
    row: &[ScalarValue],
    routines: &Routines,
) -> Result<ScalarValue> {
    let (mut result, mut postponed) = (Some(!deciding), None);
    for (operand, is_volatile) in operands {
        match operand.evaluate(row, routines).await {
            Ok(ScalarValue::Boolean(Some(value))) if value == deciding => return Ok(value.into()),
            Ok(value) if value.is_null() => result = None,
            Ok(_) => {}
            Err(error) if *is_volatile => return Err(error),
            Err(error) => postponed = postponed.or(Some(error)),
        }
    }
    postponed.map_or(Ok(ScalarValue::Boolean(result)), Err)
}

fn is_chosen(operand: Option<&ScalarValue>, when: ScalarValue) -> Result<bool> {
    let Some(operand) = operand else { return Ok(when == ScalarValue::Boolean(Some(true))) };
    if operand.is_null() || when.is_null() {
        return Ok(false);
    }
    let (operand, when) = (ColumnarValue::Scalar(operand.clone()), ColumnarValue::Scalar(when));
    Ok(apply_cmp(Operator::Eq, &operand, &when)?.into_array(1)?.as_boolean().has_true())
}

/// One element of an array. Unlike DataFusion's conversion, it keeps the type of a list's elements.
pub(crate) fn value_at(array: &ArrayRef, row: usize) -> Result<ScalarValue> {
    match array.as_list_opt::<i32>() {
        Some(list) => Ok(ScalarValue::List(Arc::new(list.slice(row, 1)))),
        None => ScalarValue::try_from_array(array, row),
    }
}

/// Values as an array of exactly this type.
pub(crate) fn column_of(values: Vec<ScalarValue>, data_type: &DataType) -> Result<ArrayRef> {
    if values.is_empty() {
        return Ok(new_empty_array(data_type));
    }
    let typed = |value: ScalarValue| match value {
        value if value.data_type() == *data_type => Ok(value),
        value if value.is_null() => ScalarValue::try_new_null(data_type),
        value => value_at(&cast(&value.to_array()?, data_type)?, 0),
    };
    let array =
        ScalarValue::iter_to_array(values.into_iter().map(typed).collect::<Result<Vec<_>>>()?)?;
    Ok(if array.data_type() == data_type { array } else { cast(&array, data_type)? })
}
