//! The rows of `pg_constraint`.

use std::ops::ControlFlow;

use meridian_sql_catalog::{
    CheckInfo, ForeignKey, IndexInfo, OnDelete, ReferentialAction, Subject, TableInfo,
};
use meridian_sql_parser::build;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::Value;

use super::{Row, key_numbers, positions, user_tables};
use crate::system::pg_catalog::definition::Definition;
use crate::system::pg_catalog::state::CatalogState;
use crate::system::pg_catalog::viewdef::Over;

/// The numbers of the columns that a check mentions.
fn checked_columns(world: &CatalogState, table: &TableInfo, check: &CheckInfo) -> Value {
    let mut numbers = Vec::new();
    let _: ControlFlow<()> =
        visit_expressions(&world.snapshot.expression(&check.expression).ok(), |expr| {
            numbers.extend(
                build::column_name(expr)
                    .and_then(|name| Some(table.position(&name)? + 1))
                    .filter(|number| !numbers.contains(number)),
            );
            ControlFlow::Continue(())
        });
    numbers.into_iter().collect()
}

fn checks(world: &CatalogState, definition: &Definition, table: &TableInfo) -> Vec<Row> {
    let row = |(place, check): (usize, &CheckInfo)| {
        definition.row([
            ("oid", table.check_oid(place).into()),
            ("conname", check.name.clone().into()),
            ("conkey", checked_columns(world, table, check)),
            ("conbin", world.deparsed(&check.expression, Over::Table(table), false).into()),
            ("connamespace", world.namespace_oid(&table.schema).into()),
            ("contype", 'c'.into()),
            ("convalidated", true.into()),
            ("conrelid", table.oid().into()),
            ("confupdtype", ' '.into()),
            ("confdeltype", ' '.into()),
            ("confmatchtype", ' '.into()),
            ("conislocal", true.into()),
        ])
    };
    table.checks.iter().enumerate().map(row).collect()
}

/// The checks of domains.
fn of_domains<'w>(
    world: &'w CatalogState,
    definition: &'w Definition,
) -> impl Iterator<Item = Row> + 'w {
    world.domain_checks().map(|(domain, check, oid)| {
        definition.row([
            ("oid", oid.into()),
            ("conname", (&check.name).into()),
            ("connamespace", world.namespace_oid(world.snapshot.schema_name(domain.schema)).into()),
            ("contype", 'c'.into()),
            ("convalidated", true.into()),
            ("contypid", domain.oid().into()),
            ("conislocal", true.into()),
            (
                "conbin",
                world.deparsed(&check.expression, Over::Value(domain.pg_type()), false).into(),
            ),
        ])
    })
}

fn deferrable(definition: &Definition, mut row: Row, deferral: Option<bool>) -> Row {
    definition.set(
        &mut row,
        [
            ("condeferrable", deferral.is_some().into()),
            ("condeferred", (deferral == Some(true)).into()),
        ],
    );
    row
}

/// The letter for what becomes of referring rows.
fn action(action: ReferentialAction) -> char {
    match action {
        ReferentialAction::NoAction => 'a',
        ReferentialAction::Restrict => 'r',
        ReferentialAction::Cascade => 'c',
        ReferentialAction::SetNull => 'n',
        ReferentialAction::SetDefault => 'd',
    }
}

/// Where columns are, as the catalogs count, given by their ids.
fn numbers(table: &TableInfo, ids: &[u32]) -> Value {
    table.positions_of(ids).map(|position| position + 1).collect()
}

/// The object id of the index that a foreign key rests on.
pub(in crate::system::pg_catalog) fn referred_index(
    world: &CatalogState,
    parent: &TableInfo,
    key: &ForeignKey,
) -> u32 {
    let same = |columns: Vec<u32>| {
        columns.len() == key.parent_columns.len()
            && columns.iter().all(|column| key.parent_columns.contains(column))
    };
    if same(parent.key_columns().map(|column| column.id).collect()) {
        return parent.primary_key_oid();
    }
    let mut indexes = world.snapshot.indexes_of(parent.id);
    let index = indexes.find(|index| {
        index.index.is_some_and(|info| info.unique)
            && world.snapshot.computed(index.id).is_none()
            && same(index.indexed_columns().map(|column| column.id).collect())
    });
    index.map_or(0, |index| index.oid())
}

