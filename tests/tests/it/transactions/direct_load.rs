//! Table rewrites whose rows are stored before the commit.

use meridian_replication::net::Topology;
use meridian_server_node::cluster::ClusterOptions;
use meridian_storage::KeyRange;
use meridian_txn::{ConcurrencyOptions, Isolation, Protocol, failpoints};

use super::*;

const ADD_KEY: &str = "ALTER TABLE t ADD PRIMARY KEY (k)";
const DOUBLE: &str = "ALTER TABLE t ALTER v TYPE bigint USING v * 2";
const WIDEN: &str = "BEGIN; ALTER TABLE t ALTER filler TYPE text USING filler || filler";
const SUM: &str = "SELECT sum(v) FROM t";

/// Gives a test a table without a primary key. Its 300 ascending rows have `v = 1`, and fill 17 chunks and a part of another.
fn with_table<F: Future<Output = ()>>(
    protocol: Protocol,
    split_size: Option<u64>,
    test: impl FnOnce(Arc<Cluster>, SessionClient) -> F,
) {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let mut options =
            ClusterOptions::in_memory(Topology::load("local").expect("shipped"), 3, Duration::ZERO);
        (options.piece, options.splits.split_size) = (2_000, split_size);
        let mut concurrency = ConcurrencyOptions::default();
        (concurrency.protocol, concurrency.isolation) = (Some(protocol), Isolation::Postgres);
        let cluster =
            Cluster::start_with(world, options, concurrency.into()).await.expect("it starts");
        let mut client = session(&cluster, 1);
        ok(&mut client, "CREATE TABLE t (k int, v int, filler text DEFAULT repeat('x', 110))")
            .await;
        ok(&mut client, "INSERT INTO t SELECT k * 2, 1 FROM generate_series(1, 300) k").await;
        test(Arc::clone(&cluster), client).await;
        cluster.shutdown().await;
    });
}

fn reached(cluster: &Cluster, point: &str) -> u64 {
    cluster.world().reached().get(point).copied().unwrap_or(0)
}

async fn sleep(cluster: &Cluster, seconds: u64) {
    cluster.env(1).expect("it runs").sleep(Duration::from_secs(seconds)).await;
}

/// How many directly loaded rows a node stores.
fn loaded_rows(cluster: &Cluster, node: u64) -> usize {
    let rows = cluster.node(node).expect("it runs").local_rows(&KeyRange::all()).expect("readable");
    rows.iter().filter(|row| row.ts.as_nanos() == 1).count()
}

#[test]
fn ascending_rows_are_not_staged() {
    with_table(Protocol::CommitWait, None, |cluster, mut client| async move {
        let staged = reached(&cluster, failpoints::STAGES_CHUNK);
        ok(&mut client, ADD_KEY).await;
        assert_eq!(reached(&cluster, failpoints::LOADS_CHUNK), 17);
        // The last rows and the catalog's may be.
        assert!(reached(&cluster, failpoints::STAGES_CHUNK) - staged <= 3);
        assert_eq!(number(&mut session(&cluster, 2), SUM).await, 300);
        let differences = "SELECT count(*) FROM meridian.check('t') WHERE status <> 'ok'";
        assert_eq!(number(&mut client, differences).await, 0);
    });
}

#[test]
fn a_duplicate_of_a_loaded_or_buffered_key_fails_the_statement() {
    with_table(Protocol::CommitWait, None, |_, mut client| async move {
        for keys in ["(2)", "(300)", "(598)", "(600)", "(3), (700), (4)", "(3), (3)"] {
            ok(&mut client, &format!("BEGIN; INSERT INTO t VALUES {keys}")).await;
            assert_eq!(code(&mut client, ADD_KEY).await, "23505", "{keys}");
            ok(&mut client, "ROLLBACK").await;
        }
        ok(&mut client, "INSERT INTO t SELECT k * 2 - 1, 1 FROM generate_series(1, 400) k").await;
        ok(&mut client, ADD_KEY).await;
        assert_eq!(number(&mut client, SUM).await, 700);
    });
}

