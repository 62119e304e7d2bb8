//! Short cycles in a graph of dependencies, the worst kind first.

use std::collections::BTreeSet;

use petgraph::algo::kosaraju_scc;
use petgraph::graph::DiGraph;

use super::graph::{Graph, PROCESS, READ_WRITE, REAL_TIME, WRITE_READ, WRITE_WRITE, Why};
use super::search::{Path, Search, Wanted};
use super::{Cycle, Isolation, Kind, Order, Promise, Ties};
use crate::histories::{Operation, Status};

const G0: Wanted = Wanted { first: WRITE_WRITE, rest: WRITE_WRITE, apart: false };
const G1C: Wanted = Wanted { first: WRITE_READ, rest: WRITE_WRITE | WRITE_READ, apart: false };
pub(super) const G_SINGLE: Wanted = Wanted { first: READ_WRITE, ..G1C };
pub(super) const G2_ITEM: Wanted = Wanted { rest: G1C.rest | READ_WRITE, ..G_SINGLE };
const G_NONADJACENT: Wanted = Wanted { apart: true, ..G2_ITEM };

/// What is looked for, in this order: each may rely on there being none of those before. Where a
/// search is given up, a cycle that is found later is called what it is by its edges.
fn forbidden(isolation: Isolation) -> &'static [Wanted] {
    match isolation {
        Isolation::ReadCommitted => &[G0, G1C],
        Isolation::Snapshot => &[G0, G1C, G_SINGLE, G_NONADJACENT],
        Isolation::Serializable => &[G0, G1C, G_SINGLE, G_NONADJACENT, G2_ITEM],
    }
}

/// For each set of transactions that can't be put in an order, the shortest forbidden cycle of the
/// worst kind.
pub(super) fn find(graph: &Graph, promise: Promise) -> Vec<Path> {
    if promise.order == Order::PerKey {
        return find_per_key(graph, promise.isolation);
    }
    let all = WRITE_WRITE | WRITE_READ | READ_WRITE | PROCESS | REAL_TIME;
    let tangles = components(graph, all);
    let mut found: Vec<Option<Path>> = vec![None; graph.0.len()];
    let mut tangled = members(&tangles);
    if tangled.is_empty() {
        return Vec::new();
    }
    let times =
        [(Order::None, 0), (Order::Session, PROCESS), (Order::RealTime, PROCESS | REAL_TIME)];
    for (_, time) in times.into_iter().filter(|(needs, _)| *needs <= promise.order) {
        for &wanted in forbidden(promise.isolation) {
            let wanted = Wanted { rest: wanted.rest | time, ..wanted };
            let components = components(graph, wanted.first | wanted.rest);
            let mut search = Search::new(graph, &components, wanted);
            for members in members(&components) {
                let found = &mut found[tangles[members[0]]];
                if found.is_none() {
                    *found = search.shortest(&members);
                }
            }
        }
    }
    let forbids_all = promise.isolation == Isolation::Serializable;
    tangled.retain(|members| forbids_all && found[tangles[members[0]]].is_none());
    let any = Wanted { first: all, rest: all, apart: false };
    let mut search = Search::new(graph, &tangles, any);
    found.extend(tangled.iter().map(|members| search.through(members[0], usize::MAX)));
    found.into_iter().flatten().collect()
}

/// The cycles that need no real time, or else those whose dependencies are all on one key.
fn find_per_key(graph: &Graph, isolation: Isolation) -> Vec<Path> {
    let in_sessions = graph.filter(|why| why.kind() != REAL_TIME);
    let found = find(&in_sessions, Promise::new(isolation, Order::Session));
    if !found.is_empty() {
        return found;
    }
    let (components, mut keys) = (components(graph, u8::MAX), BTreeSet::new());
    for (edges, own) in graph.0.iter().zip(&components) {
        keys.extend(edges.iter().filter(|it| components[it.0] == *own).filter_map(|it| it.1.key()));
    }
    let graphs =
        keys.into_iter().map(|key| graph.filter(|why| why.key().is_none_or(|it| it == key)));
    graphs.flat_map(|graph| find(&graph, Promise::new(isolation, Order::RealTime))).collect()
}

/// Reads that miss the next write, although the order puts the writer before the reader. These are the
/// G-single cycles that READ COMMITTED forbids.
pub(super) fn stale_reads<T>(history: &[Operation<T>], graph: &Graph, order: Order) -> Vec<Path> {
    let stale = |reader: usize, &(writer, why): &(usize, Why)| {
        let (read, write) = (&history[reader], &history[writer]);
        let (needs, tie) = match read.process == write.process {
            true => (Order::Session, Why::Process),
            false => (Order::PerKey, Why::RealTime),
        };
        let had_ended = write.status == Status::Ok && write.completed < read.invoked;
        (why.kind() == READ_WRITE && had_ended && needs <= order)
            .then(|| vec![(reader, why), (writer, tie)])
    };
    let readers = graph.0.iter().enumerate();
    readers.filter_map(|(reader, edges)| edges.iter().find_map(|it| stale(reader, it))).collect()
}

/// What a cycle is called, by its edges.
pub(super) fn name(path: &Path) -> Kind {
    let count = |kind| path.iter().filter(|(_, why)| why.kind() == kind).count();
    let next = path.iter().cycle().skip(1);
    let mut pairs = path.iter().zip(next).map(|((_, one), (_, next))| one.kind() & next.kind());
    let cycle = match count(READ_WRITE) {
        0 if count(WRITE_READ) == 0 => Cycle::G0,
        0 => Cycle::G1c,
        1 => Cycle::GSingle,
        _ if pairs.any(|both| both == READ_WRITE) => Cycle::G2Item,
        _ => Cycle::GNonadjacent,
    };
    let ties = match (count(PROCESS), count(REAL_TIME)) {
        (0, 0) => Ties::Data,
        (_, 0) => Ties::Process,
        _ => Ties::RealTime,
    };
    Kind::Cycle(cycle, ties)
}

/// Those that have more than one member, with their members.
fn members(components: &[usize]) -> Vec<Vec<usize>> {
    let mut members = vec![Vec::new(); components.len()];
    for (node, component) in components.iter().enumerate() {
        members[*component].push(node);
    }
    members.retain(|members| members.len() > 1);
    members
}

/// The strongly connected component of each node, over edges of these kinds. Kosaraju's algorithm
/// is the one that petgraph runs without recursion, which long histories need.
pub(super) fn components(graph: &Graph, kinds: u8) -> Vec<usize> {
    let mut selected = DiGraph::<(), (), usize>::default();
    let nodes: Vec<_> = graph.0.iter().map(|_| selected.add_node(())).collect();
    for (from, edges) in nodes.iter().zip(&graph.0) {
        for (to, _) in edges.iter().filter(|(_, why)| why.kind() & kinds != 0) {
            selected.add_edge(*from, nodes[*to], ());
        }
    }
    let mut component = vec![0; nodes.len()];
    for (number, members) in kosaraju_scc(&selected).into_iter().enumerate() {
        members.into_iter().for_each(|node| component[node.index()] = number);
    }
    component
}
