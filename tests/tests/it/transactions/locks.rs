//! Who waits for whom, and who is refused.

use std::time::Duration;

use meridian_lab::Client;
use meridian_server_harness::clients::SessionClient;
use meridian_tests::virtual_cluster::{session, start_with};
use meridian_truetime::{CostModel, EnvironmentExt, World};
use meridian_txn::CommitProtocol;

use super::{ACCOUNTS, TOTAL, accounts, code, number, ok, run};

#[test]
fn locks_are_waited_for_and_refused_as_one_asks() {
    run(2, |cluster, env| async move {
        accounts(&cluster).await;
        let (mut one, mut two) = (session(&cluster, 1), session(&cluster, 3));
        ok(&mut one, "BEGIN").await;
        ok(&mut one, "SELECT * FROM accounts WHERE id = 7 FOR UPDATE").await;
        // Reads without a transaction wait for nobody.
        assert_eq!(number(&mut two, "SELECT balance FROM accounts WHERE id = 7").await, 100);
        let nowait = "SELECT * FROM accounts WHERE id = 7 FOR UPDATE NOWAIT";
        assert_eq!(code(&mut two, nowait).await, "55P03");
        assert_eq!(code(&mut two, &nowait.replace("UPDATE", "SHARE")).await, "55P03");
        ok(&mut two, "SET lock_timeout = '700ms'").await;
        for sql in [
            "SELECT * FROM accounts WHERE id = 7 FOR UPDATE",
            "UPDATE accounts SET balance = 1 WHERE id = 7",
            "DELETE FROM accounts WHERE id > 5",
        ] {
            let before = env.moment();
            assert_eq!(code(&mut two, sql).await, "55P03", "{sql}");
            let took = env.moment().since(before);
            assert!((700..1_100).contains(&took.as_millis()), "{sql}: {took:?}");
        }
        ok(&mut two, "SET lock_timeout = 0; SET statement_timeout = '2s'").await;
        assert_eq!(code(&mut two, "UPDATE accounts SET balance = 1 WHERE id = 7").await, "57014");
        ok(&mut two, "SET statement_timeout = 0").await;
        let waits = ok(&mut two, "UPDATE accounts SET balance = balance + 1 WHERE id = 7");
        let ends = async {
            env.sleep(Duration::from_secs(8)).await;
            ok(&mut one, "UPDATE accounts SET balance = 200 WHERE id = 7").await;
            ok(&mut one, "COMMIT").await;
        };
        let (waited, ()) = futures::join!(waits, ends);
        assert_eq!(waited.tag, "UPDATE 1");
        assert_eq!(number(&mut two, "SELECT balance FROM accounts WHERE id = 7").await, 201);
        // A session that is gone holds nothing.
        ok(&mut one, "BEGIN; SELECT * FROM accounts FOR UPDATE").await;
        drop(one);
        ok(&mut two, "UPDATE accounts SET balance = 0").await;
    });
}

