//! `meridian lab trace`: draws what all nodes do for one transaction.
//!
//! The virtual cluster is otherwise idle, so every message between the first statement and the
//! answer belongs to the transaction. Periodic messages are left out.

use std::path::PathBuf;
use std::time::Duration;
use std::{fs, io};

use clap::Args;
use meridian_lab::benchmarks::Terminals;
use meridian_lab::commit;
use meridian_lab::experiments::{Load, Protocol, Settings, Span};
use meridian_lab::reports::{Arrow, Lane, Step, Timeline};
use meridian_replication::net::{Sent, TopologyError};
use meridian_server_harness::experiment::testbed::{Testbed, TestbedError, failed};
use meridian_server_node::console::say;
use meridian_server_node::options::{DataPlace, epsilon};
use meridian_truetime::{CostModel, EnvironmentExt, Moment, Timestamp, TrueTime, World};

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
    /// Commit protocol: `commit_wait`, `two_phase` or `calvin`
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
    let workload = Load {
        name: "rows".to_owned(),
        participants: Some(args.participants),
        spread: Some(true),
        ..Load::default()
    };
    let settings = Settings {
        topology: args.topology.clone(),
        only: args.only.clone(),
        epsilon: Span(args.epsilon),
        protocol: args.protocol,
        nodes: args.nodes,
        workload,
        ..Settings::default()
    };
    let traced = World::run_virtual(1, CostModel::default(), |world| trace(world, &settings, args));
    let timeline = traced?;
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

/// Keys that no other row has.
fn inserts(participants: u64, row: u64) -> String {
    let rows = (0..participants)
        .map(|tablet| format!("({}, 0)", tablet * meridian_lab::benchmarks::rows::TABLET + row));
    format!("INSERT INTO rows VALUES {}", rows.collect::<Vec<_>>().join(", "))
}

fn signed(duration: Duration) -> i64 {
    i64::try_from(duration.as_nanos()).unwrap_or(i64::MAX)
}

/// Nanoseconds from one timestamp to another.
fn between(from: Timestamp, to: Timestamp) -> i64 {
    if to >= from { signed(to.since(from)) } else { -signed(from.since(to)) }
}

async fn trace(
    world: World,
    settings: &Settings,
    args: &TraceArgs,
) -> Result<Timeline, TraceError> {
    let testbed = Testbed::build(world.clone(), settings, DataPlace::Memory).await?;
    testbed.load().await?;
    let here = args.from.as_ref().map_or(Ok(0), |from| testbed.topology.region(from))?;
    let mut client = testbed.terminals().open(here).await.map_err(failed("no session"))?;
    if let Some(sql) = &args.setup {
        client.execute(sql).await.map_err(failed(sql))?;
    }
    testbed.converge().await?;
    if args.sql.is_none() {
        // What a gateway learns once isn't learned again.
        let first = inserts(args.participants, 1 << 30);
        client.execute(&first).await.map_err(failed(&first))?;
    }
    testbed.env.sleep(Duration::from_secs(2)).await;
    let sql = args.sql.clone().unwrap_or_else(|| inserts(args.participants, (1 << 30) + 1));
    let (began, moment) = (world.true_time(), testbed.env.moment());
    world.follow();
    testbed.cluster.network().listen();
    client.execute(&sql).await.map_err(failed(&sql))?;
    let ended = signed(testbed.env.moment().since(moment));
    // What participants learn afterwards belongs to it, too.
    testbed.env.sleep(Duration::from_nanos(ended.unsigned_abs() / 2)).await;
    let since = |at: Moment| signed(at.since(moment));
    let lane = |node: u64| usize::try_from(node).unwrap_or_default();
    let mut lanes = vec![Lane { name: "client".to_owned(), interval: (0, 0) }];
    for node in testbed.cluster.numbers() {
        let now = testbed.cluster.clock(node).map(|clock| clock.now());
        let real = world.true_time();
        let interval = now.map(|now| (between(real, now.earliest), between(real, now.latest)));
        let region = testbed.region_of(meridian_storage::NodeId::new(node));
        let name = format!("n{node} ({region})");
        lanes.push(Lane { name, interval: interval.unwrap_or_default() });
    }
    let arrow = |sent: &Sent| Arrow {
        from: lane(sent.from.get()),
        to: lane(sent.to.get()),
        sent: since(sent.sent),
        arrived: since(sent.arrives),
        service: sent.service.to_owned(),
        answers: sent.answers,
        exchange: sent.exchange,
    };
    let arrows = testbed.cluster.network().overheard();
    let always = ["liveness", "safe time", "uncertainty"];
    let arrows = arrows.iter().filter(|sent| !always.contains(&sent.service));
    let arrows = arrows.map(arrow).collect();
    let steps = world.followed().into_iter().filter_map(|passed| {
        // A node's environment has its number in its label.
        let lane = lane(passed.label & u64::from(u32::MAX));
        let known = (1..lanes.len()).contains(&lane);
        known.then(|| Step { lane, at: since(passed.at), what: passed.point.to_owned() })
    });
    let steps = steps.collect();
    let told = client.execute(commit::ASK).await.map_err(failed("SHOW"))?;
    let told = told.rows.first().and_then(|row| row.first().cloned().flatten()).unwrap_or_default();
    let phase = |name: &str| {
        let report: serde_json::Value = serde_json::from_str(&told).ok()?;
        let millis = report.get(format!("{name}_ms"))?.as_f64()?;
        Some((name.replace('_', " "), signed(Duration::from_secs_f64(millis / 1e3))))
    };
    let phases: &[&str] = match args.protocol {
        Protocol::Calvin => &[
            "reconnaissance",
            "epoch_wait",
            "replicate",
            "schedule_wait",
            "remote_reads",
            "execute",
        ],
        _ => &["gateway", "prepare", "replicate", "commit_wait", "notify"],
    };
    let phases = phases.iter().filter_map(|name| phase(name)).collect();
    let commit = commit::last_commit(&mut *client).await.map_err(failed("SHOW"))?;
    let commit = commit.and_then(|at| at.parse::<Timestamp>().ok());
    let commit = commit.filter(|at| *at >= began).map(|at| between(began, at));
    testbed.cluster.shutdown().await;
    let title = format!("{}, {}, ε = {}", sql, args.protocol.name(), settings.epsilon);
    let began = began.as_nanos();
    Ok(Timeline { title, lanes, arrows, steps, phases, commit, ended, began })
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
