//! The name that PostgreSQL gives to an output column without an alias.

use datafusion::sql::sqlparser::ast::{
    self, AccessExpr, BinaryOperator, Expr, ObjectNamePart, SelectItem, SetExpr,
};
use meridian_sql_types::PgType;

use crate::build::TYPED;
use crate::identifier::fold;

/// The name of a column that has none.
pub const UNNAMED: &str = "?column?";

/// PostgreSQL's `FigureColname`. The depth is bounded where the statement is parsed.
#[must_use]
pub fn name_of(expr: &Expr, depth: usize) -> Option<String> {
    figure(expr, depth).map(|(name, _)| name)
}

/// The field that an access selects. The planner turns its name into a string.
fn field_name(access: &AccessExpr) -> Option<String> {
    match access {
        AccessExpr::Dot(Expr::Identifier(name)) => Some(fold(name)),
        AccessExpr::Dot(Expr::Value(name)) => name.value.clone().into_string(),
        _ => None,
    }
}

/// A name, and whether it is more than that of a type or of CASE, which what is around them overrides.
fn figure(expr: &Expr, depth: usize) -> Option<(String, bool)> {
    if depth > 64 {
        return None;
    }
    let weak = |name: String| Some((name, false));
    let name = match expr {
        Expr::Identifier(name) => fold(name),
        Expr::CompoundIdentifier(names) => fold(names.last()?),
        Expr::Nested(inner) | Expr::Collate { expr: inner, .. } => return figure(inner, depth + 1),
        Expr::Function(function) => match function.name.0.last() {
            Some(ObjectNamePart::Identifier(name)) => fold(name),
            _ => return None,
        },
        Expr::Cast { expr, data_type, .. } => {
            let inner = figure(expr, depth + 1).filter(|(_, strong)| *strong);
            return inner.or_else(|| weak(type_name(data_type)));
        }
        Expr::Case { else_result, .. } => {
            let inner = else_result.as_ref().and_then(|expr| figure(expr, depth + 1));
            return inner.filter(|(_, strong)| *strong).or_else(|| weak("case".to_owned()));
        }
        Expr::TypedString(typed) => return weak(type_name(&typed.data_type)),
        Expr::Interval(_) => return weak("interval".to_owned()),
        Expr::Exists { negated: false, .. } => "exists".to_owned(),
        Expr::Array(_) => "array".to_owned(),
        Expr::CompoundFieldAccess { root, access_chain } => {
            match access_chain.iter().rev().find_map(field_name) {
                Some(field) => field,
                None => return figure(root, depth + 1),
            }
        }
        Expr::Extract { .. } => "extract".to_owned(),
        Expr::Position { .. } => "position".to_owned(),
        Expr::AtTimeZone { .. } => "timezone".to_owned(),
        Expr::BinaryOp { left, op: BinaryOperator::Custom(op), .. } if op == TYPED => {
            return figure(left, depth + 1);
        }
        Expr::Substring { shorthand: true, .. } => "substr".to_owned(),
        Expr::Substring { .. } => "substring".to_owned(),
        Expr::Trim { trim_where: Some(ast::TrimWhereField::Leading), .. } => "ltrim".to_owned(),
        Expr::Trim { trim_where: Some(ast::TrimWhereField::Trailing), .. } => "rtrim".to_owned(),
        Expr::Trim { .. } => "btrim".to_owned(),
        Expr::Ceil { .. } => "ceil".to_owned(),
        Expr::Floor { .. } => "floor".to_owned(),
        Expr::Overlay { .. } => "overlay".to_owned(),
        Expr::Subquery(query) => match first_branch(&query.body) {
            SetExpr::Select(select) => match select.projection.first()? {
                SelectItem::UnnamedExpr(expr) => {
                    name_of(expr, depth + 1).unwrap_or_else(|| UNNAMED.to_owned())
                }
                SelectItem::ExprWithAlias { alias, .. } => fold(alias),
                _ => return None,
            },
            SetExpr::Values(_) => "column1".to_owned(),
            _ => return None,
        },
        _ => return None,
    };
    Some((name, true))
}

/// The branch that names the columns of a query.
fn first_branch(mut body: &SetExpr) -> &SetExpr {
    loop {
        body = match body {
            SetExpr::SetOperation { left, .. } => left,
            SetExpr::Query(query) => &query.body,
            _ => return body,
        };
    }
}

fn type_name(data_type: &ast::DataType) -> String {
    if matches!(data_type, ast::DataType::Interval { .. }) {
        return "interval".to_owned();
    }
    PgType::from_sql(data_type).map_or_else(
        |_| data_type.to_string().to_lowercase(),
        |own| own.base().facts().name.to_owned(),
    )
}
