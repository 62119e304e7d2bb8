//! The files that an experiment refers to: topologies, service times and scripts.
//!
//! A folder of results keeps a copy of each, so that its `experiment.toml` can be repeated from
//! anywhere.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use meridian_lab::benchmarks::script::split_weight;
use meridian_lab::experiments::Experiment;
use meridian_replication::net::Topology;

/// The folder of the copies, within the results.
const COPIES: &str = "inputs";

/// Replaces each path in the experiment's runs by the place where the file is: relative to the
/// experiment file, else among the copies beside it, else relative to the working directory.
/// Returns those places by the paths as they are written.
pub fn resolve(experiment: &mut Experiment) -> BTreeMap<String, PathBuf> {
    let folder = Path::new(&experiment.file).parent().unwrap_or(Path::new(""));
    let mut found = BTreeMap::new();
    for (_, settings) in &mut experiment.runs {
        let is_shipped = Topology::shipped().contains(&settings.topology.as_str());
        let topology = (!is_shipped).then_some(&mut settings.topology);
        let service_times = Some(&mut settings.service_times).filter(|path| !path.is_empty());
        let mut located = |path: &str| {
            let place = found.entry(path.to_owned()).or_insert_with(|| locate(folder, path));
            place.display().to_string()
        };
        let load = &mut settings.workload;
        for path in topology.into_iter().chain(service_times).chain(&mut load.setup) {
            *path = located(path);
        }
        for script in &mut load.script {
            if let Ok((path, weight)) = split_weight(script) {
                *script = format!("{}@{weight}", located(path));
            }
        }
    }
    found
}

fn locate(folder: &Path, written: &str) -> PathBuf {
    let places = [folder.join(written), copy_in(folder, written)];
    places.into_iter().find(|place| place.exists()).unwrap_or_else(|| PathBuf::from(written))
}

/// Where a folder of results keeps its copy of a file.
#[must_use]
pub fn copy_in(results: &Path, written: &str) -> PathBuf {
    results.join(COPIES).join(written.replace('%', "%25").replace('/', "%2F"))
}

/// The name of a file for messages and results: that of the original, if it is a copy.
pub(super) fn original_name(path: &str) -> String {
    match path.rsplit_once('/') {
        Some((folder, name)) if folder.ends_with(COPIES) && name.contains("%2F") => {
            name.replace("%2F", "/").replace("%25", "%")
        }
        _ => path.to_owned(),
    }
}
