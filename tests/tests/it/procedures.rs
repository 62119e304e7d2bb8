//! Procedures where transactions are sequenced: what has changed meanwhile is computed anew, in its place. In virtual time,
//! where work costs nothing.

use std::time::Duration;

use futures::future::join_all;
use meridian_lab::Client;
use meridian_server_harness::clients::SessionClient;
use meridian_tests::virtual_cluster::{session, start_with};
use meridian_truetime::{CostModel, EnvironmentExt, World};
use meridian_txn::{CommitProtocol, failpoints};

async fn ok(client: &mut SessionClient, sql: &str) -> Vec<Vec<Option<String>>> {
    client.execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}")).rows
}

const SCHEMA: [&str; 4] = [
    "CREATE TABLE counters (k int PRIMARY KEY, v bigint NOT NULL)",
    "INSERT INTO counters VALUES (1, 0)",
    "CREATE PROCEDURE count_up(counter int, most int, INOUT now int) LANGUAGE plpgsql AS $$
     DECLARE
       before bigint;
     BEGIN
       SELECT v INTO STRICT before FROM counters WHERE k = counter;
       IF before >= most THEN
         RAISE EXCEPTION 'no more than %', most;
       END IF;
       UPDATE counters SET v = before + 1 WHERE k = counter RETURNING v INTO now;
     END $$",
    "CREATE PROCEDURE new_row() LANGUAGE plpgsql AS $$
     DECLARE
       most int;
     BEGIN
       SELECT max(k) INTO most FROM counters;
       INSERT INTO counters VALUES (most + 1, 0);
     END $$",
];

#[test]
#[ignore = "long: .ci/full runs it"]
fn calls_that_want_the_same_row_are_all_carried_out_in_one_epoch() {
    World::run_virtual(3, CostModel::default(), |world| async move {
        let protocol = CommitProtocol::Calvin;
        let cluster = start_with(world.clone(), "us-eu-3", Duration::ZERO, protocol).await;
        let env = cluster.env(1).expect("it runs");
        let mut first = session(&cluster, 1);
        for sql in SCHEMA {
            ok(&mut first, sql).await;
        }
        // All nodes know the procedure then.
        for node in 1..=3 {
            let refused = session(&cluster, node).execute("CALL count_up(1, 0, NULL)").await;
            assert_eq!(refused.expect_err("there is one").sqlstate, "P0001");
        }
        env.sleep(Duration::from_secs(3)).await;
        let began = env.moment();
        let calls = (0..12).map(|client| {
            let mut session = session(&cluster, client % 3 + 1);
            async move { session.execute("CALL count_up(1, 10, NULL)").await }
        });
        let done = join_all(calls).await;
        // Nobody had to begin anew: that would take another round trip.
        let took = env.moment().since(began);
        assert!(took < Duration::from_millis(200), "{took:?}");
        let mut answers = Vec::new();
        for answer in done {
            match answer {
                Ok(reply) => answers.push(reply.numbers::<u64, 1>().expect("a number")[0][0]),
                Err(error) => {
                    assert_eq!((&*error.sqlstate, &*error.message), ("P0001", "no more than 10"));
                }
            }
        }
        answers.sort_unstable();
        assert_eq!(answers, (1..=10).collect::<Vec<_>>());
        assert!(world.reached()[failpoints::REPEATS] >= 11, "on each node");
        // What writes elsewhere now than it did at first has no locks there, and begins anew.
        let calls = (0..6).map(|client| {
            let mut session = session(&cluster, client % 3 + 1);
            async move { session.execute("CALL new_row()").await.expect("in the end") }
        });
        join_all(calls).await;
        env.sleep(Duration::from_secs(3)).await;
        for node in 1..=3 {
            let mut session = session(&cluster, node);
            let rows = ok(&mut session, "SELECT count(*), max(k), max(v) FROM counters").await;
            assert_eq!(rows, [["7", "7", "10"].map(|value| Some(value.to_owned()))]);
        }
        cluster.shutdown().await;
    });
}

