//! Runs searches over wait-for graphs whose edges are spread over three nodes.

use std::collections::BTreeMap;

use meridian_storage::{NodeId, TabletId};
use meridian_truetime::Timestamp;
use proptest::prelude::*;

use super::search::{Edge, Effect, Party, Report, Request, Resource, Search, Verdict};
use crate::api::{Age, TxnId};

const NODES: [NodeId; 3] = [NodeId::new(1), NodeId::new(2), NodeId::new(3)];

/// A transaction with a higher number is younger. Its request has its number.
fn wait(from: u64, to: u64) -> Edge {
    let txn = |number| TxnId { gateway: NODES[0], number };
    let age = Age { began: Timestamp::from_nanos(from), first: txn(from) };
    let resource = Resource::Lock(TabletId::new(from));
    let request = Some(Request { id: from, age, resource, is_queued: false });
    let node = NODES[usize::try_from(from % 3).unwrap()];
    Edge { from: Party::Txn(txn(from)), to: Party::Txn(txn(to)), node, request }
}

/// The verdicts of one search at each node. `graph` gives the edges after so many probes.
fn verdicts(graph: impl Fn(usize) -> Vec<Edge>) -> BTreeMap<u64, Verdict> {
    let mut found = BTreeMap::new();
    for node in NODES {
        let waiters = graph(0).into_iter().filter(|it| it.node == node).map(|it| it.from);
        let (mut search, first) = Search::start(node, waiters.collect());
        let (mut effects, mut time) = (vec![Effect::Ask(first)], 0..);
        while let Some(effect) = effects.pop() {
            match effect {
                Effect::Resolve(request, verdict) => drop(found.insert(request, verdict)),
                Effect::Ask(probe) => {
                    let mut edges = graph(time.next().unwrap());
                    edges.retain(|it| it.node == probe.node && probe.parties.contains(&it.from));
                    let referrals =
                        edges.iter().flat_map(|it| NODES.map(|at| (at, it.to.clone()))).collect();
                    let covered = probe.parties.iter().cloned().collect();
                    let report = Report { covered, edges, referrals, ..Report::default() };
                    effects.extend(search.on_report(&probe, report));
                }
            }
        }
    }
    found
}

#[test]
fn the_youngest_of_a_cycle_is_aborted_with_a_description() {
    let cycle = "Transaction 1-2 waits for a lock in tablet 2; blocked by transaction 1-1.\n\
                 Transaction 1-1 waits for a lock in tablet 1; blocked by transaction 1-2.";
    let found = verdicts(|_| vec![wait(1, 2), wait(2, 1), wait(3, 2)]);
    assert_eq!(found, [(2, Verdict::Abort(cycle.to_owned()))].into());
}

#[test]
fn waits_that_never_existed_together_are_no_deadlock() {
    assert_eq!(verdicts(|time| vec![if time == 0 { wait(2, 1) } else { wait(1, 2) }]), [].into());
}

#[test]
fn a_cycle_through_a_queue_aborts_nothing() {
    let mut queued = wait(2, 1);
    queued.request.as_mut().unwrap().is_queued = true;
    let found = verdicts(|_| vec![wait(1, 3), wait(3, 2), queued.clone()]);
    assert_eq!(found, [(2, Verdict::Overtake)].into());
}

proptest! {
    #[test]
    fn the_victims_are_exactly_the_youngest_members_of_cycles(
        mut pairs in prop::collection::btree_set((0..7_u64, 0..7_u64), 0..14)
    ) {
        pairs.retain(|(from, to)| from != to);
        let is_victim = |txn: &u64| {
            let step = |reached: &Vec<u64>| {
                let next = pairs.iter().filter(|(from, to)| reached.contains(from) && to <= txn);
                Some(next.map(|(_, to)| *to).collect())
            };
            std::iter::successors(Some(vec![*txn]), step).skip(1).take(7).any(|it| it.contains(txn))
        };
        let found = verdicts(|_| pairs.iter().map(|(from, to)| wait(*from, *to)).collect());
        prop_assert_eq!(found.into_keys().collect::<Vec<_>>(), (0..7).filter(is_victim).collect::<Vec<_>>());
    }
}
