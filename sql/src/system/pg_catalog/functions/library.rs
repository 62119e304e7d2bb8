//! The bodies of the catalog functions.

use std::ops::RangeInclusive;
use std::sync::Arc;

use meridian_sql_catalog::admin_functions::{FUNCTIONS, Function};
use meridian_sql_catalog::{Securable, SequenceInfo, temporary_owner};
use meridian_sql_functions::Outcome;
use meridian_sql_parser::quote_identifier;
use meridian_sql_types::error::not_deterministic;
use meridian_sql_types::{BaseType, PgType, SqlError, SqlState, Value};

use super::names::{
    regclass_in, regclass_out, regnamespace_in, regnamespace_out, regproc_in, regproc_out,
    regrole_in, regtype_in, regtype_out,
};
use super::{Body, SessionFunction, definitions, text_of};
use crate::expr::routine::no_session;
use crate::system::pg_catalog::state::{
    CatalogState, FUNCTIONS as FIRST_FUNCTION, Relation, SessionInfo, UTF8,
};
use crate::system::pg_catalog::viewdef::Over;

use crate::system::pg_catalog::triggers;
use crate::tablets::sequences::Numbers;

/// Every function of the library.
pub(super) fn all() -> Vec<SessionFunction> {
    let mut functions = vec![
        strict("acldefault", 2..=2, PgType::Array(BaseType::AclItem), default_privileges),
        called("current_catalog", 0..=0, PgType::Name, current_database),
        called("current_database", 0..=0, PgType::Name, current_database),
        called("current_role", 0..=0, PgType::Name, current_user),
        called("current_schema", 0..=0, PgType::Name, current_schema),
        strict("current_schemas", 1..=1, PgType::Array(BaseType::Name), current_schemas),
        strict("current_setting", 1..=2, PgType::Text, current_setting),
        called("current_user", 0..=0, PgType::Name, current_user),
        called("format_type", 2..=2, PgType::Text, format_type),
        called("getdatabaseencoding", 0..=0, PgType::Name, |_, _| Ok("UTF8".into())),
        // Plans call the routines of these two names instead.
        changing("nextval", 1..=1, PgType::Int8, |_, _| Err(no_session())),
        changing("setval", 2..=3, PgType::Int8, |_, _| Err(no_session())),
        changing("currval", 1..=1, PgType::Int8, |world, args| {
            let (sequence, numbers) = sequence(world, args, "Ur")?;
            Ok(Value::Int(numbers.last_of(sequence)?))
        }),
        changing("lastval", 0..=0, PgType::Int8, |world, _| {
            Ok(Value::Int(numbers(world)?.last(&world.snapshot)?))
        })
        .lenient(),
        strict("pg_get_serial_sequence", 2..=2, PgType::Text, serial_sequence),
        called("pg_backend_pid", 0..=0, PgType::Int4, |w, _| Ok(client(w)?.backend.pid.into())),
        changing("pg_cancel_backend", 1..=1, PgType::Bool, cancel_backend),
        strict("pg_char_to_encoding", 1..=1, PgType::Int4, char_to_encoding),
        called("pg_client_encoding", 0..=0, PgType::Name, |_, _| Ok("UTF8".into())),
        strict("pg_encoding_to_char", 1..=1, PgType::Name, encoding_to_char),
        strict("pg_get_constraintdef", 1..=2, PgType::Text, constraint_definition),
        strict("pg_get_expr", 2..=3, PgType::Text, |world, args| {
            // The catalogs hold the text with all its parentheses.
            let table = args[1].as_oid().and_then(|oid| world.snapshot.relation_by_oid(oid));
            Ok(match (&args[0], table) {
                (Value::Text(text), Some(table))
                    if args.get(2).is_some_and(Value::is_true) && text.starts_with('(') =>
                {
                    world.deparsed(text, Over::Table(table), true).into()
                }
                (other, _) => other.clone(),
            })
        }),
        strict("pg_function_is_visible", 1..=1, PgType::Bool, |w, args| {
            if let Some(own) = args[0].as_oid().and_then(|oid| w.function(oid)) {
                return Ok(w.is_function_visible(own).into());
            }
            let visible = || w.search_path().iter().any(|schema| schema == "meridian");
            Ok((function_of(args).is_none() || visible()).into())
        }),
        strict("pg_get_userbyid", 1..=1, PgType::Name, user_by_id),
        called("pg_is_in_recovery", 0..=0, PgType::Bool, |_, _| Ok(false.into())),
        strict("pg_is_other_temp_schema", 1..=1, PgType::Bool, |world, args| {
            let name = args[0].as_oid().and_then(|oid| world.namespace_name(oid));
            Ok((name.and_then(temporary_owner).is_some()
                && name != world.temporary_schema.as_deref())
            .into())
        }),
        called("pg_my_temp_schema", 0..=0, PgType::Oid, |world, _| {
            Ok(world
                .temporary_schema
                .as_ref()
                .and_then(|own| world.namespace_oid(own))
                .unwrap_or(0)
                .into())
        }),
        strict("pg_type_is_visible", 1..=1, PgType::Bool, |world, args| {
            Ok(args[0]
                .as_oid()
                .and_then(|oid| world.type_name(oid))
                .is_none_or(|(.., is_visible)| is_visible)
                .into())
        }),
        strict("pg_relation_is_publishable", 1..=1, PgType::Bool, relation_is_publishable),
        strict("pg_table_is_visible", 1..=1, PgType::Bool, table_is_visible),
        strict("pg_tablespace_location", 1..=1, PgType::Text, |_, _| Ok("".into())),
        strict("obj_description", 1..=2, PgType::Text, object_description),
        strict("col_description", 2..=2, PgType::Text, column_description),
        strict("shobj_description", 2..=2, PgType::Text, object_description),
        strict("row_security_active", 1..=1, PgType::Bool, |_, _| Ok(false.into())),
        called("session_user", 0..=0, PgType::Name, |world, _| Ok(world.session_user().into())),
        called("user", 0..=0, PgType::Name, current_user),
        called("version", 0..=0, PgType::Text, version),
    ];
    functions.extend(object_definitions());
    functions.extend(object_names());
    functions.extend(visible_everywhere());
    functions.extend(super::privileges::all());
    functions.extend(without_answer());
    functions
}

