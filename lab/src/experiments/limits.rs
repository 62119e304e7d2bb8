//! Upper limits on an experiment's settings, so that a slip of the finger is refused at once
//! instead of exhausting memory or running for years. `docs/lab.md` lists them.

use std::time::Duration;

use super::{Settings, Span};

/// The most combinations of swept values.
pub(super) const MAX_COMBINATIONS: usize = 10_000;

/// The most runs, repetitions included.
pub(super) const MAX_RUNS: u64 = 100_000;

/// The most nodes in a cluster.
pub const MAX_NODES: u64 = 1_000;

/// The most clients in a run.
pub const MAX_CLIENTS: u64 = 100_000;

const MAX_TABLETS: u64 = 10_000;
const MAX_ROWS: u64 = 100_000_000;
const MAX_TIME: Span = Span(Duration::from_hours(7 * 24));
const MAX_JITTER: Span = Span(Duration::from_millis(100));
const MAX_CLOCK_TIME: Span = Span(Duration::from_hours(1));

/// The first setting that exceeds its limit: its key, and a message.
pub(super) fn exceeded(settings: &Settings) -> Option<(&'static str, String)> {
    let load = &settings.workload;
    let counts = [
        ("repetitions", Some(settings.repetitions), MAX_RUNS),
        ("nodes", Some(settings.nodes), MAX_NODES),
        ("clients", load.clients, MAX_CLIENTS),
        ("terminals", load.terminals, MAX_CLIENTS),
        ("participants", load.participants, MAX_TABLETS),
        ("partitions", load.partitions, MAX_TABLETS),
        ("warehouses", load.warehouses, MAX_TABLETS),
        ("branches", load.branches, MAX_TABLETS),
        ("rows", load.rows, MAX_ROWS),
        ("hot", load.hot, MAX_ROWS),
    ];
    let longest_fault = settings.faults.iter().map(|fault| fault.at.max(fault.lasts)).max();
    let times = [
        ("duration", Some(settings.duration), MAX_TIME),
        ("warm-up", Some(settings.warm_up), MAX_TIME),
        ("think", load.think, MAX_TIME),
        ("fault", longest_fault, MAX_TIME),
        ("skew", Some(settings.skew), MAX_CLOCK_TIME),
        ("jitter", Some(settings.jitter), MAX_JITTER),
        ("epoch", Some(settings.epoch), MAX_CLOCK_TIME),
    ];
    first_above(&counts).or_else(|| first_above(&times))
}

fn first_above<T: Ord + std::fmt::Display>(
    limits: &[(&'static str, Option<T>, T)],
) -> Option<(&'static str, String)> {
    limits.iter().find_map(|(key, value, limit)| {
        let value = value.as_ref().filter(|value| *value > limit)?;
        Some((*key, format!("{key} is {value}, but the limit is {limit}")))
    })
}
