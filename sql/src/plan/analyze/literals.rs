//! Types literals as PostgreSQL does.
//!
//! In PostgreSQL a quoted literal takes its type from the context: in `id = '7'` it is parsed as
//! the type of `id`. DataFusion treats it as a string and converts the other side.
//! [`PgExprPlanner`] coerces the literal where an operator is planned, and
//! [`coerce`](super::coerce) does so in casts and in what no hook sees, such as IN, BETWEEN and
//! CASE.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::{DFSchema, ExprSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::Placeholder;
use datafusion::logical_expr::planner::{ExprPlanner, PlannerResult, RawBinaryExpr, TypePlanner};
use datafusion::logical_expr::{Expr, ExprSchemable};
use datafusion::sql::sqlparser::ast::{BinaryOperator, DataType as SqlType};
use meridian_sql_catalog::CatalogSnapshot;
use meridian_sql_types::error::external;
use meridian_sql_types::{
    BaseType, PG_TYPE_KEY, PgType, SessionFormat, SqlError, SqlState, literal,
};

use super::{cast, operators};
use crate::plan::user_objects::type_named;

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
pub(super) fn type_of(expr: &Expr, schema: &dyn ExprSchema) -> Option<PgType> {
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
    let value =
        meridian_sql_types::text::parse(compared(target), text, format).map_err(external)?;
    Ok(Some(literal(value, target)))
}

/// What a literal is parsed as that a value of this type is compared with: of a number any size.
fn compared(target: PgType) -> PgType {
    match target {
        PgType::Numeric { .. } => PgType::UnboundedNumeric,
        other => other,
    }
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
#[derive(Debug, Default)]
pub(crate) struct PgTypePlanner {
    pub(crate) catalog: Arc<CatalogSnapshot>,
    pub(crate) search_path: Arc<[String]>,
}

impl TypePlanner for PgTypePlanner {
    fn plan_type_field(
        &self,
        sql_type: &SqlType,
    ) -> Result<Option<datafusion::arrow::datatypes::FieldRef>> {
        let pg_type = type_named(&self.catalog, &self.search_path, sql_type).map_err(external)?;
        let mut field = pg_type.field("", true);
        if pg_type == PgType::Text {
            // Else it would keep what is told of the document that becomes a text.
            field = field.with_metadata([(PG_TYPE_KEY.to_owned(), pg_type.to_string())]);
        }
        Ok(Some(Arc::new(field)))
    }
}
