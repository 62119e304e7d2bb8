//! One run of any workload: its clients, their history, and the verdict of its checker.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::io::{self, BufWriter, Write};
use std::path::Path;
use std::sync::Arc;

use async_trait::async_trait;

use super::recorder;
use super::recorder::{Pace, Recorder, Workload};
use crate::checkers::{Isolation, Level, Permitted, Promise};
use crate::client::{ClientError, Database, Environment};
use crate::histories;
use crate::histories::Status;

/// What a database says of what it has lost, and a workload of an answer that makes no sense, such as
/// that a row isn't there that nobody deletes.
const DATA_CORRUPTED: &str = "XX001";

/// What came of a trial.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Verdict {
    /// How many operations have happened, as their clients know.
    pub ok: usize,
    /// How many have not.
    pub failed: usize,
    /// Of how many nobody knows.
    pub unknown: usize,
    /// The errors that the workload does not provoke, by SQLSTATE: how many, and the first.
    pub errors: BTreeMap<String, (u64, ClientError)>,
    /// What must not be, in words.
    pub violations: Vec<String>,
}

/// A workload with its clients' history, of a kind that needn't be known. [`trial`] makes one.
#[async_trait]
pub trait Trial: Send + Sync {
    /// See [`Workload::name`].
    fn name(&self) -> &'static str;

    /// See [`Workload::needs`].
    fn needs(&self) -> Isolation {
        Isolation::Serializable
    }

    /// See [`Workload::schema`].
    fn schema(&self) -> Vec<String>;

    /// See [`Workload::splits`].
    fn splits(&self) -> Vec<(String, u64)>;

    /// Runs one client until its time is over.
    async fn client(&self, database: &dyn Database, environment: &dyn Environment, pace: Pace);

    /// Looks at everything, once all clients are gone and all faults are over.
    ///
    /// # Errors
    /// [`ClientError`]: a database without faults has to serve.
    async fn finish(
        &self,
        database: &dyn Database,
        environment: &dyn Environment,
    ) -> Result<(), ClientError>;

    /// Judges what was done.
    fn verdict(&self, level: Level) -> Verdict;

    /// Checks the history against a promise, and counts the anomalies that it permits. If the promise
    /// is weaker than the workload needs, these include every failure of its invariant.
    fn check(&self, promise: Promise) -> (Verdict, Permitted) {
        let (mut verdict, mut permitted) =
            (self.verdict(promise.order.level()), Permitted::default());
        if promise.isolation < self.needs() {
            permitted.broken_invariants = std::mem::take(&mut verdict.violations).len() as u64;
        }
        (verdict, permitted)
    }

    /// Writes the history as JSON lines.
    ///
    /// # Errors
    /// What the writer says.
    fn write(&self, to: &mut dyn Write) -> io::Result<()>;

    /// See [`Workload::edn`].
    fn edn(&self) -> Option<String>;
}

/// Writes a trial's history into a folder: as JSON lines, and in EDN where there is such a form.
///
/// # Errors
/// What the system says.
pub fn save(trial: &dyn Trial, folder: &Path, name: &str) -> io::Result<()> {
    fs::create_dir_all(folder)?;
    trial.write(&mut BufWriter::new(File::create(folder.join(format!("{name}.jsonl")))?))?;
    match trial.edn() {
        Some(edn) => fs::write(folder.join(format!("{name}.edn")), edn),
        None => Ok(()),
    }
}

struct Recorded<W: Workload> {
    workload: W,
    recorder: Recorder<W::Value>,
}

/// A trial of a workload.
pub fn trial<W: Workload + 'static>(workload: W) -> Arc<dyn Trial> {
    Arc::new(Recorded { workload, recorder: Recorder::default() })
}

#[async_trait]
impl<W: Workload> Trial for Recorded<W> {
    fn name(&self) -> &'static str {
        self.workload.name()
    }

    fn needs(&self) -> Isolation {
        self.workload.needs()
    }

    fn schema(&self) -> Vec<String> {
        self.workload.schema()
    }

    fn splits(&self) -> Vec<(String, u64)> {
        self.workload.splits()
    }

    async fn client(&self, database: &dyn Database, environment: &dyn Environment, pace: Pace) {
        recorder::run(&self.workload, database, environment, pace, &self.recorder).await;
    }

    async fn finish(
        &self,
        database: &dyn Database,
        environment: &dyn Environment,
    ) -> Result<(), ClientError> {
        let mut last = database.connect().await?;
        let invoked = environment.now();
        let everything = self.workload.look(&mut *last).await?;
        let times = (invoked, environment.now());
        self.recorder.record(self.recorder.process(), times, (everything, Ok(())));
        Ok(())
    }

    fn verdict(&self, level: Level) -> Verdict {
        self.check(level.into()).0
    }

    fn check(&self, promise: Promise) -> (Verdict, Permitted) {
        let history = self.recorder.history();
        let count = |status| history.iter().filter(|one| one.status == status).count();
        let mut errors = self.recorder.errors();
        errors.retain(|sqlstate, _| !self.workload.provokes(sqlstate, promise.isolation));
        let corrupted = errors.get(DATA_CORRUPTED).map(|(_, first)| first.to_string());
        let checked = promise.at(promise.isolation.max(self.needs()));
        let (mut judged, mut permitted) = self.workload.check(&history, checked);
        if checked != promise {
            permitted.broken_invariants = std::mem::take(&mut judged).len() as u64;
        }
        let verdict = Verdict {
            ok: count(Status::Ok),
            failed: count(Status::Failed),
            unknown: count(Status::Unknown),
            errors,
            violations: corrupted.into_iter().chain(judged).collect(),
        };
        (verdict, permitted)
    }

    fn write(&self, to: &mut dyn Write) -> io::Result<()> {
        histories::write(&self.recorder.history(), to)
    }

    fn edn(&self) -> Option<String> {
        self.workload.edn(&self.recorder.history())
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use super::*;
    use crate::workloads::counters::Counters;
    use crate::workloads::counters::Step;

    #[test]
    fn an_answer_that_makes_no_sense_is_a_violation() {
        let recorded =
            Recorded { workload: Counters { counters: 1 }, recorder: Recorder::default() };
        let fail = |sqlstate| {
            let done = Err(ClientError::new(sqlstate, "no").into());
            recorded.recorder.record(0, (Duration::ZERO, Duration::ZERO), (Step::Increment, done));
            recorded.verdict(Level::Serializable)
        };
        assert_eq!(fail("40001").violations, [""; 0]);
        let verdict = fail(DATA_CORRUPTED);
        assert_eq!((verdict.failed, &verdict.violations[..]), (2, &["no (XX001)".to_owned()][..]));
    }
}
