//! The Raft groups of the sequencers: the order of the sequencers within an epoch, and the voters
//! of each group.
//!
//! The order is fixed when a cluster is created. All of its initial nodes must derive the same
//! order and the same initial voters. Later changes of voters are stored in the cluster's
//! membership ([`super::relocation`]).

use std::time::Duration;

use meridian_replication::{Generation, Placement, TabletDescriptor};
use meridian_storage::{DataSnapshot, KeyRange, NodeId, Storage, TabletId};

use crate::api::{Member, Result, TxnError};
use crate::tablets::membership::SequencerRecord;

/// One list of voters per sequencer, with the preferred leader first. Within an epoch, inputs are
/// ordered by their sequencer's index in the outer list.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Sequencers(pub Vec<Vec<NodeId>>);

/// The first node of each region, in the order of `members`.
fn first_nodes(members: &[Member]) -> Vec<&Member> {
    let mut first: Vec<&Member> = Vec::new();
    for member in members {
        if !first.iter().any(|other| other.region == member.region) {
            first.push(member);
        }
    }
    first
}

/// Chooses up to `voters` nodes from as many regions as possible: each region's first node, then
/// each region's second, and so on. Within each round, the lowest `distance` comes first.
fn spread<D: Ord>(
    members: &[Member],
    voters: usize,
    distance: impl Fn(&Member) -> D,
) -> Vec<NodeId> {
    let rank = |(index, member): (usize, &Member)| {
        let before = members[..index].iter().filter(|other| other.region == member.region).count();
        (before, distance(member), member.id)
    };
    let mut ranked: Vec<_> = members.iter().enumerate().map(rank).collect();
    ranked.sort_unstable();
    ranked.into_iter().take(voters).map(|(.., node)| node).collect()
}

impl Sequencers {
    /// Gives each region's sequencer voters in the nearest regions.
    ///
    /// Within an epoch, a sequencer's inputs cannot run until all sequencers before it have logged
    /// that epoch. The most remote sequencer therefore comes last. Ties are broken by region name,
    /// so the order of `members` does not matter.
    #[must_use]
    pub fn nearest(
        members: &[Member],
        voters: usize,
        round_trip: impl Fn(NodeId, NodeId) -> Duration,
    ) -> Self {
        let regions = first_nodes(members);
        let mut leaders = regions.clone();
        leaders.sort_by_cached_key(|leader| {
            let total: Duration = regions.iter().map(|it| round_trip(leader.id, it.id)).sum();
            (total, leader.region.clone())
        });
        let group = |leader: &Member| {
            spread(members, voters, |it| {
                (it.region != leader.region, round_trip(leader.id, it.id), it.region.clone())
            })
        };
        Self(leaders.into_iter().map(group).collect())
    }

    /// Whether a node's storage already records the cluster's sequencers.
    #[must_use]
    pub fn are_stored_in(storage: &Storage) -> bool {
        storage.data.snapshot().is_ok_and(|view| has_data(&view).unwrap_or(false))
    }

    /// The fallback when distances are unknown: each sequencer gets voters in the regions that
    /// follow its own in the list of members.
    pub(super) fn in_order(members: &[Member], voters: usize) -> Self {
        let regions = first_nodes(members);
        let group = |own: usize| {
            spread(members, voters, |member| {
                let index = regions.iter().position(|first| first.region == member.region);
                (index.unwrap_or_default() + regions.len() - own) % regions.len()
            })
        };
        Self((0..regions.len()).map(group).collect())
    }

    /// Whether all voters are in `members`, and every region has a sequencer's preferred leader.
    pub(super) fn fit(&self, members: &[Member]) -> bool {
        let is_member = |node: &NodeId| members.iter().any(|member| member.id == *node);
        let leads = |member: &Member| self.led_in(&member.region, members).is_some();
        self.0.iter().flatten().all(is_member) && members.iter().all(leads)
    }

    /// The index of the sequencer whose preferred leader is in `region`.
    fn led_in(&self, region: &str, members: &[Member]) -> Option<usize> {
        let is_there =
            |node: &NodeId| members.iter().any(|it| it.id == *node && it.region == region);
        self.0.iter().position(|voters| voters.first().is_some_and(is_there))
    }

