//! Counts the anomalies that a weak promise permits.

use std::collections::BTreeSet;
use std::fmt;

use super::cycles::{G_SINGLE, G2_ITEM, components};
use super::graph::{Graph, PROCESS, REAL_TIME, Why};
use super::search::{Search, Wanted};
use super::{Isolation, Order, Promise};

/// Longer cycles are not counted, which keeps the search near each transaction.
const LONGEST_CYCLE: usize = 8;

/// The anomalies of a history that its promise permits. A committed transaction counts once, in the
/// first field that applies. Cycles of more than eight transactions are not counted.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Permitted {
    /// Transactions that read a row and then wrote it, while another wrote it in between.
    pub lost_updates: u64,
    /// Transactions that missed a write of one on which they depend (G-single).
    pub read_skews: u64,
    /// Transactions that missed a write in a cycle with several such misses (G2-item).
    pub write_skews: u64,
    /// Under [`Order::PerKey`], transactions that saw a write and missed one that had ended before it.
    pub causal_reversals: u64,
    /// Failures of a workload's invariant that needs a stronger level.
    pub broken_invariants: u64,
}

impl Permitted {
    /// The sum of all counts.
    #[must_use]
    pub const fn total(&self) -> u64 {
        self.lost_updates
            + self.read_skews
            + self.write_skews
            + self.causal_reversals
            + self.broken_invariants
    }

    pub(super) fn count(graph: &Graph, Promise { isolation, order }: Promise) -> Self {
        let mut counts = Self::default();
        // At READ COMMITTED, two statements can see that under any order.
        let counts_reversals = order == Order::PerKey && isolation > Isolation::ReadCommitted;
        if isolation == Isolation::Serializable && !counts_reversals {
            return counts;
        }
        let overwrites = graph.0.iter().flatten().filter_map(|(writer, why)| match why {
            Why::WriteWrite { key, .. } => Some((*writer, *key)),
            _ => None,
        });
        let overwrites: BTreeSet<_> = overwrites.collect();
        let time = if counts_reversals { PROCESS | REAL_TIME } else { 0 };
        let components = components(graph, G2_ITEM.rest | time);
        let mut reversed =
            Search::new(graph, &components, Wanted { rest: G_SINGLE.rest | time, ..G_SINGLE });
        let mut single = Search::new(graph, &components, G_SINGLE);
        let mut any = Search::new(graph, &components, G2_ITEM);
        let permits_single = u64::from(isolation == Isolation::ReadCommitted);
        for (reader, edges) in graph.0.iter().enumerate() {
            let is_lost = |(_, why): &(usize, Why)| match why {
                Why::ReadWrite { key, .. } => overwrites.contains(&(reader, *key)),
                _ => false,
            };
            if edges.iter().any(is_lost) {
                counts.lost_updates += permits_single;
            } else if single.through(reader, LONGEST_CYCLE).is_some() {
                counts.read_skews += permits_single;
            } else if any.through(reader, LONGEST_CYCLE).is_some() {
                counts.write_skews += u64::from(isolation < Isolation::Serializable);
            } else if counts_reversals && reversed.through(reader, LONGEST_CYCLE).is_some() {
                counts.causal_reversals += 1;
            }
        }
        counts
    }
}

impl fmt::Display for Permitted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let counts = [
            ("lost update", self.lost_updates),
            ("read skew", self.read_skews),
            ("write skew", self.write_skews),
            ("causal reversal", self.causal_reversals),
            ("broken invariant", self.broken_invariants),
        ];
        let found = counts.iter().filter(|(_, count)| *count > 0);
        let found: Vec<_> = found.map(|(name, count)| format!("{name}: {count}")).collect();
        if found.is_empty() { f.write_str("none") } else { f.write_str(&found.join(", ")) }
    }
}
