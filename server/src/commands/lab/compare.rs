//! `meridian lab compare`: the standard comparison of protocols, configured by flags.

use clap::Args;
use meridian_lab::experiments::{Experiment, ExperimentError};
use meridian_replication::net::Topology;

pub use super::client_args::ClientArgs;
pub use super::load_args::LoadArgs;
use super::run::{AlsoArgs, OutputArgs, SweepError, perform};

/// The options of `meridian lab compare`. They become a file, which is where they are checked.
#[derive(Clone, Debug, Args)]
pub struct CompareArgs {
    /// Shipped topologies, or files of round trips
    #[arg(long, value_name = "NAME|FILE,...", value_delimiter = ',', default_value = "us-eu-3")]
    pub topology: Vec<String>,
    /// Use only these regions of the topology, in this order
    #[arg(long, value_name = "REGION,...", value_delimiter = ',')]
    pub only: Vec<String>,
    /// Uncertainties of the clocks, up to 10s [default: 0ms to 100ms; with a workload, 0ms,4ms,40ms]
    #[arg(long, value_name = "DURATION,...", value_delimiter = ',')]
    pub epsilon: Vec<String>,
    /// Protocols: `commit_wait`, `two_phase`, `calvin`, `optimistic`, `parallel_commit`, `hlc` or `oracle`
    #[arg(
        long,
        value_name = "NAME,...",
        value_delimiter = ',',
        default_value = "commit_wait,two_phase,calvin"
    )]
    pub protocol: Vec<String>,
    /// Epoch lengths of `calvin` [default: 10ms]
    #[arg(long, value_name = "DURATION,...", value_delimiter = ',')]
    pub epoch: Vec<String>,
    /// Nodes in each region
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    pub nodes: Vec<u64>,
    /// Replicas of each tablet
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    pub replicas: Vec<u64>,
    /// Region of the leaders
    #[arg(long, value_name = "REGION,...", value_delimiter = ',')]
    pub leader: Vec<String>,
    /// Workload: `rows`, `tpcc`, `tpcb`, `ycsb`, `smallbank`, `micro` or `anomalies` [default: `rows` beside a test
    /// of causal order; `micro` with one of its options]
    #[arg(long, value_name = "NAME")]
    pub workload: Option<String>,
    /// `tpcc`, `micro`: whether a transaction is one CALL of a procedure
    #[arg(long, value_name = "BOOL,...", value_delimiter = ',', num_args = 0..=1, default_missing_value = "true")]
    pub procedures: Vec<bool>,
    /// `ycsb`: the mix, from `a` to `f`
    #[arg(long, value_name = "LETTER,...", value_delimiter = ',')]
    pub mix: Vec<String>,
    /// `ycsb`, `smallbank`, `micro`: number of rows
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    pub rows: Vec<u64>,
    /// `ycsb`, `smallbank`, `tpcb`, `micro`: number of tablets of each table
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    pub partitions: Vec<u64>,
    /// `micro`: share of transactions that span two partitions
    #[arg(long, value_name = "SHARE,...", value_delimiter = ',')]
    pub distributed: Vec<f64>,
    /// `rows`: insert, update, read or `stale_read`
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub operation: Vec<String>,
    /// `rows`: number of tablets in a transaction
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    pub participants: Vec<u64>,
    /// `rows`, `smallbank`, `micro`: number of hot rows that all clients choose from
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    pub hot: Vec<u64>,
    /// Clients in each region
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    pub clients: Vec<u64>,
    /// The region where the clients are, or `leader` [default: all]
    #[arg(long, value_name = "REGION,...", value_delimiter = ',')]
    pub from: Vec<String>,
    /// `tpcc`: number of warehouses
    #[arg(long, value_name = "N,...", value_delimiter = ',')]
    pub warehouses: Vec<u64>,
    /// `tpcc`: fraction of the specified number of rows
    #[arg(long, value_name = "SHARE,...", value_delimiter = ',')]
    pub scale: Vec<f64>,
    /// `tpcc`: the share of items that come from another warehouse
    #[arg(long, value_name = "SHARE,...", value_delimiter = ',')]
    pub remote: Vec<f64>,
    /// `tpcc`: no keying or think time
    #[arg(long)]
    pub no_wait: bool,
    /// Duration of the measurement [default: 10s; 10min for `tpcc` with its keying and think times]
    #[arg(long, value_name = "DURATION", default_value = "", hide_default_value = true)]
    pub duration: String,
    /// Warm-up time before measurement starts
    #[arg(long, value_name = "DURATION", default_value = "2s")]
    pub warm_up: String,
    /// Number of repetitions of each run
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub repetitions: u64,
    /// Random seed
    #[arg(long, value_name = "N", default_value_t = 1)]
    pub seed: u64,
    /// The user's own workload, open-loop load, and the network.
    #[command(flatten)]
    pub load: LoadArgs,
    /// What is to be done beside that.
    #[command(flatten)]
    pub also: AlsoArgs,
    /// Where the results go, and how it is run.
    #[command(flatten)]
    pub output: OutputArgs,
}

