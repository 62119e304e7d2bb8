//! Wrong clocks, stalled disks and wrong folders on one node.

use meridian_server_harness::simulation::incompressible_text;
use meridian_server_node::cluster::Cluster;
use meridian_storage::SimulatedDisk;
use meridian_truetime::{ClockSettings, EnvironmentExt};
use meridian_txn::CommitProtocol::{Calvin, CommitWait};
use meridian_txn::Safeguards;

use super::{SECOND, run, scenario, send, settle, sleep};

const WRITE: &str = "UPDATE t SET v = v + 1";

fn set_clock(cluster: &Cluster, node: u64, hours: i64) {
    let (clock, offset_nanos) =
        (cluster.clock(node).expect("it exists"), hours * 3_600_000_000_000);
    clock
        .set(ClockSettings { offset_nanos, faulty: true, ..clock.reading().settings })
        .expect("valid");
}

#[test]
fn a_clock_jump_never_becomes_a_timestamp() {
    for (protocol, hours) in [(CommitWait, 1), (Calvin, 1), (Calvin, -1)] {
        scenario(protocol, 3, Safeguards::FoldersAndClocks, async |cluster| {
            set_clock(cluster, 1, hours);
            run(cluster, 1, WRITE).await;
            sleep(cluster, 2 * SECOND).await;
            assert_eq!([1, 2, 3].map(|node| cluster.trouble(node).is_some()), [true, false, false]);
            run(cluster, 2, WRITE).await;
            let ahead = "SELECT count(*) FROM meridian.replicas WHERE last_write > now() + interval '1 second'";
            assert_eq!(run(cluster, 2, ahead).await, "0");
        });
    }
}

#[test]
fn a_node_with_a_contradicted_clock_refuses_reads_of_the_past() {
    scenario(CommitWait, 3, Safeguards::FoldersAndClocks, async |cluster| {
        for node in [2, 3] {
            cluster.stop_node(node).await.expect("it exists");
        }
        set_clock(cluster, 2, -1);
        cluster.start_node(2).await.expect("it starts");
        let refused = send(cluster, 2, "BEGIN READ ONLY AS OF SYSTEM TIME '-1s'").await;
        assert_eq!(refused.expect_err("it is isolated").sqlstate, "57P03");
    });
}

#[test]
fn writes_continue_after_a_jump_that_nothing_has_checked() {
    for (protocol, sql) in
        [(Calvin, WRITE), (CommitWait, "BEGIN; SELECT v FROM t WHERE k = 1; COMMIT")]
    {
        scenario(protocol, 3, Safeguards::Off, async |cluster| {
            run(cluster, 3, sql).await;
            set_clock(cluster, 3, 1);
            assert_eq!(send(cluster, 3, sql).await.is_ok(), protocol == Calvin, "{protocol:?}");
            set_clock(cluster, 3, 0);
            run(cluster, 1, "UPDATE t SET v = 7").await;
            cluster.shutdown().await;
            for node in 1..=3 {
                cluster.start_node(node).await.expect("it starts");
            }
            run(cluster, 2, WRITE).await;
            run(cluster, 2, "CREATE INDEX ON t (v)").await;
            assert_eq!(run(cluster, 3, "SELECT v FROM t").await, "8");
            let check = "SELECT count(*) FROM meridian.check('t') WHERE status <> 'ok'";
            assert_eq!(run(cluster, 1, check).await, "0");
        });
    }
}

#[test]
fn a_stalled_node_is_reported_and_hands_over_until_its_disk_answers() {
    scenario(CommitWait, 3, Safeguards::Off, async |cluster| {
        cluster.disk(1).expect("in memory").set_stalled(true);
        run(cluster, 2, WRITE).await;
        sleep(cluster, 6 * SECOND).await;
        run(cluster, 2, WRITE).await;
        assert!(
            run(cluster, 2, "SELECT state FROM meridian.nodes WHERE node = 1")
                .await
                .starts_with("stalled: ")
        );
        assert_eq!(
            run(cluster, 2, "SELECT count(*) FROM meridian.tablets WHERE leader = 1").await,
            "0"
        );
        cluster.disk(1).expect("in memory").set_stalled(false);
        settle(cluster).await;
        assert_eq!(run(cluster, 1, "SELECT v FROM t").await, "2");
    });
}

#[test]
fn an_old_copy_of_a_folder_does_not_vote_until_it_is_rebuilt() {
    for protocol in [CommitWait, Calvin] {
        scenario(protocol, 3, Safeguards::Folders, async |cluster| {
            let (disk, copy) = (cluster.disk(2).expect("in memory"), SimulatedDisk::new());
            copy.copy_from(&disk).expect("readable");
            run(cluster, 1, WRITE).await;
            sleep(cluster, SECOND).await;
            cluster.stop_node(3).await.expect("it exists");
            run(cluster, 1, WRITE).await;
            cluster.shutdown().await;
            disk.copy_from(&copy).expect("readable");
            for node in [2, 3] {
                cluster.start_node(node).await.expect("it starts");
            }
            assert_eq!(
                send(cluster, 3, "SELECT v FROM t").await.expect_err("no majority").sqlstate,
                "57P03"
            );
            let state = cluster.trouble(2).expect("it has stopped");
            assert!(
                state.contains("an old copy") && state.ends_with("node 1 does not answer"),
                "{state}"
            );
            cluster.start_node(1).await.expect("it starts");
            settle(cluster).await;
            assert_eq!(run(cluster, 2, "SELECT v FROM t").await, "2");
            assert!(cluster.failures(1).is_empty() && cluster.failures(3).is_empty());
        });
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_node_is_not_ready_before_it_has_caught_up() {
    for protocol in [CommitWait, Calvin] {
        scenario(protocol, 3, Safeguards::Off, async |cluster| {
            cluster.stop_node(3).await.expect("it exists");
            // More than Calvin keeps in memory.
            for key in 2..14 {
                run(
                    cluster,
                    1,
                    &format!("INSERT INTO t VALUES ({key}, 0, {})", incompressible_text(1_000_000)),
                )
                .await;
            }
            cluster.network().set_bandwidth(2_000_000.try_into().ok());
            cluster.start_node(3).await.expect("it starts");
            let node = cluster.node(3).expect("it runs");
            node.ready().await.expect("it serves");
            assert!(node.env().timeout(SECOND, node.caught_up()).await.is_err());
            settle(cluster).await;
            node.caught_up().await.expect("it serves");
        });
    }
}
