//! Constants as PostgreSQL types them.
//!
//! To PostgreSQL a quoted literal has no type until its context gives it one: in `id = '7'` it is
//! whatever `id` is, parsed as that type's text. DataFusion takes it for a string and converts the
//! other side. [`PgExprPlanner`] settles that where an operator is planned; [`settle`] does the same for
//! what no hook sees (IN, BETWEEN, CASE, ...) and for casts.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::config::ConfigOptions;
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::{Transformed, TreeNode};
use datafusion::common::{DFSchema, DataFusionError, ExprSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr, TypePlanner};
use datafusion::logical_expr::utils::merge_schema;
use datafusion::logical_expr::{BinaryExpr, Cast, Expr, ExprSchemable, LogicalPlan, Operator, lit};
use datafusion::sql::sqlparser::ast::{BinaryOperator, DataType as SqlType};

use super::{
    aggregates, cast, common, comparison, groups, guards, operators, reals, recursion, windows,
};
use crate::error::{SqlError, SqlState};
use crate::functions;
use crate::types::{self, BaseType, PG_TYPE_KEY, PgType, SessionFormat};

/// Resolves operands before DataFusion compares their types.
#[derive(Debug)]
pub(crate) struct PgExprPlanner {
    pub(crate) format: SessionFormat,
}

impl ExprPlanner for PgExprPlanner {
    fn plan_binary_op(
        &self,
        mut expr: RawBinaryExpr,
        schema: &DFSchema,
    ) -> Result<PlannerResult<RawBinaryExpr>> {
        cast::uncast(&mut expr.left);
        cast::uncast(&mut expr.right);
        // Nothing below applies to these, and finding an operand's type walks all of it.
        if matches!(expr.op, BinaryOperator::And | BinaryOperator::Or) {
            return Ok(PlannerResult::Original(expr));
        }
        for side in [&mut expr.left, &mut expr.right] {
            // Places and counts, of which DataFusion has some without a sign.
            if side.get_type(schema).is_ok_and(|own| own == DataType::UInt64) {
                *side = operators::cast(std::mem::take(side), PgType::Int8);
            }
        }
        let mut types = (type_of(&expr.left, schema), type_of(&expr.right, schema));
        if expr.op == BinaryOperator::AtArrow {
            resolve_parameter(&expr.op, &mut expr.right, types.0);
        }
        let arithmetic = is_arithmetic(&expr.op);
        if arithmetic || is_comparison(&expr.op) {
            if arithmetic && let Some(folded) = fold_integers(&expr)? {
                return Ok(PlannerResult::Planned(folded));
            }
            self.resolve_unknown(&expr.op, &mut expr.left, &expr.right, schema)?;
            self.resolve_unknown(&expr.op, &mut expr.right, &expr.left, schema)?;
            resolve_parameter(&expr.op, &mut expr.left, types.1);
            resolve_parameter(&expr.op, &mut expr.right, types.0);
            types = (type_of(&expr.left, schema), type_of(&expr.right, schema));
        }
        if arithmetic
            && let Some(call) = operators::own_scale(&expr.op, (&expr.left, &expr.right), schema)
        {
            return Ok(PlannerResult::Planned(call));
        }
        if let (Some(left), Some(right)) = types {
            operators::check_operands(&expr.op, left, right)?;
        }
        Ok(PlannerResult::Original(expr))
    }
}

fn is_arithmetic(op: &BinaryOperator) -> bool {
    use BinaryOperator::{Divide, Minus, Modulo, Multiply, Plus};
    matches!(op, Plus | Minus | Multiply | Divide | Modulo)
}

fn is_comparison(op: &BinaryOperator) -> bool {
    use BinaryOperator::{Eq, Gt, GtEq, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq)
}

/// The PostgreSQL type of an expression, if it has one yet.
fn type_of(expr: &Expr, schema: &dyn ExprSchema) -> Option<PgType> {
    match expr {
        Expr::Placeholder(Placeholder { field: None, .. })
        | Expr::Literal(ScalarValue::Null, _) => None,
        // DataFusion has it keep what is told of its input.
        Expr::Cast(cast) => Some(PgType::of_field(&cast.field)),
        expr => Some(PgType::of_field(&expr.to_field(schema).ok()?.1)),
    }
}

/// The text of a quoted literal.
pub(super) fn unknown_text(expr: &Expr) -> Option<&str> {
    match expr {
        Expr::Literal(ScalarValue::Utf8(Some(text)), None) => Some(text),
        _ => None,
    }
}

impl PgExprPlanner {
    /// Gives `operand` the type of `other`, if it is a quoted literal.
    fn resolve_unknown(
        &self,
        op: &BinaryOperator,
        operand: &mut Expr,
        other: &Expr,
        schema: &DFSchema,
    ) -> Result<()> {
        let Some(text) = unknown_text(operand) else {
            return Ok(());
        };
        let Some(mut target) = type_of(other, schema) else {
            return Ok(());
        };
        let of_time =
            matches!(target, PgType::Date | PgType::Time | PgType::Timestamp | PgType::Timestamptz);
        if matches!(op, BinaryOperator::Plus) && of_time {
            target = PgType::Interval;
        }
        if let Some(literal) = parsed(text, target, &self.format)? {
            *operand = literal;
        }
        Ok(())
    }
}

