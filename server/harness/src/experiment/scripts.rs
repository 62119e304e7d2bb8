//! Reads the files of the user's own workload.

use std::path::Path;

use meridian_lab::benchmarks::Crowd;
use meridian_lab::benchmarks::script::{ScriptError, Scripts, Source, parse_define, split_weight};
use meridian_lab::experiments::Settings;
use meridian_replication::text_file;

use super::inputs::original_name;

fn invalid(file: &str, problem: &impl ToString) -> ScriptError {
    ScriptError { file: file.to_owned(), line: 0, problem: problem.to_string() }
}

fn read(path: &str) -> Result<Source, ScriptError> {
    let text = text_file::read(Path::new(path)).map_err(|error| invalid(path, &error))?;
    Ok(Source { file: original_name(path), text })
}

/// Reads and parses the setup file and the scripts.
pub(super) fn scripts(
    settings: &Settings,
    regions: &[String],
    crowd: Crowd,
) -> Result<Scripts, ScriptError> {
    let load = &settings.workload;
    let mut scripts = Vec::new();
    for script in &load.script {
        let (file, weight) = split_weight(script).map_err(|problem| invalid("", &problem))?;
        scripts.push((read(file)?, weight));
    }
    let defines = load.define.iter().map(|define| parse_define(define));
    let defines: Vec<_> = defines.collect::<Result<_, _>>().map_err(|it| invalid("", &it))?;
    let setup = load.setup.as_deref().map(read).transpose()?;
    Scripts::new(setup, scripts, &defines, regions, crowd, settings.seed)
}
