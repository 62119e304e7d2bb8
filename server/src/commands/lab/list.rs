//! `meridian lab list`: the experiments of `docs/experiments`, embedded so that they run in any
//! folder.

use std::io;

use meridian_lab::experiments::Experiment;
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

/// `meridian lab list`: prints the name, size and title of each shipped experiment.
///
/// # Errors
/// If the output cannot be written.
pub fn list() -> io::Result<()> {
    let mut list = table();
    list.set_header(["name", "runs", "title"]);
    for (name, text) in SHIPPED {
        let runs = Experiment::read(name, text).map_err(io::Error::other)?.runs;
        let title = runs.first().map_or("", |(_, settings)| &settings.title);
        list.add_row([name, runs.len().to_string().as_str(), title]);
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
            let mut experiment = Experiment::read(name, text).expect(name);
            validate(&experiment).expect(name);
            assert_eq!(inputs::resolve(&mut experiment).len(), 0, "{name}");
        }
    }
}
