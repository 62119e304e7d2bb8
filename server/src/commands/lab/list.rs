//! `meridian lab list`: the experiments of `docs/experiments`, embedded so that they run in any
//! folder.

use std::io;

use meridian_lab::experiments::{Experiment, ExperimentError, Suite};
use meridian_server_node::console::say;

use crate::table::{right_align, table};

macro_rules! embed {
    ($($name:literal),* $(,)?) => {
        [$(($name, include_str!(concat!("../../../../docs/experiments/", $name, ".toml")))),*]
    };
}

/// Each experiment's name and text.
const SHIPPED: &[(&str, &str)] = &embed![
    "blocking",
    "causal-reverse",
    "commit-wait",
    "compare",
    "contention",
    "designs",
    "designs-anomalies",
    "designs-contention",
    "designs-distance",
    "designs-epsilon",
    "designs-failure",
    "designs-network",
    "designs-skew",
    "epochs",
    "epsilon",
    "failover",
    "hundred-nodes",
    "isolation",
    "leader-crash",
    "leaders",
    "participants",
    "protocols",
    "replicas",
    "saturation",
    "sawtooth",
    "scaling",
    "scaling-contention",
    "scaling-saturated",
    "scaling-tpcc",
    "tpcc",
    "ycsb",
];

/// The text of the shipped experiment with this name.
pub(super) fn text(name: &str) -> Option<&'static str> {
    SHIPPED.iter().find(|(shipped, _)| *shipped == name).map(|(_, text)| *text)
}

/// The number of runs and the title of a shipped experiment.
fn described(name: &str) -> Result<(usize, String), ExperimentError> {
    let text = text(name).unwrap_or_default();
    if let Some(suite) = Suite::read(name, text)? {
        let runs = suite.parts.iter().map(|part| described(&part.experiment).map(|(runs, _)| runs));
        return Ok((runs.sum::<Result<_, _>>()?, suite.title));
    }
    let runs = Experiment::read(name, text)?.runs;
    Ok((runs.len(), runs.first().map_or_default(|(_, it)| it.title.clone())))
}

/// `meridian lab list`: prints the name, size and title of each shipped experiment.
///
/// # Errors
/// If the output cannot be written.
pub fn list() -> io::Result<()> {
    let mut list = table();
    list.set_header(["name", "runs", "title"]);
    for (name, _) in SHIPPED {
        let (runs, title) = described(name).map_err(io::Error::other)?;
        list.add_row([(*name).to_owned(), runs.to_string(), title]);
    }
    right_align(&mut list, 1..2);
    say(&format!("{list}\nRun one with: meridian lab run NAME"))
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;
    use std::fs;

    use super::*;
    use meridian_server_harness::experiment::inputs;
    use meridian_server_harness::experiment::validate::validate;

    #[test]
    fn every_documented_experiment_is_embedded() {
        let folder = fs::read_dir("../docs/experiments");
        let files = folder.expect("the folder").map(|entry| entry.expect("an entry").file_name());
        let names = files.filter_map(|file| Some(file.to_str()?.strip_suffix(".toml")?.to_owned()));
        let embedded = SHIPPED.iter().map(|(name, _)| (*name).to_owned());
        assert_eq!(embedded.collect::<BTreeSet<_>>(), names.collect());
    }

    #[test]
    fn shipped_experiments_are_valid_and_need_no_files() {
        for (name, text) in SHIPPED {
            described(name).expect(name);
            if Suite::read(name, text).expect(name).is_some() {
                continue;
            }
            let mut experiment = Experiment::read(name, text).expect(name);
            validate(&experiment).expect(name);
            assert_eq!(inputs::resolve(&mut experiment).len(), 0, "{name}");
        }
    }
}
