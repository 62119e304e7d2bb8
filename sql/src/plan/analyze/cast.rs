//! Conversions between types as PostgreSQL makes them.
//!
//! Arrow does the few conversions for which it agrees with PostgreSQL, such as widening an integer.
//! Any other cast becomes a call of [`function`], which uses [`assign`].

use std::sync::Arc;

use datafusion::arrow::array::new_empty_array;
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::metadata::FieldMetadata;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::ScalarFunction;
use datafusion::logical_expr::{
    Cast, ColumnarValue, Expr, ExprSchemable, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, Volatility, lit,
};
use meridian_sql_types::error::external;
use meridian_sql_types::{
    BaseType, PG_TYPE_KEY, PgType, SessionFormat, SqlError, assign, literal, text,
};

use super::operators::category;

pub(crate) const NAME: &str = crate::expr::CAST;
/// How a statement's constants are read, and how it reads and writes everything else.
pub(crate) type Formats<'f> = (&'f SessionFormat, &'f SessionFormat);

/// An expression of another type, as an implicit cast makes it.
pub(crate) fn to(
    inner: Expr,
    target: PgType,
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<Expr> {
    coerce(inner, (target, Arc::new(target.field("", true))), schema, formats).data()
}

/// An integer literal as another integer, if that holds it.
fn integer(value: &ScalarValue, target: PgType) -> Option<ScalarValue> {
    let value = match value {
        ScalarValue::Int64(value) => (*value)?,
        ScalarValue::Int32(value) => (*value)?.into(),
        ScalarValue::Int16(value) => (*value)?.into(),
        _ => return None,
    };
    Some(match target {
        PgType::Int2 => ScalarValue::Int16(Some(value.try_into().ok()?)),
        PgType::Int4 => ScalarValue::Int32(Some(value.try_into().ok()?)),
        PgType::Int8 => ScalarValue::Int64(Some(value)),
        _ => return None,
    })
}

/// Takes the cast off an integer literal, which then has its type.
pub(super) fn uncast(expr: &mut Expr) {
    if let Expr::Cast(Cast { expr: inner, field }) = expr {
        uncast(inner);
        if let Expr::Literal(value, _) = inner.as_ref()
            && let Some(value) = integer(value, PgType::of_field(field))
        {
            *expr = Expr::Literal(value, None);
        }
    }
}

/// A constant that tells its type, where one without would be another: a quoted literal may become anything, a
/// small integer is no `bigint`.
pub(crate) fn told_as(value: ScalarValue, pg_type: PgType) -> Expr {
    let told = [(PG_TYPE_KEY.to_owned(), pg_type.tag())];
    let field = Field::new("", value.data_type(), true).with_metadata(told);
    Expr::Literal(value, Some(FieldMetadata::from(&field)))
}

/// A cast of a fresh plan, as it will be carried out.
pub(super) fn coerce(
    inner: Expr,
    (target, field): (PgType, FieldRef),
    schema: &DFSchema,
    (constants, format): Formats<'_>,
) -> Result<Transformed<Expr>> {
    if let Expr::Literal(value, _) = &inner
        && let Some(value) = integer(value, target)
    {
        let literal = if target == PgType::Int8 { told_as(value, target) } else { lit(value) };
        return Ok(Transformed::yes(literal));
    }
    if let Expr::Literal(ScalarValue::Utf8(Some(text)), None) = &inner
        && !target.is_oid()
        && (!target.is_array() || matches!(target, PgType::Array(_)))
    {
        let value = match target {
            // With the scale that it is written with.
            PgType::UnboundedNumeric | PgType::Array(_) => text::parse(target, text, constants),
            _ => explicit(text, target, constants),
        };
        let value = value.map_err(external)?;
        let literal =
            if target == PgType::Text { told_as(value, target) } else { literal(value, target) };
        return Ok(Transformed::yes(literal));
    }
    let from = match &inner {
        Expr::Literal(ScalarValue::Null, _) => None,
        inner => Some(PgType::of_field(&inner.to_field(schema)?.1)),
    };
    let Some(from) = from else {
        return Ok(Transformed::no(Expr::Cast(Cast { expr: Box::new(inner), field })));
    };
    if target == PgType::UnboundedNumeric && from.is_number() {
        let data_type = match from {
            // A number without a declared size keeps the size that it has.
            PgType::UnboundedNumeric => return Ok(Transformed::yes(inner)),
            PgType::Numeric { precision, scale } => Some(DataType::Decimal128(precision, scale)),
            PgType::Int2 => Some(DataType::Decimal128(5, 0)),
            PgType::Int4 => Some(DataType::Decimal128(10, 0)),
            PgType::Int8 => Some(DataType::Decimal128(19, 0)),
            _ => None,
        };
        if let Some(data_type) = data_type {
            let field = Arc::new(Field::new("", data_type, true));
            return Ok(Transformed::yes(Expr::Cast(Cast { expr: Box::new(inner), field })));
        }
    }
    if arrow_agrees(from, target) {
        return Ok(Transformed::no(Expr::Cast(Cast { expr: Box::new(inner), field })));
    }
    // A cast that does not exist is refused even if there are no rows.
    assign::cast_array(&new_empty_array(&from.arrow_type()), from, target, format)
        .map_err(external)?;
    if let Expr::Literal(value, _) = &inner {
        let value = assign::cast(value, from, target, format).map_err(external)?;
        let told = target == PgType::Text;
        let literal = if told { told_as(value, target) } else { literal(value, target) };
        return Ok(Transformed::yes(literal));
    }
    let zone = Expr::Literal(ScalarValue::from(format.to_string()), None);
    let arguments = vec![inner, named(from), named(target), zone];
    let call = ScalarFunction::new_udf(function(), arguments);
    Ok(Transformed::yes(Expr::ScalarFunction(call)))
}

/// An expression of that type, where DataFusion would only know that it is a string.
pub(crate) fn told(expr: Expr, pg_type: PgType) -> Expr {
    match pg_type.base() {
        _ if matches!(pg_type, PgType::Enum(_)) => itself(expr, pg_type),
        BaseType::Json | BaseType::Jsonb | BaseType::Varchar | BaseType::Char => {
            itself(expr, pg_type)
        }
        _ => expr,
    }
}

/// A cast of an expression of that type to that type.
pub(crate) fn itself(expr: Expr, pg_type: PgType) -> Expr {
    converted(expr, pg_type, pg_type)
}

/// A cast that does not depend on the session's settings.
pub(crate) fn converted(expr: Expr, from: PgType, target: PgType) -> Expr {
    let zone = Expr::Literal(ScalarValue::from("UTC"), None);
    let arguments = vec![expr, named(from), named(target), zone];
    Expr::ScalarFunction(ScalarFunction::new_udf(function(), arguments))
}

fn named(pg_type: PgType) -> Expr {
    Expr::Literal(ScalarValue::Utf8(Some(pg_type.tag())), None)
}

/// Whether Arrow converts as PostgreSQL does.
fn arrow_agrees(from: PgType, target: PgType) -> bool {
    use PgType::{Float4, Float8, Int2, Int4, Int8, Name, Numeric, Text, Varchar};
    let of_catalogs = |own: PgType| own.base().plain().is_oid() || category(own).is_none();
    match (from, target) {
        (Int2 | Int4 | Int8, Int2 | Int4 | Int8 | Float4 | Float8 | Numeric { .. })
        | (Float4, Float8) => true,
        (_, Text | Varchar(None) | Name) if from.is_string() => true,
        _ if from.is_oid() || target.is_oid() => true,
        _ if from.is_array() || target.is_array() => {
            let vector = |own| matches!(own, PgType::Int2Vector | PgType::OidVector);
            vector(from)
                || vector(target)
                || target.is_array() && of_catalogs(target) && target.base() != BaseType::Json
        }
        _ => from == target,
    }
}

/// Whether a call is a cast whose result depends on the session's time zone or date style.
pub(crate) fn depends_on_time_zone(call: &ScalarFunction) -> bool {
    let type_at = |place: usize| type_argument(call.args.get(place)?.as_literal()).ok();
    let is_date = |own| matches!(own, PgType::Date | PgType::Timestamp | PgType::Timestamptz);
    let Some((from, to)) =
        type_at(1).zip(type_at(2)).filter(|(from, to)| call.name() == NAME && from != to)
    else {
        return false;
    };
    [(from, to), (to, from)]
        .into_iter()
        .any(|(one, other)| one == PgType::Timestamptz || is_date(one) && other.is_string())
}

/// The type that a call of [`function`] casts to.
pub(crate) fn target_of(call: &ScalarFunction) -> Option<PgType> {
    type_argument(call.args.get(2)?.as_literal()).ok()
}

/// The function that casts.
pub(crate) fn function() -> Arc<ScalarUDF> {
    let signature = Signature::any(4, Volatility::Immutable);
    Arc::new(ScalarUDF::from(CastFunction { signature }))
}

/// A quoted literal under an explicit cast, which cuts what is too long.
fn explicit(text: &str, target: PgType, format: &SessionFormat) -> Result<ScalarValue, SqlError> {
    let value = ScalarValue::Utf8(Some(text.to_owned()));
    assign::cast(&value, PgType::Unknown, target, format)
}

/// `meridian_cast(value, 'from', 'to', 'format')`: with the session's format, so that a leader
/// elsewhere comes to the same result.
#[derive(Debug, PartialEq, Eq, Hash)]
struct CastFunction {
    signature: Signature,
}

fn type_argument(value: Option<&ScalarValue>) -> Result<PgType> {
    match value {
        Some(ScalarValue::Utf8(Some(name))) => PgType::from_text(name).map_err(external),
        _ => internal_err!("{NAME} needs the names of two types"),
    }
}

impl ScalarUDFImpl for CastFunction {
    fn name(&self) -> &'static str {
        NAME
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("{NAME} answers by its arguments")
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs) -> Result<FieldRef> {
        let target = type_argument(args.scalar_arguments.get(2).copied().flatten())?;
        let given = args.arg_fields.first().map_or(&DataType::Null, |field| field.data_type());
        Ok(Arc::new(target.field(NAME, true).with_data_type(target.arrow_type_like(given))))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let scalar = |position: usize| match args.args.get(position) {
            Some(ColumnarValue::Scalar(value)) => type_argument(Some(value)),
            _ => internal_err!("{NAME} needs the names of two types"),
        };
        let (from, target) = (scalar(1)?, scalar(2)?);
        let Some(ColumnarValue::Scalar(ScalarValue::Utf8(Some(format)))) = args.args.get(3) else {
            return internal_err!("{NAME} needs the session's format");
        };
        let format = SessionFormat::parse(format).map_err(external)?;
        match args.args.first() {
            Some(ColumnarValue::Scalar(value)) => {
                let value = assign::cast(value, from, target, &format).map_err(external)?;
                Ok(ColumnarValue::Scalar(value))
            }
            Some(ColumnarValue::Array(array)) => {
                let array = assign::cast_array(array, from, target, &format).map_err(external)?;
                Ok(ColumnarValue::Array(array))
            }
            None => internal_err!("{NAME} without arguments"),
        }
    }
}
