//! Resolves the names in a view's query to the current names of their objects.

use std::collections::BTreeSet;

use datafusion::sql::sqlparser::ast::{Ident, ObjectName};
use meridian_sql_catalog::{ColumnInfo, SourceColumn, ViewInfo, ViewSource};
use meridian_sql_parser::{fold, quote_identifier};
use meridian_sql_types::PgType;

use super::Unknown;
use crate::system::pg_catalog::definition;
use crate::system::pg_catalog::state::{CatalogState, Relation};

/// A column of something in a FROM.
#[derive(Clone, Debug)]
pub(super) struct Column {
    /// What the query calls it.
    pub(super) then: String,
    /// What it is called now. Empty for a domain's VALUE.
    pub(super) now: String,
    pub(super) of: Option<PgType>,
}

impl Column {
    pub(super) fn new(name: &str, of: Option<PgType>) -> Self {
        Self { then: name.to_owned(), now: name.to_owned(), of }
    }
}

/// Something in a FROM.
#[derive(Clone, Debug)]
pub(super) struct Range {
    /// What the query calls it.
    pub(super) then: String,
    /// Unlike all others that could be meant. Empty if its columns need no qualifier.
    pub(super) now: String,
    pub(super) columns: Vec<Column>,
}

/// A column where it is mentioned.
#[derive(Clone, Debug)]
pub(super) struct Found {
    pub(super) text: String,
    /// Its own name, if it is just a column.
    pub(super) name: String,
    pub(super) of: Option<PgType>,
}

/// What a SELECT can name.
#[derive(Clone, Debug, Default)]
pub(super) struct Level {
    pub(super) ranges: Vec<Range>,
    /// What `*` stands for, and an unqualified name: the place of the range, and that of the column there. Those
    /// that USING names are there once.
    pub(super) seen: Vec<(usize, usize)>,
}

/// All levels around a place in the query, the innermost last.
#[derive(Clone, Debug)]
pub(super) struct Names {
    pub(super) levels: Vec<Level>,
    /// Names of ranges in and around it, whether it can use them or not.
    taken: BTreeSet<String>,
    /// Queries of WITH, with their columns.
    pub(super) with: Vec<(String, Vec<Column>)>,
}

impl Level {
    pub(super) fn found(&self, (range, column): (usize, usize)) -> Found {
        let range = &self.ranges[range];
        let column = &range.columns[column];
        let text = match (range.now.as_str(), column.now.as_str()) {
            ("", "") => "VALUE".to_owned(),
            ("", name) => quote_identifier(name),
            (range, name) => format!("{}.{}", quote_identifier(range), quote_identifier(name)),
        };
        Found { text, name: column.now.clone(), of: column.of }
    }
}

impl Names {
    pub(super) fn new() -> Self {
        // Rules have ranges of these names.
        let taken = ["old", "new"].map(str::to_owned).into();
        Self { levels: Vec::new(), taken, with: Vec::new() }
    }

    /// The column of that name, perhaps of a certain relation.
    pub(super) fn column(&self, name: &[Ident]) -> Result<Found, Unknown> {
        let name: Vec<String> = name.iter().map(fold).collect();
        for level in self.levels.iter().rev() {
            let found = match name.as_slice() {
                [column] => {
                    let is_it = |(range, at): &&(usize, usize)| {
                        level.ranges[*range].columns[*at].then == *column
                    };
                    level.seen.iter().find(is_it).copied()
                }
                [.., range, column] => {
                    let place = level.ranges.iter().position(|own| own.then == *range);
                    place.and_then(|place| {
                        let mut columns = level.ranges[place].columns.iter();
                        Some((place, columns.position(|own| own.then == *column)?))
                    })
                }
                [] => None,
            };
            if let Some(found) = found {
                return Ok(level.found(found));
            }
        }
        Err(Unknown)
    }

    /// Takes a name for a range that none in or around it has.
    pub(super) fn take(&mut self, wanted: &str) -> String {
        let mut numbered = (1..).map(|number| format!("{wanted}_{number}"));
        let mut name = wanted.to_owned();
        while !self.taken.insert(name.clone()) {
            name = numbered.next().unwrap_or_default();
        }
        name
    }
}

/// The table or view that a name stood for when the view was created.
pub(super) fn source_named<'v>(view: &'v ViewInfo, name: &ObjectName) -> Option<&'v ViewSource> {
    let mut parts = name.0.iter().rev().filter_map(|it| it.as_ident().map(fold));
    let (name, schema) = (parts.next()?, parts.next());
    let named = view
        .sources
        .iter()
        .filter(|it| it.name == name && schema.as_ref().is_none_or(|own| *own == it.schema));
    named.min_by_key(|it| view.search_path.iter().take_while(|own| **own != it.schema).count())
}

/// The columns that a relation has gained since the view was created.
pub(super) fn added_columns(world: &CatalogState, source: &ViewSource) -> Vec<String> {
    let table = world.snapshot.table_by_id(source.relation).map(|it| &it.columns[..it.shown()]);
    let columns = table.or_else(|| Some(&world.snapshot.view_by_id(source.relation)?.columns));
    let added = columns
        .into_iter()
        .flatten()
        .filter(|now| source.columns.iter().all(|then| then.id != now.id));
    added.map(|it| it.name.clone()).collect()
}

/// A relation that a query names: how it is written, its own name, and its columns.
pub(super) fn relation(
    world: &CatalogState,
    view: &ViewInfo,
    name: &ObjectName,
) -> Result<(String, String, Vec<Column>), Unknown> {
    let source = source_named(view, name);
    let parts: Option<Vec<String>> = name.0.iter().map(|part| part.as_ident().map(fold)).collect();
    let parts = parts.ok_or(Unknown)?;
    let (name, schema) = parts.split_last().ok_or(Unknown)?;
    let schema = schema.last();
    let system = || world.find_relation(schema.map(String::as_str), name);
    let Some(source) = source else {
        return match system() {
            Some(found @ Relation::System(own)) => {
                let column = |column: &definition::Column| {
                    Column::new(column.name, Some(definition::pg_type(column.type_name)))
                };
                Ok(named(world, found.oid(), own.columns.iter().map(column).collect()))
            }
            Some(found @ Relation::SystemView(own, _)) => {
                let columns = own.columns.iter().map(|(name, of)| Column::new(name, Some(*of)));
                Ok(named(world, found.oid(), columns.collect()))
            }
            _ => Err(Unknown),
        };
    };
    let table = world.snapshot.table_by_id(source.relation);
    let view = world.snapshot.view_by_id(source.relation);
    let (oid, columns): (u32, &[ColumnInfo]) = match (table, view) {
        (Some(table), _) => (table.oid(), table.columns.as_slice()),
        (_, Some(view)) => (view.oid(), view.columns.as_slice()),
        _ => return Err(Unknown),
    };
    let known = |then: &SourceColumn| {
        let now = columns.iter().find(|now| now.id == then.id)?;
        Some(Column { then: then.name.clone(), now: now.name.clone(), of: Some(now.pg_type) })
    };
    Ok(named(world, oid, source.columns.iter().filter_map(known).collect()))
}

fn named(world: &CatalogState, oid: u32, columns: Vec<Column>) -> (String, String, Vec<Column>) {
    let name = world.relation(oid).map_or_default(|relation| world.name_of(relation));
    (world.regclass_name(oid), name, columns)
}
