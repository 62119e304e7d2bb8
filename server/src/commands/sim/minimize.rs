//! Reduces a failing seed to the workloads and faults that it needs (delta debugging).
//!
//! Zeller and Hildebrandt, *Simplifying and Isolating Failure-Inducing Input* (IEEE Transactions on
//! Software Engineering, 2002): leave out halves, then quarters, and so on, while it still fails.
//! Any violation counts, because one bug may show in several ways.

use meridian_server_harness::simulation::Report;
use meridian_server_node::console::say;

use super::campaign::Task;
use super::{SimArgs, SimError, SimOptions};

/// Runs a task, and answers with its report if something is violated.
fn fails(task: &Task) -> Result<Option<Report>, SimError> {
    let report = task.run()?;
    Ok((!report.violations.is_empty()).then_some(report))
}

pub(super) fn run(args: &SimArgs, options: &SimOptions, seed: u64) -> Result<(), SimError> {
    let Some((task, report)) = reduce(Task::of(args, options, seed), fails)? else {
        say("The seed does not fail.")?;
        return Ok(());
    };
    for violation in &report.violations {
        say(&format!("{violation}\n"))?;
    }
    say(&format!("{}\nMinimized command:\n    {} --replay", report.summary(), task.command()))?;
    Ok(())
}

/// The task with as little as it takes to fail, and how it fails then. Nothing if it doesn't.
fn reduce(
    mut task: Task,
    fails: impl Fn(&Task) -> Result<Option<Report>, SimError>,
) -> Result<Option<(Task, Report)>, SimError> {
    let Some(mut report) = fails(&task)? else { return Ok(None) };
    for name in report.workloads.clone() {
        let left: Vec<_> =
            report.workloads.iter().filter(|other| **other != name).cloned().collect();
        let smaller = Task { workloads: Some(left), ..task.clone() };
        if report.workloads.len() > 1
            && let Some(still) = fails(&smaller)?
        {
            eprintln!("still fails without {name}");
            (task, report) = (smaller, still);
        }
    }
    let mut faults = task.faults.clone().unwrap_or_else(|| (0..report.planned).collect());
    let mut size = faults.len();
    while size > 0 {
        let mut from = 0;
        while from < faults.len() {
            let to = (from + size).min(faults.len());
            let left = [&faults[..from], &faults[to..]].concat();
            let smaller = Task { faults: Some(left.clone()), ..task.clone() };
            if let Some(still) = fails(&smaller)? {
                eprintln!("still fails with {} of the faults", left.len());
                (task, report, faults) = (smaller, still, left);
            } else {
                from = to;
            }
        }
        size = if size == 1 { 0 } else { size.div_ceil(2) };
    }
    Ok(Some((task, report)))
}

#[cfg(test)]
mod tests {
    use meridian_txn::Protocol;

    use super::*;
    use meridian_server_harness::simulation::{Clocks, Concurrency};

    const WORKLOADS: [&str; 3] = ["bank", "lists", "sets"];

    /// Of twenty faults it takes these, and one of the workloads.
    fn left_of(needed: &[usize]) -> Option<String> {
        let fails = |task: &Task| {
            let workloads =
                task.workloads.clone().unwrap_or_else(|| WORKLOADS.map(Into::into).into());
            let faults = task.faults.clone().unwrap_or_else(|| (0..20).collect());
            let fails = workloads.iter().any(|name| name == "lists")
                && needed.iter().all(|fault| faults.contains(fault));
            let report = Report { workloads, planned: faults.len(), ..Report::default() };
            Ok(fails.then_some(report))
        };
        let task = Task {
            seed: 7,
            protocol: Protocol::TwoPhase,
            clocks: Clocks::Inside,
            concurrency: Concurrency::default(),
            kinds: None,
            workloads: None,
            faults: None,
            mutant: None,
        };
        let left = reduce(task, fails).expect("nothing breaks");
        left.map(|(task, _)| task.command())
    }

    #[test]
    fn what_a_failure_does_not_need_is_left_out() {
        for (needed, faults) in [(&[][..], "none"), (&[11], "11"), (&[0, 3, 4, 19], "0,3,4,19")] {
            let command = format!(
                "meridian sim --seed=7 --protocol=two_phase --workloads=lists --faults={faults}"
            );
            assert_eq!(left_of(needed), Some(command));
        }
        assert_eq!(left_of(&[20]), None);
    }
}
