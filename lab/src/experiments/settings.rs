//! The settings of one run.

use std::fmt;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use crate::benchmarks::rows::Operation;
use crate::benchmarks::ycsb::{Distribution, Mix};

/// A duration, written as people do: `4ms`.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub struct Span(pub Duration);

impl Span {
    const fn millis(millis: u64) -> Self {
        Self(Duration::from_millis(millis))
    }
}

impl fmt::Display for Span {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}", humantime::format_duration(self.0))
    }
}

impl Serialize for Span {
    fn serialize<S: Serializer>(&self, to: S) -> Result<S::Ok, S::Error> {
        to.collect_str(self)
    }
}

impl<'de> Deserialize<'de> for Span {
    fn deserialize<D: Deserializer<'de>>(from: D) -> Result<Self, D::Error> {
        let text = String::deserialize(from)?;
        humantime::parse_duration(&text).map(Self).map_err(|error| {
            D::Error::custom(format!("{text:?}: {error} (durations look like 4ms, 250us or 1s)"))
        })
    }
}

/// Reads the key `only`: a list of regions, or one string with commas between them.
///
/// # Errors
/// If the value is neither.
pub fn region_list<'de, D: Deserializer<'de>>(from: D) -> Result<Vec<String>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged, expecting = "expected regions as \"A,B,C\" or [\"A\", \"B\", \"C\"]")]
    enum Regions {
        List(Vec<String>),
        Text(String),
    }
    Ok(match Regions::deserialize(from)? {
        Regions::List(regions) => regions,
        Regions::Text(text) => text.split(',').map(|name| name.trim().to_owned()).collect(),
    })
}

/// How transactions commit.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Protocol {
    /// Two-phase commit, and a wait until the timestamp has certainly passed.
    #[default]
    CommitWait,
    /// The same without the wait.
    TwoPhase,
    /// Transactions are put into one order, in epochs, before they are executed.
    Calvin,
}

impl Protocol {
    /// All of them.
    pub const ALL: [Self; 3] = [Self::CommitWait, Self::TwoPhase, Self::Calvin];
}

impl Protocol {
    /// As files have it.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::CommitWait => "commit_wait",
            Self::TwoPhase => "two_phase",
            Self::Calvin => "calvin",
        }
    }
}

/// How the uncertainty of clocks behaves.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Clocks {
    /// It is always `epsilon`.
    #[default]
    Constant,
    /// It grows between two polls of time masters: `epsilon`, and 200 µs more each second for 30 s (Spanner, section
    /// 5.3).
    Sawtooth,
}

/// What work costs in virtual time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum Service {
    /// What a file says, such as `meridian lab calibrate` writes; `lab/service-times.toml`, if none is named.
    #[default]
    Measured,
    /// Nothing: then latencies are what messages, logs and clocks take.
    Free,
}

/// What befalls a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
pub enum FaultKind {
    /// The nodes of a region lose power, and start again after a while.
    Crash,
    /// They are stopped as an operator would, and started again: their leaders go before.
    Stop,
    /// They stand still, as under SIGSTOP.
    Pause,
    /// Nothing arrives between a region and the others.
    Partition,
    /// The clocks of a region lose their time masters: their uncertainty grows and isn't set back.
    NoMasters,
}

/// When something befalls which region, and for how long.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, rename_all = "kebab-case")]
pub struct Fault {
    /// So long after the clients have begun.
    pub at: Span,
    /// What.
    pub what: FaultKind,
    /// Where.
    pub region: String,
    /// For how long.
    pub lasts: Span,
}

/// What clients do. Each kind has parameters of its own.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Load {
    /// One of [`WORKLOADS`].
    pub name: String,
    /// Clients in each region.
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
}

/// How many rows a partition of `micro` has, if nothing is said.
pub const MICRO: u64 = 1_000;

/// What there is.
pub const WORKLOADS: [&str; 7] = ["rows", "pairs", "tpcc", "tpcb", "ycsb", "smallbank", "micro"];

/// All that a run needs to know.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
pub struct Settings {
    /// What the experiment is called.
    pub name: String,
    /// What it is about, in a line.
    pub title: String,
    /// What it shows, for who reads the report.
    pub about: String,
    /// Regions and the round trips between them: a shipped topology or a CSV file.
    pub topology: String,
    /// The regions of the topology that take part, in this order; all, if it is empty.
    #[serde(deserialize_with = "region_list", skip_serializing_if = "Vec::is_empty")]
    pub only: Vec<String>,
    /// Nodes in each region.
    pub nodes: u64,
    /// How many replicas a tablet has.
    pub replicas: u8,
    /// The region that leads the tablets; the first one, if none is named.
    pub leader: String,
    /// The uncertainty of clocks: half of TrueTime's interval.
    pub epsilon: Span,
    /// How it behaves.
    pub clocks: Clocks,
    /// How far the clocks of the first region are ahead of those of the second.
    pub skew: Span,
    /// How transactions commit.
    pub protocol: Protocol,
    /// How long the epochs of `calvin` are.
    pub epoch: Span,
    /// What work costs.
    pub service: Service,
    /// The file that says so; the one that Meridian comes with, if none is named.
    pub service_times: String,
    /// Clients are at work for so long before anything counts.
    pub warm_up: Span,
    /// For how long it counts.
    pub duration: Span,
    /// How often each run is done, with another seed each time.
    pub repetitions: u64,
    /// Of everything that is drawn at random.
    pub seed: u64,
    /// Whether other clients do at the same time what tells whether transactions are kept apart, and the tables are
    /// looked at in the end.
    pub check: bool,
    /// Whether `check` is expected to find violations, so that they do not fail the command.
    pub expect_violations: bool,
    /// Whether each transaction is kept.
    pub records: bool,
    /// Whether time passes by itself: then it is what this machine needs.
    pub real: bool,
    /// What clients do.
    pub workload: Load,
    /// What befalls the cluster.
    #[serde(rename = "fault", skip_serializing_if = "Vec::is_empty")]
    pub faults: Vec<Fault>,
}

