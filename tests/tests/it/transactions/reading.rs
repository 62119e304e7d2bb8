//! Reads of one time, now and in the past.

use std::time::Duration;

use meridian_replication::net::Topology;
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::cluster::{Cluster, ClusterOptions};
use meridian_tests::virtual_cluster::{session, start};
use meridian_truetime::{ClockSettings, CostModel, EnvironmentExt, World};

use super::{ACCOUNTS, TOTAL, accounts, code, number, ok, run};

#[test]
fn a_transaction_that_only_reads_sees_one_time_and_holds_nobody_up() {
    run(5, |cluster, env| async move {
        accounts(&cluster).await;
        let (mut reader, mut writer) = (session(&cluster, 3), session(&cluster, 1));
        ok(&mut reader, "BEGIN READ ONLY").await;
        let sum = "SELECT sum(balance) FROM accounts";
        assert_eq!(number(&mut reader, sum).await, TOTAL);
        ok(&mut writer, "UPDATE accounts SET balance = 0 WHERE id < 4").await;
        env.sleep(Duration::from_secs(5)).await;
        assert_eq!(number(&mut reader, sum).await, TOTAL);
        ok(&mut reader, "COMMIT").await;
        assert_eq!(number(&mut reader, sum).await, TOTAL - 400);
    });
}

#[test]
fn the_past_is_near() {
    run(6, |cluster, env| async move {
        accounts(&cluster).await;
        env.sleep(Duration::from_secs(15)).await;
        let (mut east, mut europe) = (session(&cluster, 1), session(&cluster, 3));
        // Led in us-east.
        let zero = "SELECT balance FROM accounts WHERE id = 0";
        let all = "SELECT sum(balance) FROM accounts";
        // The plans and the directory are known then.
        for sql in [zero, all] {
            number(&mut europe, sql).await;
        }
        let time = async |client: &mut SessionClient, sql: &str| {
            let before = env.moment();
            let found = number(client, sql).await;
            (found, env.moment().since(before).as_secs_f64() * 1_000.0)
        };
        let (strong, took) = time(&mut europe, zero).await;
        assert!(strong == 100 && took >= 64.0, "{took} ms");
        ok(&mut east, "UPDATE accounts SET balance = 7 WHERE id = 0").await;
        for (staleness, balance, total) in
            [("exact 10s", 100, TOTAL), ("max 10s", 7, TOTAL - 93), ("exact 1s", 7, TOTAL - 93)]
        {
            ok(&mut europe, &format!("SET meridian.read_staleness = '{staleness}'")).await;
            for (sql, expected) in [(zero, balance), (all, total)] {
                // What a session has seen of one tablet, the others' replicas know a moment later.
                if staleness != "exact 10s" {
                    env.sleep(Duration::from_secs(2)).await;
                }
                let (found, took) = time(&mut europe, sql).await;
                assert_eq!(found, expected, "{staleness}: {sql}");
                assert!(took < 2.0, "{staleness}: {sql}: {took} ms");
            }
        }
        ok(&mut europe, "RESET meridian.read_staleness").await;
        let (found, took) = time(&mut europe, &format!("{all} AS OF SYSTEM TIME '-10s'")).await;
        assert!(found == TOTAL && took < 2.0, "{found}, {took} ms");
        env.sleep(Duration::from_secs(5)).await;
        ok(&mut europe, "BEGIN READ ONLY AS OF SYSTEM TIME '-3s'").await;
        assert_eq!(number(&mut europe, all).await, TOTAL - 93);
        ok(&mut east, "UPDATE accounts SET balance = 0").await;
        assert_eq!(number(&mut europe, all).await, TOTAL - 93);
        assert_eq!(code(&mut europe, "DELETE FROM accounts").await, "25006");
        ok(&mut europe, "ROLLBACK").await;
        // What wasn't there yet isn't found.
        ok(&mut east, "ALTER TABLE accounts ADD COLUMN grade int NOT NULL DEFAULT 7").await;
        let grades = "SELECT count(grade) FROM accounts";
        for client in [&mut east, &mut europe] {
            assert!(number(client, grades).await > 0);
            let then = format!("{grades} AS OF SYSTEM TIME '-3s'");
            assert_eq!(code(client, &then).await, "42703");
        }
        for (sql, state) in [
            ("BEGIN READ WRITE AS OF SYSTEM TIME '-1s'", "42601"),
            ("DELETE FROM accounts AS OF SYSTEM TIME '-1s'", "42601"),
            ("SELECT * FROM accounts AS OF SYSTEM TIME '2040-01-01'", "22023"),
            ("SELECT * FROM accounts AS OF SYSTEM TIME 'soon'", "22023"),
            ("SET meridian.read_staleness = 'a little'", "22023"),
            ("BEGIN; SELECT * FROM accounts AS OF SYSTEM TIME '-1s'", "0A000"),
        ] {
            assert_eq!(code(&mut europe, sql).await, state, "{sql}");
            ok(&mut europe, "ROLLBACK").await;
        }
        // What one session has seen, another can be made to see.
        let seen = ok(&mut east, "SHOW meridian.min_read_timestamp").await.rows;
        let seen = seen[0][0].clone().expect("it has seen something");
        ok(&mut europe, "SET meridian.read_staleness = 'max 60s'").await;
        ok(&mut europe, &format!("SET meridian.min_read_timestamp = '{seen}'")).await;
        assert_eq!(number(&mut europe, all).await, 0);
    });
}

