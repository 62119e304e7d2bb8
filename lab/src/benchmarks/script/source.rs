//! Input files, the arguments that go with them, and errors that point into them.

use std::fmt;

use super::value::{check_name, name_length};
use crate::client::ClientError;

/// A script or a setup file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Source {
    /// Its name in messages.
    pub file: String,
    /// Its content.
    pub text: String,
}

impl Source {
    /// Whether the text refers to a variable.
    pub(super) fn mentions(&self, variable: &str) -> bool {
        let mut references =
            self.text.split(':').skip(1).map(|it| it.trim_start_matches(['\'', '"', '{', '?']));
        references.any(|it| it[..name_length(it)] == *variable)
    }
}

/// A mistake that is found before anything runs.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub struct ScriptError {
    /// The file; empty if the mistake is in none.
    pub file: String,
    /// The line, from 1; 0 if the mistake is in none.
    pub line: usize,
    /// What is wrong.
    pub problem: String,
}

impl ScriptError {
    pub(super) fn new(file: &str, line: usize, problem: impl Into<String>) -> Self {
        Self { file: file.to_owned(), line, problem: problem.into() }
    }
}

impl fmt::Display for ScriptError {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self { file, problem, .. } if file.is_empty() => f.write_str(problem),
            Self { file, line: 0, problem } => write!(f, "{file}: {problem}"),
            Self { file, line, problem } => write!(f, "{file}:{line}: {problem}"),
        }
    }
}

/// Puts the file and line in front of the message of a run-time error.
pub(super) fn located(error: ClientError, file: &str, line: usize) -> ClientError {
    ClientError { message: format!("{file}:{line}: {}", error.message), ..error }
}

/// Splits `FILE[@weight]` at its last `@`. The default weight is 1.
///
/// # Errors
/// When the file name is empty, or the weight is not a whole number.
pub fn split_weight(argument: &str) -> Result<(&str, u64), String> {
    let (file, weight) = match argument.rsplit_once('@') {
        // An `@` in the name of a folder does not start a weight.
        Some((file, weight)) if !weight.contains('/') => (file, weight),
        _ => (argument, "1"),
    };
    if file.is_empty() {
        return Err(format!("\"{argument}\" names no file; expected FILE or FILE@WEIGHT"));
    }
    let weight: u32 = weight.parse().map_err(|_| {
        format!("the weight in \"{argument}\" must be a whole number from 0 to {}", u32::MAX)
    })?;
    Ok((file, weight.into()))
}

/// Splits the `name=value` of `-D`.
///
/// # Errors
/// When the name is invalid, or the value is missing.
pub fn parse_define(argument: &str) -> Result<(String, String), String> {
    let parts = argument.split_once('=').filter(|(_, value)| !value.is_empty());
    let (name, value) = parts.ok_or_else(|| format!("expected NAME=VALUE, not \"{argument}\""))?;
    check_name(name)?;
    Ok((name.to_owned(), value.to_owned()))
}
