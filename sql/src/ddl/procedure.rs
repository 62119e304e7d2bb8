//! CREATE and DROP PROCEDURE.

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::store::procedure::{row_key, to_row};
use meridian_sql_catalog::{Argument, DeclaredType, PUBLIC, ProcedureInfo, Signature};
use meridian_sql_parser::fold;
use meridian_sql_parser::statement::definition::{Mode, NewArgument, NewProcedure};
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_txn::Mode as Lock;

use super::{check_name, lock_expected, new_id, properties, transaction};
use crate::context::StatementContext;

use crate::outcome::Outcome;
use crate::plan::Scope;
use crate::plpgsql::{named, read};
use crate::tablets::Transaction;

/// The longest text of a procedure, in bytes.
const MAX_BODY: usize = 128 << 10;

pub(super) async fn create(
    context: &mut StatementContext,
    new: &NewProcedure,
) -> Result<Outcome, SqlError> {
    let txn = transaction(context)?;
    if let Some(language) = new.language.as_ref().map(fold).filter(|own| own != "plpgsql") {
        return Err(SqlError::unsupported(format!("language \"{language}\" is not supported"))
            .hint("Write it in plpgsql."));
    }
    let (mut procedure, signature) =
        describe(&context.scope(), named(&new.name)?, &new.arguments, &new.body)?;
    if signature.types().any(|it| matches!(it, DeclaredType::Row(_))) {
        return Err(SqlError::unsupported(
            "a procedure's parameter of a row type is not supported",
        ));
    }
    warn_about_schema(context, &new.name, &procedure.name);
    let replaced = lock(context, &*txn, &procedure.name).await?;
    if replaced && !new.or_replace {
        let message =
            format!("function \"{}\" already exists with same argument types", procedure.name);
        return Err(SqlError::new(SqlState::DUPLICATE_FUNCTION, message).hint(
            "Use CREATE OR REPLACE PROCEDURE, or another name: procedures cannot be \
                 overloaded.",
        ));
    }
    procedure.id = new_id(context).await?;
    let snapshot = context.catalog();
    if let Some(old) = snapshot.procedure(&procedure.name) {
        properties::hand_over(context, &*txn, &snapshot, (old.id, procedure.id))?;
        properties::forget(context, &*txn, old.id)?;
    } else {
        properties::own(context, &*txn, procedure.id)?;
    }
    set_signature(context, procedure.id, &signature)?;
    if context.settings().is_on("check_function_bodies") {
        read(&context.scope(), &procedure)?;
    }
    let (key, row) = to_row(&procedure)?;
    txn.put(key, row);
    let name = procedure.name.clone();
    context.change_catalog(|changes| changes.change_procedure(&name, Some(procedure)));
    Ok(Outcome::Done { tag: "CREATE PROCEDURE".to_owned() })
}

/// Warns if `search_path` would put the procedure into a schema other than `public`. This is not an
/// error, because programs may rely on creating and calling procedures under any path.
fn warn_about_schema(context: &mut StatementContext, given: &ast::ObjectName, name: &str) {
    let current = {
        let scope = context.scope();
        let path = &scope.search_path[usize::from(scope.temporary_schema().is_some())..];
        path.iter().find(|schema| scope.relations.has_schema(schema)).cloned()
    };
    if let Some(schema) = current.filter(|schema| given.0.len() == 1 && schema != PUBLIC) {
        let message =
            format!("procedure \"{name}\" is placed in schema \"public\", not \"{schema}\"");
        let detail =
            "All procedures of a database share one set of names, whatever the search_path.";
        context.notice(Notice::warning(message).detail(detail));
    }
}

pub(super) async fn drop(
    context: &mut StatementContext,
    names: &[ast::ObjectName],
    if_exists: bool,
) -> Result<Outcome, SqlError> {
    let txn = transaction(context)?;
    for name in names {
        let name = named(name)?;
        if !remove(context, &*txn, &name).await? {
            let message = format!("procedure {name}() does not exist");
            if !if_exists {
                return Err(SqlError::new(SqlState::UNDEFINED_FUNCTION, message));
            }
            context.notice(Notice::remark(format!("{message}, skipping")));
        }
    }
    Ok(Outcome::Done { tag: "DROP PROCEDURE".to_owned() })
}

/// Drops a procedure; whether it existed.
pub(super) async fn remove(
    context: &mut StatementContext,
    txn: &dyn Transaction,
    name: &str,
) -> Result<bool, SqlError> {
    let exists = lock(context, txn, name).await?;
    if let Some(old) = context.catalog().procedure(name) {
        properties::forget(context, txn, old.id)?;
        txn.delete(row_key(name)?);
        context.change_catalog(|changes| changes.change_procedure(name, None));
    }
    Ok(exists)
}

/// The procedure or function that a statement describes. It has no id yet.
pub(super) fn describe(
    scope: &Scope,
    name: String,
    given: &[NewArgument],
    body: &str,
) -> Result<(ProcedureInfo, Signature), SqlError> {
    check_name(&name)?;
    if body.len() > MAX_BODY {
        let message = format!("the text of a procedure is longer than {} KiB", MAX_BODY >> 10);
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
    }
    let (mut arguments, mut signature) = (Vec::<Argument>::new(), Signature::default());
    for own in given {
        let name = fold(&own.name);
        check_name(&name)?;
        if !name.is_empty() && arguments.iter().any(|other| other.name == name) {
            let message = format!("parameter name \"{name}\" used more than once");
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        let must_have = arguments.iter().any(|other| other.default.is_some());
        if must_have && own.default.is_none() && own.mode != Mode::Out {
            let message = "input parameters after one with a default value must also have defaults";
            return Err(SqlError::new(SqlState::INVALID_OBJECT_DEFINITION, message));
        }
        let (pg_type, declared) = scope.routine_type(&own.data_type)?;
        if own.mode != Mode::In && matches!(declared, Some(DeclaredType::Row(_))) {
            return Err(SqlError::unsupported(
                "an output parameter of a row type is not supported",
            ));
        }
        signature.arguments.push(declared);
        // As in PostgreSQL, an argument's type has no length.
        let pg_type = pg_type.without_modifier();
        arguments.push(Argument { name, mode: own.mode, pg_type, default: own.default.clone() });
    }
    Ok((ProcedureInfo { id: 0, name, arguments, body: body.to_owned() }, signature))
}

/// Records the declared types of a routine.
pub(super) fn set_signature(
    context: &mut StatementContext,
    routine: u64,
    signature: &Signature,
) -> Result<(), SqlError> {
    let (key, property) = signature.property(routine);
    if property.as_ref() == context.catalog().property(&key) {
        return Ok(());
    }
    properties::change(context, &*transaction(context)?, key, property)
}

/// Locks the row of a procedure, and returns whether it exists.
async fn lock(
    context: &StatementContext,
    txn: &dyn Transaction,
    name: &str,
) -> Result<bool, SqlError> {
    let known = context.catalog().procedure(name).map(|it| to_row(it)).transpose()?;
    let key = (vec![row_key(name)?], Lock::Update);
    lock_expected(context, txn, key, |_, row| Ok(row.map(|row| (row.key, row.value)) == known))
        .await?;
    Ok(known.is_some())
}
