//! Builds the syntax of the query that a write is computed from.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::ViewInfo;
use meridian_sql_parser::walk::visit_expressions_mut;
use meridian_sql_parser::{build, fold};
use meridian_sql_types::SqlError;

use super::target::Target;
use crate::plan::updatable_views::TARGET_SCHEMA;

/// `SELECT items FROM tables WHERE condition`
pub(super) fn select(
    with: Option<&ast::With>,
    projection: Vec<ast::SelectItem>,
    from: Vec<ast::TableWithJoins>,
    selection: Option<ast::Expr>,
) -> ast::Query {
    ast::Query { with: with.cloned(), ..build::select(projection, from, selection) }
}

/// Qualifies the first table of a query with its schema if a WITH query has its name. The target of a
/// write is never a WITH query.
pub(super) fn of_target(mut query: ast::Query, target: &Target) -> Result<ast::Query, SqlError> {
    if let (Some(with), ast::SetExpr::Select(select)) = (&query.with, query.body.as_mut())
        && let Some(ast::TableFactor::Table { name, .. }) =
            select.from.first_mut().map(|from| &mut from.relation)
        && let [ast::ObjectNamePart::Identifier(own)] = name.0.as_slice()
        && with.cte_tables.iter().any(|table| fold(&table.alias.name) == fold(own))
    {
        if target.is_view() {
            let message = "a WITH query with the name of the view that is written is not supported";
            return Err(SqlError::unsupported(message));
        }
        let schema = ast::Ident::with_quote('"', &*target.table.schema);
        name.0.insert(0, ast::ObjectNamePart::Identifier(schema));
    }
    if let Some(view) = target.view() {
        read_as_stored(&mut query, view);
    }
    Ok(query)
}

/// A table as it stands behind FROM.
pub(super) fn from(name: &ast::ObjectName, alias: Option<&ast::Ident>) -> ast::TableWithJoins {
    let alias = alias.map(|name| build::alias(name.clone(), []));
    let relation = build::table(name.clone(), None, alias);
    ast::TableWithJoins { relation, joins: Vec::new() }
}

/// A query with the common tables of the statement around it.
pub(super) fn under(with: Option<&ast::With>, query: &ast::Query) -> ast::Query {
    let mut query = query.clone();
    if let Some(with) = with {
        let mut outer = with.clone();
        if let Some(own) = query.with.take() {
            outer.recursive |= own.recursive;
            outer.cte_tables.extend(own.cte_tables);
        }
        query.with = Some(outer);
    }
    query
}

/// A query of these expressions over the rows of a table.
pub(super) fn of_rows(
    table: &meridian_sql_catalog::TableInfo,
    expressions: Vec<ast::Expr>,
) -> ast::Query {
    let item = |(place, expr)| ast::SelectItem::ExprWithAlias {
        expr,
        alias: ast::Ident::with_quote('"', format!("\u{1}{place}")),
    };
    let name = [&table.schema, &table.name].map(|name| ast::Ident::with_quote('"', name));
    select(
        None,
        expressions.into_iter().enumerate().map(item).collect(),
        vec![from(&name.to_vec().into(), None)],
        None,
    )
}

/// Has the first table of a query, which is a view, show the columns of the table below it.
fn read_as_stored(query: &mut ast::Query, view: &ViewInfo) {
    if let ast::SetExpr::Select(select) = query.body.as_mut()
        && let Some(ast::TableFactor::Table { name, .. }) =
            select.from.first_mut().map(|from| &mut from.relation)
    {
        *name = [TARGET_SCHEMA, &view.name]
            .map(|part| ast::Ident::with_quote('"', part))
            .to_vec()
            .into();
    }
    let _: ControlFlow<()> = visit_expressions_mut(query, |expr| {
        if let ast::Expr::CompoundIdentifier(path) = expr
            && matches!(path.as_slice(), [.., schema, name, _] if fold(schema) == view.schema && fold(name) == view.name)
        {
            path.drain(..path.len() - 2);
        }
        ControlFlow::Continue(())
    });
}
