//! The rows of composite types. As in PostgreSQL, each has a relation that its attributes belong to.

use meridian_sql_catalog::CompositeType;
use meridian_sql_types::{PgType, Value};

use super::{Attribute, Row, fixed};
use crate::system::pg_catalog::definition::Definition;
use crate::system::pg_catalog::owners::{acl, owner};
use crate::system::pg_catalog::state::CatalogState;
use crate::system::pg_catalog::types;

fn namespace(world: &CatalogState, of: &CompositeType) -> Value {
    world.namespace_oid(world.snapshot.schema_name(of.schema)).into()
}

pub(super) fn types(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |own: CompositeType| {
        let mut row = fixed::type_row(definition, types::by_oid(PgType::Record.oid())?);
        let access = world.access(own.id);
        let fields = [
            ("oid", own.oid().into()),
            ("typname", (&own.name).into()),
            ("typnamespace", namespace(world, &own)),
            ("typowner", owner(&access)),
            ("typacl", acl(&access)),
            ("typtype", 'c'.into()),
            ("typcategory", 'C'.into()),
            ("typrelid", own.relation_oid().into()),
            ("typarray", 0.into()),
        ];
        definition.set(&mut row, fields);
        Some(row)
    };
    world.snapshot.composite_types().filter_map(row).collect()
}

pub(super) fn classes(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |own: CompositeType| {
        definition.row([
            ("oid", own.relation_oid().into()),
            ("relname", (&own.name).into()),
            ("relnamespace", namespace(world, &own)),
            ("reltype", own.oid().into()),
            ("relowner", owner(&world.access(own.id))),
            ("reltuples", Value::Int(-1)),
            ("relpersistence", 'p'.into()),
            ("relkind", 'c'.into()),
            ("relnatts", own.attributes.len().into()),
            ("relispopulated", true.into()),
            ("relreplident", 'n'.into()),
        ])
    };
    world.snapshot.composite_types().map(row).collect()
}

pub(super) fn attributes(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let mut rows = Vec::new();
    for own in world.snapshot.composite_types() {
        for (position, (name, pg_type)) in own.attributes.iter().enumerate() {
            rows.push(
                Attribute::plain(own.relation_oid(), name, *pg_type).row(definition, position),
            );
        }
    }
    rows
}
