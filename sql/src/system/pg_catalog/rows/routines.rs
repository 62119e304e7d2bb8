//! The rows of `pg_proc`, `pg_language` and `pg_cast`.

use meridian_sql_catalog::admin_functions::{FUNCTIONS, Kind, Parameter};
use meridian_sql_catalog::{Argument, PUBLIC, ProcedureInfo};
use meridian_sql_functions::listing::scalar_functions;
use meridian_sql_functions::signature::implicit;
use meridian_sql_parser::statement::definition::Mode;
use meridian_sql_types::{BaseType, PgType, Value, assign};

use super::Row;
use crate::system::pg_catalog::definition::Definition;
use crate::system::pg_catalog::owners::{acl, owner};
use crate::system::pg_catalog::state::{self, CatalogState, OWNER};
use crate::system::pg_catalog::types;

/// The object id of the pseudo-type `"any"`.
const ANY: u32 = 2276;
/// The same of `trigger`.
const TRIGGER: u32 = 2279;

/// The object ids of the built-in scalar functions, and those of casts, follow from these.
const SCALAR_FUNCTIONS: u32 = 8_000;
const CASTS: u32 = 10_000;

const INTERNAL: u32 = 12;
const SQL: u32 = 14;
const PLPGSQL: u32 = 13_540;

pub(super) fn languages(_: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |(oid, name): (u32, &'static str)| {
        definition.row([
            ("oid", oid.into()),
            ("lanname", name.into()),
            ("lanowner", OWNER.into()),
            ("lanispl", (oid == PLPGSQL).into()),
            ("lanpltrusted", (oid != INTERNAL).into()),
        ])
    };
    [(INTERNAL, "internal"), (SQL, "sql"), (PLPGSQL, "plpgsql")].map(row).into()
}

/// The implicit and assignment casts between the types of columns. As in PostgreSQL, those that go
/// through a value's text are not listed.
pub(super) fn casts(_: &CatalogState, definition: &Definition) -> Vec<Row> {
    let types = || BaseType::ALL.into_iter().map(BaseType::plain).filter(|it| it.is_storable());
    let context = |source: PgType, target: PgType| match (source, target) {
        _ if source == target => None,
        _ if implicit(source, target) => Some('i'),
        _ => (!target.is_string() && assign::check(source, target, "").is_ok()).then_some('a'),
    };
    let pairs = types().flat_map(|source| types().map(move |target| (source, target)));
    let casts =
        pairs.filter_map(|(source, target)| Some((source, target, context(source, target)?)));
    let row = |(oid, (source, target, context)): (u32, (PgType, PgType, char))| {
        definition.row([
            ("oid", oid.into()),
            ("castsource", source.oid().into()),
            ("casttarget", target.oid().into()),
            ("castcontext", context.into()),
            ("castmethod", if source.is_string() { 'b' } else { 'f' }.into()),
        ])
    };
    (CASTS..).zip(casts).map(row).collect()
}

/// The row of a user's procedure, which that of a function is made from.
fn procedure(
    world: &CatalogState,
    definition: &Definition,
    of: &ProcedureInfo,
    schema: &str,
) -> Row {
    let (given, access, result) =
        (|| of.inputs(), world.access(of.id), world.snapshot.function_result(of.id));
    let parameters = world.parameters(of);
    let mode = |own: &Argument| match own.mode {
        Mode::In => 'i',
        Mode::InOut => 'b',
        Mode::Out if result.is_table => 't',
        Mode::Out => 'o',
    };
    let with_outputs = |all: Value| if of.results().next().is_some() { all } else { Value::Null };
    definition.row([
        ("oid", of.oid().into()),
        ("proname", (&of.name).into()),
        ("pronamespace", world.namespace_oid(schema).into()),
        ("proowner", owner(&access)),
        ("proacl", acl(&access)),
        ("prolang", PLPGSQL.into()),
        ("procost", 100.into()),
        ("prokind", 'p'.into()),
        ("provolatile", 'v'.into()),
        ("proparallel", 'u'.into()),
        ("pronargs", given().count().into()),
        ("pronargdefaults", given().filter(|own| own.default.is_some()).count().into()),
        ("prorettype", PgType::Void.oid().into()),
        (
            "proargtypes",
            parameters.iter().filter(|it| it.0.mode != Mode::Out).map(|it| it.1).collect(),
        ),
        ("proretset", result.is_set.into()),
        ("prorows", if result.is_set { 1_000 } else { 0 }.into()),
        ("proallargtypes", with_outputs(parameters.iter().map(|it| it.1).collect())),
        ("proargmodes", with_outputs(of.arguments.iter().map(mode).collect())),
        ("proargnames", of.arguments.iter().map(|own| &own.name).collect()),
        ("prosrc", (&of.body).into()),
    ])
}

