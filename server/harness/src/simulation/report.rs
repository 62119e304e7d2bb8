//! The report of a simulation.

use std::collections::BTreeMap;
use std::fmt::Write as _;
use std::time::Duration;

use meridian_txn::Protocol;
use serde::{Deserialize, Serialize};

use super::plan::{Clocks, Plan};

/// What came of one seed.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Report {
    /// The seed.
    pub seed: u64,
    /// The protocol's name.
    pub protocol: String,
    /// Tells whether two runs were the same: a hash of every message between the nodes, and when it
    /// was delivered.
    pub digest: String,
    /// The cluster, in a few words.
    pub cluster: String,
    /// The workloads.
    pub workloads: Vec<String>,
    /// How many operations have happened, as their clients know.
    pub ok: usize,
    /// How many have not.
    pub failed: usize,
    /// How many have an unknown outcome.
    pub unknown: usize,
    /// The planned faults, and how often each had an effect. A tablet that does not exist is not
    /// split.
    pub faults: BTreeMap<String, u64>,
    /// How many faults there were in the plan.
    pub planned: usize,
    /// How often marked points of the protocols were passed.
    pub reached: BTreeMap<String, u64>,
    /// The virtual time that went by.
    pub lasted: Duration,
    /// The time on the processor.
    pub cpu: Duration,
    /// What must not be, in words.
    pub violations: Vec<String>,
    /// Whether a task has panicked, the run has come to no end, or the whole process is gone.
    pub broken: bool,
}

impl Report {
    /// Whether something is wrong with Meridian: no clock excuses what is broken.
    #[must_use]
    pub fn has_failed(&self, clocks: Clocks) -> bool {
        self.broken || clocks == Clocks::Inside && !self.violations.is_empty()
    }

    /// Of a simulation that is about to begin.
    pub(super) fn of(plan: &Plan) -> Self {
        let faults = plan.faults.iter().map(|(_, fault)| (fault.name().to_owned(), 0)).collect();
        let (nodes, topology, epsilon) = (plan.nodes, plan.topology.name(), plan.epsilon);
        let mut cluster = format!("{nodes} nodes in {topology}, ±{epsilon:?}");
        if plan.protocol == Protocol::Calvin && plan.partitions > 1 {
            let _ = write!(cluster, ", {} partitions", plan.partitions);
        }
        let _ = write!(cluster, ", {}", plan.concurrency.lock_policy.name());
        if !plan.mixed.is_empty() {
            let _ = write!(cluster, ", sessions with {} protocols", plan.mixed.len());
        }
        if let Some(level) = plan.level {
            let _ = write!(cluster, ", {}", level.sql());
        }
        Self {
            seed: plan.seed,
            protocol: plan.protocol.name().to_owned(),
            cluster,
            workloads: plan.loads.iter().map(|load| load.workload.to_owned()).collect(),
            faults,
            planned: plan.faults.len() + usize::from(plan.incident.is_some()),
            ..Self::default()
        }
    }

    /// One line.
    #[must_use]
    pub fn summary(&self) -> String {
        let Self { seed, protocol, cluster, ok, failed, unknown, digest, planned, .. } = self;
        let workloads = self.workloads.join(", ");
        let (lasted, cpu) = (self.lasted.as_secs_f64(), self.cpu.as_secs_f64());
        format!(
            "seed {seed}, {protocol}: {cluster}; {workloads}: {ok} ok, {failed} failed, {unknown} \
             unknown; {planned} faults; {lasted:.1} virtual s, {cpu:.2} s of CPU; digest {digest}"
        )
    }
}

/// The time that this process has spent on processors; nothing where the system doesn't say.
#[must_use]
pub(super) fn cpu_time() -> Duration {
    let stat = std::fs::read_to_string("/proc/self/stat").unwrap_or_default();
    // After the name in parentheses; user and system time are the 14th and 15th of all, in
    // hundredths of a second.
    let after = stat.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks: u64 = after.skip(11).take(2).filter_map(|ticks| ticks.parse::<u64>().ok()).sum();
    Duration::from_millis(ticks * 10)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn clocks_that_lie_excuse_violations_but_nothing_that_breaks() {
        let violated = Report { violations: vec!["a lost row".to_owned()], ..Report::default() };
        let broken = Report { broken: true, ..Report::default() };
        let failed =
            |report: &Report| [Clocks::Inside, Clocks::Beyond].map(|c| report.has_failed(c));
        assert_eq!(failed(&Report::default()), [false, false]);
        assert_eq!(failed(&violated), [true, false]);
        assert_eq!(failed(&broken), [true, true]);
    }
}
