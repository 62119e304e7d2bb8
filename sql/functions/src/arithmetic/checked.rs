//! Integer arithmetic that fails on overflow, where DataFusion's wraps around.
//!
//! Projections and filters get checked physical expressions. The expressions of other operators get
//! functions in place of `+`, `-` and `*`.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::compute::cast;
use datafusion::arrow::compute::kernels::numeric::{add, mul, sub};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::BinaryExpr;

use crate::short_circuit::short_circuit;

/// The same expression with `+`, `-` and `*` that fail on overflow, and with AND and OR that
/// guard their operands.
///
/// # Errors
/// When DataFusion cannot rebuild the expression.
#[expect(clippy::disallowed_methods, reason = "the only rewrite in this crate")]
pub fn checked(expression: Arc<dyn PhysicalExpr>) -> Result<Arc<dyn PhysicalExpr>> {
    expression
        .transform_up(|expression| {
            let Some(binary) = expression.downcast_ref::<BinaryExpr>() else {
                return Ok(Transformed::no(expression));
            };
            if let Some(lazy) = short_circuit(binary) {
                return Ok(Transformed::yes(lazy));
            }
            if !can_overflow(*binary.op()) {
                return Ok(Transformed::no(expression));
            }
            let (left, right) = (Arc::clone(binary.left()), Arc::clone(binary.right()));
            let checked = BinaryExpr::new(left, *binary.op(), right).with_fail_on_overflow(true);
            Ok(Transformed::yes(Arc::new(checked) as _))
        })
        .data()
}

/// Whether integer operands of this operator can overflow.
#[must_use]
pub fn can_overflow(op: Operator) -> bool {
    matches!(op, Operator::Plus | Operator::Minus | Operator::Multiply)
}

static FUNCTIONS: LazyLock<[Arc<ScalarUDF>; 3]> = LazyLock::new(|| {
    [Operator::Plus, Operator::Minus, Operator::Multiply].map(|op| {
        let signature = Signature::any(2, Volatility::Immutable);
        Arc::new(ScalarUDF::from(Integers { op, signature }))
    })
});

/// The functions that [`call`] uses.
pub fn functions() -> Vec<Arc<ScalarUDF>> {
    FUNCTIONS.to_vec()
}

/// `+`, `-` or `*` of integers, as a function that fails on overflow.
#[must_use]
pub fn call(op: Operator, left: Expr, right: Expr) -> Expr {
    let place = match op {
        Operator::Plus => 0,
        Operator::Minus => 1,
        _ => 2,
    };
    Expr::ScalarFunction(ScalarFunction::new_udf(Arc::clone(&FUNCTIONS[place]), vec![left, right]))
}

/// The operator of a function that [`call`] uses.
#[must_use]
pub fn operator_of(function: &ScalarUDF) -> Option<Operator> {
    function.inner().downcast_ref::<Integers>().map(|it| it.op)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Integers {
    op: Operator,
    signature: Signature,
}

impl ScalarUDFImpl for Integers {
    fn name(&self) -> &'static str {
        match self.op {
            Operator::Plus => "integer_add",
            Operator::Minus => "integer_sub",
            _ => "integer_mul",
        }
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    /// The wider of both.
    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        let widths = [DataType::Int64, DataType::Int32, DataType::Int16];
        let widest = widths.into_iter().find(|width| types.contains(width));
        widest.map_or_else(|| internal_err!("{} of no integers", self.name()), Ok)
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let arrays = arrays.iter().map(|array| cast(array, args.return_field.data_type()));
        let arrays = arrays.collect::<Result<Vec<ArrayRef>, _>>()?;
        let [left, right] = arrays.as_slice() else {
            return internal_err!("{} of so many arguments", self.name());
        };
        let answer = match self.op {
            Operator::Plus => add(left, right)?,
            Operator::Minus => sub(left, right)?,
            _ => mul(left, right)?,
        };
        if args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_))) {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&answer, 0)?));
        }
        Ok(ColumnarValue::Array(answer))
    }
}
