//! OWNER TO, and GRANT and REVOKE of privileges.

use datafusion::sql::sqlparser::ast::{Ident, ObjectName};
use meridian_sql_catalog::lookup::split;
use meridian_sql_catalog::{Access, EVERYONE, PUBLIC, Property, PropertyKey, Securable};
use meridian_sql_parser::fold;
use meridian_sql_parser::statement::object::ObjectKind;
use meridian_sql_parser::statement::privileges::Privileges;
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_txn::Mode;

use super::comment::Found;
use super::dependents::{self, Thing};
use super::locks::lock_rows;
use super::roles::{self, role};
use super::{database, properties, schema, transaction, user_types};
use crate::context::StatementContext;

/// The key of a named object's owner and privileges, and its kind. An index has none.
pub(super) fn object(
    context: &StatementContext,
    kind: ObjectKind,
    name: &ObjectName,
) -> Result<Option<(PropertyKey, Securable)>, SqlError> {
    let (scope, last) = (context.scope(), split(name).map_or_default(|(_, last)| last));
    let (id, securable) = match kind {
        ObjectKind::Table | ObjectKind::View | ObjectKind::Sequence | ObjectKind::Index => {
            let found = Found::of(&scope, name)?;
            if kind != ObjectKind::Table {
                found.expect(kind.name(), name)?;
            }
            match found {
                Found::Table(table) => (table.id, Securable::Table),
                Found::View(view) => (view.id, Securable::Table),
                Found::Sequence(sequence) => (sequence.id, Securable::Sequence),
                Found::Index(_) | Found::KeyIndex(_) => return Ok(None),
            }
        }
        ObjectKind::Schema => {
            schema::refuse_system(&last)?;
            (scope.snapshot.schema(&last).ok_or_else(|| schema::missing(&last))?, Securable::Schema)
        }
        ObjectKind::Database => {
            return Ok(Some((
                PropertyKey::database_access(database::named(context, &last)?),
                Securable::Database,
            )));
        }
        ObjectKind::Function | ObjectKind::Procedure | ObjectKind::Routine => {
            let function = scope
                .user_function(name)
                .filter(|_| kind != ObjectKind::Procedure)
                .map(|own| own.routine.id);
            let procedure = scope
                .snapshot
                .procedure(&last)
                .filter(|_| kind != ObjectKind::Function)
                .map(|own| own.id);
            let missing = || {
                SqlError::new(
                    SqlState::UNDEFINED_FUNCTION,
                    format!("{} {name}() does not exist", kind.name()),
                )
            };
            (function.or(procedure).ok_or_else(missing)?, Securable::Routine)
        }
        ObjectKind::Type | ObjectKind::Domain => {
            let found = user_types::of_kind(&scope, ObjectKind::Type, name)?.stored_at();
            (found.ok_or_else(|| SqlError::internal("a type has no id"))?.0, Securable::Type)
        }
        ObjectKind::Role => return Err(SqlError::syntax("a role has no owner and no privileges")),
    };
    Ok(Some((PropertyKey::access(id), securable)))
}

/// Gives an object to a role, with the privileges of its former owner.
pub(super) async fn give(
    context: &mut StatementContext,
    (key, kind): (PropertyKey, Securable),
    to: &str,
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    properties::lock(context, &*txn, &key, Mode::Update).await?;
    let mut access = context.catalog().access(&key);
    access.give(kind, to);
    properties::change(context, &*txn, key, Some(Property::Access(access)))
}

/// ALTER ... OWNER TO. A table takes its sequences along.
pub(super) async fn set_owner(
    context: &mut StatementContext,
    kind: ObjectKind,
    name: &ObjectName,
    to: &Ident,
) -> Result<(), SqlError> {
    let (found, to, snapshot) =
        (object(context, kind, name)?, role(context, to)?, context.catalog());
    let Some((key, securable)) = found else { return Ok(()) };
    roles::require_member(context, &to)?;
    for sequence in snapshot.owned_sequences(key.on.relation) {
        give(context, (PropertyKey::access(sequence.id), Securable::Sequence), &to).await?;
    }
    give(context, (key, securable), &to).await
}

/// The objects of a kind in a schema.
fn in_schema(
    context: &StatementContext,
    kind: ObjectKind,
    name: &ObjectName,
) -> Result<Vec<(PropertyKey, Securable)>, SqlError> {
    let (snapshot, name) = (context.catalog(), split(name).map_or_default(|(_, last)| last));
    schema::refuse_system(&name)?;
    snapshot.schema(&name).ok_or_else(|| schema::missing(&name))?;
    let is_routine = !matches!(kind, ObjectKind::Table | ObjectKind::Sequence);
    let select = move |thing| match thing {
        Thing::Table(it) if kind == ObjectKind::Table => Some((it.id, Securable::Table)),
        Thing::View(it) if kind == ObjectKind::Table => Some((it.id, Securable::Table)),
        Thing::Sequence(it) if kind == ObjectKind::Sequence => Some((it.id, Securable::Sequence)),
        Thing::Function(it) if is_routine && kind != ObjectKind::Procedure => {
            Some((it.routine.id, Securable::Routine))
        }
        Thing::Procedure(it) if is_routine && kind != ObjectKind::Function => {
            Some((it.id, Securable::Routine))
        }
        _ => None,
    };
    let found: Vec<_> = snapshot.search(move |all| {
        dependents::in_schema(all, &name).into_iter().filter_map(select).collect()
    });
    Ok(found.into_iter().map(|(id, securable)| (PropertyKey::access(id), securable)).collect())
}

