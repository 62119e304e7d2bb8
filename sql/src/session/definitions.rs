//! Dispatches the statements that [`ddl`] runs, for clients and for functions.

use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::statement::command::Command;
use meridian_sql_parser::statement::definition::Definition;
use meridian_sql_parser::{Kind, Statement};
use meridian_sql_types::{Notice, SqlError, SqlState};

use super::calls::SessionHost;
use crate::context::StatementContext;
use crate::ddl;
use crate::outcome::Outcome;

/// Whether [`run`] takes a statement.
pub(super) fn is_definition(statement: &Statement) -> bool {
    match statement.kind() {
        Kind::Definition(_) => !matches!(statement.command(), Some(Command::Do(_))),
        Kind::Sql(ast) => matches!(
            ast.as_ref(),
            ast::Statement::CreateTable(_)
                | ast::Statement::CreateView(_)
                | ast::Statement::CreateIndex(_)
                | ast::Statement::CreateSequence { .. }
                | ast::Statement::AlterTable(_)
                | ast::Statement::Drop { .. }
                | ast::Statement::Truncate(_)
        ),
        Kind::Empty | Kind::Control(_) | Kind::Copy(_) | Kind::Cursor(_) => false,
    }
}

/// Runs a statement in the open block or, if it comes `alone`, in a transaction of its own.
pub(super) async fn run(
    context: &mut StatementContext,
    host: &SessionHost,
    statement: &Statement,
    alone: bool,
) -> Result<Outcome, SqlError> {
    if statement.lock_mode().is_none() {
        context.check_may_define()?;
    }
    if let Some(command) = statement.command() {
        context.check_may_write(command.tag())?;
        return ddl::run_command(context, command, alone).await;
    }
    match statement.kind() {
        Kind::Definition(_) if !statement.steps().is_empty() => {
            context.check_may_write("ALTER TABLE")?;
            ddl::run_steps(context, statement.steps(), alone).await
        }
        Kind::Definition(definition) => {
            check(context, definition, alone)?;
            if let Definition::TableAs(new) = definition.as_ref()
                && ddl::temporary::is_meant(&new.table.name, new.table.temporary)
            {
                host.allow_temporary(context).await?;
            }
            ddl::define(context, definition, statement.lock_mode(), alone).await
        }
        Kind::Sql(ast) => {
            context.check_may_write(&ddl::tag(ast))?;
            let sets_options =
                |it: &_| matches!(it, ast::AlterTableOperation::SetOptionsParens { .. });
            if let ast::Statement::AlterTable(alter) = ast.as_ref()
                && alter.operations.iter().any(sets_options)
            {
                context.stand_alone("ALTER TABLE ... SET").await?;
                return ddl::place_table(context, alter).await;
            }
            if ddl::temporary::is_created_by(ast) {
                host.allow_temporary(context).await?;
            }
            ddl::run(context, ast, alone).await
        }
        _ => Err(SqlError::internal("a statement is no definition")),
    }
}

/// Checks that the state of the transaction admits a statement.
fn check(
    context: &mut StatementContext,
    definition: &Definition,
    alone: bool,
) -> Result<(), SqlError> {
    let tag = definition.tag();
    let (code, outside) = (SqlState::NO_ACTIVE_SQL_TRANSACTION, || {
        format!("{tag} can only be used in transaction blocks")
    });
    match definition {
        Definition::Lock { .. } if alone => return Err(SqlError::new(code, outside())),
        Definition::SetConstraints { .. } if alone => {
            context.notice(Notice { severity: "WARNING", ..Notice::new(code, outside()) });
        }
        Definition::Lock { .. } | Definition::SetConstraints { .. } => {}
        Definition::Maintenance { vacuums: true, .. } => {
            context.check_outside(tag)?;
            context.check_may_write(tag)?;
        }
        _ => context.check_may_write(tag)?,
    }
    Ok(())
}
