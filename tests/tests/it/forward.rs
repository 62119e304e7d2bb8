//! Lone UPDATE and DELETE from another region than the one that leads their rows: they take one trip, and mean
//! what they mean anywhere else. In virtual time, where work costs nothing.

use std::sync::Arc;
use std::time::Duration;

use meridian_lab::{Client, ClientError, Reply};
use meridian_server_harness::clients::SessionClient;
use meridian_server_node::cluster::Cluster;
use meridian_sql::{PgType, ScalarValue, Series, SessionParameters};
use meridian_tests::virtual_cluster::{session, start};
use meridian_truetime::{CostModel, Env, EnvironmentExt, World};

/// us-east, where the tables are led, us-west and eu-west.
const LEADER: u64 = 1;
const WEST: u64 = 2;
const GATEWAY: u64 = 3;

/// From us-east to eu-west and back, which is how far a majority is; from us-west to either.
const TRIP: Duration = Duration::from_millis(64);
const WEST_TO_EAST: Duration = Duration::from_millis(66);
const WEST_TO_EUROPE: Duration = Duration::from_millis(146);

const BUMP: &str = "CREATE PROCEDURE bump(k int, INOUT amount int) LANGUAGE plpgsql AS $$ BEGIN
    RAISE NOTICE 'adding %', amount;
    UPDATE t SET n = n + amount WHERE id = k;
    UPDATE t SET n = n + amount WHERE id = k + 1;
    UPDATE t SET n = n + amount WHERE id = k + 2;
    UPDATE t SET n = n + amount WHERE id = k + 3 RETURNING n INTO amount;
END $$";

fn run<F: Future<Output = ()>>(test: impl FnOnce(Arc<Cluster>, Env) -> F) {
    World::run_virtual(7, CostModel::default(), |world| async move {
        let cluster = start(world, "us-eu-3", Duration::ZERO).await;
        let env = cluster.env(GATEWAY).expect("it runs");
        let mut client = session(&cluster, LEADER);
        for sql in [
            "CREATE TABLE t (id int PRIMARY KEY, n int NOT NULL CHECK (n < 100), s text)",
            "INSERT INTO t SELECT id, 0, 'a' FROM generate_series(1, 9) AS ids (id)",
            "CREATE TABLE indexed (id int PRIMARY KEY, n int, s text)",
            "CREATE INDEX ON indexed (n)",
            "INSERT INTO indexed VALUES (1, 0, 'a')",
            BUMP,
        ] {
            ok(&mut client, sql).await;
        }
        // It knows the catalog and who leads what then.
        ok(&mut session(&cluster, GATEWAY), "SELECT count(*) FROM t, indexed").await;
        test(Arc::clone(&cluster), env).await;
        cluster.shutdown().await;
    });
}

async fn ok(client: &mut SessionClient, sql: &str) -> Reply {
    client.execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"))
}

async fn fails(client: &mut SessionClient, sql: &str) -> ClientError {
    match client.execute(sql).await {
        Ok(reply) => panic!("{sql}: {reply:?}"),
        Err(error) => error,
    }
}

async fn value(client: &mut SessionClient, sql: &str) -> String {
    ok(client, sql).await.rows[0][0].clone().unwrap_or_default()
}

/// Runs statements one by one, each when nothing of the last one is left, and compares what they answer and how
/// long they take.
async fn take(
    client: &mut SessionClient,
    env: &Env,
    expected: impl IntoIterator<Item = (&str, &str, Duration)>,
) {
    for (sql, tag, duration) in expected {
        env.sleep(Duration::from_secs(1)).await;
        let began = env.moment();
        assert_eq!(ok(client, sql).await.tag, tag, "{sql}");
        assert_eq!(env.moment().since(began), duration, "{sql}");
    }
}

/// Splits `t` at the key 5, and moves the leader of the second tablet to us-west.
async fn split_between_leaders(cluster: &Cluster) {
    let mut near = session(cluster, LEADER);
    ok(&mut near, "SELECT meridian.split('t', 5)").await;
    let second = "SELECT max(tablet) FROM meridian.tablets WHERE table_name = 'public.t'";
    let second = value(&mut near, second).await;
    ok(&mut near, &format!("SELECT meridian.transfer_leader({second}, {WEST})")).await;
}