/// Gives a parameter without a type the one that an operator takes beside another.
fn resolve_parameter(op: &BinaryOperator, operand: &mut Expr, other: Option<PgType>) {
    if let (Expr::Placeholder(Placeholder { field: field @ None, .. }), Some(other)) =
        (operand, other)
    {
        let own = match other {
            PgType::Date | PgType::Time | PgType::Timestamp | PgType::Timestamptz
                if *op == BinaryOperator::Plus =>
            {
                PgType::Interval
            }
            PgType::Numeric { .. } => PgType::UnboundedNumeric,
            other => other,
        };
        *field = Some(Arc::new(own.field("", true)));
    }
}

/// The literal that `text` is as that type; `None` where a string will do.
pub(super) fn parsed(text: &str, target: PgType, format: &SessionFormat) -> Result<Option<Expr>> {
    let target = match target {
        // Its trailing blanks do not count.
        PgType::Char(_) => PgType::Char(None),
        PgType::Int2Vector => PgType::Array(BaseType::Int2),
        PgType::OidVector => PgType::Array(BaseType::Oid),
        PgType::Array(_) => target,
        _ if target.is_string() || target == PgType::Unknown || target.is_oid() => return Ok(None),
        _ => target,
    };
    let value = types::text::parse(compared(target), text, format).map_err(external)?;
    Ok(Some(literal(value, target)))
}

/// What a literal is parsed as that a value of this type is compared with: of a number any size.
fn compared(target: PgType) -> PgType {
    match target {
        PgType::Numeric { .. } => PgType::UnboundedNumeric,
        other => other,
    }
}

/// A literal that tells its type.
pub(crate) fn literal(value: ScalarValue, pg_type: PgType) -> Expr {
    let field = pg_type.field("", true);
    let metadata = (!field.metadata().is_empty()).then(|| FieldMetadata::from(&field));
    Expr::Literal(value, metadata)
}

/// Arithmetic on two integer literals, done now, so that it can't wrap later.
fn fold_integers(expr: &RawBinaryExpr) -> Result<Option<Expr>> {
    use BinaryOperator::{Divide, Minus, Modulo, Multiply, Plus};
    let integer = |expr: &Expr| match expr {
        Expr::Literal(ScalarValue::Int32(Some(v)), _) => Some((i128::from(*v), true)),
        Expr::Literal(ScalarValue::Int64(Some(v)), _) => Some((i128::from(*v), false)),
        _ => None,
    };
    let (Some((a, a_small)), Some((b, b_small))) = (integer(&expr.left), integer(&expr.right))
    else {
        return Ok(None);
    };
    let value = match expr.op {
        Plus => a + b,
        Minus => a - b,
        Multiply => a * b,
        // PostgreSQL calculates with constants while planning, too.
        Divide | Modulo if b == 0 => {
            let error = SqlError::new(SqlState::DIVISION_BY_ZERO, "division by zero");
            return Err(external(error));
        }
        _ => return Ok(None),
    };
    let out_of_range = |name: &str| {
        let message = format!("{name} out of range");
        external(SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, message))
    };
    let value = if a_small && b_small {
        ScalarValue::Int32(Some(i32::try_from(value).map_err(|_| out_of_range("integer"))?))
    } else {
        ScalarValue::Int64(Some(i64::try_from(value).map_err(|_| out_of_range("bigint"))?))
    };
    Ok(Some(Expr::Literal(value, None)))
}

/// Types by their PostgreSQL names.
#[derive(Debug)]
pub(crate) struct PgTypePlanner;

impl TypePlanner for PgTypePlanner {
    fn plan_type_field(
        &self,
        sql_type: &SqlType,
    ) -> Result<Option<datafusion::arrow::datatypes::FieldRef>> {
        let pg_type = PgType::from_sql(sql_type).map_err(external)?;
        let mut field = pg_type.field("", true);
        if pg_type == PgType::Text {
            // Else it would keep what is told of the document that becomes a text.
            field = field.with_metadata([(PG_TYPE_KEY.to_owned(), pg_type.to_string())].into());
        }
        Ok(Some(Arc::new(field)))
    }
}

/// The format of the session for which a function is called.
pub(crate) fn session_format(options: &ConfigOptions) -> Result<SessionFormat> {
    SessionFormat::parse(options.execution.time_zone.as_deref().unwrap_or("UTC")).map_err(external)
}

pub(crate) fn external(error: SqlError) -> DataFusionError {
    DataFusionError::External(Box::new(error))
}

