//! Gateways that are away for longer than the retention period, in virtual time.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join;
use meridian_lab::Client;
use meridian_replication::net::Topology;
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::cluster::{Cluster, ClusterOptions};
use meridian_tests::virtual_cluster::session;
use meridian_truetime::{CostModel, EnvironmentExt, World};
use meridian_txn::{CommitProtocol, ReadAt, SYSTEM_TABLET, directory_key, failpoints};

const SUM: &str = "SELECT sum(v) FROM t";

async fn ok(client: &mut SessionClient, sql: &str) -> String {
    let rows = client.execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}")).rows;
    rows.into_iter().flatten().flatten().next().unwrap_or_default()
}

/// Three nodes that keep old versions for 2 s, and a table of two tablets whose sum is always 0.
fn run<F: Future<Output = ()>>(protocol: CommitProtocol, test: impl FnOnce(Arc<Cluster>) -> F) {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let topology = Topology::load("us-eu-3").expect("a shipped topology");
        let options = ClusterOptions::in_memory(topology, 3, Duration::from_millis(4));
        let (retention, log_keep) = (Duration::from_secs(2), Some(16));
        let options = ClusterOptions { protocol, retention, log_keep, ..options };
        let cluster = Cluster::start(world, options).await.expect("the cluster starts");
        for sql in [
            "CREATE TABLE t (k int PRIMARY KEY, v int)",
            "SELECT meridian.split('t', 0)",
            "INSERT INTO t VALUES (-1, 0), (1, 0)",
        ] {
            ok(&mut session(&cluster, 1), sql).await;
        }
        test(cluster).await;
    });
}

/// Overwrites all rows until garbage collection has stopped waiting for an absent node.
async fn outlast_retention(cluster: &Cluster) {
    let (mut client, env) = (session(cluster, 1), cluster.env(1).expect("it runs"));
    for _ in 0..10 {
        env.sleep(Duration::from_secs(3)).await;
        ok(&mut client, "UPDATE t SET v = v + k").await;
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_read_only_transaction_on_a_paused_gateway_gets_a_serialization_failure() {
    for protocol in [CommitProtocol::CommitWait, CommitProtocol::Calvin] {
        run(protocol, |cluster| async move {
            let mut reader = session(&cluster, 3);
            ok(&mut reader, "BEGIN READ ONLY").await;
            assert_eq!(ok(&mut reader, SUM).await, "0");
            cluster.pause_node(3, None).expect("it pauses");
            outlast_retention(&cluster).await;
            cluster.resume_node(3).expect("it resumes");
            cluster.env(1).expect("it runs").sleep(Duration::from_secs(3)).await;
            let error = reader.execute(SUM).await.expect_err("the snapshot is gone");
            assert_eq!(error.sqlstate, "40001", "{protocol:?}: {error:?}");
        });
    }
}

#[test]
fn a_query_that_is_delayed_after_taking_its_timestamp_is_retried() {
    run(CommitProtocol::CommitWait, |cluster| async move {
        let mut reader = session(&cluster, 3);
        assert_eq!(ok(&mut reader, SUM).await, "0");
        // The query reads the second tablet only when the first has returned too few rows.
        let mut query = Box::pin(ok(&mut reader, "SELECT v FROM t WHERE k + v > 0 LIMIT 1"));
        let env = cluster.env(1).expect("it runs");
        assert!(env.timeout(Duration::from_millis(10), &mut query).await.is_err());
        cluster.pause_node(3, None).expect("it pauses");
        outlast_retention(&cluster).await;
        cluster.resume_node(3).expect("it resumes");
        assert_eq!(query.await, "10");
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_calvin_node_serves_current_reads_while_it_catches_up_from_a_copy() {
    run(CommitProtocol::Calvin, |cluster| async move {
        // The copy takes several round trips, so that some read begins in the middle of it.
        let large = "CREATE TABLE large AS SELECT repeat('x', 200000) FROM generate_series(1, 8)";
        ok(&mut session(&cluster, 1), large).await;
        cluster.stop_node(3).await.expect("it stops");
        outlast_retention(&cluster).await;
        cluster.start_node(3).await.expect("it starts");
        let node = cluster.node(3).expect("it runs");
        let read = async {
            for _ in 0..600 {
                let keys = vec![directory_key(SYSTEM_TABLET)];
                node.get(SYSTEM_TABLET, keys, ReadAt::Unconfirmed).await.expect("it is served");
                node.env().sleep(Duration::from_millis(5)).await;
            }
        };
        let mut client = session(&cluster, 3);
        join(read, ok(&mut client, "CREATE TABLE u (k int PRIMARY KEY)")).await;
        assert_eq!(ok(&mut client, "SELECT max(v) FROM t").await, "10");
        assert!(cluster.world().reached().contains_key(failpoints::COPIED));
    });
}
