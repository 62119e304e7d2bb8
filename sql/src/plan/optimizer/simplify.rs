//! Simplifies expressions, so that scans and joins recognize their conditions.
//!
//! This replaces DataFusion's simplifier, whose rules cannot be chosen one by one. Several of them
//! are unsound: they merge IN lists and cancel `x # x` without regard to NULL, turn a boolean CASE
//! into AND and OR, which guard nothing, and evaluate the arguments of `coalesce` twice.
//!
//! | expression | becomes |
//! |---|---|
//! | an operator or function of constants | its value, unless computing it fails |
//! | a comparison with NULL | NULL |
//! | `1 < x` | `x > 1` |
//! | `x::bigint = 1`, `x::bigint IN (1, 2)` | the same without the cast, if the cast is lossless |
//! | `x::bigint = 3000000000` | `x > 2147483647` |
//! | `x = ANY (constant array)` | an IN list |
//! | `x LIKE 'text'` without wildcards | `x = 'text'` |
//! | AND, OR and CASE with a constant condition | the operand that decides |
//! | `(a AND b) OR (a AND c)` | `a AND (b OR c)` |
//! | NOT of a comparison, IN, AND or OR | the opposite one |
//! | `coalesce` | CASE |

use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{Array, RecordBatch, RecordBatchOptions};
use datafusion::arrow::datatypes::{DataType, Schema};
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::execution::context::ExecutionProps;
use datafusion::logical_expr::expr::{Case, InList, ScalarFunction};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::simplify::{ExprSimplifyResult, SimplifyContext};
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction};
use datafusion::logical_expr::{
    BinaryExpr, Expr, ExprSchemable, LogicalPlan, Operator, Volatility, binary_expr, lit,
};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use datafusion::physical_expr::create_physical_expr;
use meridian_sql_functions::arithmetic::checked::checked;
use meridian_sql_functions::arithmetic::numeric::digits;
use meridian_sql_functions::short_circuit::first_not_null;
use meridian_sql_types::PgType;
use meridian_sql_types::order::{holds_jsonb, key_type};

use crate::plan::analyze::cast::told_as;
use crate::plan::analyze::comparison::compares;
use crate::tree::{PlanTree, Tree};

/// The rule that simplifies the expressions of each node.
#[derive(Debug)]
pub(super) struct Simplify;

impl OptimizerRule for Simplify {
    fn name(&self) -> &'static str {
        "simplify"
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        Some(ApplyOrder::BottomUp)
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        let context = SimplifyContext::builder()
            .with_schema(Arc::new(input_schema(&plan)?))
            .with_config_options(config.options())
            .with_query_execution_start_time(config.query_execution_start_time())
            .build();
        let names = NamePreserver::new(&plan);
        let rewrite = |expr: Expr| {
            let name = names.save(&expr);
            Ok(simplify(expr, &context)?.update_data(|expr| name.restore(expr)))
        };
        plan.rewrite_expressions(|expr| match expr {
            Expr::GroupingSet(_) => expr.rewrite_children(rewrite),
            _ => rewrite(expr),
        })
    }
}

/// The columns that the expressions of a node can name.
pub(crate) fn input_schema(plan: &LogicalPlan) -> Result<DFSchema> {
    match plan {
        LogicalPlan::TableScan(scan) if !scan.filters.is_empty() => {
            DFSchema::try_from_qualified_schema(scan.table_name.clone(), &scan.source.schema())
        }
        _ => Ok(merge_schema(&plan.inputs())),
    }
}

/// Simplifies an expression whose operands have been coerced.
pub(crate) fn simplify(expr: Expr, context: &SimplifyContext) -> Result<Transformed<Expr>> {
    expr.rewrite_up(|expr| {
        let schema = context.schema();
        let simplified = match expr {
            Expr::BinaryExpr(binary) if compares(binary.op) => comparison(binary, schema),
            Expr::BinaryExpr(binary) if binary.op.is_logic_operator() => logic(binary),
            Expr::Not(operand) => negated(*operand),
            Expr::InList(list) => in_list(list, schema),
            Expr::Case(case) if case.expr.is_none() => decided(case, schema)?,
            Expr::ScalarFunction(call) => {
                let called = function(call, context)?;
                if called.transformed {
                    return simplify(called.data, context).map(|it| Transformed::yes(it.data));
                }
                called
            }
            Expr::Like(like) if !like.case_insensitive && is_plain_text(&like.pattern) => {
                let op = if like.negated { Operator::NotEq } else { Operator::Eq };
                Transformed::yes(binary_expr(*like.expr, op, untyped(*like.pattern).data))
            }
            other => Transformed::no(other),
        };
        Ok(folded(&simplified.data, context).map_or(simplified, Transformed::yes))
    })
}