    /// Converts the sequencers of a new cluster to the records that the membership stores.
    pub(super) fn records(&self, members: &[Member]) -> Vec<SequencerRecord> {
        let record = |voters: &Vec<NodeId>| {
            let leader = members.iter().find(|member| Some(&member.id) == voters.first());
            let region = leader.map_or_default(|member| member.region.clone());
            SequencerRecord { region, first_voters: voters.clone(), voters: voters.clone() }
        };
        self.0.iter().map(record).collect()
    }
}

/// Describes a sequencer's Raft group with these voters. All other cluster members are learners.
pub(super) fn group(index: usize, voters: &[NodeId], members: &[Member]) -> TabletDescriptor {
    TabletDescriptor {
        id: group_id(index),
        generation: Generation::FIRST,
        range: KeyRange::new([], Some(Vec::new())),
        sticky: false,
        root_key: Vec::new(),
        preferred_leader: voters.first().copied().unwrap_or(NodeId::new(0)),
        voters: voters.to_vec(),
        read_only: members.iter().map(|it| it.id).filter(|it| !voters.contains(it)).collect(),
        placement: Placement::default(),
    }
}

/// The index of the sequencer to which a region's nodes send their input: the region's own
/// sequencer, or else the nearest.
pub(super) fn home(region: &str, sequencers: &[SequencerRecord], members: &[Member]) -> usize {
    let distance = |(_, sequencer): &(usize, &SequencerRecord)| {
        let leader = members.iter().find(|member| Some(&member.id) == sequencer.voters.first());
        let is_elsewhere = leader.is_none_or(|leader| leader.region != region);
        (sequencer.region != region, is_elsewhere, leader.map_or(Duration::MAX, |it| it.round_trip))
    };
    sequencers.iter().enumerate().min_by_key(distance).map_or(0, |(index, _)| index)
}

/// The id of the first sequencer's Raft group, above all tablet ids.
const FIRST: u64 = 1 << 40;

/// The id of a sequencer's Raft group.
pub(super) fn group_id(sequencer: usize) -> TabletId {
    TabletId::new(FIRST + sequencer as u64)
}

pub(super) fn unavailable(reason: &str) -> TxnError {
    TxnError::Unavailable { tablet: group_id(0), reason: reason.to_owned() }
}

/// Whether a node's data was written by the Calvin engine.
pub(crate) fn has_data(view: &DataSnapshot) -> Result<bool> {
    Ok(view.record(CALENDAR)?.is_some())
}

/// The storage key of the epoch length and the number of sequencers.
pub(super) const CALENDAR: &[u8] = b"calvin/calendar";

#[cfg(test)]
mod tests {
    use super::*;

    fn members(regions: &[&str]) -> Vec<Member> {
        let member = |(id, region): (u64, &&str)| Member {
            id: NodeId::new(id),
            region: (*region).to_owned(),
            round_trip: Duration::ZERO,
        };
        (1..).zip(regions).map(member).collect()
    }

    #[test]
    fn a_group_votes_in_as_many_regions_as_it_can_and_is_led_from_its_own() {
        let members = members(&["a", "b", "a", "c", "b"]);
        let numbers = |nodes: &[NodeId]| nodes.iter().map(|n| n.get()).collect::<Vec<_>>();
        let Sequencers(voters) = Sequencers::in_order(&members, 3);
        let groups: Vec<_> = voters.iter().map(|voters| group(0, voters, &members)).collect();
        let voters: Vec<_> = groups.iter().map(|group| numbers(&group.voters)).collect();
        assert_eq!(voters, [[1, 2, 4], [2, 4, 1], [4, 1, 2]]);
        assert!(groups.iter().all(|group| numbers(&group.read_only) == [3, 5]));
    }

    #[test]
    fn the_nearest_voters_do_not_depend_on_the_order_of_the_regions() {
        // Each region is named by its position on a line.
        for order in [["0", "1", "3", "50", "52"], ["52", "1", "50", "0", "3"]] {
            let region = |node: NodeId| order[usize::try_from(node.get()).unwrap() - 1];
            let position = |node| region(node).parse::<u64>().unwrap();
            let round_trip = |a, b| Duration::from_millis(position(a).abs_diff(position(b)));
            let Sequencers(groups) = Sequencers::nearest(&members(&order), 3, round_trip);
            let named =
                |voters: Vec<NodeId>| voters.into_iter().map(region).collect::<Vec<_>>().join(" ");
            let groups: Vec<String> = groups.into_iter().map(named).collect();
            assert_eq!(groups, ["3 1 0", "1 0 3", "0 1 3", "50 52 3", "52 50 3"]);
        }
    }
}
