//! A file that combines several experiments into one report.

use std::path::Path;

use serde::Deserialize;
use toml::de::DeTable;

use super::ExperimentError;

/// Experiments that answer one question together.
#[derive(Clone, Debug, Default, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct Suite {
    /// The title of the report.
    pub title: String,
    /// Its introduction.
    pub about: String,
    /// The experiments, in the order in which they run.
    #[serde(rename = "part")]
    pub parts: Vec<Part>,
}

/// An experiment of a [`Suite`].
#[derive(Clone, Debug, PartialEq, Eq, Deserialize)]
#[serde(deny_unknown_fields)]
#[non_exhaustive]
pub struct Part {
    /// A file, or the name of a shipped experiment.
    pub experiment: String,
    /// The plots that the suite's report shows, by the beginnings of their names. The default is
    /// those that lead the experiment's own report.
    #[serde(default)]
    pub plots: Vec<String>,
}

impl Part {
    /// The folder of its results, within that of the suite.
    #[must_use]
    pub fn folder(&self) -> String {
        let stem = Path::new(&self.experiment).file_stem().unwrap_or_default().to_string_lossy();
        stem.replace(|it: char| !it.is_alphanumeric() && it != '_', "-")
    }
}

impl Suite {
    /// Reads a suite; `None` if the text has no `[[part]]`.
    ///
    /// # Errors
    /// [`ExperimentError`] for the first thing that is wrong.
    pub fn read(file: &str, text: &str) -> Result<Option<Self>, ExperimentError> {
        if !DeTable::parse(text).is_ok_and(|it| it.get_ref().contains_key("part")) {
            return Ok(None);
        }
        let suite: Self =
            toml::from_str(text).map_err(|it| ExperimentError::of_toml(file, text, &it))?;
        let folders: Vec<_> = suite.parts.iter().map(Part::folder).collect();
        let problem = match (0..folders.len()).find(|at| folders[..*at].contains(&folders[*at])) {
            Some(at) => format!("two parts have the name {}", folders[at]),
            None if folders.is_empty() => "an empty list leaves nothing to run".to_owned(),
            None => return Ok(Some(suite)),
        };
        Err(ExperimentError { file: file.to_owned(), line: None, problem })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_suite_has_only_parts_with_different_names() {
        assert_eq!(Suite::read("x", "seed = 1"), Ok(None));
        for (text, expected) in [
            ("[[part]]\nexperiment = 'a'\nseed = 1", "x, line 3: unknown field `seed`"),
            ("part = [{experiment = 'a'}, {experiment = 'b/a.toml'}]", "x: two parts"),
            ("part = []", "x: an empty list"),
        ] {
            let error = Suite::read("x", text).unwrap_err().to_string();
            assert!(error.starts_with(expected), "{error}");
        }
    }
}
