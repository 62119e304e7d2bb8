//! The table locks that a DDL statement takes on the relations that it names, in PostgreSQL's modes.
//!
//! Others are locked where they become known: what DROP and TRUNCATE remove, and the parent of a foreign
//! key. A name that stands for nothing passes, and the statement reports it.

use datafusion::sql::sqlparser::ast::{self, AlterTableOperation, ObjectName, TableConstraint};
use meridian_sql_catalog::{TableInfo, temporary_owner};
use meridian_sql_parser::statement::command::Command;
use meridian_sql_parser::statement::definition::{Commented, Definition};
use meridian_sql_parser::statement::object::{ObjectKind, ObjectStatement};
use meridian_sql_types::SqlError;
use meridian_txn::TableMode::{
    self, AccessExclusive, Share, ShareRowExclusive, ShareUpdateExclusive,
};

use super::comment::Found;
use super::{Task, analyze};
use crate::context::StatementContext;

/// Locks a table, or that of an index.
pub(super) async fn lock(
    context: &StatementContext,
    table: &TableInfo,
    mode: TableMode,
) -> Result<(), SqlError> {
    if temporary_owner(&table.schema).is_some() {
        return Ok(());
    }
    context.lock_table(table.index.map_or(table.id, |index| index.table), mode).await
}

pub(super) async fn lock_named(
    context: &StatementContext,
    task: &Task<'_>,
) -> Result<(), SqlError> {
    let named = match task {
        _ if context.table_locks().is_none() => None,
        Task::Definition(Definition::Maintenance { tables, .. }) => {
            for table in analyze::tables(context, tables)? {
                lock(context, &table, ShareUpdateExclusive).await?;
            }
            None
        }
        Task::Definition(definition) => of_definition(definition),
        Task::Statement(statement) => of_statement(statement),
        Task::Command(Command::AlterConstraint(table, ..)) => Some((table, AccessExclusive)),
        Task::Begin(create, _) => Some(of_index(create)),
        _ => None,
    };
    let Some((name, mode)) = named else { return Ok(()) };
    let scope = context.scope();
    let id = match Found::of(&scope, name) {
        Ok(Found::Table(table)) if temporary_owner(&table.schema).is_none() => table.id,
        Ok(Found::View(view)) => view.id,
        Ok(Found::Sequence(sequence)) => sequence.id,
        _ => return Ok(()),
    };
    match scope.require_owner(id, ("relation", "")) {
        Ok(()) => context.lock_table(id, mode).await,
        // The statement will fail, and must delay nobody.
        Err(_) => Ok(()),
    }
}

fn of_index(create: &ast::CreateIndex) -> (&ObjectName, TableMode) {
    (&create.table_name, if create.concurrently { ShareUpdateExclusive } else { Share })
}

fn of_statement(statement: &ast::Statement) -> Option<(&ObjectName, TableMode)> {
    let mode_of = |operation: &AlterTableOperation| match operation {
        AlterTableOperation::AddConstraint {
            constraint: TableConstraint::ForeignKey(_), ..
        }
        | AlterTableOperation::EnableTrigger { .. }
        | AlterTableOperation::EnableAlwaysTrigger { .. }
        | AlterTableOperation::EnableReplicaTrigger { .. }
        | AlterTableOperation::DisableTrigger { .. } => ShareRowExclusive,
        AlterTableOperation::ValidateConstraint { .. } => ShareUpdateExclusive,
        _ => AccessExclusive,
    };
    match statement {
        ast::Statement::AlterTable(alter) => {
            Some((&alter.name, alter.operations.iter().map(mode_of).max()?))
        }
        ast::Statement::CreateIndex(create) => Some(of_index(create)),
        ast::Statement::CreateView(create) if create.or_replace => {
            Some((&create.name, AccessExclusive))
        }
        _ => None,
    }
}

fn of_definition(definition: &Definition) -> Option<(&ObjectName, TableMode)> {
    use ObjectKind::{Sequence, Table, View};
    use ObjectStatement::{AlterSequence, Identity, Owner, Rename};
    Some(match definition {
        Definition::AlterView { name, .. }
        | Definition::Object(
            Identity { table: name, .. }
            | Owner { kind: Table | View | Sequence, name, .. }
            | Rename { kind: Sequence, name, .. },
        ) => (name, AccessExclusive),
        Definition::SetSchema(how) => (&how.name, AccessExclusive),
        Definition::Object(AlterSequence { name, .. }) => (name, ShareRowExclusive),
        Definition::Comment(Commented::Relation(_, name), _) => (name, ShareUpdateExclusive),
        _ => return None,
    })
}
