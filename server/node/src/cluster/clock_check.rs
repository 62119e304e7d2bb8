//! Stops the nodes of a cluster in one process whose clocks are provably wrong. It is off unless it is asked
//! for, because breaking the bound is one of the experiments.

use std::sync::atomic::Ordering;
use std::sync::{Arc, Weak};

use meridian_replication::clock_monitor::{ClockMonitor, INTERVAL};
use meridian_storage::NodeId;
use meridian_truetime::EnvironmentExt;
use meridian_txn::Node;

use super::Cluster;

impl Cluster {
    /// From now on a node fails when its clock is provably outside its ε, and stays down until it is started.
    pub fn check_clocks(&self) {
        if !self.checks_clocks.swap(true, Ordering::Relaxed) {
            self.running().iter().for_each(|(_, node)| self.watch_clock(node));
        }
    }

    /// Compares a node's clock with the others for as long as it runs, if clocks are checked.
    pub(super) fn watch_clock(&self, node: &Arc<Node>) {
        if !self.checks_clocks.load(Ordering::Relaxed) {
            return;
        }
        let monitor = ClockMonitor::new(Arc::clone(node.clock()), true);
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