/// The functions that print the definition of an object.
fn object_definitions() -> Vec<SessionFunction> {
    vec![
        strict("pg_get_function_arguments", 1..=1, PgType::Text, |world, args| {
            Ok(arguments_of(world, args, true).into())
        }),
        strict("pg_get_function_identity_arguments", 1..=1, PgType::Text, |world, args| {
            Ok(arguments_of(world, args, false).into())
        }),
        strict("pg_get_function_result", 1..=1, PgType::Text, |world, args| {
            let own = args[0]
                .as_oid()
                .and_then(|oid| world.function(oid))
                .map(|own| definitions::result(world, own));
            Ok(own
                .or_else(|| function_of(args).map(|function| function.returns.to_string()))
                .into())
        }),
        strict("pg_get_functiondef", 1..=1, PgType::Text, definitions::of_routine),
        strict("pg_get_ruledef", 1..=2, PgType::Text, definitions::of_rule),
        strict("pg_get_triggerdef", 1..=2, PgType::Text, triggers::definition),
        strict("pg_get_indexdef", 1..=3, PgType::Text, index_definition),
        strict("pg_get_viewdef", 1..=2, PgType::Text, |world, args| {
            let view = regclass_in(world, args)?.as_oid();
            let pretty = args.get(1).is_some_and(|pretty| *pretty != Value::Bool(false));
            Ok(view.and_then(|oid| world.view_definition(oid, pretty)).into())
        }),
    ]
}

/// Input and output of the object id types.
fn object_names() -> Vec<SessionFunction> {
    vec![
        strict("regclassin", 1..=1, PgType::Regclass, regclass_in),
        strict("regclassout", 1..=1, PgType::Text, regclass_out),
        strict("regnamespacein", 1..=1, PgType::Regnamespace, regnamespace_in),
        strict("regnamespaceout", 1..=1, PgType::Text, regnamespace_out),
        strict("regprocin", 1..=1, PgType::Regproc, regproc_in),
        strict("regprocout", 1..=1, PgType::Text, regproc_out),
        strict("regrolein", 1..=1, PgType::Regrole, regrole_in),
        strict("regroleout", 1..=1, PgType::Text, user_by_id),
        strict("regtypein", 1..=1, PgType::Regtype, regtype_in),
        strict("regtypeout", 1..=1, PgType::Text, regtype_out),
        strict("to_regclass", 1..=1, PgType::Regclass, |w, a| Ok(found(regclass_in(w, a)))),
        strict("to_regnamespace", 1..=1, PgType::Regnamespace, |w, a| {
            Ok(found(regnamespace_in(w, a)))
        }),
        strict("to_regtype", 1..=1, PgType::Regtype, |w, a| Ok(found(regtype_in(w, a)))),
    ]
}

