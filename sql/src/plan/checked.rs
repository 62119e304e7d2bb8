//! Arithmetic that fails where it would wrap: DataFusion's wraps unless each expression is told.
//!
//! Projections and filters are told in the physical plan. The expressions of other operators get
//! functions in place of `+`, `-` and `*`.

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::ArrayRef;
use datafusion::arrow::compute::cast;
use datafusion::arrow::compute::kernels::numeric::{add, mul, sub};
use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode};
use datafusion::common::{Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{
    ColumnarValue, Expr, ExprSchemable, LogicalPlan, Operator, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility,
};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_expr::expressions::BinaryExpr;
use datafusion::physical_expr::projection::ProjectionExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::physical_plan::filter::{FilterExec, FilterExecBuilder};
use datafusion::physical_plan::projection::ProjectionExec;

/// The same expression with `+`, `-` and `*` that fail on overflow, and with AND and OR that
/// guard their operands.
pub(crate) fn checked(expression: Arc<dyn PhysicalExpr>) -> Result<Arc<dyn PhysicalExpr>> {
    expression
        .transform_up(|expression| {
            let Some(binary) = expression.downcast_ref::<BinaryExpr>() else {
                return Ok(Transformed::no(expression));
            };
            if let Some(lazy) = super::guards::short_circuit(binary) {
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

/// Applies [`checked`] to the projections and filters of a plan.
#[derive(Debug)]
pub(crate) struct CheckedArithmetic;

impl PhysicalOptimizerRule for CheckedArithmetic {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        plan.transform_up(|plan| {
            if let Some(projection) = plan.downcast_ref::<ProjectionExec>() {
                let expressions: Result<Vec<_>> = projection
                    .expr()
                    .iter()
                    .map(|e| {
                        let expr = checked(Arc::clone(&e.expr))?;
                        Ok(ProjectionExpr { expr, alias: e.alias.clone() })
                    })
                    .collect();
                let (input, schema) = (Arc::clone(projection.input()), projection.schema());
                let projection =
                    ProjectionExec::try_new_with_schema_metadata(expressions?, input, &schema)?;
                return Ok(Transformed::yes(Arc::new(projection)));
            }
            if let Some(filter) = plan.downcast_ref::<FilterExec>() {
                let predicate = checked(Arc::clone(filter.predicate()))?;
                let filter = FilterExecBuilder::from(filter).with_predicate(predicate).build()?;
                return Ok(Transformed::yes(Arc::new(filter)));
            }
            Ok(Transformed::no(plan))
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "checked_arithmetic"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Makes integer arithmetic fail on overflow in aggregates, windows, sorts and joins.
#[derive(Debug)]
pub(crate) struct CheckedOperands;

impl OptimizerRule for CheckedOperands {
    fn name(&self) -> &'static str {
        "checked_operands"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        _: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        use LogicalPlan::{Aggregate, Join, Sort, Window};
        if !matches!(plan, Aggregate(_) | Window(_) | Sort(_) | Join(_)) {
            return Ok(Transformed::no(plan));
        }
        let (schema, names) = (merge_schema(&plan.inputs()), NamePreserver::new(&plan));
        let is_integer = |operand: &Expr| {
            let found = operand.get_type(&schema);
            matches!(found, Ok(DataType::Int16 | DataType::Int32 | DataType::Int64))
        };
        let replace = |expr| match expr {
            Expr::BinaryExpr(it)
                if can_overflow(it.op) && is_integer(&it.left) && is_integer(&it.right) =>
            {
                Ok(Transformed::yes(call(it.op, *it.left, *it.right)))
            }
            other => Ok(Transformed::no(other)),
        };
        let rewrite = |expr: Expr| {
            let name = names.save(&expr);
            Ok(expr.transform_up(replace)?.update_data(|expr| name.restore(expr)))
        };
        plan.map_expressions(|expr| match expr {
            Expr::GroupingSet(_) => expr.map_children(rewrite),
            _ => rewrite(expr),
        })
    }
}

fn can_overflow(op: Operator) -> bool {
    matches!(op, Operator::Plus | Operator::Minus | Operator::Multiply)
}

static FUNCTIONS: LazyLock<[Arc<ScalarUDF>; 3]> = LazyLock::new(|| {
    [Operator::Plus, Operator::Minus, Operator::Multiply].map(|op| {
        let signature = Signature::any(2, Volatility::Immutable);
        Arc::new(ScalarUDF::from(Integers { op, signature }))
    })
});

/// The functions that [`call`] uses.
pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    FUNCTIONS.to_vec()
}

/// `+`, `-` or `*` of integers, as a function that fails on overflow.
fn call(op: Operator, left: Expr, right: Expr) -> Expr {
    let place = match op {
        Operator::Plus => 0,
        Operator::Minus => 1,
        _ => 2,
    };
    Expr::ScalarFunction(ScalarFunction::new_udf(Arc::clone(&FUNCTIONS[place]), vec![left, right]))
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
