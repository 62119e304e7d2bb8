use meridian_replication::Placement;

use super::Availability::{Away, Leaving, Silent, Up};
use super::*;
use crate::tablets::map::system_tablet;

fn nodes(numbers: &[u64]) -> Vec<NodeId> {
    numbers.iter().copied().map(NodeId::new).collect()
}

/// One node for each letter of `regions`, numbered from 1; the letter is its region. Nodes are up
/// unless `exceptions` lists them.
fn sites(regions: &str, exceptions: &[(u64, Availability)]) -> BTreeMap<NodeId, Site> {
    let site = |(id, region): (u64, char)| {
        let availability = exceptions.iter().find(|it| it.0 == id).map_or(Up, |it| it.1);
        (NodeId::new(id), Site { region: region.to_string(), availability })
    };
    (1..).zip(regions.chars()).map(site).collect()
}

/// `count` tablets with these voters. The first voter is the preferred leader.
fn groups(count: u64, voters: &[u64]) -> Vec<Group> {
    let group = |id| Group {
        descriptor: TabletDescriptor { id: TabletId::new(id), ..system_tablet(nodes(voters)) },
        target: None,
        freedom: Freedom::Balanced,
    };
    (2..count + 2).map(group).collect()
}

/// Carries out plans until one is empty. Returns the number of moves.
fn settle(sites: &BTreeMap<NodeId, Site>, groups: &mut [Group], balances: bool) -> usize {
    let mut count = 0;
    for _ in 0..1_000 {
        let moves = plan(sites, groups, balances);
        if moves.is_empty() {
            return count;
        }
        count += moves.len();
        for Move { group, preferred_leader, target } in moves {
            let group = groups.iter_mut().find(|it| it.descriptor.id == group).expect("a group");
            assert_eq!(target.voters.len(), group.descriptor.voters.len());
            assert!(target.voters.contains(&preferred_leader));
            group.descriptor.preferred_leader = preferred_leader;
            (group.descriptor.voters, group.descriptor.read_only) =
                (target.voters, target.read_only);
            group.target = None;
        }
    }
    panic!("the plans do not end");
}

fn replicas<const N: usize>(groups: &[Group]) -> [usize; N] {
    let node = |place: usize| NodeId::new(place as u64 + 1);
    std::array::from_fn(|place| groups.iter().filter(|it| it.involves(node(place))).count())
}

fn leaders<const N: usize>(groups: &[Group]) -> [usize; N] {
    let leads = |group: &Group, place| group.descriptor.preferred_leader.get() == place as u64 + 1;
    std::array::from_fn(|place| groups.iter().filter(|group| leads(group, place)).count())
}

#[test]
fn an_added_node_takes_its_share() {
    for regions in ["aaaa", "abcd"] {
        let mut groups = groups(12, &[1, 2, 3]);
        assert_eq!(settle(&sites(regions, &[]), &mut groups, false), 0);
        settle(&sites(regions, &[]), &mut groups, true);
        assert_eq!((replicas(&groups), leaders(&groups)), ([9; 4], [3; 4]), "{regions}");
    }
}

#[test]
fn balancing_keeps_one_voter_in_each_region() {
    let mut groups = groups(12, &[1, 2, 3]);
    settle(&sites("abca", &[]), &mut groups, true);
    assert_eq!(replicas(&groups), [6, 12, 12, 6]);
}

#[test]
fn balancing_obeys_placements_and_pins() {
    let mut placed = groups(8, &[1, 2, 3]);
    for group in &mut placed {
        group.descriptor.placement.regions = ["a", "b", "c"].map(str::to_owned).to_vec();
        group.descriptor.placement.leader_region = Some("a".to_owned());
    }
    settle(&sites("abcda", &[]), &mut placed, true);
    assert_eq!((replicas(&placed), leaders(&placed)), ([4, 8, 8, 0, 4], [4, 0, 0, 0, 4]));
    for freedom in [Freedom::Pinned, Freedom::Corrected] {
        let mut fixed = groups(8, &[1, 2, 3]);
        fixed.iter_mut().for_each(|group| group.freedom = freedom);
        assert_eq!(settle(&sites("abcd", &[]), &mut fixed, true), 0);
    }
}

#[test]
fn replicas_leave_lost_nodes_even_if_they_are_pinned() {
    for availability in [Leaving, Away] {
        let mut groups = groups(40, &[1, 2, 3]);
        groups[0].freedom = Freedom::Pinned;
        let sites = sites("abcbaa", &[(1, availability)]);
        assert_eq!(plan(&sites, &groups, false).len(), MAX_REPAIRS);
        assert_eq!(settle(&sites, &mut groups, false), 40);
        assert_eq!(replicas(&groups), [0, 40, 40, 0, 20, 20]);
        assert_eq!(leaders(&groups), [0, 0, 0, 0, 20, 20]);
    }
}

#[test]
fn nothing_moves_from_or_to_a_silent_node() {
    let mut groups = groups(3, &[1, 2, 3]);
    assert_eq!(settle(&sites("abcd", &[(1, Silent)]), &mut groups, false), 0);
    assert_eq!(settle(&sites("abcd", &[(1, Away), (4, Silent)]), &mut groups, true), 2);
    assert_eq!((replicas(&groups), leaders(&groups)), ([3, 3, 3, 0], [1, 1, 1, 0]));
}

#[test]
fn a_move_to_a_lost_node_is_redirected() {
    let mut groups = groups(1, &[1, 2, 3]);
    groups[0].target = Some(Target { voters: nodes(&[1, 2, 4]), read_only: Vec::new() });
    assert_eq!(plan(&sites("abcde", &[(2, Away)]), &groups, true), []);
    settle(&sites("abcde", &[(3, Leaving), (4, Away)]), &mut groups, false);
    assert_eq!(replicas(&groups), [1, 1, 0, 0, 1]);
}

#[test]
fn a_placement_is_restored_when_its_region_returns() {
    let mut groups = groups(1, &[1, 2, 3]);
    groups[0].freedom = Freedom::Corrected;
    groups[0].descriptor.placement.leader_region = Some("a".to_owned());
    settle(&sites("abcb", &[(1, Away)]), &mut groups, true);
    assert_eq!(replicas(&groups), [0, 1, 1, 1]);
    assert_eq!(settle(&sites("abcb", &[]), &mut groups, true), 1);
    assert_eq!(leaders(&groups), [1, 0, 0, 0]);
    assert!(groups[0].involves(NodeId::new(3)), "region c keeps its voter");
}

#[test]
fn read_only_replicas_stay_in_their_regions() {
    let mut groups = groups(1, &[1, 2, 3]);
    groups[0].descriptor.placement.read_only = vec![Placement::EVERY_REGION.to_owned()];
    settle(&sites("abcdd", &[]), &mut groups, true);
    assert_eq!(groups[0].descriptor.read_only, nodes(&[4]));
    settle(&sites("abcdd", &[(4, Away)]), &mut groups, true);
    assert_eq!(groups[0].descriptor.read_only, nodes(&[5]));
    assert_eq!(settle(&sites("abcdd", &[(4, Away), (5, Away)]), &mut groups, true), 0);
    settle(&sites("abcdd", &[(4, Away), (5, Leaving)]), &mut groups, true);
    assert_eq!(groups[0].descriptor.read_only, []);
}