/// Called whatever its arguments are.
fn called(
    name: &'static str,
    arity: RangeInclusive<usize>,
    returns: PgType,
    body: Body,
) -> SessionFunction {
    SessionFunction::new(name, arity, returns, body).lenient()
}

/// NULL where an argument is.
fn strict(
    name: &'static str,
    arity: RangeInclusive<usize>,
    returns: PgType,
    body: Body,
) -> SessionFunction {
    SessionFunction::new(name, arity, returns, body)
}

/// Changes something: called when the statement runs, and once.
fn changing(
    name: &'static str,
    arity: RangeInclusive<usize>,
    returns: PgType,
    body: Body,
) -> SessionFunction {
    SessionFunction::new(name, arity, returns, body).volatile()
}

/// The client's session, which is not available to a re-execution.
fn client(world: &CatalogState) -> Result<&SessionInfo, SqlError> {
    if world.session.is_determined { Err(not_deterministic()) } else { Ok(&world.session) }
}

/// The arguments of a function or procedure, as they would be declared.
fn arguments_of(world: &CatalogState, args: &[Value], with_defaults: bool) -> Option<String> {
    if let Some(own) = args[0].as_oid().and_then(|oid| world.function(oid)) {
        return Some(definitions::arguments(world, &own.routine, with_defaults));
    }
    let mut procedures = world.snapshot.procedures().values();
    match procedures.find(|procedure| Some(procedure.oid()) == args[0].as_oid()) {
        Some(procedure) => Some(definitions::arguments(world, procedure, with_defaults)),
        None => function_of(args).map(Function::arguments),
    }
}

fn numbers(world: &CatalogState) -> Result<&Arc<Numbers>, SqlError> {
    client(world)?.numbers.0.as_ref().ok_or_else(|| SqlError::internal("a session without numbers"))
}

/// The sequence that a `regclass` or its text names, if the role has any of these privileges on it.
fn sequence<'w>(
    world: &'w CatalogState,
    args: &[Value],
    privileges: &str,
) -> Result<(&'w Arc<SequenceInfo>, &'w Arc<Numbers>), SqlError> {
    let oid = regclass_in(world, args)?.as_oid().unwrap_or_default();
    match world.relation(oid) {
        Some(Relation::Sequence(sequence)) => {
            world
                .authority
                .iter()
                .try_for_each(|own| own.require_on_sequence(sequence, privileges))?;
            Ok((sequence, numbers(world)?))
        }
        found => {
            let name = found.map_or_else(|| oid.to_string(), |relation| world.name_of(relation));
            let message = format!("\"{name}\" is not a sequence");
            Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
        }
    }
}

/// `public.t_c_seq`, for a table's name and a column.
fn serial_sequence(world: &CatalogState, args: &[Value]) -> Outcome {
    let oid = regclass_in(world, args)?.as_oid().unwrap_or_default();
    let Some(Relation::Table(table)) = world.relation(oid) else { return Ok(Value::Null) };
    let name = text_of(&args[1]);
    let Some(position) = table.position(&name) else {
        let message = format!("column \"{name}\" of relation \"{}\" does not exist", table.name);
        return Err(SqlError::new(SqlState::UNDEFINED_COLUMN, message));
    };
    let owned = world.snapshot.sequence_of(table.id, table.columns[position].id);
    let name = |sequence: &Arc<SequenceInfo>| {
        format!("{}.{}", quote_identifier(&sequence.schema), quote_identifier(&sequence.name))
    };
    Ok(owned.map(|(sequence, _)| name(sequence)).into())
}

/// For catalogs that are used without an engine. A session's plans call the routine of this name.
fn cancel_backend(world: &CatalogState, args: &[Value]) -> Outcome {
    let backend = &client(world)?.backend;
    let pid = args[0].as_int().and_then(|pid| i32::try_from(pid).ok());
    if let Some(authority) = world.authority.as_ref().filter(|_| pid != Some(backend.pid)) {
        authority.require_superuser("cancel the statement of another session")?;
    }
    Ok(pid.is_some_and(|pid| (backend.cancel)(pid)).into())
}

