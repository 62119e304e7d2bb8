//! The imperfections of a run: skewed clocks, a poor network, and injected faults.

use std::sync::Arc;
use std::time::Duration;

use meridian_lab::experiments::{Fault, FaultKind, Settings};
use meridian_storage::NodeId;
use meridian_truetime::{ClockSettings, EnvironmentExt};

use super::setup::clock;
use super::testbed::{Testbed, TestbedError};
use crate::clients::failover::Route;

impl Testbed<'_> {
    /// Gives every link the run's jitter, loss and bandwidth.
    pub(super) fn impair_network(&self) {
        let (network, Settings { jitter, loss, bandwidth, .. }) =
            (self.cluster.network(), self.settings);
        network.retransmit_calls();
        network.set_bandwidth(bandwidth.map(|bandwidth| bandwidth.bytes));
        for link in network.links() {
            network.update_link(link.from, link.to, |link| {
                // In real time, a setup file may have impaired the link already.
                (link.jitter, link.loss) = (link.jitter.max(jitter.0), link.loss.max(*loss));
            });
        }
    }

    /// Sets the clocks of the first two regions apart.
    pub(super) fn skew(&self) -> Result<(), TestbedError> {
        let skew = self.settings.skew.0;
        if skew.is_zero() {
            return Ok(());
        }
        let half = i64::try_from(skew.as_nanos() / 2).unwrap_or(i64::MAX);
        let faulty = skew > 2 * self.settings.epsilon.0;
        for node in self.cluster.numbers() {
            let region = self.region_of(NodeId::new(node));
            let offset_nanos = match self.topology.region(region)? {
                0 => half,
                1 => -half,
                _ => continue,
            };
            if let Some(own) = self.cluster.clock(node) {
                own.set(ClockSettings { offset_nanos, faulty, ..clock(self.settings) })?;
            }
        }
        Ok(())
    }

    /// The routes of a region's clients, for faults that count from now. A partition cuts them too.
    pub(super) fn routes(&self, own: usize) -> Arc<[Route]> {
        let now = self.env.moment();
        let mut regions: Vec<_> = (0..self.topology.regions().len()).collect();
        regions.sort_by_key(|it| (*it != own, self.topology.round_trip(own, *it)));
        let route = |region: usize| {
            if region == own {
                return Route::new(&self.env, own, Duration::ZERO, Vec::new());
            }
            let cuts = self.settings.faults.iter().filter(|it| {
                it.what == FaultKind::Partition
                    && self
                        .topology
                        .region(&it.region)
                        .is_ok_and(|cut| [own, region].contains(&cut))
            });
            let cuts = cuts.map(|it| now.plus(it.at.0)..now.plus(it.at.0 + it.lasts.0)).collect();
            Route::new(&self.env, region, self.topology.round_trip(own, region), cuts)
        };
        regions.into_iter().map(route).collect()
    }

    /// Injects a fault into a region, and ends it.
    pub(super) async fn inject(&self, fault: &Fault) {
        self.env.sleep(fault.at.0).await;
        let numbers = self.cluster.numbers().into_iter();
        let region = self.topology.region(&fault.region).ok();
        let region = region.map_or("", |region| &self.topology.regions()[region]);
        let (here, others): (Vec<u64>, Vec<u64>) =
            numbers.partition(|node| self.region_of(NodeId::new(*node)) == region);
        let cut = |cut: bool| {
            for (a, b) in here.iter().flat_map(|a| others.iter().map(move |b| (*a, *b))) {
                for (from, to) in [(a, b), (b, a)] {
                    let (from, to) = (NodeId::new(from), NodeId::new(to));
                    self.cluster.network().update_link(from, to, |link| link.cut = cut);
                }
            }
        };
        for node in &here {
            match fault.what {
                FaultKind::Crash => drop(self.cluster.crash_node(*node, self.env.random()).await),
                FaultKind::Stop => drop(self.cluster.stop_node(*node).await),
                FaultKind::Pause => drop(self.cluster.pause_node(*node, Some(fault.lasts.0))),
                FaultKind::NoMasters => self.set_poll(*node, Duration::from_hours(24)),
                FaultKind::Partition => {}
            }
        }
        if fault.what == FaultKind::Partition {
            cut(true);
        }
        self.env.sleep(fault.lasts.0).await;
        for node in &here {
            match fault.what {
                FaultKind::Crash | FaultKind::Stop => drop(self.cluster.start_node(*node).await),
                FaultKind::NoMasters => self.set_poll(*node, clock(self.settings).poll),
                FaultKind::Pause | FaultKind::Partition => {}
            }
        }
        if fault.what == FaultKind::Partition {
            cut(false);
        }
    }

    fn set_poll(&self, node: u64, poll: Duration) {
        let settings = ClockSettings { poll, ..clock(self.settings) };
        // Only the interval changes, so the settings stay valid.
        let _ = self.cluster.clock(node).map(|clock| clock.set(settings));
    }
}
