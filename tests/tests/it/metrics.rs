//! What the nodes count for `/metrics`, in virtual time.

use std::sync::Arc;
use std::time::Duration;

use meridian_lab::Client as _;
use meridian_server_console::Collector;
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::cluster::Cluster;
use meridian_tests::support::{metric, trace_in_a_fresh_process};
use meridian_tests::virtual_cluster::{session, start_with};
use meridian_truetime::{CostModel, EnvironmentExt, World};
use meridian_txn::CommitProtocol;

const TABLE: &str =
    "CREATE TABLE t (k int PRIMARY KEY, v int); INSERT INTO t VALUES (1, 0), (2, 0)";

/// Tells by how much metrics have grown since a mark.
struct Meter(Arc<Collector>, String);

impl Meter {
    fn mark(&mut self) {
        self.1 = self.0.render();
    }

    fn growth(&self, name: &str, labels: &[&str]) -> f64 {
        let name = format!("meridian_{name}");
        let value = |text: &str| {
            metric(text, &name, labels).unwrap_or_else(|| panic!("no {name} {labels:?}"))
        };
        value(&self.0.render()) - value(&self.1)
    }

    /// The commits, the aborts with this cause, and all aborts.
    fn outcomes(&self, cause: &str) -> [f64; 3] {
        [("commits_total", ""), ("aborts_total", cause), ("aborts_total", "")]
            .map(|(name, label)| self.growth(name, &[label]))
    }

    fn millis(&self, name: &str, label: &str) -> f64 {
        (self.growth(&format!("{name}_seconds_sum"), &[label]) * 1e3).round()
    }
}

async fn run(client: &mut SessionClient, statements: &[&str]) {
    for sql in statements {
        client.execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
    }
}

fn observed(protocol: CommitProtocol, test: impl AsyncFnOnce(&Cluster, Meter)) {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let mut meter = Meter(Collector::install(&world, &[1, 2, 3], protocol), String::new());
        let cluster = start_with(world, "us-eu-3", Duration::from_millis(50), protocol).await;
        run(&mut session(&cluster, 1), &[TABLE]).await;
        cluster.env(1).expect("it runs").sleep(Duration::from_secs(3)).await;
        meter.mark();
        test(&cluster, meter).await;
        cluster.shutdown().await;
    });
}

#[test]
fn a_commit_is_counted_once_at_its_gateway_with_its_phases() {
    observed(CommitProtocol::CommitWait, async |cluster, mut meter| {
        run(&mut session(cluster, 1), &["INSERT INTO t VALUES (3, 0)", "SELECT * FROM t"]).await;
        assert_eq!(meter.outcomes(""), [1.0, 0.0, 0.0]);
        assert_eq!(meter.millis("transaction_phase", "\"replicate\""), 64.0);
        assert_eq!(meter.millis("transaction_phase", "phase=\"commit_wait\""), 36.0);
        assert_eq!(meter.millis("commit_duration", ""), 100.0);
        assert!(meter.growth("storage_sync_seconds_count", &["node=\"3\"", "log"]) >= 1.0);

        // Node 2 forwards the statement to the leader.
        let mut remote = session(cluster, 2);
        run(
            &mut remote,
            &["SET meridian.commit_protocol = two_phase", "UPDATE t SET v = 1 WHERE k = 1"],
        )
        .await;
        meter.mark();
        run(&mut remote, &["UPDATE t SET v = 2 WHERE k = 1"]).await;
        assert_eq!(meter.outcomes(""), [1.0, 0.0, 0.0]);
        assert_eq!(meter.growth("commits_total", &["node=\"2\"", "two_phase"]), 1.0);
        assert_eq!(meter.millis("transaction_phase", "network"), 66.0);
        assert_eq!(meter.millis("transaction_duration", ""), 130.0);
        assert_eq!(meter.millis("transaction_phase", ""), 130.0);
    });
}

#[test]
fn an_abort_is_counted_once_with_its_cause() {
    observed(CommitProtocol::CommitWait, async |cluster, mut meter| {
        let mut holder = session(cluster, 1);
        run(&mut holder, &["BEGIN", "UPDATE t SET v = 1 WHERE k = 1"]).await;
        let blocked = "UPDATE t SET v = 2 WHERE k = 1";
        for node in [1, 2] {
            for (cause, statements) in [
                ("constraint", &["INSERT INTO t VALUES (2, 0)"][..]),
                ("constraint", &["BEGIN", "UPDATE t SET k = NULL WHERE k = 2", "COMMIT"]),
                ("\"error", &["UPDATE t SET v = 1 / (k - 2) WHERE k = 2"]),
                ("lock_timeout", &["SET lock_timeout = '300ms'", blocked]),
                ("canceled", &["SET statement_timeout = '300ms'", blocked]),
                ("rollback", &["BEGIN", "DELETE FROM t WHERE k = 2", "ROLLBACK", "ROLLBACK"]),
                (
                    "lock_timeout",
                    &[
                        "BEGIN",
                        "SET lock_timeout = '300ms'",
                        "SAVEPOINT s",
                        blocked,
                        blocked,
                        "ROLLBACK",
                    ],
                ),
                (
                    "rollback",
                    &[
                        "BEGIN",
                        "SELECT v FROM t WHERE k = 2",
                        "SAVEPOINT s",
                        "SELECT 1 / 0",
                        "ROLLBACK TO s",
                        "ROLLBACK",
                    ],
                ),
            ] {
                meter.mark();
                let mut client = session(cluster, node);
                for sql in statements {
                    let _ = client.execute(sql).await;
                }
                client
                    .execute("SELECT nothing")
                    .await
                    .expect_err("a failed query, which is no transaction");
                assert_eq!(meter.outcomes(cause), [0.0, 1.0, 1.0], "{statements:?} at node {node}");
            }
        }
    });
}

