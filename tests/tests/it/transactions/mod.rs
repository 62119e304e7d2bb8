//! Transactions through SQL, over tablets in several regions: in virtual time, and over the wire.

mod direct_load;
mod duplicates;
mod interleavings;
mod locks;
mod reading;
mod reports;
mod sequences;
mod slow_clocks;
mod spilling;
mod stale_catalog;
mod statistics;
mod waits;
mod wire;

use std::sync::Arc;
use std::time::Duration;

use meridian_lab::{Client, Reply};
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::cluster::Cluster;
use meridian_storage::DiskFaults;
use meridian_tests::virtual_cluster::{session, start};
use meridian_truetime::{CostModel, Env, EnvironmentExt, World};

const ACCOUNTS: u64 = 9;
const TOTAL: u64 = ACCOUNTS * 100;

fn run<F: Future<Output = ()>>(seed: u64, test: impl FnOnce(Arc<Cluster>, Env) -> F) {
    World::run_virtual(seed, CostModel::default(), |world| async move {
        let cluster = start(world, "us-eu-3", Duration::from_millis(4)).await;
        let env = cluster.env(1).expect("it runs");
        test(cluster, env).await;
    });
}

/// Accounts in three tablets, one led in each region.
async fn accounts(cluster: &Cluster) {
    let mut client = session(cluster, 1);
    for sql in [
        "CREATE TABLE accounts (id int PRIMARY KEY, balance int NOT NULL)",
        "SELECT meridian.split('accounts', 3)",
        "SELECT meridian.split('accounts', 6)",
    ] {
        client.execute(sql).await.expect(sql);
    }
    for (at, node) in [(3, 2), (6, 3)] {
        let from = format!("range_start = 'accounts ({at})'");
        let find = format!("SELECT tablet FROM meridian.tablets WHERE {from}");
        let tablet = number(&mut client, &find).await;
        let transfer = format!("SELECT meridian.transfer_leader({tablet}, {node})");
        ok(&mut client, &transfer).await;
    }
    let rows: Vec<String> = (0..ACCOUNTS).map(|id| format!("({id}, 100)")).collect();
    let insert = format!("INSERT INTO accounts VALUES {}", rows.join(", "));
    assert_eq!(client.execute(&insert).await.expect("inserted").tag, "INSERT 0 9");
}

async fn ok(client: &mut SessionClient, sql: &str) -> Reply {
    client.execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"))
}

async fn code(client: &mut SessionClient, sql: &str) -> String {
    match client.execute(sql).await {
        Ok(reply) => panic!("{sql}: {reply:?}"),
        Err(error) => error.sqlstate,
    }
}

async fn number(client: &mut SessionClient, sql: &str) -> u64 {
    let rows = ok(client, sql).await.rows;
    rows[0][0].as_deref().expect("a value").parse().expect("a number")
}

/// Moves money until it has worked; how often it has not.
async fn transfer(client: &mut SessionClient, from: u64, to: u64, amount: u64) -> u32 {
    for failures in 0.. {
        let attempt = async {
            client.execute("BEGIN").await?;
            let read = format!("SELECT balance FROM accounts WHERE id = {from} FOR UPDATE");
            let rows = client.execute(&read).await?.rows;
            let balance: u64 = rows[0][0].as_deref().expect("a value").parse().expect("a number");
            let amount = amount.min(balance);
            for (id, sign) in [(from, '-'), (to, '+')] {
                let change = format!("balance = balance {sign} {amount}");
                let sql = format!("UPDATE accounts SET {change} WHERE id = {id}");
                client.execute(&sql).await?;
            }
            client.execute("COMMIT").await
        };
        match attempt.await {
            Ok(reply) => {
                assert_eq!(reply.tag, "COMMIT");
                return failures;
            }
            Err(error) => {
                assert_eq!(error.sqlstate, "40001", "{error:?}");
                ok(client, "ROLLBACK").await;
            }
        }
    }
    unreachable!("it goes on until it works")
}

#[test]
fn money_moves_between_regions_and_none_is_made() {
    run(1, |cluster, env| async move {
        accounts(&cluster).await;
        let clients = (0..6_u64).map(|client| {
            let mut session = session(&cluster, 1 + client % 3);
            let env = Arc::clone(&env);
            async move {
                let mut failures = 0;
                for _ in 0..8 {
                    let from = env.random() % ACCOUNTS;
                    let to = (from + 1 + env.random() % (ACCOUNTS - 1)) % ACCOUNTS;
                    failures += transfer(&mut session, from, to, env.random() % 40).await;
                }
                failures
            }
        });
        let reader = async {
            let mut session = session(&cluster, 3);
            for _ in 0..40 {
                let sum = number(&mut session, "SELECT sum(balance) FROM accounts").await;
                assert_eq!(sum, TOTAL);
                env.sleep(Duration::from_millis(150)).await;
            }
        };
        let (failures, ()) = futures::join!(futures::future::join_all(clients), reader);
        assert!(failures.iter().sum::<u32>() > 0, "some must have met");
        let mut last = session(&cluster, 2);
        assert_eq!(number(&mut last, "SELECT sum(balance) FROM accounts").await, TOTAL);
    });
}

