//! The options of `lab compare` for scripts, the kind of load, and the network.

use std::num::ParseFloatError;

use clap::{ArgMatches, Args, Command, FromArgMatches};

#[derive(Args)]
struct Options {
    /// SQL file that creates and fills the tables of the scripts; may be repeated
    #[arg(long, value_name = "FILE")]
    setup: Vec<String>,
    /// pgbench script (a file, `tpcb-like`, `simple-update` or `select-only`), with its weight in the mix; may be repeated
    #[arg(long, value_name = "FILE[@WEIGHT]")]
    script: Vec<String>,
    /// Variable for the scripts; may be repeated
    #[arg(long, short = 'D', value_name = "NAME=VALUE")]
    define: Vec<String>,
    /// Open loop: transactions per second over the whole cluster, with Poisson arrivals
    #[arg(long, value_name = "RATE,...", value_delimiter = ',')]
    rate: Vec<f64>,
    /// `tpcc`: terminals of each warehouse [default: 10; 1 with --no-wait]
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    terminals: Vec<u64>,
    /// `micro`: whether a transaction starts in a partition that its region leads [default: true]
    #[arg(long, value_name = "BOOL,...", value_delimiter = ',')]
    local: Vec<bool>,
    /// The most by which a message between nodes is delayed at random
    #[arg(long, value_name = "DURATION,...", value_delimiter = ',')]
    jitter: Vec<String>,
    /// Share of messages that are lost and sent again, such as 0.01 or 1%
    #[arg(long, value_name = "SHARE,...", value_delimiter = ',', value_parser = share)]
    loss: Vec<f64>,
    /// Bandwidth of each direction between two nodes, such as 100Mbit
    #[arg(long, value_name = "BANDWIDTH,...", value_delimiter = ',')]
    bandwidth: Vec<String>,
}

fn share(text: &str) -> Result<f64, ParseFloatError> {
    text.strip_suffix('%')
        .map_or_else(|| text.parse(), |percent| Ok(percent.parse::<f64>()? / 100.0))
}

/// The parsed options.
#[derive(Clone, Debug, Default)]
pub struct LoadArgs {
    /// The files of `--setup`, one on each line.
    pub setup: Option<String>,
    /// `--script`.
    pub script: Vec<String>,
    /// `--define`.
    pub define: Vec<String>,
    /// `--rate`.
    pub rate: Vec<f64>,
    /// `--terminals`.
    pub terminals: Vec<u64>,
    /// `--local`.
    pub local: Vec<bool>,
    /// `--jitter`.
    pub jitter: Vec<String>,
    /// `--loss`.
    pub loss: Vec<f64>,
    /// `--bandwidth`.
    pub bandwidth: Vec<String>,
}

impl FromArgMatches for LoadArgs {
    fn from_arg_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let mut args = Self::default();
        args.update_from_arg_matches(matches).map(|()| args)
    }

    fn update_from_arg_matches(&mut self, matches: &ArgMatches) -> Result<(), clap::Error> {
        let Self { setup, script, define, rate, terminals, local, jitter, loss, bandwidth } =
            self.clone();
        let setup = Vec::from_iter(setup);
        let mut options =
            Options { setup, script, define, rate, terminals, local, jitter, loss, bandwidth };
        options.update_from_arg_matches(matches)?;
        let Options { setup, script, define, rate, terminals, local, jitter, loss, bandwidth } =
            options;
        let setup = (!setup.is_empty()).then(|| setup.join("\n"));
        *self = Self { setup, script, define, rate, terminals, local, jitter, loss, bandwidth };
        Ok(())
    }
}

impl Args for LoadArgs {
    fn group_id() -> Option<clap::Id> {
        Options::group_id()
    }

    fn augment_args(command: Command) -> Command {
        Options::augment_args(command)
    }

    fn augment_args_for_update(command: Command) -> Command {
        Options::augment_args_for_update(command)
    }
}
