//! Assembles the SQL engine of a node, and registers its services.

mod login;
mod reexecution;

pub use login::Administrator;

use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use meridian_sql_types::SqlError;
use meridian_truetime::EnvironmentExt;
use meridian_txn::{CommitProtocol, Node};

use self::reexecution::Reexecutor;
use crate::activity::service::{ACTIVITY, ActivityService};
use crate::activity::{Registration, Signal};
use crate::cluster_view::ClusterView;
use crate::context::SessionParameters;
use crate::plan::Resources;
use crate::plan::resources::PlanningCounts;
use crate::session::{ForwardService, Session};
use crate::tablets::Tablets;
use crate::tablets::catalog_cache::CatalogCache;
use crate::tablets::cluster::{ClusterTablets, FragmentService, SERVICE};
use crate::tablets::sequence_service::{SEQUENCE_BLOCKS, SequenceService};
use crate::{ddl, session};

/// The SQL engine of one node.
#[derive(Debug)]
pub struct Engine {
    pub(crate) resources: Arc<Resources>,
    /// See [`Engine::keep_administrator_password`].
    keeps_password: AtomicBool,
}

impl Engine {
    /// An engine over a node of a cluster. It also serves other nodes: it runs the fragments of
    /// their queries and the writes that they forward, and re-executes sequenced procedures.
    ///
    /// # Errors
    /// When DataFusion cannot be set up.
    pub fn new(
        node: Arc<Node>,
        cluster: Arc<dyn ClusterView>,
        protocol: CommitProtocol,
    ) -> Result<Arc<Self>, SqlError> {
        let tablets = Arc::new(ClusterTablets::new(Arc::clone(&node)));
        let engine = Self::over(tablets, cluster, protocol)?;
        let (weak, resources) = (Arc::downgrade(&node), Arc::downgrade(&engine.resources));
        let fragments = FragmentService::new(weak.clone(), Arc::clone(&engine.resources.functions));
        node.registry().register(SERVICE, Arc::new(fragments));
        let forwarded = ForwardService::new(weak.clone(), resources.clone());
        node.registry().register(session::FORWARD, Arc::new(forwarded));
        let registry = Arc::clone(&engine.resources.connections);
        let activity = ActivityService { node: weak.clone(), registry };
        node.registry().register(ACTIVITY, Arc::new(activity));
        let sequences = SequenceService(Arc::clone(&engine.resources.sequences));
        node.registry().register(SEQUENCE_BLOCKS, Arc::new(sequences));
        node.set_procedures(Arc::new(Reexecutor::new(weak.clone(), resources.clone())));
        node.env().spawn(CatalogCache::maintain(
            Arc::downgrade(&engine.resources.catalog),
            Arc::clone(node.env()),
        ));
        node.env().spawn(ddl::auto_analyze::run(resources.clone(), Arc::clone(node.env())));
        node.env().spawn(ddl::backfill_recovery::resume_abandoned(resources, weak));
        Ok(engine)
    }

    /// An engine over any implementation of [`Tablets`].
    pub(crate) fn over(
        tablets: Arc<dyn Tablets>,
        cluster: Arc<dyn ClusterView>,
        protocol: CommitProtocol,
    ) -> Result<Arc<Self>, SqlError> {
        Ok(Arc::new(Self {
            resources: Resources::new(tablets, cluster, protocol)?,
            keeps_password: AtomicBool::default(),
        }))
    }

    /// How much planning this node has done.
    #[must_use]
    pub fn planning_counts(&self) -> PlanningCounts {
        *self.resources.counts()
    }

    /// Reserves a process id for a connection from `address`. Its session must be opened with that id,
    /// and then be given the result with [`Session::attach`]. `on_signal` must not block.
    ///
    /// # Errors
    /// `53300` if the node has no free process id.
    pub fn register_connection(
        &self,
        address: SocketAddr,
        on_signal: impl Fn(Signal) + Send + Sync + 'static,
    ) -> Result<Registration, SqlError> {
        let node = self.resources.tablets.node();
        let node = node.ok_or_else(|| SqlError::internal("the engine has no node"))?;
        self.resources.connections.register((node.id(), node.env()), address, Box::new(on_signal))
    }

    /// A session of one client.
    ///
    /// # Errors
    /// `22023` for an option with an invalid value.
    pub fn session(self: &Arc<Self>, parameters: SessionParameters) -> Result<Session, SqlError> {
        Session::open(Arc::clone(&self.resources), parameters)
    }
}