#[test]
fn a_write_to_one_tablet_takes_one_trip_and_one_round_of_its_log() {
    run(|cluster, env| async move {
        let mut client = session(&cluster, GATEWAY);
        let expected = [
            ("INSERT INTO t VALUES (10, 0, 'a')", "INSERT 0 1", TRIP * 2),
            ("UPDATE t SET n = n + 1 WHERE id = 1", "UPDATE 1", TRIP * 2),
            ("UPDATE t SET n = 2, s = upper(s) WHERE id < 3 RETURNING id", "UPDATE 2", TRIP * 2),
            ("DELETE FROM t WHERE id = 3", "DELETE 1", TRIP * 2),
            ("UPDATE t SET n = 1 WHERE id = 3", "UPDATE 0", TRIP),
            ("UPDATE indexed SET s = 'b' WHERE id = 1", "UPDATE 1", TRIP * 2),
            // The entry that changes may be anywhere: read, commit, and one log entry for both tablets.
            ("UPDATE indexed SET n = n + 1 WHERE id = 1", "UPDATE 1", TRIP * 3),
        ];
        take(&mut client, &env, expected).await;
        let report = value(&mut client, "SHOW meridian.last_commit").await;
        for part in ["\"participants\": 2", "\"path\": \"one_entry\""] {
            assert!(report.contains(part), "{report}");
        }
        ok(&mut client, "UPDATE t SET n = n + 1 WHERE id = 1").await;
        let report = value(&mut client, "SHOW meridian.last_commit").await;
        for part in ["\"participants\": 1", "\"gateway_ms\": 32.000", "\"replicate_ms\": 64.000"] {
            assert!(report.contains(part), "{report}");
        }
        let rows = "SELECT string_agg(id || '/' || n || s, ' ' ORDER BY id) FROM t WHERE id < 5";
        assert_eq!(value(&mut client, rows).await, "1/3A 2/2A 4/0a");
    });
}

#[test]
fn of_a_divided_table_each_tablet_is_one_trip_away_wherever_it_is_led() {
    run(|cluster, env| async move {
        let mut client = session(&cluster, GATEWAY);
        split_between_leaders(&cluster).await;
        // Whoever led it until now says so, and the gateway finds out who does.
        let (low, high) = ("UPDATE t SET n = 1 WHERE id < 5", "UPDATE t SET n = 1 WHERE id >= 5");
        assert_eq!(ok(&mut client, high).await.tag, "UPDATE 5");
        assert_eq!(ok(&mut client, low).await.tag, "UPDATE 4");
        // The new leader learns how the table is divided, too.
        ok(&mut session(&cluster, WEST), high).await;
        let expected = [
            (low, "UPDATE 4", TRIP * 2),
            (high, "UPDATE 5", WEST_TO_EUROPE + WEST_TO_EAST),
            ("DELETE FROM t WHERE id = 9", "DELETE 1", WEST_TO_EUROPE + WEST_TO_EAST),
        ];
        take(&mut client, &env, expected).await;
        assert_eq!(ok(&mut client, "UPDATE t SET n = n + 1").await.tag, "UPDATE 8");
        assert_eq!(value(&mut client, "SELECT sum(n) FROM t").await, "16");
    });
}

#[test]
fn what_is_wrong_is_told_as_at_the_leader_and_changes_nothing() {
    run(|cluster, _| async move {
        let mut client = session(&cluster, GATEWAY);
        let rows = "SELECT string_agg(id || '/' || n || s, ' ' ORDER BY id) FROM t";
        let before = value(&mut client, rows).await;
        for (sql, code) in [
            ("UPDATE t SET n = n + 2147483647 + id", "22003"),
            ("UPDATE t SET n = 1 / (id - 9)", "22012"),
            ("UPDATE t SET n = 1 WHERE 1 / (id - 9) = 0", "22012"),
            ("UPDATE t SET n = NULLIF(id, 9)", "23502"),
            ("UPDATE t SET n = 91 + id", "23514"),
            ("UPDATE t SET n = 1 RETURNING 1 / (id - 9)", "22012"),
            ("DELETE FROM t RETURNING 1 / (id - 9)", "22012"),
            ("UPDATE t SET nothing = 1", "42703"),
        ] {
            let error = fails(&mut client, sql).await;
            assert_eq!(error.sqlstate, code, "{sql}: {error}");
            let there = fails(&mut session(&cluster, LEADER), sql).await;
            assert_eq!(error.to_string(), there.to_string(), "{sql}");
        }
        assert_eq!(value(&mut client, rows).await, before);
    });
}

