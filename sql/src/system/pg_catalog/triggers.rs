//! `pg_trigger`, `information_schema.triggers` and `pg_get_triggerdef`.

use meridian_sql_catalog::{TableInfo, TriggerInfo, relation_oid};
use meridian_sql_functions::Outcome;
use meridian_sql_parser::quote_identifier;
use meridian_sql_parser::statement::trigger::TriggerEvent;
use meridian_sql_types::Value;

use super::definition::Definition;
use super::rows::Row;
use super::state::CatalogState;
use super::viewdef::Over;

fn all(state: &CatalogState) -> impl Iterator<Item = (&TableInfo, TriggerInfo)> {
    let tables = state.snapshot.tables().iter();
    tables.flat_map(|table| {
        state.snapshot.triggers(table.id).all.into_iter().map(move |it| (table.as_ref(), it))
    })
}

fn condition(
    state: &CatalogState,
    table: &TableInfo,
    trigger: &TriggerInfo,
    pretty: bool,
) -> Option<String> {
    trigger.condition.as_ref().map(|text| state.deparsed(text, Over::Versions(table), pretty))
}

/// `EXECUTE FUNCTION f('a')`
fn action(state: &CatalogState, trigger: &TriggerInfo) -> String {
    let function = state.snapshot.function_by_id(trigger.function);
    let name = function
        .map(|it| state.qualified(it.schema, &it.routine.name, state.is_function_visible(it)));
    let arguments: Vec<_> =
        trigger.arguments.iter().map(|it| format!("'{}'", it.replace('\'', "''"))).collect();
    format!("EXECUTE FUNCTION {}({})", name.unwrap_or_default(), arguments.join(", "))
}

/// The rows of `pg_trigger`. Foreign keys have none.
pub(super) fn rows(state: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |(table, trigger): (&TableInfo, TriggerInfo)| {
        let events: u32 = trigger.events.iter().map(|it| it.bit()).sum();
        let arguments = trigger.arguments.iter().flat_map(|it| it.bytes().chain([0]));
        definition.row([
            ("oid", trigger.oid().into()),
            ("tgrelid", table.oid().into()),
            ("tgname", (&trigger.name).into()),
            ("tgfoid", relation_oid(trigger.function).into()),
            (
                "tgtype",
                (events + u32::from(trigger.is_for_rows) + 2 * u32::from(trigger.is_before)).into(),
            ),
            ("tgenabled", trigger.enabled.into()),
            ("tgnargs", trigger.arguments.len().into()),
            ("tgattr", table.positions_of(&trigger.columns).map(|at| at + 1).collect()),
            ("tgargs", Value::Bytes(arguments.collect())),
            ("tgqual", condition(state, table, &trigger, false).into()),
        ])
    };
    all(state).map(row).collect()
}

/// The rows of `information_schema.triggers`, one for each event but TRUNCATE.
pub(super) fn events(state: &CatalogState, definition: &Definition) -> Vec<Row> {
    let (mut rows, mut earlier) = (Vec::new(), Vec::new());
    for (table, trigger) in all(state) {
        for event in trigger.events.iter().filter(|it| **it != TriggerEvent::Truncate) {
            let group = (table.id, *event, trigger.is_before, trigger.is_for_rows);
            earlier.push(group);
            rows.push(definition.row([
                ("trigger_catalog", (&state.session.database).into()),
                ("trigger_schema", (&table.schema).into()),
                ("trigger_name", (&trigger.name).into()),
                ("event_manipulation", event.name().into()),
                ("event_object_catalog", (&state.session.database).into()),
                ("event_object_schema", (&table.schema).into()),
                ("event_object_table", (&table.name).into()),
                ("action_order", earlier.iter().filter(|it| **it == group).count().into()),
                ("action_condition", condition(state, table, &trigger, false).into()),
                ("action_statement", action(state, &trigger).into()),
                ("action_orientation", trigger.level().into()),
                ("action_timing", trigger.timing().into()),
            ]));
        }
    }
    rows
}

/// `pg_get_triggerdef`.
#[expect(clippy::unnecessary_wraps, reason = "it is the body of a function")]
pub(super) fn definition(state: &CatalogState, args: &[Value]) -> Outcome {
    let Some((table, trigger)) = all(state).find(|(_, it)| Some(it.oid()) == args[0].as_oid())
    else {
        return Ok(Value::Null);
    };
    let columns: Vec<_> = table
        .positions_of(&trigger.columns)
        .map(|at| quote_identifier(&table.columns[at].name))
        .collect();
    let event = |event: &TriggerEvent| match event {
        TriggerEvent::Update if !columns.is_empty() => format!("UPDATE OF {}", columns.join(", ")),
        other => other.name().to_owned(),
    };
    let pretty = args.get(1).is_some_and(Value::is_true);
    let on = match pretty {
        true => state.regclass_name(table.oid()),
        false => format!("{}.{}", quote_identifier(&table.schema), quote_identifier(&table.name)),
    };
    Ok(format!(
        "CREATE TRIGGER {} {} {} ON {on} FOR EACH {} {}{}",
        quote_identifier(&trigger.name),
        trigger.timing(),
        trigger.events.iter().map(event).collect::<Vec<_>>().join(" OR "),
        trigger.level(),
        condition(state, table, &trigger, pretty).map_or_default(|it| format!("WHEN ({it}) ")),
        action(state, &trigger)
    )
    .into())
}