#[test]
fn what_is_older_than_the_retention_period_is_too_old_to_read() {
    World::run_virtual(12, CostModel::default(), |world| async move {
        let topology = Topology::load("local").expect("a shipped topology");
        let options = ClusterOptions {
            retention: Duration::from_secs(10),
            ..ClusterOptions::in_memory(topology, 3, Duration::from_millis(4))
        };
        let cluster = Cluster::start(world, options).await.expect("the cluster starts");
        let env = cluster.env(1).expect("it runs");
        let mut client = session(&cluster, 1);
        ok(&mut client, "CREATE TABLE t (k int PRIMARY KEY, v int)").await;
        ok(&mut client, "INSERT INTO t VALUES (1, 0)").await;
        for _ in 0..12 {
            env.sleep(Duration::from_secs(2)).await;
            ok(&mut client, "UPDATE t SET v = v + 1").await;
        }
        for sql in [
            "SELECT * FROM t AS OF SYSTEM TIME '-20s'",
            "BEGIN READ ONLY AS OF SYSTEM TIME '-20s'; SELECT * FROM t",
        ] {
            assert_eq!(code(&mut client, sql).await, "72000", "{sql}");
            ok(&mut client, "ROLLBACK").await;
        }
        ok(&mut client, "SET meridian.read_staleness = 'exact 20s'").await;
        assert_eq!(code(&mut client, "SELECT * FROM t").await, "72000");
        ok(&mut client, "SET meridian.read_staleness = 'exact 5s'").await;
        assert!(number(&mut client, "SELECT v FROM t").await < 12);
    });
}

