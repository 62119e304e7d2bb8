//! The web console, and the endpoints `/metrics`, `/health` and `/ready`.
//!
//! ```text
//!   nodes ── events ──▶ Collector ──▶ /metrics, /api/load
//!   nodes ◀── SELECT on meridian.* ── /api/cluster, /api/tablets, /api/locks
//!   nodes ◀── meridian.set_clock(...) and others ── POST /api/control     (demo only)
//! ```
//!
//! The page in `web/` is embedded in the binary and polls the routes under `/api`. The console has
//! no privileges of its own: on a secure cluster it reads the views as the user who has logged in.

mod assets;
mod collector;
mod demo;
mod error;
mod gauges;
mod guard;
mod listener;
mod load;
mod login;
mod passwords;
mod routes;
mod state;
mod views;

pub use collector::Collector;
pub use listener::HttpListener;

use std::sync::Arc;

use meridian_server_node::cluster::Cluster;
use meridian_server_node::monitoring::LocalNodes;
use meridian_server_node::pg::Security;
use meridian_truetime::{Env, EnvironmentExt, World};
use tokio::sync::{Mutex, watch};

use self::demo::Demo;
use self::guard::Guard;
use self::state::{Admitted, Shared};

/// The label of the console's environment, which differs from every node's.
const LABEL: u64 = u64::MAX - 16;

/// A console that is ready to start.
#[derive(Debug)]
pub struct Console {
    world: World,
    collector: Arc<Collector>,
    nodes: Arc<dyn LocalNodes>,
    security: Option<Security>,
    demo: Option<Arc<Cluster>>,
}

impl Console {
    /// The read-only console of one node of a real cluster. With `security`, it requires TLS and the
    /// password of a role.
    #[must_use]
    pub fn of_node(
        world: &World,
        collector: Arc<Collector>,
        nodes: Arc<dyn LocalNodes>,
        security: Option<Security>,
    ) -> Self {
        Self { world: world.clone(), collector, nodes, security, demo: None }
    }

    /// The console of a demo, with its controls.
    #[must_use]
    pub fn of_demo(cluster: Arc<Cluster>, collector: Arc<Collector>) -> Self {
        let (world, nodes) = (cluster.world().clone(), Arc::clone(&cluster));
        Self { world, collector, nodes, security: None, demo: Some(cluster) }
    }

    /// Serves until the process ends, and returns the page's URL. Once `stopping` is true, `/ready`
    /// fails and the demo's workload ends.
    #[must_use]
    pub fn start(self, listener: HttpListener, stopping: watch::Receiver<bool>) -> String {
        let Self { world, collector, nodes, security, demo } = self;
        let env: Env = world.node(LABEL);
        let tls = security.as_ref().map(|security| listener::tls_for_http(&security.tls));
        let guard = Guard::new(tls.is_some(), listener.host_names());
        let url = listener.url(guard.scheme());
        let demo = demo.map(|cluster| Demo::new(cluster, Arc::clone(&env), stopping.clone()));
        let administrator = security.map(|security| security.administrator);
        let shared = Shared {
            env: Arc::clone(&env),
            collector,
            nodes,
            administrator,
            stopping,
            passwords: passwords::Passwords::default(),
            admitted: Admitted::default(),
            readiness: Mutex::default(),
        };
        env.spawn(Arc::clone(&shared.collector).sample(
            world,
            Arc::clone(&shared.nodes),
            Arc::clone(&env),
        ));
        env.spawn(listener.serve(routes::router(shared, demo, guard), tls, Arc::clone(&env)));
        url
    }
}
