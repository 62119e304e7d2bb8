//! The results of one run.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};

use super::{IsolationLevel, LockPolicy, Preset, Settings};
use crate::benchmarks::anomalies::AnomalyCounts;
use crate::benchmarks::{Downtime, Measured, Retries, StatementTotals, Tally};

/// The results of one run.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct Outcome {
    /// The regions' names.
    pub regions: Vec<String>,
    /// What the transactions are called.
    pub kinds: Vec<String>,
    /// What the clients measured.
    pub measured: Measured,
    /// The least that a transaction can take for a client in that region, by its place, where that is known.
    pub floors: BTreeMap<usize, Duration>,
    /// What a transaction has cost on average beside time, such as messages between nodes.
    pub costs: BTreeMap<String, f64>,
    /// The violations that the checkers found; `None` if the run was not checked.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub violations: Option<Vec<String>>,
    /// Tells whether two runs were the same: a hash of every message between the nodes, and when it was delivered.
    pub digest: String,
    /// Warnings from the benchmark, such as TPC-C's compliance findings.
    #[serde(default)]
    pub notes: Vec<String>,
}

/// What was read back from the cluster of a run, before its clients started.
#[derive(Clone, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct ClusterState {
    /// A line for each group of tablets or sequencers with the same replicas.
    pub placement: Vec<String>,
    /// A line for each group of regions with the same clocks.
    pub clocks: Vec<String>,
    /// Of a running server: its version, its isolation level, and the round trip to each node.
    pub server: Vec<String>,
}

/// The results of a run that extend its [`Outcome`], whose released fields cannot grow.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RunDetails {
    /// The protocol of a simulated cluster.
    pub preset: Option<Preset>,
    /// The cluster that was measured.
    pub cluster: ClusterState,
    /// The statements of the scripts.
    pub statements: Vec<StatementTotals>,
    /// The outages of each region that has clients.
    pub downtime: Vec<Downtime>,
    /// How transactions were isolated, and what came of it.
    #[serde(default)]
    pub concurrency: Concurrency,
}

/// The isolation of a run, with its retries and anomalies.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct Concurrency {
    /// The sessions' default level, if it is known.
    pub level: Option<IsolationLevel>,
    /// The lock policy; `None` under Calvin and on a running server.
    pub policy: Option<LockPolicy>,
    /// The indexes of a transaction type and a region, and their retries.
    pub retries: Vec<(usize, usize, Retries)>,
    /// The anomalies of the measured transactions, if the workload counts them.
    pub anomalies: Option<AnomalyCounts>,
    /// How many findings of the checkers the level permits; `None` if the run was not checked.
    pub permitted: Option<u64>,
}

impl RunDetails {
    /// What the clients have measured, without a cluster.
    #[must_use]
    pub fn of(tally: &Tally) -> Self {
        let concurrency = Concurrency { retries: tally.retries(), ..Concurrency::default() };
        Self {
            statements: tally.statements(),
            downtime: tally.downtime(),
            concurrency,
            ..Self::default()
        }
    }
}

/// A run and its results.
#[derive(Clone, Debug, PartialEq)]
pub struct Run {
    /// What is swept over, as the experiment writes it.
    pub values: Vec<String>,
    /// All settings.
    pub settings: Settings,
    /// Its results.
    pub outcome: Outcome,
}

impl Run {
    /// Without details, only the released protocols are told apart.
    pub(crate) fn preset(&self, details: Option<&RunDetails>) -> Preset {
        details.and_then(|it| it.preset).unwrap_or(self.settings.protocol.into())
    }
}

/// An experiment that has run, perhaps in part.
#[derive(Clone, Debug, PartialEq)]
pub struct Results {
    /// What it is called.
    pub name: String,
    /// What it says.
    pub text: String,
    /// What it sweeps over.
    pub swept: Vec<String>,
    /// How many runs it has.
    pub planned: usize,
    /// Those that are done, in their order.
    pub runs: Vec<Run>,
    /// The command that repeats it.
    pub command: String,
    /// The program that ran it.
    pub version: String,
}