#[test]
fn a_transaction_reads_changes_and_rewrites_its_loaded_rows() {
    for (protocol, level) in [
        (Protocol::CommitWait, "SERIALIZABLE"),
        (Protocol::CommitWait, "REPEATABLE READ"),
        (Protocol::Oracle, "READ COMMITTED"),
        (Protocol::Optimistic, "REPEATABLE READ"),
    ] {
        with_table(protocol, None, |cluster, mut client| async move {
            ok(&mut client, "CREATE INDEX ON t (v)").await;
            ok(&mut client, &format!("BEGIN ISOLATION LEVEL {level}; {SUM}; {ADD_KEY}")).await;
            ok(&mut client, "DELETE FROM t WHERE k = 2; UPDATE t SET v = 11 WHERE k = 4").await;
            ok(&mut client, &format!("SAVEPOINT s; {DOUBLE}")).await;
            assert_eq!(number(&mut client, SUM).await, 618, "{level}");
            assert_eq!(code(&mut client, "INSERT INTO t VALUES (6)").await, "23505");
            ok(&mut client, "ROLLBACK TO s").await;
            assert_eq!(number(&mut client, SUM).await, 309, "{level}");
            ok(&mut client, "COMMIT").await;
            let mut other = session(&cluster, 3);
            assert_eq!(number(&mut other, SUM).await, 309, "{level}");
            assert_eq!(number(&mut other, "SELECT count(*) FROM t WHERE v = 1").await, 298);
        });
    }
}

#[test]
fn a_tablet_that_has_closed_no_timestamp_returns_its_loaded_rows() {
    with_table(Protocol::CommitWait, None, |cluster, mut client| async move {
        ok(&mut client, "CREATE INDEX ON t (v)").await;
        ok(&mut client, &format!("BEGIN; {ADD_KEY}; {DOUBLE}; {DOUBLE}")).await;
        sleep(&cluster, 1).await;
        ok(&mut client, "COMMIT").await;
        assert_eq!(number(&mut client, "SELECT count(*) FROM t WHERE v = 4").await, 300);
    });
}

#[test]
fn reads_before_the_commit_see_no_loaded_row() {
    with_table(Protocol::CommitWait, None, |cluster, mut client| async move {
        let mut other = session(&cluster, 2);
        ok(&mut client, &format!("BEGIN; {DOUBLE}")).await;
        sleep(&cluster, 10).await;
        ok(&mut client, "COMMIT").await;
        assert_eq!(number(&mut other, SUM).await, 600);
        assert_eq!(number(&mut other, &format!("{SUM} AS OF SYSTEM TIME '-5s'")).await, 300);
        ok(&mut other, "SET meridian.read_staleness = 'exact 5s'").await;
        assert_eq!(code(&mut other, SUM).await, "72000");
        // Statements without rows confirm the same lookups first.
        ok(&mut other, &format!("BEGIN READ ONLY; PREPARE p AS {SUM}; SAVEPOINT s")).await;
        for query in ["EXECUTE p", SUM, SUM] {
            assert_eq!(code(&mut other, query).await, "72000", "{query}");
            ok(&mut other, "ROLLBACK TO s").await;
            ok(&mut other, "SHOW timezone").await;
        }
    });
}

#[test]
fn the_rows_of_a_rolled_back_load_are_removed_without_a_split() {
    with_table(Protocol::CommitWait, Some(60_000), |cluster, mut client| async move {
        let before = loaded_rows(&cluster, 2);
        ok(&mut client, WIDEN).await;
        sleep(&cluster, 1).await;
        assert!(loaded_rows(&cluster, 2) > before + 280);
        ok(&mut client, "ROLLBACK").await;
        sleep(&cluster, 60).await;
        assert_eq!([1, 2, 3].map(|node| loaded_rows(&cluster, node)), [before; 3]);
        assert_eq!(reached(&cluster, failpoints::SPLIT), 0);
        assert_eq!(number(&mut client, SUM).await, 300);
    });
}

#[test]
fn a_loaded_tablet_is_split_only_after_the_commit() {
    with_table(Protocol::CommitWait, Some(60_000), |cluster, mut client| async move {
        ok(&mut client, WIDEN).await;
        // Other transactions postpone a split for ten minutes.
        sleep(&cluster, 700).await;
        assert_eq!(reached(&cluster, failpoints::SPLIT), 0);
        ok(&mut client, "COMMIT").await;
        sleep(&cluster, 10).await;
        assert!(reached(&cluster, failpoints::SPLIT) > 0);
        assert_eq!(number(&mut client, SUM).await, 300);
    });
}
