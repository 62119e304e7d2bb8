//! What all sessions of a node share: tablets, the catalog cache, plans and DataFusion's state.

use std::collections::BTreeMap;
use std::fmt::{self};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use datafusion::catalog::{SchemaProvider, TableProvider};
use datafusion::execution::disk_manager::{DiskManagerBuilder, DiskManagerMode};
use datafusion::execution::memory_pool::GreedyMemoryPool;
use datafusion::execution::runtime_env::{RuntimeEnv, RuntimeEnvBuilder};
use datafusion::execution::session_state::{SessionState, SessionStateBuilder};
use datafusion::execution::{FunctionRegistry, SessionStateDefaults, TaskContext};
use datafusion::logical_expr::planner::ExprPlanner;
use datafusion::prelude::SessionConfig;
use futures::FutureExt;
use meridian_sql_catalog::{CatalogSnapshot, ViewInfo};
use meridian_sql_functions::arithmetic::{checked, float, numeric};
use meridian_sql_functions::{aggregates, clock, random};
use meridian_sql_types::value::NODE_MEMORY;
use meridian_sql_types::{SessionFormat, SqlError};
use meridian_truetime::Env;
use meridian_txn::{CommitProtocol, Isolation};
use {meridian_sql_catalog as catalog, meridian_sql_functions as functions};

use super::analyze::literals::{PgExprPlanner, PgTypePlanner};
use super::analyze::{comparison, operator_functions};
use super::cache::Cache;
use super::normalize::functional_dependencies;
use super::scope::Relations;
use super::{analyze, optimizer};
use crate::activity::Registry;
use crate::cluster_view::ClusterView;
use crate::error_mapping::sql_error;
use crate::exec::scan::ranges::MAX_RANGES;
use crate::exec::scan::{TabletTable, Ways};
use crate::statement_statistics::StatementStatistics;
use crate::system::{meridian, sequence};
use crate::tablets::Tablets;
use crate::tablets::catalog_cache::CatalogCache;
use crate::tablets::row_ids::RowIds;
use crate::tablets::sequences::Sequences;
use crate::tablets::write_counts::WriteCounts;

/// What all sessions of a node share.
pub(crate) struct Resources {
    pub(crate) tablets: Arc<dyn Tablets>,
    pub(crate) catalog: Arc<CatalogCache>,
    pub(crate) cluster: Arc<dyn ClusterView>,
    pub(crate) runtime: Arc<RuntimeEnv>,
    pub(crate) cache: Cache,
    pub(crate) counts: Mutex<PlanningCounts>,
    /// DataFusion's state, before a session's settings and functions.
    pub(crate) base: SessionState,
    /// How transactions commit, where a session says nothing.
    pub(crate) protocol: CommitProtocol,
    /// For tables without a primary key.
    pub(crate) row_ids: Arc<RowIds>,
    pub(crate) sequences: Arc<Sequences>,
    pub(crate) write_counts: WriteCounts,
    pub(crate) statistics: StatementStatistics,
    pub(crate) connections: Arc<Registry>,
    /// The functions that a fragment may call.
    pub(crate) functions: Arc<TaskContext>,
}

/// How much planning a node has done since it started.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct PlanningCounts {
    /// Statements that were bound.
    pub bindings: u64,
    /// Plans and single expressions that were optimized.
    pub optimizations: u64,
    /// Runs of DataFusion's physical planner.
    pub physical_plans: u64,
    /// Row expressions that need a batch of one row for one of their operators.
    pub batch_expressions: u64,
    /// Copies of DataFusion's state that were made for sessions.
    pub session_states: u64,
}

impl fmt::Debug for Resources {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Resources").field("tablets", &self.tablets).finish_non_exhaustive()
    }
}

impl Resources {
    /// Whether transactions can run below SERIALIZABLE, which needs row locks.
    pub(crate) fn has_weak_isolation(&self) -> bool {
        let isolation = self.tablets.node().map(|node| node.concurrency().isolation);
        isolation == Some(Isolation::Postgres) && self.protocol.has_leaders()
    }

    pub(crate) fn new(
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
        let mut base = base_state(Arc::clone(&runtime), tablets.env());
        // The tablets keep the node's functions.
        let clock = Arc::downgrade(&tablets);
        let clock = move || clock.upgrade().map_or(0, |it| it.now().middle().as_micros());
        for function in functions::extensions::volatile_functions(Some(tablets.env()), clock) {
            base.register_udf(Arc::new(function)).map_err(|e| sql_error(&e))?;
        }
        let functions = base.task_ctx();
        let catalog = Arc::new(CatalogCache::new(Arc::clone(&tablets), !protocol.has_leaders()));

        let row_ids = Arc::new(RowIds::new(tablets.env().random()));
        Ok(Arc::new(Self {
            tablets,
            catalog,
            cluster,
            runtime,
            cache: Cache::default(),
            counts: Mutex::default(),
            base,
            protocol,
            row_ids,
            sequences: Arc::default(),
            write_counts: WriteCounts::default(),
            statistics: StatementStatistics::default(),
            connections: Arc::default(),
            functions,
        }))
    }

