//! Deparses a view's query as PostgreSQL does (`ruleutils.c`), for `pg_get_viewdef` and `pg_views`.
//!
//! PostgreSQL shows the analyzed query, with qualified columns, typed constants and implicit casts.
//! This module reproduces that for the constructs whose rules it knows. For any other, it shows the
//! query as it was written.

mod as_written;
mod calls;
mod expr;
mod from;
mod names;
mod query;
mod stored;
mod text;
mod typed;

use datafusion::sql::sqlparser::ast::{Expr, UnaryOperator, Value};
use meridian_sql_catalog::ViewInfo;
use meridian_sql_catalog::lookup::{functions_in, types_in};
use meridian_sql_types::{PgType, SessionFormat};

use self::names::Names;
use self::query::Reader;
pub(super) use self::stored::Over;
use self::typed::Formats;
use super::state::CatalogState;

/// Something that this module doesn't know PostgreSQL's form of.
#[derive(Clone, Copy, Debug)]
struct Unknown;

/// The query of a view; `pretty` without parentheses that needn't be.
pub(super) fn definition(world: &CatalogState, view: &ViewInfo, pretty: bool) -> String {
    match read(world, view) {
        Ok(parts) => format!("{};", text::write(&parts, pretty)),
        Err(Unknown) => format!(" {};", as_written::query(world, view)),
    }
}

/// A default that is a constant, with its type where PostgreSQL shows that.
pub(super) fn constant_default(
    world: &CatalogState,
    default: &Expr,
    column: PgType,
) -> Option<String> {
    let number = |digits: String| match digits.parse::<i64>() {
        Ok(small) if i32::try_from(small).is_ok() => (digits, PgType::Int4),
        Ok(_) => (digits, PgType::Int8),
        Err(_) => (digits, PgType::UnboundedNumeric),
    };
    let literal =
        |expr: &Expr| if let Expr::Value(it) = expr { Some(it.value.clone()) } else { None };
    let (value, of) = match default {
        Expr::Nested(inner) => return constant_default(world, inner, column),
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => match literal(expr)? {
            Value::Number(digits, _) => number(format!("-{digits}")),
            _ => return None,
        },
        Expr::Cast { expr, data_type, .. } => {
            (literal(expr)?.into_string()?, PgType::from_sql(data_type).ok()?)
        }
        Expr::TypedString(it) => {
            (it.value.clone().into_string()?, PgType::from_sql(&it.data_type).ok()?)
        }
        other => match literal(other)? {
            Value::Number(digits, _) => number(digits),
            text => (text.into_string()?, column.without_modifier()),
        },
    };
    if of.base().plain().is_oid() {
        // The stored text has an object's id in place of its name.
        return None;
    }
    if let PgType::Enum(_) = of {
        return Some(format!("{}::{}", typed::quoted(&value), world.format_type(of.oid(), None)));
    }
    let zone = world.session.settings.get("timezone").map_or("UTC", String::as_str);
    let formats = Formats { then: SessionFormat::default(), now: SessionFormat::parse(zone).ok()? };
    Some(text::write(&typed::constant(Some(&value), of, &formats).ok()?.node.parts, false))
}

fn read(world: &CatalogState, view: &ViewInfo) -> Result<Vec<text::Part>, Unknown> {
    let zone = SessionFormat::parse;
    let now = world.session.settings.get("timezone").map_or("UTC", String::as_str);
    let then = zone(&view.time_zone).map_err(|_| Unknown)?;
    let formats = Formats { then, now: zone(now).map_err(|_| Unknown)? };
    let query = world.snapshot.query(&view.query).map_err(|_| Unknown)?;
    let has_enum = view.sources.iter().any(|source| {
        world
            .snapshot
            .column_types(source.relation)
            .any(|(column, own)| own.domain().is_none() && view.uses(source.relation, Some(column)))
    });
    if has_enum
        || !types_in(&world.snapshot, &view.search_path, &query).is_empty()
        || !functions_in(&world.snapshot, &view.search_path, &query).is_empty()
    {
        return Err(Unknown);
    }
    let reader = Reader { world, view: Some(view), names: Names::new(), formats };
    let columns: Vec<String> = view.columns.iter().map(|column| column.name.clone()).collect();
    Ok(reader.query(&query, Some(&columns), true)?.parts)
}
