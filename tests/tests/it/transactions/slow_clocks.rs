//! Statements that take no snapshot of their own, on a node whose clock is behind. They must still follow
//! the commits and schema changes that precede them.

use meridian_tests::virtual_cluster::start_with_concurrency;
use meridian_truetime::ClockSettings;
use meridian_txn::{ConcurrencyOptions, Isolation, Protocol};

use super::*;

const EPSILON: Duration = Duration::from_millis(50);
const SETUP: &str = "CREATE TABLE t (k int PRIMARY KEY); INSERT INTO t VALUES (1)";
const PROCEDURE: &str =
    "CREATE OR REPLACE PROCEDURE p(INOUT x int) LANGUAGE plpgsql AS 'BEGIN x := {n}; END'";
const CALLER: &str =
    "CREATE OR REPLACE PROCEDURE caller(INOUT x int) LANGUAGE plpgsql AS 'BEGIN x := f(); END'";
const FUNCTION: &str =
    "CREATE OR REPLACE FUNCTION f() RETURNS int LANGUAGE plpgsql AS 'BEGIN RETURN {n}; END'";
const VIEW: &str = "CREATE OR REPLACE VIEW v AS SELECT {n} AS n";

/// A definition of the number `{n}`, how a transaction begins, and a statement that returns the number.
const PROBES: [(&str, &str, &str); 9] = [
    (PROCEDURE, "", "CALL p(0)"),
    (PROCEDURE, "BEGIN", "CALL p(0)"),
    (PROCEDURE, "BEGIN READ ONLY", "CALL p(0)"),
    (FUNCTION, "", "CALL caller(0)"),
    (FUNCTION, "", "SELECT f()"),
    (FUNCTION, "", "SELECT f() FROM t"),
    (FUNCTION, "", "WITH none AS (DELETE FROM t WHERE false) SELECT f()"),
    (VIEW, "", "SELECT n FROM v"),
    (VIEW, "BEGIN ISOLATION LEVEL REPEATABLE READ", "SELECT n FROM v"),
];

/// A cluster in which the clock of node `fast` is ahead, and that of node `slow` behind.
async fn start_skewed(
    world: World,
    protocol: Protocol,
    isolation: Isolation,
    (fast, slow): (u64, u64),
) -> Arc<Cluster> {
    let mut options = ConcurrencyOptions::default();
    (options.protocol, options.isolation) = (Some(protocol), isolation);
    let cluster = start_with_concurrency(world, "metro-3", EPSILON, protocol.into(), options).await;
    for (node, offset_nanos) in [(fast, 45_000_000), (slow, -45_000_000)] {
        let settings = ClockSettings { offset_nanos, ..ClockSettings::constant(EPSILON) };
        cluster.clock(node).expect("it exists").set(settings).expect("valid");
    }
    cluster
}

/// Node `fast` replaces each definition twice, and node `slow` uses it immediately afterwards.
fn check(protocol: Protocol, isolation: Isolation, (fast, slow): (u64, u64)) {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start_skewed(world, protocol, isolation, (fast, slow)).await;
        let (mut writer, mut reader) = (session(&cluster, fast), session(&cluster, slow));
        for sql in [SETUP, &FUNCTION.replace("{n}", "0"), CALLER] {
            ok(&mut writer, sql).await;
        }
        let probes = PROBES.iter().flat_map(|probe| [probe, probe]);
        for (n, (definition, begin, probe)) in (1..).zip(probes) {
            ok(&mut writer, &definition.replace("{n}", &n.to_string())).await;
            if !begin.is_empty() {
                ok(&mut reader, begin).await;
            }
            let found = number(&mut reader, probe).await;
            assert_eq!(found, n, "{protocol:?} on node {slow}: {begin}; {probe}");
            if !begin.is_empty() {
                assert_eq!(ok(&mut reader, "COMMIT").await.tag, "COMMIT");
            }
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_node_whose_clock_is_behind_uses_a_definition_that_was_just_replaced() {
    // Plain two-phase commit does not order transactions in real time.
    for &protocol in Protocol::ALL.iter().filter(|it| **it != Protocol::TwoPhase) {
        check(protocol, Isolation::Serializable, (2, 1));
    }
}

#[test]
fn the_weaker_levels_use_a_definition_that_was_just_replaced() {
    for protocol in [Protocol::CommitWait, Protocol::Hlc, Protocol::Oracle] {
        check(protocol, Isolation::Postgres, (1, 2));
    }
}

async fn move_leader(client: &mut SessionClient, table: &str, node: u64) {
    let find = format!("SELECT tablet FROM meridian.tablets WHERE table_name = 'public.{table}'");
    let tablet = number(client, &find).await;
    ok(client, &format!("SELECT meridian.transfer_leader({tablet}, {node})")).await;
}

/// Under two-phase commit, node 2 makes `change` together with a change of the view. A session on node
/// `reader` reads the view, and `probe` must then find the same number. Node 3 is slow.
fn check_session_order(
    (reader, leader): (u64, u64),
    change: &str,
    probe: impl AsyncFn(&Cluster, &mut SessionClient) -> u64,
) {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster =
            start_skewed(world, Protocol::TwoPhase, Isolation::Serializable, (2, 3)).await;
        let (mut slow, mut writer) = (session(&cluster, 3), session(&cluster, 2));
        let mut reader = session(&cluster, reader);
        ok(&mut slow, SETUP).await;
        move_leader(&mut slow, "t", leader).await;
        for n in 2..=4 {
            // This version uses no table, so no fence stops a call of it.
            ok(&mut slow, &PROCEDURE.replace("{n}", "0")).await;
            ok(&mut writer, &format!("{VIEW}; {change}").replace("{n}", &n.to_string())).await;
            assert_eq!(number(&mut reader, "SELECT n FROM v").await, n);
            assert_eq!(probe(&cluster, &mut reader).await, n);
        }
        cluster.shutdown().await;
    });
}

