//! Stops the nodes of a cluster in one process whose clocks are provably wrong. It is off unless it is asked
//! for, because breaking the bound is one of the experiments.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use meridian_replication::clock_monitor::{ClockMonitor, INTERVAL};
use meridian_storage::NodeId;
use meridian_truetime::{EnvironmentExt, GuardedClock, TrueTime};
use meridian_txn::Node;

use super::Cluster;

impl Cluster {
    /// From now on a node fails when its clock is provably outside its ε, and stays down until it is started.
    /// Nodes that are already running use a wrong clock until then; [`Cluster::start_guarded`] prevents that.
    pub fn check_clocks(&self) {
        if !self.checks_clocks.swap(true, Ordering::Relaxed) {
            for (_, node) in self.running() {
                self.watch_clock(&node, ClockMonitor::new(Arc::clone(node.clock()), true));
            }
        }
    }

    /// The monitor for a node that starts, if clocks are checked.
    pub(super) fn clock_monitor(&self, clock: Arc<dyn TrueTime>) -> Option<Arc<ClockMonitor>> {
        let guard = Arc::new(GuardedClock::simulated(clock, self.world.clone()));
        self.checks_clocks.load(Ordering::Relaxed).then(|| ClockMonitor::guarding(guard))
    }

    /// Compares a node's clock with the others for as long as it runs.
    pub(super) fn watch_clock(&self, node: &Arc<Node>, monitor: Arc<ClockMonitor>) {
        monitor.register(node.registry());
        let (cluster, own) = (Weak::clone(&self.itself), node.id());
        let (env, transport, watchdog) =
            (Arc::clone(node.env()), Arc::clone(node.transport()), node.watchdog().clone());
        let deadline = node.timing().deadline();
        node.env().spawn(async move {
            while let Some(numbers) = cluster.upgrade().map(|cluster| cluster.member_numbers()) {
                let peers: Vec<_> =
                    numbers.into_iter().map(NodeId::new).filter(|peer| *peer != own).collect();
                if let Some(problem) = monitor.compare(&*transport, &peers, deadline).await {
                    return watchdog.task_failed("the clock check", problem);
                }
                env.sleep(INTERVAL).await;
            }
        });
    }
}