#[test]
fn a_savepoint_keeps_a_transaction_alive_and_the_end_of_its_session_does_not() {
    observed(CommitProtocol::CommitWait, async |cluster, meter| {
        let mut client = session(cluster, 1);
        run(&mut client, &["BEGIN", "UPDATE t SET v = 1 WHERE k = 1", "SAVEPOINT s"]).await;
        client.execute("SELECT 1 / 0").await.expect_err("a division by zero");
        run(&mut client, &["ROLLBACK TO s", "COMMIT", "BEGIN", "DELETE FROM t"]).await;
        assert_eq!(meter.outcomes(""), [1.0, 0.0, 0.0]);
        drop(client);
        assert_eq!(meter.outcomes("rollback"), [1.0, 1.0, 1.0]);
    });
}

#[test]
fn a_commit_whose_client_goes_away_has_an_unknown_outcome() {
    observed(CommitProtocol::CommitWait, async |cluster, mut meter| {
        for node in [1, 2] {
            let (env, mut client) = (cluster.env(node).expect("it runs"), session(cluster, node));
            let update = "UPDATE t SET v = v + 1 WHERE k = 1";
            run(&mut client, &[update]).await;
            meter.mark();
            env.timeout(Duration::from_millis(80), client.execute(update))
                .await
                .expect_err("still waiting");
            drop(client);
            env.sleep(Duration::from_secs(1)).await;
            assert_eq!(meter.outcomes("unknown_outcome"), [0.0, 1.0, 1.0], "at node {node}");
        }
    });
}

#[test]
fn only_blocked_requests_are_lock_waits() {
    observed(CommitProtocol::TwoPhase, async |cluster, meter| {
        let (mut older, mut younger) = (session(cluster, 1), session(cluster, 1));
        run(&mut older, &["BEGIN", "UPDATE t SET v = 1 WHERE k = 1"]).await;
        assert_eq!(meter.growth("lock_wait_seconds_count", &[]), 0.0);
        let release = async {
            cluster.env(1).expect("it runs").sleep(Duration::from_millis(300)).await;
            run(&mut older, &["ROLLBACK"]).await;
        };
        futures::join!(run(&mut younger, &["UPDATE t SET v = 2 WHERE k = 1"]), release);
        assert_eq!(meter.growth("lock_wait_seconds_count", &[]), 1.0);
        assert_eq!(meter.millis("lock_wait", ""), 300.0);
        assert_eq!(meter.millis("transaction_phase", "locks"), 300.0);
    });
}

#[test]
fn elections_are_counted_at_their_winners() {
    observed(CommitProtocol::CommitWait, async |cluster, meter| {
        cluster.stop_node(1).await.expect("it ran");
        cluster.env(2).expect("it runs").sleep(Duration::from_secs(20)).await;
        let won = |node| meter.growth("raft_elections_won_total", &[node]);
        // The system tablet and the table's.
        assert_eq!([won("node=\"1\""), won("")], [0.0, 2.0]);
    });
}

#[test]
fn calvin_reports_its_own_phases_and_conflicts() {
    observed(CommitProtocol::Calvin, async |cluster, meter| {
        let (mut first, mut second) = (session(cluster, 1), session(cluster, 1));
        let update = "UPDATE t SET v = v + 1 WHERE k = 1";
        run(&mut second, &["BEGIN", update]).await;
        run(&mut first, &[update]).await;
        second.execute("COMMIT").await.expect_err("a conflict");
        assert_eq!(meter.outcomes("conflict"), [1.0, 1.0, 1.0]);
        assert!(meter.millis("transaction_phase", "replicate") >= 64.0);
        assert_eq!(meter.millis("transaction_phase", ""), meter.millis("transaction_duration", ""));
        assert!(!meter.0.render().contains("commit_wait"));
    });
}

#[test]
fn collection_does_not_change_a_run_in_virtual_time() {
    const VARIABLE: &str = "MERIDIAN_COLLECTS";
    let Ok(collects) = std::env::var(VARIABLE) else {
        let name = "metrics::collection_does_not_change_a_run_in_virtual_time";
        let [without, with] = [0, 1].map(|it| trace_in_a_fresh_process(name, VARIABLE, it));
        return assert_eq!(without, with);
    };
    let protocol = CommitProtocol::CommitWait;
    World::run_virtual(1, CostModel::default(), |world| async move {
        let collector = (collects == "1").then(|| Collector::install(&world, &[1, 2, 3], protocol));
        let cluster = start_with(world, "us-eu-3", Duration::from_millis(4), protocol).await;
        run(&mut session(&cluster, 1), &[TABLE]).await;
        let clients = [1, 2, 3].map(async |node| {
            run(&mut session(&cluster, node), &["UPDATE t SET v = v + 1"; 10]).await;
        });
        futures::future::join_all(clients).await;
        if let Some(collector) = collector {
            assert_eq!(metric(&collector.render(), "meridian_commits_total", &[]), Some(31.0));
        }
        println!("trace {:x} {:?}", cluster.network().trace_hash(), cluster.world().moment());
        cluster.shutdown().await;
    });
}
