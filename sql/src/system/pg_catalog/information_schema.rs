//! The rows of `information_schema`'s views.

use meridian_sql_catalog::{
    ColumnInfo, OnDelete, OwnedBy, ReferentialAction, SequenceInfo, Subject, TableInfo,
};
use meridian_sql_types::{PgType, Value};

use super::definition::Definition;
use super::rows::{Row, Rows, referred_index};
use super::state::{CatalogState, Relation};
use super::types;
use super::viewdef::Over;

/// What PostgreSQL calls the greatest length of a string without a limit, in bytes.
const MAX_OCTETS: i32 = 1 << 30;
/// The most bytes that UTF-8 needs for a character.
const OCTETS_PER_CHARACTER: i32 = 4;

/// What makes the rows of a view; nothing if it never has any.
pub(crate) fn of(name: &str) -> Option<Rows> {
    Some(match name {
        "columns" => columns,
        "constraint_column_usage" => constraint_columns,
        "key_column_usage" => key_columns,
        "referential_constraints" => references,
        "schemata" => schemata,
        "sequences" => sequences,
        "table_constraints" => constraints,
        "tables" => tables,
        "triggers" => super::triggers::events,
        "views" => views,
        _ => return None,
    })
}

fn yes_or_no(yes: bool) -> Value {
    Value::from(if yes { "YES" } else { "NO" })
}

fn database(world: &CatalogState) -> Value {
    Value::from(&world.session.database)
}

fn schemata(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |(_, name): &(u32, String)| {
        definition.row([
            ("catalog_name", database(world)),
            ("schema_name", name.into()),
            ("schema_owner", world.schema_access(name).owner.into()),
        ])
    };
    world.namespaces().iter().map(row).collect()
}

