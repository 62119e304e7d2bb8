//! Input and output of `regclass` and the other object id types.

use datafusion::sql::sqlparser::ast::Ident;
use meridian_sql_catalog::lookup::function_named;
use meridian_sql_catalog::{PropertyKey, Securable, TypeInfo};
use meridian_sql_functions::Outcome;
use meridian_sql_parser::identifier::identifiers;
use meridian_sql_parser::quote_identifier;
use meridian_sql_types::{PgType, SqlError, SqlState, Value};

use super::text_of;
use crate::system::pg_catalog::state::CatalogState;
use crate::system::pg_catalog::types;

/// An object id stands for itself, `-` for none; anything else is a name to look up.
fn by_number_or<'a>(args: &'a [Value], look_up: impl FnOnce(&'a str) -> Outcome) -> Outcome {
    match &args[0] {
        Value::Text(text) if text == "-" => Ok(Value::Int(0)),
        Value::Text(text) => match text.parse::<u32>() {
            Ok(oid) => Ok(oid.into()),
            Err(_) => look_up(text),
        },
        cell => Ok(cell.as_oid().into()),
    }
}

pub(super) fn regclass_in(world: &CatalogState, args: &[Value]) -> Outcome {
    by_number_or(args, |text| Ok(relation_by_text(world, text)?.into()))
}

/// The object id of the relation that a text names as SQL would: folded unless quoted, with a
/// schema or without.
fn relation_by_text(world: &CatalogState, text: &str) -> Result<u32, SqlError> {
    let parts = identifiers(text)?;
    if let ([.., schema, _], Some(authority)) = (parts.as_slice(), &world.authority)
        && world.temporary_schema.as_ref() != Some(schema)
        && let Some(id) = world.snapshot.schema(schema)
    {
        authority.require(&PropertyKey::access(id), Securable::Schema, "U", ("schema", schema))?;
    }
    let relation = match parts.as_slice() {
        [name] => world.find_relation(None, name),
        [schema, name] | [_, schema, name] => world.find_relation(Some(schema), name),
        _ => None,
    };
    relation.map(|relation| relation.oid()).ok_or_else(|| {
        let name = parts.join(".");
        SqlError::new(SqlState::UNDEFINED_TABLE, format!("relation \"{name}\" does not exist"))
    })
}

pub(super) fn regclass_out(world: &CatalogState, args: &[Value]) -> Outcome {
    Ok(args[0]
        .as_oid()
        .map(|oid| if oid == 0 { "-".into() } else { world.regclass_name(oid) })
        .into())
}

pub(super) fn regnamespace_in(world: &CatalogState, args: &[Value]) -> Outcome {
    by_number_or(args, |text| {
        let name = identifiers(text)?.join(".");
        world.namespace_oid(&name).map(Value::from).ok_or_else(|| {
            let message = format!("schema \"{name}\" does not exist");
            SqlError::new(SqlState::INVALID_SCHEMA_NAME, message)
        })
    })
}

pub(super) fn regnamespace_out(world: &CatalogState, args: &[Value]) -> Outcome {
    let name = args[0].as_oid().and_then(|oid| world.namespace_name(oid));
    Ok(name.map_or_else(|| text_of(&args[0]), quote_identifier).into())
}

