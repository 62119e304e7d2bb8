//! The definitions of the system tables. They are code, because the catalog is read through them.

use std::sync::Arc;

use meridian_sql_types::PgType;

use crate::model::table::{ColumnInfo, TableInfo};

/// The schema of the system's own tables.
pub const SYSTEM_SCHEMA: &str = "meridian";
/// `(schema, name)` of each table, index and sequence; a row here is what makes a name taken.
pub(crate) const NAMES: u64 = 20;

/// One row per table or index.
pub const TABLES: u64 = 21;
/// One row per column of those.
pub(crate) const COLUMNS: u64 = 22;

/// One row per CHECK constraint.
pub(crate) const CHECKS: u64 = 23;
/// One row per index, with what tables haven't got.
pub(crate) const INDEXES: u64 = 24;

/// One row per FOREIGN KEY constraint.
pub(crate) const FOREIGN_KEYS: u64 = 25;
/// One row per sequence.
pub(crate) const SEQUENCES: u64 = 26;

/// One row per schema that isn't there from the start.
pub(crate) const SCHEMAS: u64 = 27;
/// One row per procedure.
pub(crate) const PROCEDURES: u64 = 28;

/// One row per property of an object in a database.
pub(crate) const PROPERTIES: u64 = 29;
/// One row per property that all databases share.
pub(crate) const SHARED_PROPERTIES: u64 = 32;

/// One row per view.
pub(crate) const VIEWS: u64 = 30;
/// One row per comment.
pub(crate) const COMMENTS: u64 = 31;

/// One row per table that ANALYZE has counted.
pub const STATISTICS: u64 = 33;
/// How far each sequence has come. It lies behind all that describes relations, because it changes all the time.
pub(crate) const SEQUENCE_VALUES: u64 = 40;

/// One row per index that is being filled.
pub(crate) const BUILDS: u64 = 41;

/// The prefix of the catalog rows of created databases ([`super::database`]). It is no table.
pub(crate) const DATABASES: u64 = 42;
/// One row per session that holds a lease.
pub(crate) const SESSIONS: u64 = 43;
/// One row per advisory lock that is held.
pub(crate) const ADVISORY_LOCKS: u64 = 44;

/// All system tables.
#[must_use]
pub fn tables() -> Vec<Arc<TableInfo>> {
    vec![
        names(),
        system_tables(),
        columns(),
        checks(),
        indexes(),
        foreign_keys(),
        sequences(),
        schemas(),
        procedures(),
        views(),
        comments(),
        statistics(),
        sequence_values(),
        builds(),
        properties(PROPERTIES, "catalog_properties"),
        properties(SHARED_PROPERTIES, "catalog_shared_properties"),
        sessions(),
        advisory_locks(),
    ]
}

fn names() -> Arc<TableInfo> {
    table(
        NAMES,
        "catalog_names",
        &[
            ("schema_name", PgType::Text, false),
            ("name", PgType::Text, false),
            ("table_id", PgType::Int8, false),
        ],
        2,
    )
}

fn system_tables() -> Arc<TableInfo> {
    table(
        TABLES,
        "catalog_tables",
        &[
            ("table_id", PgType::Int8, false),
            ("schema_name", PgType::Text, false),
            ("name", PgType::Text, false),
            ("version", PgType::Int8, false),
            ("root_id", PgType::Int8, false),
            ("parent_id", PgType::Int8, true),
            ("on_delete", PgType::Text, true),
        ],
        1,
    )
}

fn columns() -> Arc<TableInfo> {
    table(
        COLUMNS,
        "catalog_columns",
        &[
            ("table_id", PgType::Int8, false),
            ("ordinal", PgType::Int4, false),
            ("column_id", PgType::Int4, false),
            ("name", PgType::Text, false),
            ("type", PgType::Text, false),
            ("nullable", PgType::Bool, false),
            ("default_expression", PgType::Text, true),
            ("key_position", PgType::Int4, true),
        ],
        2,
    )
}

fn checks() -> Arc<TableInfo> {
    table(
        CHECKS,
        "catalog_checks",
        &[
            ("table_id", PgType::Int8, false),
            ("name", PgType::Text, false),
            ("expression", PgType::Text, false),
        ],
        2,
    )
}

fn indexes() -> Arc<TableInfo> {
    table(
        INDEXES,
        "catalog_indexes",
        &[
            ("index_id", PgType::Int8, false),
            ("table_id", PgType::Int8, false),
            ("is_unique", PgType::Bool, false),
            ("is_constraint", PgType::Bool, false),
            ("is_ready", PgType::Bool, false),
            ("indexed", PgType::Int4, false),
            ("included", PgType::Int4, false),
            ("descending", PgType::Int8, false),
        ],
        1,
    )
}

