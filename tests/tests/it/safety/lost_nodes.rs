//! Lost majorities, and changes of the members that are interrupted or canceled.

use meridian_server_node::cluster::Cluster;
use meridian_storage::NodeId;
use meridian_txn::CommitProtocol::{Calvin, CommitWait};
use meridian_txn::Safeguards;

use super::{SECOND, run, scenario, send, settle, sleep};

async fn refusal(cluster: &Cluster, node: u64, sql: &str) -> String {
    let error = send(cluster, node, sql).await.expect_err(sql);
    format!("{} {}", error.sqlstate, error.message)
}

async fn crash(cluster: &Cluster, nodes: &[u64]) {
    for node in nodes {
        cluster.crash_node(*node, 0).await.expect("it exists");
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn the_last_node_recovers_the_cluster_and_new_nodes_restore_its_voters() {
    for (protocol, nodes, lost) in
        [(CommitWait, 3, &[1, 2][..]), (Calvin, 3, &[1, 2]), (Calvin, 5, &[1, 2, 3])]
    {
        scenario(protocol, nodes, Safeguards::Folders, async |cluster| {
            let last = nodes as u64;
            crash(cluster, lost).await;
            crash(cluster, &[last]).await;
            cluster.start_node(last).await.expect("it starts");
            let recover = |lost: &[u64], accepts| {
                format!(
                    "SELECT meridian.recover_quorum('{}', {accepts})",
                    format!("{lost:?}").replace('[', "{").replace(']', "}")
                )
            };
            assert_eq!(
                refusal(cluster, last, &recover(&[1], true)).await,
                "22023 node 2 does not answer"
            );
            assert_eq!(
                refusal(cluster, last, &recover(&[1, last], true)).await,
                format!("22023 node {last} is running")
            );
            assert!(refusal(cluster, last, &recover(lost, false)).await.starts_with("55000"));
            assert!(refusal(cluster, last, "SELECT v FROM t").await.starts_with("57P03"));
            run(cluster, last, &recover(lost, true)).await;
            run(cluster, last, "UPDATE t SET v = v + 1").await;
            for (node, region) in [(6, 0), (7, 1)] {
                cluster.add_node(node, region).await.expect("it joins");
            }
            sleep(cluster, 20 * SECOND).await;
            settle(cluster).await;
            crash(cluster, &[last]).await;
            assert_eq!(run(cluster, 6, "UPDATE t SET v = v + 1 RETURNING v").await, "2");
        });
    }
}

#[test]
fn a_table_without_a_majority_is_dropped_only_if_its_nodes_are_known_to_be_down() {
    for returns in [true, false] {
        scenario(CommitWait, 4, Safeguards::Off, async |cluster| {
            run(
                cluster,
                4,
                "CREATE TABLE sole (k int PRIMARY KEY, v int UNIQUE) WITH (voters = 1)",
            )
            .await;
            for other in 1..=3 {
                cluster.network().cut(NodeId::new(4), NodeId::new(other));
            }
            assert!(refusal(cluster, 1, "DROP TABLE sole").await.starts_with("57P03"));
            crash(cluster, &[4]).await;
            cluster.network().heal();
            run(
                cluster,
                1,
                "BEGIN; SAVEPOINT s; DROP TABLE sole; ROLLBACK TO s; UPDATE t SET v = 1; COMMIT",
            )
            .await;
            assert_eq!(
                run(
                    cluster,
                    1,
                    "SELECT voters FROM meridian.tablets WHERE table_name = 'public.sole'"
                )
                .await,
                "{4}"
            );
            run(cluster, 1, "DROP TABLE sole").await;
            run(cluster, 2, "CREATE TABLE sole (k int PRIMARY KEY)").await;
            run(
                cluster,
                1,
                if returns {
                    "SELECT meridian.start_node(4)"
                } else {
                    "SELECT meridian.decommission(4)"
                },
            )
            .await;
            sleep(cluster, 45 * SECOND).await;
            assert_eq!(run(cluster, 1, "SELECT count(*) FROM meridian.tablets").await, "3");
        });
    }
}

#[test]
fn a_decommissioning_counts_only_nodes_that_answer_and_can_be_canceled() {
    scenario(CommitWait, 4, Safeguards::Off, async |cluster| {
        let decommission = "SELECT meridian.decommission(3)";
        crash(cluster, &[4]).await;
        assert!(
            refusal(cluster, 1, decommission)
                .await
                .ends_with("only 2 nodes would be left; node 4 does not answer")
        );
        cluster.start_node(4).await.expect("it starts");
        cluster.disk(4).expect("in memory").set_stalled(true);
        let waiting = send(cluster, 1, decommission);
        sleep(cluster, 2 * SECOND).await;
        for expected in ["t", "f"] {
            assert_eq!(run(cluster, 2, "SELECT meridian.recommission(3)").await, expected);
        }
        assert!(waiting.await.expect_err("canceled").message.ends_with("was canceled"));
        cluster.disk(4).expect("in memory").set_stalled(false);
        sleep(cluster, 20 * SECOND).await;
        assert_eq!(
            run(cluster, 3, "SELECT state FROM meridian.nodes WHERE node = 3").await,
            "running"
        );
    });
}

#[test]
fn a_joint_configuration_ends_although_its_target_has_changed() {
    scenario(CommitWait, 5, Safeguards::Off, async |cluster| {
        let of_t =
            |column| format!("SELECT {column} FROM meridian.tablets WHERE table_name = 'public.t'");
        let (tablet, voters) =
            (run(cluster, 1, &of_t("tablet")).await, run(cluster, 1, &of_t("voters")).await);
        let (from, to): (Vec<u64>, Vec<u64>) =
            (2..=5).partition(|node| voters.contains(&node.to_string()));
        drop(send(
            cluster,
            1,
            &format!("SELECT meridian.move_replica({tablet}, {}, {})", from[0], to[0]),
        ));
        while !cluster.node(1).expect("it runs").raft_groups().iter().any(|it| it.voters.len() == 4)
        {
            sleep(cluster, SECOND / 10_000).await;
        }
        // The leader logs a new target behind the joint configuration, and commits neither.
        for node in 2..=5 {
            cluster.network().clog(NodeId::new(node), NodeId::new(1));
        }
        drop(send(cluster, 1, "SELECT meridian.place('t', voters => 5)"));
        sleep(cluster, SECOND / 10).await;
        crash(cluster, &[1]).await;
        cluster.network().heal();
        cluster.start_node(1).await.expect("it starts");
        sleep(cluster, 15 * SECOND).await;
        assert_eq!(run(cluster, 2, &of_t("voters")).await, "{1,2,3,4,5}");
    });
}
