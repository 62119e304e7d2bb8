//! Finds the settings that are valid, but cannot affect a measurement.
//!
//! The patterns here name every field of [`Settings`] and [`Load`], so a new setting does not compile
//! before it is classified. `Load::check` refuses the parameters of other workloads.

use std::collections::BTreeMap;

use super::{
    ClientSettings, Clocks, FaultKind, IsolationLevel, IsolationMode, Load, LockPolicy, Protocol,
    Service, Settings,
};
use crate::benchmarks::ycsb::Distribution;

/// A setting that a run has, and why it has no effect there, if so.
type Verdict = (String, Option<String>);

/// A warning for each setting that has no effect in any of the runs that have it.
pub(crate) fn warnings<'a>(runs: impl Iterator<Item = &'a Settings>) -> Vec<String> {
    ineffective(runs.flat_map(verdicts))
}

/// The same for the isolation level and the lock policy of simulated clusters.
pub(super) fn of_concurrency<'a>(
    runs: impl Iterator<Item = (&'a Settings, &'a ClientSettings)>,
) -> Vec<String> {
    let verdicts =
        runs.filter(|(_, clients)| clients.url.is_none()).flat_map(|(settings, clients)| {
            let is_calvin = settings.protocol == Protocol::Calvin;
            let has_levels = clients.isolation == IsolationMode::Postgres;
            let is_weak =
                clients.isolation_level.is_some_and(|it| it != IsolationLevel::Serializable);
            let calvin = (is_calvin, "Calvin runs every level as serializable");
            let mode = (!has_levels, "every level is serializable unless isolation is postgres");
            [
                verdict("isolation", has_levels, &[calvin]),
                verdict("isolation-level", is_weak, &[calvin, mode]),
                verdict(
                    "lock-policy",
                    clients.lock_policy != LockPolicy::Wait,
                    &[(is_calvin, "Calvin orders transactions in advance")],
                ),
            ]
        });
    ineffective(verdicts.flatten())
}

fn ineffective(verdicts: impl Iterator<Item = Verdict>) -> Vec<String> {
    let mut all: BTreeMap<String, Option<String>> = BTreeMap::new();
    for (setting, reason) in verdicts {
        let is_effective = reason.is_none();
        all.entry(setting).or_insert(reason).take_if(|_| is_effective);
    }
    all.into_iter()
        .filter_map(|(setting, reason)| Some(format!("{setting} has no effect: {}", reason?)))
        .collect()
}

/// A warning, if no run with failover has a reason or a place to fail over.
pub(super) fn of_failover<'a>(
    runs: impl Iterator<Item = (&'a Settings, &'a ClientSettings)>,
) -> Option<String> {
    let reasons = runs.filter_map(|(settings, ClientSettings { url, failover, .. })| {
        let has = |kinds: &[FaultKind]| settings.faults.iter().any(|it| kinds.contains(&it.what));
        let all_answer =
            url.is_none() && !has(&[FaultKind::Crash, FaultKind::Stop, FaultKind::Pause]);
        verdict(
            "failover",
            *failover,
            &[
                (
                    url.as_ref().is_some_and(|it| it.matches("://").count() < 2),
                    "the url names only one node",
                ),
                (
                    all_answer && has(&[FaultKind::Partition]),
                    "a partition also cuts off the clients of its region",
                ),
                (all_answer, "no fault crashes, stops or pauses a region"),
            ],
        )
    });
    Some(format!("failover has no effect: {}", reasons.map(|(_, reason)| reason).min()??))
}

/// Each obstacle is a condition under which the setting has no effect, and the reason.
fn verdict(setting: &str, is_given: bool, obstacles: &[(bool, &str)]) -> Option<Verdict> {
    let reason = obstacles.iter().find(|(holds, _)| *holds).map(|(_, reason)| (*reason).to_owned());
    is_given.then(|| (setting.to_owned(), reason))
}

fn verdicts(settings: &Settings) -> Vec<Verdict> {
    #[rustfmt::skip]
    let Settings {
        leader, worst_skew_for_pairs, epoch, service, service_times, faults, workload,
        // These always apply.
        nodes, clocks, protocol, warm_up, duration, real,
        name: _, title: _, about: _, topology: _, only: _, replicas: _, balance: _, epsilon: _, skew: _,
        jitter: _, loss: _, bandwidth: _, repetitions: _, seed: _, check: _, expect_violations: _, records: _,
    } = settings;
    let (is_calvin, is_pairs) = (*protocol == Protocol::Calvin, workload.name == "pairs");
    let in_real_time = (*real, "in real time, work takes as long as this machine needs");
    let mut all = vec![
        verdict(
            "leader",
            !leader.is_empty() && workload.from.as_deref() != Some("leader"),
            &[
                (
                    is_spread(workload, *nodes),
                    "the regions lead the tablets of this workload in turn",
                ),
                (is_calvin, "Calvin's tablets have no leaders"),
            ],
        ),
        verdict(
            "worst-skew-for-pairs",
            *worst_skew_for_pairs,
            &[(!is_pairs, "no run has the workload pairs")],
        ),
        verdict(
            "epoch",
            *epoch != Settings::default().epoch,
            &[(!is_calvin, "only Calvin has epochs")],
        ),
        verdict("service", *service == Service::Free, &[in_real_time]),
        verdict(
            "service-times",
            !service_times.is_empty(),
            &[in_real_time, (*service == Service::Free, "service is free")],
        ),
    ];
    all.extend(faults.iter().map(|fault| {
        verdict(&format!("the fault at {} in {}", fault.at, fault.region), true, &[
            (is_pairs, "the workload pairs runs without faults"),
            (fault.at.0 + fault.lasts.0 <= warm_up.0, "it is over before the measurement starts, because `at` counts from the start of the warm-up"),
            (fault.at.0 >= warm_up.0 + duration.0, "it starts after the measurement"),
            (fault.what == FaultKind::NoMasters && *clocks == Clocks::Constant, "constant clocks need no time masters; use clocks = \"sawtooth\""),
        ])
    }));
    all.into_iter().chain(of_workload(workload, *nodes)).flatten().collect()
}

