//! The statements that would create a routine, or the rule of a view.

use meridian_sql_catalog::{Argument, FunctionInfo, PUBLIC, ProcedureInfo};
use meridian_sql_functions::Outcome;
use meridian_sql_parser::quote_identifier;
use meridian_sql_parser::statement::definition::Mode;
use meridian_sql_types::Value;

use crate::system::pg_catalog::rows::dependencies::rule_oid;
use crate::system::pg_catalog::state::CatalogState;

/// `pg_get_functiondef`.
pub(super) fn of_routine(world: &CatalogState, args: &[Value]) -> Outcome {
    let oid = args[0].as_oid();
    let Some(function) = oid.and_then(|oid| world.function(oid)) else {
        let found = world.snapshot.procedures().values().find(|it| Some(it.oid()) == oid);
        let text = |it: &ProcedureInfo| {
            create(
                "procedure",
                PUBLIC,
                it,
                &format!("({})\n LANGUAGE plpgsql", arguments(world, it, true)),
            )
        };
        return Ok(found.map(|it| text(it)).into());
    };
    let traits = function.traits;
    let options = [
        (traits.volatility == 'i', " IMMUTABLE"),
        (traits.volatility == 's', " STABLE"),
        (traits.strict, " STRICT"),
    ];
    let options: String =
        options.into_iter().filter_map(|(is_set, word)| is_set.then_some(word)).collect();
    let language = if traits.is_sql { "sql" } else { "plpgsql" };
    let (arguments, returns) = (arguments(world, &function.routine, true), result(world, function));
    let clauses = format!("({arguments})\n RETURNS {returns}\n LANGUAGE {language}\n{options}");
    let schema = world.snapshot.schema_name(function.schema);
    Ok(create("function", schema, &function.routine, clauses.trim_end()).into())
}

/// `pg_get_function_arguments`.
pub(super) fn arguments(
    world: &CatalogState,
    routine: &ProcedureInfo,
    with_defaults: bool,
) -> String {
    let is_procedure = world.snapshot.function_by_id(routine.id).is_none();
    let is_table = world.snapshot.function_result(routine.id).is_table;
    let shown = world
        .parameters(routine)
        .into_iter()
        .filter(|(it, _)| !is_table || it.mode == Mode::In)
        .map(|(it, oid)| {
            let mode = match it.mode {
                Mode::In if is_procedure => "IN ",
                Mode::In => "",
                Mode::Out => "OUT ",
                Mode::InOut => "INOUT ",
            };
            let default =
                it.default.as_ref().filter(|_| with_defaults).map(|it| format!(" DEFAULT {it}"));
            format!("{mode}{}{}", name_and_type(world, (it, oid)), default.unwrap_or_default())
        });
    shown.collect::<Vec<_>>().join(", ")
}

fn name_and_type(world: &CatalogState, (argument, oid): (&Argument, u32)) -> String {
    let pg_type = world.format_type(oid, None);
    match argument.name.as_str() {
        "" => pg_type,
        name => format!("{} {pg_type}", quote_identifier(name)),
    }
}

/// `pg_get_function_result`.
pub(super) fn result(world: &CatalogState, function: &FunctionInfo) -> String {
    let result = world.snapshot.function_result(function.routine.id);
    if result.is_trigger {
        return "trigger".to_owned();
    }
    if result.is_table {
        let outputs =
            world.parameters(&function.routine).into_iter().filter(|(it, _)| it.mode != Mode::In);
        let columns: Vec<_> = outputs.map(|it| name_and_type(world, it)).collect();
        return format!("TABLE({})", columns.join(", "));
    }
    let name = world.format_type(world.result_type(function), None);
    if result.is_set { format!("SETOF {name}") } else { name }
}

fn create(kind: &str, schema: &str, routine: &ProcedureInfo, clauses: &str) -> String {
    let (mut tag, body) = (format!("${kind}"), &routine.body);
    while body.contains(&tag) {
        tag.push('x');
    }
    let (kind, name) = (kind.to_uppercase(), qualified(schema, &routine.name));
    format!("CREATE OR REPLACE {kind} {name}{clauses}\nAS {tag}${body}{tag}$\n")
}

fn qualified(schema: &str, name: &str) -> String {
    format!("{}.{}", quote_identifier(schema), quote_identifier(name))
}

/// `pg_get_ruledef`.
pub(super) fn of_rule(world: &CatalogState, args: &[Value]) -> Outcome {
    let pretty = args.get(1).is_some_and(Value::is_true);
    let view = world.snapshot.views().iter().find(|it| Some(rule_oid(it)) == args[0].as_oid());
    let rule = view.and_then(|view| {
        let name = if pretty {
            world.regclass_name(view.oid())
        } else {
            qualified(&view.schema, &view.name)
        };
        let query = world.view_definition(view.oid(), pretty)?;
        Some(format!("CREATE RULE \"_RETURN\" AS\n    ON SELECT TO {name} DO INSTEAD {query}"))
    });
    Ok(rule.into())
}
