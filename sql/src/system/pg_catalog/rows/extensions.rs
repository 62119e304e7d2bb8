//! The rows of `pg_extension` and `pg_available_extensions`.

use meridian_sql_catalog::{SYSTEM_SCHEMA, relation_oid};
use meridian_sql_functions::extensions::AVAILABLE;

use super::Row;
use crate::system::pg_catalog::definition::Definition;
use crate::system::pg_catalog::owners::owner;
use crate::system::pg_catalog::state::{CatalogState, OWNER, PG_CATALOG};

/// The object id of the extension that the schema `meridian` belongs to.
pub(super) const MERIDIAN_EXTENSION: u32 = 16_381;

/// The object id, name, version and comment of the extensions that every database has.
const BUILT_IN: [(u32, &str, &str, &str); 2] = [
    (13_559, "plpgsql", "1.0", "PL/pgSQL procedural language"),
    (
        MERIDIAN_EXTENSION,
        SYSTEM_SCHEMA,
        env!("CARGO_PKG_VERSION"),
        "the cluster's views and functions",
    ),
];

pub(super) fn installed(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let built_in = BUILT_IN.map(|(oid, name, version, _)| {
        definition.row([
            ("oid", oid.into()),
            ("extname", name.into()),
            ("extowner", OWNER.into()),
            ("extnamespace", PG_CATALOG.into()),
            ("extversion", version.into()),
        ])
    });
    let created = world.snapshot.extensions().map(|own| {
        let version = AVAILABLE.iter().find(|it| it.name == own.name).map(|it| it.version);
        definition.row([
            ("oid", relation_oid(own.id).into()),
            ("extname", (&own.name).into()),
            ("extowner", owner(&world.access(own.id))),
            ("extnamespace", world.namespace_oid(world.snapshot.schema_name(own.schema)).into()),
            ("extversion", version.into()),
        ])
    });
    built_in.into_iter().chain(created).collect()
}

pub(super) fn available(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let built_in = BUILT_IN.map(|(_, name, version, comment)| (name, version, comment, true));
    let others = AVAILABLE
        .map(|it| (it.name, it.version, it.comment, world.snapshot.extension(it.name).is_some()));
    let row = |(name, version, comment, is_installed): (
        &'static str,
        &'static str,
        &'static str,
        bool,
    )| {
        definition.row([
            ("name", name.into()),
            ("default_version", version.into()),
            ("installed_version", is_installed.then_some(version).into()),
            ("comment", comment.into()),
        ])
    };
    built_in.into_iter().chain(others).map(row).collect()
}
