//! Nodes join, leave, are lost and restart, in virtual time.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::future::join_all;
use meridian_lab::{Client, ClientError};
use meridian_replication::net::Topology;
use meridian_server_node::cluster::{Cluster, ClusterOptions};
use meridian_storage::NodeId;
use meridian_tests::virtual_cluster::session;
use meridian_truetime::{CostModel, Env, EnvironmentExt, World};
use meridian_txn::{CommitProtocol, Policy, convergence};

const PROTOCOLS: [CommitProtocol; 2] = [CommitProtocol::CommitWait, CommitProtocol::Calvin];

struct Scenario {
    cluster: Arc<Cluster>,
    env: Env,
}

#[derive(Clone, Copy)]
struct Setup {
    protocol: CommitProtocol,
    nodes: usize,
    partitions: usize,
    policy: Policy,
}

impl Setup {
    fn of(protocol: CommitProtocol) -> Self {
        Self { protocol, nodes: 3, partitions: 1, policy: Policy::default() }
    }

    /// Runs a scenario on a cluster with the table `t`, which has three tablets and 30 rows.
    fn run(self, scenario: impl AsyncFnOnce(&Scenario)) {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let topology = Topology::load("metro-3").expect("it is shipped");
            let options = ClusterOptions {
                protocol: self.protocol,
                partitions: self.partitions,
                log_keep: Some(50),
                ..ClusterOptions::in_memory(topology, self.nodes, Duration::from_millis(1))
            };
            let cluster = Cluster::start_with_policy(world.clone(), options, self.policy).await;
            let it = Scenario { cluster: cluster.expect("it starts"), env: world.node(1_000) };
            it.ok(1, "CREATE TABLE t (k bigint PRIMARY KEY, v bigint)").await;
            it.ok(1, "SELECT meridian.split('t', 10)").await;
            it.ok(1, "SELECT meridian.split('t', 20)").await;
            it.ok(1, "INSERT INTO t SELECT k, 0 FROM generate_series(0, 29) k").await;
            scenario(&it).await;
        });
    }
}

impl Scenario {
    async fn ask(&self, node: u64, sql: &str) -> Result<String, ClientError> {
        let rows = session(&self.cluster, node).execute(sql).await?.rows;
        Ok(rows.into_iter().flatten().flatten().collect::<Vec<_>>().join(" "))
    }

