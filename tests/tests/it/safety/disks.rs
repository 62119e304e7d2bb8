use std::sync::Arc;
use std::time::Duration;

use meridian_server_harness::simulation::incompressible_text;
use meridian_server_node::cluster::{Cluster, ClusterOptions};
use meridian_server_node::options::DataPlace;
use meridian_storage::{Disk, DiskFaults};
use meridian_tests::virtual_cluster::start_with;
use meridian_truetime::{CostModel, World};
use meridian_txn::CommitProtocol::{self, Calvin, CommitWait};
use meridian_txn::failpoints;

use super::{SECOND, run, send, settle, sleep};

const VALUE: &str = "the stored value";
const READ: &str = "SELECT v FROM t WHERE k = 500";
const STATE: &str = "SELECT state FROM meridian.nodes WHERE node = 1";

/// Three nodes and a table `t`, led by node 1, whose row 500 is far from any other table's.
async fn filled(world: World, protocol: CommitProtocol) -> Arc<Cluster> {
    let cluster = start_with(world, "metro-3", Duration::from_millis(1), protocol).await;
    run(&cluster, 1, "CREATE TABLE t (k int PRIMARY KEY, v text)").await;
    let value = format!("CASE k WHEN 500 THEN '{VALUE}' ELSE 'another one' END");
    run(&cluster, 1, &format!("INSERT INTO t SELECT k, {value} FROM generate_series(1, 999) k"))
        .await;
    settle(&cluster).await;
    cluster
}

/// Stops a node, changes a letter of the value wherever a file has it, and starts the node.
async fn damage(cluster: &Cluster, node: u64, file: &str) {
    cluster.stop_node(node).await.expect("it exists");
    // Its last tasks close the files.
    sleep(cluster, SECOND / 100).await;
    cluster.disk(node).expect("in memory").damage(file, |bytes| {
        let found = |at: &usize| bytes[*at..].starts_with(VALUE.as_bytes());
        let places: Vec<usize> = (0..bytes.len()).filter(found).collect();
        assert!(!places.is_empty(), "{file} has the value");
        places.into_iter().for_each(|at| bytes[at] ^= 0x20);
    });
    // It may meet the damage at once.
    let _ = cluster.start_node(node).await;
}

fn was_rebuilt(cluster: &Cluster, node: u64) -> bool {
    cluster.disk(node).expect("in memory").exists("data.redb.damaged").expect("no fault")
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_damaged_node_serves_nothing_wrong_and_is_rebuilt() {
    for (protocol, file) in
        [(CommitWait, "data.redb"), (CommitWait, "log.journal"), (Calvin, "data.redb")]
    {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let cluster = filled(world, protocol).await;
            damage(&cluster, 1, file).await;
            for _ in 0..40 {
                match send(&cluster, 1, READ).await {
                    Ok(reply) => assert_eq!(reply.rows, [[Some(VALUE.to_owned())]]),
                    Err(error) => {
                        assert!(["XX001", "08006"].contains(&&*error.sqlstate), "{error}");
                    }
                }
                if let Some(node) = cluster.node(1).filter(|_| file == "log.journal") {
                    let _ = node.verify_storage().await;
                }
                sleep(&cluster, SECOND / 2).await;
            }
            settle(&cluster).await;
            assert!(was_rebuilt(&cluster, 1), "{protocol:?}, {file}");
            cluster.crash_node(2, 0).await.expect("it exists");
            sleep(&cluster, 5 * SECOND).await;
            run(&cluster, 1, "INSERT INTO t VALUES (0, 'it votes again')").await;
            assert_eq!(run(&cluster, 1, READ).await, VALUE);
        });
    }
}

#[test]
fn without_an_intact_copy_nothing_is_discarded_and_other_rows_are_served() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = filled(world, CommitWait).await;
        cluster.shutdown().await;
        for node in 1..=3 {
            damage(&cluster, node, "data.redb").await;
        }
        for _ in 0..2 {
            sleep(&cluster, 20 * SECOND).await;
            assert_eq!(send(&cluster, 2, READ).await.expect_err("damaged").sqlstate, "XX001");
            assert_eq!(run(&cluster, 2, "SELECT v FROM t WHERE k = 1").await, "another one");
        }
        assert!(run(&cluster, 2, STATE).await.starts_with("damaged: data.redb"));
        assert!((1..=3).all(|node| !was_rebuilt(&cluster, node)));
    });
}

