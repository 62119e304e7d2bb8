//! Comparisons. Operands get a common type, and are replaced by their sort keys
//! ([`meridian_sql_types::order`]) where Arrow would compare them differently from PostgreSQL.

use std::convert::Infallible;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::array::{ArrayRef, BooleanArray};
use datafusion::arrow::compute::kernels::cmp::{eq, gt, lt};
use datafusion::arrow::compute::kernels::zip::zip;
use datafusion::arrow::compute::{cast as arrow_cast, is_null, nullif, or_kleene};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef};
use datafusion::common::{DFSchema, Result, ScalarValue, internal_err};
use datafusion::logical_expr::expr::{Case, InList, ScalarFunction};
use datafusion::logical_expr::{
    Between, ColumnarValue, Expr, ExprSchemable, Operator, ReturnFieldArgs, ScalarFunctionArgs,
    ScalarUDF, ScalarUDFImpl, Signature, SortExpr, Volatility, binary_expr, lit,
};
use meridian_sql_functions::arithmetic::numeric::{self, Operation};
use meridian_sql_parser::limits::shallow;
use meridian_sql_types::error::external;
use meridian_sql_types::order::{self, holds_jsonb};
use meridian_sql_types::{EnumType, PgType, UNCONSTRAINED};

use super::cast::{self, Formats};
use super::common_type::{known, unify};
use super::literals::{parsed, unknown_text};
use super::operators::{category, undefined};
use crate::plan::decorrelate::depends_on_query;

/// Whether an operator compares its operands.
pub(crate) fn compares(op: Operator) -> bool {
    use Operator::{Eq, Gt, GtEq, IsDistinctFrom, IsNotDistinctFrom, Lt, LtEq, NotEq};
    matches!(op, Eq | NotEq | Lt | LtEq | Gt | GtEq | IsDistinctFrom | IsNotDistinctFrom)
}

/// `left op right`, as PostgreSQL compares them.
///
/// # Errors
/// `42883` if it has no such operator.
pub(crate) fn binary(
    mut left: Expr,
    op: Operator,
    mut right: Expr,
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<Expr> {
    let (Some((l, _)), Some((r, _))) = (known(&left, schema), known(&right, schema)) else {
        return match (unknown_text(&left).is_some(), unknown_text(&right).is_some()) {
            (true, false) if read_like(&mut left, &right, schema, formats)? => {
                binary(left, op, right, schema, formats)
            }
            (false, true) if read_like(&mut right, &left, schema, formats)? => {
                binary(left, op, right, schema, formats)
            }
            _ => Ok(binary_expr(left, op, right)),
        };
    };
    if category(l).zip(category(r)).is_some_and(|(l, r)| l != r) {
        return Err(external(undefined(op, l, r)));
    }
    if let (PgType::Enum(_), PgType::Enum(_)) = (l, r) {
        if l.oid() != r.oid() {
            return Err(external(undefined(op, l, r)));
        }
        if matches!(op, Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq) {
            to_order_key(&mut left, schema);
            to_order_key(&mut right, schema);
        }
    }
    if let Some(common) = operand_type((&left, l), (&right, r), formats) {
        for (operand, own) in [(&mut left, l), (&mut right, r)] {
            if own.oid() != common.oid() {
                *operand = cast::to(std::mem::take(operand), common, schema, formats)?;
            }
        }
    }
    let types = (left.get_type(schema)?, right.get_type(schema)?);
    if numeric::exceeds_decimal(op, &types.0, &types.1) {
        left = numeric::call(Operation::Own, vec![left]);
        right = numeric::call(Operation::Own, vec![right]);
    }
    // Arrow compares a float with a constant correctly, and a bare column can narrow a scan.
    if !(types.0.is_floating() && (is_constant(&left) || is_constant(&right))) {
        to_key(&mut left, schema);
        to_key(&mut right, schema);
    }
    Ok(binary_expr(left, op, right))
}

fn is_constant(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal(..) | Expr::Placeholder(_))
}

