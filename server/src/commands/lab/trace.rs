//! `meridian lab trace`: draws what all nodes do for one transaction.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use clap::{Args, Command};
use meridian_lab::experiments::{Preset, Protocol, Settings, Span};
use meridian_lab::reports::Timeline;
use meridian_replication::net::TopologyError;
use meridian_server_harness::experiment::cluster_copy::ClusterCopy;
use meridian_server_harness::experiment::testbed::{Testbed, TestbedError};
use meridian_server_harness::experiment::trace;
use meridian_server_node::console::say;
use meridian_server_node::options::{DataPlace, epsilon, preset};
use meridian_truetime::{CostModel, World};
use meridian_txn::ConcurrencyOptions;

use crate::concurrency_args::ConcurrencyArgs;

/// The options of `meridian lab trace`.
#[derive(Clone, Debug, Args)]
pub struct TraceArgs {
    /// A shipped topology or a CSV file
    #[arg(long, value_name = "NAME|FILE", default_value = "us-eu-3")]
    pub topology: String,
    /// Use only these regions of the topology, in this order
    #[arg(long, value_name = "REGION,...", value_delimiter = ',')]
    pub only: Vec<String>,
    /// Uncertainty of the clocks
    #[arg(long, value_name = "DURATION", default_value = "4ms", value_parser = epsilon)]
    pub epsilon: Duration,
    /// Protocol: `commit_wait`, `two_phase`, `calvin`, `optimistic`, `parallel_commit`, `hlc` or `oracle`
    #[arg(long, value_name = "NAME", default_value = "commit_wait", value_parser = protocol)]
    pub protocol: Protocol,
    /// Nodes in each region; under `calvin` each has a partition
    #[arg(long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u64).range(1..=9))]
    pub nodes: u64,
    /// Region of the client [default: the first region]
    #[arg(long, value_name = "REGION")]
    pub from: Option<String>,
    /// Number of tablets into which the transaction inserts a row; the regions lead them in turn
    #[arg(long, value_name = "N", default_value_t = 2,
          value_parser = clap::value_parser!(u64).range(1..=9))]
    pub participants: u64,
    /// Statements to run first, such as CREATE TABLE
    #[arg(long, value_name = "SQL", requires = "sql")]
    pub setup: Option<String>,
    /// The transaction to trace, in place of the inserts
    #[arg(long, value_name = "SQL")]
    pub sql: Option<String>,
    /// Folder for `trace.svg` and `trace.otlp.json`
    #[arg(long, value_name = "DIR", default_value = ".")]
    pub out: PathBuf,
}

fn protocol(name: &str) -> Result<Protocol, String> {
    Protocol::ALL
        .into_iter()
        .find(|protocol| protocol.name() == name)
        .ok_or_else(|| "expected commit_wait, two_phase or calvin".to_owned())
}

/// Adds [`ConcurrencyArgs`] to the command, and lets `--protocol` name any preset.
pub(crate) fn augment(command: Command) -> Command {
    let parser =
        |name: &str| preset(name).map(|_| Protocol::from(Preset::named(name).unwrap_or_default()));
    ConcurrencyArgs::augment_args(command.mut_arg("protocol", |it| it.value_parser(parser)))
}

/// Why there is no trace.
#[derive(Debug, thiserror::Error)]
pub enum TraceError {
    /// The cluster or a statement fails.
    #[error("{0}")]
    Stage(String),
    /// A file can't be written.
    #[error("{}: {error}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// What the system says.
        error: io::Error,
    },
    /// The terminal doesn't work.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl From<TestbedError> for TraceError {
    fn from(error: TestbedError) -> Self {
        Self::Stage(error.to_string())
    }
}

impl From<TopologyError> for TraceError {
    fn from(error: TopologyError) -> Self {
        Self::Stage(error.to_string())
    }
}

/// Runs a transaction and writes its trace. Call it once in a process, on a thread that has done nothing before.
///
/// # Errors
/// [`TraceError`].
pub fn run(args: &TraceArgs) -> Result<(), TraceError> {
    run_with(args, ConcurrencyOptions::default())
}

/// [`run`] with any protocol, isolation and lock policy.
///
/// # Errors
/// [`TraceError`].
pub fn run_with(args: &TraceArgs, concurrency: ConcurrencyOptions) -> Result<(), TraceError> {
    let settings = Settings {
        topology: args.topology.clone(),
        only: args.only.clone(),
        epsilon: Span(args.epsilon),
        protocol: args.protocol,
        nodes: args.nodes,
        workload: trace::workload(args.participants),
        ..Settings::default()
    };
    let mut timeline = World::run_virtual(1, CostModel::default(), |world| async {
        let testbed = Testbed::build_for(world, &settings, concurrency, DataPlace::Memory).await?;
        let region = args.from.as_ref().map_or(Ok(0), |from| testbed.topology.region(from))?;
        trace::record(&testbed, region, args.setup.as_deref(), args.sql.as_deref()).await
    })?;
    // The picture begins with the transaction.
    timeline.commit = timeline.commit.filter(|at| *at >= 0);
    let write = |name: &str, text: &str| {
        let path = args.out.join(name);
        fs::write(&path, text).map_err(|error| TraceError::File { path, error })
    };
    fs::create_dir_all(&args.out)
        .map_err(|error| TraceError::File { path: args.out.clone(), error })?;
    write("trace.svg", &timeline.svg())?;
    write("trace.otlp.json", &timeline.otlp().to_string())?;
    say(&told(&timeline))?;
    eprintln!("{}", args.out.join("trace.svg").display());
    Ok(())
}

/// `meridian lab trace-copy`, the console's child process: reads a [`ClusterCopy`] as JSON from
/// stdin, and writes the trace as JSON to stdout. Call it as [`run`] is called.
///
/// # Errors
/// [`TraceError`].
pub fn run_on_copy() -> Result<(), TraceError> {
    let copy: ClusterCopy = serde_json::from_reader(io::stdin().lock()).map_err(io::Error::from)?;
    Ok(say(&serde_json::to_string(&copy.trace()?).map_err(io::Error::from)?)?)
}

/// The steps as text.
fn told(timeline: &Timeline) -> String {
    #[expect(clippy::cast_precision_loss, reason = "there are few")]
    let millis = |nanos: i64| nanos as f64 / 1e6;
    let mut text = format!("{}\n\n", timeline.title);
    for (number, step) in (1..).zip(&timeline.steps) {
        let name = timeline.lanes.get(step.lane).map_or("", |lane| lane.name.as_str());
        text += &format!("{number:>3} {:>10.3} ms  {name}: {}\n", millis(step.at), step.what);
    }
    text += &format!("\nanswered after {:.3} ms", millis(timeline.ended));
    if let Some(commit) = timeline.commit {
        text += &format!("; the timestamp is at {:.3} ms", millis(commit));
    }
    for (name, took) in &timeline.phases {
        text += &format!("\n{name:>14} {:>10.3} ms", millis(*took));
    }
    text
}
