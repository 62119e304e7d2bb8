//! Setup files: psql scripts that create and fill the tables.

mod arguments;
mod parse;
mod run;

use std::collections::BTreeMap;

use super::source::{ScriptError, Source};
use super::statement::Statement;
pub(super) use parse::Parser;
pub(super) use run::run;

/// A setup file, with the files that it includes.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SetupFile {
    /// Its name and text.
    pub source: Source,
    /// The file for each of its [`references`](Self::references).
    pub included: BTreeMap<Reference, SetupFile>,
}

/// A file that `\i`, `\ir` or `\copy` names.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
#[non_exhaustive]
pub struct Reference {
    /// The line of the command.
    pub line: usize,
    /// The path as it is written.
    pub path: String,
    /// Whether the path is relative to the setup file, and not to the working directory.
    pub is_relative: bool,
    /// Whether the file has rows, and not commands.
    pub is_data: bool,
}

impl SetupFile {
    /// A file whose references have not been read yet.
    #[must_use]
    pub fn new(source: Source) -> Self {
        Self { source, included: BTreeMap::new() }
    }

    pub(super) fn mentions(&self, variable: &str) -> bool {
        self.source.mentions(variable) || self.included.values().any(|it| it.mentions(variable))
    }

    /// The files that it names.
    ///
    /// # Errors
    /// When the text cannot be split into commands.
    pub fn references(&self) -> Result<Vec<Reference>, ScriptError> {
        parse::references(&self.source)
    }
}

/// A parsed file.
#[derive(Debug)]
pub(super) struct Setup {
    file: String,
    /// Each with its line.
    steps: Vec<(usize, Step)>,
}

/// The arguments of backslash commands stay text, because they may name variables.
#[derive(Debug)]
enum Step {
    Sql(Vec<Statement>, Use),
    Copy(Statement, String),
    Set(String),
    Unset(String),
    If(String),
    /// `\elif`, and `\else` with a true condition.
    Otherwise(String),
    EndIf,
    Include(Setup),
    Quit,
}

/// What becomes of a statement's result.
#[derive(Debug)]
enum Use {
    Nothing,
    /// `\gset`, with the names of the variables.
    Store(Vec<String>),
    /// `\gexec`.
    Execute,
}