fn is_plain_text(pattern: &Expr) -> bool {
    let text = pattern.as_literal().and_then(ScalarValue::try_as_str).flatten();
    text.is_some_and(|text| !text.contains(['%', '_', '\\']))
}

/// The value of an expression whose operands are constants. If computing it fails, it is left to
/// fail at run time, where a CASE may guard it.
fn folded(expr: &Expr, context: &SimplifyContext) -> Option<Expr> {
    static ONE_ROW: LazyLock<Option<RecordBatch>> = LazyLock::new(|| {
        let options = RecordBatchOptions::new().with_row_count(Some(1));
        RecordBatch::try_new_with_options(Arc::new(Schema::empty()), Vec::new(), &options).ok()
    });
    let computes = match expr {
        Expr::ScalarFunction(call) => call.func.signature().volatility != Volatility::Volatile,
        Expr::BinaryExpr(_) | Expr::Cast(_) | Expr::Case(_) | Expr::InList(_) | Expr::Like(_) => {
            true
        }
        Expr::Not(_) | Expr::Negative(_) | Expr::IsNull(_) | Expr::IsNotNull(_) => true,
        Expr::IsTrue(_) | Expr::IsFalse(_) | Expr::IsUnknown(_) => true,
        Expr::IsNotTrue(_) | Expr::IsNotFalse(_) | Expr::IsNotUnknown(_) => true,
        _ => false,
    };
    let varies =
        |operand: &Expr| Ok(!std::ptr::eq(operand, expr) && operand.as_literal().is_none());
    if !computes || expr.any_node(varies).ok()? {
        return None;
    }
    let mut props = ExecutionProps::new();
    props.config_options = Some(Arc::clone(context.config_options()));
    let (row, none) = (ONE_ROW.as_ref()?, DFSchema::empty());
    let physical = create_physical_expr(expr, &none, &props, &PhysicalPlanningContext::default());
    let physical = physical.and_then(checked).ok()?;
    let value = physical.evaluate(row).and_then(|value| value.into_array(1)).ok()?;
    let field = expr.to_field(&none).ok()?.1;
    let metadata = (!field.metadata().is_empty()).then(|| FieldMetadata::from(field.as_ref()));
    let value = match value.as_any().downcast_ref() {
        // A list keeps the metadata of its elements.
        Some(list) => ScalarValue::List(Arc::new(Clone::clone(list))),
        None => ScalarValue::try_from_array(&value, 0).ok()?,
    };
    Some(match (value, metadata) {
        // Functions would take a bare string for a quoted literal, whose type is open.
        (value @ ScalarValue::Utf8(_), None) => told_as(value, PgType::Text),
        (value, metadata) => Expr::Literal(value, metadata),
    })
}

fn null() -> Expr {
    lit(ScalarValue::Boolean(None))
}

/// A constant in the one form that all equal constants have. `PushDownFilter` takes
/// `x = a AND x = b` for false whenever `a` and `b` differ in form.
fn untyped(constant: Expr) -> Transformed<Expr> {
    match constant {
        Expr::Literal(ScalarValue::Float32(Some(zero @ 0.0)), _) if zero.is_sign_negative() => {
            Transformed::yes(lit(0_f32))
        }
        Expr::Literal(ScalarValue::Float64(Some(zero @ 0.0)), _) if zero.is_sign_negative() => {
            Transformed::yes(lit(0_f64))
        }
        Expr::Literal(value, Some(_)) => Transformed::yes(lit(value)),
        other => Transformed::no(other),
    }
}

fn comparison(BinaryExpr { left, op, right }: BinaryExpr, schema: &DFSchema) -> Transformed<Expr> {
    if let (Some(_), None, Some(swapped)) = (left.as_literal(), right.as_literal(), op.swap()) {
        return Transformed::yes(comparison(BinaryExpr::new(right, swapped, left), schema).data);
    }
    let Some(constant) = right.as_literal() else {
        return Transformed::no(Expr::BinaryExpr(BinaryExpr { left, op, right }));
    };
    if constant.is_null() && op.returns_null_on_null() {
        return Transformed::yes(null());
    }
    if let Some((operand, own)) = widened(&left, schema)
        && let Some(constant) = exactly(constant, &own)
    {
        let narrow = BinaryExpr::new(Box::new(operand.clone()), op, Box::new(lit(constant)));
        return Transformed::yes(comparison(narrow, schema).data);
    }
    if let Some((operand, own)) = widened(&left, schema)
        && let Some(bounded) = beyond_range(operand, &own, op, constant)
    {
        return Transformed::yes(bounded);
    }
    untyped(*right).update_data(|right| binary_expr(*left, op, right))
}

