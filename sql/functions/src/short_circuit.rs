//! AND, OR and `coalesce` that evaluate an operand only for the rows that need it. DataFusion
//! computes whole batches, so `n <> 0 AND 10 / n > 1` would divide by zero.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{Array, BooleanArray, RecordBatch};
use datafusion::arrow::compute::kernels::zip::zip;
use datafusion::arrow::compute::{and_kleene, is_not_null, or_kleene};
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::common::cast::as_boolean_array;
use datafusion::common::tree_node::TreeNode;
use datafusion::common::{Result, internal_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    ColumnarValue, Expr, Operator, ScalarFunctionArgs, ScalarUDF, ScalarUDFImpl, Signature,
    Volatility,
};
use datafusion::physical_expr::expressions::{BinaryExpr, CastExpr};
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_expr_common::physical_expr::is_volatile;

/// The lazy form of an AND or OR, if one of its operands can fail.
pub(crate) fn short_circuit(binary: &BinaryExpr) -> Option<Arc<dyn PhysicalExpr>> {
    let op = *binary.op();
    let fails = |expr: &Arc<dyn PhysicalExpr>| {
        let binary = expr.downcast_ref::<BinaryExpr>();
        Ok(binary.is_some_and(|binary| binary.op().is_numerical_operators())
            || expr.is::<CastExpr>()
            || expr.is::<ScalarFunctionExpr>()
            || expr.is::<ShortCircuit>())
    };
    let sides = [binary.left(), binary.right()];
    #[expect(clippy::disallowed_methods, reason = "the only search in this crate")]
    if !op.is_logic_operator() || !sides.iter().any(|side| side.exists(fails).unwrap_or(true)) {
        return None;
    }
    let mut operands = Vec::new();
    for side in sides {
        match side.downcast_ref::<ShortCircuit>() {
            Some(inner) if inner.op == op => operands.extend_from_slice(&inner.operands),
            _ => operands.push(Arc::clone(side)),
        }
    }
    Some(Arc::new(ShortCircuit { op, operands }))
}

/// AND or OR that computes each operand only for the rows that are still undecided.
///
/// The optimizer reorders conditions, so an operand that fails is tried again after the others.
#[derive(Debug, Eq)]
struct ShortCircuit {
    op: Operator,
    operands: Vec<Arc<dyn PhysicalExpr>>,
}

impl PartialEq for ShortCircuit {
    fn eq(&self, other: &Self) -> bool {
        self.op == other.op && self.operands == other.operands
    }
}

impl Hash for ShortCircuit {
    fn hash<H: Hasher>(&self, state: &mut H) {
        (self.op, &self.operands).hash(state);
    }
}

impl ShortCircuit {
    /// Combines the result so far with one more operand.
    fn step(
        &self,
        so_far: &BooleanArray,
        operand: &Arc<dyn PhysicalExpr>,
        batch: &RecordBatch,
    ) -> Result<BooleanArray> {
        let open =
            if self.op == Operator::And { so_far.values().clone() } else { !so_far.values() };
        let open = match so_far.nulls() {
            Some(known) => &open | &!known.inner(),
            None => open,
        };
        let value = operand.evaluate_selection(batch, &BooleanArray::new(open, None))?;
        let value = value.into_array(batch.num_rows())?;
        let combine = if self.op == Operator::And { and_kleene } else { or_kleene };
        Ok(combine(so_far, as_boolean_array(&value)?)?)
    }
}

impl PhysicalExpr for ShortCircuit {
    fn data_type(&self, _: &Schema) -> Result<DataType> {
        Ok(DataType::Boolean)
    }

    fn nullable(&self, schema: &Schema) -> Result<bool> {
        self.operands.iter().try_fold(false, |any, operand| Ok(any || operand.nullable(schema)?))
    }

    fn evaluate(&self, batch: &RecordBatch) -> Result<ColumnarValue> {
        let mut result = BooleanArray::from(vec![self.op == Operator::And; batch.num_rows()]);
        let mut postponed = Vec::new();
        for operand in &self.operands {
            match self.step(&result, operand, batch) {
                Ok(next) => result = next,
                Err(error) if is_volatile(operand) => return Err(error),
                Err(_) => postponed.push(operand),
            }
        }
        for operand in postponed {
            result = self.step(&result, operand, batch)?;
        }
        Ok(ColumnarValue::Array(Arc::new(result)))
    }

    fn children(&self) -> Vec<&Arc<dyn PhysicalExpr>> {
        self.operands.iter().collect()
    }

    fn with_new_children(
        self: Arc<Self>,
        operands: Vec<Arc<dyn PhysicalExpr>>,
    ) -> Result<Arc<dyn PhysicalExpr>> {
        Ok(Arc::new(Self { op: self.op, operands }))
    }

    fn fmt_sql(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        fmt::Display::fmt(self, f)
    }
}

impl fmt::Display for ShortCircuit {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let operands: Vec<_> = self.operands.iter().map(ToString::to_string).collect();
        write!(f, "({})", operands.join(&format!(" {} ", self.op)))
    }
}

/// Whether a function is that of [`first_not_null`].
#[must_use]
pub fn is_first_not_null(function: &ScalarUDF) -> bool {
    function.inner().is::<FirstNotNull>()
}

/// `coalesce` of two values of one type, which names each only once. A batch computes both.
#[must_use]
pub fn first_not_null(first: Expr, second: Expr) -> Expr {
    static FUNCTION: LazyLock<Arc<ScalarUDF>> = LazyLock::new(|| {
        Arc::new(ScalarUDF::from(FirstNotNull(Signature::any(2, Volatility::Immutable))))
    });
    Expr::ScalarFunction(ScalarFunction::new_udf(Arc::clone(&FUNCTION), vec![first, second]))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct FirstNotNull(Signature);

impl ScalarUDFImpl for FirstNotNull {
    fn name(&self) -> &'static str {
        "first_not_null"
    }

    fn signature(&self) -> &Signature {
        &self.0
    }

    fn return_type(&self, types: &[DataType]) -> Result<DataType> {
        Ok(types.first().cloned().unwrap_or(DataType::Null))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        match ColumnarValue::values_to_arrays(&args.args)?.as_slice() {
            [first, second] => Ok(ColumnarValue::Array(zip(&is_not_null(first)?, first, second)?)),
            _ => internal_err!("{} takes two arguments", self.name()),
        }
    }
}
