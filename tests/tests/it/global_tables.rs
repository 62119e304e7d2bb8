//! Global tables: local reads without locks, and the writes that pay for them. In virtual time, where
//! work costs nothing.

use std::sync::Arc;
use std::time::Duration;

use meridian_lab::Client;
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::cluster::Cluster;
use meridian_tests::virtual_cluster::{session, start_with};
use meridian_truetime::{CostModel, Env, EnvironmentExt, World};
use meridian_txn::CommitProtocol;

/// Longer than the pause of the read leases after a write.
const QUIET: Duration = Duration::from_secs(6);

fn run<F>(topology: &str, protocol: CommitProtocol, test: impl FnOnce(Arc<Cluster>, Env) -> F)
where
    F: Future<Output = ()>,
{
    World::run_virtual(7, CostModel::default(), |world| async move {
        let cluster = start_with(world, topology, Duration::from_millis(4), protocol).await;
        let (env, mut client) = (cluster.env(1).unwrap(), session(&cluster, 1));
        for sql in [
            "CREATE TABLE price (id int PRIMARY KEY, cents int, name text) WITH (locality = 'global')",
            "CREATE INDEX ON price (name)",
            "INSERT INTO price VALUES (1, 100, 'a'), (2, 200, 'b')",
        ] {
            client.execute(sql).await.unwrap();
        }
        env.sleep(QUIET).await;
        test(Arc::clone(&cluster), env).await;
        cluster.shutdown().await;
    });
}

/// The first value of the last statement that has rows, or the SQLSTATE of the first error.
async fn answer(client: &mut SessionClient, statements: &str) -> String {
    let mut last = String::new();
    for sql in statements.split("; ") {
        match client.execute(sql).await {
            Ok(reply) => last = reply.rows.concat().into_iter().flatten().next().unwrap_or(last),
            Err(error) => return error.sqlstate,
        }
    }
    last
}

async fn took(env: &Env, client: &mut SessionClient, statements: &str) -> (String, u128) {
    let began = env.moment();
    (answer(client, statements).await, env.moment().since(began).as_millis())
}

#[test]
fn every_region_reads_locally() {
    run("world-10", CommitProtocol::CommitWait, |cluster, env| async move {
        for node in cluster.numbers() {
            let mut client = session(&cluster, node);
            for (sql, expected) in [
                ("SELECT cents FROM price WHERE id = 2", "200"),
                ("SELECT cents FROM price WHERE name = 'a'", "100"),
                ("BEGIN; SELECT sum(cents) FROM price; COMMIT", "300"),
                ("BEGIN READ ONLY; SELECT count(*) FROM price; COMMIT", "2"),
            ] {
                // The first time, the node may have to fetch the catalog.
                answer(&mut client, sql).await;
                assert_eq!(
                    took(&env, &mut client, sql).await,
                    (expected.into(), 0),
                    "{node}: {sql}"
                );
            }
        }
    });
}

#[test]
fn a_transaction_that_reads_one_commits_in_its_own_tablet() {
    for protocol in [CommitProtocol::CommitWait, CommitProtocol::TwoPhase] {
        run("us-eu-3", protocol, |cluster, env| async move {
            let mut client = session(&cluster, 3);
            answer(
                &mut client,
                "CREATE TABLE sale (id int PRIMARY KEY, item int REFERENCES price, cents int)",
            )
            .await;
            env.sleep(QUIET).await;
            let sale = |id| {
                format!(
                    "INSERT INTO sale SELECT {id}, id, cents FROM price WHERE id = 1 RETURNING cents"
                )
            };
            answer(&mut client, &sale(1)).await;
            assert_eq!(took(&env, &mut client, &sale(2)).await, ("100".into(), 64));
            let report = answer(&mut client, "SHOW meridian.last_commit").await;
            assert!(report.contains("\"path\": \"one_tablet\""), "{report}");
            assert_eq!(answer(&mut client, "INSERT INTO sale VALUES (3, 9, 0)").await, "23503");
        });
    }
}

