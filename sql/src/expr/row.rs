//! The tree of a row expression, and its evaluation.

use std::borrow::Cow;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, AsArray, MutableArrayData, new_empty_array};
use datafusion::arrow::compute::cast;
use datafusion::arrow::datatypes::DataType;
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::{ColumnarValue, Operator};
use datafusion::physical_expr_common::datum::apply_cmp;
use futures::future::BoxFuture;
use meridian_sql_types::error::external;

use super::inputs::{Input, Inputs};
use super::kernel::{Kernel, is_ordered};
use super::routine::{Request, Routine};

/// Each level of a deep expression is tested again, so the test looks only this far down.
const IMMEDIATE_DEPTH: usize = 6;

/// The values of one row.
pub(crate) type Row = Vec<ScalarValue>;

/// An expression over the values of one row.
#[derive(Debug)]
pub(crate) enum RowExpr {
    Column(usize),
    Constant(ScalarValue),
    /// A value of the execution, and the type that it has if it is NULL.
    Input(Input, DataType),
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
        inputs: &Inputs,
    ) -> Result<ScalarValue> {
        if self.is_immediate(IMMEDIATE_DEPTH) {
            return self.evaluate_immediately(row, inputs).map(Cow::into_owned);
        }
        self.compute(row, inputs).await
    }

    /// Whether it calls no routine, and has at most `depth` levels above its values. Such an expression
    /// never waits, so no future is allocated for it.
    pub(super) fn is_immediate(&self, depth: usize) -> bool {
        let below = |it: &Self| depth > 0 && it.is_immediate(depth - 1);
        match self {
            Self::Column(_) | Self::Constant(_) | Self::Input(..) => true,
            Self::Routine(..) => false,
            Self::Kernel(_, all) => all.iter().all(below),
            Self::Logic { operands, .. } => operands.iter().all(|(it, _)| below(it)),
            Self::Case { operand, branches, otherwise } => {
                let others = operand.iter().chain([otherwise]).map(AsRef::as_ref);
                branches.iter().flatten().chain(others).all(below)
            }
            Self::Coalesce(both) => both.iter().all(below),
        }
    }

    /// Evaluates an expression that [is immediate](Self::is_immediate), without copying its operands.
    pub(super) fn evaluate_immediately<'v>(
        &'v self,
        row: &'v [ScalarValue],
        inputs: &'v Inputs,
    ) -> Result<Cow<'v, ScalarValue>> {
        let evaluate = |it: &'v Self| it.evaluate_immediately(row, inputs);
        match self {
            Self::Column(position) => Ok(Cow::Borrowed(&row[*position])),
            Self::Constant(value) => Ok(Cow::Borrowed(value)),
            Self::Input(input, data_type) => match inputs.get_ref(*input)? {
                value if value.is_null() => ScalarValue::try_new_null(data_type).map(Cow::Owned),
                value => Ok(value),
            },
            Self::Kernel(kernel, operands) => match &operands[..] {
                [only] => kernel.apply(&[&*evaluate(only)?]),
                [left, right] => kernel.apply(&[&*evaluate(left)?, &*evaluate(right)?]),
                _ => {
                    let mut values = Vec::with_capacity(operands.len());
                    for operand in operands {
                        values.push(evaluate(operand)?);
                    }
                    kernel.apply(&values.iter().map(AsRef::as_ref).collect::<Vec<_>>())
                }
            }
            .map(Cow::Owned),
            Self::Routine(..) => internal_err!("{self:?} cannot be evaluated immediately"),
            Self::Logic { deciding, operands } => {
                let mut logic = Logic::new(*deciding);
                for (operand, is_volatile) in operands {
                    if logic.is_decided_by(evaluate(operand), *is_volatile) {
                        break;
                    }
                }
                logic.result.map(|it| Cow::Owned(it.into()))
            }
            Self::Case { operand, branches, otherwise } => {
                let operand = operand.as_deref().map(evaluate).transpose()?;
                for [when, then] in branches {
                    if is_chosen(operand.as_deref(), &*evaluate(when)?)? {
                        return evaluate(then);
                    }
                }
                evaluate(otherwise)
            }
            Self::Coalesce(operands) => match evaluate(&operands[0])? {
                first if first.is_null() => evaluate(&operands[1]),
                first => Ok(first),
            },
        }
    }

    /// Whether a part of it is left to DataFusion, which needs a batch of one row.
    pub(crate) fn builds_batches(&self) -> bool {
        match self {
            Self::Column(_) | Self::Constant(_) | Self::Input(..) => false,
            Self::Kernel(Kernel::Batch(..), _) => true,
            Self::Kernel(_, all) | Self::Routine(_, all) => all.iter().any(Self::builds_batches),
            Self::Logic { operands, .. } => operands.iter().any(|(it, _)| it.builds_batches()),
            Self::Case { operand, branches, otherwise } => {
                let others = operand.iter().chain([otherwise]).map(AsRef::as_ref);
                branches.iter().flatten().chain(others).any(Self::builds_batches)
            }
            Self::Coalesce(both) => both.iter().any(Self::builds_batches),
        }
    }

    /// Evaluates any expression. Its operands may wait for routines.
    pub(super) fn compute<'a>(
        &'a self,
        row: &'a [ScalarValue],
        inputs: &'a Inputs,
    ) -> BoxFuture<'a, Result<ScalarValue>> {
        Box::pin(async move {
            match self {
                Self::Column(_) | Self::Constant(_) | Self::Input(..) => {
                    self.evaluate_immediately(row, inputs).map(Cow::into_owned)
                }
                Self::Kernel(kernel, operands) => {
                    let values = evaluate_all(operands, row, inputs).await?;
                    kernel.apply(&values.iter().collect::<Vec<_>>())
                }
                Self::Routine(routine, arguments) => {
                    let call = Request::Call(*routine, evaluate_all(arguments, row, inputs).await?);
                    inputs.routines.ask(call).await.map_err(external)
                }
                Self::Logic { deciding, operands } => {
                    let mut logic = Logic::new(*deciding);
                    for (operand, is_volatile) in operands {
                        let value = operand.evaluate(row, inputs).await;
                        if logic.is_decided_by(value.map(Cow::Owned), *is_volatile) {
                            break;
                        }
                    }
                    logic.result.map(ScalarValue::Boolean)
                }
                Self::Case { operand, branches, otherwise } => {
                    let operand = match operand {
                        Some(operand) => Some(operand.evaluate(row, inputs).await?),
                        None => None,
                    };
                    for [when, then] in branches {
                        if is_chosen(operand.as_ref(), &when.evaluate(row, inputs).await?)? {
                            return then.evaluate(row, inputs).await;
                        }
                    }
                    otherwise.evaluate(row, inputs).await
                }
                Self::Coalesce(operands) => match operands[0].evaluate(row, inputs).await? {
                    first if first.is_null() => operands[1].evaluate(row, inputs).await,
                    first => Ok(first),
                },
            }
        })
    }
}

