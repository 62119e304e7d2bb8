//! The position of a sequence is at least as new as the rows that are read with it.

use std::cell::Cell;

use futures::future::join_all;
use meridian_tests::virtual_cluster::start_with_concurrency;
use meridian_truetime::ClockSettings;
use meridian_txn::{ConcurrencyOptions, Isolation, Protocol};

use super::*;

const EPSILON: Duration = Duration::from_millis(10);
/// What a reader does between the sequence and the table.
const PAUSES: [&str; 3] = [
    "SELECT count(pg_sleep(0.001))",
    "SELECT count(pg_sleep(0.015))",
    "SELECT count(pg_sleep(0.05))",
];
const POSITIONS: [&str; 2] =
    ["SELECT last_value FROM q", "SELECT last_value FROM pg_sequences WHERE sequencename = 'q'"];

/// One way to read both. `begin` is empty for an autocommit query.
#[derive(Clone, Copy, Debug)]
struct Reader {
    begin: &'static str,
    in_one_query: bool,
}

impl Reader {
    /// The position of the sequence, and the highest value in the table.
    async fn read(self, client: &mut SessionClient, position: &str, pause: &str) -> (u64, u64) {
        if !self.begin.is_empty() {
            ok(client, self.begin).await;
        }
        let both = if self.in_one_query {
            let sql = format!("SELECT ({position}), max(k), ({pause}) FROM t");
            let row = ok(client, &sql).await.rows.remove(0);
            let value = |at: usize| row[at].as_deref().expect("a value").parse().expect("a number");
            (value(0), value(1))
        } else {
            let last = number(client, position).await;
            ok(client, pause).await;
            (last, number(client, "SELECT max(k) FROM t").await)
        };
        ok(client, "ROLLBACK").await;
        both
    }
}

/// Reads at every node while node 2 inserts rising values. Node 2's clock is ahead, so its
/// snapshots lie in the future of the tablets' leader.
fn check(protocol: Protocol, isolation: Isolation, readers: &[Reader]) {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let mut options = ConcurrencyOptions::default();
        (options.protocol, options.isolation) = (Some(protocol), isolation);
        let cluster =
            start_with_concurrency(world, "metro-3", EPSILON, protocol.into(), options).await;
        for (node, offset_nanos) in [(1, -9_000_000), (2, 9_000_000)] {
            let settings = ClockSettings { offset_nanos, ..ClockSettings::constant(EPSILON) };
            cluster.clock(node).expect("it exists").set(settings).expect("valid");
        }
        let setup = "CREATE SEQUENCE q; CREATE TABLE t (k bigint PRIMARY KEY); \
                     INSERT INTO t SELECT nextval('q')";
        ok(&mut session(&cluster, 1), setup).await;
        let mut writer = session(&cluster, 2);
        let env = cluster.env(1).expect("it runs");
        env.sleep(EPSILON * 5).await;

        let (is_done, newest) = (Cell::new(false), Cell::new(0));
        let write = async {
            for step in 1..=24 {
                let value = match step % 8 {
                    1 => format!("setval('q', {step}000)"),
                    _ => "nextval('q')".to_owned(),
                };
                ok(&mut writer, &format!("INSERT INTO t SELECT {value}")).await;
            }
            is_done.set(true);
        };
        // A query that has slept cannot restart after an uncertain read.
        let pauses = if protocol == Protocol::Hlc { &["SELECT 1"][..] } else { &PAUSES };
        let clients = readers.iter().flat_map(|reader| (1..=3).map(move |node| (reader, node)));
        let reads = clients.map(async |(reader, node)| {
            let mut client = session(&cluster, node);
            let rounds = POSITIONS.iter().cycle().zip(pauses.iter().cycle());
            for (position, pause) in rounds.take_while(|_| !is_done.get()) {
                let (last, highest) = reader.read(&mut client, position, pause).await;
                assert!(
                    highest <= last,
                    "{protocol:?}, {reader:?}, node {node}: {position} is {last}, below {highest}"
                );
                newest.set(highest.max(newest.get()));
            }
        });
        futures::join!(write, join_all(reads));
        assert!(newest.get() > 1_000, "{protocol:?}: no reader has overlapped with the writer");
        cluster.shutdown().await;
    });
}

fn in_one_query(begin: &'static str) -> Reader {
    Reader { begin, in_one_query: true }
}

fn in_two_queries(begin: &'static str) -> Reader {
    Reader { begin, in_one_query: false }
}

#[test]
fn a_snapshot_has_no_value_above_the_position_of_a_sequence() {
    for &protocol in Protocol::ALL {
        check(protocol, Isolation::Serializable, &[in_one_query("")]);
    }
}

#[test]
fn a_read_only_transaction_has_no_value_above_a_position_that_it_has_read() {
    for protocol in [Protocol::CommitWait, Protocol::TwoPhase, Protocol::Calvin] {
        check(protocol, Isolation::Serializable, &[in_two_queries("BEGIN READ ONLY")]);
    }
}

#[test]
fn the_weaker_levels_have_no_value_above_the_position_of_a_sequence() {
    let readers = [in_one_query("BEGIN"), in_two_queries("BEGIN ISOLATION LEVEL REPEATABLE READ")];
    check(Protocol::CommitWait, Isolation::Postgres, &readers);
}

#[test]
fn a_query_in_a_serializable_transaction_has_no_value_above_the_position_of_a_sequence() {
    for protocol in [Protocol::CommitWait, Protocol::Calvin, Protocol::Optimistic] {
        check(protocol, Isolation::Serializable, &[in_one_query("BEGIN")]);
    }
}

#[test]
fn a_lookup_by_the_position_of_a_sequence_locks_no_other_row() {
    run(1, |cluster, _| async move {
        let (mut reader, mut writer) = (session(&cluster, 1), session(&cluster, 2));
        let setup = "CREATE SEQUENCE q; CREATE TABLE t (k bigint PRIMARY KEY, v int); \
                     INSERT INTO t SELECT nextval('q'), 7 FROM generate_series(1, 3)";
        ok(&mut reader, setup).await;
        ok(&mut reader, "BEGIN").await;
        let lookup = "SELECT v FROM t WHERE k = (SELECT last_value FROM q)";
        assert_eq!(number(&mut reader, lookup).await, 7);
        ok(&mut writer, "SET lock_timeout = '5s'").await;
        assert_eq!(ok(&mut writer, "UPDATE t SET v = 8 WHERE k = 1").await.tag, "UPDATE 1");
    });
}

#[test]
fn rows_that_are_compared_with_a_position_are_locked_before_it_is_read() {
    run(1, |cluster, env| async move {
        let (mut reader, mut writer) = (session(&cluster, 1), session(&cluster, 2));
        let setup = "CREATE SEQUENCE q; CREATE TABLE t (k int PRIMARY KEY, v bigint); \
                     INSERT INTO t SELECT 1, nextval('q')";
        ok(&mut writer, setup).await;
        ok(&mut writer, "BEGIN; SELECT FROM t FOR UPDATE").await;
        ok(&mut reader, "BEGIN").await;
        let write = async {
            env.sleep(Duration::from_millis(500)).await;
            ok(&mut writer, "UPDATE t SET v = setval('q', 100); COMMIT").await;
        };
        let above = "SELECT k FROM t WHERE v > (SELECT last_value FROM q) FOR UPDATE";
        assert_eq!(futures::join!(ok(&mut reader, above), write).0.tag, "SELECT 0");
    });
}
