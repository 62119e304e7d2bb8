//! Runs the parts of a suite in turn, each into a folder of its own.

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};

use meridian_lab::experiments::{Part, Suite};
use meridian_lab::reports::suite_page;
use meridian_server_node::console::say;

use super::{OutputArgs, RunArgs, SweepError, at, checked, folder, perform, read};

/// Checks all parts before the first one runs, and stops at the first that fails.
pub(super) async fn run(mut suite: Suite, text: &str, args: &RunArgs) -> Result<(), SweepError> {
    let mut experiments = Vec::new();
    for part in &suite.parts {
        let (name, text) = read(&locate(&args.file, part))?;
        experiments.push(checked(&name, text, args.also)?);
    }
    let name = args.file.file_stem().unwrap_or_default().to_string_lossy();
    if suite.title.is_empty() {
        suite.title = name.to_string();
    }
    let folder = folder::choose(&name, &args.output)?;
    folder::prepare(&folder, text, &BTreeMap::new(), args.output.resume)?;
    let mut finished = Vec::new();
    for (part, experiment) in suite.parts.iter().zip(experiments) {
        say(&format!("\nPart {} of {}: {}", finished.len() + 1, suite.parts.len(), part.folder()))?;
        let output = OutputArgs { out: Some(folder.join(part.folder())), ..args.output.clone() };
        match perform(experiment, &output, &[]).await {
            Err(SweepError::Stopped(_)) => return Err(SweepError::Stopped(folder)),
            done => finished.push(done?),
        }
    }
    let report = folder.join("report.html");
    at(&report, fs::write(&report, suite_page(&suite, &finished)))?;
    eprintln!("{}", report.display());
    Ok(())
}

/// A part is beside the suite's file, else among its results, else where `lab run` finds it.
fn locate(suite: &Path, part: &Part) -> PathBuf {
    let copy = suite.with_file_name(part.folder()).join("experiment.toml");
    let places = [suite.with_file_name(&part.experiment), copy];
    let found = places.into_iter().find(|it| suite.is_file() && it.is_file());
    found.unwrap_or_else(|| PathBuf::from(&part.experiment))
}