/// What is sequenced must not hold everybody up, whatever a procedure does.
#[test]
#[ignore = "long: .ci/full runs it"]
fn what_nodes_could_differ_in_ends_on_all_of_them() {
    World::run_virtual(5, CostModel::default(), |world| async move {
        let protocol = CommitProtocol::Calvin;
        let cluster = start_with(world.clone(), "us-eu-3", Duration::ZERO, protocol).await;
        let env = cluster.env(1).expect("it runs");
        let mut first = session(&cluster, 1);
        for sql in [
            "CREATE TABLE hot (k int PRIMARY KEY, v int NOT NULL)",
            "INSERT INTO hot VALUES (1, 0), (2, 0)",
            "CREATE TABLE noted (id serial PRIMARY KEY, v int)",
            "CREATE PROCEDURE note() LANGUAGE plpgsql AS $$
             DECLARE
               before int;
             BEGIN
               UPDATE hot SET v = v + 1 WHERE k = 1 RETURNING v INTO before;
               INSERT INTO noted (v) VALUES (before);
             END $$",
            "CREATE PROCEDURE once() LANGUAGE plpgsql AS $$
             DECLARE
               before int;
             BEGIN
               SELECT v INTO before FROM hot WHERE k = 2;
               IF before > 0 THEN
                 RAISE EXCEPTION 'once is enough' USING ERRCODE = '55000';
               END IF;
               UPDATE hot SET v = 1 WHERE k = 2;
             END $$",
        ] {
            ok(&mut first, sql).await;
        }
        env.sleep(Duration::from_secs(3)).await;
        for (sql, succeed) in [("CALL note()", 6), ("CALL once()", 1)] {
            let calls = (0..6).map(|client| {
                let mut session = session(&cluster, client % 3 + 1);
                async move { session.execute(sql).await }
            });
            let done = env.timeout(Duration::from_secs(60), Box::pin(join_all(calls))).await;
            let done = done.unwrap_or_else(|_| panic!("{sql} never ends"));
            let codes: Vec<_> = done.iter().filter_map(|done| done.as_ref().err()).collect();
            assert_eq!(codes.len(), 6 - succeed, "{sql}: {codes:?}");
            assert!(codes.iter().all(|error| error.sqlstate == "55000"), "{codes:?}");
        }
        let noted = ok(&mut first, "SELECT count(DISTINCT v), max(v) FROM noted").await;
        assert_eq!(noted, [["6", "6"].map(|value| Some(value.to_owned()))]);
        cluster.shutdown().await;
    });
}

#[test]
fn who_knows_only_the_old_text_runs_the_new_one() {
    for protocol in [CommitProtocol::default(), CommitProtocol::Calvin] {
        World::run_virtual(7, CostModel::default(), |world| async move {
            let cluster = start_with(world, "us-eu-3", Duration::ZERO, protocol).await;
            let (mut first, mut other) = (session(&cluster, 1), session(&cluster, 3));
            let text = |end: &str| {
                format!(
                    "CREATE OR REPLACE PROCEDURE look(INOUT found int) LANGUAGE plpgsql AS $$
                     BEGIN
                       SELECT v INTO found FROM seen WHERE k = 1;
                       {end}
                     END $$"
                )
            };
            ok(&mut first, "CREATE TABLE seen (k int PRIMARY KEY, v int)").await;
            ok(&mut first, "INSERT INTO seen VALUES (1, 1)").await;
            for (end, answer) in
                [("", Some("1")), ("RAISE 'old';", None), ("found := 3;", Some("3"))]
            {
                ok(&mut first, &text(end)).await;
                let reply = other.execute("CALL look(NULL)").await;
                let found = reply.map(|reply| reply.rows[0][0].clone().unwrap_or_default());
                assert_eq!(found.as_deref().ok(), answer, "{protocol:?}: {end}: {found:?}");
            }
            ok(&mut first, "DROP PROCEDURE look").await;
            let gone = other.execute("CALL look(NULL)").await.expect_err("it is gone");
            assert_eq!(gone.sqlstate, "42883", "{protocol:?}: {gone}");
            cluster.shutdown().await;
        });
    }
}