/// The functions that read and write types, because drivers look up what `pg_type` names; the
/// scalar ones; those of the schema `meridian`; and users' routines.
pub(super) fn rows(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |(oid, name): (u32, &'static str)| {
        definition.row([
            ("oid", oid.into()),
            ("proname", name.into()),
            ("pronamespace", state::PG_CATALOG.into()),
            ("proowner", OWNER.into()),
            ("prolang", INTERNAL.into()),
            ("procost", 1.into()),
            ("prokind", 'f'.into()),
            ("proisstrict", true.into()),
            ("provolatile", 'i'.into()),
            ("proparallel", 's'.into()),
            ("prosrc", name.into()),
        ])
    };
    let mut rows: Vec<_> = types::functions().into_iter().map(row).collect();
    rows.extend((SCALAR_FUNCTIONS..).zip(scalar_functions()).map(|(oid, function)| {
        let mut row = row((oid, function.name));
        let fields = [
            ("proisstrict", function.is_strict.into()),
            ("provolatile", if function.is_immutable { 'i' } else { 's' }.into()),
            ("pronargs", function.parameters.len().into()),
            ("prorettype", function.returns.oid().into()),
            ("proargtypes", function.parameters.iter().map(|it| it.oid()).collect()),
        ];
        definition.set(&mut row, fields);
        row
    }));
    rows.extend((state::FUNCTIONS..).zip(FUNCTIONS).map(|(oid, function)| {
        let parameters = || function.parameters.iter();
        let of = |p: &Parameter| p.kind.pg_type().map_or(ANY, PgType::oid);
        let variadic = parameters().any(|p| p.kind == Kind::KeyColumns);
        definition.row([
            ("oid", oid.into()),
            ("proname", function.name.into()),
            ("pronamespace", world.namespace_oid("meridian").into()),
            ("proowner", OWNER.into()),
            ("prolang", INTERNAL.into()),
            ("procost", 1.into()),
            ("provariadic", if variadic { ANY } else { 0 }.into()),
            ("prokind", 'f'.into()),
            ("proretset", function.returns.is_set().into()),
            ("provolatile", 'v'.into()),
            ("proparallel", 'u'.into()),
            ("pronargs", function.parameters.len().into()),
            ("pronargdefaults", parameters().filter(|p| p.default.is_some()).count().into()),
            ("prorettype", function.returns.pg_type().oid().into()),
            ("proargtypes", parameters().map(of).collect()),
            ("proargnames", parameters().map(|p| p.name).collect()),
            ("prosrc", function.name.into()),
        ])
    }));
    rows.extend(
        world.snapshot.procedures().values().map(|own| procedure(world, definition, own, PUBLIC)),
    );
    for function in world.snapshot.functions() {
        let is_trigger = world.snapshot.function_result(function.routine.id).is_trigger;
        let mut row = procedure(
            world,
            definition,
            &function.routine,
            world.snapshot.schema_name(function.schema),
        );
        definition.set(
            &mut row,
            [
                ("prokind", 'f'.into()),
                ("prolang", if function.traits.is_sql { SQL } else { PLPGSQL }.into()),
                ("provolatile", function.traits.volatility.into()),
                ("proisstrict", function.traits.strict.into()),
                (
                    "prorettype",
                    if is_trigger { TRIGGER } else { world.result_type(function) }.into(),
                ),
            ],
        );
        rows.push(row);
    }
    rows
}