/// The letters of the privileges that a statement names.
fn letters(statement: &Privileges, on: Securable) -> Result<String, SqlError> {
    if statement.names.is_empty() {
        return Ok(on.privileges().to_owned());
    }
    let letter = |name: &String| match Securable::letter(name) {
        Some(letter) if on.privileges().contains(letter) => Ok(letter),
        Some(_) => {
            let message = format!(
                "invalid privilege type {} for {}",
                name.to_uppercase(),
                statement.kind.name()
            );
            Err(SqlError::new(SqlState::INVALID_GRANT_OPERATION, message))
        }
        None => Err(SqlError::syntax(format!("unrecognized privilege type \"{name}\""))),
    };
    statement.names.iter().map(letter).collect()
}

/// GRANT and REVOKE.
pub(super) async fn grant(
    context: &mut StatementContext,
    statement: &Privileges,
) -> Result<(), SqlError> {
    let grantee = |name: &Ident| {
        if fold(name) == PUBLIC { Ok(EVERYONE.to_owned()) } else { role(context, name) }
    };
    let grantees = statement.roles.iter().map(grantee).collect::<Result<Vec<_>, _>>()?;
    if statement.grants && statement.grant_option && grantees.iter().any(|name| name == EVERYONE) {
        return Err(SqlError::new(
            SqlState::INVALID_GRANT_OPERATION,
            "grant options can only be granted to roles",
        ));
    }
    let mut objects = Vec::new();
    for name in &statement.objects {
        let found = if statement.in_schemas {
            in_schema(context, statement.kind, name)?
        } else {
            let is_index =
                || SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is an index"));
            vec![object(context, statement.kind, name)?.ok_or_else(is_index)?]
        };
        objects.extend(found.into_iter().map(|(key, securable)| (key, securable, name)));
    }
    for (key, securable, name) in objects {
        let (txn, letters) = (transaction(context)?, letters(statement, securable)?);
        // ALTER TABLE and DROP wait for this lock. Otherwise they would make the commit fail.
        let table = context.catalog().table_by_id(key.on.relation).cloned();
        lock_rows(context, &*txn, table.as_deref().filter(|it| !it.is_system())).await?;
        properties::lock(context, &*txn, &key, Mode::Update).await?;
        let grantors = grantors(context, statement, (&key, securable, name), &letters)?;
        let mut access = context.catalog().access(&key);
        for (letter, grantor) in grantors {
            for grantee in &grantees {
                let change = if statement.grants { Access::grant } else { Access::revoke };
                change(
                    &mut access,
                    securable,
                    (grantor.as_deref(), grantee),
                    &letter.to_string(),
                    statement.grant_option,
                );
            }
        }
        if access.remove_abandoned() && !statement.cascade {
            return Err(SqlError::new(
                SqlState::DEPENDENT_OBJECTS_STILL_EXIST,
                "dependent privileges exist",
            )
            .hint("Use CASCADE to revoke them too."));
        }
        properties::change(context, &*txn, key, Some(Property::Access(access)))?;
    }

    Ok(())
}

/// The privileges that the current role can pass on, each with the role whose grant option it uses; none for
/// the owner. It warns of the others.
fn grantors(
    context: &mut StatementContext,
    statement: &Privileges,
    (key, securable, name): (&PropertyKey, Securable, &ObjectName),
    letters: &str,
) -> Result<Vec<(char, Option<String>)>, SqlError> {
    let Some(authority) = context.authority().filter(|own| !own.owns(key)) else {
        return Ok(letters.chars().map(|letter| (letter, None)).collect());
    };
    let name = split(name).unwrap_or_default().1;
    authority.require(key, securable, securable.privileges(), (statement.kind.name(), &name))?;
    let grantor = |letter| Some((letter, Some(authority.grantor(key, securable, letter)?)));
    let found: Vec<_> = letters.chars().filter_map(grantor).collect();
    if found.is_empty() || found.len() < statement.names.len() {
        let amount = if found.is_empty() { "no" } else { "not all" };
        let verb = if statement.grants { "were granted" } else { "could be revoked" };
        context.notice(Notice::warning(format!("{amount} privileges {verb} for \"{name}\"")));
    }
    Ok(found)
}
