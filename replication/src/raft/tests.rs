use std::io;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt;
use meridian_storage::{
    DataSnapshot, KeyRange, NodeId, SimulatedDisk, Storage, StorageOptions, TabletId, WriteBatch,
};
use meridian_truetime::{ClockSettings, CostModel, Env, EnvironmentExt, SimulatedClock, World};
use openraft::raft::{AppendEntriesRequest, VoteRequest};

use super::election::on_vote;
use super::messages::Candidacy;
use super::service::on_group_heartbeat;
use super::types::Vote;
use super::{Host, ProposeError, Replica, Timing, bootstrap_group};
use crate::applier::Progress;
use crate::net::{Registry, SimulatedNetwork, Topology};
use crate::{Members, Position, StateMachine, failpoints};

const GROUP: TabletId = TabletId::new(1);
const SETTLE: Duration = Duration::from_secs(5);

/// A stub state machine. It writes a dummy record for each command, because the applier need not
/// save its log position after a command that writes nothing.
#[derive(Debug)]
struct Machine;

impl StateMachine for Machine {
    fn apply(&self, _: Position, _: &[u8], _: &DataSnapshot, batch: &mut WriteBatch) -> Bytes {
        batch.put_record(self.records(), []);
        Bytes::new()
    }
    fn concerns_others(&self, _: &[u8]) -> bool {
        false
    }
    fn is_over(&self) -> bool {
        false
    }
    fn members_changed(&self, _: &Members, _: &mut WriteBatch) {}
    fn committed(&self) {}
    fn range(&self, _: &DataSnapshot) -> io::Result<Option<KeyRange>> {
        Ok(Some(KeyRange::all()))
    }
    fn records(&self) -> Vec<u8> {
        b"machine".to_vec()
    }
    fn offered(&self, _: &[(Vec<u8>, Vec<u8>)]) -> io::Result<KeyRange> {
        Ok(KeyRange::all())
    }
    fn take_over(
        &self,
        _: &[(Vec<u8>, Vec<u8>)],
        _: &DataSnapshot,
        _: &mut WriteBatch,
    ) -> io::Result<()> {
        Ok(())
    }
    fn restored(&self, _: &DataSnapshot) -> io::Result<()> {
        Ok(())
    }
}

/// Node 1 votes and leads, and node 2 is a learner.
async fn two_nodes(world: &World) -> Vec<(Host, Replica, Storage)> {
    let network = SimulatedNetwork::new(world, Topology::load("local").unwrap());
    let (ids, mut nodes) = ([1, 2].map(NodeId::new), Vec::new());
    for id in ids {
        let (env, registry): (Env, _) = (world.node(id.get()), Registry::new());
        let transport = network
            .add_node(id, &network.topology().regions()[0], env.clone(), registry.clone())
            .unwrap();
        let storage =
            Storage::open(env.clone(), Arc::new(SimulatedDisk::new()), StorageOptions::default())
                .unwrap();
        let mut batch = WriteBatch::new();
        bootstrap_group(
            GROUP,
            &Members { voters: vec![ids[0]], learners: vec![ids[1]], joint: false },
            &mut batch,
        )
        .unwrap();
        storage.data.commit(batch).unwrap();
        let clock =
            SimulatedClock::new(world.clone(), ClockSettings::constant(Duration::ZERO)).unwrap();
        let host = Host::new(
            id,
            env,
            Arc::new(clock),
            storage.clone(),
            transport,
            &registry,
            Timing::for_round_trip(Duration::ZERO),
        );
        let replica = host.open(GROUP, Arc::new(Machine), None).await.unwrap();
        nodes.push((host, replica, storage));
    }
    world.node(0).sleep(SETTLE).await;
    nodes
}

async fn write(leader: &Replica, bytes: usize) {
    leader
        .submit(leader.leader_term().unwrap(), vec![0; bytes].into())
        .await
        .unwrap()
        .outcome()
        .await
        .unwrap();
}

#[test]
fn a_transfer_to_a_learner_is_refused_or_undone() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let nodes = two_nodes(&world).await;
        let (leader, learner) = (&nodes[0].1, NodeId::new(2));
        leader.transfer_leader(learner).await;
        write(leader, 1).await;

        // Bypass the check in `Replica::transfer_leader` that the target is a voter. This simulates
        // a target that becomes a learner just after that check.
        leader.group.lease.start_transfer(leader.leader_term().unwrap(), learner);
        leader.instance.raft.trigger().transfer_leader(learner.get()).await.unwrap();
        world.node(0).sleep(SETTLE).await;
        write(leader, 1).await;
    });
}

