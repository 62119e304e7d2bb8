//! Short cycles in a graph of dependencies, the worst kind first.

use super::graph::{Graph, PROCESS, READ_WRITE, REAL_TIME, WRITE_READ, WRITE_WRITE, Why};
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

/// The strongly connected component of each node, over edges of these kinds (Tarjan 1972, with a
/// stack of its own: histories are long).
fn components(graph: &Graph, kinds: u8) -> Vec<usize> {
    const NONE: usize = usize::MAX;
    let count = graph.0.len();
    let (mut index, mut low, mut component) =
        (vec![NONE; count], vec![NONE; count], vec![NONE; count]);
    let (mut next_index, mut next_component) = (0, 0);
    let mut open = Vec::new();
    for root in 0..count {
        let mut path = Vec::new();
        if index[root] == NONE {
            path.push((root, 0));
        }
        while let Some((node, edge)) = path.pop() {
            if edge == 0 {
                (index[node], low[node]) = (next_index, next_index);
                next_index += 1;
                open.push(node);
            } else {
                // Back from the node behind the edge before, or past one that is closed.
                let (behind, _) = graph.0[node][edge - 1];
                if component[behind] == NONE && low[behind] != NONE {
                    low[node] = low[node].min(low[behind]);
                }
            }
            let edges = graph.0[node][edge..].iter();
            let wanted = |(_, (_, why)): &(usize, &(usize, Why))| why.kind() & kinds != 0;
            if let Some((at, (to, _))) = (edge..).zip(edges).find(wanted) {
                path.push((node, at + 1));
                if index[*to] == NONE {
                    path.push((*to, 0));
                }
            } else if low[node] == index[node] {
                while let Some(member) = open.pop() {
                    component[member] = next_component;
                    if member == node {
                        break;
                    }
                }
                next_component += 1;
            }
        }
    }
    component
}
