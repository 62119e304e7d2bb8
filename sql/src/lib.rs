//! The SQL engine. A statement is parsed (`meridian-sql-parser`), rewritten, planned with
//! DataFusion, and executed over tablets. [`Engine`] is the entry point, and [`Session`] runs a
//! client's statements.
//!
//! ARCHITECTURE.md lists the modules in the order of their layers.

// Proving that a future is `Send` descends through the whole node and DataFusion's plans.
#![recursion_limit = "256"]

mod activity;
mod admin;
mod bind;
pub mod cluster_view;
mod compat;
mod compute_task;
mod context;
mod copy;
mod ddl;
mod engine;
mod error_mapping;
mod exec;
mod explain;
mod expr;
mod expression_text;
mod extension_names;
mod outcome;
mod plan;
mod plpgsql;
mod prepared;
mod query;
mod reply;
mod rewrite;
mod row_plan;
mod sequence_references;
mod session;
mod statement_statistics;
mod system;
pub mod tablets;
#[cfg(test)]
mod tests;
mod tree;
mod write;

pub use activity::{Registration, Signal};
#[doc(hidden)]
pub use compat::*;
pub use context::settings::SERVER_VERSION;
pub use context::transaction::Series;
pub use context::{PortalSnapshot, RetryCounter, SessionParameters};
pub use copy::writer::CopyWriter;
pub use datafusion::arrow;
pub use datafusion::common::ScalarValue;
pub use engine::{Administrator, Engine};
pub use meridian_sql_catalog as catalog;
pub use meridian_sql_parser::Statement;
pub use meridian_sql_parser::limits::STACK;
pub use meridian_sql_types as types;
pub use meridian_sql_types::{ColumnDescription, Notice, PgType, SqlError, SqlState, error, row};
pub use outcome::{Outcome, TransactionStatus};
pub use plan::resources::PlanningCounts;
pub use prepared::Prepared;
pub use session::Session;
pub use system::pg_catalog::state::Backend;
