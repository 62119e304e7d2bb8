//! A plan in the making, and the rules that move replicas.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use meridian_replication::TabletDescriptor;
use meridian_storage::NodeId;

use super::demand::Demand;
use super::groups::{Availability, Freedom, Group, Move, Site};
use crate::tablets::placement::Target;

#[derive(Clone, Copy, Debug, Default)]
pub(super) struct Load {
    replicas: i64,
    pub(super) leaders: i64,
}

pub(super) struct Planner<'a> {
    pub(super) sites: &'a BTreeMap<NodeId, Site>,
    pub(super) demand: &'a Demand,
    /// Each node's load, including the moves that are planned so far.
    loads: BTreeMap<NodeId, Load>,
    pub(super) moves: Vec<Move>,
}

impl<'a> Planner<'a> {
    pub(super) fn new(
        sites: &'a BTreeMap<NodeId, Site>,
        groups: &[Group],
        demand: &'a Demand,
    ) -> Self {
        let mut planner = Self { sites, demand, loads: BTreeMap::new(), moves: Vec::new() };
        for group in groups {
            planner.count(group, &Move::staying(group), 1);
        }
        planner
    }

    /// Asks `rule` for a move for each group that has none planned yet. Adds at most `most` moves.
    pub(super) fn apply<'g>(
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
                self.add(group, next);
            }
        }
    }

    pub(super) fn add(&mut self, group: &Group, next: Move) {
        self.count(group, &Move::staying(group), -1);
        self.count(group, &next, 1);
        self.moves.push(next);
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

    pub(super) fn load(&self, node: NodeId) -> Load {
        self.loads.get(&node).copied().unwrap_or_default()
    }

    pub(super) fn region(&self, node: NodeId) -> &str {
        self.sites.get(&node).map_or("", |site| &site.region)
    }

    fn availability(&self, node: NodeId) -> Availability {
        self.sites.get(&node).map_or(Availability::Silent, |site| site.availability)
    }

    pub(super) fn is_up(&self, node: NodeId) -> bool {
        self.availability(node) == Availability::Up
    }

    fn count_in(&self, nodes: &[NodeId], region: &str) -> usize {
        nodes.iter().filter(|node| self.region(**node) == region).count()
    }

    /// Whether the group's placement lets this node lead.
    pub(super) fn may_lead(&self, group: &Group, node: NodeId) -> bool {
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
                (Reverse(fits), is_elsewhere, self.load(*node).leaders, *node != to)
            };
            next.preferred_leader =
                next.target.voters.iter().copied().min_by_key(rank).unwrap_or(to);
        }
        next
    }

    pub(super) fn repair(&self, group: &Group) -> Option<Move> {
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

    pub(super) fn correct(&self, group: &Group) -> Option<Move> {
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
    /// than the second. The leader's replica stays if the tablet is busy, or was last used from there.
    pub(super) fn balance_replicas(&self, group: &Group) -> Option<Move> {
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
        let (tablet, leader) = (group.descriptor.id, group.leader());
        let keeps_leader =
            self.demand.is_busy(tablet) || self.demand.source(tablet).gateway == Some(leader);
        let movable = voters.iter().filter(|from| **from != leader || !keeps_leader);
        let pairs = movable.flat_map(|from| candidates.iter().map(|to| (*from, *to)));
        let best = pairs.filter(keeps_placement).max_by_key(gain);
        let (from, to) = best.filter(|pair| gain(pair) >= 2)?;
        Some(self.replace_voter(group, from, to))
    }
}