#[test]
fn a_write_is_seen_everywhere_once_it_is_acknowledged() {
    for protocol in [CommitProtocol::CommitWait, CommitProtocol::Calvin] {
        run("us-eu-3", protocol, |cluster, _| async move {
            answer(
                &mut session(&cluster, 2),
                "UPDATE price SET cents = 150, name = 'c' WHERE id = 1",
            )
            .await;
            for node in cluster.numbers() {
                let read = "SELECT cents FROM price WHERE name = 'c'";
                assert_eq!(answer(&mut session(&cluster, node), read).await, "150");
            }
        });
    }
}

#[test]
fn a_transaction_that_outlasts_its_lease_fails_only_if_its_rows_changed() {
    for (written, expected) in [(1, "40001"), (2, "")] {
        run("us-eu-3", CommitProtocol::CommitWait, |cluster, _| async move {
            let (mut reader, mut writer) = (session(&cluster, 3), session(&cluster, 1));
            answer(&mut reader, "CREATE TABLE t (n int PRIMARY KEY)").await;
            let copy = "BEGIN; INSERT INTO t SELECT cents FROM price WHERE id = 1 RETURNING n";
            assert_eq!(answer(&mut reader, copy).await, "100");
            // The reader holds no lock, so the writer does not wait for its end.
            let update = format!("UPDATE price SET cents = 0 WHERE id = {written} RETURNING cents");
            assert_eq!(answer(&mut writer, &update).await, "0");
            assert_eq!(answer(&mut reader, "COMMIT").await, expected);
        });
    }
}

#[test]
fn a_transaction_may_read_and_write_one_and_lock_its_rows() {
    run("us-eu-3", CommitProtocol::CommitWait, |cluster, env| async move {
        let (mut client, mut other) = (session(&cluster, 3), session(&cluster, 2));
        let both = "BEGIN; SELECT sum(cents) FROM price; INSERT INTO price VALUES (3, 5, 'c'); \
                    SELECT sum(cents) FROM price; COMMIT";
        assert_eq!(answer(&mut client, both).await, "305");
        env.sleep(QUIET).await;
        answer(&mut client, "BEGIN").await;
        for (clause, locks) in [("", "0"), (" FOR SHARE", "1")] {
            answer(&mut client, &format!("SELECT * FROM price WHERE id = 1{clause}")).await;
            assert_eq!(answer(&mut other, "SELECT count(*) FROM meridian.locks").await, locks);
        }
    });
}

#[test]
fn the_locality_can_be_changed() {
    run("us-eu-3", CommitProtocol::CommitWait, |cluster, env| async move {
        let mut client = session(&cluster, 3);
        let global =
            "SELECT count(*) FROM meridian.tablets WHERE placement ->> 'locality' = 'global'";
        for (change, tablets, millis) in
            [("RESET (locality)", "0", 64), ("SET (locality = 'global')", "2", 0)]
        {
            assert_eq!(answer(&mut client, &format!("ALTER TABLE price {change}")).await, "");
            env.sleep(QUIET).await;
            assert_eq!(answer(&mut client, global).await, tablets);
            let read = took(&env, &mut client, "SELECT cents FROM price WHERE id = 1").await;
            assert_eq!(read, ("100".into(), millis), "{change}");
        }
        for options in ["locality = 'near'", "locality = 'global', read_only = '{us-west}'"] {
            let create = format!("CREATE TABLE u (n int) WITH ({options})");
            assert_eq!(answer(&mut client, &create).await, "22023");
        }
    });
}

#[test]
fn a_transaction_never_sees_two_states() {
    for (written, expected) in [(1, "40001"), (2, "100")] {
        run("us-eu-3", CommitProtocol::CommitWait, |cluster, env| async move {
            let (mut reader, mut writer) = (session(&cluster, 3), session(&cluster, 1));
            assert_eq!(
                answer(&mut reader, "BEGIN; SELECT cents FROM price WHERE id = 1").await,
                "100"
            );
            answer(&mut writer, &format!("UPDATE price SET cents = 0 WHERE id = {written}")).await;
            env.sleep(QUIET).await;
            let rest = "SELECT sum(cents) FROM price; COMMIT";
            assert_eq!(answer(&mut reader, rest).await, expected);
        });
    }
}