/// Settles quoted literals and casts everywhere in a fresh plan. Constants are read in a format of their own:
/// a view's are those of when it was made.
pub(crate) fn settle(
    plan: LogicalPlan,
    constants: &SessionFormat,
    format: &SessionFormat,
) -> Result<LogicalPlan> {
    let settled = plan.transform_up_with_subqueries(|node| {
        let node = match node {
            LogicalPlan::Union(union) => common::union(union, (constants, format))?,
            LogicalPlan::Join(join) => common::set_operation(join, (constants, format))?,
            LogicalPlan::RecursiveQuery(query) => {
                LogicalPlan::RecursiveQuery(recursion::typed(query, (constants, format))?)
            }
            node => node,
        };
        let schema = merge_schema(&node.inputs());
        let names = NamePreserver::new(&node);
        let limits = matches!(node, LogicalPlan::Limit(_));
        let sorts = matches!(node, LogicalPlan::Sort(_));
        let formats = (constants, format);
        let settled = |expr: Expr| {
            let name = names.save(&expr);
            let mut expr = settle_expression(expr, &schema, formats)?;
            if sorts {
                comparison::to_key(&mut expr, &schema);
            }
            Ok(Transformed::yes(name.restore(expr)))
        };
        let node = node.map_expressions(|expr| match expr {
            Expr::GroupingSet(_) => expr.map_children(settled),
            _ if limits => settled(operators::cast(expr, PgType::Int8)),
            _ => settled(expr),
        })?;
        // An input's types may have changed below.
        groups::merged(node.data.recompute_schema()?).map(Transformed::yes)
    })?;
    Ok(settled.data)
}

/// Settles an expression that stands alone.
pub(crate) fn settle_expression(
    expr: Expr,
    schema: &DFSchema,
    formats: cast::Formats<'_>,
) -> Result<Expr> {
    Ok(expr.transform_up(|expr| settle_expr(expr, schema, formats))?.data)
}

fn settle_expr(
    expr: Expr,
    schema: &DFSchema,
    (constants, format): cast::Formats<'_>,
) -> Result<Transformed<Expr>> {
    match expr {
        Expr::InList(list) => {
            comparison::in_list(list, schema, (constants, format)).map(Transformed::yes)
        }
        Expr::Between(between) => {
            comparison::between(between, schema, (constants, format)).map(Transformed::yes)
        }
        // A pattern sees the blanks of a `char(n)`.
        Expr::Like(mut like) if matches!(type_of(&like.expr, schema), Some(PgType::Char(_))) => {
            *like.expr = functions::call("with_padding", vec![*like.expr]).unwrap_or_default();
            Ok(Transformed::yes(Expr::Like(like)))
        }
        Expr::Cast(Cast { expr: inner, field }) => {
            let target = PgType::of_field(&field);
            if let Expr::Placeholder(Placeholder { id, field: None }) = *inner {
                let field = Arc::new(target.field("", true));
                let typed = Expr::Placeholder(Placeholder { id, field: Some(field) });
                return Ok(Transformed::yes(typed));
            }
            cast::settle(*inner, (target, field), schema, (constants, format))
        }
        Expr::ScalarFunction(call) => {
            let call = functions::settle(call, schema, constants)?;
            common::call(call, schema, (constants, format)).map(|call| Transformed::yes(call.data))
        }
        Expr::Case(case) => common::case(case, schema, (constants, format)),
        Expr::BinaryExpr(binary) => operators::settled(binary, schema, (constants, format)),
        Expr::AggregateFunction(mut call) => {
            let params = &mut call.params;
            guards::filter_arguments(&mut params.args, params.filter.as_deref(), schema);
            for by in &mut params.order_by {
                let key = std::slice::from_mut(&mut by.expr);
                guards::filter_arguments(key, params.filter.as_deref(), schema);
            }
            aggregates::settle_arguments(&call.func, &mut params.args, schema)?;
            if params.distinct && call.func.name() == "count" {
                params.args.iter_mut().for_each(|argument| comparison::to_key(argument, schema));
            }
            comparison::to_sort_keys(&mut params.order_by, schema);
            Ok(Transformed::yes(Expr::AggregateFunction(call)))
        }
        Expr::WindowFunction(mut call) => {
            windows::settle(&mut call, schema, (constants, format))?;
            Ok(Transformed::yes(Expr::WindowFunction(call)))
        }
        Expr::Negative(inner) => match type_of(&inner, schema) {
            // There is one more integer below zero than above.
            Some(PgType::Int2 | PgType::Int4 | PgType::Int8) => {
                let zero = ScalarValue::new_zero(&inner.get_type(schema)?)?;
                let negative = BinaryExpr::new(Box::new(lit(zero)), Operator::Minus, inner);
                operators::settled(negative, schema, (constants, format))
                    .map(|e| Transformed::yes(e.data))
            }
            own => Ok(match own.and_then(|own| reals::negated(&inner, own)) {
                Some(negated) => Transformed::yes(negated),
                None => Transformed::no(Expr::Negative(inner)),
            }),
        },
        other => Ok(Transformed::no(other)),
    }
}