/// A line for what is given; a list if there are several.
pub(super) fn line<T>(text: &mut String, key: &str, values: &[T], written: impl Fn(&T) -> String) {
    match values {
        [] => {}
        [only] => *text += &format!("{key} = {}\n", written(only)),
        several => {
            let list: Vec<_> = several.iter().map(written).collect();
            *text += &format!("{key} = [{}]\n", list.join(", "));
        }
    }
}

/// These values, unless some are given.
fn or<T: Clone>(given: &mut Vec<T>, default: &[T]) {
    if given.is_empty() {
        given.extend_from_slice(default);
    }
}

impl CompareArgs {
    /// Fills in the defaults that depend on other options. Only the default comparison is left without
    /// a workload (`docs/experiments/epsilon.md`).
    fn completed(mut self) -> Self {
        if self.workload.is_none() {
            self.choose_workload();
        }
        let epsilons: &[u32] =
            if self.workload.is_none() { &[0, 10, 20, 30, 40, 60, 100] } else { &[0, 4, 40] };
        or(&mut self.epsilon, &epsilons.iter().map(|ms| format!("{ms}ms")).collect::<Vec<_>>());
        if self.duration.is_empty() {
            // A terminal with keying and think times enters about one order in a minute.
            let waits = !self.no_wait && self.load.rate.is_empty();
            let is_slow = waits && self.workload.as_deref() == Some("tpcc");
            self.duration.push_str(if is_slow { "10min" } else { "10s" });
        }
        self
    }

    /// The same without the defaults of a simulated cluster, so that only given options are reported as ineffective.
    fn completed_for_servers(self, defaulted: &[String]) -> Self {
        let mut args = Self { epsilon: self.epsilon.clone(), ..self.completed() };
        args.workload.get_or_insert_with(|| "rows".to_owned());
        for (name, values) in [("topology", &mut args.topology), ("protocol", &mut args.protocol)] {
            if defaulted.iter().any(|it| it == name) {
                values.clear();
            }
        }
        args
    }

    /// Names the workload that the other options belong to, if they belong to one.
    fn choose_workload(&mut self) {
        let load = &self.load;
        let micro = [
            self.hot.len(),
            self.rows.len(),
            self.partitions.len(),
            self.distributed.len(),
            self.procedures.len(),
            self.clients.len(),
            self.from.len(),
            load.local.len(),
        ];
        let has_one_region = |name: &String| {
            Topology::load_only(name, &self.only).is_ok_and(|it| it.regions().len() < 2)
        };
        let suits_pairs = load.rate.is_empty()
            && !(self.also.check || self.also.records)
            && !self.topology.iter().any(has_one_region);
        let name = if load.setup.is_some() || !load.script.is_empty() {
            "script"
        } else if !self.operation.is_empty() || !self.participants.is_empty() {
            "rows"
        } else if micro.iter().any(|given| *given > 0) {
            self.complete_micro();
            "micro"
        } else if suits_pairs {
            return;
        } else {
            "rows"
        };
        self.workload = Some(name.to_owned());
    }

    /// The sweep of `docs/experiments/compare.toml`.
    fn complete_micro(&mut self) {
        or(&mut self.hot, &[1_000, 10]);
        let hot = self.hot.iter().max().copied().unwrap_or_default();
        or(&mut self.rows, &[hot.saturating_add(9_000)]);
        or(&mut self.distributed, &[0.0, 1.0]);
        or(&mut self.clients, if self.load.rate.is_empty() { &[4] } else { &[] });
        or(&mut self.procedures, &[true]);
    }