#[test]
fn who_holds_and_waits_for_what_is_there_to_be_seen() {
    run(8, |cluster, env| async move {
        accounts(&cluster).await;
        let (mut one, mut two, mut three) =
            (session(&cluster, 1), session(&cluster, 3), session(&cluster, 2));
        let show = async |client: &mut SessionClient, sql: &str| -> Vec<String> {
            let rows = ok(client, sql).await.rows;
            let row = |row: &Vec<Option<String>>| {
                let cells = row.iter().map(|cell| cell.as_deref().unwrap_or("-"));
                cells.collect::<Vec<_>>().join(" ")
            };
            rows.iter().map(row).collect()
        };
        // The outcome of the INSERT is on its way to its participants still.
        env.sleep(Duration::from_secs(1)).await;
        let nobody = show(&mut three, "SELECT * FROM meridian.transactions").await;
        assert!(nobody.is_empty(), "{nobody:?}");
        ok(&mut one, "BEGIN; SELECT * FROM accounts WHERE id = 7 FOR UPDATE").await;
        ok(&mut one, "SELECT * FROM accounts WHERE id > 3 AND id < 6").await;
        // Its gateway is in eu-west, where the tablet is led; the other's is in us-east.
        let waits = async {
            ok(&mut two, "BEGIN").await;
            let read = "EXPLAIN ANALYZE SELECT * FROM accounts WHERE id >= 6 FOR UPDATE";
            let plan = show(&mut two, read).await.join("\n");
            ok(&mut two, "COMMIT").await;
            plan
        };
        let looks = async {
            env.sleep(Duration::from_secs(1)).await;
            let locks = "SELECT node, table_name, range_start, range_end, mode, granted,
                         waits_for IS NOT NULL FROM meridian.locks ORDER BY 1, 6 DESC";
            assert_eq!(
                show(&mut three, locks).await,
                [
                    "2 public.accounts accounts (4) accounts (6) shared t f",
                    "3 public.accounts accounts (7) - update t f",
                    "3 public.accounts accounts (6) table 103 update f t",
                ]
            );
            let transactions = "SELECT gateway, state, tablets, locks, began < now()
                                FROM meridian.transactions ORDER BY began";
            assert_eq!(show(&mut three, transactions).await, ["1 active 2 2 t", "3 waiting 1 0 t"]);
            let of = "SELECT l.waits_for = '{' || t.transaction || '}' FROM meridian.locks l,
                      meridian.transactions t WHERE NOT granted AND state = 'active'";
            assert_eq!(show(&mut three, of).await, ["t"]);
            env.sleep(Duration::from_secs(4)).await;
            ok(&mut one, "COMMIT").await;
        };
        let (plan, ()) = futures::join!(waits, looks);
        let visited = "Visited: tablets=1 regions=eu-west round trips=0 lock wait=";
        let (_, waited) = plan.split_once(visited).unwrap_or_else(|| panic!("{plan}"));
        let waited: f64 = waited.split(' ').next().expect("ms").parse().expect("a number");
        assert!((4_900.0..5_500.0).contains(&waited), "{plan}");
        let far = show(&mut one, "EXPLAIN ANALYZE SELECT * FROM accounts").await.join("\n");
        let visited = "Visited: tablets=3 regions=eu-west, us-east, us-west round trips=2 \
                       lock wait=0.000 ms";
        assert!(far.contains(visited), "{far}");
        let write = "EXPLAIN ANALYZE UPDATE accounts SET balance = balance + 1";
        let written = show(&mut one, write).await.join("\n");
        assert!(written.contains("Actual: rows=9") && written.contains(visited), "{written}");
        // With the commit, which asks the same again.
        let all = "Update on public.accounts\n  Visited: tablets=3 regions=eu-west, us-east, us-west \
                   round trips=4 lock wait=0.000 ms\n";
        assert!(written.starts_with(all), "{written}");
        // The other tablets have their locks until they hear of the commit.
        env.sleep(Duration::from_secs(1)).await;
        let write = "EXPLAIN ANALYZE INSERT INTO accounts VALUES (10, 0)";
        let written = show(&mut one, write).await.join("\n");
        let there = "Insert on public.accounts\n  Visited: tablets=1 regions=eu-west round trips=1 \
                     lock wait=0.000 ms\nRows: 1\n";
        assert!(written.starts_with(there), "{written}");
        assert_eq!(number(&mut two, "SELECT sum(balance) FROM accounts").await, TOTAL + ACCOUNTS);
    });
}

#[test]
fn workers_skip_what_others_have_locked() {
    run(9, |cluster, env| async move {
        let (mut one, mut two, mut three) =
            (session(&cluster, 1), session(&cluster, 2), session(&cluster, 3));
        for sql in [
            "CREATE TABLE jobs (id int PRIMARY KEY, priority int, state text)",
            "SELECT meridian.split('jobs', 4)",
            "INSERT INTO jobs SELECT i, i % 3, 'queued' FROM generate_series(1, 7) i",
        ] {
            ok(&mut one, sql).await;
        }
        env.sleep(Duration::from_secs(1)).await;
        let ids = async |client: &mut SessionClient, sql: &str| -> Vec<String> {
            let rows = ok(client, sql).await.rows;
            rows.into_iter().map(|row| row[0].clone().expect("an id")).collect()
        };
        // Not in the order of the key.
        let next = "SELECT id FROM jobs WHERE state = 'queued' ORDER BY priority DESC, id
                    LIMIT 2 FOR UPDATE SKIP LOCKED";
        let before = env.moment();
        ok(&mut one, "BEGIN").await;
        assert_eq!(ids(&mut one, next).await, ["2", "5"]);
        ok(&mut two, "BEGIN").await;
        assert_eq!(ids(&mut two, next).await, ["1", "4"]);
        // Alone, it keeps no locks.
        let all = "SELECT * FROM jobs j WHERE j.id > 1 FOR UPDATE SKIP LOCKED";
        assert_eq!(ids(&mut three, all).await, ["3", "6", "7"]);
        assert!(env.moment().since(before) < Duration::from_secs(3), "nobody waits");
        ok(&mut one, "UPDATE jobs SET state = 'done' WHERE id IN (2, 5); COMMIT").await;
        ok(&mut two, "ROLLBACK").await;
        ok(&mut three, "BEGIN; INSERT INTO jobs VALUES (9, 2, 'queued')").await;
        ok(&mut three, "UPDATE jobs SET state = 'mine' WHERE id = 1").await;
        let rest = "SELECT id FROM jobs WHERE state = 'queued' ORDER BY id DESC OFFSET 1
                    FOR SHARE SKIP LOCKED";
        assert_eq!(ids(&mut three, rest).await, ["7", "6", "4", "3"]);
        let plan = ok(&mut three, &format!("EXPLAIN ANALYZE {rest}")).await.rows;
        let plan: String = plan.into_iter().flatten().flatten().collect();
        assert!(plan.contains("Actual: rows=5") && plan.contains("tablets=2"), "{plan}");
        assert!(plan.contains("Lock Rows  Visited: tablets=2"), "{plan}");
        let twice =
            "SELECT a.id FROM jobs a JOIN jobs b USING (id) ORDER BY 1 FOR UPDATE OF a SKIP LOCKED";
        assert_eq!(ids(&mut one, twice).await, ["2", "5"]);
    });
}