pub(super) fn regproc_in(world: &CatalogState, args: &[Value]) -> Outcome {
    by_number_or(args, |text| {
        // A `regprocedure` has argument types too, but none of these functions is overloaded.
        let text = text.split_once('(').filter(|_| text.ends_with(')')).map_or(text, |it| it.0);
        let name = text.strip_prefix("pg_catalog.").unwrap_or(text);
        let known = types::functions().into_iter().find(|(_, known)| *known == name);
        let own = || {
            let name = identifiers(text)
                .ok()?
                .into_iter()
                .map(|part| Ident::with_quote('"', part))
                .collect::<Vec<_>>()
                .into();
            Some(function_named(&world.snapshot, world.search_path(), &name)?.routine.oid())
        };
        known.map(|(oid, _)| oid).or_else(own).map(Value::from).ok_or_else(|| {
            let message = format!("function \"{text}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_FUNCTION, message)
        })
    })
}

pub(super) fn regproc_out(world: &CatalogState, args: &[Value]) -> Outcome {
    let Some(oid) = args[0].as_oid() else { return Ok(Value::Null) };
    let name = types::functions().get(&oid).map(|name| (*name).to_owned()).or_else(|| {
        world.function(oid).map(|own| {
            world.qualified(own.schema, &own.routine.name, world.is_function_visible(own))
        })
    });
    Ok(name.unwrap_or_else(|| if oid == 0 { "-".to_owned() } else { oid.to_string() }).into())
}

pub(super) fn regrole_in(world: &CatalogState, args: &[Value]) -> Outcome {
    by_number_or(args, |text| {
        let name = identifiers(text)?.join(".");
        let role = world.roles().into_iter().find(|(_, role)| *role == name);
        role.map(|(oid, _)| Value::from(oid)).ok_or_else(|| {
            SqlError::new(SqlState::UNDEFINED_OBJECT, format!("role \"{name}\" does not exist"))
        })
    })
}

/// The object id of the built-in type that a text names, whatever its modifier.
fn built_in_type(text: &str) -> Option<u32> {
    if let Ok([schema, name]) = identifiers(text).as_deref()
        && schema == "pg_catalog"
    {
        return types::all().find(|it| it.name == name).map(|it| it.oid);
    }
    let modified =
        text.split_once('(').and_then(|(name, rest)| Some((name, rest.split_once(')')?.1)));
    let plain = modified
        .map_or_else(|| text.to_owned(), |(name, rest)| format!("{}{rest}", name.trim_end()));
    let found = PgType::from_text(text).ok().filter(|it| !matches!(it, PgType::Enum(_)));
    let name = plain.strip_prefix("pg_catalog.").unwrap_or(&plain);
    found.map(PgType::oid).or_else(|| Some(types::by_name(name)?.oid))
}

pub(super) fn regtype_in(world: &CatalogState, args: &[Value]) -> Outcome {
    by_number_or(args, |text| {
        let info = built_in_type(text);
        let own = || {
            let parts = identifiers(text).ok()?;
            let (schema, name) = match parts.as_slice() {
                [name] => (None, name),
                [schema, name] => (Some(schema.as_str()), name),
                _ => return None,
            };
            let composite = || Some(world.find_composite(schema, name)?.oid());
            world.find_type(schema, name).map(TypeInfo::oid).or_else(composite)
        };
        info.or_else(own).map(Value::from).ok_or_else(|| SqlError::undefined_type(text))
    })
}

pub(super) fn regtype_out(world: &CatalogState, args: &[Value]) -> Outcome {
    let Some(oid) = args[0].as_oid() else { return Ok(Value::Null) };
    Ok(match types::by_oid(oid) {
        Some(_) => types::format_type(oid, None),
        None if oid == 0 => "-".to_owned(),
        None if world.type_name(oid).is_some() || world.snapshot.relation_by_oid(oid).is_some() => {
            world.format_type(oid, None)
        }
        None => oid.to_string(),
    }
    .into())
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::system::pg_catalog::functions::library::call;
    use crate::system::pg_catalog::sample;

    #[test]
    fn names_are_looked_up_as_sql_writes_them() {
        let world = sample::world();
        let oid = |name| world.snapshot.table("public", name).map(|table| table.oid());
        for (text, name) in [
            ("accounts", "accounts"),
            ("ACCOUNTS", "accounts"),
            ("public.accounts", "accounts"),
            (" public . \"accounts\" ", "accounts"),
            ("\"Odd Name\"", "Odd Name"),
        ] {
            let found = call("regclassin", &[Value::from(text)]).unwrap();
            assert_eq!(found, Value::from(oid(name)), "{text}");
        }
        assert_eq!(call("regclassin", &[Value::from("pg_class")]).unwrap(), Value::Int(1259));
        assert_eq!(call("regclassin", &[Value::from("17")]).unwrap(), Value::Int(17));
        for (text, code) in [
            ("nothing", SqlState::UNDEFINED_TABLE),
            ("\"ACCOUNTS\"", SqlState::UNDEFINED_TABLE),
            ("a.", SqlState::INVALID_NAME),
            ("\"a", SqlState::INVALID_NAME),
            ("", SqlState::INVALID_NAME),
        ] {
            let error = call("regclassin", &[Value::from(text)]).unwrap_err();
            assert_eq!(error.sqlstate, code, "{text}");
            assert_eq!(call("to_regclass", &[Value::from(text)]).unwrap(), Value::Null);
        }
    }
}
