//! A scripted run in which one node loses power at one sync, repeated for every sync. Migrations
//! have the same in `migration.rs`.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, select};
use meridian_replication::net::Topology;
use meridian_server_node::cluster::{Cluster, ClusterOptions};
use meridian_storage::DiskFaults;
use meridian_truetime::{CostModel, World};
use meridian_txn::CommitProtocol;

use super::{SECOND, run, send, settle, sleep};

const NODES: usize = 4;
const TRANSFER: &str = "UPDATE t SET v = v + CASE k WHEN 1 THEN 1 ELSE -1 END WHERE k IN (1, 100)";

/// Repeats a statement until it succeeds. How many of the attempts had an unknown outcome.
async fn insist(cluster: &Cluster, sql: &str) -> i64 {
    let mut unknown = 0;
    for _ in 0..60 {
        match send(cluster, 4, sql).await {
            Ok(_) => return unknown,
            // An earlier attempt has made the change already.
            Err(error) if error.sqlstate == "22023" => return unknown,
            Err(error) => unknown += i64::from(error.sqlstate.starts_with("08")),
        }
        sleep(cluster, SECOND).await;
    }
    panic!("{sql} never succeeds");
}

/// A split, two-phase commits, a snapshot for node 3, and a move to node 4. Returns how many
/// transfers had an unknown outcome.
async fn script(cluster: &Cluster, moved: &str) -> i64 {
    insist(cluster, "SELECT meridian.split('t', 100)").await;
    let mut unknown = insist(cluster, TRANSFER).await;
    cluster.stop_node(3).await.expect("it exists");
    for _ in 0..6 {
        unknown += insist(cluster, TRANSFER).await;
    }
    // openraft purges no entry that it is still trying to send.
    sleep(cluster, 3 * SECOND).await;
    // If it fails, the crash and the restart follow.
    let _ = cluster.start_node(3).await;
    sleep(cluster, SECOND).await;
    insist(cluster, &format!("SELECT meridian.move_replica({moved}, 2, 4)")).await;
    sleep(cluster, SECOND).await;
    unknown
}

/// Each transfer has happened wholly and once, or, if its outcome is `unknown`, not at all.
async fn check(cluster: &Arc<Cluster>, unknown: i64) {
    settle(cluster).await;
    assert_eq!(run(cluster, 4, "SELECT sum(v) FROM t").await, "0");
    let transfers = run(cluster, 4, "SELECT v FROM t WHERE k = 1").await.parse().expect("a number");
    assert!((7..=7 + unknown).contains(&transfers), "{transfers}, {unknown} unknown");
}

/// Returns whether the node came to that sync.
fn crash_at(protocol: CommitProtocol, node: u64, syncs: u64) -> bool {
    World::run_virtual(syncs, CostModel::default(), |world| async move {
        let topology = Topology::load("metro-3").expect("shipped");
        let options = ClusterOptions::in_memory(topology, NODES, Duration::from_millis(1));
        let options = ClusterOptions { protocol, log_keep: Some(3), ..options };
        let cluster = Cluster::start(world.clone(), options).await.expect("it starts");
        run(&cluster, 1, "CREATE TABLE t (k int PRIMARY KEY, v int)").await;
        run(&cluster, 1, "INSERT INTO t VALUES (1, 0), (100, 0)").await;
        let moved = run(&cluster, 1, "SELECT max(tablet) FROM meridian.tablets").await;
        let disk = cluster.disk(node).expect("in memory");
        disk.cut_groups(syncs);
        disk.fail_after_syncs(syncs);
        let power_loss = async {
            while disk.failures() == 0 {
                sleep(&cluster, Duration::from_millis(5)).await;
            }
        };
        let restart = async {
            cluster.crash_node(node, syncs).await.expect("it exists");
            disk.set_faults(DiskFaults::default());
            let started = cluster.start_node(node).await;
            started.unwrap_or_else(|error| panic!("node {node}, {syncs} syncs: {error}"));
        };
        let script = Box::pin(script(&cluster, &moved));
        let unknown = match select(script, Box::pin(power_loss)).await {
            Either::Left((unknown, _)) => unknown,
            Either::Right(((), rest)) => futures::join!(restart, rest).1,
        };
        disk.set_faults(DiskFaults::default());
        check(&cluster, unknown).await;
        let has_crashed = disk.failures() > 0;
        assert!(
            has_crashed
                || world.reached().contains_key(meridian_replication::failpoints::INSTALLED)
        );
        has_crashed
    })
}

fn crash_at_every(step: usize, protocol: CommitProtocol, node: u64) {
    let crashes = (0..).step_by(step).take_while(|syncs| crash_at(protocol, node, *syncs)).count();
    println!("{protocol:?}, node {node}: {crashes} crashes");
    assert!(crashes > 0);
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_node_that_catches_up_survives_a_power_loss_at_some_syncs() {
    crash_at_every(11, CommitProtocol::CommitWait, 3);
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn every_node_survives_a_power_loss_at_every_sync() {
    for node in 1..=4 {
        crash_at_every(1, CommitProtocol::CommitWait, node);
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_calvin_node_that_catches_up_survives_a_power_loss_at_every_sync() {
    crash_at_every(1, CommitProtocol::Calvin, 3);
}