    pub(crate) fn counts(&self) -> MutexGuard<'_, PlanningCounts> {
        self.counts.lock().unwrap_or_else(PoisonError::into_inner)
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
            sequences: Arc::clone(&self.sequences),
            providers: Mutex::default(),
        })
    }
}

struct AllRelations {
    snapshot: Arc<CatalogSnapshot>,
    tablets: Arc<dyn Tablets>,
    cluster: Arc<dyn ClusterView>,
    functions: Arc<TaskContext>,
    sequences: Arc<Sequences>,
    postgres: [(&'static str, Arc<dyn SchemaProvider>); 2],
    /// The stored tables that were asked for, by id.
    providers: Mutex<BTreeMap<u64, Arc<TabletTable>>>,
}

impl Relations for AllRelations {
    fn table(&self, schema: &str, name: &str) -> Option<Arc<dyn TableProvider>> {
        if let Some(table) = self.snapshot.table(schema, name) {
            let mut providers = self.providers.lock().unwrap_or_else(PoisonError::into_inner);
            let provider = providers.entry(table.id).or_insert_with(|| {
                let ways = Ways {
                    indexes: self
                        .snapshot
                        .indexes_of(table.id)
                        .filter(|index| self.snapshot.computed(index.id).is_none())
                        .cloned()
                        .collect(),
                    computed: Arc::default(),
                    counted: self.snapshot.counted().get(&table.id).cloned(),
                    functions: Arc::clone(&self.functions),
                };
                Arc::new(TabletTable::new(Arc::clone(table), ways, Arc::clone(&self.tablets)))
            });
            return Some(Arc::clone(provider) as _);
        }
        if let Some(sequence) = self.snapshot.sequence(schema, name) {
            let sequence = (sequence, self.snapshot.sequence_generation(sequence.id));
            return Some(sequence::relation(sequence, &self.sequences, &self.tablets));
        }
        if schema == catalog::SYSTEM_SCHEMA {
            return meridian::table(name, &self.snapshot, &self.cluster);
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
            || schema == catalog::SYSTEM_SCHEMA
            || self.postgres.iter().any(|(postgres, _)| *postgres == schema)
    }
}

/// DataFusion's state with PostgreSQL's types, functions and rules; sessions copy it.
pub(crate) fn base_state(runtime: Arc<RuntimeEnv>, env: &Env) -> SessionState {
    let config = SessionConfig::new()
        .with_target_partitions(1)
        .with_information_schema(false)
        .with_create_default_catalog_and_schema(false)
        .with_batch_size(2_048)
        .with_round_robin_repartition(false)
        .set_bool("datafusion.sql_parser.parse_float_as_decimal", true)
        .set_bool("datafusion.sql_parser.map_string_types_to_utf8view", false)
        // The ORDER BY of a subquery decides the order in which aggregates and LIMIT see its rows.
        .set_bool("datafusion.sql_parser.enable_subquery_sort_elimination", false)
        // What a join has met is told to its other side as values, not as bounds, if it is no more than
        // what becomes ranges of keys.
        .set_usize("datafusion.optimizer.hash_join_inlist_pushdown_max_distinct_values", MAX_RANGES)
        .set_usize("datafusion.optimizer.hash_join_inlist_pushdown_max_size", 16 << 20)
        // Of the others, scans make nothing.
        .set_bool("datafusion.optimizer.enable_topk_dynamic_filter_pushdown", false)
        .set_bool("datafusion.optimizer.enable_aggregate_dynamic_filter_pushdown", false)
        // Left joins in place of subqueries make NULL what the logical plan knows to be none.
        .set_bool("datafusion.execution.skip_physical_aggregate_schema_check", true)
        .set_str("datafusion.execution.time_zone", "UTC");
    let mut functions = SessionStateDefaults::default_scalar_functions();
    functions.extend(clock::functions());
    functions.extend(random::functions(Some(env)));
    functions.push(analyze::cast::function());
    functions.push(functional_dependencies::function());
    functions.extend(functions::all());
    functions.extend(checked::functions());
    functions.extend(comparison::functions());
    functions.extend(float::functions());
    functions.extend(numeric::functions());
    let mut aggregates = SessionStateDefaults::default_aggregate_functions();
    aggregates.extend(aggregates::functions());
    SessionStateBuilder::new()
        .with_config(config)
        .with_optimizer_rules(optimizer::logical_rules())
        .with_runtime_env(runtime)
        .with_default_features()
        .with_type_planner(Arc::new(PgTypePlanner::default()))
        .with_scalar_functions(functions)
        .with_aggregate_functions(aggregates)
        .with_physical_optimizer_rules(optimizer::physical_rules())
        .build()
}

/// The planners of expressions for a session's settings.
pub(crate) fn expr_planners(format: &SessionFormat) -> Arc<[Arc<dyn ExprPlanner>]> {
    let mut planners: Vec<Arc<dyn ExprPlanner>> =
        vec![operator_functions::planner(), Arc::new(PgExprPlanner { format: format.clone() })];
    planners.extend(SessionStateDefaults::default_expr_planners());
    planners.into()
}
