//! Places leaders by load and affinity. A statement is cheapest if its gateway leads its tablets, and
//! a commit is cheapest if one node leads them all, so leaders are spread only for a reason.
//!
//! | rule | moves |
//! |---|---|
//! | [`follow`](Leaders::follow) | a leader to the gateway, or else the region, that its requests come from |
//! | [`gather`](Leaders::gather) | the leaders of tablets that commit together to one node, if that has room |
//! | [`relieve`](Leaders::relieve) | leaders that serve other gateways off an overloaded node |
//! | [`scatter`](Leaders::scatter) | the leaders of a manually split table to nodes that lead fewer tablets |
//!
//! The rules do not undo each other: only `follow` moves a leader away from its source, and the load up
//! to which a node has room is well below overload.

use std::collections::{BTreeMap, BTreeSet};

use meridian_storage::{NodeId, TabletId};

use super::groups::{Freedom, Group, Move};
use super::planner::Planner;
use crate::tablets::map::table_of;

/// The maximum number of preferred leaders that one plan changes.
const MAX_TRANSFERS: usize = 16;
/// The utilization from which a node is overloaded.
const OVERLOADED: f64 = 0.85;
/// The utilization up to which a node has room for more leaders.
const HAS_ROOM: f64 = 0.6;
/// By how much a move off an overloaded node must lower the higher of the two utilizations.
const MIN_GAIN: f64 = 0.05;

/// Adds the moves of leaders to a plan.
pub(super) fn place(planner: &mut Planner<'_>, groups: &[Group]) {
    let manual_splits = groups.iter().filter(|it| it.descriptor.sticky);
    let mut leaders = Leaders {
        split_tables: manual_splits.map(|it| table_of(&it.descriptor.range).start).collect(),
        costs: costs(planner, groups),
        utilization: planner
            .sites
            .keys()
            .map(|it| (*it, planner.demand.utilization(*it)))
            .collect(),
        planned: planner.moves.iter().map(|it| it.group).collect(),
        transfers: 0,
        planner,
    };
    groups.iter().for_each(|group| leaders.follow(group));
    if leaders.transfers == 0 && leaders.planner.demand.is_settled() {
        let families = families(leaders.planner, groups);
        families.iter().for_each(|family| leaders.gather(family));
        if leaders.transfers == 0 {
            leaders.relieve(&families);
        }
    }
    groups.iter().for_each(|group| leaders.scatter(group));
}

/// Divides each node's utilization among the tablets that it leads, by their request rates. That
/// overestimates what a move shifts, because a node also works as a gateway and as a follower.
fn costs(planner: &Planner<'_>, groups: &[Group]) -> BTreeMap<TabletId, f64> {
    let demand = planner.demand;
    let busy = || groups.iter().filter(|it| demand.is_busy(it.descriptor.id));
    let mut totals: BTreeMap<NodeId, f64> = BTreeMap::new();
    for group in busy() {
        *totals.entry(group.leader()).or_default() += demand.rate(group.descriptor.id);
    }
    let cost = |group: &Group| {
        let share = demand.rate(group.descriptor.id) / totals[&group.leader()];
        (group.descriptor.id, share * demand.utilization(group.leader()))
    };
    busy().map(cost).collect()
}

/// Divides the busy tablets into *families*: sets that are connected by common commits.
fn families<'g>(planner: &Planner<'_>, groups: &'g [Group]) -> Vec<Vec<&'g Group>> {
    let busy = groups
        .iter()
        .filter(|it| it.freedom != Freedom::Corrected && planner.demand.is_busy(it.descriptor.id));
    let mut left: BTreeMap<TabletId, &Group> = busy.map(|it| (it.descriptor.id, it)).collect();
    let mut partners: BTreeMap<TabletId, Vec<TabletId>> = BTreeMap::new();
    for (one, other) in planner.demand.partners() {
        partners.entry(one).or_default().push(other);
        partners.entry(other).or_default().push(one);
    }
    let mut families = Vec::new();
    while let Some(&first) = left.keys().next() {
        let (mut family, mut due) = (Vec::new(), vec![first]);
        while let Some(tablet) = due.pop() {
            if let Some(group) = left.remove(&tablet) {
                family.push(group);
                due.extend(partners.remove(&tablet).unwrap_or_default());
            }
        }
        families.push(family);
    }
    families
}

struct Leaders<'p, 'a> {
    planner: &'p mut Planner<'a>,
    /// The first keys of the tables that have manual splits.
    split_tables: BTreeSet<Vec<u8>>,
    costs: BTreeMap<TabletId, f64>,
    /// The expected utilization after the moves so far.
    utilization: BTreeMap<NodeId, f64>,
    /// The groups that have a move in this plan.
    planned: BTreeSet<TabletId>,
    transfers: usize,
}

impl Leaders<'_, '_> {
    fn follow(&mut self, group: &Group) {
        let source = self.planner.demand.source(group.descriptor.id);
        let gateway = source.gateway.filter(|it| self.can_lead(group, *it));
        let in_region = || {
            let region =
                source.region.as_ref().filter(|it| *it != self.planner.region(group.leader()))?;
            let voters = group.descriptor.voters.iter().copied();
            self.least_utilized(
                voters.filter(|it| self.planner.region(*it) == region && self.can_lead(group, *it)),
            )
        };
        if let Some(to) = gateway.or_else(in_region).filter(|_| self.is_movable(group)) {
            self.transfer(&[group], to);
        }
    }

