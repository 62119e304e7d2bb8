//! The query of a view, written as PostgreSQL writes it (`ruleutils.c`), for `pg_get_viewdef` and `pg_views`.
//!
//! PostgreSQL shows what its parser has made of a query: every column with its table, every constant with its
//! type, every conversion that nobody wrote. So here the query is read again with the names and types that are
//! known, as far as this module knows PostgreSQL's rules. Where it meets anything else, it gives up, and the
//! query is shown as it was written: also then it says what the view is.

mod calls;
mod expr;
mod from;
mod names;
mod query;
mod text;
mod typed;

use super::world::{World, quote_identifier};
use crate::catalog::ViewInfo;
use crate::plan::parse::parse_query;
use crate::types::SessionFormat;

use names::Names;
use query::Reader;
use typed::Formats;

/// Something that this module doesn't know PostgreSQL's form of.
#[derive(Clone, Copy, Debug)]
struct Unknown;

/// The query of a view; `pretty` without parentheses that needn't be.
pub(super) fn definition(world: &World, view: &ViewInfo, pretty: bool) -> String {
    match read(world, view) {
        Ok(parts) => format!("{};", text::write(&parts, pretty)),
        Err(Unknown) => as_written(world, view),
    }
}

fn read(world: &World, view: &ViewInfo) -> Result<Vec<text::Part>, Unknown> {
    let zone = SessionFormat::parse;
    let now = world.session.settings.get("timezone").map_or("UTC", String::as_str);
    let then = zone(&view.time_zone).map_err(|_| Unknown)?;
    let formats = Formats { then, now: zone(now).map_err(|_| Unknown)? };
    let query = parse_query(&view.query).map_err(|_| Unknown)?;
    let reader = Reader { world, view, names: Names::new(), formats };
    let columns: Vec<String> = view.columns.iter().map(|column| column.name.clone()).collect();
    Ok(reader.query(&query, Some(&columns), true)?.parts)
}

/// The query in its own words. Tables that are called otherwise by now come under the names that it uses.
fn as_written(world: &World, view: &ViewInfo) -> String {
    let mut renamed = Vec::new();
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
        }
    }
    if renamed.is_empty() {
        return format!(" {};", view.query);
    }
    let name = quote_identifier(&view.name);
    format!(" WITH {} SELECT * FROM ({}) {name};", renamed.join(", "), view.query)
}