/// Objects of these kinds are all in `pg_catalog`, which is always on the search path.
fn visible_everywhere() -> impl Iterator<Item = SessionFunction> {
    let names = [
        "pg_collation_is_visible",
        "pg_conversion_is_visible",
        "pg_opclass_is_visible",
        "pg_operator_is_visible",
        "pg_opfamily_is_visible",
        "pg_statistics_obj_is_visible",
        "pg_ts_config_is_visible",
    ];
    names.into_iter().map(|name| strict(name, 1..=1, PgType::Bool, |_, _| Ok(true.into())))
}

/// What is asked about things that Meridian has none of, or that the catalogs don't know (the
/// sizes of tables are in `meridian.tablets`).
fn without_answer() -> impl Iterator<Item = SessionFunction> {
    let texts = [
        "pg_get_function_sqlbody",
        "pg_get_partition_constraintdef",
        "pg_get_partkeydef",
        "pg_get_statisticsobjdef",
        "pg_get_statisticsobjdef_columns",
    ];
    let sizes = [
        "pg_database_size",
        "pg_indexes_size",
        "pg_relation_size",
        "pg_table_size",
        "pg_tablespace_size",
        "pg_total_relation_size",
    ];
    let texts = texts.into_iter().map(|name| (name, PgType::Text));
    let sizes = sizes.into_iter().map(|name| (name, PgType::Int8));
    texts.chain(sizes).map(|(name, returns)| called(name, 1..=3, returns, |_, _| Ok(Value::Null)))
}

/// NULL in place of "there is no such thing".
fn found(outcome: Outcome) -> Value {
    outcome.unwrap_or(Value::Null)
}

/// The function of the schema `meridian` that has this object id.
fn function_of(args: &[Value]) -> Option<&'static Function> {
    let position = args.first()?.as_oid()?.checked_sub(FIRST_FUNCTION)?;
    FUNCTIONS.get(usize::try_from(position).ok()?)
}

/// The privileges on a new object of a kind, by its letter, with this owner.
fn default_privileges(world: &CatalogState, args: &[Value]) -> Outcome {
    let kind = match text_of(&args[0]).as_str() {
        "r" => Securable::Table,
        "s" => Securable::Sequence,
        "n" => Securable::Schema,
        "d" => Securable::Database,
        "f" => Securable::Routine,
        // Languages have the privileges of types.
        "T" | "l" => Securable::Type,
        other => {
            return Err(SqlError::unsupported(format!(
                "privileges of the object type \"{other}\" are not supported"
            )));
        }
    };
    let owner =
        args[1].as_oid().and_then(|oid| world.role_name(oid)).unwrap_or_else(|| text_of(&args[1]));
    Ok(kind.default_grants(&owner).iter().map(|grant| grant.item(&owner)).collect())
}

fn current_database(world: &CatalogState, _: &[Value]) -> Outcome {
    Ok((&world.session.database).into())
}

fn current_user(world: &CatalogState, _: &[Value]) -> Outcome {
    Ok((&world.session.user).into())
}

fn current_schema(world: &CatalogState, _: &[Value]) -> Outcome {
    Ok(world.search_path().first().into())
}

fn current_schemas(world: &CatalogState, args: &[Value]) -> Outcome {
    let mut path = world.search_path().to_vec();
    if args[0].is_true() && !path.iter().any(|schema| schema == "pg_catalog") {
        path.insert(0, "pg_catalog".to_owned());
    }
    Ok(path.into_iter().collect())
}

fn current_setting(world: &CatalogState, args: &[Value]) -> Outcome {
    let name = text_of(&args[0]);
    match client(world)?.settings.get(&name.to_ascii_lowercase()) {
        Some(value) => Ok(value.into()),
        None if args.get(1).is_some_and(Value::is_true) => Ok(Value::Null),
        None => Err(SqlError::new(
            SqlState::UNDEFINED_OBJECT,
            format!("unrecognized configuration parameter \"{name}\""),
        )),
    }
}

fn format_type(world: &CatalogState, args: &[Value]) -> Outcome {
    let Some(oid) = args[0].as_oid() else { return Ok(Value::Null) };
    if oid == 0 {
        return Ok("-".into());
    }
    let modifier = args[1].as_int().and_then(|modifier| i32::try_from(modifier).ok());
    Ok(world.format_type(oid, modifier).into())
}

