//! Decides at the gateway whether a transaction may use *one-entry commit*: a variant of two-phase
//! commit in which the coordinator logs all writes with its decision, and the participants log no
//! prepare entries.

use std::collections::BTreeSet;

use crate::api::Mutation;
use crate::gateway::Node;
use crate::spanner::commit::two_phase::messages::Part;
use crate::tablets::map::SYSTEM_TABLET;

/// A transaction that writes more than this many bytes uses ordinary two-phase commit.
const MAX_BYTES: usize = 16 << 10;

/// Whether the transaction may use one-entry commit. Its writes must be small, and all written
/// tablets must have their voters on the same nodes. It must not alter a table or involve the
/// system tablet. Tables with manual splits are excluded, so that a user can split a table in order
/// to measure ordinary two-phase commit.
pub(crate) fn is_eligible(node: &Node, parts: &[Part]) -> bool {
    let size: usize = parts.iter().flat_map(|part| &part.mutations).map(Mutation::size).sum();
    if size > MAX_BYTES
        || parts.iter().any(|it| it.large || it.alters || it.tablet == SYSTEM_TABLET)
    {
        return false;
    }
    let mut voters = parts.iter().filter(|part| part.first_key().is_some()).map(|part| {
        let tablet = node.tablet_map.get(part.tablet)?;
        let is_split = node.tablet_map.has_manual_split(&tablet.range);
        (!is_split).then(|| tablet.voters.into_iter().collect::<BTreeSet<_>>())
    });
    let first = voters.next().flatten();
    first.is_some() && voters.all(|other| other == first)
}
