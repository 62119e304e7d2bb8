//! Checks whether a history is serializable, and externally consistent, by searching its dependency
//! graph for cycles.
//!
//! To try all orders is hopeless (the problem is NP-complete), but transactions over lists that
//! grow by unique elements give the order away. The method is Elle's (Kingsbury and Alvaro, *Elle:
//! Inferring Isolation Anomalies from Experimental Observations*, VLDB 2020), the names are Adya's
//! (*Weak Consistency*, 1999).
//!
//! Whoever reads `x = [1 2 3]` shows that 1, 2 and 3 were appended in that order, and by whom, for
//! nothing is appended twice. So for each pair of transactions that has something to do with each
//! other one knows which comes first:
//!
//! | edge | T1 comes before T2, because |
//! |---|---|
//! | write-write | T2 appended what follows in the list on what T1 appended |
//! | write-read | the list that T2 read ends with what T1 appended |
//! | read-write | the list that T1 read is followed by what T2 appended |
//! | process | T1's process was told that it was over, and went on to T2 |
//! | real time | T1's client was told that it was over before T2's client asked |
//!
//! Transactions that have an order have no cycle. And where there is none, any order that agrees
//! with the edges explains every read: nothing is left to try. A history is
//!
//! - *serializable* if there is no cycle in the first three kinds,
//! - *strong session serializable* if there is none with process edges either,
//! - *strictly serializable* if there is none in all five.
//!
//! A worked example, found in `TiDB` by the authors:
//!
//! ```text
//! T1: read 34 = [2 1], append 5 to 36, append 4 to 34
//! T2: append 5 to 34
//! T3: read 34 = [2 1 5 4]
//!
//!        read-write: T1 doesn't see the 5
//!     T1 ───────────────────────────────▶ T2        G-single: one such edge
//!      ▲                                  │
//!      └──────────────────────────────────┘
//!        write-write: the 4 comes after the 5
//! ```
//!
//! The fewer read-write edges, the worse: G0 has write-write edges only, G1c also write-read ones,
//! G-single one read-write edge, G-nonadjacent several that don't follow each other (snapshot
//! isolation rules out all of these), and G2-item what is left, such as write skew. Some things are
//! wrong without any cycle: [`Kind`] lists them.
//!
//! # Weaker levels
//!
//! A [`Promise`] has two parts. Its [`Order`] selects the process and real-time edges, and its
//! [`Isolation`] the forbidden cycles. The other cycles are counted ([`Permitted`]). At READ COMMITTED a
//! list may also grow between two reads of one transaction. It must not shrink, and a read must not miss
//! a transaction that the order puts before its own.
//!
//! # What isn't known
//!
//! A transaction whose client was not told how it ended may have happened or not. If anybody who
//! committed has read what it appended, it has, all of it, with what it read: then it takes part
//! like the others, but was never over. If nobody has, it may as well not have happened, and is
//! left out. An append that was acknowledged but never read comes after all that was; so one that
//! is lost is found as soon as somebody begins to read that list later.
//!
//! # Caveats
//!
//! Registers, of which only the last value is read, are judged in the same way, though less follows
//! from them ([`registers()`]).
//!
//! Only what was read is judged: a history should end with a look at all lists. Predicates are out
//! of reach, for a list is found by its key.

mod cycles;
mod explain;
mod graph;
mod leases;
mod permitted;
mod promise;
mod registers;
mod search;
#[cfg(test)]
mod tests;
mod versions;

use std::fmt;

use crate::histories::Operation;
use crate::histories::lists::{Element, Key, Step};

use explain::Told;
use graph::Graph;
use versions::Versions;

pub use leases::{Lease, leases};
pub use permitted::Permitted;
pub use promise::{Isolation, Order, Promise};
pub(crate) use registers::check_registers;
pub use registers::registers;

/// The serializable [`Promise`]s, the stronger the greater.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Level {
    /// Transactions could have run one after the other.
    Serializable,
    /// In an order that agrees with what each session did.
    StrongSession,
    /// In an order that agrees with real time.
    StrictSerializable,
}

/// What is wrong with a history.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Kind {
    /// An element was read that nobody had written.
    Garbage,
    /// An element was read twice in one list.
    Duplicate,
    /// Two reads of a list disagree about its order.
    Incompatible,
    /// A transaction doesn't find what it has read or written itself.
    Internal,
    /// What a failed transaction had written was read.
    G1a,
    /// A list or register was read in the middle of another transaction's writes to it.
    G1b,
    /// Transactions that have no order.
    Cycle(Cycle, Ties),
}

