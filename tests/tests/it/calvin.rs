//! SQL where transactions are sequenced: nodes that are behind or ahead of each other. In virtual time.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use meridian_lab::Client;
use meridian_replication::net::Topology;
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::cluster::{Cluster, ClusterOptions};
use meridian_tests::virtual_cluster::session;
use meridian_truetime::{CostModel, EnvironmentExt, World};
use meridian_txn::{CommitProtocol, convergence, failpoints};

/// The first value of the answer, if there is one.
async fn ok(client: &mut SessionClient, sql: &str) -> String {
    let rows = client.execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}")).rows;
    rows.into_iter().flatten().flatten().next().unwrap_or_default()
}

async fn settle(cluster: &Cluster) {
    let nodes: Vec<_> = cluster.numbers().into_iter().filter_map(|it| cluster.node(it)).collect();
    convergence::wait(&nodes, Duration::from_secs(60)).await.expect("all have the same");
}

/// Three regions with a table of two tablets; node 1 and node 4 are in the first.
async fn start(world: &World, partitions: usize) -> Arc<Cluster> {
    let topology = Topology::load("us-eu-3").expect("shipped");
    let options = ClusterOptions::in_memory(topology, 3 * partitions, Duration::ZERO);
    let options = ClusterOptions { protocol: CommitProtocol::Calvin, partitions, ..options };
    let cluster = Cluster::start(world.clone(), options).await.expect("it starts");
    for sql in [
        "CREATE TABLE t (k int PRIMARY KEY, v int NOT NULL)",
        "SELECT meridian.split('t', 10)",
        "INSERT INTO t SELECT k, 0 FROM generate_series(0, 19) k",
        "CREATE PROCEDURE add_to(a int, b int) LANGUAGE plpgsql AS $$
         BEGIN
           UPDATE t SET v = v + 1 WHERE k BETWEEN a AND b;
         END $$",
    ] {
        ok(&mut session(&cluster, 1), sql).await;
    }
    settle(&cluster).await;
    cluster
}

/// Runs statements at node 1, all at once; `meridian.last_commit` of each.
async fn at_once(cluster: &Cluster, statements: &[impl AsRef<str>]) -> Vec<serde_json::Value> {
    let all = statements.iter().map(async |sql| {
        let mut client = session(cluster, 1);
        ok(&mut client, sql.as_ref()).await;
        serde_json::from_str(&ok(&mut client, "SHOW meridian.last_commit").await).expect("JSON")
    });
    join_all(all).await
}

