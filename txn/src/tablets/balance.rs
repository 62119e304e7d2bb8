//! Decides which replicas and leaders to move: a pure function of the nodes and the Raft groups.
//!
//! There are three kinds of moves, in order of priority:
//!
//! 1. *Repairs* take replicas off nodes that are leaving or *away* (unresponsive for a long time),
//!    and add the voters that a group lacks after it was recovered from a lost quorum.
//! 2. *Corrections* restore what a group's placement asks for, once suitable nodes exist again: the
//!    leader's region, read-only replicas, and voters in as many regions as possible.
//! 3. *Balancing* evens out the numbers of replicas and of preferred leaders, until no move that
//!    the placements allow would reduce a difference of two or more between two nodes.
//!
//! A move replaces at most one voter of a group. Sizes and request rates are not considered.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use meridian_replication::TabletDescriptor;
use meridian_storage::{NodeId, TabletId};
use serde::{Deserialize, Serialize};

use super::placement::Target;

/// No new repair starts while this many groups are moving replicas, for any reason.
const MAX_REPAIRS: usize = 16;
/// No new correction or balancing of replicas starts while this many groups are moving replicas,
/// for any reason.
const MAX_MOVES: usize = 4;
/// The maximum number of preferred leaders that one plan changes for balancing.
const MAX_TRANSFERS: usize = 16;

/// What a node can be used for.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Availability {
    /// The node is being decommissioned, or was removed.
    Leaving,
    /// The node has not responded for a long time.
    Away,
    /// The node does not respond, but is not yet `Away`. It keeps its replicas, but gets no more.
    Silent,
    /// The node can take replicas.
    Up,
}

/// A node's region and availability.
#[derive(Clone, Debug)]
pub(crate) struct Site {
    pub(crate) region: String,
    pub(crate) availability: Availability,
}

/// The kinds of move that may apply to a group. Repairs are always allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Freedom {
    /// Only repairs, because the group was placed manually.
    Pinned,
    /// Repairs and corrections. This applies to the system tablet and Calvin's sequencers, whose
    /// replicas do not count towards a node's load.
    Corrected,
    /// Repairs, corrections and balancing.
    Balanced,
}

/// A Raft group as its leader reports it.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct Group {
    pub(crate) descriptor: TabletDescriptor,
    /// The replica set that the group is moving to, if any.
    pub(crate) target: Option<Target>,
    pub(crate) freedom: Freedom,
}

impl Group {
    /// The group's replica set after its current move, or the present set if it is not moving.
    pub(crate) fn wanted(&self) -> Target {
        self.target.clone().unwrap_or_else(|| Target::of(&self.descriptor))
    }

    /// Whether a node has a replica, or is about to get one.
    pub(crate) fn involves(&self, node: NodeId) -> bool {
        self.descriptor.replicas().any(|it| it == node) || self.wanted().has(node)
    }
}

/// A new replica set and preferred leader for a group.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Move {
    pub(crate) group: TabletId,
    pub(crate) preferred_leader: NodeId,
    pub(crate) target: Target,
}

/// Plans the next moves, at most one for each group. If `balances` is false, plans only repairs.
pub(crate) fn plan(sites: &BTreeMap<NodeId, Site>, groups: &[Group], balances: bool) -> Vec<Move> {
    let mut planner = Planner { sites, loads: BTreeMap::new(), moves: Vec::new() };
    for group in groups {
        planner.count(group, &Move::staying(group), 1);
    }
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
        planner.apply(balanced(), MAX_TRANSFERS, Planner::balance_leaders);
    }
    planner.moves
}

impl Move {
    fn staying(group: &Group) -> Self {
        let TabletDescriptor { id, preferred_leader, .. } = group.descriptor;
        Self { group: id, preferred_leader, target: group.wanted() }
    }
}

#[derive(Clone, Copy, Debug, Default)]
struct Load {
    replicas: i64,
    leaders: i64,
}

struct Planner<'a> {
    sites: &'a BTreeMap<NodeId, Site>,
    /// Each node's load, including the moves that are planned so far.
    loads: BTreeMap<NodeId, Load>,
    moves: Vec<Move>,
}