    /// The experiment, as a file would have it.
    fn text(&self, further: &ClientArgs) -> String {
        let quoted = |text: &String| toml::Value::from(text.as_str()).to_string();
        let mut text = "name = \"compare\"\n".to_owned();
        if self.workload.is_none() && further.skew.is_empty() {
            text += default_description();
            text += "worst-skew-for-pairs = true\n";
        }
        line(&mut text, "topology", &self.topology, quoted);
        if !self.only.is_empty() {
            let names = self.only.iter().map(|name| name.trim()).collect::<Vec<_>>();
            text += &format!("only = {}\n", toml::Value::from(names));
        }
        line(&mut text, "nodes", &self.nodes, u64::to_string);
        line(&mut text, "replicas", &self.replicas, u64::to_string);
        line(&mut text, "leader", &self.leader, quoted);
        line(&mut text, "epsilon", &self.epsilon, quoted);
        line(&mut text, "protocol", &self.protocol, quoted);
        line(&mut text, "epoch", &self.epoch, quoted);
        let (load, number) = (&self.load, |number: &f64| toml::Value::from(*number).to_string());
        line(&mut text, "jitter", &load.jitter, quoted);
        line(&mut text, "loss", &load.loss, number);
        line(&mut text, "bandwidth", &load.bandwidth, quoted);
        line(&mut text, "warm-up", std::slice::from_ref(&self.warm_up), quoted);
        line(&mut text, "duration", std::slice::from_ref(&self.duration), quoted);
        line(&mut text, "repetitions", &[self.repetitions], u64::to_string);
        line(&mut text, "seed", &[self.seed], u64::to_string);
        text += match self.workload {
            Some(_) => "\n[workload]\n",
            None => "\n[workload]\nname = [\"rows\", \"pairs\"]\nthink = \"10ms\"\n",
        };
        line(&mut text, "name", self.workload.as_slice(), quoted);
        line(&mut text, "setup", load.setup.as_slice(), |files| match files.contains('\n') {
            // A plain list would sweep.
            true => format!("[{}]", toml::Value::from(files.lines().collect::<Vec<_>>())),
            false => quoted(files),
        });
        line(&mut text, "script", &load.script, quoted);
        line(&mut text, "define", &load.define, quoted);
        line(&mut text, "rate", &load.rate, |rate| number(rate).trim_end_matches(".0").to_owned());
        line(&mut text, "terminals", &load.terminals, u64::to_string);
        line(&mut text, "local", &load.local, bool::to_string);
        line(&mut text, "procedures", &self.procedures, bool::to_string);
        line(&mut text, "mix", &self.mix, quoted);
        line(&mut text, "rows", &self.rows, u64::to_string);
        line(&mut text, "partitions", &self.partitions, u64::to_string);
        line(&mut text, "distributed", &self.distributed, |share| format!("{share:?}"));
        line(&mut text, "operation", &self.operation, quoted);
        line(&mut text, "participants", &self.participants, u64::to_string);
        line(&mut text, "spread", &further.spread, bool::to_string);
        line(&mut text, "hot", &self.hot, u64::to_string);
        line(&mut text, "clients", &self.clients, u64::to_string);
        line(&mut text, "from", &self.from, quoted);
        line(&mut text, "warehouses", &self.warehouses, u64::to_string);
        line(&mut text, "scale", &self.scale, |scale| format!("{scale:?}"));
        line(&mut text, "remote", &self.remote, |share| format!("{share:?}"));
        line(&mut text, "waits", if self.no_wait { &[false] } else { &[] }, bool::to_string);
        self.also.added(text)
    }
}

/// The lines `title` and `about` of the shipped experiment that the default comparison equals.
fn default_description() -> &'static str {
    let text = include_str!("../../../../docs/experiments/epsilon.toml");
    let lines = text.find("title = ").zip(text.find("topology = "));
    lines.map_or("", |(from, to)| &text[from..to])
}

/// Names the option in place of the line.
fn of_option(error: ExperimentError, text: &str) -> ExperimentError {
    let line = error.line.and_then(|line| text.lines().nth(line - 1));
    let key = line.and_then(|line| line.split(" = ").next()).unwrap_or("the options");
    let option = match key {
        "name" => "--workload".to_owned(),
        "the options" => key.to_owned(),
        key => format!("--{key}"),
    };
    ExperimentError { file: option, line: None, problem: error.problem }
}

