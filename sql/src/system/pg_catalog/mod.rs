//! The system catalogs that psql and drivers query: `pg_catalog` and `information_schema`.
//!
//! - **Relations** are built from one [`CatalogSnapshot`] when they are scanned. Their columns are those
//!   of PostgreSQL 15 (`data/`), so a client finds any column that it asks for; the rows describe
//!   Meridian. A table has two object ids, which never change: its own, and the next one for its
//!   primary key's index and constraint.
//! - **Functions** such as `format_type` and `pg_get_indexdef` are bound to the same snapshot and session.
//!
//! `rewrite::catalog_queries` translates the syntax that these queries use.
//!
//! `testdata/` holds the queries that psql 15 sends for its backslash commands, which the tests
//! plan and run. psql chooses its queries by `server_version`, so that must stay 15.

pub(crate) mod definition;
mod functions;
pub(crate) mod information_schema;
mod listing;
mod owners;
mod provider;
pub(crate) mod rows;
#[cfg(test)]
mod sample;
#[cfg(test)]
mod session_tests;
pub(crate) mod state;
mod statements;
#[cfg(test)]
mod tests;
mod triggers;
mod types;
mod user_types;
mod viewdef;

pub(crate) use rows::prepared::{NamedStatement, NamedStatements};
pub use state::{Backend, SessionInfo, SessionNumbers, SystemView};

use std::sync::Arc;

use datafusion::catalog::SchemaProvider;
use datafusion::logical_expr::ScalarUDF;
use meridian_sql_catalog::{Authority, CatalogChanges, CatalogSnapshot};

use self::state::CatalogState;
use crate::activity::Observer;
use crate::statement_statistics::StatementStatistics;
use crate::tablets::Tablets;

/// The catalogs as one session sees them with one snapshot. Cheap to make and to clone.
#[derive(Clone, Debug)]
pub struct PgCatalog {
    world: Arc<CatalogState>,
}

impl PgCatalog {
    /// The catalogs of these tables and views, for this session.
    #[must_use]
    pub fn new(
        snapshot: Arc<CatalogSnapshot>,
        views: Arc<[SystemView]>,
        session: Arc<SessionInfo>,
    ) -> Self {
        Self { world: Arc::new(CatalogState::new(snapshot, session, views)) }
    }

    /// The same with the cluster that knows where tables are placed, the session's temporary schema, and its role.
    pub(crate) fn in_cluster(
        mut self,
        tablets: &Arc<dyn Tablets>,
        temporary_schema: Option<String>,
        authority: Option<Arc<Authority>>,
    ) -> Self {
        if let Some(world) = Arc::get_mut(&mut self.world) {
            (world.tablets, world.temporary_schema) = (Some(Arc::clone(tablets)), temporary_schema);
            world.authority = authority;
        }
        self
    }

    /// The same, for a snapshot that includes these uncommitted changes.
    pub(crate) fn with_changes(mut self, changes: &CatalogChanges) -> Self {
        if let Some(world) = Arc::get_mut(&mut self.world) {
            world.changes = Arc::new(changes.clone());
        }
        self
    }

    /// The same with the session's prepared statements, and the node's statistics.
    pub(crate) fn with_statements(
        mut self,
        statements: &NamedStatements,
        statistics: &StatementStatistics,
    ) -> Self {
        if let Some(world) = Arc::get_mut(&mut self.world) {
            (world.statements, world.statistics) = (statements.clone(), statistics.clone());
        }
        self
    }

    /// The same with the sessions and locks of the cluster.
    pub(crate) fn with_observer(mut self, observer: &Arc<Observer>) -> Self {
        if let Some(world) = Arc::get_mut(&mut self.world) {
            world.observer = Some(Arc::clone(observer));
        }
        self
    }

    /// The schemas to register, with their names: `pg_catalog` and `information_schema`.
    #[must_use]
    pub fn schemas(&self) -> [(&'static str, Arc<dyn SchemaProvider>); 2] {
        ["pg_catalog", "information_schema"].map(|name| {
            let provider = provider::Schema::new(name, Arc::clone(&self.world));
            (name, Arc::new(provider) as Arc<dyn SchemaProvider>)
        })
    }

    /// The functions to register, by names without a schema. Some take the place of DataFusion's
    /// (`version`), so register them after those.
    #[must_use]
    pub fn functions(&self) -> Vec<ScalarUDF> {
        functions::all(&self.world)
    }
}
