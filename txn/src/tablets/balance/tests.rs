use std::time::Duration;

use meridian_replication::{Placement, TabletDescriptor};
use meridian_storage::TabletId;
use meridian_truetime::Moment;

use super::Availability::{Away, Leaving, Silent, Up};
use super::demand::Usage;
use super::*;
use crate::tablets::map::system_tablet;
use crate::tablets::placement::Target;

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

/// `count` tablets of a manually split table with these voters. The first voter is the preferred leader.
fn groups(count: u64, voters: &[u64]) -> Vec<Group> {
    let group = |id| Group {
        descriptor: TabletDescriptor {
            id: TabletId::new(id),
            sticky: true,
            ..system_tablet(nodes(voters))
        },
        target: None,
        freedom: Freedom::Balanced,
    };
    (2..count + 2).map(group).collect()
}

/// Carries out plans until one is empty. Returns the number of moves.
fn settle(sites: &BTreeMap<NodeId, Site>, groups: &mut [Group], balances: bool) -> usize {
    let mut count = 0;
    for _ in 0..1_000 {
        let moves = plan(sites, groups, &Demand::default(), balances);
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
        assert_eq!(plan(&sites, &groups, &Demand::default(), false).len(), MAX_REPAIRS);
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
    assert_eq!(plan(&sites("abcde", &[(2, Away)]), &groups, &Demand::default(), true), []);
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

/// Transactions that a gateway runs, each with one request to each of some tablets.
#[derive(Clone, Copy)]
struct Traffic {
    gateway: u64,
    /// Positions in `Model::groups`.
    tablets: &'static [usize],
    per_second: u32,
}

fn from(gateways: &[u64], tablets: &'static [usize], per_second: u32) -> Vec<Traffic> {
    gateways.iter().map(|&gateway| Traffic { gateway, tablets, per_second }).collect()
}

/// A cluster in which each request costs its tablet's leader one millisecond.
struct Model {
    sites: BTreeMap<NodeId, Site>,
    groups: Vec<Group>,
    demand: Demand,
    now: Moment,
}

impl Model {
    /// Tablets without manual splits on nodes 1 to 3, with these leaders.
    fn new(regions: &str, leaders: &[u64]) -> Self {
        let mut groups = groups(leaders.len() as u64, &[1, 2, 3]);
        for (group, leader) in groups.iter_mut().zip(nodes(leaders)) {
            (group.descriptor.sticky, group.descriptor.preferred_leader) = (false, leader);
        }
        Self { sites: sites(regions, &[]), groups, demand: Demand::default(), now: Moment::START }
    }

    /// Runs the controller's rounds, and returns the number of moves.
    fn run(&mut self, seconds: u32, traffic: &[Traffic]) -> usize {
        let (period, mut count) = (Duration::from_secs(2), 0);
        for _ in 0..seconds / 2 {
            let idle = |node: &NodeId| (*node, Usage { period, ..Usage::default() });
            let mut reports: BTreeMap<_, _> = self.sites.keys().map(idle).collect();
            for &Traffic { gateway, tablets, per_second } in traffic {
                let (gateway, count) = (NodeId::new(gateway), u64::from(per_second) * 2);
                let first = self.groups[tablets[0]].descriptor.id;
                for group in tablets.iter().map(|at| &self.groups[*at]) {
                    let (usage, tablet) = (reports.get_mut(&gateway).unwrap(), group.descriptor.id);
                    *usage.requests.entry((tablet, gateway)).or_default() += count;
                    usage.commits.extend((tablet != first).then_some(((first, tablet), count)));
                    reports.get_mut(&group.leader()).unwrap().busy += Duration::from_millis(count);
                }
            }
            self.now = self.now.plus(period);
            self.demand.update(
                self.now,
                reports.iter().map(|(id, it)| (*id, it)),
                &self.sites,
                &self.groups,
            );
            for next in plan(&self.sites, &self.groups, &self.demand, true) {
                let group =
                    self.groups.iter_mut().find(|it| it.descriptor.id == next.group).unwrap();
                (group.descriptor.voters, group.descriptor.preferred_leader) =
                    (next.target.voters, next.preferred_leader);
                count += 1;
            }
        }
        count
    }

    fn leaders(&self) -> Vec<u64> {
        self.groups.iter().map(|it| it.leader().get()).collect()
    }
}

#[test]
fn leaders_follow_lasting_requests_and_stay_when_they_end() {
    let mut model = Model::new("abc", &[1, 1, 1]);
    assert_eq!(model.run(60, &[]), 0, "idle leaders are not spread");
    assert_eq!(
        model.run(2, &from(&[3], &[0], 500)) + model.run(60, &[]),
        0,
        "a burst moves nothing"
    );
    assert_eq!(model.run(12, &from(&[2], &[0, 1], 50)), 2);
    assert_eq!(model.run(600, &[]), 0);
    assert_eq!(model.leaders(), [2, 2, 1]);
}

#[test]
fn a_roaming_client_moves_a_leader_at_most_twice_a_minute() {
    let mut model = Model::new("abc", &[1]);
    let moves: usize = (0..30).map(|turn| model.run(20, &from(&[turn % 2 + 1], &[0], 50))).sum();
    assert!((1..=20).contains(&moves), "{moves}");
}

#[test]
fn a_leader_goes_to_the_region_of_its_gateways_unless_it_was_placed() {
    let mut model = Model::new("abcbb", &[1, 1, 1]);
    model.groups[1].descriptor.placement.leader_region = Some("a".to_owned());
    model.groups[2].freedom = Freedom::Pinned;
    model.run(120, &from(&[4, 5], &[0, 1, 2], 20));
    assert_eq!(model.sites[&model.groups[0].leader()].region, "b");
    assert_eq!(model.leaders()[1..], [1, 1]);
}

#[test]
fn tablets_that_commit_together_are_gathered_if_there_is_room() {
    for (per_second, moves) in [(20, 2), (150, 0)] {
        let mut model = Model::new("aaa", &[1, 2, 3, 3]);
        let traffic =
            [from(&[1, 2, 3], &[0, 1, 2], per_second), from(&[1, 2, 3], &[3], 5)].concat();
        assert_eq!(model.run(600, &traffic), moves);
        assert_eq!(model.leaders()[3], 3);
        assert_eq!(model.leaders()[0] == model.leaders()[1], moves > 0);
    }
}

#[test]
fn an_overloaded_node_gives_up_whole_families_first() {
    let mut model = Model::new("aaa", &[1; 4]);
    let traffic = [from(&[1, 2, 3], &[0, 1], 80), from(&[1, 2, 3], &[2, 3], 80)].concat();
    assert_eq!(model.run(600, &traffic), 2);
    let leaders = model.leaders();
    assert!(
        leaders[0] == leaders[1] && leaders[2] == leaders[3] && leaders[0] != leaders[2],
        "{leaders:?}"
    );

    let mut model = Model::new("aaa", &[1; 4]);
    let traffic = from(&[1, 2, 3], &[0, 1, 2, 3], 80);
    assert_eq!(model.run(60, &traffic), 2, "a single family is divided");
    assert_eq!(model.run(600, &traffic), 0);
}

#[test]
fn leaders_stay_on_an_overloaded_node_if_moving_them_gains_nothing() {
    let own_clients = from(&[1], &[0, 1], 480);
    let one_hot_tablet = from(&[1, 2, 3], &[0], 320);
    for traffic in [own_clients, one_hot_tablet] {
        assert_eq!(Model::new("aaa", &[1, 1]).run(600, &traffic), 0);
    }
}

#[test]
fn an_added_node_takes_replicas_and_then_the_leaders_of_an_overloaded_one() {
    let mut model = Model::new("aaaa", &[1; 8]);
    let tablets: [&[usize]; 8] = [&[0], &[1], &[2], &[3], &[4], &[5], &[6], &[7]];
    let traffic = tablets.map(|tablet| from(&[1, 2, 3, 4], tablet, 60)).concat();
    model.run(120, &traffic);
    assert!(
        leaders::<4>(&model.groups).iter().all(|count| (1..=3).contains(count)),
        "{:?}",
        model.leaders()
    );
    assert_eq!(model.run(600, &traffic), 0);
}
