//! The rows of the relations in `pg_catalog`.

pub(super) mod activity;
mod composites;
mod constraints;
pub(super) mod dependencies;
mod extensions;
mod fixed;
pub(crate) mod labels;
pub(super) mod locks;
pub(super) mod prepared;
mod relation_statistics;
mod roles;
mod routines;
mod statistics;
mod user_types;

pub(super) use constraints::referred_index;

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_sql_catalog::{
    ColumnInfo, IndexInfo, OwnedBy, SequenceInfo, TableInfo, temporary_owner,
};
use meridian_sql_types::{PgType, Value};
use meridian_storage::Order;

use super::definition::{self, Definition};
use super::owners::{acl, owner};
use super::state::{BTREE, CatalogState, HEAP, Relation};
use super::types::{self, TypeInfo};
use super::viewdef::Over;
use crate::system::sequence::COLUMNS as SEQUENCE_COLUMNS;

pub(super) type Row = Vec<Value>;
/// Makes the rows of one relation.
pub(super) type Rows = fn(&CatalogState, &Definition) -> Vec<Row>;

pub(crate) fn is_always_empty(name: &str) -> bool {
    of(name).is_none() && ![labels::RELATION, activity::RELATION, locks::RELATION].contains(&name)
}

/// What makes the rows of a relation of `pg_catalog`, unless it has none or must ask other nodes.
pub(crate) fn of(name: &str) -> Option<Rows> {
    Some(match name {
        "pg_am" => fixed::access_methods,
        "pg_attrdef" => defaults,
        "pg_attribute" => attributes,
        "pg_auth_members" => roles::members,
        "pg_authid" | "pg_roles" => roles::roles,
        "pg_cast" => routines::casts,
        "pg_class" => classes,
        "pg_collation" => fixed::collations,
        "pg_constraint" => constraints::rows,
        "pg_cursors" => fixed::cursors,
        "pg_prepared_statements" => prepared::rows,
        "pg_stat_statements" => statistics::rows,
        "pg_database" => fixed::databases,
        "pg_depend" => dependencies::rows,
        "pg_enum" => user_types::labels,
        "pg_extension" => extensions::installed,
        "pg_available_extensions" => extensions::available,
        "pg_rewrite" => dependencies::rules,
        "pg_description" => fixed::descriptions,
        "pg_index" => indexes,
        "pg_indexes" => index_list,
        "pg_language" => routines::languages,
        "pg_namespace" => fixed::namespaces,
        "pg_opclass" => fixed::operator_classes,
        "pg_proc" => routines::rows,
        "pg_sequence" => sequences,
        "pg_sequences" => sequence_list,
        "pg_settings" => fixed::settings,
        "pg_shadow" | "pg_user" => roles::users,
        "pg_shdescription" => fixed::shared_descriptions,
        "pg_stat_all_indexes"
        | "pg_stat_user_indexes"
        | "pg_statio_all_indexes"
        | "pg_statio_user_indexes" => relation_statistics::indexes,
        "pg_stat_all_tables"
        | "pg_stat_user_tables"
        | "pg_statio_all_tables"
        | "pg_statio_user_tables" => relation_statistics::tables,
        "pg_tables" => tables,
        "pg_tablespace" => fixed::tablespaces,
        "pg_trigger" => super::triggers::rows,
        "pg_type" => user_types::with_built_in,
        "pg_views" => views,
        _ => return None,
    })
}

/// The object id of a relation of `pg_catalog`.
fn catalog_oid(name: &str) -> u32 {
    let relations = definition::relations("pg_catalog");
    relations.and_then(|relations| relations.get(name)).map_or(0, |found| found.oid)
}

fn user_tables(world: &CatalogState) -> impl Iterator<Item = &TableInfo> {
    world.snapshot.tables().iter().map(AsRef::as_ref)
}

/// The number of a column as the catalogs count: from 1.
fn attribute_number(position: usize) -> Value {
    Value::from(position + 1)
}

fn has_index(world: &CatalogState, relation: Relation) -> bool {
    let Relation::Table(table) = relation else { return false };
    !table.primary_key.is_empty() || world.snapshot.indexes_of(table.id).next().is_some()
}

fn has_triggers(world: &CatalogState, relation: Relation) -> bool {
    matches!(relation, Relation::Table(table) if !world.snapshot.triggers(table.id).all.is_empty())
}

