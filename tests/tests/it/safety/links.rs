use std::num::NonZeroU64;
use std::sync::Arc;
use std::time::Duration;

use meridian_server_harness::simulation::incompressible_text;
use meridian_server_node::cluster::Cluster;
use meridian_tests::virtual_cluster::start_with;
use meridian_truetime::{CostModel, World};
use meridian_txn::CommitProtocol;

use super::{PROTOCOLS, run, send, settle};

/// Counts the elections after each tablet's first, because a large row can cause a split.
const TERMS: &str = "SELECT sum(raft_term - 1) FROM meridian.replicas";

/// Three nodes with a table `t`, 150 ms and 50 Mbit/s apart.
async fn far_apart(world: World, protocol: CommitProtocol) -> Arc<Cluster> {
    let cluster = start_with(world, "us-eu-3", Duration::from_millis(4), protocol).await;
    for link in cluster.network().links() {
        cluster.network().set_round_trip(link.from, link.to, Duration::from_millis(150));
    }
    cluster.network().set_bandwidth(NonZeroU64::new(50_000_000 / 8));
    run(&cluster, 1, "CREATE TABLE t (k int PRIMARY KEY, v text)").await;
    cluster
}

/// Through the leader and through another node; no leader loses its place meanwhile.
fn a_row_commits(bytes: usize, protocol: CommitProtocol) {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = far_apart(world, protocol).await;
        settle(&cluster).await;
        let terms = run(&cluster, 1, TERMS).await;
        let insert =
            |k| format!("INSERT INTO t VALUES ({k}, {})", incompressible_text(bytes as u64));
        run(&cluster, 1, &insert(1)).await;
        run(&cluster, 2, &format!("BEGIN; {}; COMMIT", insert(2))).await;
        for filter in ["k = 1", "k > 1"] {
            let found = run(&cluster, 3, &format!("SELECT v FROM t WHERE {filter}")).await;
            assert_eq!(found.len(), bytes);
        }
        assert_eq!(run(&cluster, 1, TERMS).await, terms, "{protocol:?}");
    });
}

#[test]
fn a_row_of_eight_megabytes_commits_over_slow_links() {
    a_row_commits(8_000_000, CommitProtocol::CommitWait);
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn the_largest_row_commits_over_slow_links_with_every_protocol() {
    for protocol in PROTOCOLS {
        a_row_commits((60 << 20) - 1_000, protocol);
    }
}

/// Each tablet's part is too small to be sent ahead on its own account.
#[test]
#[ignore = "long: .ci/full runs it"]
fn a_large_transaction_over_many_tablets_commits_over_slow_links() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = far_apart(world, CommitProtocol::CommitWait).await;
        for key in 1..150 {
            run(&cluster, 1, &format!("SELECT meridian.split('t', {key})")).await;
        }
        let insert = format!(
            "INSERT INTO t SELECT k, {} FROM generate_series(0, 149) k",
            incompressible_text(250_000)
        );
        run(&cluster, 2, &format!("BEGIN; {insert}; COMMIT")).await;
        assert_eq!(run(&cluster, 3, "SELECT sum(length(v)) FROM t").await, "37500000");
    });
}

/// Its vote would not fit into a message, and would block the tablet permanently.
#[test]
fn a_key_that_is_too_long_is_refused_and_blocks_nothing() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start_with(world, "local", Duration::ZERO, CommitProtocol::CommitWait).await;
        run(&cluster, 1, "CREATE TABLE t (k text PRIMARY KEY)").await;
        let refused = send(&cluster, 1, "INSERT INTO t VALUES (repeat('x', 13000000))").await;
        let error = refused.expect_err("too long").to_string();
        assert!(error.contains("54000"), "{error}");
        run(&cluster, 1, "INSERT INTO t VALUES ('x')").await;
        assert_eq!(run(&cluster, 2, "SELECT count(*) FROM t").await, "1");
    });
}