#[test]
fn a_statement_means_there_what_it_means_in_its_session() {
    run(|cluster, env| async move {
        let mut leader = session(&cluster, LEADER);
        ok(&mut leader, "CREATE SCHEMA own").await;
        ok(&mut leader, "CREATE TABLE own.t (id int PRIMARY KEY, at timestamptz, s text)").await;
        ok(&mut leader, "INSERT INTO own.t VALUES (1, NULL, 'a')").await;
        ok(&mut session(&cluster, GATEWAY), "SELECT * FROM own.t").await;
        let engine = cluster.engine(GATEWAY).expect("it runs");
        let mut session = engine.session(SessionParameters::default()).expect("a session");
        let types = [Some(PgType::Text), Some(PgType::Text), Some(PgType::Int4)];
        let values = ["2024-07-01".into(), ScalarValue::Utf8(None), 1_i32.into()];
        for (sql, parameters) in [
            ("SET search_path = own", 0),
            ("SET TimeZone = 'America/New_York'", 0),
            ("UPDATE t SET at = ($1 || ' 12:00')::timestamptz, s = $2 WHERE id = $3", 3),
            ("PREPARE again (int) AS UPDATE t SET s = E'it\\'s ' || $1 WHERE s IS NULL", 0),
            ("EXECUTE again (7)", 0),
        ] {
            let statement = session.parse_one(sql).expect("parsed");
            let prepared = session.prepare(&statement, &types[..parameters]).await;
            let prepared = prepared.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
            let began = env.moment();
            let values = values[..parameters].to_vec();
            let run = session.execute(&prepared, values, Series::Alone).await;
            run.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
            assert!(env.moment().since(began) <= TRIP * 2, "{sql}");
        }
        let found = "SELECT (at = '2024-07-01 16:00Z') || s FROM own.t";
        assert_eq!(value(&mut leader, found).await, "trueit's 7");
    });
}

#[test]
fn who_waits_for_a_lock_there_can_give_up() {
    run(|cluster, env| async move {
        let (mut holder, mut client) = (session(&cluster, LEADER), session(&cluster, GATEWAY));
        ok(&mut holder, "BEGIN").await;
        ok(&mut holder, "UPDATE t SET n = 7 WHERE id = 1").await;
        // Longer than a leader may be silent.
        for (setting, code) in [("lock_timeout", "55P03"), ("statement_timeout", "57014")] {
            ok(&mut client, &format!("SET {setting} = '8s'")).await;
            let began = env.moment();
            let error = fails(&mut client, "UPDATE t SET n = n + 1 WHERE id = 1").await;
            assert_eq!(error.sqlstate, code, "{error}");
            assert_eq!(env.moment().since(began), Duration::from_secs(8) + TRIP, "{setting}");
            ok(&mut client, &format!("SET {setting} = 0")).await;
        }
        ok(&mut holder, "COMMIT").await;
        env.sleep(Duration::from_secs(1)).await;
        assert_eq!(value(&mut client, "SELECT n FROM t WHERE id = 1").await, "7");
        assert_eq!(value(&mut client, "SELECT count(*) FROM meridian.locks").await, "0");
    });
}