impl Planner<'_> {
    /// Asks `rule` for a move for each group that has none planned yet. Adds at most `most` moves.
    fn apply<'g>(
        &mut self,
        groups: impl Iterator<Item = &'g Group>,
        most: usize,
        rule: fn(&Self, &Group) -> Option<Move>,
    ) {
        let before = self.moves.len();
        for group in groups {
            if self.moves.len() - before >= most {
                return;
            }
            let is_planned = self.moves.iter().any(|it| it.group == group.descriptor.id);
            if !is_planned && let Some(next) = rule(self, group) {
                self.count(group, &Move::staying(group), -1);
                self.count(group, &next, 1);
                self.moves.push(next);
            }
        }
    }

    fn count(&mut self, group: &Group, place: &Move, change: i64) {
        if group.freedom == Freedom::Corrected {
            return;
        }
        for node in place.target.voters.iter().chain(&place.target.read_only) {
            self.loads.entry(*node).or_default().replicas += change;
        }
        self.loads.entry(place.preferred_leader).or_default().leaders += change;
    }

    fn load(&self, node: NodeId) -> Load {
        self.loads.get(&node).copied().unwrap_or_default()
    }

    fn region(&self, node: NodeId) -> &str {
        self.sites.get(&node).map_or("", |site| &site.region)
    }

    fn availability(&self, node: NodeId) -> Availability {
        self.sites.get(&node).map_or(Availability::Silent, |site| site.availability)
    }

    fn is_up(&self, node: NodeId) -> bool {
        self.availability(node) == Availability::Up
    }

    fn count_in(&self, nodes: &[NodeId], region: &str) -> usize {
        nodes.iter().filter(|node| self.region(**node) == region).count()
    }

    /// Whether the group's placement lets this node lead.
    fn may_lead(&self, group: &Group, node: NodeId) -> bool {
        let wanted = group.descriptor.placement.leader_region.as_deref();
        wanted.is_none_or(|region| region == self.region(node))
    }

    /// The nodes that could become voters.
    fn candidates(&self, group: &Group, voters: &[NodeId]) -> Vec<NodeId> {
        let regions = &group.descriptor.placement.regions;
        let allowed = |node| regions.is_empty() || regions.iter().any(|it| it == self.region(node));
        let nodes = self.sites.keys().copied();
        nodes.filter(|node| self.is_up(*node) && allowed(*node) && !voters.contains(node)).collect()
    }

    /// The least loaded node in `region` that is up and is not in `target`.
    fn free_in(&self, target: &Target, region: &str) -> Option<NodeId> {
        let is_free =
            |node: &NodeId| self.is_up(*node) && self.region(*node) == region && !target.has(*node);
        self.sites.keys().copied().filter(is_free).min_by_key(|node| self.load(*node).replicas)
    }

    /// The move that replaces the voter `from` with `to`. If `from` was the preferred leader, the
    /// move also names a new preferred leader.
    fn replace_voter(&self, group: &Group, from: NodeId, to: NodeId) -> Move {
        let mut next = Move::staying(group);
        next.target.read_only.retain(|node| *node != to);
        next.target.voters.iter_mut().filter(|node| **node == from).for_each(|node| *node = to);
        if next.preferred_leader == from {
            let rank = |node: &NodeId| {
                let is_elsewhere = self.region(*node) != self.region(from);
                let fits = (self.is_up(*node), self.may_lead(group, *node));
                (Reverse(fits), is_elsewhere, self.load(*node).leaders)
            };
            next.preferred_leader =
                next.target.voters.iter().copied().min_by_key(rank).unwrap_or(to);
        }
        next
    }

    fn repair(&self, group: &Group) -> Option<Move> {
        let (mut next, descriptor) = (Move::staying(group), &group.descriptor);
        // Lists the nodes in `wanted` that are leaving or away. If the group is already moving,
        // only the nodes that the move would add are considered.
        let lost = |wanted: &[NodeId], present: &[NodeId]| {
            let is_lost = |node: &NodeId| {
                self.availability(*node) <= Availability::Away
                    && (group.target.is_none() || !present.contains(node))
            };
            let mut lost: Vec<NodeId> = wanted.iter().copied().filter(is_lost).collect();
            lost.sort_by_key(|node| self.availability(*node));
            lost
        };
        if let Some(&from) = lost(&next.target.voters, &descriptor.voters).first() {
            let others: Vec<NodeId> =
                next.target.voters.iter().copied().filter(|node| *node != from).collect();
            let needs_leader = !others.iter().any(|node| self.may_lead(group, *node));
            let rank = |node: &NodeId| {
                let region = self.region(*node);
                (
                    next.target.read_only.contains(node),
                    needs_leader && !self.may_lead(group, *node),
                    self.count_in(&others, region),
                    region != self.region(from),
                    self.load(*node).replicas,
                )
            };
            if let Some(to) = self.candidates(group, &others).into_iter().min_by_key(rank) {
                return Some(self.replace_voter(group, from, to));
            }
        }
        for from in lost(&next.target.read_only, &descriptor.read_only) {
            let to = self.free_in(&next.target, self.region(from));
            // A node that is away may return, so its existing read-only replica is removed only if
            // another node can replace it.
            let is_kept = self.availability(from) == Availability::Away && group.target.is_none();
            if to.is_some() || !is_kept {
                next.target.read_only.retain(|node| *node != from);
                next.target.read_only.extend(to);
                return Some(next);
            }
        }
        self.add_voter(group)
    }

    fn add_voter(&self, group: &Group) -> Option<Move> {
        let TabletDescriptor { voters, read_only, placement, .. } = &group.descriptor;
        if group.target.is_some() || voters.len() >= usize::from(placement.voters) {
            return None;
        }
        let rank = |node: &NodeId| {
            (
                !read_only.contains(node),
                self.count_in(voters, self.region(*node)),
                self.load(*node).replicas,
            )
        };
        let (mut next, to) =
            (Move::staying(group), self.candidates(group, voters).into_iter().min_by_key(rank)?);
        next.target.read_only.retain(|node| *node != to);
        next.target.voters.push(to);
        if !voters.contains(&next.preferred_leader) {
            next.preferred_leader = next.target.voters[0];
        }
        Some(next)
    }

    fn correct(&self, group: &Group) -> Option<Move> {
        self.correct_leader(group)
            .or_else(|| self.correct_spread(group))
            .or_else(|| self.correct_read_only(group))
    }

    /// Brings the leader back into the region that the placement names.
    fn correct_leader(&self, group: &Group) -> Option<Move> {
        let TabletDescriptor { voters, preferred_leader, .. } = &group.descriptor;
        if self.may_lead(group, *preferred_leader) {
            return None;
        }
        let fits = |node: &NodeId| self.is_up(*node) && self.may_lead(group, *node);
        if let Some(preferred_leader) = voters.iter().copied().find(fits) {
            return Some(Move { preferred_leader, ..Move::staying(group) });
        }
        let candidates = self.candidates(group, voters).into_iter().filter(fits);
        let to = candidates.min_by_key(|node| self.load(*node).replicas)?;
        let crowding =
            |node: &NodeId| (self.count_in(voters, self.region(*node)), node == preferred_leader);
        let from = voters.iter().copied().max_by_key(crowding)?;
        Some(Move { preferred_leader: to, ..self.replace_voter(group, from, to) })
    }

    /// Moves a voter out of the region with the most voters of this group, to a region that has at
    /// least two fewer.
    fn correct_spread(&self, group: &Group) -> Option<Move> {
        let TabletDescriptor { voters, read_only, preferred_leader, .. } = &group.descriptor;
        let crowding = |node: NodeId| self.count_in(voters, self.region(node));
        let from = *voters.iter().max_by_key(|it| (crowding(**it), *it != preferred_leader))?;
        let candidates = self.candidates(group, voters).into_iter();
        let candidates = candidates.filter(|node| !read_only.contains(node));
        let to = candidates.min_by_key(|node| (crowding(*node), self.load(*node).replicas))?;
        (crowding(from) >= crowding(to) + 2).then(|| self.replace_voter(group, from, to))
    }

    /// Adds a read-only replica that the placement asks for.
    fn correct_read_only(&self, group: &Group) -> Option<Move> {
        let (mut next, placement) = (Move::staying(group), &group.descriptor.placement);
        let lacks = |region: &&str| {
            let named = placement.named_read_only().filter(|it| it == region).count();
            let is_empty = self.count_in(&next.target.voters, region) == 0;
            let wanted = named.max(usize::from(placement.is_global() && is_empty));
            self.count_in(&next.target.read_only, region) < wanted
        };
        let regions = self.sites.values().map(|site| site.region.as_str());
        let to = regions.filter(lacks).find_map(|region| self.free_in(&next.target, region))?;
        next.target.read_only.push(to);
        Some(next)
    }

    /// Moves a voter from one node to another, if the first node holds at least two more replicas
    /// than the second.
    fn balance_replicas(&self, group: &Group) -> Option<Move> {
        let TabletDescriptor { voters, read_only, placement, .. } = &group.descriptor;
        let keeps_placement = |(from, to): &(NodeId, NodeId)| {
            let (old, new) = (self.region(*from), self.region(*to));
            let there = self.count_in(voters, old);
            let is_needed = there == 1 && placement.leader_region.as_deref() == Some(old);
            let may_cross = !is_needed && !placement.is_global();
            old == new || (may_cross && self.count_in(voters, new) < there)
        };
        let gain =
            |(from, to): &(NodeId, NodeId)| self.load(*from).replicas - self.load(*to).replicas;
        let mut candidates = self.candidates(group, voters);
        candidates.retain(|node| !read_only.contains(node));
        let pairs = voters.iter().flat_map(|from| candidates.iter().map(|to| (*from, *to)));
        let best = pairs.filter(keeps_placement).max_by_key(gain);
        let (from, to) = best.filter(|pair| gain(pair) >= 2)?;
        Some(self.replace_voter(group, from, to))
    }

    /// Makes the eligible voter that leads the fewest groups the preferred leader, if the current
    /// one leads at least two more groups. The counts are of preferred leaders, not actual ones.
    fn balance_leaders(&self, group: &Group) -> Option<Move> {
        let TabletDescriptor { voters, preferred_leader, .. } = &group.descriptor;
        let fits = |node: &NodeId| self.is_up(*node) && self.may_lead(group, *node);
        let to = voters.iter().copied().filter(fits).min_by_key(|node| self.load(*node).leaders)?;
        let gain = self.load(*preferred_leader).leaders - self.load(to).leaders;
        (gain >= 2).then(|| Move { preferred_leader: to, ..Move::staying(group) })
    }
}

#[cfg(test)]
mod tests;
