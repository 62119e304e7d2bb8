//! OWNER TO, GRANT and REVOKE, and roles. Privileges are recorded, and not enforced.

use std::collections::BTreeMap;

use datafusion::sql::sqlparser::ast::{Ident, ObjectName};
use meridian_sql_catalog::{
    Access, BOOTSTRAP_ROLE, DATABASE_OWNER, EVERYONE, Grant, PUBLIC, Property, PropertyKey,
    RoleInfo, Securable,
};
use meridian_sql_parser::fold;
use meridian_sql_parser::statement::object::ObjectKind;
use meridian_sql_parser::statement::privileges::Privileges;
use meridian_sql_types::{SqlError, SqlState};
use meridian_txn::Mode;

use super::comment::Found;
use super::{check_name, database, properties, schema, transaction, user_types};
use crate::context::StatementContext;
use crate::plan::user_objects::split;

/// Most dumps name this role, so it always exists.
const POSTGRES: &str = "postgres";

const PRIVILEGES: [(&str, char); 13] = [
    ("select", 'r'),
    ("insert", 'a'),
    ("update", 'w'),
    ("delete", 'd'),
    ("truncate", 'D'),
    ("references", 'x'),
    ("trigger", 't'),
    ("usage", 'U'),
    ("create", 'C'),
    ("connect", 'c'),
    ("temporary", 'T'),
    ("temp", 'T'),
    ("execute", 'X'),
];

fn missing_role(role: &str) -> SqlError {
    SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{role}\" does not exist"))
}

/// The role that a statement names. The catalog must be current.
pub(super) fn role(context: &StatementContext, name: &Ident) -> Result<String, SqlError> {
    let (role, user) = (fold(name), context.user());
    let own = ["current_user", "session_user", "current_role"];
    if name.quote_style.is_none() && own.contains(&role.as_str()) {
        return Ok(user.to_owned());
    }
    if role == user || role == POSTGRES || context.catalog().role_names().contains(role.as_str()) {
        return Ok(role);
    }
    Err(missing_role(&role))
}

/// The key of a named object's owner and privileges, and its kind. An index has none.
fn object(
    context: &StatementContext,
    kind: ObjectKind,
    name: &ObjectName,
) -> Result<Option<(PropertyKey, Securable)>, SqlError> {
    let (scope, last) = (context.scope(), split(name).map(|(_, last)| last).unwrap_or_default());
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
            (user_types::named(&scope, name)?.id, Securable::Type)
        }
        ObjectKind::Role => return Err(SqlError::syntax("a role has no owner and no privileges")),
    };
    Ok(Some((PropertyKey::access(id), securable)))
}

async fn change(
    context: &mut StatementContext,
    key: PropertyKey,
    how: impl FnOnce(&mut Access),
) -> Result<(), SqlError> {
    let txn = transaction(context)?;
    properties::lock(context, &*txn, &key, Mode::Update).await?;
    let mut access = context.catalog().access(&key);
    how(&mut access);
    properties::change(context, &*txn, key, Some(Property::Access(access)))
}

/// Gives an object to a role, with the privileges of its former owner.
pub(super) async fn give(
    context: &mut StatementContext,
    key: PropertyKey,
    to: &str,
) -> Result<(), SqlError> {
    change(context, key, |access| {
        let before = std::mem::replace(&mut access.owner, to.to_owned());
        let Some(grants) = access.grants.as_mut().filter(|_| before != to) else { return };
        let theirs = grants
            .extract_if(.., |grant| grant.grantee == to)
            .flat_map(|grant| grant.privileges)
            .collect();
        match grants.iter_mut().find(|grant| grant.grantee == before) {
            Some(grant) => {
                to.clone_into(&mut grant.grantee);
                grant.privileges.append(&mut { theirs });
            }
            None => grants.push(Grant { grantee: to.to_owned(), privileges: theirs }),
        }
        grants.retain(|grant| !grant.privileges.is_empty());
    })
    .await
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
    let Some((key, _)) = found else { return Ok(()) };
    for sequence in snapshot.owned_sequences(key.on.relation) {
        give(context, PropertyKey::access(sequence.id), &to).await?;
    }
    give(context, key, &to).await
}

/// The objects of a kind in a schema.
fn in_schema(
    context: &StatementContext,
    kind: ObjectKind,
    name: &ObjectName,
) -> Result<Vec<(PropertyKey, Securable)>, SqlError> {
    let (snapshot, name) =
        (context.catalog(), split(name).map(|(_, last)| last).unwrap_or_default());
    schema::refuse_system(&name)?;
    let schema = snapshot.schema(&name).ok_or_else(|| schema::missing(&name))?;
    let (ids, securable): (Vec<u64>, _) = match kind {
        ObjectKind::Table => {
            let tables = snapshot.tables.iter().filter(|own| own.schema == name).map(|own| own.id);
            (
                tables
                    .chain(snapshot.views.iter().filter(|own| own.schema == name).map(|own| own.id))
                    .collect(),
                Securable::Table,
            )
        }
        ObjectKind::Sequence => (
            snapshot.sequences.iter().filter(|own| own.schema == name).map(|own| own.id).collect(),
            Securable::Sequence,
        ),
        _ => {
            let functions = snapshot
                .functions()
                .filter(|own| own.schema == schema && kind != ObjectKind::Procedure);
            let procedures = snapshot
                .procedures()
                .values()
                .filter(|_| name == PUBLIC && kind != ObjectKind::Function);
            (
                functions.map(|own| own.routine.id).chain(procedures.map(|own| own.id)).collect(),
                Securable::Routine,
            )
        }
    };
    Ok(ids.into_iter().map(|id| (PropertyKey::access(id), securable)).collect())
}

