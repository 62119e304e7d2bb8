//! Finds clauses that sqlparser reads into its tree, but that Meridian does not implement.
//!
//! The code that runs a statement would ignore them, so the statement is refused as if the parser had
//! failed. [`missing_feature`](crate::unsupported::missing_feature) names those that PostgreSQL has.

use datafusion::sql::sqlparser::ast::{
    AlterTableOperation, ColumnDef, ColumnOption, CreateTable, Statement, TableConstraint,
};

/// The first word of a clause that must be refused, if the statement has one.
pub(crate) fn clause(statement: &Statement) -> Option<&'static str> {
    match statement {
        Statement::CreateTable(create) => of_table(create),
        Statement::AlterTable(alter) => alter.operations.iter().find_map(of_operation),
        Statement::CreateSchema { or_replace: true, .. } => Some("SCHEMA"),
        Statement::CreateTextSearch(_) | Statement::AlterTextSearch(_) => Some("TEXT"),
        Statement::CreateFileFormat { .. } => Some("FILE"),
        Statement::CreateWarehouse(_) => Some("WAREHOUSE"),
        _ => None,
    }
}

fn of_table(create: &CreateTable) -> Option<&'static str> {
    let columns = create.columns.iter().filter_map(of_column);
    let constraints = create.constraints.iter().filter_map(of_constraint);
    columns
        .chain(constraints)
        .chain((create.with_connection.is_some() || create.with_data.is_some()).then_some("WITH"))
        .next()
}

fn of_operation(operation: &AlterTableOperation) -> Option<&'static str> {
    match operation {
        AlterTableOperation::AddColumn { column_def, .. } => of_column(column_def),
        AlterTableOperation::AddConstraint { constraint, .. } => of_constraint(constraint),
        AlterTableOperation::SetLogged => Some("LOGGED"),
        AlterTableOperation::SetUnlogged => Some("UNLOGGED"),
        _ => None,
    }
}

fn of_column(column: &ColumnDef) -> Option<&'static str> {
    let mut options = column.options.iter().map(|it| &it.option);
    options.any(|it| matches!(it, ColumnOption::Check(check) if check.no_inherit)).then_some("NO")
}

fn of_constraint(constraint: &TableConstraint) -> Option<&'static str> {
    match constraint {
        TableConstraint::Check(check) => check.no_inherit.then_some("NO"),
        TableConstraint::PrimaryKey(key) => (!key.include.is_empty()).then_some("INCLUDE"),
        TableConstraint::Unique(unique) => (!unique.include.is_empty()).then_some("INCLUDE"),
        TableConstraint::Exclude(_) => Some("EXCLUDE"),
        _ => None,
    }
}
