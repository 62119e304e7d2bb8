//! `meridian lab run`: runs an experiment from a file, each run in its own process.
//!
//! A run in virtual time depends only on its settings and the binary, not on the machine. Finished
//! runs are therefore kept in the results folder, and `--resume` continues an interrupted
//! experiment. Tables are loaded once for all runs that start from the same data.

use std::collections::BTreeMap;
use std::fs;
use std::io::{self, BufRead, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use clap::Args;
use meridian_lab::experiments::outcome::{Outcome, Results, Run};
use meridian_lab::experiments::{Experiment, ExperimentError, Protocol, Settings};
use meridian_lab::reports::{self, COLUMNS, csv, page, plots, rows};
use meridian_replication::text_file;
use meridian_server_harness::experiment::inputs;
use meridian_server_harness::experiment::testbed;
use meridian_server_harness::experiment::validate::validate;
use meridian_server_node::console::{StopSignals, say};
use meridian_server_node::options::fresh_seed;
use meridian_truetime::World;
use serde::{Deserialize, Serialize};
use toml::de::DeTable;

use super::list;
use crate::parallel::in_parallel;
use crate::table::{right_align, table};

/// The options of `meridian lab run`.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// The experiment: a TOML file, or a name from `meridian lab list`
    #[arg(value_name = "NAME|FILE")]
    pub file: PathBuf,
    /// What is to be done beside what the file says.
    #[command(flatten)]
    pub also: AlsoArgs,
    /// Where the results go, and how it is run.
    #[command(flatten)]
    pub output: OutputArgs,
}

/// What can be asked of any experiment.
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

/// One run, or what several begin with.
#[derive(Clone, Debug, Args)]
pub struct OneArgs {
    /// Folder of the loaded tables; for a run in real time, the folder for its disks
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Load the tables into it
    #[arg(long)]
    pub load: bool,
}

/// Where results go, and how they come about.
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

