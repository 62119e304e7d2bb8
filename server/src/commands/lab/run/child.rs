//! The child processes of a sweep, from both sides: `meridian lab one` and `one-real` read settings
//! as JSON from stdin, and write an outcome as one line of JSON to stdout.

use std::io::{self, BufRead, Read, Write};
use std::os::unix::process::CommandExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, ExitStatus, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use clap::Args;
use meridian_lab::experiments::outcome::{Outcome, RunDetails};
use meridian_lab::experiments::{ClientSettings, Settings};
use meridian_server_harness::experiment::testbed;
use meridian_server_node::console::say;

/// The options of `meridian lab one` and `meridian lab one-real`.
#[derive(Clone, Debug, Default, Args)]
pub struct OneArgs {
    /// Folder of the loaded tables; for a run in real time, the folder for its disks
    #[arg(long, value_name = "DIR")]
    pub data: PathBuf,
    /// Load the tables into it
    #[arg(long)]
    pub load: bool,
    /// Try the workload's scripts on the loaded tables
    #[arg(long, conflicts_with = "load")]
    pub try_scripts: bool,
}

/// Loads a data set, tries scripts, or performs one run in virtual time.
///
/// # Errors
/// If the settings cannot be read, or the work fails.
pub fn one(args: OneArgs) -> Result<(), Box<dyn std::error::Error>> {
    let (settings, clients) = read_settings()?;
    // A new thread, so that the keys of hash maps come from the seed.
    let playing = std::thread::Builder::new().stack_size(meridian_sql::STACK).spawn(move || {
        if args.load {
            testbed::load_for(&settings, &clients, &args.data).map(|()| Measurement::default())
        } else if args.try_scripts {
            testbed::try_scripts_for(&settings, &clients, &args.data)
                .map(|()| Measurement::default())
        } else {
            testbed::measure(&settings, &clients, &args.data)
        }
    })?;
    let outcome = playing.join().map_err(|_| "the simulation has panicked")??;
    say(&encode(outcome)?)?;
    Ok(())
}

/// Performs one run in real time.
///
/// # Errors
/// If the settings cannot be read, or the run fails.
pub async fn one_real(args: OneArgs) -> Result<(), Box<dyn std::error::Error>> {
    let (settings, clients) = read_settings()?;
    let outcome = testbed::measure_real(&settings, &clients, &args.data).await?;
    say(&encode(outcome)?)?;
    Ok(())
}

/// Reads the settings, which those of the clients may follow.
fn read_settings() -> serde_json::Result<(Settings, ClientSettings)> {
    let mut input = serde_json::Deserializer::from_reader(io::stdin().lock());
    let settings = serde::Deserialize::deserialize(&mut input)?;
    Ok((settings, input.into_iter().next().transpose()?.unwrap_or_default()))
}

/// All results of a run.
pub(super) type Measurement = (Outcome, RunDetails);

/// The outcome, with the further key `details`.
fn encode((outcome, details): Measurement) -> serde_json::Result<String> {
    #[derive(serde::Serialize)]
    struct Line {
        #[serde(flatten)]
        outcome: Outcome,
        details: RunDetails,
    }
    serde_json::to_string(&Line { outcome, details })
}

fn decode(line: &str) -> serde_json::Result<Measurement> {
    #[derive(serde::Deserialize)]
    struct Rest {
        details: RunDetails,
    }
    Ok((serde_json::from_str(line)?, serde_json::from_str::<Rest>(line)?.details))
}

/// The running child processes.
#[derive(Default)]
pub(super) struct Children {
    stopped: AtomicBool,
    running: Mutex<Vec<Child>>,
}

impl Children {
    /// Runs `meridian lab COMMAND --data DATA`. Returns its outcome or its error message.
    pub(super) fn run(
        &self,
        settings: &Settings,
        clients: &ClientSettings,
        command: &[&str],
        data: &Path,
    ) -> Result<Measurement, String> {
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
            if self.is_stopped() {
                // Too late for `stop`.
                let _ = child.kill();
            }
            running.push(child);
        }
        let settings = format!("{}{}", serde_json::json!(settings), serde_json::json!(clients));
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
        decode(&outcome).map_err(|_| match status {
            Some(status) => failure_message(status, &errors),
            None => "it was stopped".to_owned(),
        })
    }

    pub(super) fn is_stopped(&self) -> bool {
        self.stopped.load(Ordering::Relaxed)
    }

    /// Kills the running children, and any that are started later.
    pub(super) fn stop(&self) {
        self.stopped.store(true, Ordering::Relaxed);
        for child in self.lock().iter_mut() {
            // It may have ended by itself.
            let _ = child.kill();
        }
    }

    fn lock(&self) -> MutexGuard<'_, Vec<Child>> {
        self.running.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The message of a child that failed. An error that it reported itself needs no exit status; a
/// crash keeps the status and all of stderr.
fn failure_message(status: ExitStatus, stderr: &str) -> String {
    let stderr = stderr.trim();
    let reported = stderr.strip_prefix("error: ").or_else(|| {
        let (before, message) = stderr.split_once("\nerror: ")?;
        (!before.contains("panicked")).then_some(message)
    });
    match reported {
        Some(message) => message.to_owned(),
        None if stderr.is_empty() => status.to_string(),
        None => format!("{status}: {stderr}"),
    }
}

#[cfg(test)]
mod tests {
    use std::os::unix::process::ExitStatusExt;

    use super::*;

    #[test]
    fn only_a_crash_is_reported_with_its_status() {
        let exited = ExitStatus::from_raw(1 << 8);
        let panic = "thread panicked at x.rs\nerror: the simulation has panicked";
        for (stderr, expected) in [
            ("error: a.sql, line 3: no table\n", "a.sql, line 3: no table"),
            ("WARN slow\nerror: one\ntwo\n", "one\ntwo"),
            (panic, &format!("exit status: 1: {panic}")),
            ("", "exit status: 1"),
        ] {
            assert_eq!(failure_message(exited, stderr), expected);
        }
    }
}