fn warehouses(load: &Load, nodes: u64) -> u64 {
    load.warehouses.unwrap_or(1) * if load.per_node == Some(true) { nodes } else { 1 }
}

/// Whether the workload chooses the leaders of its tablets.
fn is_spread(load: &Load, nodes: u64) -> bool {
    match load.name.as_str() {
        "pairs" => true,
        "micro" => load.partitions != Some(1),
        "tpcc" => warehouses(load, nodes) > 1,
        "tpcb" => load.partitions.min(load.branches) > Some(1),
        "rows" => load.spread == Some(true) && load.participants > Some(1),
        _ => load.partitions > Some(1),
    }
}

fn of_workload(load: &Load, nodes: u64) -> Vec<Option<Verdict>> {
    #[rustfmt::skip]
    let Load {
        per_node, spread, remote, theta, partitions, distributed, local, define,
        // These always apply to the workloads that accept them.
        name, participants, distribution, branches,
        clients: _, from: _, think: _, rate: _, operation: _, hot: _, warehouses: _, scale: _, waits: _,
        procedures: _, mix: _, rows: _, terminals: _, setup: _, script: _,
    } = load;
    let one_partition = [(*partitions == Some(1), "there is only one partition")];
    let mut all = vec![
        verdict(
            "per-node",
            *per_node == Some(true),
            &[(name == "pairs", "the workload pairs has two clients")],
        ),
        verdict(
            "spread",
            *spread == Some(true),
            &[(*participants <= Some(1), "there is only one participant")],
        ),
        verdict(
            "remote",
            remote.is_some_and(|it| it > 0.0),
            &[(warehouses(load, nodes) == 1, "there is only one warehouse")],
        ),
        verdict(
            "theta",
            theta.is_some(),
            &[(*distribution == Some(Distribution::Uniform), "the distribution is uniform")],
        ),
        verdict("distributed", distributed.is_some_and(|it| it > 0.0), &one_partition),
        verdict("local", local.is_some(), &one_partition),
    ];
    all.extend(partitions.map(|count| {
        verdict(
            &format!("partitions = {count}"),
            name == "tpcb",
            &[(count > branches.unwrap_or(1), "tpcb has at most one partition for each branch")],
        )
    }));
    all.extend(define.iter().enumerate().map(|(place, own)| {
        let last = define[place..].iter().rfind(|it| it.split('=').next() == own.split('=').next());
        verdict(
            &format!("define {own}"),
            true,
            &[(
                last != Some(own),
                "a later value replaces it; to sweep a variable, use a list of lists",
            )],
        )
    }));
    all
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::experiments::Experiment;

    /// The settings, the workload and the start of the warning. With the second value of the only list, the
    /// setting takes effect.
    const CASES: &str = "
        leader = 'b' | name = 'ycsb'; partitions = <3, 1> | leader
        leader = 'b' | name = 'tpcc'; warehouses = <3, 1> | leader
        leader = 'b'; protocol = <'calvin', 'two_phase'> | name = 'rows' | leader
        epoch = '5ms'; protocol = <'two_phase', 'calvin'> | name = 'rows' | epoch
        worst-skew-for-pairs = true | name = <'rows', 'pairs'> | worst-skew
        service = 'free'; real = <true, false> | name = 'rows' | service
        service-times = 'f'; service = <'free', 'measured'> | name = 'rows' | service-times
        warm-up = <'9s', '1s'>; FAULT 'crash' | name = 'rows' | the fault
        duration = <'1s', '9s'>; FAULT 'crash' | name = 'rows' | the fault
        clocks = <'constant', 'sawtooth'>; FAULT 'no_masters' | name = 'rows' | the fault
        FAULT 'crash' | name = <'pairs', 'rows'> | the fault
        | per-node = true; name = <'pairs', 'rows'> | per-node
        | name = 'rows'; spread = true; participants = <1, 2> | spread
        | name = 'tpcc'; remote = 0.5; warehouses = <1, 2> | remote
        | name = 'ycsb'; theta = 0.5; distribution = <'uniform', 'zipfian'> | theta
        | name = 'micro'; distributed = 0.5; partitions = <1, 2> | distributed
        | name = 'micro'; local = false; partitions = <1, 2> | local
        | name = 'tpcb'; partitions = 2; branches = <1, 2> | partitions
        | script = 's'; define = <['n=1', 'n=2'], ['n=1', 'm=2']> | define n=1";

    #[test]
    fn a_setting_is_reported_unless_some_run_is_affected() {
        for case in CASES.trim().lines() {
            let (text, expected) = case.rsplit_once(" | ").unwrap();
            let text =
                text.replace("FAULT", "[[fault]]; at = '4s'; lasts = '1s'; region = 'a'; what =");
            let text = text
                .replace('|', ";[workload];")
                .replace(';', "\n")
                .replace('<', "[")
                .replace('>', "]");
            let runs = Experiment::read("test", &text).expect(case).runs;
            let of_first = |count| warnings(runs.iter().take(count).map(|(_, settings)| settings));
            assert!(matches!(&of_first(1)[..], [only] if only.starts_with(expected)), "{case}");
            assert_eq!(of_first(2), [""; 0], "{case}");
        }
    }
}
