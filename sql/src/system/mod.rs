//! The system tables: PostgreSQL's catalogs and the schema `meridian`.

pub(crate) mod meridian;
pub mod pg_catalog;
pub(crate) mod sequence;
