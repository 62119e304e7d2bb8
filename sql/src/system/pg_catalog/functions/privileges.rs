//! `has_table_privilege` and its relatives, and `pg_has_role`.

use std::sync::Arc;

use meridian_sql_catalog::{Authority, EVERYONE, PUBLIC, PropertyKey, RoleInfo, Securable};
use meridian_sql_functions::Outcome;
use meridian_sql_parser::identifier::identifiers;
use meridian_sql_types::{PgType, SqlError, SqlState, Value};

use super::names::{regclass_in, regtype_in};
use super::{Body, SessionFunction, text_of};
use crate::system::pg_catalog::state::{CatalogState, Relation};

/// The key and kind of an object; `None` for one of the system, which everyone may read and use.
type Object = Result<Option<(PropertyKey, Securable)>, SqlError>;

pub(super) fn all() -> impl Iterator<Item = SessionFunction> {
    let functions: [(&str, usize, Body); 12] = [
        ("has_any_column_privilege", 2, |w, a| has(w, a, 2, relation)),
        ("has_column_privilege", 3, |w, a| has(w, a, 3, relation)),
        ("has_database_privilege", 2, |w, a| has(w, a, 2, database)),
        ("has_function_privilege", 2, |w, a| has(w, a, 2, routine)),
        ("has_language_privilege", 2, |w, a| has(w, a, 2, |_, _| Ok(None))),
        ("has_schema_privilege", 2, |w, a| has(w, a, 2, schema)),
        ("has_sequence_privilege", 2, |w, a| has(w, a, 2, relation)),
        ("has_server_privilege", 2, |w, a| has(w, a, 2, |_, _| Ok(None))),
        ("has_table_privilege", 2, |w, a| has(w, a, 2, relation)),
        ("has_tablespace_privilege", 2, |w, a| has(w, a, 2, |_, _| Ok(None))),
        ("has_type_privilege", 2, |w, a| has(w, a, 2, user_type)),
        ("pg_has_role", 2, has_role),
    ];
    functions.into_iter().map(|(name, arity, body)| {
        SessionFunction::new(name, arity..=arity + 1, PgType::Bool, body)
    })
}

/// The name of the role that an argument gives by name or by object id.
fn role_name(world: &CatalogState, given: &Value) -> Result<String, SqlError> {
    let name = text_of(given);
    let is_meant = |(oid, own): &(u32, String)| {
        if matches!(given, Value::Text(_)) { *own == name } else { Some(*oid) == given.as_oid() }
    };
    let found = world.roles().into_iter().find(is_meant).map(|(_, own)| own);
    found.ok_or_else(|| {
        SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
    })
}

/// The role that a call is about, and the other `arity` arguments.
fn subject<'a>(
    world: &CatalogState,
    args: &'a [Value],
    arity: usize,
) -> Result<(Arc<Authority>, &'a [Value]), SqlError> {
    let (given, rest) = args.split_at(args.len() - arity);
    let role = match (given.first(), &world.authority) {
        (None, Some(own)) => return Ok((Arc::clone(own), rest)),
        (None, None) => RoleInfo::superuser(&world.session.user),
        (Some(name), _) if text_of(name) == PUBLIC => RoleInfo::new(EVERYONE),
        (Some(name), _) => world.snapshot.role(&role_name(world, name)?),
    };
    Ok((Arc::new(Authority::new(Arc::clone(&world.snapshot), world.database_id(), role)), rest))
}

/// Whether any privilege in a list passes a test, which is told whether it has the grant option.
fn any_of(list: &Value, test: impl Fn(&str, bool) -> Option<bool>) -> Outcome {
    let mut found = false;
    for given in text_of(list).split(',').map(str::trim) {
        let lower = given.to_lowercase();
        let name =
            lower.trim_end_matches(" with grant option").trim_end_matches(" with admin option");
        let unknown = || {
            SqlError::new(
                SqlState::INVALID_PARAMETER_VALUE,
                format!("unrecognized privilege type: \"{given}\""),
            )
        };
        found |= test(name, name != lower).ok_or_else(unknown)?;
    }
    Ok(found.into())
}