impl Default for Settings {
    fn default() -> Self {
        Self {
            name: String::new(),
            title: String::new(),
            about: String::new(),
            topology: "us-eu-3".to_owned(),
            only: Vec::new(),
            nodes: 1,
            replicas: 3,
            leader: String::new(),
            epsilon: Span::millis(4),
            clocks: Clocks::default(),
            skew: Span::default(),
            protocol: Protocol::default(),
            epoch: Span::millis(10),
            service: Service::default(),
            service_times: String::new(),
            warm_up: Span::millis(2_000),
            duration: Span::millis(10_000),
            repetitions: 1,
            seed: 1,
            check: false,
            expect_violations: false,
            records: false,
            real: false,
            workload: Load::default(),
            faults: Vec::new(),
        }
    }
}

impl Load {
    /// A parameter that a workload of this name doesn't have, if one is given.
    fn foreign(&self) -> Option<&'static str> {
        const CROWD: &[&str] = &["rows", "tpcb", "ycsb", "smallbank", "micro"];
        const PARTS: &[&str] = &["tpcb", "ycsb", "smallbank", "micro"];
        let parameters: [(&str, &[&str], bool); 19] = [
            ("clients", CROWD, self.clients.is_some()),
            ("from", CROWD, self.from.is_some()),
            ("think", CROWD, self.think.is_some()),
            ("operation", &["rows"], self.operation.is_some()),
            ("participants", &["rows"], self.participants.is_some()),
            ("spread", &["rows"], self.spread.is_some()),
            ("hot", &["rows", "smallbank", "micro"], self.hot.is_some()),
            ("warehouses", &["tpcc"], self.warehouses.is_some()),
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
        ];
        let foreign =
            parameters.iter().find(|(_, of, given)| *given && !of.contains(&self.name.as_str()));
        foreign.map(|(name, ..)| *name)
    }
}

impl Settings {
    /// What makes no sense: which key, and why.
    pub(super) fn problem(&self) -> Option<(&'static str, String)> {
        let load = &self.workload;
        if !WORKLOADS.contains(&load.name.as_str()) {
            let problem =
                format!("there is no workload {:?}; there are {}", load.name, WORKLOADS.join(", "));
            return Some(("workload.name", problem));
        }
        if let Some(key) = load.foreign() {
            return Some((key, format!("the workload {} has no {key}", load.name)));
        }
        let share = |share: Option<f64>| share.is_some_and(|share| !(0.0..=1.0).contains(&share));
        let none = [
            ("duration", self.duration.0.is_zero()),
            ("nodes", self.nodes == 0),
            ("replicas", self.replicas == 0),
            ("repetitions", self.repetitions == 0),
            ("clients", load.clients == Some(0)),
            ("participants", load.participants == Some(0)),
            ("hot", load.hot == Some(0)),
            ("warehouses", load.warehouses == Some(0)),
            ("rows", load.rows == Some(0)),
            ("branches", load.branches == Some(0)),
            ("partitions", load.partitions == Some(0)),
            ("scale", load.scale == Some(0.0)),
        ];
        if let Some((key, _)) = none.iter().find(|(_, is_none)| *is_none) {
            return Some((*key, format!("{key} must be greater than zero")));
        }
        if let Some(problem) = super::limits::exceeded(self) {
            return Some(problem);
        }
        if self.replicas.is_multiple_of(2) {
            return Some(("replicas", "the number of replicas must be odd".to_owned()));
        }
        let shares =
            [("scale", load.scale), ("remote", load.remote), ("distributed", load.distributed)];
        for (key, given) in shares {
            if share(given) {
                return Some((key, format!("{key} is a share, from 0 to 1")));
            }
        }
        if load.theta.is_some_and(|theta| !(0.0..1.0).contains(&theta)) {
            return Some(("theta", "theta is at least 0 and less than 1".to_owned()));
        }
        let (hot, rows) = (load.hot.unwrap_or(1), load.rows.unwrap_or(MICRO));
        if load.name == "micro" && rows < hot + 10 {
            let problem = format!("{rows} rows are too few for {hot} hot rows");
            return Some((if load.hot.is_some() { "hot" } else { "rows" }, problem));
        }
        if load.name == "pairs" && self.check {
            return Some(("check", "the workload pairs has its own check".to_owned()));
        }
        if load.name == "pairs" && self.records {
            return Some(("records", "the workload pairs keeps no records".to_owned()));
        }
        None
    }

    /// Those of them that say what the tables hold before anybody does anything, and where: runs that only differ in
    /// others may begin with the same data.
    #[must_use]
    pub fn data(&self) -> Self {
        let load = &self.workload;
        // Only the clients of `rows` have rows of their own.
        let own = load.name == "rows" && load.hot.is_none();
        let workload = Load {
            clients: load.clients.filter(|_| own),
            from: load.from.clone().filter(|_| own),
            hot: load.hot.filter(|_| load.name != "micro"),
            think: None,
            operation: None,
            waits: None,
            remote: None,
            procedures: None,
            mix: None,
            distribution: None,
            theta: None,
            distributed: None,
            ..load.clone()
        };
        Self {
            topology: self.topology.clone(),
            only: self.only.clone(),
            nodes: self.nodes,
            replicas: self.replicas,
            leader: self.leader.clone(),
            // Its clusters are of another kind from the beginning.
            protocol: Some(self.protocol).filter(|it| *it == Protocol::Calvin).unwrap_or_default(),
            epoch: self.epoch,
            workload,
            ..Self::default()
        }
    }
}
