//! The files that an experiment refers to: topologies and service times.
//!
//! A folder of results keeps a copy of each, so that its `experiment.toml` can be repeated from
//! anywhere.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use meridian_lab::experiments::Experiment;
use meridian_replication::net::Topology;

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
        for path in topology.into_iter().chain(service_times) {
            let place = found.entry(path.clone()).or_insert_with(|| locate(folder, path));
            *path = place.display().to_string();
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
    results.join("inputs").join(written.replace('%', "%25").replace('/', "%2F"))
}
