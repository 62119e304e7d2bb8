//! `meridian lab run`: runs an experiment from a file, each run in its own process.
//!
//! A run in virtual time depends only on its settings and the binary, not on the machine. Finished
//! runs are therefore kept in the results folder, and `--resume` continues an interrupted
//! experiment. Tables are loaded once for all runs that start from the same data.

mod child;
mod error;
mod folder;
mod progress;
mod servers;
mod suite;
mod summary;
mod sweep;

use std::path::{Path, PathBuf};

use clap::Args;
use meridian_lab::experiments::outcome::{Outcome, Results, Run};
use meridian_lab::experiments::{Experiment, ExperimentError, Protocol, Suite};
use meridian_lab::reports::{self, Plot};
use meridian_replication::text_file;
use meridian_server_harness::experiment::inputs;
use meridian_server_harness::experiment::validate::validate;
use meridian_server_node::console::say;
use toml::de::DeTable;

pub use self::child::{OneArgs, one, one_real};
pub use self::error::SweepError;
use self::error::at;
use self::servers::Servers;
use self::sweep::Sweep;
use super::list;

/// The options of `meridian lab run`.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// The experiment: a TOML file, or a name from `meridian lab list`
    #[arg(value_name = "NAME|FILE")]
    pub file: PathBuf,
    /// Settings to turn on in addition to the file's.
    #[command(flatten)]
    pub also: AlsoArgs,
    /// Where the results go, and how it is run.
    #[command(flatten)]
    pub output: OutputArgs,
}

/// Options that apply to any experiment.
#[derive(Clone, Copy, Debug, Args)]
pub struct AlsoArgs {
    /// Run consistency checkers beside the benchmark, and check its tables at the end
    #[arg(long)]
    pub check: bool,
    /// Record each transaction in `runs/NUMBER.csv`
    #[arg(long)]
    pub records: bool,
    /// Run in real time on this machine, one run at a time
    #[arg(long)]
    pub real: bool,
}

impl AlsoArgs {
    /// The experiment's text with these settings turned on.
    pub(super) fn added(self, text: String) -> String {
        let asked = [("check", self.check), ("records", self.records), ("real", self.real)];
        asked.iter().filter(|(_, asked)| *asked).fold(text, |mut text, (key, _)| {
            let table = DeTable::parse(&text).ok();
            match table.and_then(|table| Some(table.get_ref().get(*key)?.span())) {
                Some(value) => text.replace_range(value, "true"),
                None => text.insert_str(0, &format!("{key} = true\n")),
            }
            text
        })
    }
}

/// Where results go, and how the runs are executed.
#[derive(Clone, Debug, Args)]
pub struct OutputArgs {
    /// Folder for the results [default: runs/NAME-DATE]
    #[arg(long, value_name = "DIR")]
    pub out: Option<PathBuf>,
    /// Resume an interrupted experiment in the same folder
    #[arg(long, requires = "out")]
    pub resume: bool,
    /// Number of concurrent runs [default: the number of processors]
    #[arg(long, value_name = "N")]
    pub jobs: Option<usize>,
}

/// Runs an experiment from a file, or a shipped one. A file takes precedence over a shipped name.
///
/// # Errors
/// [`SweepError`].
pub async fn run(args: RunArgs) -> Result<(), SweepError> {
    let (name, text) = read(&args.file)?;
    match Suite::read(&name, &text)? {
        Some(parts) => suite::run(parts, &text, &args).await,
        None => perform(checked(&name, text, args.also)?, &args.output, &[]).await.map(drop),
    }
}

/// The name and the text of a file, or else of a shipped experiment.
fn read(file: &Path) -> Result<(String, String), SweepError> {
    let name = file.display().to_string();
    let text = match list::text(&name) {
        Some(text) if !file.is_file() => text.to_owned(),
        _ => at(file, text_file::read(file))?,
    };
    Ok((name, text))
}