/// The shape of a cycle.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Cycle {
    /// Write-write edges only.
    G0,
    /// Also write-read edges.
    G1c,
    /// One read-write edge.
    GSingle,
    /// Several read-write edges, none after another.
    GNonadjacent,
    /// Several read-write edges.
    G2Item,
}

/// What, beside the data, a cycle needs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Ties {
    /// Nothing.
    Data,
    /// The order of a process.
    Process,
    /// The order of real time.
    RealTime,
}

impl fmt::Display for Kind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let (cycle, ties) = match self {
            Self::Garbage => ("garbage read", ""),
            Self::Duplicate => ("duplicate elements", ""),
            Self::Incompatible => ("incompatible orders", ""),
            Self::Internal => ("internal inconsistency", ""),
            Self::G1a => ("G1a (aborted read)", ""),
            Self::G1b => ("G1b (intermediate read)", ""),
            Self::Cycle(cycle, ties) => {
                let cycle = match cycle {
                    Cycle::G0 => "G0",
                    Cycle::G1c => "G1c",
                    Cycle::GSingle => "G-single",
                    Cycle::GNonadjacent => "G-nonadjacent",
                    Cycle::G2Item => "G2-item",
                };
                let ties = match ties {
                    Ties::Data => "",
                    Ties::Process => "-process",
                    Ties::RealTime => "-realtime",
                };
                (cycle, ties)
            }
        };
        write!(f, "{cycle}{ties}")
    }
}

/// Something that must not be. Shown, it says why.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Anomaly {
    /// What it is.
    pub kind: Kind,
    /// The transactions that take part, by their place in the history; of a cycle, each before the
    /// next.
    pub transactions: Vec<usize>,
    text: String,
}

impl Anomaly {
    fn new<S: Told>(
        history: &[Operation<Vec<S>>],
        kind: Kind,
        transactions: &[usize],
        reason: &str,
    ) -> Self {
        let who = explain::transactions(history, transactions);
        let text = format!("{kind}:\n{who}  {}", reason.trim());
        Self { kind, transactions: transactions.to_vec(), text }
    }
}

impl fmt::Display for Anomaly {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&self.text)
    }
}

/// A history that says nothing: a value was written to a key twice, so whose it is isn't known.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("clients wrote {element} to {key} more than once")]
pub struct Ambiguous {
    /// The list or register.
    pub key: Key,
    /// What was written.
    pub element: Element,
}

/// Judges a list-append history, whose order doesn't matter. No anomaly: it is what the level
/// promises.
///
/// Of transactions that can't be put in an order one cycle is reported, the shortest of the worst
/// kind, for each set that hangs together.
///
/// # Errors
/// [`Ambiguous`] when the history can't be judged.
pub fn list_append(
    history: &[Operation<Vec<Step>>],
    level: Level,
) -> Result<Vec<Anomaly>, Ambiguous> {
    Ok(check_lists(history, level.into())?.0)
}

/// The anomalies that a promise forbids, and the counts of those that it permits.
pub(crate) type Findings = (Vec<Anomaly>, Permitted);

pub(crate) fn check_lists(
    history: &[Operation<Vec<Step>>],
    promise: Promise,
) -> Result<Findings, Ambiguous> {
    let mut versions = Versions::of(history, promise.isolation)?;
    let mut anomalies = std::mem::take(&mut versions.anomalies);
    let graph = Graph::of(history, &versions, promise.order.level());
    anomalies.extend(tangles(history, &graph, promise));
    anomalies.sort_by_key(|anomaly| anomaly.kind);
    Ok((anomalies, Permitted::count(&graph, promise)))
}

/// Puts the violations into words.
pub(crate) fn describe(findings: Result<Findings, Ambiguous>) -> (Vec<String>, Permitted) {
    match findings {
        Ok((found, permitted)) => (found.iter().map(ToString::to_string).collect(), permitted),
        Err(ambiguous) => (vec![ambiguous.to_string()], Permitted::default()),
    }
}

/// The cycles that a promise forbids.
fn tangles<S: Told>(
    history: &[Operation<Vec<S>>],
    graph: &Graph,
    promise: Promise,
) -> Vec<Anomaly> {
    let mut paths = cycles::find(graph, promise);
    if promise.isolation == Isolation::ReadCommitted {
        paths.extend(cycles::stale_reads(history, graph, promise.order));
    }
    let paths = paths.into_iter().map(|path| {
        let transactions: Vec<_> = path.iter().map(|(transaction, _)| *transaction).collect();
        let reason = explain::cycle::<S>(&path);
        Anomaly::new(history, cycles::name(&path), &transactions, &reason)
    });
    paths.collect()
}
