//! CHECK constraints of a new table.

use std::collections::BTreeSet;
use std::ops::ControlFlow;

use datafusion::common::DFSchema;
use datafusion::logical_expr::ExprSchemable;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{CheckInfo, MAX_CHECKS, TableInfo};
use meridian_sql_parser::fold;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::{check_name, choose_name};
use crate::error_mapping::sql_error;
use crate::plan::Scope;
use crate::plan::stored::columns_of;

/// All that the statement says, with names where it has none, in the order of these.
pub(super) fn checks(
    scope: &Scope,
    create: &ast::CreateTable,
    table: &TableInfo,
) -> Result<Vec<CheckInfo>, SqlError> {
    let of_columns = create.columns.iter().flat_map(|column| &column.options);
    let of_columns = of_columns.filter_map(|option| match &option.option {
        // The name may stand in front of the option.
        ast::ColumnOption::Check(check) => {
            Some((option.name.as_ref().or(check.name.as_ref()), check))
        }
        _ => None,
    });
    let of_table = create.constraints.iter().filter_map(|constraint| match constraint {
        ast::TableConstraint::Check(check) => Some((check.name.as_ref(), check)),
        _ => None,
    });
    let mut checks: Vec<CheckInfo> = Vec::new();
    let given: Vec<_> = of_columns.chain(of_table).collect();
    if given.len() > MAX_CHECKS {
        let message = format!("tables can have at most {MAX_CHECKS} CHECK constraints");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let mut taken: BTreeSet<String> = given
        .iter()
        .filter_map(|(name, _)| name.map(fold))
        .chain([table.primary_key_name()])
        .collect();
    for (name, check) in given {
        let expression = stored_condition(scope, table, &check.expr)?;
        let name = match name {
            Some(name) => fold(name),
            None => choose(table, &check.expr, &mut taken),
        };
        check_name(&name)?;
        if checks.iter().any(|other| other.name == name) {
            let message = format!("check constraint \"{name}\" already exists");
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        if name == table.primary_key_name() {
            let message =
                format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
            return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
        }
        checks.push(CheckInfo { name, expression });
    }
    checks.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(checks)
}

/// Adds one to a table's description; its name.
pub(super) fn add(
    scope: &Scope,
    table: &mut TableInfo,
    name: Option<&ast::Ident>,
    condition: &ast::Expr,
) -> Result<String, SqlError> {
    let expression = stored_condition(scope, table, condition)?;
    let foreign_keys = table.foreign_keys.iter().map(|key| key.name.clone());
    let mut taken: BTreeSet<String> = table
        .checks
        .iter()
        .map(|check| check.name.clone())
        .chain(foreign_keys)
        .chain([scope.snapshot.primary_key_name(table)])
        .collect();
    let name = match name {
        Some(name) => fold(name),
        None => choose(table, condition, &mut taken.clone()),
    };
    check_name(&name)?;
    if !taken.insert(name.clone()) {
        let message =
            format!("constraint \"{name}\" for relation \"{}\" already exists", table.name);
        return Err(SqlError::new(SqlState::DUPLICATE_OBJECT, message));
    }
    if table.checks.len() + table.foreign_keys.len() >= MAX_CHECKS {
        let message = format!("tables can have at most {MAX_CHECKS} constraints");
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    table.checks.push(CheckInfo { name: name.clone(), expression });
    table.checks.sort_by(|one, other| one.name.cmp(&other.name));
    Ok(name)
}

/// The stored text of a table's condition, which must be a boolean of the row alone.
fn stored_condition(
    scope: &Scope,
    table: &TableInfo,
    condition: &ast::Expr,
) -> Result<String, SqlError> {
    let columns = columns_of(table)?;
    check_boolean(scope, &columns, condition)?;
    scope.stored_text(condition, &columns)
}

/// Checks that a condition over these columns is a boolean without subqueries.
pub(super) fn check_boolean(
    scope: &Scope,
    schema: &DFSchema,
    condition: &ast::Expr,
) -> Result<(), SqlError> {
    if has_subquery(condition) {
        return Err(SqlError::unsupported("cannot use subquery in check constraint"));
    }
    let planned = scope.plan_expression(condition.clone(), schema, &[])?;
    let (_, field) = planned.to_field(schema).map_err(|error| sql_error(&error))?;
    let pg_type = PgType::of_field(&field);
    if !matches!(pg_type, PgType::Bool | PgType::Unknown) {
        let message = format!("argument of CHECK must be type boolean, not type {pg_type}");
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    }
    Ok(())
}

/// `t_a_check`, if the condition is about one column; a number makes it unique.
fn choose(table: &TableInfo, condition: &ast::Expr, taken: &mut BTreeSet<String>) -> String {
    let mut columns = BTreeSet::new();
    let _: ControlFlow<()> = visit_expressions(condition, |expr| {
        let name = match expr {
            ast::Expr::Identifier(name) => Some(name),
            ast::Expr::CompoundIdentifier(path) => path.last(),
            _ => None,
        };
        columns.extend(name.and_then(|name| table.position(&fold(name))));
        ControlFlow::Continue(())
    });
    let column = match columns.first() {
        Some(&column) if columns.len() == 1 => table.columns[column].name.as_str(),
        _ => "",
    };
    let name = choose_name((&table.name, column), "check", |name| taken.contains(name));
    taken.insert(name.clone());
    name
}