#[test]
fn a_block_sees_what_it_has_written_wherever_the_rows_are() {
    run(4, |cluster, _| async move {
        accounts(&cluster).await;
        let mut client = session(&cluster, 2);
        ok(&mut client, "BEGIN").await;
        ok(&mut client, "DELETE FROM accounts WHERE id IN (0, 4, 8)").await;
        ok(&mut client, "INSERT INTO accounts VALUES (-1, 1), (4, 5), (20, 7)").await;
        assert_eq!(number(&mut client, "SELECT sum(balance) FROM accounts").await, 613);
        let rows = ok(&mut client, "SELECT id FROM accounts ORDER BY id DESC LIMIT 3").await.rows;
        let ids: Vec<_> = rows.iter().map(|row| row[0].as_deref().expect("an id")).collect();
        assert_eq!(ids, ["20", "7", "6"]);
        assert_eq!(code(&mut client, "INSERT INTO accounts VALUES (7, 0)").await, "23505");
        ok(&mut client, "ROLLBACK").await;
        assert_eq!(number(&mut client, "SELECT sum(balance) FROM accounts").await, TOTAL);
    });
}

#[test]
fn who_is_canceled_while_the_commit_waits_for_locks_has_changed_nothing() {
    run(3, |cluster, env| async move {
        accounts(&cluster).await;
        for sql in [
            "UPDATE accounts SET balance = 0 WHERE id = 1",
            "TRUNCATE accounts",
            "INSERT INTO accounts VALUES (10, 1)",
        ] {
            let (mut reader, mut writer) = (session(&cluster, 1), session(&cluster, 2));
            ok(&mut reader, "BEGIN").await;
            assert_eq!(number(&mut reader, "SELECT sum(balance) FROM accounts").await, TOTAL);
            ok(&mut writer, "SET statement_timeout = '1s'").await;
            assert_eq!(code(&mut writer, sql).await, "57014", "{sql}");
            ok(&mut reader, "COMMIT").await;
            env.sleep(Duration::from_secs(3)).await;
            assert_eq!(number(&mut writer, "SELECT sum(balance) FROM accounts").await, TOTAL);
            assert_eq!(number(&mut writer, "SELECT count(*) FROM accounts").await, ACCOUNTS);
        }
    });
}

#[test]
fn a_node_whose_disk_has_failed_is_left_alone_and_can_start_again() {
    run(9, |cluster, _| async move {
        let mut second = session(&cluster, 2);
        ok(&mut second, "CREATE TABLE t (k int PRIMARY KEY)").await;
        let disk = cluster.disk(1).expect("in memory");
        let broken = DiskFaults { fail_writes: true, fail_reads: true, ..DiskFaults::default() };
        disk.set_faults(broken);
        for k in 0..3 {
            // Others lead what it has led.
            ok(&mut second, &format!("INSERT INTO t VALUES ({k})")).await;
        }
        cluster.crash_node(1, 9).await.expect("it exists");
        cluster.start_node(1).await.expect_err("its disk can't be read");
        disk.set_faults(DiskFaults::default());
        assert!(cluster.start_node(1).await.expect("the disk is free"));
        assert_eq!(ok(&mut session(&cluster, 1), "SELECT * FROM t").await.rows.len(), 3);
    });
}

#[test]
fn what_a_block_has_set_goes_with_it_when_its_commit_is_canceled() {
    run(5, |cluster, _| async move {
        accounts(&cluster).await;
        let (mut reader, mut writer) = (session(&cluster, 1), session(&cluster, 2));
        ok(&mut reader, "BEGIN").await;
        assert_eq!(number(&mut reader, "SELECT balance FROM accounts WHERE id = 1").await, 100);
        for sql in [
            "SET statement_timeout = '1s'",
            "BEGIN",
            "SET extra_float_digits = 3",
            "SET LOCAL lock_timeout = '10s'",
            "INSERT INTO accounts VALUES (10, 1)",
        ] {
            ok(&mut writer, sql).await;
        }
        ok(&mut reader, "SELECT * FROM accounts").await;
        assert_eq!(code(&mut writer, "COMMIT").await, "57014");
        for (name, value) in [("extra_float_digits", 1), ("lock_timeout", 0)] {
            assert_eq!(number(&mut writer, &format!("SHOW {name}")).await, value, "{name}");
        }
    });
}