/// Why there are no results.
#[derive(Debug, thiserror::Error)]
pub enum SweepError {
    /// Something is wrong with the experiment.
    #[error(transparent)]
    Experiment(#[from] ExperimentError),
    /// A file or folder can't be used.
    #[error("{}: {error}", path.display())]
    File {
        /// Which.
        path: PathBuf,
        /// What the system says.
        error: io::Error,
    },
    /// The folder has results already.
    #[error("{} has results already", .0.display())]
    Taken(PathBuf),
    /// The folder has those of another experiment.
    #[error("{} has the results of another experiment", .0.display())]
    Another(PathBuf),
    /// What runs begin with can't be loaded.
    #[error("could not load data set {number} of {count}: {why}")]
    Load {
        /// Which, from 1.
        number: usize,
        /// How many there are.
        count: usize,
        /// What it says.
        why: String,
    },
    /// A run has failed.
    #[error("run {number} of {count} has failed: {why}")]
    Failed {
        /// Which, from 1.
        number: usize,
        /// How many there are.
        count: usize,
        /// What it says.
        why: String,
    },
    /// A plot can't be drawn.
    #[error("could not draw a plot: {0}")]
    Plot(String),
    /// The user stopped it.
    #[error("stopped; the finished runs are in {}", .0.display())]
    Stopped(PathBuf),
    /// The terminal or a process doesn't work.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl SweepError {
    /// What can be done about it.
    #[must_use]
    pub fn hint(&self) -> Option<String> {
        match self {
            Self::Taken(_) => Some("--resume continues them; another --out starts over".into()),
            Self::File { error, .. } if error.kind() == io::ErrorKind::NotFound => {
                Some("`meridian lab list` shows the shipped experiments".into())
            }
            Self::Stopped(folder) => Some(format!("--resume --out {} goes on", folder.display())),
            _ => None,
        }
    }
}

fn at<T>(path: &Path, done: io::Result<T>) -> Result<T, SweepError> {
    done.map_err(|error| SweepError::File { path: path.to_owned(), error })
}

/// Runs an experiment from a file, or a shipped one. A file goes before a shipped name.
///
/// # Errors
/// [`SweepError`].
pub async fn run(args: RunArgs) -> Result<(), SweepError> {
    let name = args.file.display().to_string();
    let text = match list::text(&name) {
        Some(text) if !args.file.is_file() => text.to_owned(),
        _ => at(&args.file, text_file::read(&args.file))?,
    };
    // Check the file as it is written, so that errors have its line numbers.
    let mut written = Experiment::read(&name, &text)?;
    inputs::resolve(&mut written);
    validate(&written)?;
    let experiment = Experiment::read(&name, &args.also.added(text));
    let experiment = experiment.map_err(|error| ExperimentError { line: None, ..error })?;
    perform(experiment, &args.output).await
}

/// One run, whose settings come in on stdin; what came of it goes out.
///
/// # Errors
/// Why it has failed.
pub fn one(args: OneArgs) -> Result<(), Box<dyn std::error::Error>> {
    let mut text = String::new();
    io::stdin().read_to_string(&mut text)?;
    let settings: Settings = serde_json::from_str(&text)?;
    let playing = std::thread::Builder::new()
        .stack_size(meridian_sql::STACK)
        // What is drawn for maps comes from the seed.
        .spawn(move || match args.load {
            true => testbed::load(&settings, &args.data).map(|()| Outcome::default()),
            false => testbed::play(&settings, &args.data),
        })?;
    let outcome = playing.join().map_err(|_| "the simulation has panicked")??;
    say(&serde_json::to_string(&outcome)?)?;
    Ok(())
}

/// One run in real time, likewise.
///
/// # Errors
/// Why it has failed.
pub async fn one_real(args: OneArgs) -> Result<(), Box<dyn std::error::Error>> {
    let mut text = String::new();
    io::stdin().read_to_string(&mut text)?;
    let outcome = testbed::play_real(&serde_json::from_str(&text)?, &args.data).await?;
    say(&serde_json::to_string(&outcome)?)?;
    Ok(())
}

/// What a run has come to, and with which program: another one may come to something else.
#[derive(Debug, Serialize, Deserialize)]
struct Kept {
    version: String,
    outcome: Outcome,
}

fn version() -> String {
    format!("Meridian {}, commit {}", env!("CARGO_PKG_VERSION"), env!("MERIDIAN_COMMIT"))
}

/// The folder of the results, with the experiment and copies of its input files in it.
fn folder(
    experiment: &Experiment,
    files: &BTreeMap<String, PathBuf>,
    output: &OutputArgs,
) -> Result<PathBuf, SweepError> {
    let folder = output.out.clone().unwrap_or_else(|| {
        let now = World::real(fresh_seed()).true_time().to_string();
        let now: String = now.chars().take(19).map(|c| if c == ':' { '-' } else { c }).collect();
        PathBuf::from("runs").join(format!("{}-{now}", experiment.name().replace('/', "-")))
    });
    let file = folder.join("experiment.toml");
    match fs::read_to_string(&file) {
        Ok(_) if !output.resume => return Err(SweepError::Taken(folder)),
        Ok(text) if text != experiment.text => return Err(SweepError::Another(folder)),
        _ => {}
    }
    at(&folder, fs::create_dir_all(folder.join("runs")))?;
    for (written, place) in files {
        let (copy, content) = (inputs::copy_in(&folder, written), at(place, fs::read(place))?);
        if output.resume && fs::read(&copy).is_ok_and(|kept| kept != content) {
            return Err(SweepError::Another(folder));
        }
        at(&copy, copy.parent().map_or(Ok(()), fs::create_dir_all))?;
        at(&copy, fs::write(&copy, content))?;
    }
    at(&file, fs::write(&file, &experiment.text))?;
    Ok(folder)
}

/// The runs of an experiment, some of which may be done already.
struct Sweep<'a> {
    experiment: &'a Experiment,
    folder: &'a Path,
    /// What runs in virtual time begin with.
    sets: Vec<Settings>,
    stopped: AtomicBool,
    /// The processes that are at work.
    running: Mutex<Vec<Child>>,
}

