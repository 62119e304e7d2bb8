//! The clients of a run, on a simulated cluster or a running server.

use std::collections::{BTreeMap, BTreeSet};
use std::pin::pin;
use std::sync::Arc;

use futures::future::{join_all, select};
use meridian_lab::Environment;
use meridian_lab::benchmarks::{
    Arrivals, Benchmark, Tally, Terminals, Window, drive, drive_at_rate, tpcc,
};
use meridian_lab::experiments::outcome::{Outcome, RunDetails};
use meridian_lab::experiments::{IsolationLevel, Settings};
use meridian_truetime::World;

use super::setup::node_factor;
use crate::clients::NodeTime;
use crate::clients::failover::{Failover, Route};
use crate::common::client_env;

pub(super) struct Load<'a> {
    settings: &'a Settings,
    benchmark: &'a dyn Benchmark,
    world: &'a World,
    pub window: Window,
    pub tally: Tally,
}

impl<'a> Load<'a> {
    /// The warm-up starts now.
    pub fn new(settings: &'a Settings, benchmark: &'a dyn Benchmark, world: &'a World) -> Self {
        let began = NodeTime(client_env(world, 0)).now();
        let from = began + settings.warm_up.0;
        let window = Window { from, until: from + settings.duration.0 };
        // Over a network, asking for the phases of each commit would lower the throughput.
        let tally = Tally::new(began, window, !settings.is_on_server());
        let tally = if settings.records { tally.with_records() } else { tally };
        Self { settings, benchmark, world, window, tally }
    }

    pub fn client_time(&self, label: u64) -> NodeTime {
        NodeTime(client_env(self.world, 1 + label))
    }

    /// Runs the clients. With `routes`, which gives those of a region with the nearest first, they fail over.
    pub async fn run(
        &self,
        terminals: &dyn Terminals,
        routes: Option<impl Fn(usize) -> Arc<[Route]>>,
    ) {
        let Some(routes) = routes else { return self.drive(terminals).await };
        let regions: BTreeSet<_> = self.benchmark.seats().iter().map(|it| it.region).collect();
        let routes: BTreeMap<_, _> = regions.into_iter().map(|it| (it, routes(it))).collect();
        let failover = Failover { terminals, routes };
        select(pin!(self.drive(&failover)), pin!(failover.check_health())).await;
    }

    /// An open loop, or a closed one for each seat.
    async fn drive(&self, terminals: &dyn Terminals) {
        let (benchmark, window, workload) = (self.benchmark, self.window, &self.settings.workload);
        if let Some(rate) = workload.rate {
            let sessions = workload.clients_per_region().saturating_mul(node_factor(self.settings));
            let arrivals = Arrivals {
                rate,
                max_sessions_per_region: sessions.try_into().unwrap_or(usize::MAX),
            };
            return drive_at_rate(
                benchmark,
                terminals,
                &self.client_time(0),
                arrivals,
                window,
                &self.tally,
            )
            .await;
        }
        let client = |(label, seat)| async move {
            drive(benchmark, terminals, &self.client_time(label), seat, window, &self.tally).await;
        };
        join_all((0..).zip(benchmark.seats()).map(client)).await;
    }

    /// What the clients have measured. An anomaly that their `level` forbids is a violation.
    pub fn results(
        &self,
        regions: &[String],
        level: Option<IsolationLevel>,
    ) -> (Outcome, RunDetails) {
        let (measured, workload) = (self.tally.measured(), &self.settings.workload);
        let notes = match workload.name.as_str() {
            "tpcc" => tpcc::findings(&measured, workload.has_waits()),
            _ => self.benchmark.notes(),
        };
        let kinds = self.benchmark.kinds().iter().map(ToString::to_string).collect();
        let (mut details, anomalies) =
            (RunDetails::of(&self.tally), self.benchmark.anomalies(self.window));
        (details.concurrency.level, details.concurrency.anomalies) = (level, anomalies);
        let violations =
            anomalies.zip(level).map(|(found, level)| found.violations(level.promise()));
        (
            Outcome {
                regions: regions.to_vec(),
                kinds,
                measured,
                violations,
                notes,
                ..Outcome::default()
            },
            details,
        )
    }
}