/// Reads a quoted literal as a value of the other operand's type; whether it has a type now.
fn read_like(
    literal: &mut Expr,
    other: &Expr,
    schema: &DFSchema,
    (constants, _): Formats<'_>,
) -> Result<bool> {
    let Some((text, (target, _))) = unknown_text(literal).zip(known(other, schema)) else {
        return Ok(false);
    };
    Ok(parsed(text, target, constants)?.map(|typed| *literal = typed).is_some())
}

/// The type that PostgreSQL converts both operands to, where DataFusion would choose another.
fn operand_type(
    (left, l): (&Expr, PgType),
    (right, r): (&Expr, PgType),
    (_, format): Formats<'_>,
) -> Option<PgType> {
    use PgType::{Char, Date, Float4, Float8, Timestamp, Timestamptz, Varchar};
    // In UTC either operand can be converted. Converting the constant keeps an index usable.
    let constant_in_utc = |operand: &Expr| {
        format.time_zone.name() == "UTC" && !operand.any_column_refs() && !operand.contains_outer()
    };
    match (l, r) {
        _ if l == r => None,
        (Float4 | Float8, other) | (other, Float4 | Float8) if other.is_number() => Some(Float8),
        (Char(_), Varchar(_)) | (Varchar(_), Char(_)) => Some(Char(None)),
        (Timestamp, Timestamptz) if constant_in_utc(right) => Some(Timestamp),
        (Timestamptz, Timestamp) if constant_in_utc(left) => Some(Timestamp),
        (Date | Timestamp, Timestamptz) | (Timestamptz, Date | Timestamp) => Some(Timestamptz),
        (Date, Timestamp) | (Timestamp, Date) => Some(Timestamp),
        (PgType::Array(one), PgType::Array(other)) => {
            let element =
                operand_type((left, one.plain()), (right, other.plain()), (format, format));
            element.map(|element| PgType::Array(element.base()))
        }
        _ => None,
    }
}

/// `x BETWEEN a AND b` as two comparisons.
pub(super) fn between(between: Between, schema: &DFSchema, formats: Formats<'_>) -> Result<Expr> {
    let Between { expr, negated, low, high } = between;
    let (above, both, below) = match negated {
        true => (Operator::Lt, Operator::Or, Operator::Gt),
        false => (Operator::GtEq, Operator::And, Operator::LtEq),
    };
    let low = binary(expr.as_ref().clone(), above, *low, schema, formats)?;
    Ok(binary_expr(low, both, binary(*expr, below, *high, schema, formats)?))
}

/// `x IN (a, b)`. Constants stay a list, which has one type with `x`.
pub(super) fn in_list(list: InList, schema: &DFSchema, formats: Formats<'_>) -> Result<Expr> {
    let InList { expr: mut needle, mut list, negated } = list;
    let (op, both) =
        if negated { (Operator::NotEq, Operator::And) } else { (Operator::Eq, Operator::Or) };
    // DataFusion takes a list for constant if it can compute it without a row, as it can a CASE.
    let varies =
        |item: &Expr| item.any_column_refs() || item.is_volatile() || depends_on_query(item);
    let own = known(&needle, schema).and_then(|(own, _)| category(own));
    let differs = |item: &Expr| {
        let other = known(item, schema).and_then(|(other, _)| category(other));
        own.zip(other).is_some_and(|(own, other)| own != other)
    };
    let singly = list.len() == 1 || list.iter().any(|item| varies(item) || differs(item));
    if singly && (list.len() == 1 || !needle.is_volatile()) {
        let compare = |item| binary(needle.as_ref().clone(), op, item, schema, formats);
        let comparisons = list.into_iter().map(compare).collect::<Result<_>>()?;
        let join = |one, other| Ok::<_, Infallible>(binary_expr(one, both, other));
        let Ok(all) = shallow(comparisons, join);
        return Ok(all.unwrap_or(lit(negated)));
    }
    let operands = std::iter::once(needle.as_mut()).chain(&mut list).collect();
    to_common_keys("IN", operands, schema, formats)?;
    Ok(Expr::InList(InList { expr: needle, list, negated }))
}

