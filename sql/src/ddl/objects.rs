//! Dispatches the statements on types, functions, sequences, roles and databases.

use datafusion::sql::sqlparser::ast::ObjectName;
use meridian_sql_catalog::FunctionResult;
use meridian_sql_catalog::lookup::split;
use meridian_sql_parser::statement::command::Command;
use meridian_sql_parser::statement::object::{ObjectKind, ObjectStatement};
use meridian_sql_types::{Notice, SqlError, SqlState};

use super::dependents::Thing;
use super::{
    access, alter_sequence, comment, database, domain, drop, extension, foreign_keys, function,
    is_missing, layout, rename, roles, trigger, user_types,
};
use crate::context::StatementContext;

pub(super) async fn run(
    context: &mut StatementContext,
    statement: &ObjectStatement,
) -> Result<(), SqlError> {
    use ObjectStatement as Of;
    match statement {
        Of::Unsupported(feature) => {
            Err(SqlError::unsupported(format!("{feature} is not supported")))
        }
        Of::Owner { kind, name, if_exists, to } => {
            let done = access::set_owner(context, *kind, name, to).await;
            skipping(context, *if_exists, done)
        }
        Of::Rename { kind: ObjectKind::Type | ObjectKind::Domain, name, to, .. } => {
            user_types::rename(context, name, to).await
        }
        Of::Rename { kind, name, if_exists, to } => {
            let done = rename::relation(context, kind.name(), name, to).await;
            skipping(context, *if_exists, done)
        }
        Of::Drop { kind, names, if_exists, cascade } => {
            drop_named(context, *kind, names, (*if_exists, *cascade)).await
        }
        Of::Privileges(own) => access::grant(context, own).await,
        Of::CreateRole(name, options) => roles::create(context, name, options).await,
        Of::AlterRole(name, options) => roles::alter(context, name, options).await,
        Of::Membership(own) => roles::change_members(context, own).await,
        Of::RoleSetting { role, name, value } => {
            roles::set_default(context, role, name, value.as_deref()).await
        }
        Of::CreateDatabase { name, owner } => database::create(context, name, owner.as_ref()).await,
        Of::DatabaseSetting { database, name, value } => {
            database::set_default(
                context,
                &split(database).unwrap_or_default().1,
                name,
                value.as_deref(),
            )
            .await
        }
        Of::CreateEnum { name, labels } => user_types::create_enum(context, name, labels).await,
        Of::AddLabel { name, label, if_not_exists, beside } => {
            user_types::add_label(context, name, (label, *if_not_exists), beside.as_ref()).await
        }
        Of::CreateDomain(new) => domain::create(context, new).await,
        Of::CreateFunction(new) => function::create(context, new, FunctionResult::default()).await,
        Of::AlterSequence { name, if_exists, clauses } => {
            let done = alter_sequence::alter(context, name, clauses).await;
            skipping(context, *if_exists, done)
        }
        Of::Identity { table, column, change } => {
            alter_sequence::identity(context, table, column, change).await
        }
        Of::Label { provider, table, label } => {
            layout::label(context, provider.as_ref(), table, label.as_deref()).await
        }
    }
}

pub(super) async fn run_command(
    context: &mut StatementContext,
    command: &Command,
) -> Result<(), SqlError> {
    match command {
        Command::CreateSetFunction(new) | Command::CreateTableFunction(new) => {
            let mut result = FunctionResult::default();
            (result.is_set, result.is_table) =
                (true, matches!(command, Command::CreateTableFunction(_)));
            function::create(context, new, result).await
        }
        Command::CreateTriggerFunction(new) => {
            let mut result = FunctionResult::default();
            result.is_trigger = true;
            function::create(context, new, result).await
        }
        Command::CreateTrigger(new) => trigger::create(context, new).await,
        Command::RenameTrigger(name, to) => trigger::rename(context, name, to).await,
        Command::DropTrigger(name, if_exists) => match trigger::drop(context, name).await {
            Err(error) if *if_exists && error.sqlstate == SqlState::UNDEFINED_OBJECT => {
                skip(context, &error);
                Ok(())
            }
            done => skipping(context, *if_exists, done),
        },
        Command::CreateComposite(name, attributes) => {
            user_types::create_composite(context, name, attributes).await
        }
        Command::AlterDomain(name, change) => domain::alter(context, name, change).await,
        Command::AlterConstraint(table, name, deferral) => {
            foreign_keys::alter(context, table, name, *deferral).await
        }
        Command::CreateExtension(new) => extension::create(context, new).await,
        Command::DropExtensions(statement) => extension::remove(context, statement).await,
        Command::DropRoutines(statement) => super::drop_routines::run(context, statement).await,
        Command::Comment(target, text) => {
            comment::on_object(context, target, text.as_deref()).await
        }
        other => Err(SqlError::internal(format!("{} is no schema change", other.tag()))),
    }
}

/// Under IF EXISTS, turns the error for a missing relation into a notice.
fn skipping(
    context: &mut StatementContext,
    if_exists: bool,
    done: Result<(), SqlError>,
) -> Result<(), SqlError> {
    match done {
        Err(error) if if_exists && is_missing(&error) => {
            skip(context, &error);
            Ok(())
        }
        done => done,
    }
}

fn skip(context: &mut StatementContext, error: &SqlError) {
    context.notice(Notice::remark(format!("{}, skipping", error.message)));
}

async fn drop_named(
    context: &mut StatementContext,
    kind: ObjectKind,
    names: &[ObjectName],
    (if_exists, cascade): (bool, bool),
) -> Result<(), SqlError> {
    let missing =
        [SqlState::UNDEFINED_OBJECT, SqlState::UNDEFINED_FUNCTION, SqlState::INVALID_CATALOG_NAME];
    let mut things = Vec::new();
    for name in names {
        let last = split(name).map_or_default(|(_, last)| last);
        let done = match kind {
            ObjectKind::Role => roles::remove(context, &last).await,
            ObjectKind::Database => database::remove(context, &last).await,
            ObjectKind::Function => {
                function::named(&context.scope(), name).map(|own| things.push(Thing::Function(own)))
            }
            _ => user_types::of_kind(&context.scope(), kind, name).map(|own| things.push(own)),
        };
        match done {
            Err(error) if if_exists && missing.contains(&error.sqlstate) => skip(context, &error),
            done => done?,
        }
    }
    if things.is_empty() {
        return Ok(());
    }
    drop::with_dependents(context, things, cascade).await
}
