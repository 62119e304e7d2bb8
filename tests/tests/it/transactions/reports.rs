//! Where a commit's time went.

use std::time::Duration;

use meridian_server_harness::clients::SessionClient;
use meridian_tests::virtual_cluster::{session, start};
use meridian_truetime::{CostModel, EnvironmentExt, World};

use super::{accounts, number, ok, run};

#[test]
fn a_commit_waits_or_does_not_and_says_where_its_time_went() {
    World::run_virtual(7, CostModel::default(), |world| async move {
        let cluster = start(world, "us-eu-3", Duration::from_millis(45)).await;
        let env = cluster.env(1).expect("it runs");
        accounts(&cluster).await;
        let mut client = session(&cluster, 1);
        // One is led in us-east, 64 ms from eu-west, the other in us-west, 66 ms from there: a prepare
        // goes there and back and is logged (132 ms), then the outcome is (64).
        let both = "BEGIN; UPDATE accounts SET balance = 1 WHERE id IN (0, 4); COMMIT";
        for (protocol, one, two) in
            [("commit_wait", 90..92, 196..199), ("two_phase", 64..66, 196..199)]
        {
            ok(&mut client, &format!("SET meridian.commit_protocol = {protocol}")).await;
            for (insert, expected) in [(true, one), (false, two)] {
                env.sleep(Duration::from_secs(2)).await;
                let sql = if insert {
                    format!("INSERT INTO accounts VALUES (-{}, 0)", protocol.len())
                } else {
                    both.to_owned()
                };
                let (begun, rest) = sql.rsplit_once("; COMMIT").unwrap_or(("SELECT 1", &sql));
                ok(&mut client, begun).await;
                let last = if insert { rest } else { "COMMIT" };
                let before = env.moment();
                ok(&mut client, last).await;
                let took = env.moment().since(before).as_millis();
                assert!(expected.contains(&took), "{protocol}: {last}: {took} ms");
                let report = ok(&mut client, "SHOW meridian.last_commit").await.rows;
                let report = report[0][0].clone().expect("a report");
                let participants = if insert { 1 } else { 2 };
                assert!(report.contains(&format!("\"participants\": {participants},")), "{report}");
                assert!(report.contains(&format!("\"protocol\": \"{protocol}\"")), "{report}");
                let waits = report.contains("\"commit_wait_ms\": 0.000");
                assert_eq!(waits, protocol == "two_phase" || !insert, "{report}");
            }
        }
    });
}

#[test]
fn a_report_gives_each_phase_its_own_time() {
    run(11, |cluster, env| async move {
        accounts(&cluster).await;
        let (mut far, mut near) = (session(&cluster, 1), session(&cluster, 3));
        let report = async |client: &mut SessionClient| -> serde_json::Value {
            let rows = ok(client, "SHOW meridian.last_commit").await.rows;
            serde_json::from_str(rows[0][0].as_deref().expect("a report")).expect("JSON")
        };
        let is_about = |report: &serde_json::Value, field: &str, expected: f64| {
            let found = report[field].as_f64().expect("a number");
            assert!((expected..expected + 5.0).contains(&found), "{field}: {report}");
        };
        ok(&mut near, "SELECT meridian.set_clock(3, epsilon => '40ms')").await;
        env.sleep(Duration::from_secs(2)).await;
        // Led in eu-west, 64 ms from us-east.
        let update = "BEGIN; UPDATE accounts SET balance = balance + 1 WHERE id = 7";
        ok(&mut near, update).await;
        // So that it is older by both clocks.
        env.sleep(Duration::from_secs(1)).await;
        let commits = async {
            env.sleep(Duration::from_secs(2)).await;
            ok(&mut near, "COMMIT").await;
        };
        futures::join!(ok(&mut far, update), commits);
        ok(&mut far, "COMMIT").await;
        let one = report(&mut far).await;
        for (field, expected) in [
            ("epsilon_ms", 40.0),
            ("gateway_ms", 32.0),
            ("replicate_ms", 64.0),
            ("commit_wait_ms", 16.0),
            ("notify_ms", 32.0),
        ] {
            is_about(&one, field, expected);
        }
        let waited = |report: &serde_json::Value, field: &str| {
            assert!(report[field].as_f64().is_some_and(|ms| ms > 1_500.0), "{field}: {report}");
        };
        waited(&one, "lock_wait_ms");
        // Another participant waits, and the coordinator for its vote.
        ok(&mut near, "BEGIN; SELECT 1 FROM accounts WHERE id = 11 FOR UPDATE").await;
        env.sleep(Duration::from_secs(1)).await;
        let commits = async {
            env.sleep(Duration::from_secs(2)).await;
            ok(&mut near, "COMMIT").await;
        };
        futures::join!(ok(&mut far, "INSERT INTO accounts VALUES (-1, 0), (11, 0)"), commits);
        let several = report(&mut far).await;
        waited(&several, "lock_wait_ms");
        waited(&several, "prepare_ms");
        // Nobody has chosen a timestamp, and all had to be asked.
        ok(&mut far, "BEGIN; SELECT * FROM accounts WHERE id = 7 FOR UPDATE").await;
        ok(&mut far, "COMMIT").await;
        let read = report(&mut far).await;
        assert!(read["timestamp"].is_null() && read["epsilon_ms"].is_null(), "{read}");
        is_about(&read, "prepare_ms", 64.0);
        is_about(&read, "gateway_ms", 0.0);
        // It asks the old leader first.
        let find = "SELECT tablet FROM meridian.tablets WHERE range_start = 'accounts (6)'";
        let tablet = number(&mut near, find).await;
        ok(&mut near, &format!("SELECT meridian.transfer_leader({tablet}, 2)")).await;
        ok(&mut far, "INSERT INTO accounts VALUES (10, 0)").await;
        let redirected = report(&mut far).await;
        is_about(&redirected, "gateway_ms", 64.0 + 33.0);
        is_about(&redirected, "notify_ms", 33.0);
    });
}
