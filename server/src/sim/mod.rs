//! `meridian sim`: whole clusters in virtual time, with clients and accidents drawn from a seed.
//!
//! A seed stands for a plan: how many nodes there are and where, how wrong their clocks are,
//! which of the lab's workloads run, and what happens when: crashes that lose what wasn't synced,
//! pauses, partitions, bad links, clocks that are set, tablets that are split, merged, moved and
//! handed over. Some seeds add outages of minutes, damaged disks or large rows on slow links. Half of the seeds also hold up whoever comes to certain steps of the protocols
//! ([`meridian_truetime::marks`]).
//!
//! ```text
//!   tables ─▶ clients and faults ─▶ all is healed ─▶ at rest? ─▶ a last look ─▶ verdict
//!             6 to 25 virtual seconds               replicas equal            the workloads' checkers
//! ```
//!
//! Then everything must hold that the protocol promises, what was acknowledged must be there, nobody
//! may have been told anything but "try again" or "nobody knows", and no task may have panicked.
//!
//! One seed is one process, and always the same run: the digest of its report is a hash of every
//! message and of when it was delivered. So a campaign prints the command for what fails, and that
//! command shows it again, with the whole story (`--replay`), or finds out what of it was needed
//! (`--minimize`). The plan is drawn before anything happens, so that a part can be left out.
//!
//! # Caveats
//!
//! * A digest holds for one binary: another build may take its tasks in another order.
//! * Clients speak SQL to a session in the same process; the wire protocol is outside.
//! * Only one node's files are damaged in a run, so that an intact copy is always left.

mod campaign;
mod fault;
mod large_rows;
mod minimize;
#[cfg(feature = "mutants")]
mod mutants;
mod plan;
mod report;
mod sessions;
mod severe;
mod stage;
mod story;

use std::io;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::time::Duration;

use clap::Args;
use meridian_lab::workloads;
use meridian_lab::workloads::trial::save;
use meridian_truetime::seeds::{Guard, HANGS};
use meridian_txn::CommitProtocol;

use crate::cli::protocol;
use crate::console::say;
use campaign::Task;
pub use fault::Kind;
pub use plan::Clocks;
use plan::Plan;
use report::Report;
use story::Story;

/// The options of `meridian sim`.
#[derive(Clone, Debug, Args)]
pub struct SimArgs {
    /// One seed, in this process
    #[arg(long, value_name = "N", conflicts_with = "count")]
    pub seed: Option<u64>,
    /// So many seeds, each in a process of its own
    #[arg(long, value_name = "N", default_value_t = 20)]
    pub count: u64,
    /// The first of them
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub from: u64,
    /// How many run at a time [default: as many as there are processors]
    #[arg(long, value_name = "N")]
    pub jobs: Option<usize>,
    /// How transactions commit; several seeds run with each
    #[arg(long, value_name = "NAME,...", default_value = "commit_wait,two_phase,calvin",
          value_delimiter = ',', value_parser = protocol)]
    pub protocol: Vec<CommitProtocol>,
    /// Whether clocks keep to the uncertainty that they declare: beyond it, violations are counted
    #[arg(long, value_name = "WHERE", value_enum, default_value_t)]
    pub clocks: Clocks,
    /// Faults of these kinds [default: the seed says which]
    #[arg(long, value_name = "KIND,...", value_enum, value_delimiter = ',')]
    pub kinds: Option<Vec<Kind>>,
    /// Of a seed's workloads only these
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub workloads: Option<Vec<String>>,
    /// Of the seed's faults only these, by their numbers in the story; `none`
    #[arg(long, value_name = "N,...", value_parser = numbers)]
    pub faults: Option<Numbers>,
    /// Tell on stderr what happens, in the order of virtual time
    #[arg(long, requires = "seed")]
    pub replay: bool,
    /// Find out which workloads and faults a seed needs to fail
    #[arg(long, requires = "seed")]
    pub minimize: bool,
    /// Write what clients did into this folder: JSON lines, and EDN where Jepsen knows the workload
    #[arg(long, value_name = "DIR", requires = "seed")]
    pub histories: Option<PathBuf>,
    /// Print the seed's report as one line of JSON
    #[arg(long, requires = "seed")]
    pub json: bool,
    /// Find the faults that can be switched on in Meridian's own protocols: one, or each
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
    let known = workloads::all();
    for name in args.workloads.iter().flatten() {
        if !known.iter().any(|workload| workload == name) {
            return Err(SimError::Workload(name.clone()));
        }
    }
    #[cfg(feature = "mutants")]
    if let Some(name) = &args.mutants {
        return mutants::hunt(args, name);
    }
    let Some(seed) = args.seed else { return campaign::run(args) };
    if args.minimize {
        return minimize::run(args, seed);
    }
    one(args, seed)
}

