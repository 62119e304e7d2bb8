//! Refuses a name that two columns of one subquery or aliased join have.
//!
//! DataFusion needs unique names, so the later column is renamed and the name would find the first.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{Expr, Ident, SetExpr, TableFactor};
use meridian_sql_parser::fold;
use meridian_sql_parser::inspect::visit_own_expressions;
use meridian_sql_types::{SqlError, SqlState};

use super::output_names::shown;
use super::whole_rows::{Records, alias, renamed};
use super::{aliases, join_using};

/// Checks the SELECTs of one query level. Their wildcards must not be expanded yet.
pub(super) fn check(records: &Records<'_>, body: &SetExpr) -> ControlFlow<SqlError> {
    let mut open = vec![body];
    while let Some(body) = open.pop() {
        if let SetExpr::SetOperation { left, right, .. } = body {
            open.extend([&**left, right]);
        }
        let SetExpr::Select(select) = body else { continue };
        for (table, repeated) in
            aliases::factors(select).filter_map(|it| repeated_names(records, it))
        {
            let check = |expr: &Expr| match column_of(expr, &table) {
                Some(name) if repeated.contains(&name) => {
                    let message = format!("column reference \"{name}\" is ambiguous");
                    ControlFlow::Break(SqlError::new(SqlState::AMBIGUOUS_COLUMN, message))
                }
                _ => ControlFlow::Continue(()),
            };
            // In other clauses, a bare name may mean an output column or that of another table.
            visit_own_expressions(&select.projection, check)?;
            visit_own_expressions(&select.selection, check)?;
            visit_own_expressions(&select.group_by, check)?;
            visit_own_expressions(&select.having, check)?;
            visit_own_expressions(select, |expr| match expr {
                Expr::Identifier(_) => ControlFlow::Continue(()),
                qualified => check(qualified),
            })?;
        }
    }
    ControlFlow::Continue(())
}

/// The name of the column, if an expression may refer to one of this table.
fn column_of(expr: &Expr, table: &Ident) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(fold(name)),
        Expr::CompoundIdentifier(path) if path.len() == 2 && fold(&path[0]) == fold(table) => {
            Some(fold(&path[1]))
        }
        _ => None,
    }
}

/// The alias of a FROM item and the names that several of its columns have, if there are any.
fn repeated_names(
    records: &Records<'_>,
    factor: &TableFactor,
) -> Option<(Ident, BTreeSet<String>)> {
    let (table, columns) = match factor {
        TableFactor::NestedJoin { table_with_joins, alias: Some(alias) } => {
            let columns = join_using::joined(records, &mut table_with_joins.clone()).ok()??;
            (
                alias.name.clone(),
                renamed(columns.into_iter().map(|it| it.name).collect(), Some(alias)),
            )
        }
        TableFactor::Table { name, .. } if !records.is_with_query(name) => return None,
        _ => (alias(factor)?, records.columns(factor)?),
    };
    let mut seen = BTreeSet::new();
    let names = columns.iter().map(|it| shown(&fold(it)).to_owned());
    let repeated: BTreeSet<_> = names.filter(|name| !seen.insert(name.clone())).collect();
    (!repeated.is_empty()).then_some((table, repeated))
}
