//! The catalog: the schema model, and the rows that store it.
//!
//! The catalog is stored in system tables (`store::bootstrap`) in the system tablet, like any other
//! rows, so SQL can read it. This crate only encodes and decodes those rows. Each gateway caches a
//! [`CatalogSnapshot`]. A transaction records its lookups in a [`ReadSet`], which is valid under a
//! newer snapshot unless their [`Difference`] affects it.

pub mod admin_functions;
mod changes;
pub mod codec;
pub mod index_entries;
pub mod key_text;
pub mod lookup;
mod model;
pub mod store;
pub mod updatable;

pub use changes::CatalogChanges;
pub use meridian_sql_parser::statement::trigger::TriggerEvent;
pub use model::access::{
    Access, BOOTSTRAP_ROLE, DATABASE_OWNER, DEFAULT_DATABASE, DatabaseInfo, EVERYONE, Grant,
    Securable,
};
pub use model::authority::{Authority, denied};
pub use model::comment::Subject;
pub use model::composite::CompositeType;
pub use model::declarations::{DeclaredType, Signature};
pub use model::difference::{Difference, Validity};
pub use model::extension::ExtensionInfo;
pub use model::guards::Guards;
pub use model::procedure::{Argument, FunctionInfo, FunctionResult, ProcedureInfo};
pub use model::property::{CLUSTER, ComputedIndex, Layout, Property, PropertyKey};
pub use model::read_set::{Lookups, ReadSet};
pub use model::role::RoleInfo;
pub use model::schema::{PUBLIC, PUBLIC_ID, TEMPORARY, temporary_owner, temporary_schema};
pub use model::sequence::{OwnedBy, SequenceInfo};
pub use model::snapshot::CatalogSnapshot;
pub use model::statistics::Statistics;
pub use model::table::{
    CheckInfo, ColumnInfo, ForeignKey, IndexInfo, Interleaved, MAX_CHECKS, OnDelete,
    ReferentialAction, TableInfo, check_oid, relation_oid,
};
pub use model::trigger::{TriggerInfo, Triggers};
pub use model::user_type::{Domain, TypeInfo, TypeValues};
pub use model::verifier::Verifier;
pub use model::view::{CheckOption, SourceColumn, ViewInfo, ViewSource};
pub use store::backfill_claim::{
    build_row, claimed as claimed_build, row_key as build_key, rows as build_rows,
};
pub use store::bootstrap::SYSTEM_SCHEMA;
pub use store::comment::{comment_row, row_key as comment_row_key};
pub use store::schema::{row_key as schema_row_key, schema_row, stored as stored_schema};
pub use store::sequence::{Position, position, position_key, position_row, rows as sequence_rows};
pub use store::statistics::{row_key as statistics_row_key, statistics_row};
pub use store::view::{row_key as view_row_key, rows as view_rows};
