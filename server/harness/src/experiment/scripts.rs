//! Reads the files of the user's own workload.

use meridian_lab::benchmarks::Crowd;
use meridian_lab::benchmarks::script::{ScriptError, Scripts, parse_define, split_weight};
use meridian_lab::experiments::Settings;

use super::inputs::{built_in, read, read_setup};

fn invalid(problem: String) -> ScriptError {
    ScriptError { file: String::new(), line: 0, problem }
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
        let (file, weight) = split_weight(script).map_err(invalid)?;
        scripts.push((built_in(file).map_or_else(|| read(file), Ok)?, weight));
    }
    let defines = load.define.iter().map(|define| parse_define(define));
    let defines: Vec<_> = defines.collect::<Result<_, _>>().map_err(invalid)?;
    let setup = load.setup_files().map(read_setup).collect::<Result<Vec<_>, _>>()?;
    Scripts::with_setup(&setup, scripts, &defines, regions, crowd, settings.seed)
}