/// Runs an experiment.
///
/// # Errors
/// [`SweepError`].
pub(super) async fn perform(
    mut experiment: Experiment,
    output: &OutputArgs,
) -> Result<(), SweepError> {
    let files = inputs::resolve(&mut experiment);
    validate(&experiment)?;
    lengthen_for_commit_wait(&mut experiment);
    let experiment = &experiment;
    let folder = folder(experiment, &files, output)?;
    let mut sets: Vec<Settings> = Vec::new();
    for (_, settings) in experiment.runs.iter().filter(|(_, settings)| !settings.real) {
        let data = settings.data();
        if !sets.contains(&data) {
            sets.push(data);
        }
    }
    let sweep = Sweep {
        experiment,
        folder: &folder,
        sets,
        stopped: AtomicBool::new(false),
        running: Mutex::default(),
    };
    let mut stop = StopSignals::new()?;
    let (over, ended) = tokio::sync::oneshot::channel::<()>();
    let outcomes = std::thread::scope(|scope| {
        let sweep = &sweep;
        let running = scope.spawn(move || {
            let outcomes = sweep.run(output.jobs);
            let _ = over.send(());
            outcomes
        });
        // Threads do the work; this one only waits for a signal.
        futures::executor::block_on(async {
            tokio::select! {
                _ = ended => {}
                () = stop.next() => sweep.stop(),
            }
        });
        running.join().unwrap_or_else(|_| Err(io::Error::other("a thread has panicked").into()))
    })?;
    let stopped = sweep.stopped.load(Ordering::Relaxed);
    let results = results(experiment, outcomes, &folder);
    write(&results, &folder)?;
    say(&summary(&results))?;
    warn_of_empty_runs(&results);
    eprintln!("{}", folder.join("report.html").display());
    if stopped { Err(SweepError::Stopped(folder)) } else { Ok(()) }
}

