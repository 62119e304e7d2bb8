//! The settings of one run.

use std::fmt;
use std::time::Duration;

use serde::de::Error as _;
use serde::{Deserialize, Deserializer, Serialize, Serializer};

use super::workload::Problem;
use super::{Bandwidth, Load, MICRO, Preset};

/// With more loss, nodes would take each other for dead.
const MAX_LOSS: f64 = 0.2;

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
        Preset::from(self).name()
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

/// All that a run needs to know.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(deny_unknown_fields, default, rename_all = "kebab-case")]
#[expect(clippy::struct_excessive_bools, reason = "each is a key of the file")]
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
    /// Whether the cluster spreads replicas evenly and places leaders by their load.
    #[serde(skip_serializing_if = "std::ops::Not::not")]
    pub balance: bool,
    /// The uncertainty of clocks: half of TrueTime's interval.
    pub epsilon: Span,
    /// How it behaves.
    pub clocks: Clocks,
    /// How far the clocks of the first region are ahead of those of the second.
    pub skew: Span,
    /// Whether the workload `pairs` runs with the largest skew that `epsilon` allows, in place of `skew`.
    pub worst_skew_for_pairs: bool,
    /// A message between two nodes takes up to this much longer, evenly distributed.
    pub jitter: Span,
    /// The share of messages that are lost and sent again, as TCP does.
    pub loss: f64,
    /// The bandwidth of each direction between two nodes; unlimited if there is none.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub bandwidth: Option<Bandwidth>,
    /// The engine, and whether commits wait. [`ClientSettings::preset`](super::ClientSettings::preset) is exact.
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
            balance: false,
            epsilon: Span::millis(4),
            clocks: Clocks::default(),
            skew: Span::default(),
            worst_skew_for_pairs: false,
            jitter: Span::default(),
            loss: 0.0,
            bandwidth: None,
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

impl Settings {
    /// The first setting that is invalid.
    pub(super) fn problem(&self) -> Option<Problem> {
        let load = &self.workload;
        if let Err(problem) = load.check() {
            return Some(problem);
        }
        if !(0.0..=MAX_LOSS).contains(&self.loss) {
            return Some(("loss", format!("loss is a share, from 0 to {MAX_LOSS}")));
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
            ("terminals", load.terminals == Some(0)),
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

    /// The settings that decide what the tables hold before a run, and where. Runs that differ only in
    /// others start from the same data.
    #[must_use]
    pub fn data(&self) -> Self {
        Self {
            topology: self.topology.clone(),
            only: self.only.clone(),
            nodes: self.nodes,
            replicas: self.replicas,
            leader: self.leader.clone(),
            // Its clusters are of another kind from the beginning.
            protocol: Some(self.protocol).filter(|it| *it == Protocol::Calvin).unwrap_or_default(),
            epoch: self.epoch,
            workload: self.workload.data(),
            ..Self::default()
        }
    }
}
