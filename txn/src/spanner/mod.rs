//! The Spanner engine: two-phase locking and two-phase commit over tablets that are Raft groups
//! (Corbett et al., *Spanner*, OSDI 2012).
//!
//! A transaction reads under [`locks`], and buffers its writes at the gateway. It commits with one
//! entry of a tablet's log, or by two-phase [`commit`]. The leader takes the commit timestamp from
//! its [`timestamps`] allocator, and makes the writes visible when the [`timestamp_policy`] allows:
//! that is where commit wait happens.
//!
//! A leader serves reads within its leader lease without asking other nodes. Followers serve reads
//! up to their [`safe_time`]. [`tablet::commands`] coordinates splits and merges with running
//! transactions.

mod autosplit;
mod catalog;
mod command;
pub(crate) mod commit;
mod engine;
mod garbage_collection;
mod layout;
mod leader;
mod leased_reads;
pub(crate) mod locks;
mod optimistic;
mod ownership;
mod reconcile;
mod reconfiguration;
mod recovery;
mod relocation;
mod relock;
mod replicas;
mod requests;
mod safe_time;
mod service;
mod tablet;
mod timestamp_policy;
pub(crate) mod timestamps;

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_storage::{DataSnapshot, TabletId};
use meridian_truetime::EnvironmentExt;
use tokio::sync::mpsc;

use self::catalog::holder::LeaseHolder;
use self::commit::one_entry::recent_links::RecentLinks;
use self::engine::{TabletCommit, TabletMaintenance, TabletReads, TwoPhaseLocking};
use self::layout::TabletLayout;
use self::reconfiguration::Reconfigurations;
use self::relocation::TabletRelocation;
use self::replicas::Replicas;
use self::safe_time::publisher::{self, ClosedService, SafeTime};
use self::tablet::{Tablet, stored_tablets};
use self::timestamp_policy::policies::Policies;
use crate::api::Result;
use crate::gateway::engine::Engine;
use crate::gateway::startup::{self, NodeParts};
use crate::gateway::{Node, rpc, sizes};
use crate::tablets::autosplit::SplitOptions;
use crate::tablets::map::system_tablet;
use crate::tablets::membership::EngineSettings;

/// The state of the engine on one node.
pub(crate) struct Spanner {
    replicas: Replicas,
    safe_time: SafeTime,
    catalog: Arc<LeaseHolder>,
    recent_links: std::sync::Mutex<RecentLinks>,
    reconfigurations: Reconfigurations,
    timestamps: Arc<Policies>,
}

impl Node {
    /// The Spanner engine's state. Panics on a node that runs another engine, but such a node never
    /// starts the tasks and services that call this method.
    fn spanner(&self) -> &Spanner {
        self.engine.state.downcast_ref().expect("the node has the Spanner engine")
    }

    fn open_tablets(&self) -> Arc<BTreeMap<TabletId, Tablet>> {
        self.spanner().replicas.all()
    }

    /// This node's replica of a tablet.
    fn tablet(&self, tablet: TabletId) -> Result<Tablet> {
        self.spanner().replicas.get(tablet)
    }
}

/// Whether a node's data has replicas of this engine.
pub(crate) fn has_data(view: &DataSnapshot) -> Result<bool> {
    Ok(!stored_tablets(view)?.is_empty())
}

/// Starts a node. In a new cluster, the first `voters` members store the system tablet.
pub(crate) async fn start(
    parts: NodeParts,
    voters: usize,
    splits: SplitOptions,
) -> Result<Arc<Node>> {
    let first = parts.roster.configured().iter().take(voters).map(|member| member.id).collect();
    let system = parts.roster.membership().system.clone().unwrap_or_else(|| system_tablet(first));
    parts.roster.complete(|membership| membership.system = Some(system.clone()));
    let (retention, protocol) = (parts.retention, parts.concurrency.protocol.unwrap_or_default());
    let (events, occurred) = mpsc::unbounded_channel();
    let state = Spanner {
        replicas: Replicas::new(events),
        safe_time: SafeTime::default(),
        recent_links: std::sync::Mutex::default(),
        catalog: Arc::new(LeaseHolder::new(parts.id, parts.clock.now().latest)),
        reconfigurations: Reconfigurations::default(),
        timestamps: Arc::new(Policies::new(protocol.fixed_timestamps(), &parts.env, &parts.clock)),
    };
    let engine = Engine {
        reads: Box::new(TabletReads(Arc::clone(&state.timestamps))),
        concurrency: Box::new(TwoPhaseLocking),
        optimistic: Some(Box::new(optimistic::gateway::Optimistic(Arc::clone(&parts.clock)))),
        commits: Box::new(TabletCommit),
        catalog: Arc::clone(&state.catalog) as Arc<_>,
        layout: Box::new(TabletLayout),
        maintenance: Box::new(TabletMaintenance),
        relocation: Box::new(TabletRelocation(EngineSettings::of(protocol))),
        state: Box::new(state),
    };
    let node = startup::assemble(parts, system.clone(), engine);
    let weak = || Arc::downgrade(&node);
    rpc::register::<requests::Request>(&node);
    node.registry().register(publisher::SERVICE, Arc::new(ClosedService(weak())));
    node.spanner().replicas.open_stored(&node).await?;
    if system.voters.contains(&node.id()) {
        node.spanner().replicas.open(&node, &system).await?;
    }
    node.spawn_vital("the tablet event handler", reconfiguration::follow_events(weak(), occurred));
    node.spawn_vital("the transaction resolver", recovery::resolve_transactions(weak()));
    node.spawn_vital("the transaction keep-alive", recovery::send_heartbeats(weak()));
    node.spawn_vital("the closed timestamp publisher", publisher::run(weak()));
    // These tasks scan whole tablets, so they run on the threads for long computations.
    let (env, watchdog) = (node.env(), node.watchdog());
    env.compute(watchdog.vital("garbage collection", garbage_collection::run(weak(), retention)));
    env.compute(watchdog.vital("automatic splitting", autosplit::run(weak(), splits)));
    env.compute(sizes::run(weak()));
    Ok(node)
}

/// Runs each golden script of a module with a new runner.
#[cfg(test)]
fn run_scripts<R: goldenscript::Runner>(module: &str, runner: impl Fn() -> R) {
    let folder = std::fs::read_dir(format!("src/spanner/{module}/scripts")).expect("a folder");
    let paths: Vec<_> = folder.map(|script| script.expect("readable").path()).collect();
    assert!(!paths.is_empty());
    for path in paths {
        goldenscript::run(&mut runner(), &path)
            .unwrap_or_else(|error| panic!("{}: {error}", path.display()));
    }
}