    /// Moves a family's leaders to the node that already leads most of its requests. Manually split
    /// tables stay apart, as their owner has asked.
    fn gather(&mut self, family: &[&Group]) {
        let mut rates: BTreeMap<NodeId, f64> = BTreeMap::new();
        for group in family {
            *rates.entry(group.leader()).or_default() +=
                self.planner.demand.rate(group.descriptor.id);
        }
        let Some((&to, _)) = rates.iter().max_by(|a, b| a.1.total_cmp(b.1)) else { return };
        let mut apart = family.to_vec();
        apart.retain(|it| {
            it.leader() != to && self.is_free(it) && !self.is_split(it) && self.can_lead(it, to)
        });
        if self.has_room(to, &apart) {
            self.transfer(&apart, to);
        }
    }

    /// Moves whole families off the busiest node. Only if none can move are families divided.
    fn relieve(&mut self, families: &[Vec<&Group>]) {
        let busiest = self.utilization.iter().max_by(|a, b| a.1.total_cmp(b.1));
        let Some((&from, _)) = busiest.filter(|(_, it)| **it >= OVERLOADED) else { return };
        let (mut whole, mut single) = (Vec::new(), Vec::new());
        for family in families {
            let here: Vec<&Group> =
                family.iter().copied().filter(|it| it.leader() == from).collect();
            single.extend(here.iter().filter(|it| self.is_free(it)).map(|it| vec![*it]));
            if !here.is_empty() && here.iter().all(|it| self.is_free(it)) {
                whole.push(here);
            }
        }
        for mut units in [whole, single] {
            if self.transfers > 0 {
                return;
            }
            units.sort_by(|a, b| self.cost(b).total_cmp(&self.cost(a)));
            for unit in units {
                let nodes = self.utilization.keys().copied();
                let to = self.least_utilized(
                    nodes.filter(|it| unit.iter().all(|group| self.can_lead(group, *it))),
                );
                let pays = |to: &NodeId| {
                    let (now, here) = (self.utilization[to], self.utilization[&from]);
                    now < HAS_ROOM && here > HAS_ROOM && now + self.cost(&unit) + MIN_GAIN < here
                };
                if let Some(to) = to.filter(pays) {
                    self.transfer(&unit, to);
                }
            }
        }
    }

    /// Moves a leader of a manually split table to a node that leads at least two tablets fewer.
    fn scatter(&mut self, group: &Group) {
        if !self.is_split(group) || !self.is_free(group) {
            return;
        }
        let is_idle = !self.planner.demand.is_busy(group.descriptor.id);
        let fits = |it: &NodeId| {
            self.can_lead(group, *it)
                && (is_idle || self.planner.demand.is_settled() && self.has_room(*it, &[group]))
        };
        let count = |node: &NodeId| self.planner.load(*node).leaders;
        let to = group.descriptor.voters.iter().copied().filter(fits).min_by_key(count);
        if let Some(to) = to.filter(|to| count(&group.leader()) - count(to) >= 2) {
            self.transfer(&[group], to);
        }
    }

    fn is_movable(&self, group: &Group) -> bool {
        let tablet = group.descriptor.id;
        group.freedom == Freedom::Balanced
            && group.target.is_none()
            && !self.planned.contains(&tablet)
            && self.planner.demand.may_move(tablet)
    }

    /// Whether a leader can move, and is not at the gateway that sends most of its requests.
    fn is_free(&self, group: &Group) -> bool {
        self.is_movable(group)
            && self.planner.demand.source(group.descriptor.id).gateway != Some(group.leader())
    }

    fn is_split(&self, group: &Group) -> bool {
        self.split_tables.contains(&table_of(&group.descriptor.range).start)
    }

    /// Whether the placement and the source of the requests allow a node to lead.
    fn can_lead(&self, group: &Group, node: NodeId) -> bool {
        let mut voters = group
            .descriptor
            .voters
            .iter()
            .filter(|it| self.planner.is_up(**it) && self.planner.may_lead(group, **it));
        let source = self.planner.demand.source(group.descriptor.id).region.as_deref();
        let is_near = |node: &NodeId| Some(self.planner.region(*node)) == source;
        voters.clone().any(|it| *it == node) && (is_near(&node) || !voters.any(is_near))
    }

    fn least_utilized(&self, nodes: impl Iterator<Item = NodeId>) -> Option<NodeId> {
        nodes.min_by(|a, b| self.utilization[a].total_cmp(&self.utilization[b]))
    }

    fn cost(&self, groups: &[&Group]) -> f64 {
        groups.iter().filter_map(|it| self.costs.get(&it.descriptor.id)).sum()
    }

    fn has_room(&self, node: NodeId, groups: &[&Group]) -> bool {
        self.utilization.get(&node).is_some_and(|now| now + self.cost(groups) < HAS_ROOM)
    }

    /// Plans to move leaders together. The last such set of a plan may exceed `MAX_TRANSFERS`.
    fn transfer(&mut self, groups: &[&Group], to: NodeId) {
        if self.transfers >= MAX_TRANSFERS {
            return;
        }
        for group in groups.iter().filter(|it| it.leader() != to) {
            let cost = self.cost(&[group]);
            *self.utilization.entry(group.leader()).or_default() -= cost;
            *self.utilization.entry(to).or_default() += cost;
            self.planned.insert(group.descriptor.id);
            self.transfers += 1;
            self.planner.add(group, Move { preferred_leader: to, ..Move::staying(group) });
        }
    }
}
