//! Creates a [`Node`], and starts the services and tasks that every engine needs.

use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_replication::admission::Admission;
use meridian_replication::net::{Registry, Transport};
use meridian_replication::{Host, Placement, TabletDescriptor, Timing};
use meridian_storage::{NodeId, Storage};
use meridian_truetime::{Env, TrueTime};

use super::active_transactions::ActiveTransactions;
use super::deduplication::Deduplicator;
use super::departures::Departures;
use super::engine::Engine;
use super::hints::RoutingHints;
use super::requests::Request;
use super::roster::{Policy, Roster};
use super::usage::UsageMeter;
use super::{Node, deadlock, reconcile, rpc, uncertainty};
use crate::api::ConcurrencyOptions;
use crate::tablets::map::TabletMap;
use crate::tablets::protected_timestamps::Readers;

/// The parts of a node that do not depend on its engine.
pub(crate) struct NodeParts {
    pub(crate) id: NodeId,
    pub(crate) roster: Roster,
    pub(crate) policy: Policy,
    pub(crate) concurrency: ConcurrencyOptions,
    pub(crate) env: Env,
    pub(crate) clock: Arc<dyn TrueTime>,
    pub(crate) storage: Storage,
    pub(crate) transport: Arc<dyn Transport>,
    pub(crate) registry: Registry,
    pub(crate) timing: Timing,
    pub(crate) host: Host,
    pub(crate) admission: Arc<Admission>,
    pub(crate) default_placement: Placement,
    pub(crate) chunk_bytes: usize,
    pub(crate) retention: Duration,
}

/// Puts a node together, and starts the services and tasks that every engine needs.
pub(crate) fn assemble(parts: NodeParts, system: TabletDescriptor, engine: Engine) -> Arc<Node> {
    let (first, deduplicator) = (parts.env.random(), Deduplicator::new(parts.env.random()));
    let node = Arc::new_cyclic(|this| Node {
        id: parts.id,
        roster: parts.roster,
        policy: parts.policy,
        concurrency: parts.concurrency,
        waits: Arc::default(),
        sessions: Arc::default(),
        table_queue: Arc::default(),
        departures: Departures::new(Arc::clone(&parts.env)),
        usage: UsageMeter::new(Arc::clone(&parts.env)),
        env: parts.env,
        clock: parts.clock,
        storage: parts.storage,
        transport: parts.transport,
        registry: parts.registry,
        timing: parts.timing,
        default_placement: parts.default_placement,
        chunk_bytes: parts.chunk_bytes,
        host: parts.host,
        admission: parts.admission,
        tablet_map: TabletMap::new(system),
        engine,
        hints: RoutingHints::default(),
        readers: Arc::new(Readers::new(parts.retention)),
        deduplicator,
        transactions: ActiveTransactions::new(parts.id, first),
        this: Weak::clone(this),
    });
    rpc::register::<Request>(&node);
    uncertainty::start(&node);
    let this = Arc::downgrade(&node);
    node.spawn_vital(
        "the admission of peers",
        Arc::clone(&node.admission).maintain(move || Some(this.upgrade()?.roster.peers())),
    );
    node.spawn_vital("the directory check", reconcile::run(Arc::downgrade(&node)));
    node.spawn_vital("the deadlock detector", deadlock::run(Arc::downgrade(&node)));
    node
}
