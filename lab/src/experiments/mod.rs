//! Experiment files: their settings, and the runs that a sweep stands for.
//!
//! A file of TOML has the settings of a run. A list in the place of a value *sweeps*: the experiment has a run for
//! each combination.
//!
//! ```toml
//! name = "commit-wait"
//! topology = "us-eu-3"
//! epsilon = ["0ms", "4ms", "40ms"]
//! protocol = ["commit_wait", "two_phase"]
//! duration = "20s"
//!
//! [workload]
//! name = "rows"
//! operation = "insert"
//! ```
//!
//! Whatever is wrong with a file is found before anything runs, and told with its line.

mod bandwidth;
mod clients;
mod concurrency;
pub(crate) mod effects;
mod limits;
pub mod outcome;
mod preset;
mod settings;
mod suite;
mod sweep;
mod workload;

use std::fmt;

pub use crate::benchmarks::rows::Operation;
pub use bandwidth::Bandwidth;
pub use clients::ClientSettings;
pub use concurrency::{IsolationLevel, IsolationMode, LockPolicy};
pub use limits::{MAX_CLIENTS, MAX_NODES};
pub(crate) use preset::PRESET_KEYS;
pub use preset::Preset;
pub use settings::{Clocks, Fault, FaultKind, Protocol, Service, Settings, Span, region_list};
pub use suite::{Part, Suite};
pub use sweep::Experiment;
pub use workload::{Load, MICRO, WORKLOADS};

/// What is wrong with an experiment.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ExperimentError {
    /// The file.
    pub file: String,
    /// The line, from 1; nothing if it isn't about one.
    pub line: Option<usize>,
    /// What is wrong there.
    pub problem: String,
}

impl ExperimentError {
    fn of_toml(file: &str, text: &str, error: &toml::de::Error) -> Self {
        let line = error.span().map(|span| line_at(text, span.start));
        Self { file: file.to_owned(), line, problem: error.message().to_owned() }
    }
}

/// The line of a byte offset, from 1.
fn line_at(text: &str, offset: usize) -> usize {
    text.get(..offset).map_or(1, |before| before.matches('\n').count() + 1)
}

impl fmt::Display for ExperimentError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.line {
            Some(line) => write!(f, "{}, line {line}: {}", self.file, self.problem),
            None => write!(f, "{}: {}", self.file, self.problem),
        }
    }
}