#[test]
fn a_transaction_that_only_reads_sees_one_schema() {
    run(4, |cluster, env| async move {
        accounts(&cluster).await;
        let (mut reader, mut other) = (session(&cluster, 1), session(&cluster, 1));
        ok(&mut reader, "BEGIN READ ONLY").await;
        assert_eq!(number(&mut reader, "SELECT count(*) FROM accounts").await, ACCOUNTS);
        ok(&mut other, "DROP TABLE accounts; CREATE TABLE accounts (id text PRIMARY KEY)").await;
        env.sleep(Duration::from_secs(5)).await;
        assert_eq!(number(&mut reader, "SELECT count(*) FROM accounts").await, ACCOUNTS);
        ok(&mut reader, "ROLLBACK").await;
        assert_eq!(number(&mut reader, "SELECT count(*) FROM accounts").await, 0);
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn who_only_reads_goes_on_elsewhere_when_the_leader_dies() {
    const ROWS: u64 = 9_000;
    let costs = CostModel { row_read: Duration::from_micros(100), ..CostModel::default() };
    World::run_virtual(4, costs, |world| async move {
        let cluster = start(world, "us-eu-3", Duration::from_millis(4)).await;
        let env = cluster.env(1).expect("it runs");
        let mut client = session(&cluster, 1);
        for sql in [
            "CREATE TABLE t (k int PRIMARY KEY, v int)".to_owned(),
            format!("INSERT INTO t SELECT k, 1 FROM generate_series(1, {ROWS}) AS s (k)"),
            "SELECT meridian.split('t', 6000)".to_owned(),
        ] {
            ok(&mut client, &sql).await;
        }
        let all: Vec<u64> = (1..=ROWS).collect();
        let last: Vec<u64> = (3_001..=ROWS).rev().collect();
        for (sql, expected) in [
            ("SELECT k FROM t ORDER BY k", all),
            ("SELECT k FROM t WHERE v = 1 ORDER BY k DESC LIMIT 6000", last),
            ("SELECT sum(v) FROM t", vec![ROWS]),
        ] {
            for after in [40, 150, 300, 450] {
                let tablets = "SELECT tablet FROM meridian.tablets WHERE table_name = 'public.t'";
                for tablet in ok(&mut client, tablets).await.rows {
                    let tablet = tablet[0].as_deref().expect("a number");
                    let transfer = format!("SELECT meridian.transfer_leader({tablet}, 2)");
                    ok(&mut client, &transfer).await;
                }
                let dies = async {
                    env.sleep(Duration::from_millis(after)).await;
                    cluster.crash_node(2, after).await.expect("it exists");
                };
                let (found, ()) = futures::join!(ok(&mut client, sql), dies);
                let found = found.rows.iter().map(|row| row[0].as_deref().expect("a value"));
                let found: Vec<u64> = found.map(|value| value.parse().expect("a number")).collect();
                assert!(found == expected, "{sql} after {after} ms: {} rows", found.len());
                cluster.start_node(2).await.expect("it starts");
            }
        }
    });
}

#[test]
fn the_past_has_the_tables_of_then() {
    run(4, |cluster, env| async move {
        accounts(&cluster).await;
        let (mut here, mut there) = (session(&cluster, 1), session(&cluster, 2));
        let then = cluster.clock(1).expect("it is there").reading().interval.earliest;
        env.sleep(Duration::from_secs(1)).await;
        for sql in [
            "ALTER TABLE accounts DROP COLUMN balance",
            "ALTER TABLE accounts ADD COLUMN balance text DEFAULT 'none'",
            "DROP TABLE accounts",
            "CREATE TABLE accounts (other int PRIMARY KEY)",
        ] {
            ok(&mut here, sql).await;
            for client in [&mut here, &mut there] {
                let total = "SELECT sum(balance) FROM accounts";
                let past = format!("{total} AS OF SYSTEM TIME '{then}'");
                assert_eq!(number(client, &past).await, TOTAL, "{sql}");
                ok(client, &format!("BEGIN READ ONLY AS OF SYSTEM TIME '{then}'")).await;
                assert_eq!(number(client, total).await, TOTAL, "{sql}");
                ok(client, "COMMIT").await;
                assert_eq!(ok(client, &format!("EXPLAIN {past}")).await.tag, "EXPLAIN");
            }
        }
        for client in [&mut here, &mut there] {
            assert_eq!(number(client, "SELECT count(other) FROM accounts").await, 0);
        }
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn what_is_read_for_long_stays_until_then() {
    World::run_virtual(4, CostModel::default(), |world| async move {
        let topology = Topology::load("us-eu-3").expect("a shipped topology");
        let options = ClusterOptions::in_memory(topology, 3, Duration::from_millis(4));
        let options = ClusterOptions { retention: Duration::from_secs(10), ..options };
        let cluster = Cluster::start(world, options).await.expect("it starts");
        let pass = async || cluster.env(1).expect("it runs").sleep(Duration::from_secs(40)).await;
        let (mut reader, mut other) = (session(&cluster, 2), session(&cluster, 1));
        let all = "SELECT sum(balance) FROM accounts";
        let tablets = "SELECT count(*) FROM meridian.tablets";
        let before = number(&mut other, tablets).await;
        accounts(&cluster).await;
        ok(&mut reader, "BEGIN READ ONLY").await;
        assert_eq!(number(&mut reader, all).await, TOTAL);
        ok(&mut other, "UPDATE accounts SET balance = 0").await;
        pass().await;
        assert_eq!(number(&mut reader, all).await, TOTAL);
        ok(&mut other, "DROP TABLE accounts").await;
        pass().await;
        assert_eq!(number(&mut reader, all).await, TOTAL);
        ok(&mut reader, "COMMIT").await;
        assert_eq!(code(&mut reader, all).await, "42P01");
        pass().await;
        assert_eq!(number(&mut other, tablets).await, before, "the table's are gone");
        // Somebody forgets a session.
        accounts(&cluster).await;
        ok(&mut reader, "BEGIN READ ONLY").await;
        assert_eq!(number(&mut reader, all).await, TOTAL);
        ok(&mut other, "UPDATE accounts SET balance = 0").await;
        for _ in 0..7 {
            pass().await;
        }
        assert_eq!(code(&mut reader, all).await, "72000");
    });
}

#[test]
fn who_only_reads_finds_all_tables_of_its_time() {
    run(7, |cluster, _| async move {
        let (mut first, mut second) = (session(&cluster, 1), session(&cluster, 2));
        ok(&mut first, "CREATE TABLE known (k int PRIMARY KEY)").await;
        ok(&mut second, "SELECT * FROM known").await;
        // The second node has not heard of it when the transaction begins.
        ok(&mut first, "CREATE TABLE unheard (k int PRIMARY KEY)").await;
        ok(&mut second, "BEGIN READ ONLY").await;
        ok(&mut second, "SELECT * FROM known").await;
        ok(&mut second, "SELECT * FROM unheard").await;
        // But of no later one.
        ok(&mut first, "CREATE TABLE late (k int PRIMARY KEY)").await;
        assert_eq!(code(&mut second, "SELECT * FROM late").await, "42P01");
    });
}

#[test]
fn a_time_that_another_clock_has_reached_is_no_future() {
    run(8, |cluster, _| async move {
        for (node, percent) in [(1, 90), (2, -90)] {
            let offset_nanos = 4_000_000 * percent / 100;
            let settings =
                ClockSettings { offset_nanos, ..ClockSettings::constant(Duration::from_millis(4)) };
            cluster.clock(node).expect("it is there").set(settings).expect("inside its bound");
        }
        let (mut first, mut second) = (session(&cluster, 1), session(&cluster, 2));
        ok(&mut first, "CREATE TABLE t (k int PRIMARY KEY)").await;
        ok(&mut first, "SET meridian.commit_protocol = two_phase").await;
        ok(&mut second, "SELECT * FROM t").await;
        ok(&mut first, "INSERT INTO t VALUES (1)").await;
        let now = cluster.clock(1).expect("it is there").reading().interval.latest;
        // Nobody has waited until it is over everywhere.
        let rows =
            ok(&mut second, &format!("SELECT * FROM t AS OF SYSTEM TIME '{now}'")).await.rows;
        assert_eq!(rows.len(), 1);
        let later = now.plus(Duration::from_mins(1));
        let refused = format!("SELECT * FROM t AS OF SYSTEM TIME '{later}'");
        assert_eq!(code(&mut second, &refused).await, "22023");
    });
}