    async fn ok(&self, node: u64, sql: &str) -> String {
        self.ask(node, sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"))
    }

    async fn wait(&self, seconds: u64) {
        self.env.sleep(Duration::from_secs(seconds)).await;
    }

    async fn crash(&self, node: u64) {
        self.cluster.crash_node(node, node).await.expect("a node");
    }

    async fn converge(&self) {
        let nodes = self.cluster.member_numbers().into_iter();
        let nodes: Vec<_> = nodes.map(|node| self.cluster.node(node).expect("it runs")).collect();
        convergence::wait(&nodes, Duration::from_secs(60)).await.expect("it converges");
    }

    /// The nodes that vote in any Raft group.
    fn voters(&self) -> Vec<u64> {
        let mut voters = BTreeSet::new();
        let members = self.cluster.member_numbers().into_iter();
        for node in members.filter_map(|node| self.cluster.node(node)) {
            let led = node.replicas().expect("readable").into_iter();
            let led = led.filter(|it| it.leader == Some(it.node)).map(|it| it.descriptor);
            let groups = node.sequencers().into_iter().chain(led);
            voters.extend(groups.flat_map(|group| group.voters).map(NodeId::get));
        }
        voters.into_iter().collect()
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn every_first_node_is_lost_and_replaced() {
    for protocol in PROTOCOLS {
        Setup::of(protocol).run(async |it| {
            for (old, new, region) in [(1, 4, 0), (2, 5, 1), (3, 6, 2)] {
                it.crash(old).await;
                it.cluster.add_node(new, region).await.expect("it joins");
                assert_eq!(it.ok(new, &format!("SELECT meridian.decommission({old})")).await, "t");
                it.ok(new, "UPDATE t SET v = v + 1").await;
            }
            assert_eq!(it.voters(), [4, 5, 6]);
            assert_eq!(it.ok(4, "SELECT node FROM meridian.nodes ORDER BY 1").await, "4 5 6");
            assert_eq!(it.ok(4, "SELECT meridian.decommission(1)").await, "f");
            assert!(it.cluster.start_node(1).await.is_err(), "a removed node cannot return");
            // Each of them is started with a list that has only itself.
            for node in 4..=6 {
                it.crash(node).await;
            }
            for node in 4..=6 {
                it.cluster.start_node(node).await.expect("it starts");
            }
            it.converge().await;
            it.crash(4).await;
            it.wait(3).await;
            it.ok(5, "CREATE TABLE u (k bigint PRIMARY KEY)").await;
            assert_eq!(it.ok(6, "SELECT sum(v) FROM t").await, "90");
        });
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_node_that_slept_through_the_replacement_of_all_others_finds_them() {
    for protocol in PROTOCOLS {
        Setup { nodes: 4, ..Setup::of(protocol) }.run(async |it| {
            it.crash(4).await;
            for (old, new, region) in [(1, 5, 0), (2, 6, 1), (3, 7, 2)] {
                it.cluster.add_node(new, region).await.expect("it joins");
                // On the node that leaves.
                assert_eq!(it.ok(old, &format!("SELECT meridian.decommission({old})")).await, "t");
            }
            it.ok(5, "UPDATE t SET v = 2").await;
            it.wait(2).await;
            it.cluster.start_node(4).await.expect("it starts");
            it.wait(10).await;
            assert_eq!(it.ok(4, "SELECT sum(v) FROM t").await, "60");
            it.converge().await;
        });
    }
}

#[test]
fn a_decommission_that_leaves_too_few_nodes_is_refused() {
    for protocol in PROTOCOLS {
        Setup::of(protocol).run(async |it| {
            for (node, part) in [(2, "needs 3 voters, and only 2 nodes"), (9, "there is no node 9")]
            {
                let sql = format!("SELECT meridian.decommission({node})");
                let error = it.ask(1, &sql).await.expect_err("refused");
                assert!(error.sqlstate == "22023" && error.message.contains(part), "{error}");
            }
            assert_eq!(it.cluster.node(1).expect("it runs").membership().version(), 0);
        });
    }
    Setup { nodes: 4, ..Setup::of(CommitProtocol::CommitWait) }.run(async |it| {
        let region = it.ok(1, "SELECT region FROM meridian.nodes WHERE node = 2").await;
        it.ok(1, &format!("SELECT meridian.place('t', leader_region => '{region}')")).await;
        let error = it.ask(1, "SELECT meridian.decommission(2)").await.expect_err("refused");
        assert!(error.message.contains(&format!("no node in region {region}")), "{error}");
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn the_replicas_of_a_node_that_stays_away_are_recreated() {
    let policy = Policy { replace_after: Some(Duration::from_secs(20)), balance: false };
    for protocol in PROTOCOLS {
        Setup { nodes: 4, policy, ..Setup::of(protocol) }.run(async |it| {
            it.crash(1).await;
            it.wait(15).await;
            assert_eq!(it.voters(), [1, 2, 3], "it may only be restarting");
            it.wait(40).await;
            assert_eq!(it.voters(), [2, 3, 4]);
            it.crash(2).await;
            it.wait(3).await;
            it.ok(3, "UPDATE t SET v = 1").await;
            it.ok(4, "CREATE TABLE u (k bigint PRIMARY KEY)").await;
            for node in [1, 2] {
                it.cluster.start_node(node).await.expect("it starts");
            }
            it.converge().await;
            assert_eq!(it.ok(1, "SELECT sum(v) FROM t").await, "30");
        });
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_new_node_takes_the_partition_of_a_lost_one() {
    Setup { nodes: 6, partitions: 2, ..Setup::of(CommitProtocol::Calvin) }.run(async |it| {
        for (old, new, region) in [(4, 7, 0), (5, 8, 1), (6, 9, 2)] {
            it.crash(old).await;
            it.cluster.add_node(new, region).await.expect("it joins");
            it.ok(1, &format!("SELECT meridian.decommission({old})")).await;
            it.ok(new, "UPDATE t SET v = v + 1").await;
        }
        assert_eq!(it.ok(1, "SELECT count(*), sum(v) FROM t").await, "30 90");
        it.converge().await;
    });
}

#[test]
fn an_added_node_takes_load_but_manual_placement_wins() {
    let policy = Policy { replace_after: None, balance: true };
    Setup { policy, ..Setup::of(CommitProtocol::CommitWait) }.run(async |it| {
        it.ok(1, "SELECT meridian.split('t', 5)").await;
        it.ok(1, "CREATE TABLE p (k bigint PRIMARY KEY)").await;
        let of_p = "FROM meridian.tablets WHERE table_name = 'public.p'";
        let tablet = it.ok(1, &format!("SELECT tablet {of_p}")).await;
        it.ok(1, &format!("SELECT meridian.transfer_leader({tablet}, 1)")).await;
        it.ok(1, "SELECT meridian.split('p', 5)").await;
        it.cluster.add_node(4, 0).await.expect("it joins");
        it.wait(40).await;
        it.converge().await;
        let pinned = it.ok(1, &format!("SELECT leader, replicas {of_p}")).await;
        assert_eq!(pinned, "1 {1,2,3} 1 {1,2,3}");
        let replicas = "SELECT count(*) FROM meridian.replicas WHERE node = 4";
        assert_eq!(it.ok(1, replicas).await, "3", "half of the six in its region");
        let leaders =
            "SELECT count(*) FROM meridian.tablets WHERE tablet > 1 GROUP BY leader ORDER BY 1";
        assert_eq!(it.ok(1, leaders).await, "1 1 2 2");
        assert_eq!(it.ok(4, "SELECT count(*) FROM t").await, "30");
    });
}

#[test]
fn leaders_stay_together_and_follow_their_clients() {
    let policy = Policy { replace_after: None, balance: true };
    Setup { policy, ..Setup::of(CommitProtocol::CommitWait) }.run(async |it| {
        for table in ["a", "b", "c"] {
            it.ok(1, &format!("CREATE TABLE {table} (k int PRIMARY KEY, v int)")).await;
            it.ok(1, &format!("INSERT INTO {table} VALUES (1, 0)")).await;
        }
        let leaders = "SELECT leader FROM meridian.tablets
                       WHERE table_name IN ('public.a', 'public.b', 'public.c') ORDER BY table_name";
        it.wait(15).await;
        assert_eq!(it.ok(1, leaders).await, "1 1 1");
        let (mut blocks, mut forwarded) = (session(&it.cluster, 2), session(&it.cluster, 3));
        for _ in 0..60 {
            for sql in ["BEGIN", "UPDATE a SET v = v + 1 WHERE k = 1", "UPDATE b SET v = v + 1 WHERE k = 1", "COMMIT"] {
                blocks.execute(sql).await.expect(sql);
            }
            forwarded.execute("UPDATE c SET v = v + 1 WHERE k = 1").await.expect("it commits");
            it.env.sleep(Duration::from_millis(250)).await;
        }
        assert_eq!(it.ok(1, leaders).await, "2 2 3");
        assert_eq!(it.ok(1, "SELECT a.v, b.v, c.v FROM a, b, c").await, "60 60 60");
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_rolling_restart_fails_no_transaction_on_other_nodes() {
    for protocol in PROTOCOLS {
        Setup { nodes: 4, ..Setup::of(protocol) }.run(async |it| {
            it.ok(1, "CREATE TABLE log (client bigint, n bigint, PRIMARY KEY (client, n))").await;
            let is_over = AtomicBool::new(false);
            // No two clients use the same rows, so only a restart could fail them.
            let client = async |client: u64| {
                let (mut session, mut count) = (session(&it.cluster, 4), 0_u64);
                while !is_over.load(Ordering::Relaxed) {
                    for sql in [
                        "BEGIN".to_owned(),
                        format!("UPDATE t SET v = v - 1 WHERE k = {client}"),
                        format!("UPDATE t SET v = v + 1 WHERE k = {}", client + 20),
                        format!("INSERT INTO log VALUES ({client}, {count})"),
                        "COMMIT".to_owned(),
                    ] {
                        session.execute(&sql).await.unwrap_or_else(|e| {
                            panic!("{protocol:?}, {:?}, {sql}: {e}", it.env.moment())
                        });
                        it.env.sleep(Duration::from_millis(60 + 23 * client)).await;
                    }
                    count += 1;
                }
                count
            };
            let restarts = async {
                for node in 1..=3 {
                    it.wait(1).await;
                    it.cluster.node(node).expect("it runs").hand_over().await;
                    let leads =
                        format!("SELECT count(*) FROM meridian.tablets WHERE leader = {node}");
                    assert_eq!(it.ok(4, &leads).await, "0");
                    it.cluster.stop_node(node).await.expect("it stops");
                    it.cluster.start_node(node).await.expect("it starts");
                    it.wait(3).await;
                }
                // The preferred leader gets its tablets back meanwhile.
                it.wait(4).await;
                is_over.store(true, Ordering::Relaxed);
            };
            let (counts, ()) = futures::join!(join_all((0..2).map(client)), restarts);
            assert!(counts.iter().all(|count| *count > 20), "{counts:?}");
            let total = counts.iter().sum::<u64>().to_string();
            assert_eq!(it.ok(1, "SELECT sum(v) FROM t WHERE k >= 20").await, total);
        });
    }
}

#[test]
fn only_the_node_with_a_provably_wrong_clock_stops() {
    for protocol in PROTOCOLS {
        Setup::of(protocol).run(async |it| {
            it.cluster.check_clocks();
            it.ok(2, "SELECT meridian.set_clock(2, offset => '1ms')").await;
            it.ok(2, "SELECT meridian.set_clock(1, offset => '50ms')").await;
            it.wait(5).await;
            let trouble = it.cluster.trouble(1).expect("node 1 has stopped");
            assert!(
                trouble.contains("outside its uncertainty of 1ms")
                    && trouble.contains("ahead of node 2"),
                "{trouble}"
            );
            assert_eq!([2, 3].map(|node| it.cluster.trouble(node)), [None, None]);
            it.ok(2, "UPDATE t SET v = 1").await;
            it.ok(2, "SELECT meridian.set_clock(1, offset => '0ms')").await;
            it.ok(2, "SELECT meridian.start_node(1)").await;
            it.wait(5).await;
            assert_eq!(it.ok(1, "SELECT sum(v) FROM t").await, "30");
        });
    }
}
