//! The command line.

use std::path::PathBuf;
use std::time::Duration;

use clap::parser::ValueSource;
use clap::{Arg, Args, CommandFactory, FromArgMatches, Parser, Subcommand};
use futures::future::Either;

pub use crate::address::{Address, HttpAddress};
use crate::commands::decommission::DecommissionArgs;
pub use crate::commands::demo::args::DemoArgs;
use crate::commands::lab::calibrate::CalibrateArgs;
use crate::commands::lab::check::{CheckArgs, CheckLevels};
use crate::commands::lab::compare::{ClientArgs, CompareArgs};
use crate::commands::lab::run::{OneArgs, RunArgs};
use crate::commands::lab::trace::{self, TraceArgs};
use crate::commands::recover::RepairCommand;
use crate::commands::setup::add::AddArgs;
use crate::commands::setup::init::InitArgs;
use crate::commands::sim::{SimArgs, SimOptions};
pub use crate::commands::status::StatusArgs;
use crate::commands::workload::WorkloadCommand;
pub use crate::concurrency_args::ConcurrencyArgs;

const ABOUT: &str = "Meridian: a small Spanner that speaks PostgreSQL";

const LONG_ABOUT: &str = "\
Meridian is a transactional multi-region SQL database for studying and measuring distributed
transactions. Clients such as psql connect with PostgreSQL's protocol.

Without a command it runs `demo`: a whole cluster in this process, with one node for each region of
a topology, over a simulated network with real latencies. Every node has its own port, so a client
connects *from* a region and sees that region's latency.

`init` sets up a real cluster, whose nodes are processes, and `start` runs one of its nodes.
`status` shows the state of either kind of cluster. `sim` runs clusters in virtual time with
injected faults, and checks their guarantees.";

const EXAMPLES: &str = "\
Examples:
  meridian                                    three regions, data in ./meridian-data
  meridian --ephemeral --topology local       no latency, nothing kept
  meridian --topology us-eu-3 --epsilon 10ms  10 ms of clock uncertainty
  psql -h 127.0.0.1 -p 5433                   connect to the first node
  meridian init cluster --nodes 3             the files of a real cluster, with TLS
  meridian start --config cluster/node1.toml  one of its nodes
  meridian status --connect 127.0.0.1:5433    nodes, tablets, leaders and replicas
  meridian lab list                           the shipped experiments
  meridian sim --count 100                    a hundred clusters with faults, in virtual time";

/// The command line of `meridian`.
#[derive(Debug, Parser)]
#[command(
    name = "meridian",
    version,
    about = ABOUT,
    long_about = LONG_ABOUT,
    after_help = EXAMPLES,
    args_conflicts_with_subcommands = true,
    disable_help_subcommand = true
)]
pub struct Cli {
    /// The subcommand; `demo` if there is none.
    #[command(subcommand)]
    pub command: Option<Command>,
    /// The options of `demo`, which may be given without naming it.
    #[command(flatten)]
    pub demo: DemoArgs,
}

/// What `meridian` can do.
#[derive(Debug, Subcommand)]
pub enum Command {
    /// Run a cluster of several regions in this process
    Demo(Box<DemoArgs>),
    /// Write the configuration files and certificates of a secure cluster
    Init(InitArgs),
    /// Run one node of a cluster of processes, over gRPC
    Start(StartArgs),
    /// Add a node to a cluster, or remove one
    #[command(subcommand)]
    Node(NodeCommand),
    /// Show a cluster's nodes, tablets, leaders and replicas
    Status(StatusArgs),
    /// Simulate clusters with random clients and faults, and check the results
    Sim(Box<SimArgs>),
    /// Run an experiment
    #[command(subcommand)]
    Lab(LabCommand),
    /// Run a benchmark on any server that speaks PostgreSQL's protocol
    #[command(subcommand)]
    Workload(WorkloadCommand),
}

/// Changes of a cluster's nodes.
#[derive(Debug, Subcommand)]
pub enum NodeCommand {
    /// Write the configuration and certificate of a new node
    Add(AddArgs),
    /// Move all replicas off a node, running or lost, and remove it from the cluster
    Decommission(DecommissionArgs),
}

/// The experiments.
#[derive(Debug, Subcommand)]
pub enum LabCommand {
    /// Run workloads on a server and check its consistency
    Check(Box<CheckArgs>),
    /// List the shipped experiments
    List,
    /// Run a shipped experiment or one from a file, in virtual time
    Run(RunArgs),
    /// Compare protocols, clocks and topologies in virtual time, or running servers
    Compare(Box<CompareArgs>),
    /// Run one transaction in virtual time and draw its messages
    Trace(TraceArgs),
    /// Measure this machine's service times, for simulations
    Calibrate(CalibrateArgs),
    /// One run of an experiment
    #[command(hide = true)]
    One(OneArgs),
    /// The same in real time
    #[command(hide = true)]
    OneReal(OneArgs),
    /// One trace for the console
    #[command(hide = true)]
    TraceCopy,
}

