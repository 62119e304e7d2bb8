//! Short cycles in a graph of dependencies, the worst kind first.

use petgraph::algo::kosaraju_scc;
use petgraph::graph::DiGraph;

use super::graph::{Graph, PROCESS, READ_WRITE, REAL_TIME, WRITE_READ, WRITE_WRITE};
use super::search::{Path, Search, Wanted};
use super::{Cycle, Kind, Level, Ties};

/// What is looked for, in this order: each may rely on there being none of those before. Where a
/// search is given up, a cycle that is found later is called what it is by its edges.
const WANTED: [Wanted; 5] = [
    Wanted { first: WRITE_WRITE, rest: WRITE_WRITE, apart: false },
    Wanted { first: WRITE_READ, rest: WRITE_WRITE | WRITE_READ, apart: false },
    Wanted { first: READ_WRITE, rest: WRITE_WRITE | WRITE_READ, apart: false },
    Wanted { first: READ_WRITE, rest: WRITE_WRITE | WRITE_READ | READ_WRITE, apart: true },
    Wanted { first: READ_WRITE, rest: WRITE_WRITE | WRITE_READ | READ_WRITE, apart: false },
];

/// One cycle for each set of transactions that can't be put in an order: the shortest of the worst
/// kind.
pub(super) fn find(graph: &Graph, level: Level) -> Vec<Path> {
    let all = WRITE_WRITE | WRITE_READ | READ_WRITE | PROCESS | REAL_TIME;
    let tangles = components(graph, all);
    let mut found: Vec<Option<Path>> = vec![None; graph.0.len()];
    let mut tangled = members(&tangles);
    if tangled.is_empty() {
        return Vec::new();
    }
    let times = [(Level::Serializable, 0), (Level::StrongSession, PROCESS)];
    let times = times.into_iter().chain([(Level::StrictSerializable, PROCESS | REAL_TIME)]);
    for (_, time) in times.filter(|(needs, _)| *needs <= level) {
        for wanted in WANTED {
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
    tangled.retain(|members| found[tangles[members[0]]].is_none());
    let any = Wanted { first: all, rest: all, apart: false };
    let mut search = Search::new(graph, &tangles, any);
    found.extend(tangled.iter().map(|members| search.through(members[0], usize::MAX)));
    found.into_iter().flatten().collect()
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
fn components(graph: &Graph, kinds: u8) -> Vec<usize> {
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
