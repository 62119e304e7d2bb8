//! The rows of `pg_depend`, by which `pg_dump` orders a dump, and of the rules that it names.
//!
//! The schema `meridian` and all that is in it belong to a built-in extension, so a dump leaves them out.

use meridian_sql_catalog::admin_functions::FUNCTIONS;
use meridian_sql_catalog::lookup::functions_in;
use meridian_sql_catalog::{DeclaredType, OwnedBy, SYSTEM_SCHEMA, ViewInfo, relation_oid};
use meridian_sql_types::PgType;

use super::extensions::MERIDIAN_EXTENSION;
use super::{Row, catalog_oid, default_oid, positions, user_tables};
use crate::sequence_references::sequences_of;
use crate::system::pg_catalog::definition::Definition;
use crate::system::pg_catalog::state::{self, CatalogState, MERIDIAN, Relation};

/// A catalog, and the object id of one of its rows.
type Object = (&'static str, u32);

/// An object, what it depends on, the position of the column there, and the kind of dependency.
type Dependency = (Object, Object, Option<usize>, char);

fn class(oid: u32) -> Object {
    ("pg_class", oid)
}

fn constraint(oid: u32) -> Object {
    ("pg_constraint", oid)
}

pub(crate) fn rule_oid(view: &ViewInfo) -> u32 {
    view.oid() + 1
}

/// As in PostgreSQL, a view's query is its rule `_RETURN`.
pub(super) fn rules(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |view: &ViewInfo| {
        definition.row([
            ("oid", rule_oid(view).into()),
            ("rulename", "_RETURN".into()),
            ("ev_class", view.oid().into()),
            ("ev_type", '1'.into()),
            ("ev_enabled", 'O'.into()),
            ("is_instead", true.into()),
        ])
    };
    world.snapshot.views().iter().map(|view| row(view)).collect()
}

/// An index belongs to its constraint, and that to its table; a foreign key needs the other table.
fn of_keys(world: &CatalogState, all: &mut Vec<Dependency>) {
    for table in world.keyed_tables() {
        let oid = table.primary_key_oid();
        all.push((class(oid), constraint(oid), None, 'i'));
        all.extend(
            table
                .primary_key
                .iter()
                .map(|at| (constraint(oid), class(table.oid()), Some(*at), 'a')),
        );
    }
    for (index, table, info) in world.indexes() {
        let oid = index.oid();
        all.extend(info.constraint.then_some((class(oid), constraint(oid), None, 'i')));
        let own = if info.constraint { constraint(oid) } else { class(oid) };
        all.extend(
            positions(table, index).into_iter().map(|at| (own, class(table.oid()), Some(at), 'a')),
        );
    }
    for (table, parent) in world.interleaved() {
        for (of, how) in [(table, 'a'), (parent, 'n')] {
            let columns = of.primary_key.iter().take(parent.primary_key.len());
            all.extend(
                columns.map(|at| {
                    (constraint(table.interleave_oid()), class(of.oid()), Some(*at), how)
                }),
            );
        }
    }
    for (table, parent, key, oid) in world.foreign_keys() {
        for (of, columns, how) in [(table, &key.columns, 'a'), (parent, &key.parent_columns, 'n')] {
            all.extend(
                of.positions_of(columns)
                    .map(|at| (constraint(oid), class(of.oid()), Some(at), how)),
            );
        }
    }
}

/// A sequence belongs to its column, and a default needs the sequences that it calls.
fn of_sequences(world: &CatalogState, all: &mut Vec<Dependency>) {
    for sequence in world.snapshot.sequences() {
        if let Some((table, column, kind)) = sequence.owner
            && let Some(table) = world.snapshot.table_by_id(table)
        {
            let how = if kind == OwnedBy::Serial { 'a' } else { 'i' };
            all.push((
                class(sequence.oid()),
                class(table.oid()),
                table.positions_of(&[column]).next(),
                how,
            ));
        }
    }
    for table in user_tables(world) {
        for (at, column) in table.columns.iter().enumerate() {
            let Some(text) = world.column_expression(table, column) else { continue };
            let own = ("pg_attrdef", default_oid(table, at));
            all.push((own, class(table.oid()), Some(at), 'a'));
            let called = text
                .split('\'')
                .filter_map(|part| world.snapshot.sequence_by_oid(part.parse().ok()?));
            all.extend(called.map(|sequence| (own, class(sequence.oid()), None, 'n')));
        }
    }
}

/// A view needs what it reads. If it groups by a table's key, it may select the other columns, and so
/// needs that key.
fn of_views(world: &CatalogState, all: &mut Vec<Dependency>) {
    for view in world.snapshot.views() {
        let own = ("pg_rewrite", rule_oid(view));
        all.push((own, class(view.oid()), None, 'i'));
        let sequences = sequences_of(&world.snapshot, view).into_iter();
        all.extend(sequences.map(|id| (own, class(relation_oid(id)), None, 'n')));
        for source in &view.sources {
            all.push((own, class(relation_oid(source.relation)), None, 'n'));
            if let Some(table) = world.snapshot.table_by_id(source.relation)
                && !table.primary_key.is_empty()
                && view.query.contains(" GROUP BY ")
                && table.key_columns().all(|column| view.uses(table.id, Some(column.id)))
            {
                all.push((own, constraint(table.primary_key_oid()), None, 'n'));
            }
        }
    }
}

/// A function needs the types that it takes and returns, and a view needs the functions that it calls.
fn of_functions(world: &CatalogState, all: &mut Vec<Dependency>) {
    let function = |id| ("pg_proc", relation_oid(id));
    for id in world.snapshot.functions().map(|it| it.routine.id) {
        let signature = world.snapshot.signature(id);
        let declared = signature.types().filter_map(DeclaredType::id);
        for other in declared.chain(world.snapshot.function_result(id).row_type) {
            let catalog =
                if world.snapshot.table_by_id(other).is_some() { "pg_class" } else { "pg_type" };
            all.push((function(id), (catalog, relation_oid(other)), None, 'n'));
        }
    }
    for view in world.snapshot.views() {
        let Ok(query) = world.snapshot.query(&view.query) else { continue };
        let called = functions_in(&world.snapshot, &view.search_path, &query).into_iter();
        all.extend(called.map(|id| (("pg_rewrite", rule_oid(view)), function(id), None, 'n')));
    }
}

/// A domain needs its base domain, and a composite type the enum types of its attributes.
fn of_types(world: &CatalogState, all: &mut Vec<Dependency>) {
    let needs = |own, other| (("pg_type", own), ("pg_type", other), None, 'n');
    for own in world.snapshot.types() {
        all.extend(world.snapshot.base_domain(own.id).map(|base| needs(own.oid(), base.oid())));
    }
    for own in world.snapshot.composite_types() {
        all.push((class(own.relation_oid()), ("pg_type", own.oid()), None, 'i'));
        let enums = own.attributes.iter().filter(|it| matches!(it.1, PgType::Enum(_)));
        all.extend(enums.map(|it| needs(own.oid(), it.1.oid())));
    }
}

pub(super) fn rows(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let mut all = Vec::new();
    for add in [of_keys, of_sequences, of_views, of_functions, of_types] {
        add(world, &mut all);
    }
    let relations = world
        .relations()
        .filter(|own| own.schema() == SYSTEM_SCHEMA && !matches!(own, Relation::PrimaryKey(_)));
    let functions = (state::FUNCTIONS..).zip(FUNCTIONS).map(|(oid, _)| ("pg_proc", oid));
    let members =
        relations.map(|own| class(own.oid())).chain(functions).chain([("pg_namespace", MERIDIAN)]);
    all.extend(members.map(|member| (member, ("pg_extension", MERIDIAN_EXTENSION), None, 'e')));
    let row = |(own, on, column, kind): Dependency| {
        definition.row([
            ("classid", catalog_oid(own.0).into()),
            ("objid", own.1.into()),
            ("refclassid", catalog_oid(on.0).into()),
            ("refobjid", on.1.into()),
            ("refobjsubid", column.map_or(0, |at| at + 1).into()),
            ("deptype", kind.into()),
        ])
    };
    all.into_iter().map(row).collect()
}