#[test]
fn a_joined_row_is_skipped_where_any_of_its_rows_is_locked() {
    run(10, |cluster, _| async move {
        let (mut one, mut two, mut three) =
            (session(&cluster, 1), session(&cluster, 2), session(&cluster, 3));
        for sql in [
            "CREATE TABLE queues (name text PRIMARY KEY)",
            "CREATE TABLE jobs (id int PRIMARY KEY, queue text)",
            "INSERT INTO queues VALUES ('a'), ('b')",
            "INSERT INTO jobs VALUES (1, 'a'), (2, 'b'), (3, 'a'), (4, 'b'), (5, 'c')",
        ] {
            ok(&mut one, sql).await;
        }
        let ids = async |client: &mut SessionClient, joined: &str, rest: &str| -> Vec<String> {
            let sql =
                format!("SELECT j.id FROM jobs j {joined} queues q ON q.name = j.queue {rest}");
            let rows = ok(client, &sql).await.rows;
            rows.into_iter().map(|row| row[0].clone().expect("an id")).collect()
        };
        let next = "ORDER BY j.id LIMIT 1 FOR UPDATE SKIP LOCKED";
        ok(&mut one, "BEGIN").await;
        assert_eq!(ids(&mut one, "JOIN", next).await, ["1"]);
        ok(&mut two, "BEGIN").await;
        assert_eq!(ids(&mut two, "JOIN", next).await, ["2"]);
        // Nobody has the other jobs, but both queues are taken.
        ok(&mut three, "BEGIN").await;
        assert!(ids(&mut three, "JOIN", next).await.is_empty());
        let jobs = "ORDER BY j.id FOR UPDATE OF j SKIP LOCKED";
        assert_eq!(ids(&mut three, "JOIN", jobs).await, ["3", "4"]);
        assert_eq!(ids(&mut three, "LEFT JOIN", jobs).await, ["3", "4", "5"]);
        // What it has written itself is no exception.
        ok(&mut three, "INSERT INTO queues VALUES ('c'); INSERT INTO jobs VALUES (6, 'c')").await;
        let next = next.replace('1', "2");
        assert_eq!(ids(&mut three, "JOIN", &next).await, ["5", "6"]);
    });
}

#[test]
fn who_loses_a_conflict_is_as_old_as_before_when_it_comes_again() {
    run(3, |cluster, _| async move {
        accounts(&cluster).await;
        let (mut old, mut young) = (session(&cluster, 1), session(&cluster, 2));
        ok(&mut old, "BEGIN; SELECT 1 FROM accounts WHERE id = 0").await;
        ok(&mut young, "BEGIN; UPDATE accounts SET balance = 1 WHERE id = 4").await;
        ok(&mut old, "UPDATE accounts SET balance = 2 WHERE id = 4").await;
        assert_eq!(code(&mut young, "COMMIT").await, "40001");
        ok(&mut old, "COMMIT").await;
        // It began before this one, and so wins now.
        let mut third = session(&cluster, 3);
        ok(&mut third, "BEGIN; UPDATE accounts SET balance = 3 WHERE id = 5").await;
        ok(&mut young, "BEGIN; UPDATE accounts SET balance = 4 WHERE id = 5; COMMIT").await;
        assert_eq!(code(&mut third, "COMMIT").await, "40001");
        let left = number(&mut third, "SELECT sum(balance) FROM accounts WHERE id IN (4, 5)").await;
        assert_eq!(left, 6);
    });
}

#[test]
fn every_client_of_one_row_makes_progress_under_calvin() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start_with(world, "us-eu-3", Duration::ZERO, CommitProtocol::Calvin).await;
        ok(&mut session(&cluster, 1), "CREATE TABLE hot AS SELECT 0 AS n").await;
        let total = std::cell::Cell::new(0);
        let client = async |node| {
            let (mut client, mut commits) = (session(&cluster, node), 0);
            while total.get() < 40 {
                ok(&mut client, "BEGIN; UPDATE hot SET n = n + 1").await;
                let committed = u64::from(client.execute("COMMIT").await.is_ok());
                commits += committed;
                total.set(total.get() + committed);
            }
            commits
        };
        let commits = futures::future::join_all([1, 1, 2, 3].map(client)).await;
        assert!(commits.iter().all(|count| *count >= 3), "{commits:?}");
        assert_eq!(number(&mut session(&cluster, 2), "SELECT n FROM hot").await, total.get());
        cluster.shutdown().await;
    });
}
