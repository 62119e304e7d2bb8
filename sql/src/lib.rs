//! SQL over tablets: catalog, types, planning through DataFusion, sessions.

// Proving that a future is `Send` descends through the whole node and DataFusion's plans.
#![recursion_limit = "256"]

pub mod catalog;
mod checksum;
mod cluster;
pub mod cluster_view;
mod codec;
mod copy;
mod ddl;
mod dml;
mod engine;
pub mod error;
mod explain;
#[cfg(test)]
mod fake;
pub mod fragment;
mod functions;
mod indexing;
mod memory;
mod meridian_schema;
mod partial;
pub mod pg_catalog;
mod plan;
mod procedures;
pub mod row;
mod row_ids;
mod scan;
mod sequences;
mod session;
pub mod tablets;
#[cfg(test)]
mod tests;
pub mod types;

pub use copy::CopyWriter;
pub use datafusion::arrow;
pub use datafusion::common::ScalarValue;
pub use engine::Engine;
pub use error::{SqlError, SqlState};
pub use pg_catalog::Backend;
pub use plan::limits::STACK;
pub use plan::parse::Statement;
pub use session::{
    ColumnDescription, Notice, Outcome, Prepared, SERVER_VERSION, Series, Session,
    SessionParameters, TransactionStatus,
};
pub use types::PgType;
