//! The table `[workload]` of an experiment.

use serde::{Deserialize, Deserializer, Serialize};

use super::Span;
use crate::benchmarks::rows::Operation;
use crate::benchmarks::script::{parse_define, split_weight};
use crate::benchmarks::ycsb::{Distribution, Mix};

/// The key that is wrong, and why.
pub(super) type Problem = (&'static str, String);

/// The sessions that a region may open in an open loop, unless `clients` says otherwise.
const OPEN_LOOP_SESSIONS: u64 = 400;

/// The highest rate of an open loop.
const MAX_RATE: f64 = 1e6;

fn one_or_many<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected a string or a list of strings")]
    enum Strings {
        One(String),
        Many(Vec<String>),
    }
    Ok(match Strings::deserialize(from)? {
        Strings::One(one) => vec![one],
        Strings::Many(many) => many,
    })
}

fn lines<'de, D: Deserializer<'de>>(from: D) -> Result<Option<String>, D::Error> {
    Ok(Some(one_or_many(from)?).filter(|all| !all.is_empty()).map(|all| all.join("\n")))
}

/// The workload of a run. Each kind has parameters of its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Load {
    /// One of [`WORKLOADS`].
    pub name: String,
    /// Clients in each region; in an open loop, the most sessions that a region opens.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub clients: Option<u64>,
    /// Whether `clients` and `warehouses` are those for each node of a region: the load grows with the cluster.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub per_node: Option<bool>,
    /// The region that they are in; all, if none is named.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub from: Option<String>,
    /// How long a client does nothing between two transactions, on average.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub think: Option<Span>,
    /// Open loop: arrivals per second over the whole cluster. Without it, clients run in a closed loop.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rate: Option<f64>,
    /// `rows`: what is done.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub operation: Option<Operation>,
    /// `rows`: in how many tablets at once.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub participants: Option<u64>,
    /// `rows`: whether the regions lead the tablets in turn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub spread: Option<bool>,
    /// `rows`: how many rows a tablet has that all clients choose from; without it each has its own.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hot: Option<u64>,
    /// `tpcc`: how many warehouses there are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub warehouses: Option<u64>,
    /// `tpcc` and `tpcb`: the share of the specified number of rows, up to 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub scale: Option<f64>,
    /// `tpcc`: whether terminals take the specified time to type and to think.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub waits: Option<bool>,
    /// `tpcc`: the share of items that come from another warehouse, 0.01 if nothing else is said.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub remote: Option<f64>,
    /// `tpcc` and `micro`: whether a transaction is one CALL of a procedure.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub procedures: Option<bool>,
    /// `ycsb`: the letter of what is done.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub mix: Option<Mix>,
    /// `ycsb`: how rows are chosen.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub distribution: Option<Distribution>,
    /// `ycsb`: how much more often some rows are chosen than others, from 0 to below 1.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub theta: Option<f64>,
    /// `ycsb` and `smallbank`: how many rows or customers there are. `micro`: how many rows each partition has.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub rows: Option<u64>,
    /// `tpcb`: how many branches there are.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub branches: Option<u64>,
    /// `ycsb`, `smallbank`, `tpcb` and `micro`: in how many tablets each table lies; regions lead them in turn.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub partitions: Option<u64>,
    /// `micro`: the share of transactions that concern two partitions.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub distributed: Option<f64>,
    /// `micro`: whether a transaction starts in a partition that its client's region leads.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub local: Option<bool>,
    /// `tpcc`: the terminals of each warehouse.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub terminals: Option<u64>,
    /// `script`: the SQL files that create and fill the tables, one path on each line.
    #[serde(deserialize_with = "lines", skip_serializing_if = "Option::is_none")]
    pub setup: Option<String>,
    /// `script`: the pgbench scripts, each as `FILE` or `FILE@WEIGHT`.
    #[serde(deserialize_with = "one_or_many", skip_serializing_if = "Vec::is_empty")]
    pub script: Vec<String>,
    /// `script`: variables, each as `NAME=VALUE`.
    #[serde(deserialize_with = "one_or_many", skip_serializing_if = "Vec::is_empty")]
    pub define: Vec<String>,
}

/// How many rows a partition of `micro` has, if nothing is said.
pub const MICRO: u64 = 1_000;

/// The built-in workloads, apart from `anomalies`. The user's own is called `script`.
pub const WORKLOADS: [&str; 7] = ["rows", "pairs", "tpcc", "tpcb", "ycsb", "smallbank", "micro"];

impl Load {
    /// The clients in each region, or the most sessions of an open loop.
    #[must_use]
    pub fn clients_per_region(&self) -> u64 {
        self.clients.unwrap_or(if self.rate.is_some() { OPEN_LOOP_SESSIONS } else { 1 })
    }