/// The columns of an index that were named when it was created.
fn seen_columns(index: &TableInfo) -> &[ColumnInfo] {
    &index.columns[..index.index.map_or(0, |index| index.indexed + index.included)]
}

fn classes(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    // PostgreSQL keeps foreign keys with triggers, on both sides; psql looks for them only there.
    let referring = world.foreign_keys().map(|(table, parent, ..)| (table, parent));
    let with_triggers: BTreeSet<u64> = world
        .interleaved()
        .chain(referring)
        .flat_map(|(table, parent)| [table.id, parent.id])
        .collect();
    let row = |relation: Relation| {
        let triggers = match relation {
            Relation::Table(table) => {
                with_triggers.contains(&table.id) || has_triggers(world, relation)
            }
            _ => false,
        };
        let (kind, access, columns) = match relation {
            Relation::Table(table) => ('r', HEAP, table.columns.len()),
            Relation::PrimaryKey(table) => ('i', BTREE, table.primary_key.len()),
            Relation::Index(index) => ('i', BTREE, seen_columns(index).len()),
            Relation::Sequence(_) => ('S', 0, SEQUENCE_COLUMNS.len()),
            Relation::View(view) => ('v', 0, view.columns.len()),
            Relation::SystemView(view, _) => ('v', 0, view.columns.len()),
            Relation::System(system) if system.kind == 'r' => ('r', HEAP, system.columns.len()),
            Relation::System(system) => (system.kind, 0, system.columns.len()),
        };
        let checks = match relation {
            Relation::Table(table) => table.checks.len(),
            _ => 0,
        };
        let rows = match relation {
            Relation::Table(table) => world.rows_of(table.id),
            _ => None,
        };
        let check = match relation {
            Relation::View(view) => {
                view.check.map(|check| format!("check_option={}", check.name()))
            }
            _ => None,
        };
        let access_of = world.relation_access(relation);
        let has_file = if kind == 'v' { 0 } else { relation.oid() };
        definition.row([
            ("oid", relation.oid().into()),
            ("relname", world.name_of(relation).into()),
            ("relnamespace", world.namespace_oid(relation.schema()).into()),
            ("relowner", owner(&access_of)),
            ("relacl", acl(&access_of)),
            ("relam", access.into()),
            ("relfilenode", has_file.into()),
            ("reltuples", rows.map_or(Value::Int(-1), Value::from)),
            ("relhasindex", has_index(world, relation).into()),
            (
                "relpersistence",
                if temporary_owner(relation.schema()).is_some() { 't' } else { 'p' }.into(),
            ),
            ("relkind", kind.into()),
            ("relnatts", columns.into()),
            ("relchecks", checks.into()),
            ("relhasrules", (kind == 'v').into()),
            ("relhastriggers", triggers.into()),
            ("relispopulated", true.into()),
            ("reloptions", check.map(|check| Value::List(vec![check.into()])).into()),
            ("relreplident", if kind == 'r' { 'd' } else { 'n' }.into()),
        ])
    };
    world.relations().map(row).chain(composites::classes(world, definition)).collect()
}

/// A column of a relation, of whatever kind, as `pg_attribute` shows it.
struct Attribute<'a> {
    relation: u32,
    name: &'a str,
    type_oid: u32,
    modifier: i32,
    not_null: bool,
    has_default: bool,
    /// `a` or `d` for an identity column.
    identity: &'static str,
    is_generated: bool,
    /// The built-in type as which its values are stored.
    stored_as: u32,
}

/// The letter for how a column comes to its identity.
fn identity(world: &CatalogState, table: &TableInfo, column: &ColumnInfo) -> &'static str {
    match world.snapshot.sequence_of(table.id, column.id) {
        Some((_, OwnedBy::Always)) => "a",
        Some((_, OwnedBy::ByDefault)) => "d",
        _ => "",
    }
}

fn attributes(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let attributes = world.relations().flat_map(|relation| Attribute::all(world, relation));
    let rows = attributes.map(|(position, attribute)| attribute.row(definition, position));
    rows.chain(composites::attributes(world, definition)).collect()
}

impl<'a> Attribute<'a> {
    fn plain(relation: u32, name: &'a str, pg_type: PgType) -> Self {
        Self {
            relation,
            name,
            type_oid: pg_type.oid(),
            modifier: pg_type.typmod(),
            not_null: false,
            has_default: false,
            identity: "",
            is_generated: false,
            stored_as: pg_type.oid(),
        }
    }