impl Sweep<'_> {
    fn file(&self, run: usize) -> PathBuf {
        self.folder.join("runs").join(format!("{:04}.json", run + 1))
    }

    /// What a run comes to, or has come to before.
    fn outcome(&self, run: usize) -> Result<Outcome, String> {
        if let Some(kept) = self.kept(run) {
            return Ok(kept);
        }
        let settings = &self.experiment.runs[run].1;
        let mut outcome = if settings.real {
            let scratch = self.folder.join("disks");
            // A run that was broken off has left its own.
            let _ = fs::remove_dir_all(&scratch);
            let done = self.process(settings, &["one-real"], &scratch);
            let _ = fs::remove_dir_all(&scratch);
            done?
        } else {
            let data = settings.data();
            let set = self.sets.iter().position(|set| *set == data).unwrap_or_default();
            self.process(settings, &["one"], &self.set(set))?
        };
        let text = |error: io::Error| error.to_string();
        let records = std::mem::take(&mut outcome.measured.records);
        if settings.records {
            let path = self.file(run).with_extension("csv");
            fs::write(path, reports::records(&outcome, &records)).map_err(text)?;
        }
        let kept = Kept { version: version(), outcome };
        let json = serde_json::to_string(&kept).map_err(|error| error.to_string())?;
        fs::write(self.file(run), json).map_err(text)?;
        Ok(kept.outcome)
    }

    /// What a run has come to before.
    fn kept(&self, run: usize) -> Option<Outcome> {
        let kept: Kept = serde_json::from_str(&fs::read_to_string(self.file(run)).ok()?).ok()?;
        (kept.version == version()).then_some(kept.outcome)
    }

    /// The folder of what some runs begin with.
    fn set(&self, set: usize) -> PathBuf {
        self.folder.join("data").join((set + 1).to_string())
    }

    /// Loads what runs begin with that aren't done yet.
    fn load(&self, jobs: Option<usize>) -> Result<(), SweepError> {
        let runs = &self.experiment.runs;
        let open = (0..runs.len()).filter(|run| self.kept(*run).is_none());
        let open: Vec<Settings> = open.map(|run| runs[run].1.data()).collect();
        let wanted: Vec<usize> =
            (0..self.sets.len()).filter(|set| open.contains(&self.sets[*set])).collect();
        let (count, mut done, mut failed) = (wanted.len(), 0, None);
        let load = |at: usize| {
            let (set, folder) = (wanted[at], self.set(wanted[at]));
            // A part of it may be there.
            let _ = fs::remove_dir_all(&folder);
            fs::create_dir_all(&folder).map_err(|error| error.to_string())?;
            self.process(&self.sets[set], &["one", "--load"], &folder).map(drop)
        };
        in_parallel(count, jobs, load, |at, loaded| {
            match loaded {
                Ok(()) => done += 1,
                Err(_) if self.stopped.load(Ordering::Relaxed) => return false,
                Err(why) => {
                    failed = Some(SweepError::Load { number: at + 1, count, why });
                    self.stop();
                    return false;
                }
            }
            eprintln!("{done} of {count} data sets are loaded");
            !self.stopped.load(Ordering::Relaxed)
        });
        failed.map_or(Ok(()), Err)
    }

    /// Does something in a process of its own.
    fn process(
        &self,
        settings: &Settings,
        command: &[&str],
        data: &Path,
    ) -> Result<Outcome, String> {
        let text = |error: io::Error| error.to_string();
        let mut child = Command::new(std::env::current_exe().map_err(text)?)
            .arg("lab")
            .args(command)
            .arg("--data")
            .arg(data)
            // Ctrl-C is for this process.
            .process_group(0)
            .stdin(Stdio::piped())
            .stdout(Stdio::piped())
            .stderr(Stdio::piped())
            .spawn()
            .map_err(text)?;
        let (input, output, errors) =
            (child.stdin.take(), child.stdout.take(), child.stderr.take());
        let id = child.id();
        {
            let mut running = self.lock();
            if self.stopped.load(Ordering::Relaxed) {
                // Too late for `stop`.
                let _ = child.kill();
            }
            running.push(child);
        }
        let settings = serde_json::to_string(settings).map_err(|error| error.to_string())?;
        if let Some(mut input) = input {
            // If it has ended already, it says why.
            let _ = input.write_all(settings.as_bytes());
        }
        let errors = std::thread::Builder::new().spawn(move || {
            let mut text = String::new();
            errors.map(|mut errors| errors.read_to_string(&mut text));
            text
        });
        let errors = errors.map_err(text)?;
        let mut outcome = String::new();
        if let Some(output) = output {
            io::BufReader::new(output).read_line(&mut outcome).map_err(text)?;
        }
        let errors = errors.join().unwrap_or_default();
        let child = {
            let mut running = self.lock();
            let place = running.iter().position(|child| child.id() == id);
            place.map(|place| running.swap_remove(place))
        };
        let status = child.map(|mut child| child.wait()).transpose().map_err(text)?;
        serde_json::from_str(&outcome).map_err(|_| match status {
            Some(status) => format!("{status}: {}", errors.trim()),
            None => "it was stopped".to_owned(),
        })
    }

    /// Tells the workers to stop.
    fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
        for child in self.lock().iter_mut() {
            // It may have ended by itself.
            let _ = child.kill();
        }
    }

    fn lock(&self) -> std::sync::MutexGuard<'_, Vec<Child>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Does all runs, with news of how it goes; what they came to, by their places.
    fn run(&self, jobs: Option<usize>) -> Result<Vec<Option<Outcome>>, SweepError> {
        let count = self.experiment.runs.len();
        let mut outcomes: Vec<Option<Outcome>> = vec![None; count];
        self.load(jobs)?;
        if self.stopped.load(Ordering::Relaxed) {
            return Ok(outcomes);
        }
        // Runs in real time would be in each other's way.
        let real = self.experiment.runs.iter().any(|(_, settings)| settings.real);
        let jobs = if real { Some(1) } else { jobs };
        let (world, mut done, mut failed) = (World::real(0), 0_u32, None);
        let began = world.moment();
        let ended = |run: usize, outcome| {
            match outcome {
                Ok(outcome) => outcomes[run] = Some(outcome),
                Err(_) if self.stopped.load(Ordering::Relaxed) => return false,
                Err(why) => {
                    failed = Some(SweepError::Failed { number: run + 1, count, why });
                    self.stop();
                    return false;
                }
            }
            done += 1;
            let left = u32::try_from(count).unwrap_or(u32::MAX) - done;
            let rest = world.moment().since(began) / done * left;
            let rest = humantime::format_duration(Duration::from_secs(rest.as_secs()));
            let values = self.experiment.runs[run].0.join(", ");
            let separator = if values.is_empty() { "" } else { ": " };
            eprintln!("{done} of {count}{separator}{values}; about {rest} left");
            !self.stopped.load(Ordering::Relaxed)
        };
        in_parallel(count, jobs, |run| self.outcome(run), ended);
        if outcomes.iter().all(Option::is_some) {
            // It can be loaded again.
            let _ = fs::remove_dir_all(self.folder.join("data"));
        }
        failed.map_or(Ok(outcomes), Err)
    }
}