    /// The setup files, in the order in which they run.
    pub fn setup_files(&self) -> impl Iterator<Item = &str> {
        self.setup.iter().flat_map(|all| all.split('\n'))
    }

    /// Whether TPC-C's terminals have keying and think times. Arrivals at a rate replace them.
    #[must_use]
    pub fn has_waits(&self) -> bool {
        self.waits.unwrap_or(self.rate.is_none())
    }

    /// A parameter that is given, although a workload of this name does not have it.
    fn foreign(&self) -> Option<&'static str> {
        const CROWD: &[&str] =
            &["rows", "tpcb", "ycsb", "smallbank", "micro", "anomalies", "script"];
        const PARTS: &[&str] = &["tpcb", "ycsb", "smallbank", "micro"];
        let parameters: &[(&str, &[&str], bool)] = &[
            ("script", &["script"], !self.script.is_empty()),
            ("setup", &["script"], self.setup.is_some()),
            ("define", &["script"], !self.define.is_empty()),
            ("clients", CROWD, self.clients.is_some()),
            ("from", CROWD, self.from.is_some()),
            ("think", CROWD, self.think.is_some() && self.name != "pairs"),
            ("rate", CROWD, self.rate.is_some() && self.name != "tpcc"),
            ("operation", &["rows"], self.operation.is_some()),
            ("participants", &["rows"], self.participants.is_some()),
            ("spread", &["rows"], self.spread.is_some()),
            ("hot", &["rows", "smallbank", "micro", "anomalies"], self.hot.is_some()),
            ("warehouses", &["tpcc"], self.warehouses.is_some()),
            ("terminals", &["tpcc"], self.terminals.is_some()),
            ("scale", &["tpcc", "tpcb"], self.scale.is_some()),
            ("waits", &["tpcc"], self.waits.is_some()),
            ("remote", &["tpcc"], self.remote.is_some()),
            ("procedures", &["tpcc", "micro"], self.procedures.is_some()),
            ("mix", &["ycsb"], self.mix.is_some()),
            ("distribution", &["ycsb"], self.distribution.is_some()),
            ("theta", &["ycsb"], self.theta.is_some()),
            ("rows", &["ycsb", "smallbank", "micro"], self.rows.is_some()),
            ("branches", &["tpcb"], self.branches.is_some()),
            ("partitions", PARTS, self.partitions.is_some()),
            ("distributed", &["micro"], self.distributed.is_some()),
            ("local", &["micro"], self.local.is_some()),
        ];
        let foreign =
            parameters.iter().find(|(_, of, given)| *given && !of.contains(&self.name.as_str()));
        foreign.map(|(name, ..)| *name)
    }

    /// Checks the name, and that the parameters belong to it and to each other.
    pub(super) fn check(&self) -> Result<(), Problem> {
        if !WORKLOADS.contains(&self.name.as_str())
            && !["anomalies", "script"].contains(&self.name.as_str())
        {
            let known = WORKLOADS.join(", ");
            let problem =
                format!("there is no workload {:?}; there are {known}, anomalies", self.name);
            return Err(("workload.name", problem));
        }
        if let Some(key) = self.foreign() {
            return Err((key, format!("the workload {} has no {key}", self.name)));
        }
        if self.name == "script" && self.script.is_empty() {
            let key = if self.setup.is_some() { "setup" } else { "script" };
            return Err((key, "the workload needs at least one script".to_owned()));
        }
        for script in &self.script {
            split_weight(script).map_err(|problem| ("script", problem))?;
        }
        for define in &self.define {
            parse_define(define).map_err(|problem| ("define", problem))?;
        }
        let Some(rate) = self.rate else { return Ok(()) };
        if !(rate > 0.0 && rate <= MAX_RATE) {
            return Err(("rate", format!("rate must be above 0 and at most {MAX_RATE}")));
        }
        let pacing = [("think", self.think.is_some()), ("waits", self.waits == Some(true))];
        match pacing.into_iter().find(|(_, is_given)| *is_given) {
            Some((key, _)) => Err((key, format!("{key} cannot be combined with a rate"))),
            None => Ok(()),
        }
    }

    /// The parameters that decide what the tables hold before a run.
    pub(super) fn data(&self) -> Self {
        // Only the clients of `rows` have rows of their own.
        let own = self.name == "rows" && self.hot.is_none();
        Self {
            clients: own.then(|| self.clients_per_region()),
            from: self.from.clone().filter(|_| own),
            hot: self.hot.filter(|_| self.name != "micro"),
            think: None,
            rate: None,
            operation: None,
            terminals: None,
            waits: None,
            remote: None,
            procedures: None,
            mix: None,
            distribution: None,
            theta: None,
            distributed: None,
            local: None,
            ..self.clone()
        }
    }
}