    /// The columns of a relation, with their positions.
    fn all(world: &CatalogState, relation: Relation<'a>) -> Vec<(usize, Self)> {
        let oid = relation.oid();
        let typed = |name: &'a str, pg_type| Self::plain(oid, name, pg_type);
        let declared = |table: u64, column: &'a ColumnInfo| {
            let (type_oid, modifier) = world.declared_type(table, column);
            Self { type_oid, modifier, ..typed(&column.name, column.pg_type) }
        };
        let attributes: Vec<Self> = match relation {
            Relation::Table(table) => {
                let of_column = |column: &'a ColumnInfo| Self {
                    not_null: !column.nullable,
                    has_default: world.column_expression(table, column).is_some(),
                    is_generated: world.snapshot.generation(table.id, column.id).is_some(),
                    identity: identity(world, table, column),
                    ..declared(table.id, column)
                };
                table.columns.iter().map(of_column).collect()
            }
            Relation::PrimaryKey(table) => {
                table.key_columns().map(|column| typed(&column.name, column.pg_type)).collect()
            }
            Relation::Index(index) => {
                let columns = seen_columns(index).iter();
                columns.map(|column| typed(&column.name, column.pg_type)).collect()
            }
            Relation::Sequence(_) => {
                SEQUENCE_COLUMNS.iter().map(|(name, pg_type)| typed(name, *pg_type)).collect()
            }
            Relation::View(view) => {
                view.columns.iter().map(|column| typed(&column.name, column.pg_type)).collect()
            }
            Relation::SystemView(view, _) => {
                view.columns.iter().map(|(name, pg_type)| typed(name, *pg_type)).collect()
            }
            Relation::System(system) => {
                let of_column = |column: &'static definition::Column| Self {
                    relation: oid,
                    name: column.name,
                    type_oid: types::oid_of(column.type_name),
                    modifier: -1,
                    not_null: column.not_null,
                    has_default: false,
                    identity: "",
                    is_generated: false,
                    stored_as: types::oid_of(column.type_name),
                };
                system.columns.iter().map(of_column).collect()
            }
        };
        attributes.into_iter().enumerate().collect()
    }

    fn dimensions(&self) -> i32 {
        PgType::from_oid(self.type_oid, -1).is_some_and(PgType::is_array).into()
    }

    fn row(&self, definition: &Definition, position: usize) -> Row {
        // Only an enum type is unknown, and it is described like `oid`.
        let info = types::by_oid(self.stored_as).or_else(|| types::by_oid(PgType::Oid.oid()));
        let facts = |of: fn(&TypeInfo) -> Value| info.map_or(Value::Null, of);
        definition.row([
            ("attrelid", self.relation.into()),
            ("attname", self.name.to_owned().into()),
            ("atttypid", self.type_oid.into()),
            ("attstattarget", (-1).into()),
            ("attlen", facts(|info| info.length.into())),
            ("attnum", attribute_number(position)),
            ("attndims", self.dimensions().into()),
            ("attcacheoff", (-1).into()),
            ("atttypmod", self.modifier.into()),
            ("attbyval", facts(|info| info.by_value.into())),
            ("attalign", facts(|info| info.align.into())),
            ("attstorage", facts(|info| info.storage.into())),
            ("attnotnull", self.not_null.into()),
            ("atthasdef", self.has_default.into()),
            ("attidentity", self.identity.into()),
            ("attgenerated", if self.is_generated { "s" } else { "" }.into()),
            ("attislocal", true.into()),
            ("attcollation", facts(|info| info.collation.into())),
        ])
    }
}

/// The object ids of defaults follow from the table's and the column's, above those of relations.
fn default_oid(table: &TableInfo, position: usize) -> u32 {
    let position = u32::try_from(position).unwrap_or(u32::MAX);
    0x8000_0000_u32.wrapping_add(table.oid().wrapping_mul(1024)).wrapping_add(position)
}

fn defaults(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let mut rows = Vec::new();
    for table in user_tables(world) {
        for (position, column) in table.columns.iter().enumerate() {
            if let Some(default) = world.column_expression(table, column) {
                rows.push(
                    definition.row([
                        ("oid", default_oid(table, position).into()),
                        ("adrelid", table.oid().into()),
                        ("adnum", attribute_number(position)),
                        (
                            "adbin",
                            world
                                .column_expression_text(column.pg_type, default, Over::Table(table))
                                .into(),
                        ),
                    ]),
                );
            }
        }
    }
    rows
}

