//! The errors of `meridian lab run` and `meridian lab compare`.

use std::io;
use std::path::{Path, PathBuf};

use meridian_lab::experiments::ExperimentError;

/// Why an experiment failed.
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
    /// An input file is not the one that the interrupted experiment used.
    #[error("{} does not match its copy {}", file.display(), copy.display())]
    ChangedInput {
        /// The input file.
        file: PathBuf,
        /// Its copy in the results folder, which differs or is missing.
        copy: PathBuf,
    },
    /// A script failed in its trial before the runs.
    #[error("{0}")]
    Script(String),
    /// The checkers found violations that the experiment does not expect. The results are written.
    #[error("the check found violations in {runs} of {count} runs")]
    Violations {
        /// The number of runs with violations.
        runs: usize,
        /// The number of all runs.
        count: usize,
    },
    /// A data set cannot be loaded.
    #[error("could not load the tables: {why}")]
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
            Self::ChangedInput { .. } => {
                Some("--resume needs the original input files; another --out starts over".into())
            }
            Self::Violations { .. } => Some(
                "if they are intended, set `expect-violations = true` in the experiment".into(),
            ),
            Self::File { error, .. } if error.kind() == io::ErrorKind::NotFound => {
                Some("`meridian lab list` shows the shipped experiments".into())
            }
            Self::Stopped(folder) => Some(format!("--resume --out {} goes on", folder.display())),
            _ => None,
        }
    }
}

/// Adds the path to the error of a file operation.
pub(super) fn at<T>(path: &Path, done: io::Result<T>) -> Result<T, SweepError> {
    done.map_err(|error| SweepError::File { path: path.to_owned(), error })
}