/// One seed, here.
fn one(args: &SimArgs, seed: u64) -> Result<(), SimError> {
    let protocol = args.protocol.first().copied().unwrap_or_default();
    let mut plan =
        Plan::draw(seed, protocol, args.clocks, args.kinds.as_deref(), &workloads::all());
    plan.keep(args.workloads.as_deref(), args.faults.as_ref().map(|faults| &*faults.0));
    let report = play(plan, Story { told: args.replay }, args.histories.as_deref())?;
    if args.json {
        say(&serde_json::to_string(&report).map_err(io::Error::other)?)?;
    } else {
        for violation in &report.violations {
            say(&format!("{violation}\n"))?;
        }
        say(&report.summary())?;
    }
    if report.has_failed(args.clocks) {
        let (violations, command) = (report.violations.len(), Task::of(args, seed).command());
        return Err(SimError::Violated(format!(
            "{violations} violations. To see it again:\n    {command} --replay"
        )));
    }
    Ok(())
}

/// Plays a plan; everything that goes wrong is in the report.
fn play(plan: Plan, story: Story, histories: Option<&Path>) -> Result<Report, SimError> {
    let guard = Guard::watch();
    let mut lost = Report::of(&plan);
    let (mut report, trials) = come_to_an_end(HANGS, move || stage::play(&plan, story))?
        .unwrap_or_else(|why| {
            lost.broken = true;
            lost.violations.push(why);
            (lost, Vec::new())
        });
    if guard.panics() > 0 {
        report.broken = true;
        report.violations.push(format!("{} panics, see stderr", guard.panics()));
    }
    report.cpu = report::cpu_time();
    if let Some(folder) = histories {
        for trial in trials {
            let name = format!("{}-{}-{}", report.protocol, report.seed, trial.name());
            save(&*trial, folder, &name)?;
        }
    }
    Ok(report)
}

/// What something comes to on a thread that has done nothing yet, so that what it draws for its maps
/// comes from the seed. Or why it comes to nothing; it may go on then, until the process ends.
fn come_to_an_end<T: Send + 'static>(
    patience: Duration,
    play: impl FnOnce() -> T + Send + 'static,
) -> io::Result<Result<T, String>> {
    let (tell, told) = channel();
    let thread = std::thread::Builder::new().stack_size(meridian_sql::STACK);
    thread.spawn(move || {
        // Too late, nobody listens any more.
        let _ = tell.send(catch_unwind(AssertUnwindSafe(play)));
    })?;
    Ok(match told.recv_timeout(patience) {
        Ok(Ok(played)) => Ok(played),
        Ok(Err(_)) | Err(RecvTimeoutError::Disconnected) => {
            Err("the simulation has panicked".to_owned())
        }
        Err(RecvTimeoutError::Timeout) => {
            Err(format!("the simulation has not ended after {patience:?}"))
        }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn what_comes_to_no_end_is_told() {
        let ended = |patience, play: fn() -> u8| come_to_an_end(patience, play).expect("a thread");
        assert_eq!(ended(HANGS, || 7), Ok(7));
        assert_eq!(ended(HANGS, || panic!("told to")), Err("the simulation has panicked".into()));
        let stalled = ended(Duration::ZERO, || {
            loop {
                std::thread::park();
            }
        });
        assert_eq!(stalled, Err("the simulation has not ended after 0ns".to_owned()));
    }
}