fn key_numbers(table: &TableInfo) -> Value {
    table.primary_key.iter().map(|&position| position + 1).collect()
}

/// Where the columns of an index are in its table.
fn positions(table: &TableInfo, index: &TableInfo) -> Vec<usize> {
    let position = |column: &ColumnInfo| table.columns.iter().position(|own| own.id == column.id);
    seen_columns(index).iter().filter_map(position).collect()
}

fn indexes(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |oid: u32, table: &TableInfo, columns: &[&ColumnInfo], keys: usize| {
        let info = |column: &&ColumnInfo| types::by_oid(column.pg_type.oid());
        let collation = |column| info(column).map_or(0, |info| info.collation);
        let class = |column| info(column).map_or(0, fixed::operator_class_oid);
        // An expression has the number 0.
        let number = |column: &&ColumnInfo| {
            table.positions_of(&[column.id]).next().map_or(0, |position| position + 1)
        };
        let columns = columns.iter();
        definition.row([
            ("indexrelid", oid.into()),
            ("indrelid", table.oid().into()),
            ("indnatts", columns.len().into()),
            ("indnkeyatts", keys.into()),
            ("indisunique", true.into()),
            ("indisprimary", true.into()),
            ("indimmediate", true.into()),
            ("indisvalid", true.into()),
            ("indisready", true.into()),
            ("indislive", true.into()),
            ("indkey", columns.clone().map(number).collect()),
            ("indcollation", columns.clone().take(keys).map(collation).collect()),
            ("indclass", columns.take(keys).map(class).collect()),
            ("indoption", (0..keys).map(|_| 0).collect()),
        ])
    };
    let primary_key = |table: &TableInfo| {
        row(
            table.primary_key_oid(),
            table,
            &table.key_columns().collect::<Vec<_>>(),
            table.primary_key.len(),
        )
    };
    let index = |(index, table, info): (&TableInfo, &TableInfo, IndexInfo)| {
        let mut row =
            row(index.oid(), table, &seen_columns(index).iter().collect::<Vec<_>>(), info.indexed);
        // Descending, with NULLs first.
        let option = |place| if index.key_order(place) == Order::Desc { 3 } else { 0 };
        let expressions: Vec<_> = index
            .indexed_columns()
            .filter_map(|column| Some(world.index_expression(index, column, false)?.0))
            .collect();
        let own = [
            ("indisunique", (info.unique || info.constraint).into()),
            ("indimmediate", (info.unique || !info.constraint).into()),
            ("indexprs", (!expressions.is_empty()).then(|| expressions.join(", ")).into()),
            ("indpred", world.index_predicate(index, false).into()),
            ("indisprimary", false.into()),
            ("indisvalid", info.ready.into()),
            ("indoption", (0..info.indexed).map(option).collect()),
        ];
        definition.set(&mut row, own);
        row
    };
    world.keyed_tables().map(primary_key).chain(world.indexes().map(index)).collect()
}

fn index_list(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |table: &TableInfo, index: Relation| {
        definition.row([
            ("schemaname", (&table.schema).into()),
            ("tablename", (&table.name).into()),
            ("indexname", world.name_of(index).into()),
            ("indexdef", world.index_definition(index, 0, false).into()),
        ])
    };
    let primary_keys = world.keyed_tables().map(|table| row(table, Relation::PrimaryKey(table)));
    let indexes = world.indexes().map(|(index, table, _)| row(table, Relation::Index(index)));
    primary_keys.chain(indexes).collect()
}

fn sequences(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |sequence: &Arc<SequenceInfo>| {
        definition.row([
            ("seqrelid", sequence.oid().into()),
            ("seqtypid", sequence.pg_type.oid().into()),
            ("seqstart", Value::Int(sequence.start)),
            ("seqincrement", Value::Int(sequence.increment)),
            ("seqmax", Value::Int(sequence.max)),
            ("seqmin", Value::Int(sequence.min)),
            ("seqcache", Value::Int(sequence.cache)),
            ("seqcycle", sequence.cycles.into()),
        ])
    };
    world.snapshot.sequences().iter().map(row).collect()
}