fn tables(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |relation: Relation| {
        let (kind, writable) = match relation {
            Relation::Table(table) => ("BASE TABLE", !table.is_system()),
            Relation::System(system) if system.kind == 'r' => ("BASE TABLE", false),
            Relation::View(view) => ("VIEW", world.updatable(view).is_some()),
            Relation::System(_) | Relation::SystemView(..) => ("VIEW", false),
            Relation::PrimaryKey(_) | Relation::Index(_) | Relation::Sequence(_) => return None,
        };
        Some(definition.row([
            ("table_catalog", database(world)),
            ("table_schema", relation.schema().to_owned().into()),
            ("table_name", world.name_of(relation).into()),
            ("table_type", kind.into()),
            ("is_insertable_into", yes_or_no(writable)),
            ("is_typed", "NO".into()),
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
        let (writable, check) = match relation {
            Relation::View(view) => (world.updatable(view).is_some(), view.check),
            _ => (false, None),
        };
        is_view.then(|| {
            let check = check.map_or("NONE".to_owned(), |check| check.name().to_uppercase());
            definition.row([
                ("table_catalog", database(world)),
                ("table_schema", relation.schema().to_owned().into()),
                ("table_name", world.name_of(relation).into()),
                ("view_definition", world.view_definition(relation.oid(), false).into()),
                ("check_option", check.into()),
                ("is_updatable", yes_or_no(writable)),
                ("is_insertable_into", yes_or_no(writable)),
                ("is_trigger_updatable", "NO".into()),
                ("is_trigger_deletable", "NO".into()),
                ("is_trigger_insertable_into", "NO".into()),
            ])
        })
    };
    world.relations().filter_map(row).collect()
}

fn columns(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let mut rows = Vec::new();
    for relation in world.relations() {
        match relation {
            Relation::Table(table) => {
                for (position, column) in table.columns.iter().enumerate() {
                    let mut row = column_row(
                        world,
                        definition,
                        relation,
                        position,
                        &column.name,
                        column.pg_type,
                    );
                    let owned = world.snapshot.sequence_of(table.id, column.id);
                    let identity = match owned {
                        Some((_, OwnedBy::Always)) => Some("ALWAYS"),
                        Some((_, OwnedBy::ByDefault)) => Some("BY DEFAULT"),
                        _ => None,
                    };
                    let generation = world.snapshot.generation(table.id, column.id);
                    let default =
                        world.column_expression(table, column).filter(|_| generation.is_none());
                    let default = default.map(|default| {
                        world.column_expression_text(column.pg_type, default, Over::Table(table))
                    });
                    let more = [
                        ("column_default", default.into()),
                        ("is_identity", yes_or_no(identity.is_some())),
                        (
                            "is_generated",
                            if generation.is_some() { "ALWAYS" } else { "NEVER" }.into(),
                        ),
                        (
                            "generation_expression",
                            generation
                                .map(|text| world.deparsed(text, Over::Table(table), false))
                                .into(),
                        ),
                        ("identity_generation", identity.into()),
                        ("is_nullable", yes_or_no(column.nullable)),
                        ("is_updatable", yes_or_no(!table.is_system())),
                    ];
                    definition.set(&mut row, more);
                    if let Some(digits) = world
                        .snapshot
                        .time_precision(table.id, column.id)
                        .filter(|_| !column.pg_type.is_array())
                    {
                        definition
                            .set(&mut row, [("datetime_precision", i32::from(digits).into())]);
                    }
                    if let Some((sequence, _)) = owned.filter(|_| identity.is_some()) {
                        let options = [
                            ("identity_start", sequence.start.to_string().into()),
                            ("identity_increment", sequence.increment.to_string().into()),
                            ("identity_maximum", sequence.max.to_string().into()),
                            ("identity_minimum", sequence.min.to_string().into()),
                            ("identity_cycle", yes_or_no(sequence.cycles)),
                        ];
                        definition.set(&mut row, options);
                    }
                    if let Some(own) = world
                        .snapshot
                        .column_type(table.id, column.id)
                        .filter(|own| own.domain().is_some())
                    {
                        let schema = world.snapshot.schema_name(own.schema).to_owned();
                        definition.set(
                            &mut row,
                            [
                                ("domain_catalog", database(world)),
                                ("domain_schema", schema.into()),
                                ("domain_name", (&own.name).into()),
                            ],
                        );
                    }
                    rows.push(row);
                }
            }
            Relation::View(view) => {
                let updatable = world.updatable(view);
                for (position, column) in view.columns.iter().enumerate() {
                    let (name, pg_type) = (&column.name, column.pg_type);
                    let mut row = column_row(world, definition, relation, position, name, pg_type);
                    let writable =
                        updatable.as_ref().is_some_and(|own| own.columns[position].is_some());
                    definition.set(&mut row, [("is_updatable", yes_or_no(writable))]);
                    rows.push(row);
                }
            }
            Relation::SystemView(view, _) => {
                for (position, (name, pg_type)) in view.columns.iter().enumerate() {
                    rows.push(column_row(world, definition, relation, position, name, *pg_type));
                }
            }
            _ => {}
        }
    }
    rows
}

/// A column that may be NULL and can't be changed.
fn column_row(
    world: &CatalogState,
    definition: &Definition,
    relation: Relation,
    position: usize,
    name: &str,
    pg_type: PgType,
) -> Row {
    let facts = Facts::of(pg_type);
    let own = world.snapshot.type_by_oid(pg_type.oid());
    let data_type = match pg_type {
        PgType::Array(_) => "ARRAY".to_owned(),
        PgType::Enum(_) => "USER-DEFINED".to_owned(),
        _ => types::format_type(pg_type.oid(), None),
    };
    definition.row([
        ("table_catalog", database(world)),
        ("table_schema", relation.schema().to_owned().into()),
        ("table_name", world.name_of(relation).into()),
        ("column_name", name.to_owned().into()),
        ("ordinal_position", (position + 1).into()),
        ("is_nullable", "YES".into()),
        ("data_type", data_type.into()),
        ("character_maximum_length", facts.characters.into()),
        ("character_octet_length", facts.octets.into()),
        ("numeric_precision", facts.precision.into()),
        ("numeric_precision_radix", facts.radix.into()),
        ("numeric_scale", facts.scale.into()),
        ("datetime_precision", facts.time_digits.into()),
        ("udt_catalog", database(world)),
        (
            "udt_schema",
            own.map_or("pg_catalog", |own| world.snapshot.schema_name(own.schema))
                .to_owned()
                .into(),
        ),
        ("udt_name", pg_type.typname().into()),
        ("dtd_identifier", (position + 1).to_string().into()),
        ("is_self_referencing", "NO".into()),
        ("is_identity", "NO".into()),
        ("identity_cycle", "NO".into()),
        ("is_generated", "NEVER".into()),
        ("is_updatable", "NO".into()),
    ])
}

fn sequences(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |sequence: &std::sync::Arc<SequenceInfo>| {
        let facts = Facts::of(sequence.pg_type);
        definition.row([
            ("sequence_catalog", database(world)),
            ("sequence_schema", (&sequence.schema).into()),
            ("sequence_name", (&sequence.name).into()),
            ("data_type", types::format_type(sequence.pg_type.oid(), None).into()),
            ("numeric_precision", facts.precision.into()),
            ("numeric_precision_radix", facts.radix.into()),
            ("numeric_scale", facts.scale.into()),
            ("start_value", sequence.start.to_string().into()),
            ("minimum_value", sequence.min.to_string().into()),
            ("maximum_value", sequence.max.to_string().into()),
            ("increment", sequence.increment.to_string().into()),
            ("cycle_option", yes_or_no(sequence.cycles)),
        ])
    };
    // Those of identity columns are no sequences to the standard.
    let is_own = |sequence: &&std::sync::Arc<SequenceInfo>| {
        matches!(sequence.owner, Some((_, _, OwnedBy::Always | OwnedBy::ByDefault)))
    };
    world.snapshot.sequences().iter().filter(|sequence| !is_own(sequence)).map(row).collect()
}

/// What the SQL standard wants to know of a type.
#[derive(Debug, Default, PartialEq)]
struct Facts {
    characters: Option<i32>,
    octets: Option<i32>,
    precision: Option<i32>,
    radix: Option<i32>,
    scale: Option<i32>,
    time_digits: Option<i32>,
}

impl Facts {
    fn of(pg_type: PgType) -> Self {
        let binary =
            |bits, scale| Self { precision: Some(bits), radix: Some(2), scale, ..Self::default() };
        match pg_type {
            PgType::Int2 => binary(16, Some(0)),
            PgType::Int4 => binary(32, Some(0)),
            PgType::Int8 => binary(64, Some(0)),
            PgType::Float4 => binary(24, None),
            PgType::Float8 => binary(53, None),
            PgType::Numeric { precision, scale } => Self {
                precision: Some(precision.into()),
                radix: Some(10),
                scale: Some(scale.into()),
                ..Self::default()
            },
            PgType::Varchar(Some(_)) | PgType::Char(Some(_)) => {
                let characters = types::length_modifier(pg_type.typmod());
                let octets = characters.map(|length| length.saturating_mul(OCTETS_PER_CHARACTER));
                Self { characters, octets, ..Self::default() }
            }
            PgType::Text | PgType::Varchar(None) => {
                Self { octets: Some(MAX_OCTETS), ..Self::default() }
            }
            PgType::Date => Self { time_digits: Some(0), ..Self::default() },
            PgType::Time | PgType::Timestamp | PgType::Timestamptz | PgType::Interval => {
                Self { time_digits: Some(6), ..Self::default() }
            }
            _ => Self::default(),
        }
    }
}

/// The indexes that UNIQUE constraints rest on, each with its table.
fn unique(world: &CatalogState) -> impl Iterator<Item = (&TableInfo, &TableInfo)> {
    world.indexes().filter_map(|(index, table, info)| info.constraint.then_some((index, table)))
}

fn constraints(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |table: &TableInfo, name: String, kind: &'static str, deferral: Option<bool>| {
        definition.row([
            ("constraint_catalog", database(world)),
            ("constraint_schema", (&table.schema).into()),
            ("constraint_name", name.into()),
            ("table_catalog", database(world)),
            ("table_schema", (&table.schema).into()),
            ("table_name", (&table.name).into()),
            ("constraint_type", kind.into()),
            ("is_deferrable", yes_or_no(deferral.is_some())),
            ("initially_deferred", yes_or_no(deferral == Some(true))),
            ("enforced", "YES".into()),
        ])
    };
    let primary_key =
        |table: &TableInfo| row(table, world.snapshot.primary_key_name(table), "PRIMARY KEY", None);
    let foreign_key = |table: &TableInfo| row(table, table.interleave_name(), "FOREIGN KEY", None);
    let foreign_keys = world.interleaved().map(|(table, _)| foreign_key(table));
    let references = world.foreign_keys();
    let references = references.map(|(table, _, key, _)| {
        row(table, key.name.clone(), "FOREIGN KEY", world.key_deferral(table, key))
    });
    let foreign_keys = foreign_keys.chain(references);
    let unique = unique(world).map(|(index, table)| {
        row(table, index.name.clone(), "UNIQUE", world.snapshot.deferral(&Subject::key(index.id)))
    });
    world.keyed_tables().map(primary_key).chain(unique).chain(foreign_keys).collect()
}

/// What tables are interleaved in, as foreign keys.
fn references(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |table: &TableInfo,
               name: &str,
               parent: (&TableInfo, String),
               [update, delete]: [&'static str; 2]| {
        definition.row([
            ("constraint_catalog", database(world)),
            ("constraint_schema", (&table.schema).into()),
            ("constraint_name", name.to_owned().into()),
            ("unique_constraint_catalog", database(world)),
            ("unique_constraint_schema", (&parent.0.schema).into()),
            ("unique_constraint_name", parent.1.into()),
            ("match_option", "NONE".into()),
            ("update_rule", update.into()),
            ("delete_rule", delete.into()),
        ])
    };
    let interleaved = world.interleaved().map(|(table, parent)| {
        let on_delete = match table.interleaved.map(|interleaved| interleaved.on_delete) {
            Some(OnDelete::Cascade) => "CASCADE",
            _ => "NO ACTION",
        };
        let unique = (parent, world.snapshot.primary_key_name(parent));
        row(table, &table.interleave_name(), unique, ["NO ACTION", on_delete])
    });
    let references = world.foreign_keys().map(|(table, parent, key, _)| {
        let index = world.relation(referred_index(world, parent, key));
        let unique = (parent, index.map_or_default(|index| world.name_of(index)));
        row(table, &key.name, unique, [rule(key.on_update), rule(key.on_delete)])
    });
    interleaved.chain(references).collect()
}

fn rule(action: ReferentialAction) -> &'static str {
    match action {
        ReferentialAction::NoAction => "NO ACTION",
        ReferentialAction::Restrict => "RESTRICT",
        ReferentialAction::Cascade => "CASCADE",
        ReferentialAction::SetNull => "SET NULL",
        ReferentialAction::SetDefault => "SET DEFAULT",
    }
}

fn key_columns(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let mut rows = Vec::new();
    let mut add = |table: &TableInfo, name: String, columns: Vec<&ColumnInfo>, foreign: bool| {
        for (position, column) in columns.into_iter().enumerate() {
            rows.push(definition.row([
                ("constraint_catalog", database(world)),
                ("constraint_schema", (&table.schema).into()),
                ("constraint_name", (&name).into()),
                ("table_catalog", database(world)),
                ("table_schema", (&table.schema).into()),
                ("table_name", (&table.name).into()),
                ("column_name", (&column.name).into()),
                ("ordinal_position", (position + 1).into()),
                ("position_in_unique_constraint", foreign.then_some(position + 1).into()),
            ]));
        }
    };
    for table in world.keyed_tables() {
        add(table, world.snapshot.primary_key_name(table), table.key_columns().collect(), false);
    }
    for (index, table) in unique(world) {
        add(table, index.name.clone(), index.indexed_columns().collect(), false);
    }
    for (table, parent) in world.interleaved() {
        let columns = table.key_columns().take(parent.primary_key.len()).collect();
        add(table, table.interleave_name(), columns, true);
    }
    for (table, _, key, _) in world.foreign_keys() {
        let columns = table.positions_of(&key.columns).map(|at| &table.columns[at]).collect();
        add(table, key.name.clone(), columns, true);
    }
    rows
}

fn constraint_columns(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let mut rows = Vec::new();
    // The columns of a table that a constraint of `owner`'s is about.
    let mut add =
        |table: &TableInfo, columns: Vec<&ColumnInfo>, owner: &TableInfo, name: String| {
            for column in columns {
                rows.push(definition.row([
                    ("table_catalog", database(world)),
                    ("table_schema", (&table.schema).into()),
                    ("table_name", (&table.name).into()),
                    ("column_name", (&column.name).into()),
                    ("constraint_catalog", database(world)),
                    ("constraint_schema", (&owner.schema).into()),
                    ("constraint_name", (&name).into()),
                ]));
            }
        };
    for table in world.keyed_tables() {
        add(table, table.key_columns().collect(), table, world.snapshot.primary_key_name(table));
    }
    for (index, table) in unique(world) {
        add(table, index.indexed_columns().collect(), table, index.name.clone());
    }
    // A foreign key is about the columns that it refers to.
    for (table, parent) in world.interleaved() {
        add(parent, parent.key_columns().collect(), table, table.interleave_name());
    }
    for (table, parent, key, _) in world.foreign_keys() {
        let columns =
            parent.positions_of(&key.parent_columns).map(|at| &parent.columns[at]).collect();
        add(parent, columns, table, key.name.clone());
    }
    rows
}

#[cfg(test)]
mod tests {
    use super::*;

    // What PostgreSQL 15 answers for columns of these types.
    #[test]
    fn types_have_the_standards_facts() {
        let numeric = Facts::of(PgType::Numeric { precision: 12, scale: 2 });
        assert_eq!(
            (numeric.precision, numeric.radix, numeric.scale),
            (Some(12), Some(10), Some(2))
        );
        let varchar = Facts::of(PgType::Varchar(Some(8)));
        assert_eq!((varchar.characters, varchar.octets), (Some(8), Some(32)));
        assert_eq!(Facts::of(PgType::Int8).precision, Some(64));
        assert_eq!(Facts::of(PgType::Timestamptz).time_digits, Some(6));
        assert_eq!(Facts::of(PgType::Uuid), Facts::default());
    }
}
