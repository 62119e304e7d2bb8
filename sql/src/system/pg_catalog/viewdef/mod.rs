//! Deparses a view's query as PostgreSQL does (`ruleutils.c`), for `pg_get_viewdef` and `pg_views`.
//!
//! PostgreSQL shows the analyzed query, with qualified columns, typed constants and implicit casts.
//! This module reproduces that for the constructs whose rules it knows. For any other, it shows the
//! query as it was written.

mod as_written;
mod calls;
mod expr;
mod from;
mod names;
mod query;
mod text;
mod typed;

use meridian_sql_catalog::ViewInfo;
use meridian_sql_catalog::lookup::{functions_in, types_in};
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
        Err(Unknown) => format!(" {};", as_written::query(world, view)),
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
