//! Deparses a view's query as PostgreSQL does (`ruleutils.c`), for `pg_get_viewdef` and `pg_views`.
//!
//! PostgreSQL shows the analyzed query, with qualified columns, typed constants and implicit casts.
//! This module reproduces that for the constructs whose rules it knows. For any other, it shows the
//! query as it was written.

mod calls;
mod expr;
mod from;
mod names;
mod query;
mod text;
mod typed;

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::ViewInfo;
use meridian_sql_catalog::lookup::{function_named, functions_in, split, types_in, user_type};
use meridian_sql_parser::identifier::identifiers;
use meridian_sql_parser::inspect::names_of_with;
use meridian_sql_parser::quote_identifier;
use meridian_sql_parser::walk::{visit_expressions_mut, visit_relations_mut};
use meridian_sql_types::SessionFormat;

use self::names::Names;
use self::query::Reader;
use self::typed::Formats;
use super::state::CatalogState;

/// Something that this module doesn't know PostgreSQL's form of.
#[derive(Clone, Copy, Debug)]
struct Unknown;

/// The query of a view; `pretty` without parentheses that needn't be.
pub(super) fn definition(world: &CatalogState, view: &ViewInfo, pretty: bool) -> String {
    match read(world, view) {
        Ok(parts) => format!("{};", text::write(&parts, pretty)),
        Err(Unknown) => as_written(world, view),
    }
}

fn read(world: &CatalogState, view: &ViewInfo) -> Result<Vec<text::Part>, Unknown> {
    let zone = SessionFormat::parse;
    let now = world.session.settings.get("timezone").map_or("UTC", String::as_str);
    let then = zone(&view.time_zone).map_err(|_| Unknown)?;
    let formats = Formats { then, now: zone(now).map_err(|_| Unknown)? };
    let query = world.snapshot.query(&view.query).map_err(|_| Unknown)?;
    let has_enum = view.sources.iter().any(|source| {
        world
            .snapshot
            .column_types(source.relation)
            .any(|(column, own)| own.domain().is_none() && view.uses(source.relation, Some(column)))
    });
    if has_enum
        || !types_in(&world.snapshot, &view.search_path, &query).is_empty()
        || !functions_in(&world.snapshot, &view.search_path, &query).is_empty()
    {
        return Err(Unknown);
    }
    let reader = Reader { world, view, names: Names::new(), formats };
    let columns: Vec<String> = view.columns.iter().map(|column| column.name.clone()).collect();
    Ok(reader.query(&query, Some(&columns), true)?.parts)
}

/// The query in its own words. Tables that are called otherwise by now come under the names that it uses.
fn as_written(world: &CatalogState, view: &ViewInfo) -> String {
    let (mut renamed, mut hidden) = (Vec::new(), Vec::new());
    for source in &view.sources {
        let table = world.snapshot.table_by_id(source.relation);
        let above = world.snapshot.view_by_id(source.relation);
        let (oid, name, columns) = match (table, above) {
            (Some(table), _) => (table.oid(), &table.name, table.columns.as_slice()),
            (_, Some(view)) => (view.oid(), &view.name, view.columns.as_slice()),
            _ => continue,
        };
        let named = source.columns.iter().filter_map(|then| {
            let now = columns.iter().find(|now| now.id == then.id)?;
            Some((now.name.as_str(), then.name.as_str()))
        });
        let named: Vec<_> = named.collect();
        if *name != source.name || named.iter().any(|(now, then)| now != then) {
            let columns = named.into_iter();
            let columns = columns.map(|(now, then)| match (quote_identifier(now), now == then) {
                (now, true) => now,
                (now, false) => format!("{now} AS {}", quote_identifier(then)),
            });
            let columns = columns.collect::<Vec<_>>().join(", ");
            let (then, now) = (quote_identifier(&source.name), world.regclass_name(oid));
            renamed.push(format!("{then} AS (SELECT {columns} FROM {now})"));
        } else if world.regclass_name(oid) != quote_identifier(name) {
            hidden.push((name.as_str(), world.regclass_name(oid)));
        }
    }
    let query = qualified(world, view, &hidden).unwrap_or_else(|| view.query.clone());
    if renamed.is_empty() {
        return format!(" {query};");
    }
    let name = quote_identifier(&view.name);
    format!(" WITH {} SELECT * FROM ({query}) {name};", renamed.join(", "))
}

/// The query with schemas for the types, functions and `hidden` relations that the session would not find.
fn qualified(world: &CatalogState, view: &ViewInfo, hidden: &[(&str, String)]) -> Option<String> {
    let (mut query, path) = (world.snapshot.query(&view.query).ok()?, &view.search_path);
    let parsed = |name: &str| {
        identifiers(name).ok().map(|parts| {
            parts
                .iter()
                .map(|part| ast::Ident::new(quote_identifier(part)))
                .collect::<Vec<_>>()
                .into()
        })
    };
    let of_with = names_of_with(&query);
    let _: ControlFlow<()> = visit_relations_mut(&mut query, |name| {
        if let Some((None, own)) = split(name)
            && !of_with.contains(&own)
            && let Some(full) =
                hidden.iter().find(|(short, _)| *short == own).and_then(|(_, full)| parsed(full))
        {
            *name = full;
        }
        ControlFlow::Continue(())
    });
    let _: ControlFlow<()> = visit_expressions_mut(&mut query, |expr| {
        match expr {
            ast::Expr::Cast { data_type, .. } => {
                if let Some(name) = user_type(&world.snapshot, path, data_type)
                    .and_then(|own| parsed(&world.format_type(own.oid(), None)))
                {
                    *data_type = ast::DataType::Custom(name, Vec::new());
                }
            }
            ast::Expr::Function(call) => {
                if let Some(own) = function_named(&world.snapshot, path, &call.name)
                    && let Some(name) = parsed(&world.qualified(
                        own.schema,
                        &own.routine.name,
                        world.is_function_visible(own),
                    ))
                {
                    call.name = name;
                }
            }
            _ => {}
        }
        ControlFlow::Continue(())
    });
    Some(query.to_string())
}
