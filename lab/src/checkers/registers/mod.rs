//! The same question for registers, which only have their last value.
//!
//! Whoever reads 7 shows who was before, for no value is written twice; but not what the register had
//! before the 7. So less is known of the order of versions than with lists, and only some edges
//! follow (Elle has the same method for both). Here it is known that
//!
//! - the initial value, 0, comes before all others;
//! - what a transaction writes follows immediately on what it read there: nobody can write in
//!   between. Such versions are a *chain*, and a chain is as indivisible as one version;
//! - if a level promises real time, what was known comes before what was asked for later.
//!
//! # Linearizable registers
//!
//! A strictly serializable history is linearizable for each register by itself. To find out whether
//! one is takes exponential time in general, but not with unique values (Gibbons and Korach, *Testing
//! Shared Memories*, SIAM Journal on Computing 26, 1997). For each chain take
//!
//! ```text
//! f  when the first was answered who read or wrote one of its values
//! s  when the last was asked who did
//!
//!    write 1 ├───┤f                      the register had 1 at some time up to f,
//!    read 1              s├───┤          and at some time after s
//!    write 2       ├───┤                 so there is no place for this
//! ```
//!
//! Chain A has to come before chain B if f of A is before s of B. The register is linearizable if no
//! two have to come before each other and the operations on each chain agree with its order. If every
//! pair has an edge, both show as cycles: the search for cycles is the test for linearizability, too.
//!
//! # Caveats
//!
//! Without real time, there are histories that no order explains and that have no cycle here: the
//! price of not knowing the order of versions. Every pair of chains of a register is compared, so a
//! register should not be written thousands of times.

mod order;
#[cfg(test)]
mod tests;
mod versions;

use super::explain::Told;
use super::{Ambiguous, Anomaly, Findings, Isolation, Level, Permitted, Promise, tangles};
use crate::histories::Operation;
use crate::histories::registers::Step;

use versions::Versions;

impl Told for Step {
    const WRITTEN: &str = "wrote";

    fn told(&self) -> String {
        match self {
            Self::Write(key, value) => format!("write {value} to {key}"),
            Self::Read(key, Some(value)) => format!("read {key} = {value}"),
            Self::Read(key, None) => format!("read {key}"),
        }
    }
}

/// Judges a history of registers as [`list_append`](super::list_append()) does one of lists.
///
/// # Errors
/// [`Ambiguous`] when the history can't be judged.
pub fn registers(
    history: &[Operation<Vec<Step>>],
    level: Level,
) -> Result<Vec<Anomaly>, Ambiguous> {
    Ok(check_registers(history, level.into())?.0)
}

/// Needs at least snapshot isolation, because chains rely on the absence of lost updates.
pub(crate) fn check_registers(
    history: &[Operation<Vec<Step>>],
    promise: Promise,
) -> Result<Findings, Ambiguous> {
    let mut versions = Versions::of(history)?;
    let mut anomalies = std::mem::take(&mut versions.anomalies);
    if promise.isolation < Isolation::Serializable {
        anomalies.extend(versions.lost_updates());
    }
    let graph = order::graph(history, &versions, promise);
    anomalies.extend(tangles(history, &graph, promise));
    anomalies.sort_by_key(|anomaly| anomaly.kind);
    Ok((anomalies, Permitted::count(&graph, promise)))
}