/// The comparison of an integer with a wider one that its type cannot hold, as a comparison with
/// the type's maximum. Unlike TRUE or FALSE, that is NULL for NULL.
fn beyond_range(operand: &Expr, own: &DataType, op: Operator, wide: &ScalarValue) -> Option<Expr> {
    let is_above = match wide {
        ScalarValue::Int32(Some(value)) => *value > 0,
        ScalarValue::Int64(Some(value)) => *value > 0,
        _ => return None,
    };
    let holds = match op {
        Operator::Eq => false,
        Operator::NotEq => true,
        Operator::Lt | Operator::LtEq => is_above,
        Operator::Gt | Operator::GtEq => !is_above,
        _ => return None,
    };
    unless_null(operand, own, holds)
}

/// A condition that has one truth value for all values of an integer, and can narrow a scan.
fn unless_null(operand: &Expr, own: &DataType, holds: bool) -> Option<Expr> {
    let maximum = lit(ScalarValue::max(own).filter(|_| own.is_signed_integer())?);
    Some(if holds { operand.clone().lt_eq(maximum) } else { operand.clone().gt(maximum) })
}

/// The operand of a cast that keeps every value and their order, and the operand's type.
fn widened<'e>(expr: &'e Expr, schema: &DFSchema) -> Option<(&'e Expr, DataType)> {
    let Expr::Cast(cast) = expr else { return None };
    let (from, to) = (cast.expr.get_type(schema).ok()?, cast.field.data_type());
    let wider = digits(&from).zip(digits(to)).is_some_and(|(from_digits, to_digits)| {
        from_digits.0 <= to_digits.0 && from_digits.1 <= to_digits.1
    });
    (from == *to || wider && (from.is_integer() || to.is_decimal())).then_some((&cast.expr, from))
}

/// A constant as another type, if that holds it exactly.
fn exactly(constant: &ScalarValue, target: &DataType) -> Option<ScalarValue> {
    let converted = constant.cast_to(target).ok()?;
    (converted.cast_to(&constant.data_type()).ok()? == *constant).then_some(converted)
}

fn in_list(list: InList, schema: &DFSchema) -> Transformed<Expr> {
    if let Some((operand, own)) = widened(&list.expr, schema)
        && let Some(items) = list.list.iter().map(Expr::as_literal).collect::<Option<Vec<_>>>()
    {
        // A constant that the operand's type cannot hold is equal to none of its values.
        let items: Vec<_> = items.iter().filter_map(|item| exactly(item, &own).map(lit)).collect();
        if !items.is_empty() {
            let narrow = InList::new(Box::new(operand.clone()), items, list.negated);
            return Transformed::yes(in_list(narrow, schema).data);
        }
        if let Some(none) = unless_null(operand, &own, list.negated) {
            return Transformed::yes(none);
        }
    }
    Transformed::no(Expr::InList(list))
}

fn truth(expr: &Expr) -> Option<bool> {
    match expr {
        Expr::Literal(ScalarValue::Boolean(value), _) => *value,
        _ => None,
    }
}

fn logic(BinaryExpr { left, op, right }: BinaryExpr) -> Transformed<Expr> {
    let deciding = op == Operator::Or;
    match (truth(&left), truth(&right)) {
        (Some(value), _) => {
            return Transformed::yes(if value == deciding { *left } else { *right });
        }
        (_, Some(value)) => {
            return Transformed::yes(if value == deciding { *right } else { *left });
        }
        _ => {}
    }
    match (op == Operator::Or).then(|| factored(&left, &right)).flatten() {
        Some(factored) => Transformed::yes(factored),
        None => Transformed::no(Expr::BinaryExpr(BinaryExpr { left, op, right })),
    }
}

/// `left OR right` with their common conjuncts in front, if they have any.
fn factored(left: &Expr, right: &Expr) -> Option<Expr> {
    /// Comparing all pairs of longer conjunctions would take too long.
    const MOST: usize = 64;
    let (left, right) = (split_conjunction(left), split_conjunction(right));
    if left.len().max(right.len()) > MOST {
        return None;
    }
    let is_common =
        |part: &&Expr| left.contains(part) && right.contains(part) && !part.is_volatile();
    let common = conjunction(left.iter().copied().filter(is_common).cloned())?;
    let rest =
        |side: &[&Expr]| conjunction(side.iter().filter(|it| !is_common(it)).copied().cloned());
    Some(match rest(&left).zip(rest(&right)) {
        Some((left, right)) => common.and(left.or(right)),
        None => common,
    })
}