fn millis(report: &serde_json::Value, phase: &str) -> f64 {
    report[format!("{phase}_ms")].as_f64().expect("a number")
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn no_error_comes_of_what_was_mended_before() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start(&world, 1).await;
        let (mut near, mut far) = (session(&cluster, 1), session(&cluster, 3));
        ok(&mut far, "CREATE TABLE child (k int PRIMARY KEY REFERENCES t)").await;
        // us-east is answered some 40 ms before eu-west has executed the same.
        for k in 20..25 {
            ok(&mut near, &format!("INSERT INTO t VALUES ({k}, 0)")).await;
            ok(&mut far, &format!("INSERT INTO child VALUES ({k})")).await;
        }
        let missing = far.execute("INSERT INTO child VALUES (99)").await;
        assert_eq!(missing.expect_err("it has no parent").sqlstate, "23503");
        ok(&mut far, "BEGIN; SELECT v FROM t WHERE k = 0").await;
        ok(&mut near, "DELETE FROM t WHERE k = 1").await;
        let stale = far.execute("INSERT INTO t VALUES (1, 1)").await;
        assert_eq!(stale.expect_err("its snapshot has the row").sqlstate, "40001");
        cluster.shutdown().await;
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn who_is_behind_reads_under_the_schema_of_then() {
    World::run_virtual(2, CostModel::default(), |world| async move {
        let cluster = start(&world, 2).await;
        cluster.stop_node(6).await.expect("it stops");
        at_once(&cluster, &["CALL add_to(9, 10)"; 3]).await;
        assert!(world.reached()[failpoints::REPEATS] > 0);
        ok(&mut session(&cluster, 1), "ALTER TABLE t ADD COLUMN note text").await;
        cluster.env(1).expect("it runs").sleep(Duration::from_secs(5)).await;
        // It runs the calls now, and the other partition has the new column already.
        cluster.start_node(6).await.expect("it starts");
        settle(&cluster).await;
        assert_eq!(ok(&mut session(&cluster, 6), "SELECT sum(v) FROM t").await, "6");
        cluster.shutdown().await;
    });
}

#[test]
fn calls_that_have_no_rows_in_common_are_run_anew_side_by_side() {
    let costs = CostModel { statement: Duration::from_millis(20), cores: 16, ..Default::default() };
    World::run_virtual(3, costs, |world| async move {
        let cluster = start(&world, 1).await;
        let calls: Vec<_> = (0..16).map(|it| format!("CALL add_to({0}, {0})", it % 8)).collect();
        let reports = at_once(&cluster, &calls).await;
        let anew = reports.iter().filter(|report| millis(report, "execute") >= 20.0);
        assert_eq!(anew.count(), 8, "{reports:?}");
        for report in &reports {
            // One after the other, the last would take 160 ms.
            assert!(millis(report, "schedule_wait") + millis(report, "execute") < 21.0, "{report}");
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_commit_tells_all_its_phases_and_they_add_up() {
    let costs = CostModel { row_written: Duration::from_micros(100), ..CostModel::default() };
    World::run_virtual(4, costs, |world| async move {
        let cluster = start(&world, 2).await;
        let began = world.moment();
        let reports = at_once(&cluster, &["CALL add_to(9, 10)"; 2]).await;
        let took = world.moment().since(began).as_secs_f64() * 1e3;
        let last = reports.iter().find(|it| millis(it, "schedule_wait") > 0.0).expect("it waits");
        assert_eq!(last["participants"], 2);
        let phases = [
            "reconnaissance",
            "epoch_wait",
            "replicate",
            "schedule_wait",
            "remote_reads",
            "execute",
        ];
        let phases = phases.map(|phase| millis(last, phase));
        assert!(phases.iter().all(|phase| *phase > 0.0), "{last}");
        assert!((phases.iter().sum::<f64>() - took).abs() < 0.05, "{took} ms: {last}");
        cluster.shutdown().await;
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn only_what_all_nodes_do_alike_is_run_anew() {
    World::run_virtual(5, CostModel::default(), |world| async move {
        let cluster = start(&world, 1).await;
        let repeats = || world.reached().get(failpoints::REPEATS).copied().unwrap_or(0);
        let mut client = session(&cluster, 1);
        for (more, is_closed) in [
            ("PERFORM sum(abs(v)) FROM t", true),
            ("PERFORM v::float8 / 10 FROM t WHERE k = 1", true),
            ("PERFORM sum(v::float8 / 10) FROM t", false),
            ("PERFORM pg_sleep(0.01)", false),
            ("PERFORM set_config('TimeZone', 'UTC', true)", false),
            ("PERFORM meridian.heal()", false),
            ("PERFORM count(*) FROM meridian.nodes", false),
            ("PERFORM (WITH t AS (SELECT 1) SELECT count(*) FROM t)", false),
        ] {
            let create = format!(
                "CREATE OR REPLACE PROCEDURE p() LANGUAGE plpgsql AS $$
                 BEGIN
                   UPDATE t SET v = v + 1 WHERE k = 1;
                   {more};
                 END $$"
            );
            ok(&mut client, &create).await;
            let before = repeats();
            at_once(&cluster, &["CALL p()"; 2]).await;
            settle(&cluster).await;
            assert_eq!(repeats() > before, is_closed, "{more}");
        }
        assert_eq!(ok(&mut client, "SELECT sum(v) FROM t").await, "16");
        cluster.shutdown().await;
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_call_that_strays_from_its_first_run_goes_back_to_its_gateway() {
    World::run_virtual(6, CostModel::default(), |world| async move {
        let cluster = start(&world, 1).await;
        let mut client = session(&cluster, 1);
        for (second, strays) in [
            ("FOR i IN 1..10 LOOP s := s || s; END LOOP", false),
            ("FOR i IN 1..21 LOOP s := s || s; END LOOP", true),
            ("FOR i IN 1..2000 LOOP n := i; END LOOP", true),
            ("PERFORM count(*) FROM t a, t b", true),
        ] {
            let create = format!(
                "CREATE OR REPLACE PROCEDURE p() LANGUAGE plpgsql AS $$
                 DECLARE n int; s text := 'x';
                 BEGIN
                   UPDATE t SET v = v + 1 WHERE k = 1 RETURNING v INTO n;
                   IF n % 2 = 0 THEN {second}; END IF;
                 END $$"
            );
            ok(&mut client, &create).await;
            cluster.env(1).expect("it runs").sleep(Duration::from_secs(2)).await;
            let began = world.moment();
            at_once(&cluster, &["CALL p()"; 2]).await;
            // One commit takes 90 to 140 ms from here.
            let took = world.moment().since(began);
            assert_eq!(took > Duration::from_millis(170), strays, "{second}: {took:?}");
        }
        assert_eq!(ok(&mut client, "SELECT sum(v) FROM t").await, "8");
        cluster.shutdown().await;
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_tablet_moves_between_partitions_while_it_is_written() {
    World::run_virtual(7, CostModel::default(), |world| async move {
        let cluster = start(&world, 2).await;
        let (mut operator, mut writer) = (session(&cluster, 1), session(&cluster, 5));
        // It has to make up for all moves at once.
        cluster.stop_node(6).await.expect("it stops");
        let mut tablet = ok(&mut operator, "SELECT meridian.split('t', 10)").await;
        let is_even = tablet.parse::<u64>().expect("a number").is_multiple_of(2);
        let (home, away) = if is_even { (1, 4) } else { (4, 1) };
        for (from, to, partitions) in [(home, away, 1), (away, home, 2), (home, away, 1)] {
            let backwards = format!("SELECT meridian.move_replica({tablet}, {to}, {from})");
            let refused = operator.execute(&backwards).await.expect_err("it isn't there");
            assert_eq!(refused.sqlstate, "22023");
            let moves = format!("SELECT meridian.move_replica({tablet}, {from}, {to})");
            let writes = async {
                for _ in 0..4 {
                    ok(&mut writer, "CALL add_to(9, 10)").await;
                }
            };
            futures::join!(ok(&mut operator, &moves), writes);
            let reports = at_once(&cluster, &["CALL add_to(9, 10)"]).await;
            assert_eq!(reports[0]["participants"], partitions);
            tablet = ok(&mut operator, "SELECT meridian.split('t', 10)").await;
        }
        cluster.start_node(6).await.expect("it starts");
        settle(&cluster).await;
        for node in 1..=6 {
            let all = "SELECT count(*) || ' ' || sum(v) FROM t";
            assert_eq!(ok(&mut session(&cluster, node), all).await, "20 30");
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_transaction_on_a_restarted_node_reads_what_the_node_had_missed() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start(&world, 1).await;
        for (missed, read, expected) in [
            ("INSERT INTO t VALUES (20, 1)", "SELECT v FROM t WHERE k = 20", "1"),
            ("INSERT INTO t VALUES (21, 2)", "SELECT max(v) FROM t", "2"),
            ("INSERT INTO t VALUES (22, 3)", "DELETE FROM t WHERE k = 22 RETURNING v", "3"),
            (
                "INSERT INTO t VALUES (23, 4)",
                "INSERT INTO t VALUES (23, 0) ON CONFLICT (k) DO UPDATE SET v = t.v RETURNING v",
                "4",
            ),
            ("DROP TABLE t; CREATE TABLE t AS SELECT 5 AS v", "SELECT sum(v) FROM t", "5"),
        ] {
            cluster.stop_node(3).await.expect("it runs");
            ok(&mut session(&cluster, 1), missed).await;
            cluster.start_node(3).await.expect("it starts");
            let mut client = session(&cluster, 3);
            ok(&mut client, "BEGIN").await;
            assert_eq!(ok(&mut client, read).await, expected, "{read}");
            ok(&mut client, "COMMIT").await;
        }
        cluster.shutdown().await;
    });
}

#[test]
fn an_error_does_not_give_a_transaction_the_snapshot_of_a_restarted_node() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start(&world, 1).await;
        for (key, failing) in
            [(20, "DO $$ BEGIN RAISE 'no'; END $$"), (21, "INSERT INTO t VALUES (99, NULL)")]
        {
            cluster.stop_node(3).await.expect("it runs");
            ok(&mut session(&cluster, 1), &format!("INSERT INTO t VALUES ({key}, 1)")).await;
            cluster.start_node(3).await.expect("it starts");
            let mut client = session(&cluster, 3);
            ok(&mut client, "BEGIN; SAVEPOINT s").await;
            client.execute(failing).await.expect_err(failing);
            ok(&mut client, "ROLLBACK TO s").await;
            assert_eq!(ok(&mut client, "SELECT max(k) FROM t").await, key.to_string(), "{failing}");
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_query_that_reads_no_tablet_needs_no_sequencer() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start(&world, 1).await;
        for node in [2, 3] {
            cluster.stop_node(node).await.expect("it ran");
        }
        let mut client = session(&cluster, 1);
        for (sql, expected) in [
            ("SELECT 1", "1"),
            ("SELECT count(*) FROM meridian.nodes WHERE state = 'stopped'", "2"),
            ("SELECT count(*) FROM meridian.clocks", "3"),
        ] {
            assert_eq!(ok(&mut client, sql).await, expected);
        }
        client.execute("SELECT v FROM t WHERE k = 1").await.expect_err("no sequencer answers");
        cluster.shutdown().await;
    });
}