/// Without the last value: that is a row that others write to.
fn sequence_list(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |sequence: &Arc<SequenceInfo>| {
        definition.row([
            ("schemaname", (&sequence.schema).into()),
            ("sequencename", (&sequence.name).into()),
            ("sequenceowner", world.access(sequence.id).owner.into()),
            ("data_type", sequence.pg_type.oid().into()),
            ("start_value", Value::Int(sequence.start)),
            ("min_value", Value::Int(sequence.min)),
            ("max_value", Value::Int(sequence.max)),
            ("increment_by", Value::Int(sequence.increment)),
            ("cycle", sequence.cycles.into()),
            ("cache_size", Value::Int(sequence.cache)),
        ])
    };
    world.snapshot.sequences().iter().map(row).collect()
}

fn tables(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |relation: Relation| {
        let has_indexes = match relation {
            Relation::Table(_) => has_index(world, relation),
            Relation::System(system) if system.kind == 'r' => false,
            _ => return None,
        };
        Some(definition.row([
            ("schemaname", relation.schema().to_owned().into()),
            ("tablename", world.name_of(relation).into()),
            ("tableowner", world.relation_access(relation).owner.into()),
            ("hasindexes", has_indexes.into()),
            ("hasrules", false.into()),
            ("hastriggers", has_triggers(world, relation).into()),
            ("rowsecurity", false.into()),
        ]))
    };
    world.relations().filter_map(row).collect()
}

fn views(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |relation: Relation| {
        let is_view = match relation {
            Relation::View(_) | Relation::SystemView(..) => true,
            Relation::System(system) => system.kind == 'v',
            _ => false,
        };
        is_view.then(|| {
            definition.row([
                ("schemaname", relation.schema().to_owned().into()),
                ("viewname", world.name_of(relation).into()),
                ("viewowner", world.relation_access(relation).owner.into()),
                ("definition", world.view_definition(relation.oid(), false).into()),
            ])
        })
    };
    world.relations().filter_map(row).collect()
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;
    use crate::system::pg_catalog::sample;

    fn column(name: &str, column: &str) -> Vec<Value> {
        let definition = &definition::relations("pg_catalog").unwrap()[name];
        let position = definition.columns.iter().position(|c| c.name == column).unwrap();
        let rows = of(name).unwrap()(&sample::interleaved(), definition);
        rows.into_iter().map(|mut row| row.swap_remove(position)).collect()
    }

    #[test]
    fn object_ids_are_unique_in_each_catalog_that_has_them() {
        for definition in definition::relations("pg_catalog").unwrap().values() {
            if of(definition.name).is_some() && definition.columns[0].name == "oid" {
                let oids = column(definition.name, "oid");
                let distinct: BTreeSet<String> = oids.iter().map(|o| format!("{o:?}")).collect();
                assert_eq!(distinct.len(), oids.len(), "{}", definition.name);
            }
        }
    }

    #[test]
    fn columns_that_name_an_object_name_one_that_is_there() {
        for (from, by, to, key) in [
            ("pg_class", "relnamespace", "pg_namespace", "oid"),
            ("pg_attribute", "attrelid", "pg_class", "oid"),
            ("pg_attribute", "atttypid", "pg_type", "oid"),
            ("pg_attrdef", "adrelid", "pg_class", "oid"),
            ("pg_index", "indexrelid", "pg_class", "oid"),
            ("pg_index", "indrelid", "pg_class", "oid"),
            ("pg_constraint", "conrelid", "pg_class", "oid"),
            ("pg_constraint", "conindid", "pg_index", "indexrelid"),
            ("pg_depend", "classid", "pg_class", "oid"),
            ("pg_database", "dattablespace", "pg_tablespace", "oid"),
            ("pg_database", "datdba", "pg_roles", "oid"),
            ("pg_type", "typoutput", "pg_proc", "oid"),
        ] {
            let known = column(to, key);
            let unknown = column(from, by).into_iter().find(|oid| !known.contains(oid));
            assert_eq!(unknown, None, "{from}.{by} -> {to}.{key}");
        }
    }

    #[test]
    fn columns_that_may_not_be_null_are_not() {
        for definition in definition::all() {
            let Some(rows) = of(definition.name).filter(|_| definition.schema == "pg_catalog")
            else {
                continue;
            };
            for row in rows(&sample::interleaved(), definition) {
                assert_eq!(row.len(), definition.columns.len());
                for (cell, column) in row.iter().zip(&definition.columns) {
                    let name = column.name;
                    assert!(
                        !(column.not_null && *cell == Value::Null),
                        "{}.{name}",
                        definition.name
                    );
                }
            }
        }
    }
}
