//! Clusters work at any clock uncertainty up to the limit, also when it changes while they run.

use std::sync::Arc;
use std::time::Duration;

use meridian_lab::Client;
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::cluster::Cluster;
use meridian_tests::virtual_cluster::{session, start, start_with};
use meridian_truetime::{ClockSettings, CostModel, EnvironmentExt, MAX_EPSILON, World};
use meridian_txn::CommitProtocol;

const SECOND: Duration = Duration::from_secs(1);

/// From us-east to its nearest majority and back.
const REPLICATION: Duration = Duration::from_millis(64);

/// Runs a statement that must succeed; returns the virtual time that it took.
async fn timed(cluster: &Cluster, client: &mut SessionClient, sql: &str) -> Duration {
    let began = cluster.world().moment();
    client.execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
    cluster.world().moment().since(began)
}

async fn value(client: &mut SessionClient, sql: &str) -> String {
    let reply = client.execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
    reply.rows[0][0].clone().expect("a value")
}

fn assert_about(took: Duration, expected: Duration) {
    let range = expected..expected + Duration::from_millis(5);
    assert!(range.contains(&took), "{took:?} instead of {expected:?}");
}

/// A table in two tablets, led in us-east and us-west.
async fn two_tablets(cluster: &Arc<Cluster>) -> SessionClient {
    let mut client = session(cluster, 1);
    for sql in [
        "CREATE TABLE t (k int PRIMARY KEY, v int)",
        "INSERT INTO t VALUES (1, 0), (100, 0)",
        "SELECT meridian.split('t', 100)",
        "SELECT meridian.place('t', leader_region => 'us-west', from_key => 100)",
    ] {
        timed(cluster, &mut client, sql).await;
    }
    cluster.env(1).expect("it runs").sleep(10 * SECOND).await;
    client
}

#[test]
fn a_commit_waits_two_epsilon_and_plain_two_phase_commit_does_not() {
    for epsilon in [SECOND / 2, 2 * SECOND, MAX_EPSILON] {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let cluster = start(world, "us-eu-3", epsilon).await;
            let mut client = two_tablets(&cluster).await;
            let took = timed(&cluster, &mut client, "INSERT INTO t VALUES (2, 0)").await;
            assert_about(took, 2 * epsilon);
            timed(&cluster, &mut client, "UPDATE t SET v = v + 1").await;
            timed(&cluster, &mut client, "CREATE INDEX by_v ON t (v)").await;
            assert_eq!(value(&mut session(&cluster, 3), "SELECT sum(v) FROM t").await, "3");
        });
        World::run_virtual(1, CostModel::default(), |world| async move {
            let cluster = start_with(world, "us-eu-3", epsilon, CommitProtocol::TwoPhase).await;
            let mut client = two_tablets(&cluster).await;
            let took = timed(&cluster, &mut client, "INSERT INTO t VALUES (2, 0)").await;
            assert_about(took, REPLICATION);
        });
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn epsilon_can_be_raised_on_any_running_node_and_lowered_again() {
    for node in 1..=3 {
        World::run_virtual(node, CostModel::default(), |world| async move {
            let cluster = start(world, "us-eu-3", Duration::from_millis(4)).await;
            let mut client = two_tablets(&cluster).await;
            let set = |to: &str| format!("SELECT meridian.set_clock({node}, epsilon => '{to}')");
            timed(&cluster, &mut client, &set("10s")).await;
            for gateway in [3, 2, 1] {
                let mut client = session(&cluster, gateway);
                timed(&cluster, &mut client, &format!("INSERT INTO t VALUES (1{gateway}, 0)"))
                    .await;
                timed(&cluster, &mut client, "UPDATE t SET v = v + 1 WHERE k IN (1, 100)").await;
                let sum = value(&mut client, "SELECT sum(v) FROM t").await;
                assert_eq!(sum, (2 * (4 - gateway)).to_string());
            }
            let refused = client.execute(&set("10001ms")).await.expect_err("too large");
            assert_eq!(refused.sqlstate, "22023", "{refused}");

            // Failover is as quick as before once the long leases have run out.
            timed(&cluster, &mut client, &set("4ms")).await;
            cluster.env(2).expect("it runs").sleep(240 * SECOND).await;
            cluster.crash_node(1, 0).await.expect("it exists");
            let insert = "INSERT INTO t VALUES (5, 0)";
            let took = timed(&cluster, &mut session(&cluster, 3), insert).await;
            assert!(took < 4 * SECOND, "{took:?}");
        });
    }
}

#[test]
fn a_cluster_with_the_largest_epsilon_survives_crashes() {
    for protocol in [CommitProtocol::CommitWait, CommitProtocol::TwoPhase, CommitProtocol::Calvin] {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let cluster = start_with(world, "us-eu-3", MAX_EPSILON, protocol).await;
            let mut client = session(&cluster, 1);
            timed(&cluster, &mut client, "CREATE TABLE t (k int PRIMARY KEY)").await;
            drop(client);
            cluster.crash_node(1, 0).await.expect("it exists");
            timed(&cluster, &mut session(&cluster, 2), "INSERT INTO t VALUES (1)").await;
            for node in 1..=3 {
                cluster.crash_node(node, node).await.expect("it exists");
            }
            for node in 1..=3 {
                cluster.start_node(node).await.expect("it starts");
            }
            let mut client = session(&cluster, 3);
            timed(&cluster, &mut client, "INSERT INTO t VALUES (2)").await;
            assert_eq!(value(&mut client, "SELECT count(*) FROM t").await, "2");
        });
    }
}

#[test]
fn a_clock_that_jumps_ahead_with_its_new_epsilon_can_read_at_once() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start(world, "us-eu-3", Duration::from_millis(4)).await;
        two_tablets(&cluster).await;
        let mut client = session(&cluster, 3);
        let query = "SELECT v FROM t WHERE k = 1";
        assert_eq!(value(&mut client, query).await, "0");
        let set = r#"SELECT meridian.set_clock(3, epsilon => '10s', "offset" => '10s')"#;
        timed(&cluster, &mut client, set).await;
        assert_eq!(value(&mut client, query).await, "0");
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_node_that_returns_with_old_long_promises_delays_no_commit() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start(world, "us-eu-3", 2 * SECOND).await;
        drop(two_tablets(&cluster).await);
        cluster.stop_node(1).await.expect("it exists");
        for node in 1..=3 {
            let good = ClockSettings::constant(Duration::from_millis(4));
            cluster.clock(node).expect("it exists").set(good).expect("valid");
        }
        cluster.env(2).expect("it runs").sleep(60 * SECOND).await;
        cluster.start_node(1).await.expect("it starts");
        let (mut client, began) = (session(&cluster, 3), cluster.world().moment());
        while cluster.world().moment().since(began) < 30 * SECOND {
            let took = timed(&cluster, &mut client, "UPDATE t SET v = v + 1 WHERE k = 1").await;
            assert!(took < 2 * SECOND, "{took:?}");
        }
    });
}