fn results(experiment: &Experiment, outcomes: Vec<Option<Outcome>>, folder: &Path) -> Results {
    let runs = experiment.runs.iter().zip(outcomes).filter_map(|((values, settings), outcome)| {
        Some(Run { values: values.clone(), settings: settings.clone(), outcome: outcome? })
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

/// Writes everything that is read later.
fn write(results: &Results, folder: &Path) -> Result<(), SweepError> {
    let file = |name: &str, text: &str| {
        let path = folder.join(name);
        at(&path, fs::write(&path, text))
    };
    file("results.csv", &csv(results))?;
    let runs = results.runs.iter().map(|run| {
        serde_json::json!({ "values": run.values, "settings": run.settings, "outcome": run.outcome })
    });
    let runs: Vec<_> = runs.collect();
    let json = serde_json::json!({
        "name": results.name, "version": results.version, "swept": results.swept, "runs": runs,
    });
    file("results.json", &json.to_string())?;
    let plots = plots(results).map_err(|error| SweepError::Plot(error.to_string()))?;
    for plot in &plots {
        file(&format!("{}.svg", plot.name), &plot.svg)?;
    }
    file("report.html", &page(results, &plots))
}

/// Only transactions that begin and end during the measurement count, so it must span several
/// commit waits.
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

fn warn_of_empty_runs(results: &Results) {
    let empty = results.runs.iter().filter(|run| run.outcome.measured.done.is_empty()).count();
    if empty > 0 {
        eprintln!(
            "warning: in {empty} of {} runs no transaction finished during the measurement; \
             choose a longer duration",
            results.runs.len()
        );
    }
}

/// The columns that a terminal has room for.
const SHOWN: [&str; 7] =
    ["count", "per_second", "p50_ms", "p95_ms", "p99_ms", "floor_ms", "failed_attempts"];
/// What the workload `pairs` is run for.
const SHOWN_OF_PAIRS: [&str; 2] = ["reversed", "seen"];

/// Of more rows, those of single regions are left to the files, unless they have floors to be held against.
const MOST_SHOWN: usize = 60;

fn summary(results: &Results) -> String {
    let mut summary = table();
    let names = results.swept.iter().map(String::as_str).chain(["transaction", "region"]);
    let names: Vec<&str> = names.collect();
    let has_pairs = results.runs.iter().any(|run| run.settings.workload.name == "pairs");
    let shown = [&SHOWN[..], if has_pairs { &SHOWN_OF_PAIRS } else { &[] }].concat();
    summary.set_header([&names[..], &shown].concat());
    let mut rows = rows(results);
    if rows.len() > MOST_SHOWN && results.runs.iter().all(|run| run.outcome.floors.is_empty()) {
        // All regions together come first.
        rows.dedup_by(|row, first| (row.run, &row.transaction) == (first.run, &first.transaction));
    }
    for row in rows {
        let texts = row.values.iter().chain([&row.transaction, &row.region]).cloned();
        let numbers = shown.iter().map(|name| {
            let place = COLUMNS.iter().position(|(known, _)| known == name);
            let number = place.and_then(|place| row.numbers[place]);
            let most = if SHOWN_OF_PAIRS.contains(name) { 2 } else { 1 };
            let digits = place.map_or(0, |place| COLUMNS[place].1.min(most));
            number.map_or_else(String::new, |number| format!("{number:.digits$}"))
        });
        summary.add_row(texts.chain(numbers));
    }
    right_align(&mut summary, names.len()..names.len() + shown.len());
    summary.to_string()
}
