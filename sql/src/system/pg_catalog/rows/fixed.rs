//! Catalogs whose rows don't depend on what tables there are.

use meridian_sql_catalog::PropertyKey;
use meridian_sql_types::Value;

use super::{Row, catalog_oid};
use crate::exec::cursors::Cursor;
use crate::system::pg_catalog::definition::Definition;
use crate::system::pg_catalog::owners::{acl, owner};
use crate::system::pg_catalog::state::{self, BTREE, COLLATION, CatalogState, HEAP, OWNER, UTF8};
use crate::system::pg_catalog::types::{self, TypeInfo};

/// The object ids of the default collation and of `C`.
const DEFAULT_COLLATION: u32 = 100;
const C_COLLATION: u32 = 950;
/// The tablespace of everything.
const TABLESPACE: u32 = 1663;

pub(super) fn namespaces(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |(oid, name): &(u32, String)| {
        definition.row([
            ("oid", (*oid).into()),
            ("nspname", name.into()),
            ("nspowner", owner(&world.schema_access(name))),
            ("nspacl", acl(&world.schema_access(name))),
        ])
    };
    world.namespaces().iter().map(row).collect()
}

pub(super) fn databases(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |(id, oid, name): (u64, u32, &str)| {
        let access = world.snapshot.access(&PropertyKey::database_access(id));
        definition.row([
            ("oid", oid.into()),
            ("datname", name.to_owned().into()),
            ("datdba", owner(&access)),
            ("datacl", acl(&access)),
            ("encoding", UTF8.into()),
            ("datlocprovider", 'c'.into()),
            ("datallowconn", true.into()),
            ("datconnlimit", (-1).into()),
            ("dattablespace", TABLESPACE.into()),
            ("datcollate", COLLATION.into()),
            ("datctype", COLLATION.into()),
        ])
    };
    world.databases().into_iter().map(row).collect()
}

pub(super) fn tablespaces(_: &CatalogState, definition: &Definition) -> Vec<Row> {
    vec![definition.row([
        ("oid", TABLESPACE.into()),
        ("spcname", "pg_default".into()),
        ("spcowner", OWNER.into()),
    ])]
}

pub(super) fn access_methods(_: &CatalogState, definition: &Definition) -> Vec<Row> {
    let methods = [(HEAP, "heap", 't'), (BTREE, "btree", 'i')];
    let row = |(oid, name, kind): (u32, &'static str, char)| {
        definition.row([("oid", oid.into()), ("amname", name.into()), ("amtype", kind.into())])
    };
    methods.map(row).into()
}

pub(super) fn collations(_: &CatalogState, definition: &Definition) -> Vec<Row> {
    let collations = [(DEFAULT_COLLATION, "default", 'd'), (C_COLLATION, "C", 'c')];
    let row = |(oid, name, provider): (u32, &'static str, char)| {
        let locale = (provider == 'c').then_some("C");
        definition.row([
            ("oid", oid.into()),
            ("collname", name.into()),
            ("collnamespace", state::PG_CATALOG.into()),
            ("collowner", OWNER.into()),
            ("collprovider", provider.into()),
            ("collisdeterministic", true.into()),
            ("collencoding", (-1).into()),
            ("collcollate", locale.into()),
            ("collctype", locale.into()),
        ])
    };
    collations.map(row).into()
}

pub(super) fn descriptions(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let comments = world.comments().into_iter().filter(|(catalog, ..)| *catalog != "pg_database");
    let row = |(catalog, oid, column, comment): (&str, u32, usize, &str)| {
        definition.row([
            ("objoid", oid.into()),
            ("classoid", catalog_oid(catalog).into()),
            ("objsubid", column.into()),
            ("description", comment.to_owned().into()),
        ])
    };
    comments.map(row).collect()
}

/// Comments on what all databases share.
pub(super) fn shared_descriptions(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let comments = world.comments().into_iter().filter(|(catalog, ..)| *catalog == "pg_database");
    let row = |(catalog, oid, _, comment): (&str, u32, usize, &str)| {
        definition.row([
            ("objoid", oid.into()),
            ("classoid", catalog_oid(catalog).into()),
            ("description", comment.to_owned().into()),
        ])
    };
    comments.map(row).collect()
}

/// The default operator class of a type's B-trees, numbered after the type.
pub(super) fn operator_class_oid(info: &TypeInfo) -> u32 {
    10_000 + info.oid
}

pub(super) fn operator_classes(_: &CatalogState, definition: &Definition) -> Vec<Row> {
    let ordered = types::all().filter(|info| info.kind == "b" && info.category != "A");
    let row = |info: &TypeInfo| {
        definition.row([
            ("oid", operator_class_oid(info).into()),
            ("opcmethod", BTREE.into()),
            ("opcname", format!("{}_ops", info.name).into()),
            ("opcnamespace", state::PG_CATALOG.into()),
            ("opcowner", OWNER.into()),
            ("opcintype", info.oid.into()),
            ("opcdefault", true.into()),
        ])
    };
    ordered.map(row).collect()
}

/// The row of a built-in type in `pg_type`.
pub(super) fn type_row(definition: &Definition, info: &TypeInfo) -> Row {
    let [input, output, receive, send, modifier_in, modifier_out] =
        info.functions.map(|(_, oid)| Value::from(oid));
    definition.row([
        ("oid", info.oid.into()),
        ("typname", info.name.into()),
        ("typnamespace", state::PG_CATALOG.into()),
        ("typowner", OWNER.into()),
        ("typlen", info.length.into()),
        ("typbyval", info.by_value.into()),
        ("typtype", info.kind.into()),
        ("typcategory", info.category.into()),
        ("typispreferred", info.preferred.into()),
        ("typisdefined", true.into()),
        ("typdelim", ','.into()),
        ("typelem", info.element.into()),
        ("typarray", info.array.into()),
        ("typinput", input),
        ("typoutput", output),
        ("typreceive", receive),
        ("typsend", send),
        ("typmodin", modifier_in),
        ("typmodout", modifier_out),
        ("typalign", info.align.into()),
        ("typstorage", info.storage.into()),
        ("typtypmod", (-1).into()),
        ("typcollation", info.collation.into()),
    ])
}

pub(super) fn cursors(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let cursors = world.session.cursors.all();
    let row = |(name, cursor): (&String, &Cursor)| {
        definition.row([
            ("name", name.into()),
            ("statement", cursor.statement.to_string().into()),
            ("is_holdable", cursor.hold.into()),
            ("is_binary", cursor.binary.into()),
            ("is_scrollable", cursor.scroll.into()),
            (
                "creation_time",
                i64::try_from(cursor.created.as_micros()).ok().map(Value::Int).into(),
            ),
        ])
    };
    cursors.iter().map(row).collect()
}

pub(super) fn settings(world: &CatalogState, definition: &Definition) -> Vec<Row> {
    let row = |(name, value): (&String, &String)| {
        definition.row([
            ("name", name.into()),
            ("setting", value.into()),
            ("category", "Meridian".into()),
            ("short_desc", "".into()),
            ("context", "user".into()),
            ("vartype", "string".into()),
            ("source", "default".into()),
            ("boot_val", value.into()),
            ("reset_val", value.into()),
            ("pending_restart", false.into()),
        ])
    };
    world.session.settings.iter().map(row).collect()
}