impl Cli {
    /// What to do.
    #[must_use]
    pub fn into_command(self) -> Command {
        self.command.unwrap_or_else(|| Command::Demo(Box::new(self.demo)))
    }

    /// The options of a demo; none for other commands.
    #[must_use]
    pub fn into_demo(self) -> Option<DemoArgs> {
        match self.into_command() {
            Command::Demo(demo) => Some(*demo),
            _ => None,
        }
    }
}

/// A parsed command line. It extends [`Cli`], whose released types cannot grow.
#[derive(Debug)]
#[non_exhaustive]
pub struct Invocation {
    /// A command of [`Cli`], or else a further subcommand of `node`.
    pub command: Either<Command, RepairCommand>,
    /// `--clock-offset` of `start`.
    pub clock_offset: Duration,
    /// The further options of `lab compare`.
    pub clients: ClientArgs,
    /// The further options of `demo`, `init`, `start` and `lab trace`.
    pub concurrency: ConcurrencyArgs,
    /// The further options of `sim`.
    pub sim: SimOptions,
    /// The further options of `lab check`.
    pub check: CheckLevels,
}

impl Invocation {
    /// Parses the arguments of this process, and exits if they are invalid.
    #[must_use]
    pub fn parse() -> Self {
        let offset = Arg::new("clock-offset")
            .long("clock-offset")
            .value_name("DURATION")
            .value_parser(humantime::parse_duration)
            .help(
                "Run this far ahead of the system clock, to recover from timestamps in the future",
            );
        let with_repairs = |node: clap::Command| {
            let about = node.get_about().cloned().unwrap_or_default();
            RepairCommand::augment_subcommands(node).about(about)
        };
        let matches =
            ConcurrencyArgs::augment_args(ConcurrencyArgs::accept_presets(Cli::command()))
                .mut_subcommands(|it| match it.get_name() {
                    "demo" => ConcurrencyArgs::augment_args(ConcurrencyArgs::accept_presets(it)),
                    "init" => ConcurrencyArgs::accept_presets(it),
                    "start" => ConcurrencyArgs::augment_args(it),
                    "sim" => SimOptions::augment(it),
                    _ => it,
                })
                .mut_subcommand("node", with_repairs)
                .mut_subcommand("start", |start| start.arg(offset))
                .mut_subcommand("lab", |lab| {
                    lab.mut_subcommands(|it| match it.get_name() {
                        "compare" => ClientArgs::augment_args(it),
                        "check" => CheckLevels::augment(it),
                        "trace" => trace::augment(it),
                        _ => it,
                    })
                })
                .get_matches();
        let compare =
            matches.subcommand_matches("lab").and_then(|lab| lab.subcommand_matches("compare"));
        let clients = compare.map(|compare| {
            let defaulted = compare
                .ids()
                .map(ToString::to_string)
                .filter(|id| compare.value_source(id) == Some(ValueSource::DefaultValue))
                .collect();
            ClientArgs {
                defaulted,
                ..ClientArgs::from_arg_matches(compare).unwrap_or_else(|error| error.exit())
            }
        });
        let repair = matches
            .subcommand_matches("node")
            .filter(|node| node.subcommand_name().is_some_and(RepairCommand::has_subcommand));
        let command = match repair {
            Some(node) => RepairCommand::from_arg_matches(node).map(Either::Right),
            None => Cli::from_arg_matches(&matches).map(|cli| Either::Left(cli.into_command())),
        };
        let clock_offset =
            matches.subcommand_matches("start").and_then(|start| start.get_one("clock-offset"));
        let cluster = match matches.subcommand() {
            Some(("demo" | "init" | "start", own)) => own,
            Some(("lab", lab)) => lab.subcommand_matches("trace").unwrap_or(&matches),
            _ => &matches,
        };
        let sim = matches.subcommand_matches("sim").map(SimOptions::from_matches);
        let check =
            matches.subcommand_matches("lab").and_then(|lab| lab.subcommand_matches("check"));
        Self {
            command: command.unwrap_or_else(|error| error.exit()),
            clock_offset: clock_offset.copied().unwrap_or_default(),
            clients: clients.unwrap_or_default(),
            sim: sim.transpose().unwrap_or_else(|error| error.exit()).unwrap_or_default(),
            check: check.map_or_default(CheckLevels::from_matches),
            concurrency: ConcurrencyArgs::from_matches(cluster)
                .unwrap_or_else(|error| error.exit()),
        }
    }
}

