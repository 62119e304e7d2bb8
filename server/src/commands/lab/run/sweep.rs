//! Executes the runs of an experiment: loads their data sets, tries their scripts, then runs them.

use std::path::{Path, PathBuf};
use std::{fs, io};

use meridian_lab::experiments::outcome::{Outcome, RunDetails};
use meridian_lab::experiments::{ClientSettings, Experiment, Load, Settings};
use meridian_lab::reports;
use meridian_server_node::console::StopSignals;
use serde::{Deserialize, Serialize};

use super::child::{Children, Measurement};
use super::progress::Progress;
use super::servers::Servers;
use super::{SweepError, version};
use crate::parallel::in_parallel;

/// The saved outcome of a run. Another version of the program does not reuse it.
#[derive(Debug, Serialize, Deserialize)]
struct Kept {
    version: String,
    outcome: Outcome,
    details: RunDetails,
}

/// The runs of an experiment, some of which may be finished already.
pub(super) struct Sweep<'a> {
    experiment: &'a Experiment,
    folder: &'a Path,
    /// The settings of each data set that runs in virtual time start from.
    sets: Vec<(Settings, ClientSettings)>,
    children: Children,
    servers: Servers,
}

impl<'a> Sweep<'a> {
    pub(super) fn new(experiment: &'a Experiment, folder: &'a Path, servers: Servers) -> Self {
        let runs = (0..experiment.runs.len()).filter(|run| !experiment.runs[*run].1.real);
        let sets = distinct(runs.map(|run| data_set(experiment, run)), Clone::clone);
        Self { experiment, folder, sets, children: Children::default(), servers }
    }

    /// The outcome of each run; `None` for those that a stop signal prevented.
    pub(super) fn run_until_signal(
        &self,
        jobs: Option<usize>,
    ) -> Result<Vec<Option<Measurement>>, SweepError> {
        let mut stop = StopSignals::new()?;
        let (over, ended) = tokio::sync::oneshot::channel::<()>();
        std::thread::scope(|scope| {
            let running = scope.spawn(move || {
                let outcomes = self.run(jobs);
                let _ = over.send(());
                outcomes
            });
            // Other threads do the work; this one only waits for a signal.
            futures::executor::block_on(async {
                tokio::select! {
                    _ = ended => {}
                    () = stop.next() => self.children.stop(),
                }
            });
            running.join().unwrap_or_else(|_| Err(io::Error::other("a thread has panicked").into()))
        })
    }

    fn run(&self, jobs: Option<usize>) -> Result<Vec<Option<Measurement>>, SweepError> {
        let runs = &self.experiment.runs;
        let count = runs.len();
        let mut outcomes: Vec<Option<Measurement>> = (0..count).map(|run| self.kept(run)).collect();
        let open: Vec<usize> = (0..count).filter(|run| outcomes[*run].is_none()).collect();
        let simulated: Vec<usize> = open.iter().copied().filter(|run| !runs[*run].1.real).collect();
        self.load(&simulated, jobs)?;
        self.try_scripts(&simulated, jobs)?;
        // Runs in real time would compete for the machine.
        let jobs = if simulated.len() < open.len() { Some(1) } else { jobs };
        let mut progress = Progress::new("runs", open.len());
        let finished = |at: usize, outcome| {
            outcomes[open[at]] = Some(outcome);
            let values = runs[open[at]].0.join(", ");
            let separator = if values.is_empty() { "" } else { ": " };
            progress.advance(|left| format!("{separator}{values}; {left}"));
        };
        self.each(open.len(), jobs, |at| self.outcome(open[at]), finished)
            .map_err(|(at, why)| SweepError::Failed { number: open[at] + 1, count, why })?;
        if outcomes.iter().all(Option::is_some) {
            // It can be loaded again.
            let _ = fs::remove_dir_all(self.folder.join("data"));
        }
        Ok(outcomes)
    }

    /// Performs `count` steps in parallel until the sweep is stopped. The first failure stops it,
    /// and is returned with the index of its step.
    fn each(
        &self,
        count: usize,
        jobs: Option<usize>,
        step: impl Fn(usize) -> Result<Measurement, String> + Sync,
        mut finished: impl FnMut(usize, Measurement) + Send,
    ) -> Result<(), (usize, String)> {
        if self.children.is_stopped() {
            return Ok(());
        }
        let mut failure = None;
        in_parallel(count, jobs, step, |at, result| {
            match result {
                Ok(outcome) => finished(at, outcome),
                Err(_) if self.children.is_stopped() => {}
                Err(why) => {
                    failure = Some((at, why));
                    self.children.stop();
                }
            }
            !self.children.is_stopped()
        });
        failure.map_or(Ok(()), Err)
    }