/// The values of several expressions for one row.
pub(crate) async fn evaluate_all(
    operands: &[RowExpr],
    row: &[ScalarValue],
    inputs: &Inputs,
) -> Result<Vec<ScalarValue>> {
    let mut values = Vec::with_capacity(operands.len());
    for operand in operands {
        values.push(operand.evaluate(row, inputs).await?);
    }
    Ok(values)
}

/// The result of AND or OR, from the operands so far.
struct Logic {
    deciding: bool,
    result: Result<Option<bool>>,
}

impl Logic {
    fn new(deciding: bool) -> Self {
        Self { deciding, result: Ok(Some(!deciding)) }
    }

    /// Adds an operand, and returns whether the result is final.
    ///
    /// The optimizer reorders conditions. As for batches, the error of an operand that is not volatile
    /// therefore counts only if no other operand decides.
    fn is_decided_by(&mut self, operand: Result<Cow<'_, ScalarValue>>, is_volatile: bool) -> bool {
        let (result, is_final) = match operand {
            Ok(value) if *value == self.deciding.into() => (Ok(Some(self.deciding)), true),
            Ok(value) if value.is_null() => (Ok(None), false),
            Ok(_) => return false,
            Err(error) => (Err(error), is_volatile),
        };
        if is_final || self.result.is_ok() {
            self.result = result;
        }
        is_final
    }
}

fn is_chosen(operand: Option<&ScalarValue>, when: &ScalarValue) -> Result<bool> {
    let Some(operand) = operand else { return Ok(*when == ScalarValue::Boolean(Some(true))) };
    if operand.is_null() || when.is_null() {
        return Ok(false);
    }
    if is_ordered(&when.data_type()) && operand.data_type() == when.data_type() {
        return Ok(operand == when);
    }
    let [operand, when] = [operand, when].map(|it| ColumnarValue::Scalar(it.clone()));
    Ok(apply_cmp(Operator::Eq, &operand, &when)?.into_array(1)?.as_boolean().has_true())
}

/// One element of an array. Unlike DataFusion's conversion, it keeps the type of a list's elements.
pub(crate) fn value_at(array: &ArrayRef, row: usize) -> Result<ScalarValue> {
    match array.as_list_opt::<i32>() {
        Some(list) if list.len() == 1 => Ok(ScalarValue::List(Arc::new(list.clone()))),
        // A slice would keep the elements of all rows alive, and count them in its size.
        Some(list) => {
            let data = list.to_data();
            let mut own = MutableArrayData::new(vec![&data], false, 1);
            own.try_extend(0, row, row + 1)?;
            Ok(ScalarValue::List(Arc::new(own.freeze().into())))
        }
        None => ScalarValue::try_from_array(array, row),
    }
}

/// A value as a column of this type would hold it.
pub(crate) fn with_type(value: ScalarValue, data_type: &DataType) -> Result<ScalarValue> {
    match value {
        value if value.data_type() == *data_type => Ok(value),
        value if value.is_null() => ScalarValue::try_new_null(data_type),
        value => value_at(&cast(&value.to_array()?, data_type)?, 0),
    }
}

/// Values as an array of exactly this type.
pub(crate) fn column_of(values: Vec<ScalarValue>, data_type: &DataType) -> Result<ArrayRef> {
    if values.is_empty() {
        return Ok(new_empty_array(data_type));
    }
    if let [only] = &values[..]
        && only.data_type() == *data_type
    {
        return only.to_array();
    }
    let values = values.into_iter().map(|value| with_type(value, data_type));
    let array = ScalarValue::iter_to_array(values.collect::<Result<Vec<_>>>()?)?;
    Ok(if array.data_type() == data_type { array } else { cast(&array, data_type)? })
}
