//! The files that an experiment refers to: topologies, service times and scripts.
//!
//! A folder of results keeps a copy of each, so that its `experiment.toml` can be repeated from
//! anywhere.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use meridian_lab::benchmarks::script::{
    Reference, ScriptError, SetupFile, Source, built_in_script, split_weight,
};
use meridian_lab::experiments::Experiment;
use meridian_replication::net::Topology;
use meridian_replication::text_file;

/// The folder of the copies, within the results.
const COPIES: &str = "inputs";

const MAX_INCLUSIONS: usize = 16;

/// Replaces each path in the experiment's runs by the place where the file is: relative to the
/// experiment file, else among the copies beside it, else relative to the working directory.
/// Returns those places by the paths as they are written.
pub fn resolve(experiment: &mut Experiment) -> BTreeMap<String, PathBuf> {
    let folder = Path::new(&experiment.file).parent().unwrap_or(Path::new(""));
    let (mut found, mut setup_files) = (BTreeMap::new(), BTreeSet::new());
    for (_, settings) in &mut experiment.runs {
        let is_shipped = Topology::shipped().contains(&settings.topology.as_str());
        let topology =
            (!is_shipped && !settings.topology.is_empty()).then_some(&mut settings.topology);
        let service_times = Some(&mut settings.service_times).filter(|path| !path.is_empty());
        let mut located = |path: &str| {
            let place = found.entry(path.to_owned()).or_insert_with(|| locate(folder, path));
            place.display().to_string()
        };
        let load = &mut settings.workload;
        for path in topology.into_iter().chain(service_times) {
            *path = located(path);
        }
        setup_files.extend(load.setup_files().map(str::to_owned));
        load.setup =
            load.setup_files().map(&mut located).reduce(|all, next| format!("{all}\n{next}"));
        for script in &mut load.script {
            if let Ok((path, weight)) = split_weight(script)
                && built_in(&locate(folder, path).to_string_lossy()).is_none()
            {
                *script = format!("{}@{weight}", located(path));
            }
        }
    }
    for written in setup_files {
        let place = locate(folder, &written);
        // Validation reports the errors.
        if let Ok(file) = read_setup(&place.to_string_lossy()) {
            add_included(&file, (&written, &place), &mut found);
        }
    }
    found
}

fn add_included(
    file: &SetupFile,
    (written, place): (&str, &Path),
    found: &mut BTreeMap<String, PathBuf>,
) {
    for (reference, included) in &file.included {
        let (written, place) = (beside(written, reference), locate_included(place, reference));
        add_included(included, (&written, &place), found);
        found.insert(written, place);
    }
}

/// The path under which an included file is copied.
fn beside(parent: &str, reference: &Reference) -> String {
    Path::new(parent).with_file_name("").join(&reference.path).display().to_string()
}

/// A copy includes other copies. Otherwise psql's rule applies, and then the including file's folder.
fn locate_included(parent: &Path, reference: &Reference) -> PathBuf {
    let results = parent.parent().filter(|it| it.ends_with(COPIES)).and_then(Path::parent);
    let written = decoded(&parent.file_name().unwrap_or_default().to_string_lossy());
    let copy = results.map(|it| copy_in(it, &beside(&written, reference)));
    let mut places =
        copy.into_iter().chain((!reference.is_relative).then(|| PathBuf::from(&reference.path)));
    places
        .find(|it| it.exists())
        .unwrap_or_else(|| beside(&parent.to_string_lossy(), reference).into())
}

/// One of pgbench's scripts. A file of the same name takes precedence.
pub(super) fn built_in(path: &str) -> Option<Source> {
    built_in_script(path).filter(|_| !Path::new(path).is_file())
}

pub(super) fn read(path: &str) -> Result<Source, ScriptError> {
    match text_file::read(Path::new(path)) {
        Ok(text) => Ok(Source { file: original_name(path), text }),
        Err(error) => {
            Err(ScriptError { file: path.to_owned(), line: 0, problem: error.to_string() })
        }
    }
}

/// Reads a setup file, and all that it includes.
pub(super) fn read_setup(path: &str) -> Result<SetupFile, ScriptError> {
    with_included(read(path)?, Path::new(path), 0)
}

fn with_included(source: Source, path: &Path, depth: usize) -> Result<SetupFile, ScriptError> {
    let mut file = SetupFile::new(source);
    for reference in file.references()? {
        let error =
            |problem| ScriptError { file: file.source.file.clone(), line: reference.line, problem };
        if depth == MAX_INCLUSIONS {
            return Err(error(format!(
                "files include each other more than {MAX_INCLUSIONS} levels deep"
            )));
        }
        let place = locate_included(path, &reference);
        let source = read(&place.to_string_lossy()).map_err(|it| error(it.to_string()))?;
        let included = if reference.is_data {
            SetupFile::new(source)
        } else {
            with_included(source, &place, depth + 1)?
        };
        file.included.insert(reference, included);
    }
    Ok(file)
}

fn decoded(copy: &str) -> String {
    copy.replace("%2F", "/").replace("%25", "%")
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
        Some((folder, name)) if folder.ends_with(COPIES) && name.contains("%2F") => decoded(name),
        _ => path.to_owned(),
    }
}