/// Primary keys, UNIQUE constraints, checks, foreign keys and, as such, what tables are interleaved in.
pub(super) fn rows(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    // Its index has the same object id.
    let key = |oid: u32, name: String, table: &TableInfo, kind: char, columns: Value| {
        definition.row([
            ("oid", oid.into()),
            ("conname", name.into()),
            ("connamespace", world.namespace_oid(&table.schema).into()),
            ("contype", kind.into()),
            ("convalidated", true.into()),
            ("conrelid", table.oid().into()),
            ("conindid", oid.into()),
            ("confupdtype", ' '.into()),
            ("confdeltype", ' '.into()),
            ("confmatchtype", ' '.into()),
            ("conislocal", true.into()),
            ("connoinherit", true.into()),
            ("conkey", columns),
        ])
    };
    let primary_key = |table: &TableInfo| {
        key(
            table.primary_key_oid(),
            world.snapshot.primary_key_name(table),
            table,
            'p',
            key_numbers(table),
        )
    };
    let unique = |(index, table, info): (&TableInfo, &TableInfo, IndexInfo)| {
        let columns = positions(table, index).iter().map(|&position| position + 1).collect();
        info.constraint.then(|| {
            deferrable(
                definition,
                key(index.oid(), index.name.clone(), table, 'u', columns),
                world.snapshot.deferral(&Subject::key(index.id)),
            )
        })
    };
    let foreign_key = |(table, parent): (&TableInfo, &TableInfo)| {
        let on_delete = match table.interleaved.map(|interleaved| interleaved.on_delete) {
            Some(OnDelete::Cascade) => 'c',
            _ => 'a',
        };
        let own = table.primary_key.iter().take(parent.primary_key.len());
        definition.row([
            ("oid", table.interleave_oid().into()),
            ("conname", table.interleave_name().into()),
            ("connamespace", world.namespace_oid(&table.schema).into()),
            ("contype", 'f'.into()),
            ("convalidated", true.into()),
            ("conrelid", table.oid().into()),
            ("conindid", parent.primary_key_oid().into()),
            ("confrelid", parent.oid().into()),
            ("confupdtype", 'a'.into()),
            ("confdeltype", on_delete.into()),
            ("confmatchtype", 's'.into()),
            ("conislocal", true.into()),
            ("connoinherit", true.into()),
            ("conkey", own.map(|&position| position + 1).collect()),
            ("confkey", key_numbers(parent)),
        ])
    };
    let reference = |(table, parent, key, oid): (&TableInfo, &TableInfo, &ForeignKey, u32)| {
        definition.row([
            ("oid", oid.into()),
            ("conname", (&key.name).into()),
            ("connamespace", world.namespace_oid(&table.schema).into()),
            ("contype", 'f'.into()),
            ("convalidated", true.into()),
            ("conrelid", table.oid().into()),
            ("conindid", referred_index(world, parent, key).into()),
            ("confrelid", parent.oid().into()),
            ("confupdtype", action(key.on_update).into()),
            ("confdeltype", action(key.on_delete).into()),
            (
                "confmatchtype",
                if world.snapshot.is_full_match(table.id, &key.name) { 'f' } else { 's' }.into(),
            ),
            ("conislocal", true.into()),
            ("connoinherit", true.into()),
            ("conkey", numbers(table, &key.columns)),
            ("confkey", numbers(parent, &key.parent_columns)),
        ])
    };
    let primary_keys = world.keyed_tables().map(primary_key);
    let keys = primary_keys.chain(world.indexes().filter_map(unique));
    let foreign_keys = world.interleaved().map(foreign_key);
    let foreign_keys = foreign_keys.chain(
        world
            .foreign_keys()
            .map(|own| deferrable(definition, reference(own), world.key_deferral(own.0, own.2))),
    );
    keys.chain(foreign_keys)
        .chain(user_tables(world).flat_map(|table| checks(world, definition, table)))
        .chain(of_domains(world, definition))
        .collect()
}