    /// Loads the data sets of these runs.
    fn load(&self, runs: &[usize], jobs: Option<usize>) -> Result<(), SweepError> {
        let runs = distinct(runs.iter().copied(), |run| data_set(self.experiment, *run));
        let count = runs.len();
        let load = |at: usize| {
            let folder = self.data_folder(runs[at]);
            // An interrupted load may have left a part of it.
            let _ = fs::remove_dir_all(&folder);
            fs::create_dir_all(&folder).map_err(|error| error.to_string())?;
            let (settings, clients) = data_set(self.experiment, runs[at]);
            self.children.run(&settings, &clients, &["one", "--load"], &folder)
        };
        let mut progress = Progress::new("data sets", count);
        let loaded = |_, _| progress.advance(|_| " data sets are loaded".to_owned());
        self.each(count, jobs, load, loaded).map_err(|(at, why)| SweepError::Load {
            number: at + 1,
            count,
            why,
        })
    }

    /// Tries the scripts of these runs, so that a mistake is reported before any run starts.
    fn try_scripts(&self, runs: &[usize], jobs: Option<usize>) -> Result<(), SweepError> {
        let settings = |run: usize| &self.experiment.runs[run].1;
        let scripted = runs.iter().copied().filter(|run| settings(*run).workload.name == "script");
        // Runs that differ only in the amount of load share one trial.
        let trials = distinct(scripted, |&run| {
            let load =
                Load { rate: None, clients: None, think: None, ..settings(run).workload.clone() };
            (self.data_folder(run), load)
        });
        let trial = |at: usize| {
            self.children.run(
                settings(trials[at]),
                &self.experiment.clients(trials[at]).data(),
                &["one", "--try-scripts"],
                &self.data_folder(trials[at]),
            )
        };
        self.each(trials.len(), jobs, trial, |_, _| {}).map_err(|(_, why)| SweepError::Script(why))
    }

    /// Performs a run and saves its outcome.
    fn outcome(&self, run: usize) -> Result<Measurement, String> {
        let settings = &self.experiment.runs[run].1;
        let clients = self.experiment.clients(run);
        let on_server = self.servers.run(self.experiment, run, &|| self.children.is_stopped());
        let (mut outcome, details) = if let Some(measured) = on_server {
            measured?
        } else if settings.real {
            let scratch = self.folder.join("disks");
            // An interrupted run may have left its disks.
            let _ = fs::remove_dir_all(&scratch);
            let done = self.children.run(settings, &clients, &["one-real"], &scratch);
            let _ = fs::remove_dir_all(&scratch);
            done?
        } else {
            self.children.run(settings, &clients, &["one"], &self.data_folder(run))?
        };
        let text = |error: io::Error| error.to_string();
        let records = std::mem::take(&mut outcome.measured.records);
        if settings.records {
            let path = self.file(run).with_extension("csv");
            fs::write(path, reports::records(&outcome, &records)).map_err(text)?;
        }
        let kept = Kept { version: version(), outcome, details };
        let json = serde_json::to_string(&kept).map_err(|error| error.to_string())?;
        fs::write(self.file(run), json).map_err(text)?;
        Ok((kept.outcome, kept.details))
    }

    /// The saved outcome of a run.
    fn kept(&self, run: usize) -> Option<Measurement> {
        let kept: Kept = serde_json::from_str(&fs::read_to_string(self.file(run)).ok()?).ok()?;
        (kept.version == version()).then_some((kept.outcome, kept.details))
    }

    fn file(&self, run: usize) -> PathBuf {
        self.folder.join("runs").join(format!("{:04}.json", run + 1))
    }

    /// The folder of the data set that a run in virtual time starts from.
    fn data_folder(&self, run: usize) -> PathBuf {
        let data = data_set(self.experiment, run);
        let set = self.sets.iter().position(|set| *set == data).unwrap_or_default();
        self.folder.join("data").join((set + 1).to_string())
    }
}

/// The settings that decide what a run's tables hold.
fn data_set(experiment: &Experiment, run: usize) -> (Settings, ClientSettings) {
    (experiment.runs[run].1.data(), experiment.clients(run).data())
}

/// The first item for each key. Settings have no order and no hash, so the search is linear.
fn distinct<T, K: PartialEq>(items: impl Iterator<Item = T>, key: impl Fn(&T) -> K) -> Vec<T> {
    let (mut keys, mut firsts) = (Vec::new(), Vec::new());
    for item in items {
        let key = key(&item);
        if !keys.contains(&key) {
            keys.push(key);
            firsts.push(item);
        }
    }
    firsts
}