/// Runs the experiment.
///
/// # Errors
/// [`SweepError`].
pub async fn run(args: CompareArgs) -> Result<(), SweepError> {
    run_with(args, ClientArgs::default()).await
}

/// The same, with the options that say where clients connect.
///
/// # Errors
/// [`SweepError`].
pub async fn run_with(mut args: CompareArgs, clients: ClientArgs) -> Result<(), SweepError> {
    if clients.replaces_protocols() {
        args.protocol.clear();
    }
    if !clients.spread.is_empty() {
        args.workload.get_or_insert_with(|| "rows".to_owned());
    }
    if args.workload.is_none() && !clients.isolation_level.is_empty() {
        // The default comparison has no conflicts, so all levels would look alike.
        args.choose_workload();
        args.workload.get_or_insert_with(|| "anomalies".to_owned());
    }
    let args = if clients.url.is_empty() {
        args.completed()
    } else {
        args.completed_for_servers(&clients.defaulted)
    };
    let invalid = |problem| ExperimentError { file: "--url".to_owned(), line: None, problem };
    let text = clients.text().map_err(invalid)? + &args.text(&clients);
    let experiment =
        Experiment::read("compare.toml", &text).map_err(|error| of_option(error, &text))?;
    match perform(experiment, &args.output, &clients.url).await {
        Err(SweepError::Experiment(error)) => Err(of_option(error, &text).into()),
        done => done.map(drop),
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;
    use crate::cli::{Cli, Command, LabCommand};

    fn read(args: &[&str]) -> Result<Experiment, String> {
        let cli = Cli::try_parse_from([&["meridian", "lab", "compare"], args].concat());
        let Command::Lab(LabCommand::Compare(args)) = cli.expect("parses").into_command() else {
            panic!("another command");
        };
        let text = args.completed().text(&ClientArgs::default());
        let read = Experiment::read("compare.toml", &text);
        read.map_err(|error| of_option(error, &text).to_string())
    }

    #[test]
    fn options_become_an_experiment() {
        let experiment = read(&["--operation", "read", "--epsilon", "0ms,4ms", "--clients", "1,8"])
            .expect("valid");
        assert_eq!(experiment.swept, ["epsilon", "protocol", "clients"]);
        assert_eq!(experiment.runs.len(), 12);
        read(&["--workload", "tpcc", "--warehouses", "3", "--no-wait"]).expect("valid");
    }

    #[test]
    fn the_defaults_are_shipped_experiments() {
        for (args, text) in [
            (&[][..], include_str!("../../../../docs/experiments/epsilon.toml")),
            (&["--clients", "4"], include_str!("../../../../docs/experiments/compare.toml")),
        ] {
            let mut shipped = Experiment::read("compare.toml", text).expect("valid");
            let mut default = read(args).expect("valid");
            assert_eq!(default.runs[0].1.about == shipped.runs[0].1.about, args.is_empty());
            for (_, settings) in shipped.runs.iter_mut().chain(&mut default.runs) {
                (settings.title, settings.about) = Default::default();
                "compare".clone_into(&mut settings.name);
            }
            assert_eq!(default.runs, shipped.runs);
        }
    }

    #[test]
    fn scripts_and_the_network_have_options() {
        let args = "--script a@2 --script b -D x=1 --rate 60,0.5 --loss 1% --epsilon 4ms";
        let experiment = read(&args.split(' ').collect::<Vec<_>>()).expect("valid");
        assert_eq!(experiment.swept, ["protocol", "rate"]);
        let (values, settings) = &experiment.runs[0];
        assert_eq!(values, &["commit_wait", "60"]);
        assert_eq!(settings.loss.to_string(), "0.01");
        assert_eq!(settings.workload.script, ["a@2", "b"]);
        assert_eq!(settings.workload.define, ["x=1"]);
    }

    #[test]
    fn mistakes_are_told_with_their_option() {
        let error = read(&["--epsilon", "4"]).expect_err("no unit");
        assert!(error.starts_with("--epsilon: \"4\": "), "{error}");
        let error = read(&["--protocol", "paxos"]).expect_err("unknown");
        assert!(error.starts_with("--protocol: unknown variant `paxos`"), "{error}");
        assert_eq!(
            read(&["--workload", "tpcc", "--clients", "3"]).expect_err("foreign"),
            "--clients: the workload tpcc has no clients"
        );
    }
}
