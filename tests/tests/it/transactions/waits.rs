//! What statements wait for, and `pg_stat_statements`. From us-east, a majority and eu-west are 64 ms away.

use std::time::Duration;

use futures::future::join;
use meridian_lab::benchmarks::Terminal;
use meridian_server_harness::clients::SessionClient;
use meridian_tests::virtual_cluster::{session, start_with};
use meridian_truetime::{CostModel, EnvironmentExt, World};
use meridian_txn::CommitProtocol;

use super::{accounts, code, number, ok, run};

/// The milliseconds of network, locks, replication and commit wait, and the round trips.
async fn waits(client: &mut SessionClient, sql: &str) -> String {
    ok(client, sql).await;
    let it = client.last_waits().unwrap();
    [
        it.network_ms,
        it.lock_wait_ms,
        it.replication_ms,
        it.commit_wait_ms,
        it.cross_region_round_trips,
    ]
    .map(|it| format!("{it:.0}"))
    .join(" ")
}

#[test]
fn each_path_of_a_statement_names_its_waits() {
    run(1, |cluster, env| async move {
        accounts(&cluster).await;
        let mut clients = [1, 3].map(|node| session(&cluster, node));
        ok(&mut clients[1], "UPDATE accounts SET balance = 1").await;
        for (client, sql, expected) in [
            (0, "SELECT * FROM accounts WHERE id = 1", "0 0 0 0 0"),
            (1, "SELECT * FROM accounts WHERE id = 1", "64 0 0 0 1"),
            (1, "SELECT sum(balance) FROM accounts WHERE id < 3", "64 0 0 0 1"),
            (0, "UPDATE accounts SET balance = 2 WHERE id = 1", "0 0 64 0 1"),
            (1, "UPDATE accounts SET balance = 3 WHERE id = 1", "64 0 64 0 2"),
            (0, "BEGIN; UPDATE accounts SET balance = 4 WHERE id IN (1, 4, 7)", "66 0 0 0 1"),
            (0, "COMMIT", "66 0 130 0 3"),
            (0, "SELECT meridian.set_clock(1, epsilon => '50ms')", "0 0 0 0 0"),
            (1, "INSERT INTO accounts VALUES (-1, 0)", "64 0 64 36 2"),
        ] {
            env.sleep(Duration::from_secs(1)).await;
            assert_eq!(waits(&mut clients[client], sql).await, expected, "{sql}");
        }
        let ([holder, waiter], update) =
            (&mut clients, "BEGIN; UPDATE accounts SET balance = 5 WHERE id = 1");
        ok(holder, update).await;
        env.sleep(Duration::from_secs(1)).await;
        let release = async {
            env.sleep(Duration::from_millis(532)).await;
            ok(holder, "ROLLBACK").await
        };
        assert_eq!(join(waits(waiter, update), release).await.0, "64 500 0 0 1");
    });
}

#[test]
fn the_first_statement_of_a_session_counts_its_catalog_reads() {
    run(1, |cluster, env| async move {
        accounts(&cluster).await;
        let (mut client, began) = (session(&cluster, 2), env.moment());
        ok(&mut client, "UPDATE accounts SET balance = 2 WHERE id = 1").await;
        let (took, waits) = (env.moment().since(began), client.last_waits().unwrap());
        let other = took.as_secs_f64() * 1e3 - waits.network_ms - waits.replication_ms;
        assert!(other.abs() < 1.0 && waits.cross_region_round_trips > 2.0, "{took:?} {waits:?}");
    });
}

#[test]
fn the_waits_explain_the_latency_under_calvin() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start_with(world, "us-eu-3", Duration::ZERO, CommitProtocol::Calvin).await;
        let mut client = session(&cluster, 3);
        for sql in [
            "CREATE TABLE t (k int PRIMARY KEY)",
            "SELECT pg_stat_statements_reset()",
            "INSERT INTO t VALUES (1)",
            "SELECT * FROM t",
        ] {
            ok(&mut client, sql).await;
        }
        let explained = "SELECT count(*) FROM pg_stat_statements WHERE query LIKE '% t%' AND cross_region_round_trips > 0 \
            AND abs(total_exec_time - network_time - lock_wait_time - replication_time - epoch_wait_time) < 1";
        assert_eq!(number(&mut client, explained).await, 2);
    });
}

#[test]
fn statistics_group_statements_and_keep_them_from_other_roles() {
    run(2, |cluster, _| async move {
        accounts(&cluster).await;
        let mut client = session(&cluster, 3);
        ok(&mut client, "CREATE EXTENSION IF NOT EXISTS pg_stat_statements; CREATE ROLE guest")
            .await;
        ok(&mut client, "update accounts set balance = -1 where id < 1").await;
        ok(&mut client, "UPDATE accounts SET balance = 2 WHERE id < 3").await;
        code(&mut client, "UPDATE accounts SET balance = 'x' WHERE id < 3").await;
        code(&mut client, "SELECT 1 / (id - 8) FROM accounts").await;
        client.run("SELECT id FROM accounts WHERE id > $1", &["6".to_owned()]).await.unwrap();
        client.copy("COPY accounts FROM STDIN", "-1\t1\n".to_owned()).await.unwrap();
        let listing = "SELECT concat_ws(' ', calls, rows, round(replication_time), query) FROM pg_stat_statements WHERE query LIKE '%accounts%' ORDER BY 1";
        let rows: Vec<_> =
            ok(&mut client, listing).await.rows.into_iter().flatten().flatten().collect();
        assert_eq!(
            rows,
            [
                "1 1 64 COPY accounts FROM STDIN",
                "1 2 0 SELECT id FROM accounts WHERE id > $1",
                "2 4 128 update accounts set balance = $1 where id < $2"
            ]
        );
        let forwarded = "SELECT count(*) FROM pg_stat_statements WHERE query ILIKE 'update%'";
        assert_eq!(number(&mut session(&cluster, 1), forwarded).await, 0);

        ok(&mut client, "SET ROLE guest").await;
        assert_eq!(ok(&mut client, listing).await.rows.len(), 0);
        assert_eq!(code(&mut client, "SELECT pg_stat_statements_reset()").await, "42501");
        ok(&mut client, "RESET ROLE; SELECT pg_stat_statements_reset()").await;
        assert_eq!(ok(&mut client, listing).await.rows.len(), 0);
    });
}
