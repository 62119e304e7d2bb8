//! The conditions under which a run's latencies do not describe its protocol.

use std::collections::BTreeSet;
use std::time::Duration;

use super::{distinct, enumerated, float};
use crate::experiments::outcome::Run;

fn regions(run: &Run) -> BTreeSet<usize> {
    run.outcome.measured.done.iter().map(|done| done.region).collect()
}

fn unfinished(run: &Run, region: usize) -> u64 {
    run.outcome.measured.done.iter().filter(|it| it.region == region).map(|it| it.unfinished).sum()
}

/// The regions that were stuck while another one completed at least ten times as many transactions.
/// A region that is only far away is not stuck.
pub(super) fn starved(run: &Run) -> Vec<&str> {
    let measured = &run.outcome.measured;
    let of = |region: usize| measured.latencies(None, Some(region));
    let most = regions(run).into_iter().map(|it| of(it).count()).max().unwrap_or(0);
    let is_starved = |region: &usize| {
        let (count, longest) =
            (of(*region).count(), of(*region).quantile(1.0).unwrap_or(Duration::MAX));
        most > 0
            && count * 10 <= most
            && (unfinished(run, *region) > 0 || longest > measured.window / 2)
    };
    regions(run)
        .into_iter()
        .filter(is_starved)
        .filter_map(|it| run.outcome.regions.get(it))
        .map(String::as_str)
        .collect()
}

/// Whether the arrivals of an open loop have waited for sessions. By Little's law, the number of open
/// transactions is their rate times their mean latency.
pub(super) fn lacks_sessions(run: &Run) -> bool {
    let (measured, load) = (&run.outcome.measured, &run.settings.workload);
    let nodes = if load.per_node == Some(true) { run.settings.nodes } else { 1 };
    let open = |region: usize| {
        let latencies = measured.latencies(None, Some(region));
        float(latencies.count())
            * latencies.mean().unwrap_or_default().div_duration_f64(measured.window)
            + float(unfinished(run, region))
    };
    load.rate.is_some()
        && regions(run)
            .into_iter()
            .any(|it| open(it) >= 0.9 * float(load.clients_per_region() * nodes))
}

/// What is wrong with any of these runs, each as a clause.
pub(super) fn of<'a>(runs: impl Iterator<Item = &'a Run> + Clone) -> Vec<String> {
    let starved = distinct(runs.clone().flat_map(starved));
    let others: [(&str, fn(&Run) -> bool); 4] = [
        ("the driver ran out of sessions", lacks_sessions),
        ("the cluster was saturated", |run| {
            run.outcome.measured.is_saturated() && !lacks_sessions(run)
        }),
        ("transactions did not finish", |run| {
            run.outcome.measured.done.iter().any(|it| it.unfinished > 0)
        }),
        ("over 5% of the transactions failed", |run| {
            run.outcome.measured.done.iter().any(|it| it.failed * 19 > it.latencies.count())
        }),
    ];
    let others = others
        .into_iter()
        .filter(|(_, holds)| runs.clone().any(holds))
        .map(|(text, _)| text.to_owned());
    (!starved.is_empty())
        .then(|| format!("clients in {} starved", enumerated(&starved)))
        .into_iter()
        .chain(others)
        .collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::benchmarks::Done;
    use crate::reports::fixtures::{done, results};
    use crate::reports::{findings, plots, warnings};

    const SWEEP: &str = "epsilon = ['1ms', '2ms']\nprotocol = ['commit_wait', 'calvin']";

    #[test]
    fn starvation_withholds_the_verdict_but_distance_does_not() {
        let beside = |west: Done| results(SWEEP, |_| vec![done(0, 0, &[1.0; 900]), west.clone()]);
        assert!(findings(&beside(done(0, 1, &[90.0; 11])))[0].contains("median latency"));
        assert!(findings(&beside(done(0, 1, &[200.0; 5])))[0].contains("too few samples"));
        let stuck = beside(Done { unfinished: 1, ..done(0, 1, &[]) });
        assert!(
            matches!(&findings(&stuck)[..], [only] if only.starts_with("No verdict") && only.contains("west"))
        );
        assert!(warnings(&stuck)[0].starts_with("clients in west starved"));
        assert!(plots(&stuck).unwrap()[0].svg.contains("west starved"));
    }

    #[test]
    fn a_full_pool_of_sessions_is_not_blamed_on_the_cluster() {
        let text = "[workload]\nname = 'rows'\nrate = 100\nclients = [10, 400]";
        let mut all = results(text, |_| vec![done(0, 0, &[500.0; 50])]);
        all.runs.iter_mut().for_each(|run| run.outcome.measured.offered = Some(100.0));
        assert_eq!(of(all.runs[..1].iter()), ["the driver ran out of sessions"]);
        assert_eq!(of(all.runs[1..].iter()), ["the cluster was saturated"]);
    }

    #[test]
    fn overlapping_intervals_are_no_difference() {
        let verdict = |gap: f64| {
            let all = results(&format!("{SWEEP}\nrepetitions = 3"), |run| {
                let gap = if run.protocol.name() == "calvin" { gap } else { 0.0 };
                vec![done(0, 0, &[50.0 + 3.0 * float(run.seed) + gap; 20])]
            });
            findings(&all).join(" ")
        };
        assert!(verdict(4.0).contains("intervals of commit wait and Calvin overlap"));
        assert!(!verdict(40.0).contains("overlap"));
    }

    #[test]
    fn a_crowded_plot_keeps_the_fastest_and_the_slowest_region() {
        let regions =
            |_: &_| vec![done(0, 0, &[50.0; 20]), done(0, 1, &[9.0; 20]), done(0, 2, &[90.0; 20])];
        let svg =
            &plots(&results(&format!("{SWEEP}\nnodes = [1, 2, 3, 4, 5]"), regions)).unwrap()[0].svg;
        assert!(svg.contains("west") && svg.contains("north") && !svg.contains("in east"));
    }
}