/// The letters of the privileges that a statement names.
fn letters(statement: &Privileges, on: Securable) -> Result<String, SqlError> {
    if statement.names.is_empty() {
        return Ok(on.privileges().to_owned());
    }
    let letter = |name: &String| match PRIVILEGES.iter().find(|(known, _)| known == name) {
        Some((_, letter)) if on.privileges().contains(*letter) => Ok(*letter),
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
        if statement.in_schemas {
            objects.extend(in_schema(context, statement.kind, name)?);
        } else {
            let is_index =
                || SqlError::new(SqlState::WRONG_OBJECT_TYPE, format!("\"{name}\" is an index"));
            objects.push(object(context, statement.kind, name)?.ok_or_else(is_index)?);
        }
    }
    for (key, securable) in objects {
        let letters = letters(statement, securable)?;
        change(context, key, |access| {
            let grants =
                access.grants.get_or_insert_with(|| securable.default_grants(&access.owner));
            for grantee in &grantees {
                if !grants.iter().any(|grant| grant.grantee == *grantee) {
                    grants.push(Grant::new(grantee, ""));
                }
            }
            for Grant { privileges, .. } in
                grants.iter_mut().filter(|grant| grantees.contains(&grant.grantee))
            {
                for letter in letters.chars() {
                    match (statement.grants, statement.grant_option) {
                        (true, option) => *privileges.entry(letter).or_default() |= option,
                        (false, true) => {
                            privileges.entry(letter).and_modify(|option| *option = false);
                        }
                        (false, false) => {
                            privileges.remove(&letter);
                        }
                    }
                }
            }
            grants.retain(|grant| !grant.privileges.is_empty());
        })
        .await?;
    }
    Ok(())
}

pub(super) async fn create_role(
    context: &mut StatementContext,
    name: &Ident,
) -> Result<(), SqlError> {
    let (txn, name) = (transaction(context)?, fold(name));
    check_name(&name)?;
    if name.starts_with("pg_") || [PUBLIC, "none"].contains(&name.as_str()) {
        return Err(SqlError::new(
            SqlState::RESERVED_NAME,
            format!("role name \"{name}\" is reserved"),
        ));
    }
    let key = PropertyKey::role(&name);
    if properties::lock(context, &*txn, &key, Mode::Update).await?.is_some()
        || name == BOOTSTRAP_ROLE
    {
        return Err(SqlError::new(
            SqlState::DUPLICATE_OBJECT,
            format!("role \"{name}\" already exists"),
        ));
    }
    properties::change(
        context,
        &*txn,
        key,
        Some(Property::Role(RoleInfo { name, ..RoleInfo::default() })),
    )
}

/// Sets or removes one of the settings of a role or a database.
pub(super) fn change_default(
    context: &StatementContext,
    defaults: &mut BTreeMap<String, String>,
    setting: &str,
    value: Option<&str>,
) -> Result<(), SqlError> {
    if setting == "all" && value.is_none() {
        defaults.clear();
        return Ok(());
    }
    let name = context.settings().get(setting)?.0;
    if name == "meridian.commit_protocol" {
        return Err(SqlError::unsupported(
            "a commit protocol for a role or a database is not supported",
        ));
    }
    defaults.remove(name);
    if let Some(value) = value {
        context.settings().clone().set(name, value)?;
        defaults.insert(name.to_owned(), value.to_owned());
    }
    Ok(())
}

/// ALTER ROLE ... SET, or RESET without a value.
pub(super) async fn set_default(
    context: &mut StatementContext,
    name: &Ident,
    setting: &str,
    value: Option<&str>,
) -> Result<(), SqlError> {
    let (txn, name) = (transaction(context)?, role(context, name)?);
    let key = PropertyKey::role(&name);
    let mut role = match properties::lock(context, &*txn, &key, Mode::Update).await? {
        Some(Property::Role(role)) => role,
        _ => RoleInfo { name, ..RoleInfo::default() },
    };
    change_default(context, &mut role.settings, setting, value)?;
    properties::change(context, &*txn, key, Some(Property::Role(role)))
}

/// DROP ROLE. It looks for what the role owns in this database and among the databases.
pub(super) async fn drop_role(context: &mut StatementContext, name: &str) -> Result<(), SqlError> {
    let (txn, key) = (transaction(context)?, PropertyKey::role(name));
    if [context.user(), DATABASE_OWNER, BOOTSTRAP_ROLE].contains(&name) {
        return Err(SqlError::new(
            SqlState::OBJECT_IN_USE,
            format!("role \"{name}\" cannot be dropped because it is in use"),
        ));
    }
    let exists = properties::lock(context, &*txn, &key, Mode::Update).await?.is_some();
    let names_it = |own: &Property| matches!(own, Property::Access(access) if access.roles().any(|role| role == name));
    if context.catalog().properties().values().any(names_it) {
        let message =
            format!("role \"{name}\" cannot be dropped because some objects depend on it");
        return Err(SqlError::new(SqlState::DEPENDENT_OBJECTS_STILL_EXIST, message));
    }
    if exists { properties::change(context, &*txn, key, None) } else { Err(missing_role(name)) }
}
