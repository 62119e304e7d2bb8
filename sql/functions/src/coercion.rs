//! Converts the arguments of a call to the types of the function's parameters.

use std::sync::Arc;

use datafusion::arrow::datatypes::FieldRef;
use datafusion::common::{DFSchema, Result, ScalarValue};
use datafusion::logical_expr::expr::{Placeholder, ScalarFunction};
use datafusion::logical_expr::{Cast, Expr, ExprSchemable, ScalarUDF};
use meridian_sql_types::error::external;
use meridian_sql_types::{BaseType, PgType, SessionFormat, literal, text};

use crate::signature::{Given, Kind};
use crate::udf::{Udf, given};

/// Gives the arguments of a freshly planned call the types that its function takes, as far as that is done once:
/// literals are read, integers widened, parameters without a type get one. What the call means doesn't change
/// when the optimizer comes to know more of it.
///
/// # Errors
/// When no overload fits, or a literal is invalid for its parameter.
pub fn coerce_arguments(
    mut call: ScalarFunction,
    schema: &DFSchema,
    format: &SessionFormat,
) -> Result<ScalarFunction> {
    let Some(udf) = call.func.inner().downcast_ref::<Udf>() else { return Ok(call) };
    let field = |arg: &Expr| Ok(arg.to_field(schema)?.1);
    let fields: Vec<FieldRef> = call.args.iter().map(field).collect::<Result<_>>()?;
    let constants: Vec<_> = call.args.iter().map(literal_of).collect();
    let given = given(&fields, &constants);
    let function = udf.resolve(&given).map_err(external)?;
    let element = function.signature.element(&given).filter(|own| *own != PgType::Unknown);
    let target = |(at, given): (usize, &Given)| {
        let open = element.filter(|_| given.pg_type == PgType::Unknown).map(|own| match own {
            PgType::Varchar(_) => BaseType::Text,
            own => own.base(),
        });
        match (function.signature.parameter(at), open) {
            (Kind::Element, Some(element)) => Kind::Is(element.plain()),
            (Kind::Array, Some(element)) => Kind::Is(PgType::Array(element)),
            (other, _) => other,
        }
    };
    let targets: Vec<Kind> = given.iter().enumerate().map(target).collect();
    let func = Arc::new(ScalarUDF::from(Udf::settled(function)));
    for ((arg, given), target) in call.args.iter_mut().zip(&given).zip(targets) {
        settle_argument(arg, *given, target, format)?;
    }
    call.func = func;
    Ok(call)
}

fn literal_of(arg: &Expr) -> Option<&ScalarValue> {
    match arg {
        Expr::Literal(value, _) => Some(value),
        _ => None,
    }
}

/// Whether Arrow converts the type's values to the others' as PostgreSQL does.
fn is_plain(pg_type: PgType) -> bool {
    use PgType::{Float4, Float8, Int2, Int4, Int8};
    matches!(pg_type, Int2 | Int4 | Int8 | Float4 | Float8)
}

fn settle_argument(
    arg: &mut Expr,
    given: Given,
    target: Kind,
    format: &SessionFormat,
) -> Result<()> {
    if let Expr::Placeholder(Placeholder { field: field @ None, .. }) = arg {
        let target = match target {
            Kind::Is(target) => target,
            Kind::Array => PgType::Array(BaseType::Text),
            _ => PgType::Text,
        };
        *field = Some(Arc::new(target.field("", true)));
        return Ok(());
    }
    if let Expr::Literal(ScalarValue::Int64(Some(value)), _) = arg
        && given.small
        && target != Kind::Is(PgType::Int8)
    {
        *arg = Expr::Literal(ScalarValue::Int32(i32::try_from(*value).ok()), None);
    }
    let Kind::Is(target) = target else { return Ok(()) };
    if let Expr::Literal(ScalarValue::Utf8(Some(written)), None) = arg {
        if !target.is_string() && !target.is_oid() {
            let value = text::parse(target, written, format).map_err(external)?;
            *arg = literal(value, target);
        }
    } else if is_plain(target) && is_plain(given.pg_type) && given.pg_type != target && !given.small
    {
        let field = Arc::new(target.field("", true));
        *arg = Expr::Cast(Cast { expr: Box::new(std::mem::take(arg)), field });
    }
    Ok(())
}
