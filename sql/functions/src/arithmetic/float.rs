//! Arithmetic of `real` and `double precision` that fails where PostgreSQL's does. DataFusion's
//! would return infinity, zero, or a signed NaN that sorts before all numbers.
//!
//! Source: `float8_mul` and its kin in `src/include/utils/float.h`.

use std::sync::{Arc, LazyLock};

use bigdecimal::num_traits::Float;
use datafusion::arrow::array::{ArrayRef, AsArray, PrimitiveArray};
use datafusion::arrow::datatypes::{ArrowPrimitiveType, DataType, Float32Type, Float64Type};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility, lit,
};
use meridian_sql_types::error::external;
use meridian_sql_types::{PgType, SqlError, SqlState};

const OPERATORS: [(Operator, &str); 4] = [
    (Operator::Plus, "float_add"),
    (Operator::Minus, "float_sub"),
    (Operator::Multiply, "float_mul"),
    (Operator::Divide, "float_div"),
];

static FUNCTIONS: LazyLock<Vec<Arc<ScalarUDF>>> = LazyLock::new(|| {
    let function = |(op, name)| {
        let signature = Signature::any(2, Volatility::Immutable);
        Arc::new(ScalarUDF::from(Real { op, name, signature }))
    };
    OPERATORS.into_iter().map(function).collect()
});

/// The functions that [`calculated`] calls.
pub fn functions() -> Vec<Arc<ScalarUDF>> {
    FUNCTIONS.clone()
}

/// An operator on two numbers of the same real type, if PostgreSQL has it.
#[must_use]
pub fn calculated(op: Operator, left: Expr, right: Expr) -> Option<Expr> {
    let place = OPERATORS.iter().position(|(known, _)| *known == op)?;
    let call = ScalarFunction::new_udf(Arc::clone(&FUNCTIONS[place]), vec![left, right]);
    Some(Expr::ScalarFunction(call))
}

/// Minus a real: the product with -1. With a minus of its own, a NaN would be the least of all.
#[must_use]
pub fn negated(expr: &Expr, own: PgType) -> Option<Expr> {
    let minus_one = match own {
        PgType::Float4 => lit(-1.0_f32),
        PgType::Float8 => lit(-1.0_f64),
        _ => return None,
    };
    calculated(Operator::Multiply, expr.clone(), minus_one)
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Real {
    op: Operator,
    name: &'static str,
    signature: Signature,
}

impl ScalarUDFImpl for Real {
    fn name(&self) -> &'static str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        match types {
            [own @ (DataType::Float32 | DataType::Float64), other] if own == other => {
                Ok(own.clone())
            }
            _ => internal_err!("{} of {types:?}", self.name),
        }
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let arrays = ColumnarValue::values_to_arrays(&args.args)?;
        let [left, right] = arrays.as_slice() else {
            return internal_err!("{} of so many arguments", self.name);
        };
        let answer = match args.return_field.data_type() {
            DataType::Float32 => self.each::<Float32Type>(left, right),
            _ => self.each::<Float64Type>(left, right),
        };
        let answer = answer.map_err(external)?;
        if args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_))) {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&answer, 0)?));
        }
        Ok(ColumnarValue::Array(answer))
    }
}

impl Real {
    fn each<T: ArrowPrimitiveType>(
        &self,
        left: &ArrayRef,
        right: &ArrayRef,
    ) -> Result<ArrayRef, SqlError>
    where
        T::Native: Float,
    {
        let (left, right) = (left.as_primitive::<T>(), right.as_primitive::<T>());
        let one = |(left, right): (Option<T::Native>, Option<T::Native>)| {
            left.zip(right).map(|(left, right)| calculate(self.op, left, right)).transpose()
        };
        let answer: Result<PrimitiveArray<T>, SqlError> = left.iter().zip(right).map(one).collect();
        Ok(Arc::new(answer?))
    }
}

pub(crate) fn calculate<F: Float>(op: Operator, left: F, right: F) -> Result<F, SqlError> {
    let out_of_range = |what: &str| {
        let message = format!("value out of range: {what}");
        Err(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message))
    };
    let answer = match op {
        Operator::Plus => left + right,
        Operator::Minus => left - right,
        Operator::Multiply => left * right,
        _ if right.is_zero() && !left.is_nan() => {
            return Err(SqlError::new(SqlState::DIVISION_BY_ZERO, "division by zero"));
        }
        _ => left / right,
    };
    // By infinity anything becomes nothing, and that is right.
    let vanishes = match op {
        Operator::Multiply => !left.is_zero() && !right.is_zero(),
        Operator::Divide => !left.is_zero() && !right.is_infinite(),
        _ => false,
    };
    if answer.is_nan() {
        return Ok(F::nan());
    }
    if answer.is_infinite()
        && !left.is_infinite()
        && (op == Operator::Divide || !right.is_infinite())
    {
        return out_of_range("overflow");
    }
    if answer.is_zero() && vanishes {
        return out_of_range("underflow");
    }
    Ok(answer)
}