#[test]
fn a_removed_replica_keeps_its_last_entry_as_its_floor() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let nodes = two_nodes(&world).await;
        let (host, replica, _) = &nodes[1];
        let last = replica.instance.last_log_id().await.unwrap();
        host.close(GROUP, false).await;
        host.forget(GROUP).await.unwrap();
        assert!(last.is_some());
        assert_eq!(host.open(GROUP, Arc::new(Machine), None).await.unwrap().instance.floor, last);
    });
}

#[test]
fn a_closed_replica_does_not_apply_the_entries_that_were_waiting() {
    close_while_an_entry_waits(false);
    close_while_an_entry_waits(true);
}

#[test]
fn closing_during_a_shutdown_waits_until_raft_has_stopped() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let nodes = two_nodes(&world).await;
        let (host, leader, _) = &nodes[0];
        let close = async {
            host.close(GROUP, false).await;
            assert!(leader.instance.stop_reason().is_some());
        };
        futures::future::join(host.shutdown(), close).await;
    });
}

fn close_while_an_entry_waits(is_shut_down: bool) {
    World::run_virtual(1, CostModel::default(), move |world| async move {
        let nodes = two_nodes(&world).await;
        let (host, leader, storage) = &nodes[0];
        let progress = || Progress::read(GROUP, &storage.data.snapshot().unwrap()).unwrap();
        let before = progress();
        let (delayed, submitted) = futures::future::join(
            world.node(0).timeout(SETTLE, world.hold_next(failpoints::APPLIES, SETTLE)),
            leader.submit(leader.leader_term().unwrap(), vec![0].into()),
        )
        .await;
        assert_eq!(delayed.unwrap().unwrap().label, 1);

        if is_shut_down {
            host.shutdown().await;
        }
        host.close(GROUP, false).await;
        world.node(0).sleep(2 * SETTLE).await;
        assert_eq!(progress(), before);
        assert!(matches!(submitted.unwrap().outcome().await, Err(ProposeError::Unknown(_))));
        assert!(host.watchdog().failed().now_or_never().is_none());
    });
}

#[test]
fn an_idle_log_with_large_entries_is_purged() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let nodes = two_nodes(&world).await;
        write(&nodes[0].1, 5 << 20).await;
        world.node(0).sleep(8 * SETTLE).await;
        assert!(nodes.iter().all(|(.., storage)| storage.logs.bounds(GROUP).is_none()));
    });
}

#[test]
fn a_heartbeat_just_before_a_vote_cannot_extend_the_old_lease() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let nodes = two_nodes(&world).await;
        let (replica, old_leader, candidate) = (&nodes[1].1, NodeId::new(1), NodeId::new(3));
        let (vote, last) = (replica.instance.vote(), replica.instance.last_log_id().await.unwrap());
        let term = vote.leader_id.term;
        // A replica supports a leader's lease for one liveness epoch of the leader's node. Name a
        // new epoch, so that the heartbeat starts new support, which races with the vote below.
        let epoch = nodes[0].1.group.node_leases.detector.epoch() + 1;
        let heartbeat =
            AppendEntriesRequest { vote, prev_log_id: last, entries: vec![], leader_commit: last };
        let vote = Vote::new(term + 2, candidate.get());
        let request = VoteRequest::new(vote, last);
        let candidacy = Candidacy { request, epoch: 1, relinquished: None, configuration: 0 };

        let (accepted, ballot) = futures::future::join(
            on_group_heartbeat(replica, epoch, heartbeat),
            on_vote(replica, candidate, candidacy),
        )
        .await;

        assert!(accepted.is_ok() && ballot.unwrap().response.vote_granted);
        assert_eq!(replica.group.lease.support_successor(old_leader, epoch, term), None);
    });
}

#[test]
fn a_member_takes_over_the_shared_reservation_and_an_entry_ends_it() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let nodes = two_nodes(&world).await;
        let (host, leader, _) = &nodes[0];
        let term = leader.leader_term().unwrap();
        leader.start_term(term).await.unwrap();
        let joined = || {
            let shared = host.shared_reservation();
            assert!(leader.join(term, leader.applied(), &shared));
            shared
        };
        let at = leader.group.node_leases.clock.now().latest.plus(Duration::from_millis(10));
        assert!(leader.highest_reserved() < at);

        let shared = joined();
        assert!(!shared.extend(at.plus(Duration::from_secs(3_600))), "beyond the lease");
        assert!(shared.extend(at));
        assert_eq!(leader.highest_reserved(), at);
        assert!(!shared.extend(at), "after the member has used its lease");

        let shared = joined();
        assert!(shared.extend(at));
        write(leader, 1).await;
        assert!(!shared.extend(at), "after the member has applied an entry");
    });
}
