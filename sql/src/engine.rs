//! What the sessions of one node share.

use std::fmt;
use std::sync::{Arc, Mutex};

use datafusion::catalog::{SchemaProvider, TableProvider};
use datafusion::execution::TaskContext;
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::session_state::SessionState;
use futures::FutureExt;
use meridian_truetime::EnvironmentExt;
use meridian_txn::{CommitProtocol, Node};

use crate::catalog::{Catalog, CatalogSnapshot, ViewInfo};
use crate::cluster::{ClusterTablets, FragmentService, Repeating, SERVICE};
use crate::cluster_view::ClusterView;
use crate::ddl;
use crate::error::SqlError;
use crate::memory::NODE_MEMORY;
use crate::meridian_schema;
use crate::plan::cache::PlanCache;
use crate::plan::errors::sql_error;
use crate::plan::planner::{Relations, base_state};
use crate::procedures::Programs;
use crate::row_ids::RowIds;
use crate::scan::{TabletTable, Ways};
use crate::sequences::Sequences;
use crate::session::{self, ForwardService, Session, SessionParameters};
use crate::tablets::Tablets;

/// The SQL engine of one node.
pub struct Engine {
    pub(crate) tablets: Arc<dyn Tablets>,
    pub(crate) catalog: Catalog,
    pub(crate) cluster: Arc<dyn ClusterView>,
    pub(crate) runtime: Arc<RuntimeEnv>,
    pub(crate) plans: PlanCache,
    /// DataFusion's state, before a session's settings and functions.
    pub(crate) base: SessionState,
    /// How transactions commit, where a session says nothing.
    pub(crate) protocol: CommitProtocol,
    /// For tables without a primary key.
    pub(crate) row_ids: Arc<RowIds>,
    pub(crate) sequences: Arc<Sequences>,
    /// Those that are run anew where transactions are sequenced.
    pub(crate) programs: Mutex<Programs>,
    /// The functions that a fragment may call.
    functions: Arc<TaskContext>,
}

impl fmt::Debug for Engine {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Engine").field("tablets", &self.tablets).finish_non_exhaustive()
    }
}

impl Engine {
    /// An engine over a node of a cluster; also serves the fragments of other nodes' queries, and
    /// the writes that they forward.
    ///
    /// # Errors
    /// When DataFusion can't be set up.
    pub fn new(
        node: Arc<Node>,
        cluster: Arc<dyn ClusterView>,
        protocol: CommitProtocol,
    ) -> Result<Arc<Self>, SqlError> {
        let tablets = Arc::new(ClusterTablets::new(Arc::clone(&node)));
        let engine = Self::over(tablets, cluster, protocol)?;
        let service = FragmentService::new(Arc::downgrade(&node), Arc::clone(&engine.functions));
        node.registry().register(SERVICE, Arc::new(service));
        let service = ForwardService::new(Arc::downgrade(&node), Arc::downgrade(&engine));
        node.registry().register(session::FORWARD, Arc::new(service));
        let procedures = Repeating { node: Arc::downgrade(&node), engine: Arc::downgrade(&engine) };
        node.set_procedures(Arc::new(procedures));
        let builds = ddl::builds::look_after(Arc::downgrade(&engine), Arc::downgrade(&node));
        node.env().spawn(builds);
        Ok(engine)
    }

    /// An engine over anything that serves tablets.
    pub(crate) fn over(
        tablets: Arc<dyn Tablets>,
        cluster: Arc<dyn ClusterView>,
        protocol: CommitProtocol,
    ) -> Result<Arc<Self>, SqlError> {
        let disk = DiskManagerBuilder::default().with_mode(DiskManagerMode::Disabled);
        let runtime = RuntimeEnvBuilder::new()
            .with_memory_pool(Arc::new(GreedyMemoryPool::new(NODE_MEMORY)))
            .with_disk_manager_builder(disk)
            .build_arc()
            .map_err(|e| sql_error(&e))?;
        let base = base_state(Arc::clone(&runtime), tablets.env());
        let functions = base.task_ctx();
        let catalog = Catalog::new(Arc::clone(&tablets));
        let plans = PlanCache::default();
        let row_ids = Arc::new(RowIds::new(tablets.env().random()));
        Ok(Arc::new(Self {
            tablets,
            catalog,
            cluster,
            runtime,
            plans,
            base,
            protocol,
            row_ids,
            sequences: Arc::default(),
            programs: Mutex::default(),
            functions,
        }))
    }

    /// A session of one client.
    ///
    /// # Errors
    /// `22023` for an option with a value that its setting doesn't take.
    pub fn session(self: &Arc<Self>, parameters: SessionParameters) -> Result<Session, SqlError> {
        Session::new(Arc::clone(self), parameters)
    }

    /// The tables of a snapshot, of the schema `meridian` and of PostgreSQL's own schemas.
    pub(crate) fn relations(
        &self,
        snapshot: Arc<CatalogSnapshot>,
        postgres: [(&'static str, Arc<dyn SchemaProvider>); 2],
    ) -> Arc<dyn Relations> {
        Arc::new(AllRelations {
            snapshot,
            tablets: Arc::clone(&self.tablets),
            cluster: Arc::clone(&self.cluster),
            functions: Arc::clone(&self.functions),
            postgres,
        })
    }
}

struct AllRelations {
    snapshot: Arc<CatalogSnapshot>,
    tablets: Arc<dyn Tablets>,
    cluster: Arc<dyn ClusterView>,
    functions: Arc<TaskContext>,
    postgres: [(&'static str, Arc<dyn SchemaProvider>); 2],
}

impl Relations for AllRelations {
    fn table(&self, schema: &str, name: &str) -> Option<Arc<dyn TableProvider>> {
        if let Some(table) = self.snapshot.table(schema, name) {
            let tablets = Arc::clone(&self.tablets);
            let ways = Ways {
                indexes: self.snapshot.indexes_of(table.id).cloned().collect(),
                counted: self.snapshot.counted().get(&table.id).cloned(),
                functions: Arc::clone(&self.functions),
            };
            let table = TabletTable::new(Arc::clone(table), ways, tablets);
            return Some(Arc::new(table));
        }
        if schema == meridian_schema::SCHEMA {
            return meridian_schema::table(name, &self.snapshot, &self.cluster);
        }
        let (_, provider) = self.postgres.iter().find(|(postgres, _)| *postgres == schema)?;
        // The catalogs' tables are built in memory: their futures are ready.
        provider.table(name).now_or_never()?.ok()?
    }

    fn view(&self, schema: &str, name: &str) -> Option<Arc<ViewInfo>> {
        self.snapshot.view(schema, name).cloned()
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.snapshot.schema(schema).is_some()
            || schema == meridian_schema::SCHEMA
            || self.postgres.iter().any(|(postgres, _)| *postgres == schema)
    }
}