/// The options of `meridian start`.
#[derive(Clone, Debug, Args)]
pub struct StartArgs {
    /// The node's configuration, a TOML file (there are samples in the folder examples)
    #[arg(long, value_name = "FILE")]
    pub config: PathBuf,
    /// Add this node to a running cluster, through the node with this address
    ///
    /// It is the `address` of any running node, not its SQL address. It is ignored once this node
    /// has joined.
    #[arg(long, value_name = "HOST:PORT", value_parser = crate::address::address)]
    pub join: Option<Address>,
    /// Address of the read-only web console and the metrics [default: the file's `http`, else off]
    #[arg(long, value_name = "ADDRESS|off", value_parser = crate::address::http)]
    pub http: Option<HttpAddress>,
    /// Log filter for stderr, e.g. `info` [default: the file's, else `$RUST_LOG`, else warn]
    #[arg(long, value_name = "FILTER")]
    pub log: Option<String>,
}

#[cfg(test)]
mod tests {
    use clap::CommandFactory;
    use meridian_txn::{PlacementChange, SplitOptions};

    use super::*;
    use crate::address::address;
    use meridian_txn::CommitProtocol;
    use std::time::Duration;

    fn parse(args: &[&str]) -> Result<DemoArgs, clap::Error> {
        let cli = Cli::try_parse_from([&["meridian"], args].concat())?;
        Ok(cli.into_demo().expect("a demo"))
    }

    #[test]
    fn the_definition_holds_together() {
        Cli::command().debug_assert();
    }

    #[test]
    fn demo_is_what_runs_without_a_command() {
        let plain = parse(&["--port", "6000", "--epsilon", "250us"]).expect("valid");
        let named = parse(&["demo", "--port", "6000", "--epsilon", "250us"]).expect("valid");
        assert_eq!(format!("{plain:?}"), format!("{named:?}"));
        assert_eq!((plain.port, plain.epsilon), (6000, Duration::from_micros(250)));
        let default = parse(&[]).expect("valid");
        assert_eq!((default.port, default.epsilon), (5433, Duration::from_millis(4)));
        assert_eq!(default.data_dir, PathBuf::from("./meridian-data"));
        assert_eq!(SplitOptions::from(default.splits), SplitOptions::default());
        assert_eq!(default.protocol, CommitProtocol::CommitWait);
        assert_eq!(default.retention, meridian_txn::DEFAULT_RETENTION);
        let kept = parse(&["--retention", "10s"]).expect("valid").retention;
        assert_eq!(kept, Duration::from_secs(10));
        let two_phase = parse(&["--protocol", "two_phase"]).expect("valid");
        assert_eq!(two_phase.protocol, CommitProtocol::TwoPhase);
        assert_eq!(PlacementChange::from(default.placement), PlacementChange::default());
        let placement = parse(&["--voters", "5", "--regions", "us,eu", "--leader-region", "eu"]);
        let placement = PlacementChange::from(placement.expect("valid").placement);
        assert_eq!((placement.voters, placement.read_only), (Some(5), None));
        assert_eq!(placement.regions, Some(vec!["us".to_owned(), "eu".to_owned()]));
        assert_eq!(placement.leader_region, Some(Some("eu".to_owned())));
        let args =
            ["--split-size", "1MiB", "--split-load", "off", "--merge-after", "1m"].as_slice();
        let splits = SplitOptions::from(parse(args).expect("valid").splits);
        assert_eq!((splits.split_size, splits.split_load), (Some(1 << 20), None));
        assert_eq!(splits.merge_after, Some(Duration::from_secs(60)));
    }

    #[test]
    fn an_address_is_read_and_written() {
        for text in ["127.0.0.1:5433", "db.example.com:1", "[::1]:65535"] {
            assert_eq!(address(text).expect("valid").to_string(), text);
        }
    }

    #[test]
    fn mistakes_are_refused() {
        for args in [
            &["--nodes", "10"][..],
            &["--nodes", "0"],
            &["--port", "0"],
            &["--port", "70000"],
            &["--epsilon", "soon"],
            &["--epsilon", "10001ms"],
            &["--split-size", "64"],
            &["--split-load", "0"],
            &["--split-load-window", "off"],
            &["--merge-after", "5"],
            &["--protocol", "percolator"],
            &["--epoch", "0ms"],
            &["--partitions", "0"],
            &["--retention", "9s"],
            &["--ephemeral", "--data-dir", "x"],
            &["--port", "6000", "demo"],
            &["serve"],
            &["start"],
            &["status", "--json", "--watch"],
            &["status", "--connect", "nowhere"],
            &["status", "--connect", "127.0.0.1:0"],
        ] {
            assert_eq!(parse(args).expect_err("refused").exit_code(), 2, "{args:?}");
        }
    }
}
