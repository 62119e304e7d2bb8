//! `meridian sim`: runs deterministic simulations ([`meridian_server_harness::simulation`]).
//!
//! Each seed runs in its own process. A campaign prints the command for each failure, which repeats
//! it with an event log (`--replay`) or reduces it (`--minimize`).

mod campaign;
mod minimize;
#[cfg(feature = "mutants")]
mod mutants;
mod options;

use std::io;
use std::path::PathBuf;

use clap::Args;
use meridian_lab::workloads;
use meridian_server_harness::simulation::{Clocks, EventLog, Kind, Plan, play};
use meridian_server_node::console::say;
use meridian_server_node::options::protocol;
use meridian_txn::CommitProtocol;

use self::campaign::Task;
pub use self::options::SimOptions;

/// The options of `meridian sim`.
#[derive(Clone, Debug, Args)]
pub struct SimArgs {
    /// Run one seed, in this process
    #[arg(long, value_name = "N", conflicts_with = "count")]
    pub seed: Option<u64>,
    /// Number of seeds, each run in its own process
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub count: u64,
    /// First seed
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub from: u64,
    /// Number of concurrent runs [default: the number of processors]
    #[arg(long, value_name = "N")]
    pub jobs: Option<usize>,
    /// Protocols, also `optimistic`, `parallel_commit`, `hlc` and `oracle`; a campaign runs each seed
    /// with each of them
    #[arg(long, value_name = "NAME,...", default_value = "commit_wait,two_phase,calvin",
          value_delimiter = ',', value_parser = protocol)]
    pub protocol: Vec<CommitProtocol>,
    /// Whether clock errors stay within the declared uncertainty; beyond it, violations are only
    /// counted
    #[arg(long, value_name = "WHERE", value_enum, default_value_t)]
    pub clocks: Clocks,
    /// Inject only these kinds of faults [default: chosen by the seed]
    #[arg(long, value_name = "KIND,...", value_enum, value_delimiter = ',')]
    pub kinds: Option<Vec<Kind>>,
    /// Run only these of the seed's workloads; a seed that has none of them runs one of them
    /// instead
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub workloads: Option<Vec<String>>,
    /// Inject only these faults, numbered as in the `--replay` output, or `none`
    #[arg(long, value_name = "N,...", value_parser = numbers)]
    pub faults: Option<Numbers>,
    /// Print the event log to stderr, in the order of virtual time
    #[arg(long, requires = "seed")]
    pub replay: bool,
    /// Find the workloads and faults that a seed needs to fail
    #[arg(long, requires = "seed")]
    pub minimize: bool,
    /// Write the clients' histories into this folder: JSON lines, and EDN where Jepsen has the
    /// workload
    #[arg(long, value_name = "DIR", requires = "seed")]
    pub histories: Option<PathBuf>,
    /// Print the seed's report as one line of JSON
    #[arg(long, requires = "seed")]
    pub json: bool,
    /// Check that simulations find the bugs that can be injected into the protocols: one, or all
    #[cfg(feature = "mutants")]
    #[arg(long, value_name = "NAME", num_args = 0..=1, default_missing_value = "all")]
    pub mutants: Option<String>,
}

/// Places in a list.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Numbers(pub Vec<usize>);

fn numbers(text: &str) -> Result<Numbers, String> {
    if text == "none" {
        return Ok(Numbers::default());
    }
    let numbers = text.split(',').map(|number| number.trim().parse());
    numbers
        .collect::<Result<_, _>>()
        .map(Numbers)
        .map_err(|_| "numbers look like 3,7,12".to_owned())
}

/// Why a simulation is no success.
#[derive(Debug, thiserror::Error)]
pub enum SimError {
    /// Something was violated.
    #[error("{0}")]
    Violated(String),
    /// There is no such workload.
    #[error("there is no workload {0:?}; there are {all}", all = workloads::all().join(", "))]
    Workload(String),
    /// The system refuses something.
    #[error("{0}")]
    Io(#[from] io::Error),
}

/// Runs what is asked for.
///
/// # Errors
/// [`SimError`], also when something was violated.
pub fn run(args: &SimArgs) -> Result<(), SimError> {
    let protocols = args.protocol.iter().copied().map(Into::into).collect();
    run_with(args, &SimOptions { protocols, ..SimOptions::default() })
}

/// [`run`] with any protocol, an isolation level and a lock policy.
///
/// # Errors
/// As for [`run`].
pub fn run_with(args: &SimArgs, options: &SimOptions) -> Result<(), SimError> {
    let known = workloads::all();
    for name in args.workloads.iter().flatten() {
        if !known.iter().any(|workload| workload == name) {
            return Err(SimError::Workload(name.clone()));
        }
    }
    #[cfg(feature = "mutants")]
    if let Some(name) = &args.mutants {
        return mutants::hunt(args, options, name);
    }
    let Some(seed) = args.seed else { return campaign::run(args, options) };
    if args.minimize {
        return minimize::run(args, options, seed);
    }
    one(args, options, seed)
}

/// One seed, here.
fn one(args: &SimArgs, options: &SimOptions, seed: u64) -> Result<(), SimError> {
    let task @ Task { protocol, concurrency, .. } = Task::of(args, options, seed);
    let draw =
        |names: &[_]| Plan::draw_preset(seed, protocol, args.clocks, args.kinds.as_deref(), names);
    let mut plan = draw(&concurrency.workloads(seed));
    if let Some(wanted) = &args.workloads
        && !wanted.iter().any(|name| plan.has_workload(name))
    {
        // Only one, so that `--minimize` has no workload to remove, which would change the plan.
        let chosen = usize::try_from(seed).unwrap_or_default() % wanted.len().max(1);
        let mut names = workloads::all();
        names.retain(|name| wanted.get(chosen).is_some_and(|chosen| chosen == name));
        plan = draw(&names);
    }
    plan.keep(args.workloads.as_deref(), args.faults.as_ref().map(|faults| &*faults.0));
    let plan = plan.with_concurrency(concurrency);
    let report = play(plan, EventLog { enabled: args.replay }, args.histories.as_deref())?;
    if args.json {
        say(&serde_json::to_string(&report).map_err(io::Error::other)?)?;
    } else {
        for violation in &report.violations {
            say(&format!("{violation}\n"))?;
        }
        say(&report.summary())?;
    }
    if report.has_failed(args.clocks) {
        let (violations, command) = (report.violations.len(), task.command());
        return Err(SimError::Violated(format!(
            "{violations} violations. To repeat it:\n    {command} --replay"
        )));
    }
    Ok(())
}
