//! The options of `meridian demo`.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use meridian_server_node::options::splits::{Limit, load, size, wait, window};
use meridian_server_node::options::{epoch, epsilon, protocol, retention};
use meridian_txn::{CommitProtocol, PlacementChange, Policy, SplitOptions};

use super::RunOptions;
use crate::address::HttpAddress;

/// What `demo` is told.
#[derive(Clone, Debug, Args)]
pub struct PlacementArgs {
    /// Default number of voting replicas of a tablet [default: 3]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    pub voters: Option<u8>,
    /// Default regions of the voters, in order of preference [default: any]
    #[arg(long, value_name = "REGION,...", value_delimiter = ',')]
    pub regions: Option<Vec<String>>,
    /// Default preferred region of the leader [default: where the table was created]
    #[arg(long, value_name = "REGION")]
    pub leader_region: Option<String>,
    /// Regions that get a non-voting replica
    #[arg(long, value_name = "REGION,...", value_delimiter = ',')]
    pub read_only: Option<Vec<String>>,
}

impl From<PlacementArgs> for PlacementChange {
    fn from(args: PlacementArgs) -> Self {
        Self {
            voters: args.voters,
            regions: args.regions,
            read_only: args.read_only,
            leader_region: args.leader_region.map(Some),
        }
    }
}

/// The options of `meridian demo`.
#[derive(Clone, Debug, Args)]
pub struct DemoArgs {
    /// Folder for the cluster's data, created if it does not exist
    #[arg(long, value_name = "DIR", default_value = "./meridian-data")]
    pub data_dir: PathBuf,
    /// Keep the data in memory and discard it on exit
    #[arg(long, conflicts_with = "data_dir")]
    pub ephemeral: bool,
    /// Port of the first node; the others follow
    #[arg(long, value_name = "PORT", default_value_t = 5433,
          value_parser = clap::value_parser!(u16).range(1..))]
    pub port: u16,
    /// Address of the web console and the metrics [default: 127.0.0.1:8080, or a free port]
    #[arg(long, value_name = "ADDRESS|off", value_parser = crate::address::http)]
    pub http: Option<HttpAddress>,
    /// Regions and the round trips between them: a shipped name or a CSV file
    ///
    /// Shipped: us-eu-3, world-10, metro-3, spanner-osdi12, local (three nodes, no added latency)
    /// and one-region. A file holds round-trip times in milliseconds: a matrix whose first row and
    /// first column name the regions, or one pair per row (src,dst,mean).
    #[arg(long, value_name = "NAME|FILE", default_value = "us-eu-3")]
    pub topology: String,
    /// Use only these regions of the topology, in this order
    #[arg(long, value_name = "REGION,...", value_delimiter = ',')]
    pub only: Vec<String>,
    /// Number of nodes, 1 to 9, spread over the regions in turn [default: one per region]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(1..=9))]
    pub nodes: Option<u8>,
    /// Uncertainty of every node's clock: half of TrueTime's interval, up to 10s
    #[arg(long, value_name = "DURATION", default_value = "4ms", value_parser = epsilon)]
    pub epsilon: Duration,
    /// Default commit protocol (`SET meridian.commit_protocol`)
    ///
    /// `commit_wait` acknowledges a commit when its timestamp has certainly passed, which gives
    /// external consistency. `two_phase` is the same without the wait, and is serializable.
    /// `optimistic` validates reads at commit instead of locking them. `parallel_commit` commits to
    /// several tablets in one round of replication.
    ///
    /// The others are chosen permanently when the cluster is created. `hlc` takes timestamps from
    /// hybrid logical clocks, and `oracle` from one node. `calvin` orders transactions globally
    /// before it executes them.
    #[arg(long, value_name = "NAME", default_value = "commit_wait", value_parser = protocol)]
    pub protocol: CommitProtocol,
    /// Epoch length of `calvin`: how long it batches transactions before ordering them
    #[arg(long, value_name = "DURATION", default_value = "10ms", value_parser = epoch)]
    pub epoch: Duration,
    /// Number of partitions among the nodes of a region under `calvin`; with 1, every node has all
    /// rows
    #[arg(long, value_name = "N", default_value_t = 1, value_parser = clap::value_parser!(u8).range(1..=9))]
    pub partitions: u8,
    /// How long old row versions are kept, which limits reads in the past
    #[arg(long, value_name = "DURATION", default_value = "1h", value_parser = retention)]
    pub retention: Duration,
    /// Where replicas go when a table asks for nothing.
    #[command(flatten)]
    pub placement: PlacementArgs,
    /// When tablets split and merge by themselves.
    #[command(flatten)]
    pub splits: SplitArgs,
    /// Spread replicas evenly and place leaders by their load, as far as placements allow
    #[arg(long)]
    pub balance: bool,
    /// Stop a node whose clock is provably outside its uncertainty, as a real cluster does
    #[arg(long)]
    pub check_clocks: bool,
    /// Random seed (network jitter, election timeouts, ...) [default: a new one for each start]
    #[arg(long, value_name = "N")]
    pub seed: Option<u64>,
    /// Log filter for stderr, e.g. `info` or `warn,meridian_sql=debug` [default: `$RUST_LOG`, else
    /// warn]
    #[arg(long, value_name = "FILTER")]
    pub log: Option<String>,
}

impl DemoArgs {
    /// The options that are not part of a [`DemoConfig`](super::config::DemoConfig).
    #[must_use]
    pub fn run_options(&self) -> RunOptions {
        RunOptions {
            // A stopped node keeps its replicas, however long it is away.
            policy: Policy { balance: self.balance, replace_after: None },
            checks_clocks: self.check_clocks,
            http: self.http.clone(),
            ..RunOptions::default()
        }
    }
}

/// What `demo` is told.
#[derive(Clone, Copy, Debug, Args)]
pub struct SplitArgs {
    /// Split tablets larger than this; `off` disables these splits and all merges
    #[arg(long, value_name = "SIZE", default_value = "64MiB", value_parser = size)]
    pub split_size: Limit<u64>,
    /// Split tablets with more requests per second than this; `off` disables it
    #[arg(long, value_name = "N", default_value = "2500", value_parser = load)]
    pub split_load: Limit<u32>,
    /// Window over which requests are counted
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = window)]
    pub split_load_window: Duration,
    /// Merge small adjacent tablets after this time with little load; `off` disables it
    #[arg(long, value_name = "DURATION", default_value = "5m", value_parser = wait)]
    pub merge_after: Limit<Duration>,
}

impl From<SplitArgs> for SplitOptions {
    fn from(args: SplitArgs) -> Self {
        Self {
            split_size: args.split_size.into(),
            split_load: args.split_load.into(),
            load_window: args.split_load_window,
            merge_after: args.merge_after.into(),
        }
    }
}
