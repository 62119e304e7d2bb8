//! Breadth-first search for the shortest cycle of a wanted kind.

use super::graph::{Graph, READ_WRITE, Why};

/// Transactions, each with why it comes before the next one, and the last before the first.
pub(super) type Path = Vec<(usize, Why)>;

/// How many edges a search may look at before it is given up.
const BUDGET: usize = 50_000_000;

/// Which cycles are looked for: with an edge of the kinds `first`, and then of `rest`.
#[derive(Clone, Copy, Debug)]
pub(super) struct Wanted {
    pub first: u8,
    pub rest: u8,
    /// No two read-write edges come one after the other; `first` is such an edge.
    pub apart: bool,
}

/// A search inside strongly connected components.
pub(super) struct Search<'g> {
    graph: &'g Graph,
    components: &'g [usize],
    wanted: Wanted,
    /// By place, a node twice: reached by a read-write edge, where that matters, or not. Which
    /// start it was last reached from, and how.
    reached: Vec<(usize, usize, Option<Why>)>,
    budget: usize,
}

impl<'g> Search<'g> {
    pub fn new(graph: &'g Graph, components: &'g [usize], wanted: Wanted) -> Self {
        let reached = vec![(usize::MAX, 0, None); 2 * graph.0.len()];
        Self { graph, components, wanted, reached, budget: BUDGET }
    }

    /// The shortest cycle through any of these.
    pub fn shortest(&mut self, members: &[usize]) -> Option<Path> {
        let mut best: Option<Path> = None;
        for start in members {
            let limit = best.as_ref().map_or(usize::MAX, |path| path.len() - 1);
            if limit < 2 || self.budget == 0 {
                break;
            }
            best = self.through(*start, limit).or(best);
        }
        best
    }

    /// The shortest cycle through `start`, of at most `limit` edges, its first edge leaving there.
    pub fn through(&mut self, start: usize, limit: usize) -> Option<Path> {
        let mut places = vec![2 * start];
        let mut length = 0;
        while !places.is_empty() && length < limit {
            let kinds = if length == 0 { self.wanted.first } else { self.wanted.rest };
            length += 1;
            for place in std::mem::take(&mut places) {
                let edges = &self.graph.0[place / 2];
                self.budget = self.budget.checked_sub(edges.len())?;
                for (to, why) in edges {
                    let apart = self.wanted.apart && why.kind() == READ_WRITE;
                    let allowed = why.kind() & kinds != 0 && !(apart && place % 2 == 1);
                    if !allowed || self.components[*to] != self.components[start] {
                        continue;
                    }
                    if *to == start && !apart {
                        return Some(self.path(start, place, *why));
                    }
                    let next = 2 * to + usize::from(apart);
                    if self.reached[next].0 != start {
                        self.reached[next] = (start, place, Some(*why));
                        places.push(next);
                    }
                }
            }
        }
        None
    }

    fn path(&self, start: usize, mut place: usize, last: Why) -> Path {
        let mut path = vec![(place / 2, last)];
        while place != 2 * start {
            let (_, before, why) = self.reached[place];
            path.extend(why.map(|why| (before / 2, why)));
            place = before;
        }
        path.reverse();
        path
    }
}