fn char_to_encoding(_: &CatalogState, args: &[Value]) -> Outcome {
    let name = text_of(&args[0]).to_ascii_lowercase();
    Ok(if matches!(name.as_str(), "utf8" | "utf-8" | "unicode") { UTF8 } else { -1 }.into())
}

fn encoding_to_char(_: &CatalogState, args: &[Value]) -> Outcome {
    Ok(if args[0].as_int() == Some(UTF8.into()) { "UTF8" } else { "" }.into())
}

fn constraint_definition(world: &CatalogState, args: &[Value]) -> Outcome {
    let pretty = args.get(1).is_some_and(Value::is_true);
    Ok(args[0].as_oid().and_then(|oid| world.constraint_definition(oid, pretty)).into())
}

fn index_definition(world: &CatalogState, args: &[Value]) -> Outcome {
    let column =
        args.get(1).and_then(Value::as_int).and_then(|column| usize::try_from(column).ok());
    let pretty = args.get(2).is_some_and(Value::is_true);
    let index = args[0].as_oid().and_then(|oid| world.relation(oid));
    let definition = |index| world.index_definition(index, column.unwrap_or(0), pretty);
    Ok(index.and_then(definition).into())
}

fn user_by_id(world: &CatalogState, args: &[Value]) -> Outcome {
    let name = args[0].as_oid().and_then(|oid| world.role_name(oid));
    Ok(name.unwrap_or_else(|| format!("unknown (OID={})", text_of(&args[0]))).into())
}

fn relation_is_publishable(world: &CatalogState, args: &[Value]) -> Outcome {
    let relation = args[0].as_oid().and_then(|oid| world.relation(oid));
    Ok(relation.map(|found| matches!(found, Relation::Table(t) if !t.is_system())).into())
}

fn table_is_visible(world: &CatalogState, args: &[Value]) -> Outcome {
    let relation = args[0].as_oid().and_then(|oid| world.relation(oid));
    Ok(relation.map(|found| world.is_visible(&found)).into())
}

/// What was said of an object, and of a column of it, in any of the catalogs or in one.
fn description(
    world: &CatalogState,
    oid: Option<u32>,
    column: usize,
    catalog: Option<&str>,
) -> Value {
    let table = oid.and_then(|oid| world.snapshot.relation_by_oid(oid));
    if let Some(table) =
        table.filter(|it| catalog.map_or(it.index.is_none(), |of| of == "pg_class"))
    {
        return world.relation_comment(table.id, column).map(str::to_owned).into();
    }
    let comments = world.comments();
    let mut found = comments.into_iter().filter(|(of, own, place, _)| {
        Some(*own) == oid && *place == column && catalog.is_none_or(|catalog| catalog == *of)
    });
    found.next().map(|(.., comment)| comment.to_owned()).into()
}

fn object_description(world: &CatalogState, args: &[Value]) -> Outcome {
    Ok(description(world, args[0].as_oid(), 0, args.get(1).and_then(Value::as_str)))
}

fn column_description(world: &CatalogState, args: &[Value]) -> Outcome {
    let column = args[1].as_int().and_then(|column| usize::try_from(column).ok());
    let column = column.filter(|column| *column > 0);
    Ok(column.map_or(Value::Null, |at| description(world, args[0].as_oid(), at, Some("pg_class"))))
}

fn version(world: &CatalogState, _: &[Value]) -> Outcome {
    let version = world.session.settings.get("server_version").map_or("15", String::as_str);
    Ok(format!("PostgreSQL {version} (Meridian {})", env!("CARGO_PKG_VERSION")).into())
}

/// Calls the function of that name over the sample catalog.
#[cfg(test)]
pub(super) fn call(name: &str, args: &[Value]) -> Result<Value, SqlError> {
    let named = |it: &SessionFunction| it.name == name && it.arity.contains(&args.len());
    let function = all().into_iter().find(named).expect("it exists");
    (function.body)(&crate::system::pg_catalog::sample::world(), args)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn settings_are_read_and_unknown_ones_refused() {
        let version = call("current_setting", &[Value::from("Server_Version")]).unwrap();
        assert_eq!(version, Value::from("15.18"));
        let unknown = call("current_setting", &[Value::from("nothing")]).unwrap_err();
        assert_eq!(unknown.sqlstate, SqlState::UNDEFINED_OBJECT);
        let missing_ok = [Value::from("nothing"), Value::Bool(true)];
        assert_eq!(call("current_setting", &missing_ok).unwrap(), Value::Null);
    }
}
