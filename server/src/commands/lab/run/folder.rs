//! The results folder: the experiment, copies of its input files, and the reports.

use std::collections::BTreeMap;
use std::fs;
use std::io::ErrorKind;
use std::path::{Path, PathBuf};

use meridian_lab::experiments::ClientSettings;
use meridian_lab::experiments::outcome::{Results, Run, RunDetails};
use meridian_lab::reports::{
    Plot, csv_with_details, downtime, page_with_details, plots_with_details, statements,
    summary_csv_with_details,
};
use meridian_server_harness::experiment::inputs;
use meridian_server_node::options::fresh_seed;
use meridian_truetime::World;

use super::OutputArgs;
use super::error::{SweepError, at};

/// The folder that `--out` names, or a new one called `runs/NAME-DATE`.
pub(super) fn choose(name: &str, output: &OutputArgs) -> Result<PathBuf, SweepError> {
    if let Some(folder) = &output.out {
        return Ok(folder.clone());
    }
    let now = World::real(fresh_seed()).true_time().to_string();
    let now: String = now.chars().take(19).map(|c| if c == ':' { '-' } else { c }).collect();
    create_new(Path::new("runs"), &format!("{}-{now}", name.replace('/', "-")))
}

/// Creates the folder `name`, or `name-2` and so on if other commands have started in the same second.
fn create_new(parent: &Path, name: &str) -> Result<PathBuf, SweepError> {
    at(parent, fs::create_dir_all(parent))?;
    let (mut folder, mut number) = (parent.join(name), 1);
    loop {
        match fs::create_dir(&folder) {
            Err(error) if error.kind() == ErrorKind::AlreadyExists => number += 1,
            created => return at(&folder, created).map(|()| folder),
        }
        folder = parent.join(format!("{name}-{number}"));
    }
}

/// Saves the experiment's text and its input files, which `files` maps from their paths as written
/// to their actual paths. A folder that is refused is left unchanged.
pub(super) fn prepare(
    folder: &Path,
    text: &str,
    files: &BTreeMap<String, PathBuf>,
    resume: bool,
) -> Result<(), SweepError> {
    let experiment = folder.join("experiment.toml");
    let is_resumed = match fs::read(&experiment) {
        Ok(_) if !resume => return Err(SweepError::Taken(folder.to_owned())),
        Ok(kept) if kept != text.as_bytes() => return Err(SweepError::Another(folder.to_owned())),
        kept => kept.is_ok(),
    };
    let mut copies = Vec::new();
    for (written, file) in files {
        let (copy, content) = (inputs::copy_in(folder, written), at(file, fs::read(file))?);
        if !is_resumed {
            copies.push((copy, content));
        } else if !fs::read(&copy).is_ok_and(|kept| kept == content) {
            return Err(SweepError::ChangedInput { file: file.clone(), copy });
        }
    }
    at(folder, fs::create_dir_all(folder))?;
    if is_resumed {
        return Ok(());
    }
    for (copy, content) in copies {
        at(&copy, copy.parent().map_or(Ok(()), fs::create_dir_all))?;
        at(&copy, fs::write(&copy, content))?;
    }
    // It is written last, so a folder that has it has all copies.
    at(&experiment, fs::write(&experiment, text))
}

/// Writes the tables, the plots and the report.
pub(super) fn write_results(
    results: &Results,
    clients: &[ClientSettings],
    details: &[RunDetails],
    folder: &Path,
) -> Result<Vec<Plot>, SweepError> {
    let file = |name: &str, text: &str| {
        let path = folder.join(name);
        at(&path, fs::write(&path, text))
    };
    file("results.csv", &csv_with_details(results, details))?;
    file("summary.csv", &summary_csv_with_details(results, details))?;
    for (name, sheet) in [
        ("statements.csv", statements(results, details)),
        ("downtime.csv", downtime(results, details)),
    ] {
        sheet.map_or(Ok(()), |it| file(name, &it.csv()))?;
    }
    let runs = results
        .runs
        .iter()
        .zip(clients)
        .zip(details)
        .map(|((run, clients), details)| run_json(run, clients, details));
    let runs: Vec<_> = runs.collect();
    let json = serde_json::json!({
        "name": results.name, "version": results.version, "swept": results.swept, "runs": runs,
    });
    file("results.json", &json.to_string())?;
    let plots = plots_with_details(results, details)
        .map_err(|error| SweepError::Plot(error.to_string()))?;
    for plot in &plots {
        file(&format!("{}.svg", plot.name), &plot.svg)?;
    }
    file("report.html", &page_with_details(results, &plots, details))?;
    Ok(plots)
}

fn run_json(run: &Run, clients: &ClientSettings, details: &RunDetails) -> serde_json::Value {
    let mut settings = serde_json::json!(run.settings);
    settings["protocol"] = clients.preset(&run.settings).name().into();
    if let Some(all) = settings.as_object_mut().filter(|_| run.settings.is_on_server()) {
        all.retain(|key, _| ClientSettings::SHARED_KEYS.contains(&key.as_str()));
    }
    serde_json::json!({
        "values": run.values, "settings": settings, "clients": clients, "outcome": run.outcome,
        "cluster": details.cluster, "statements": details.statements, "downtime": details.downtime,
        "concurrency": details.concurrency,
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn commands_that_start_in_the_same_second_get_different_folders() {
        let temporary = tempfile::tempdir().expect("a folder");
        let runs = temporary.path().join("runs");
        for expected in ["a", "a-2", "a-3"] {
            assert_eq!(create_new(&runs, "a").expect("a new folder"), runs.join(expected));
        }
    }
}