fn negated(operand: Expr) -> Transformed<Expr> {
    Transformed::yes(match operand {
        Expr::Not(operand) => *operand,
        Expr::IsNull(operand) => Expr::IsNotNull(operand),
        Expr::IsNotNull(operand) => Expr::IsNull(operand),
        Expr::InList(list) => Expr::InList(InList { negated: !list.negated, ..list }),
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::And, right }) => {
            negated(*left).data.or(negated(*right).data)
        }
        Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
            negated(*left).data.and(negated(*right).data)
        }
        Expr::BinaryExpr(binary) => match binary.op.negate().filter(|_| compares(binary.op)) {
            Some(op) => Expr::BinaryExpr(BinaryExpr { op, ..binary }),
            None => return Transformed::no(!Expr::BinaryExpr(binary)),
        },
        other => return Transformed::no(Expr::Not(Box::new(other))),
    })
}

/// A CASE without the branches whose conditions are constant.
fn decided(case: Case, schema: &DFSchema) -> Result<Transformed<Expr>> {
    if case.when_then_expr.iter().all(|(when, _)| when.as_literal().is_none()) {
        return Ok(Transformed::no(Expr::Case(case)));
    }
    let own = Expr::Case(case.clone()).get_type(schema)?;
    let (mut branches, mut otherwise) = (Vec::new(), case.else_expr);
    for (when, then) in case.when_then_expr {
        if truth(&when) == Some(true) {
            otherwise = Some(then);
            break;
        }
        if when.as_literal().is_none() {
            branches.push((when, then));
        }
    }
    Ok(Transformed::yes(match otherwise {
        _ if !branches.is_empty() => Expr::Case(Case::new(None, branches, otherwise)),
        Some(value) => *value,
        None => lit(ScalarValue::try_new_null(&own)?),
    }))
}

fn function(call: ScalarFunction, context: &SimplifyContext) -> Result<Transformed<Expr>> {
    if call.name() == "coalesce" {
        return Ok(Transformed::yes(coalesce(call.args)));
    }
    if let Some(list) = membership(&call, context.schema()) {
        return Ok(Transformed::yes(list));
    }
    let ScalarFunction { func, args } = call;
    Ok(match func.simplify(args, context)? {
        ExprSimplifyResult::Simplified(expr) => Transformed::yes(expr),
        ExprSimplifyResult::Original(args) => {
            Transformed::no(Expr::ScalarFunction(ScalarFunction { func, args }))
        }
    })
}

/// CASE names each argument twice, so a volatile one is passed to a function instead.
fn coalesce(mut arguments: Vec<Expr>) -> Expr {
    let mut otherwise = arguments.pop().unwrap_or_default();
    if let Some(volatile) = arguments.iter().position(Expr::is_volatile) {
        let mut rest = arguments.split_off(volatile);
        let first = rest.remove(0);
        rest.push(otherwise);
        otherwise = first_not_null(first, coalesce(rest));
    }
    if arguments.is_empty() {
        return otherwise;
    }
    let branch = |value: Expr| (Box::new(value.clone().is_not_null()), Box::new(value));
    let branches = arguments.into_iter().map(branch).collect();
    Expr::Case(Case::new(None, branches, Some(Box::new(otherwise))))
}

/// `x = ANY (array)` as a list, which can narrow a scan.
fn membership(call: &ScalarFunction, schema: &DFSchema) -> Option<Expr> {
    let [Expr::Literal(op, _), needle, Expr::Literal(ScalarValue::List(array), _)] = &call.args[..]
    else {
        return None;
    };
    if call.name() != "any_of" || op.try_as_str()? != Some("=") || array.is_null(0) {
        return None;
    }
    let (items, field) = (array.value(0), needle.to_field(schema).ok()?.1);
    let own = field.data_type();
    let comparable = own == items.data_type() || own.is_integer() && items.data_type().is_integer();
    if !comparable || key_type(own, holds_jsonb(&field)).is_some() {
        return None;
    }
    let item = |at| exactly(&ScalarValue::try_from_array(&items, at).ok()?, own).map(lit);
    // An integer that the needle's type cannot hold is equal to none of its values.
    let list: Vec<_> = (0..items.len()).filter_map(item).collect();
    match list.len() {
        _ if items.is_empty() => Some(lit(false)),
        found if found < items.len() && !own.is_integer() => None,
        0 => unless_null(needle, own, false),
        _ => Some(needle.clone().in_list(list, false)),
    }
}