#[test]
fn a_lost_answer_leaves_the_outcome_unknown_and_one_change() {
    run(|cluster, env| async move {
        let (mut client, mut west) = (session(&cluster, GATEWAY), session(&cluster, WEST));
        let update = fails(&mut client, "UPDATE t SET n = n + 1 WHERE id = 1");
        let cut = async {
            // The statement has arrived, and its entry is on its way to us-west.
            env.sleep(TRIP / 2 + Duration::from_millis(5)).await;
            ok(&mut west, "SELECT meridian.partition('us-east', 'eu-west')").await;
        };
        let (error, ()) = futures::join!(update, cut);
        assert_eq!(error.sqlstate, "08007", "{error}");
        ok(&mut west, "SELECT meridian.heal()").await;
        env.sleep(Duration::from_secs(10)).await;
        assert_eq!(value(&mut client, "SELECT n FROM t WHERE id = 1").await, "1");
    });
}

#[test]
fn a_leader_that_is_cut_off_costs_one_statement() {
    run(|cluster, env| async move {
        let (mut client, mut west) = (session(&cluster, GATEWAY), session(&cluster, WEST));
        for others in ["eu-west", "us-west"] {
            ok(&mut west, &format!("SELECT meridian.partition('us-east', '{others}')")).await;
        }
        env.sleep(Duration::from_secs(10)).await;
        let update = "UPDATE t SET n = n + 1 WHERE id = 1";
        assert_eq!(fails(&mut client, update).await.sqlstate, "08007");
        assert_eq!(ok(&mut client, update).await.tag, "UPDATE 1");
        ok(&mut west, "SELECT meridian.heal()").await;
        env.sleep(Duration::from_secs(10)).await;
        assert_eq!(value(&mut client, "SELECT n FROM t WHERE id = 1").await, "1");
    });
}

#[test]
fn a_call_runs_at_the_leader_of_its_rows() {
    run(|cluster, env| async move {
        let mut client = session(&cluster, GATEWAY);
        ok(&mut client, "CALL bump(1, 1)").await;
        take(&mut client, &env, [("CALL bump(1, 2)", "CALL", TRIP * 2)]).await;
        assert_eq!(value(&mut client, "CALL bump(1, 4)").await, "7");

        let mut own =
            cluster.engine(GATEWAY).unwrap().session(SessionParameters::default()).unwrap();
        let prepared = own.prepare(&own.parse_one("CALL bump(1, $1)").unwrap(), &[]).await.unwrap();
        for (amount, error) in [(1, None), (100, Some("23514"))] {
            let outcome =
                own.execute(&prepared, vec![ScalarValue::from(amount)], Series::Alone).await;
            assert_eq!(outcome.err().map(|it| it.sqlstate.code().to_owned()).as_deref(), error);
            let notices: Vec<_> = own.take_notices().into_iter().map(|it| it.message).collect();
            assert_eq!(notices, [format!("adding {amount}")]);
        }
        assert_eq!(value(&mut client, "SELECT sum(n) FROM t").await, "32");
    });
}

#[test]
fn a_call_whose_keys_use_a_loop_variable_runs_at_the_leader_of_the_first_round() {
    run(|cluster, env| async move {
        let mut client = session(&cluster, GATEWAY);
        split_between_leaders(&cluster).await;
        // The gateway and the new leader learn who leads the tablets.
        for node in [GATEWAY, WEST] {
            ok(&mut session(&cluster, node), "UPDATE t SET n = 0").await;
        }
        let (low, high) = (TRIP * 2, WEST_TO_EUROPE + WEST_TO_EAST);
        let update = |key| format!("UPDATE t SET n = n + 1 WHERE id = {key};");
        let each = |range| {
            let body = format!("EXIT WHEN done = 4; done := done + 1; {}", update("i"));
            format!("FOR i IN {range} LOOP {body} END LOOP;")
        };
        for (body, duration) in [
            (each("1..9"), low),
            (each("k..9"), low),
            (each("k + 4..9"), high),
            (each("REVERSE k + 7..1"), high),
            (format!("FOR j IN 5..5 LOOP {} END LOOP;", each("j..9")), high),
            // Statements whose keys follow from the arguments take precedence.
            (each("9..k") + &["k", "k + 1", "k + 2", "k + 3"].map(update).concat(), low),
        ] {
            let create = format!(
                "CREATE OR REPLACE PROCEDURE bump_four(k bigint) LANGUAGE plpgsql AS $$
                 DECLARE done int := 0; BEGIN {body} END $$"
            );
            ok(&mut client, &create).await;
            ok(&mut client, "CALL bump_four(1)").await;
            take(&mut client, &env, [("CALL bump_four(1)", "CALL", duration)]).await;
        }
        let counts = "SELECT string_agg(n::text, '' ORDER BY id) FROM t";
        assert_eq!(value(&mut client, counts).await, "666666660");
        assert_eq!(fails(&mut client, "CALL bump_four(NULL)").await.sqlstate, "22004");
    });
}