/// Node 2 lags, so only the damaged node and node 3 have the last commit; then node 3 goes away.
#[test]
fn a_rebuilt_node_does_not_elect_a_replica_that_lacks_what_it_had_acknowledged() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = filled(world, CommitWait).await;
        cluster.stop_node(2).await.expect("it exists");
        run(&cluster, 1, "INSERT INTO t VALUES (0, 'committed without node 2')").await;
        damage(&cluster, 1, "data.redb").await;
        while !was_rebuilt(&cluster, 1) {
            if let Some(node) = cluster.node(1) {
                let _ = node.verify_storage().await;
            }
            sleep(&cluster, Duration::from_millis(20)).await;
        }
        cluster.stop_node(3).await.expect("it exists");
        cluster.start_node(2).await.expect("it starts");
        sleep(&cluster, 20 * SECOND).await;
        let count = "SELECT count(*) FROM t";
        assert_eq!(send(&cluster, 2, count).await.expect_err("no leader").sqlstate, "57P03");
        cluster.start_node(3).await.expect("it starts");
        settle(&cluster).await;
        assert_eq!(run(&cluster, 2, count).await, "1000");
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_node_whose_disk_was_full_says_so_and_comes_back_by_itself() {
    for protocol in [CommitWait, Calvin] {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let cluster = filled(world, protocol).await;
            let disk = cluster.disk(1).expect("in memory");
            disk.set_faults(DiskFaults { capacity: Some(disk.used()), ..DiskFaults::default() });
            let _ = send(
                &cluster,
                2,
                &format!("INSERT INTO t VALUES (0, {})", incompressible_text(3_000_000)),
            )
            .await;
            sleep(&cluster, 20 * SECOND).await;
            assert!(run(&cluster, 2, STATE).await.starts_with("failed: no space is left"));
            run(&cluster, 2, "INSERT INTO t VALUES (-1, 'without node 1')").await;

            disk.set_faults(DiskFaults::default());
            settle(&cluster).await;
            assert_eq!(run(&cluster, 2, STATE).await, "running");
            cluster.crash_node(3, 0).await.expect("it exists");
            sleep(&cluster, 5 * SECOND).await;
            run(&cluster, 1, "INSERT INTO t VALUES (-2, 'without node 3')").await;
        });
    }
}

#[test]
fn a_node_with_a_dead_vital_task_stops_and_says_why() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = filled(world, CommitWait).await;
        let node = cluster.node(1).expect("it runs");
        node.watchdog().vital("a task", async { panic!("told to") }).await;
        sleep(&cluster, 20 * SECOND).await;
        let state = run(&cluster, 2, STATE).await;
        assert_eq!(state, "failed: a task has failed: it panicked: told to");
        assert_eq!(run(&cluster, 2, READ).await, VALUE);
        assert!(cluster.start_node(1).await.expect("it starts"));
        settle(&cluster).await;
    });
}

#[test]
fn the_only_voter_of_a_tablet_is_not_rebuilt_from_a_read_only_replica() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = filled(world, CommitWait).await;
        let region = run(&cluster, 1, "SELECT region FROM meridian.nodes WHERE node = 2").await;
        let place = format!("SELECT meridian.place('t', voters => 1, read_only => '{{{region}}}')");
        run(&cluster, 1, &place).await;
        settle(&cluster).await;
        damage(&cluster, 1, "data.redb").await;
        sleep(&cluster, 30 * SECOND).await;
        assert!(!was_rebuilt(&cluster, 1) && run(&cluster, 2, STATE).await.starts_with("damaged"));
        assert_eq!(run(&cluster, 2, "SELECT v FROM t WHERE k = 1").await, "another one");
    });
}

/// The rebuilt nodes get the parent by a snapshot, so they never see the split.
#[test]
fn a_tablet_that_was_just_split_off_survives_the_rebuild_of_its_other_replicas() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = filled(world.clone(), CommitWait).await;
        let split = send(&cluster, 1, "SELECT meridian.split('t', 500)");
        while !world.reached().contains_key(failpoints::SPLIT) {
            sleep(&cluster, SECOND / 10_000).await;
        }
        for node in [2, 3] {
            cluster.crash_node(node, 0).await.expect("it exists");
        }
        sleep(&cluster, SECOND).await;
        for node in [2, 3] {
            cluster.disk(node).expect("in memory").damage("data.redb", |bytes| bytes[20] ^= 1);
            cluster.start_node(node).await.expect_err("its header is damaged");
        }
        drop(split.await);
        settle(&cluster).await;
        assert!(was_rebuilt(&cluster, 2) && was_rebuilt(&cluster, 3));
        assert_eq!(run(&cluster, 2, READ).await, VALUE);
    });
}

#[test]
fn a_cluster_starts_although_a_node_has_a_damaged_system_tablet() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster =
            start_with(world.clone(), "metro-3", Duration::from_millis(1), CommitWait).await;
        // A small table shares its page with the tablet map.
        run(&cluster, 1, &format!("CREATE TABLE t AS SELECT 500 AS k, '{VALUE}' AS v")).await;
        settle(&cluster).await;
        cluster.shutdown().await;
        damage(&cluster, 1, "data.redb").await;
        cluster.shutdown().await;
        let folder = tempfile::tempdir().expect("a folder");
        cluster.save(folder.path()).expect("saved");
        let options = ClusterOptions {
            data: DataPlace::Over(folder.path().to_owned()),
            ..cluster.options().clone()
        };
        let cluster = Cluster::start(world, options).await.expect("it starts");
        settle(&cluster).await;
        assert!(was_rebuilt(&cluster, 1));
        assert_eq!(run(&cluster, 1, READ).await, VALUE);
    });
}
