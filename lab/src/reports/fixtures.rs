//! Made-up results for the tests of reports.

use std::time::Duration;

use crate::benchmarks::{Done, Latencies, Measured};
use crate::experiments::outcome::{Outcome, Results, Run};
use crate::experiments::{Experiment, Settings};

/// Transactions with these latencies, in milliseconds.
pub(super) fn done(kind: usize, region: usize, millis: &[f64]) -> Done {
    let micros = |millis: &f64| Duration::from_secs_f64(millis / 1e3 + 1e-7).as_micros();
    let one = |millis| Latencies(vec![(u64::try_from(micros(millis)).expect("small"), 1)]);
    let latencies = Latencies::together(&millis.iter().map(one).collect::<Vec<_>>());
    Done { kind, region, latencies, ..Done::default() }
}

/// The results of an experiment file, whose workload is `rows` unless it names one. Each run is
/// measured for a second.
pub(super) fn results(text: &str, measure: impl Fn(&Settings) -> Vec<Done>) -> Results {
    let workload = if text.contains("[workload]") { "" } else { "\n[workload]\nname = 'rows'" };
    let experiment = Experiment::read("test.toml", &format!("{text}{workload}")).expect("valid");
    let run = |(values, settings): (Vec<String>, Settings)| {
        let window = Duration::from_secs(1);
        let outcome = Outcome {
            regions: ["east", "west", "<b>north</b>"].map(str::to_owned).into(),
            kinds: ["write", "read"].map(str::to_owned).into(),
            measured: Measured { window, done: measure(&settings), ..Measured::default() },
            ..Outcome::default()
        };
        Run { values, settings, outcome }
    };
    Results {
        name: "test".to_owned(),
        text: experiment.text,
        swept: experiment.swept,
        planned: experiment.runs.len(),
        runs: experiment.runs.into_iter().map(run).collect(),
        command: "meridian lab run test.toml".to_owned(),
        version: "test".to_owned(),
    }
}