#[test]
fn a_repeated_call_plans_nothing_at_the_leader_even_if_an_argument_calls_a_function() {
    run(|cluster, _| async move {
        let (mut client, leader) = (session(&cluster, GATEWAY), cluster.engine(LEADER).unwrap());
        let mut counts = vec![leader.planning_counts()];
        for _ in 0..2 {
            ok(&mut client, "CALL bump(1, length(gen_random_uuid()::text) - 35)").await;
            counts.push(leader.planning_counts());
        }
        assert!(counts[0].session_states < counts[1].session_states, "it was not forwarded");
        assert_eq!(counts[1], counts[2]);
    });
}

#[test]
fn a_call_that_needs_its_session_stays_there_even_if_it_was_just_replaced() {
    run(|cluster, _| async move {
        let (mut client, mut near) = (session(&cluster, GATEWAY), session(&cluster, LEADER));
        ok(&mut near, "CREATE TABLE numbered (id serial PRIMARY KEY)").await;
        let with = |step: &str| {
            BUMP.replace("CREATE", "CREATE OR REPLACE").replace("END", &format!("{step}; END"))
        };
        for (step, probe, expected) in [
            ("INSERT INTO numbered DEFAULT VALUES", "SELECT lastval()", "1"),
            ("PERFORM set_config('application_name', 'p', false)", "SHOW application_name", "p"),
            ("PERFORM pg_advisory_lock(1)", "SELECT pg_advisory_unlock(1)", "t"),
            ("PERFORM * FROM nextval('numbered_id_seq')", "SELECT lastval()", "2"),
        ] {
            ok(&mut client, &with("NULL")).await;
            ok(&mut near, &with(step)).await;
            ok(&mut client, "CALL bump(1, 1)").await;
            assert_eq!(value(&mut client, probe).await, expected, "{step}");
        }
        assert_eq!(value(&mut client, "SELECT sum(n) FROM t").await, "16");
    });
}

#[test]
fn a_call_whose_answer_is_lost_is_not_repeated() {
    run(|cluster, env| async move {
        let (mut client, mut west) = (session(&cluster, GATEWAY), session(&cluster, WEST));
        ok(&mut client, "CALL bump(1, 0)").await;
        let cut = async {
            env.sleep(TRIP / 2 + Duration::from_millis(5)).await;
            ok(&mut west, "SELECT meridian.partition('us-east', 'eu-west')").await;
        };
        let (error, ()) = futures::join!(fails(&mut client, "CALL bump(1, 1)"), cut);
        assert_eq!(error.sqlstate, "08007", "{error}");
        ok(&mut west, "SELECT meridian.heal()").await;
        env.sleep(Duration::from_secs(10)).await;
        assert_eq!(value(&mut client, "SELECT sum(n) FROM t").await, "4");
    });
}

#[test]
fn explain_analyze_counts_the_rows_that_another_node_has_read() {
    run(|cluster, _| async move {
        for (query, read) in [
            ("* FROM t WHERE n = 5", 9),
            ("count(*) FROM t WHERE id > 4", 5),
            ("* FROM t WHERE id = 2", 1),
        ] {
            let plan =
                ok(&mut session(&cluster, GATEWAY), &format!("EXPLAIN ANALYZE SELECT {query}"))
                    .await
                    .rows;
            let expected = format!("Rows Read: {read}");
            assert!(
                plan.iter().flatten().flatten().any(|line| line.trim() == expected),
                "{plan:?}"
            );
        }
    });
}
