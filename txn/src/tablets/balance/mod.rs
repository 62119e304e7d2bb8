//! Decides which replicas and leaders to move: a pure function of the nodes and the Raft groups.
//!
//! There are three kinds of moves, in order of priority:
//!
//! 1. *Repairs* take replicas off nodes that are leaving or *away* (unresponsive for a long time),
//!    and add the voters that a group lacks after it was recovered from a lost quorum.
//! 2. *Corrections* restore what a group's placement asks for, once suitable nodes exist again: the
//!    leader's region, read-only replicas, and voters in as many regions as possible.
//! 3. *Balancing* evens out the numbers of replicas, until no move that the placements allow would
//!    reduce a difference of two or more between two nodes. It places [`leaders`] by [`demand`].
//!
//! A move replaces at most one voter of a group. Sizes are not considered.

pub(crate) mod demand;
mod groups;
mod leaders;
mod planner;

use std::collections::BTreeMap;

use meridian_storage::NodeId;

use self::demand::Demand;
pub(crate) use self::groups::{Availability, Freedom, Group, Move, Site};
use self::planner::Planner;

/// No new repair starts while this many groups are moving replicas, for any reason.
const MAX_REPAIRS: usize = 16;
/// No new correction or balancing of replicas starts while this many groups are moving replicas,
/// for any reason.
const MAX_MOVES: usize = 4;

/// Plans the next moves, at most one for each group. If `balances` is false, plans only repairs.
pub(crate) fn plan(
    sites: &BTreeMap<NodeId, Site>,
    groups: &[Group],
    demand: &Demand,
    balances: bool,
) -> Vec<Move> {
    let mut planner = Planner::new(sites, groups, demand);
    let moving = groups.iter().filter(|group| group.target.is_some());
    let room = |most: usize| most.saturating_sub(moving.clone().count());
    let resting = || groups.iter().filter(|group| group.target.is_none());
    // First repair the moves that are under way: one whose destination is leaving or away needs a
    // new destination. These groups are moving already, so `MAX_REPAIRS` does not apply.
    planner.apply(moving.clone(), usize::MAX, Planner::repair);
    planner.apply(resting(), room(MAX_REPAIRS), Planner::repair);
    if balances && planner.moves.is_empty() {
        let free = || resting().filter(|group| group.freedom != Freedom::Pinned);
        let balanced = || free().filter(|group| group.freedom == Freedom::Balanced);
        planner.apply(free(), room(MAX_MOVES), Planner::correct);
        let left = room(MAX_MOVES).saturating_sub(planner.moves.len());
        planner.apply(balanced(), left, Planner::balance_replicas);
        leaders::place(&mut planner, groups);
    }
    planner.moves
}

#[cfg(test)]
mod tests;