fn has(
    world: &CatalogState,
    args: &[Value],
    arity: usize,
    find: fn(&CatalogState, &Value) -> Object,
) -> Outcome {
    let (role, args) = subject(world, args, arity)?;
    let object = find(world, &args[0])?;
    any_of(&args[arity - 1], |name, with_option| {
        let letter = Securable::letter(name)?;
        let Some((key, kind)) = &object else {
            return Some(role.role().is_superuser || !with_option && "rUX".contains(letter));
        };
        kind.privileges().contains(letter).then(|| match with_option {
            true => role.owns(key) || role.grantor(key, *kind, letter).is_some(),
            false => role.has_any(key, *kind, &letter.to_string()),
        })
    })
}

fn has_role(world: &CatalogState, args: &[Value]) -> Outcome {
    let (role, args) = subject(world, args, 2)?;
    let other = role_name(world, &args[0])?;
    any_of(&args[1], |name, with_option| match name {
        "member" | "usage" if with_option => Some(role.administers(&other)),
        "member" => Some(role.is_member(&other)),
        "usage" => Some(role.inherits(&other)),
        _ => None,
    })
}

fn relation(world: &CatalogState, given: &Value) -> Object {
    let oid = regclass_in(world, std::slice::from_ref(given))?.as_oid();
    Ok(match oid.and_then(|oid| world.relation(oid)) {
        Some(Relation::Table(own)) => Some((PropertyKey::access(own.id), Securable::Table)),
        Some(Relation::View(own)) => Some((PropertyKey::access(own.id), Securable::Table)),
        Some(Relation::Sequence(own)) => Some((PropertyKey::access(own.id), Securable::Sequence)),
        _ => None,
    })
}

fn schema(world: &CatalogState, given: &Value) -> Object {
    let text = text_of(given);
    let name = match given {
        Value::Text(_) if world.namespace_oid(&text).is_none() => {
            return Err(SqlError::new(
                SqlState::INVALID_SCHEMA_NAME,
                format!("schema \"{text}\" does not exist"),
            ));
        }
        Value::Text(_) => Some(text.as_str()),
        _ => given.as_oid().and_then(|oid| world.namespace_name(oid)),
    };
    Ok(name
        .and_then(|name| world.snapshot.schema(name))
        .map(|id| (PropertyKey::access(id), Securable::Schema)))
}

fn database(world: &CatalogState, given: &Value) -> Object {
    let text = text_of(given);
    let found = world
        .databases()
        .into_iter()
        .find(|(_, oid, name)| *name == text || Some(*oid) == given.as_oid());
    let missing = || {
        SqlError::new(SqlState::INVALID_CATALOG_NAME, format!("database \"{text}\" does not exist"))
    };
    Ok(Some((PropertyKey::database_access(found.ok_or_else(missing)?.0), Securable::Database)))
}

/// A routine is given by its object id or its signature. Routines are not overloaded.
fn routine(world: &CatalogState, given: &Value) -> Object {
    let catalog = &world.snapshot;
    let found = if let Value::Text(text) = given {
        let mut parts = identifiers(text.split('(').next().unwrap_or_default())?;
        let name = parts.pop().unwrap_or_default();
        let schemas = if parts.is_empty() { world.search_path() } else { &parts };
        let function = schemas.iter().find_map(|schema| catalog.function(schema, &name));
        function.map(|own| own.routine.id).or_else(|| catalog.procedure(&name).map(|own| own.id))
    } else {
        let mut all = catalog
            .functions()
            .map(|own| &own.routine)
            .chain(catalog.procedures().values().map(AsRef::as_ref));
        all.find(|own| Some(own.oid()) == given.as_oid()).map(|own| own.id)
    };
    Ok(found.map(|id| (PropertyKey::access(id), Securable::Routine)))
}

fn user_type(world: &CatalogState, given: &Value) -> Object {
    let oid = regtype_in(world, std::slice::from_ref(given))?.as_oid();
    Ok(oid
        .and_then(|oid| world.snapshot.type_by_oid(oid))
        .map(|own| (PropertyKey::access(own.id), Securable::Type)))
}