/// Makes expressions comparable with the first one.
pub(super) fn to_common_keys(
    what: &str,
    mut operands: Vec<&mut Expr>,
    schema: &DFSchema,
    formats: Formats<'_>,
) -> Result<()> {
    let first = operands.first().and_then(|first| known(first, schema));
    // A column that holds the constants exactly is left alone, so that it can narrow a scan.
    let exact = first.is_some_and(|(own, data_type)| {
        matches!(data_type, DataType::Decimal128(..)) && own.is_number()
    }) && operands
        .iter()
        .all(|operand| known(operand, schema).is_some_and(|(_, own)| numeric::is_narrow(&own)));
    if !exact {
        unify(what, &mut operands, schema, formats)?;
    }
    for operand in operands {
        to_key(operand, schema);
    }
    Ok(())
}

/// Replaces an expression by its key, if its type has keys.
pub(super) fn to_key(expr: &mut Expr, schema: &DFSchema) {
    let Ok((_, field)) = expr.to_field(schema) else { return };
    let jsonb = holds_jsonb(&field);
    if order::key_type(field.data_type(), jsonb).is_some() && !is_key(expr) {
        *expr = call(Kind::Key, jsonb, vec![std::mem::take(expr)]);
    }
}

/// `column = value` for a column of this type. Returns `None` if the column cannot hold the value.
pub(crate) fn equal_to(column: Expr, of: &DataType, value: &ScalarValue) -> Option<Expr> {
    let key = |value: &ScalarValue| {
        ScalarValue::try_from_array(&order::keys(&value.to_array().ok()?, false).ok()?, 0).ok()
    };
    let mut value = value.clone();
    if value.data_type() != *of {
        let own = value.data_type();
        let given = if own == UNCONSTRAINED { key(&value)? } else { value };
        let is_exact = |it: &ScalarValue| it.cast_to(&own).is_ok_and(|back| back == given);
        value = given.cast_to(of).ok().filter(is_exact)?;
    }
    // Arrow compares a float with a constant correctly.
    Some(match order::key_type(of, false).filter(|_| !of.is_floating()) {
        Some(_) => call(Kind::Key, false, vec![column]).eq(lit(key(&value)?)),
        None => column.eq(lit(value)),
    })
}

/// The same where order matters. Enum values are equal if their labels are, but sort by position.
pub(super) fn to_order_key(expr: &mut Expr, schema: &DFSchema) {
    let named = if let Expr::Alias(alias) = expr { alias.expr.as_mut() } else { &mut *expr };
    if let Expr::ScalarFunction(row) = named
        && ["struct", "record_of"].contains(&row.name())
    {
        for field in &mut row.args {
            if matches!(known(field, schema), Some((PgType::Enum(_), _))) {
                to_order_key(field, schema);
            }
        }
    }
    match known(expr, schema) {
        Some((PgType::Enum(own), _)) => {
            *expr = translated(std::mem::take(expr), own, |label, rank| (label, rank));
        }
        _ => to_key(expr, schema),
    }
}

/// Maps between the labels of an enum type and their positions, in the direction that `pair` gives.
pub(super) fn translated(expr: Expr, own: EnumType, pair: fn(Expr, Expr) -> (Expr, Expr)) -> Expr {
    let pairs = own.labels().iter().zip(0_i32..).map(|(label, rank)| pair(lit(label), lit(rank)));
    let pairs: Vec<_> = pairs.map(|(from, to)| (Box::new(from), Box::new(to))).collect();
    if pairs.is_empty() { expr } else { Expr::Case(Case::new(Some(Box::new(expr)), pairs, None)) }
}

/// The same for the expressions of ORDER BY.
pub(super) fn to_sort_keys(order: &mut [SortExpr], schema: &DFSchema) {
    for by in order {
        to_order_key(&mut by.expr, schema);
    }
}