fn foreign_keys() -> Arc<TableInfo> {
    table(
        FOREIGN_KEYS,
        "catalog_foreign_keys",
        &[
            ("table_id", PgType::Int8, false),
            ("name", PgType::Text, false),
            ("columns", PgType::Text, false),
            ("parent_id", PgType::Int8, false),
            ("parent_columns", PgType::Text, false),
            ("on_delete", PgType::Text, false),
            ("on_update", PgType::Text, false),
        ],
        2,
    )
}

fn sequences() -> Arc<TableInfo> {
    table(
        SEQUENCES,
        "catalog_sequences",
        &[
            ("sequence_id", PgType::Int8, false),
            ("schema_name", PgType::Text, false),
            ("name", PgType::Text, false),
            ("type", PgType::Text, false),
            ("start_value", PgType::Int8, false),
            ("increment", PgType::Int8, false),
            ("min_value", PgType::Int8, false),
            ("max_value", PgType::Int8, false),
            ("cache_size", PgType::Int8, false),
            ("cycles", PgType::Bool, false),
            ("owner_id", PgType::Int8, true),
            ("owner_column", PgType::Int4, true),
            ("owned_by", PgType::Text, true),
        ],
        1,
    )
}

fn schemas() -> Arc<TableInfo> {
    table(
        SCHEMAS,
        "catalog_schemas",
        &[("schema_name", PgType::Text, false), ("schema_id", PgType::Int8, true)],
        1,
    )
}

fn procedures() -> Arc<TableInfo> {
    table(
        PROCEDURES,
        "catalog_procedures",
        &[
            ("name", PgType::Text, false),
            ("procedure_id", PgType::Int8, false),
            ("arguments", PgType::Jsonb, false),
            ("body", PgType::Text, false),
        ],
        1,
    )
}

fn views() -> Arc<TableInfo> {
    table(
        VIEWS,
        "catalog_views",
        &[
            ("view_id", PgType::Int8, false),
            ("schema_name", PgType::Text, false),
            ("name", PgType::Text, false),
            ("query", PgType::Text, false),
            ("sources", PgType::Jsonb, false),
            ("search_path", PgType::Jsonb, false),
            ("time_zone", PgType::Text, false),
            ("check_option", PgType::Text, true),
        ],
        1,
    )
}

fn comments() -> Arc<TableInfo> {
    table(
        COMMENTS,
        "catalog_comments",
        &[
            ("relation_id", PgType::Int8, false),
            ("part", PgType::Text, false),
            ("comment", PgType::Text, false),
        ],
        2,
    )
}

fn statistics() -> Arc<TableInfo> {
    table(
        STATISTICS,
        "catalog_statistics",
        &[
            ("table_id", PgType::Int8, false),
            ("row_count", PgType::Int8, false),
            ("distinct_values", PgType::Text, false),
        ],
        1,
    )
}

fn sequence_values() -> Arc<TableInfo> {
    table(
        SEQUENCE_VALUES,
        "catalog_sequence_values",
        &[
            ("sequence_id", PgType::Int8, false),
            ("last_value", PgType::Int8, false),
            ("is_called", PgType::Bool, false),
        ],
        1,
    )
}

fn builds() -> Arc<TableInfo> {
    table(
        BUILDS,
        "catalog_builds",
        &[("index_id", PgType::Int8, false), ("claimed_until", PgType::Timestamptz, false)],
        1,
    )
}

fn properties(id: u64, name: &str) -> Arc<TableInfo> {
    let columns = [
        ("object_id", PgType::Int8, false),
        ("part", PgType::Text, false),
        ("kind", PgType::Text, false),
        ("value", PgType::Jsonb, false),
    ];
    table(id, name, &columns, 3)
}

fn sessions() -> Arc<TableInfo> {
    let columns =
        [("session_id", PgType::Int8, false), ("leased_until", PgType::Timestamptz, false)];
    table(SESSIONS, "catalog_sessions", &columns, 1)
}

fn advisory_locks() -> Arc<TableInfo> {
    let columns = [
        ("database_id", PgType::Int8, false),
        ("key", PgType::Text, false),
        ("holders", PgType::Jsonb, false),
    ];
    table(ADVISORY_LOCKS, "catalog_advisory_locks", &columns, 2)
}

fn table(id: u64, name: &str, columns: &[(&str, PgType, bool)], key: usize) -> Arc<TableInfo> {
    let columns = columns
        .iter()
        .zip(1..)
        .map(|(&(name, pg_type, nullable), id)| ColumnInfo {
            id,
            name: name.to_owned(),
            pg_type,
            nullable,
            default: None,
        })
        .collect();
    Arc::new(TableInfo {
        id,
        schema: SYSTEM_SCHEMA.to_owned(),
        name: name.to_owned(),
        version: 1,
        root: id,
        interleaved: None,
        columns,
        primary_key: (0..key).collect(),
        checks: Vec::new(),
        foreign_keys: Vec::new(),
        index: None,
    })
}
