//! What follows from who has read and written which versions.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use super::versions::{Version, Versions};
use crate::checkers::graph::{Graph, Why};
use crate::checkers::{Isolation, Order, Promise};
use crate::histories::registers::{INITIAL, Key, Step, Value};
use crate::histories::{Operation, Status};

type Register = BTreeMap<Value, Version>;

/// All dependencies that a level knows.
pub(super) fn graph(
    history: &[Operation<Vec<Step>>],
    versions: &Versions<'_>,
    promise: Promise,
) -> Graph {
    let mut graph = Graph::in_time(history, &versions.committed, promise.order.level());
    for (key, register) in &versions.registers {
        add_known(&mut graph, *key, register);
        let chains = chains(register);
        let Some((initial, later)) = chains.split_first() else { continue };
        let last = initial[initial.len() - 1];
        for chain in later {
            if let Some(writer) = register[&chain[0]].writer {
                add_next(&mut graph, *key, (last, &register[&last]), (writer, chain[0]));
            }
        }
        // These edges hide read-write dependencies, which snapshot isolation must tell apart.
        if promise.isolation == Isolation::Serializable && promise.order >= Order::PerKey {
            add_passed(&mut graph, history, *key, register, later);
        }
    }
    graph
}

/// Who has read a version comes after its writer, and before who wrote after having read it.
fn add_known(graph: &mut Graph, key: Key, register: &Register) {
    for (value, version) in register {
        for reader in &version.readers {
            if let Some(writer) = version.writer {
                graph.add(writer, *reader, Why::WriteRead { key, element: *value });
            }
        }
        for (writer, next) in &version.next {
            add_next(graph, key, (*value, version), (*writer, *next));
        }
    }
}

/// Who has read or written a version comes before the writer of a later one.
fn add_next(
    graph: &mut Graph,
    key: Key,
    (first, version): (Value, &Version),
    (writer, second): (usize, Value),
) {
    for reader in &version.readers {
        graph.add(*reader, writer, Why::ReadWrite { key, element: second });
    }
    if let Some(before) = version.writer {
        graph.add(before, writer, Why::WriteWrite { key, first, second });
    }
}

/// Versions that follow immediately on each other; first those from the initial one on.
fn chains(register: &Register) -> Vec<Vec<Value>> {
    let follow: BTreeSet<Value> =
        register.values().flat_map(|version| &version.next).map(|(_, next)| *next).collect();
    let heads = register.keys().filter(|value| **value == INITIAL || !follow.contains(value));
    let chain = |head: &Value| {
        let mut chain = vec![*head];
        let next = |value: &Value| register.get(value)?.next.first().map(|(_, next)| *next);
        while let Some(value) = next(&chain[chain.len() - 1]) {
            chain.push(value);
        }
        chain
    };
    heads.map(chain).collect()
}

/// Puts chains in the order in which they were known and asked for.
fn add_passed(
    graph: &mut Graph,
    history: &[Operation<Vec<Step>>],
    key: Key,
    register: &Register,
    chains: &[Vec<Value>],
) {
    let times = chains.iter().map(|chain| {
        let versions = chain.iter().map(|value| &register[value]);
        let who = versions.flat_map(|version| version.readers.iter().chain(&version.writer));
        let who = who.map(|transaction| &history[*transaction]);
        let known = who.clone().filter(|txn| txn.status == Status::Ok).map(|txn| txn.completed);
        (known.min().unwrap_or(Duration::MAX), who.map(|txn| txn.invoked).max().unwrap_or_default())
    });
    let times: Vec<_> = times.collect();
    for (before, (known, _)) in chains.iter().zip(&times) {
        let last = &register[&before[before.len() - 1]];
        for (after, (_, asked)) in chains.iter().zip(&times) {
            let (Some(writer), element) = (register[&after[0]].writer, after[0]) else { continue };
            if known < asked && before != after {
                for who in last.readers.iter().chain(&last.writer) {
                    graph.add(*who, writer, Why::Passed { key, element });
                }
            }
        }
    }
}