/// Whether an expression is a key already, as in the plan of a view.
pub(super) fn is_key(expr: &Expr) -> bool {
    match expr {
        Expr::Alias(alias) => is_key(&alias.expr),
        Expr::ScalarFunction(call) => {
            let function = call.func.inner().downcast_ref::<Keyed>();
            function.is_some_and(|function| function.kind == Kind::Key)
        }
        _ => false,
    }
}

/// The functions that compare by keys.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(super) enum Kind {
    /// The key of a value.
    Key,
    /// The greater of two values, or the first if they are equal. NULL is ignored.
    Greatest,
    Least,
    NullIf,
}

/// Each kind has a function for `jsonb`, which its arguments' Arrow type does not reveal.
const NAMES: [(Kind, bool, &str); 8] = [
    (Kind::Key, false, crate::exec::scan::ranges::COMPARISON_KEY),
    (Kind::Key, true, "jsonb_comparison_key"),
    (Kind::Greatest, false, "greatest_by_key"),
    (Kind::Greatest, true, "jsonb_greatest"),
    (Kind::Least, false, "least_by_key"),
    (Kind::Least, true, "jsonb_least"),
    (Kind::NullIf, false, "nullif_by_key"),
    (Kind::NullIf, true, "jsonb_nullif"),
];

static FUNCTIONS: LazyLock<[Arc<ScalarUDF>; 8]> = LazyLock::new(|| {
    NAMES.map(|(kind, jsonb, name)| {
        let signature = Signature::variadic_any(Volatility::Immutable);
        Arc::new(ScalarUDF::from(Keyed { kind, jsonb, name, signature }))
    })
});

pub(crate) fn functions() -> Vec<Arc<ScalarUDF>> {
    FUNCTIONS.to_vec()
}

pub(super) fn call(kind: Kind, jsonb: bool, arguments: Vec<Expr>) -> Expr {
    let place = NAMES.iter().position(|known| (known.0, known.1) == (kind, jsonb));
    let function = Arc::clone(&FUNCTIONS[place.unwrap_or_default()]);
    Expr::ScalarFunction(ScalarFunction::new_udf(function, arguments))
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Keyed {
    kind: Kind,
    jsonb: bool,
    name: &'static str,
    signature: Signature,
}

impl Keyed {
    fn choose(&self, first: &ArrayRef, second: &ArrayRef) -> Result<ArrayRef> {
        let key = |values| order::keys(values, self.jsonb).map_err(external);
        let (one, other) = (key(first)?, key(second)?);
        let better: BooleanArray = match self.kind {
            Kind::Greatest => gt(&other, &one)?,
            Kind::Least => lt(&other, &one)?,
            Kind::NullIf | Kind::Key => return Ok(nullif(first, &eq(&one, &other)?)?),
        };
        Ok(zip(&or_kleene(&is_null(first)?, &better)?, second, first)?)
    }
}

impl ScalarUDFImpl for Keyed {
    fn name(&self) -> &str {
        self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        internal_err!("the type of {} depends on its arguments", self.name)
    }

    fn return_field_from_args(&self, args: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        let types = || args.arg_fields.iter().map(|field| field.data_type());
        let own = types().find(|own| !own.is_null()).unwrap_or(&DataType::Null);
        let key = order::key_type(own, self.jsonb).filter(|_| self.kind == Kind::Key);
        Ok(Arc::new(Field::new(self.name, key.unwrap_or_else(|| own.clone()), true)))
    }

    fn invoke_with_args(&self, args: ScalarFunctionArgs) -> Result<ColumnarValue> {
        let own = args.return_field.data_type();
        let answer = match ColumnarValue::values_to_arrays(&args.args)?.as_slice() {
            [values] => order::keys(values, self.jsonb).map_err(external)?,
            [first, second] => self.choose(&arrow_cast(first, own)?, &arrow_cast(second, own)?)?,
            _ => return internal_err!("{} takes one or two arguments", self.name),
        };
        if args.args.iter().all(|arg| matches!(arg, ColumnarValue::Scalar(_))) {
            return Ok(ColumnarValue::Scalar(ScalarValue::try_from_array(&answer, 0)?));
        }
        Ok(ColumnarValue::Array(answer))
    }
}