#[test]
fn a_forwarded_call_follows_the_catalog_that_its_session_has_seen() {
    let deleting = PROCEDURE.replace("BEGIN", "BEGIN DELETE FROM t WHERE k = 0;");
    check_session_order((2, 3), &deleting, async |_, reader| number(reader, "CALL p(0)").await);
}

#[test]
fn skip_locked_follows_the_catalog_that_its_session_has_seen() {
    let last = "SELECT k FROM t ORDER BY k DESC LIMIT 1 FOR UPDATE SKIP LOCKED";
    check_session_order((3, 2), "INSERT INTO t VALUES ({n})", async |_, reader| {
        number(reader, last).await
    });
}

#[test]
fn the_minimum_read_timestamp_includes_the_catalog_that_a_session_has_seen() {
    check_session_order((2, 2), PROCEDURE, async |cluster, reader| {
        let seen = ok(reader, "SHOW meridian.min_read_timestamp").await.rows.remove(0).remove(0);
        let (seen, mut slow) = (seen.expect("a value"), session(cluster, 3));
        ok(&mut slow, &format!("SET meridian.min_read_timestamp = '{seen}'")).await;
        number(&mut slow, "CALL p(0)").await
    });
}

#[test]
fn an_insert_locks_the_row_of_an_index_entry_that_was_just_committed() {
    let setup = "CREATE TABLE parent (k int PRIMARY KEY, u int UNIQUE); \
                 CREATE TABLE child (u int PRIMARY KEY REFERENCES parent (u))";
    for protocol in [Protocol::CommitWait, Protocol::Oracle] {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let cluster = start_skewed(world, protocol, Isolation::Postgres, (2, 3)).await;
            let (mut holder, mut slow) = (session(&cluster, 2), session(&cluster, 3));
            ok(&mut holder, setup).await;
            ok(&mut slow, "SET lock_timeout = '300ms'").await;
            for n in 1..=3 {
                ok(&mut holder, &format!("INSERT INTO parent VALUES ({n}, {n})")).await;
                ok(&mut holder, "BEGIN").await;
                ok(&mut holder, &format!("SELECT FROM parent WHERE k = {n} FOR UPDATE")).await;
                let insert = format!("INSERT INTO child VALUES ({n})");
                assert_eq!(code(&mut slow, &insert).await, "55P03", "{protocol:?}");
                ok(&mut holder, "COMMIT").await;
            }
            cluster.shutdown().await;
        });
    }
}

#[test]
fn an_upsert_locks_a_row_that_was_just_committed_before_its_index_entry() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start_skewed(world, Protocol::Oracle, Isolation::Postgres, (2, 3)).await;
        let (mut holder, mut slow) = (session(&cluster, 2), session(&cluster, 3));
        ok(&mut holder, "CREATE TABLE t (k int PRIMARY KEY, u int UNIQUE, v int)").await;
        let env = cluster.env(1).expect("it runs");
        for n in 1..=3 {
            ok(&mut slow, "BEGIN").await;
            ok(&mut holder, &format!("INSERT INTO t VALUES ({n}, {n})")).await;
            ok(&mut holder, "BEGIN").await;
            ok(&mut holder, &format!("SELECT FROM t WHERE k = {n} FOR UPDATE")).await;
            let upsert = format!(
                "INSERT INTO t VALUES (-{n}, {n}) ON CONFLICT (u) DO UPDATE SET v = 1 RETURNING -k"
            );
            // The DELETE would deadlock with an upsert that holds the entry and waits for the row.
            let delete = async {
                env.sleep(EPSILON).await;
                ok(&mut holder, &format!("DELETE FROM t WHERE k = {n}")).await;
                ok(&mut holder, "COMMIT").await;
            };
            assert_eq!(futures::join!(number(&mut slow, &upsert), delete).0, n);
            ok(&mut slow, "COMMIT").await;
        }
        cluster.shutdown().await;
    });
}