fn checked(name: &str, text: String, also: AlsoArgs) -> Result<Experiment, ExperimentError> {
    // Check the file as it is written, so that errors have its line numbers.
    let mut written = Experiment::read(name, &text)?;
    inputs::resolve(&mut written);
    validate(&written)?;
    Experiment::read(name, &also.added(text))
        .map_err(|error| ExperimentError { line: None, ..error })
}

/// Runs an experiment, writes its results and prints their summary. `urls` supply the passwords of its servers.
///
/// # Errors
/// [`SweepError`].
pub(super) async fn perform(
    mut experiment: Experiment,
    output: &OutputArgs,
    urls: &[String],
) -> Result<(Results, Vec<Plot>), SweepError> {
    let files = inputs::resolve(&mut experiment);
    validate(&experiment)?;
    let servers = Servers::find(&experiment, urls).await?;
    lengthen_for_commit_wait(&mut experiment);
    let folder = folder::choose(experiment.name(), output)?;
    folder::prepare(&folder, &experiment.text, &files, output.resume)?;
    at(&folder, std::fs::create_dir_all(folder.join("runs")))?;
    let outcomes = Sweep::new(&experiment, &folder, servers).run_until_signal(output.jobs)?;
    let finished = (0..).zip(&outcomes).filter(|(_, it)| it.is_some());
    let clients: Vec<_> = finished.map(|(run, _)| experiment.clients(run)).collect();
    let (outcomes, details): (Vec<_>, Vec<_>) = outcomes.into_iter().map(Option::unzip).unzip();
    let (results, details): (_, Vec<_>) =
        (results(&experiment, outcomes, &folder), details.into_iter().flatten().collect());
    let plots = folder::write_results(&results, &clients, &details, &folder)?;
    say(&(summary::text(&results, &details) + &summary::details(&results, &details)))?;
    let unmet = summary::unmet_expectation(&results).map(str::to_owned);
    for warning in reports::warnings(&results).into_iter().chain(unmet) {
        eprintln!("warning: {warning}");
    }
    eprintln!("{}", folder.join("report.html").display());
    if results.runs.len() < results.planned {
        return Err(SweepError::Stopped(folder));
    }
    match summary::runs_with_unexpected_violations(&results) {
        0 => Ok((results, plots)),
        runs => Err(SweepError::Violations { runs, count: results.runs.len() }),
    }
}

fn version() -> String {
    format!("Meridian {}, commit {}", env!("CARGO_PKG_VERSION"), env!("MERIDIAN_COMMIT"))
}

fn results(experiment: &Experiment, outcomes: Vec<Option<Outcome>>, folder: &Path) -> Results {
    let notes = experiment.notes();
    let runs = experiment.runs.iter().zip(outcomes).filter_map(|((values, settings), outcome)| {
        let mut outcome = outcome?;
        outcome.notes.extend_from_slice(&notes);
        Some(Run { values: values.clone(), settings: settings.clone(), outcome })
    });
    Results {
        name: experiment.name().to_owned(),
        text: experiment.text.clone(),
        swept: experiment.swept.clone(),
        planned: experiment.runs.len(),
        runs: runs.collect(),
        command: format!("meridian lab run {}", folder.join("experiment.toml").display()),
        version: version(),
    }
}

/// A measurement spans at least this many commit waits, so that transactions start and end in it.
const LEAST_COMMIT_WAITS: u32 = 5;

fn lengthen_for_commit_wait(experiment: &mut Experiment) {
    let mut lengthened = 0;
    for (_, settings) in &mut experiment.runs {
        let least = 2 * settings.epsilon.0 * LEAST_COMMIT_WAITS;
        if settings.protocol == Protocol::CommitWait && settings.duration.0 < least {
            settings.duration.0 = least;
            lengthened += 1;
        }
    }
    if lengthened > 0 {
        eprintln!(
            "note: {lengthened} of {} runs measure for longer than the given duration, to span \
             {LEAST_COMMIT_WAITS} commit waits",
            experiment.runs.len()
        );
    }
}
