//! Transactions that write more than their gateway keeps in memory.

use meridian_lab::benchmarks::Terminal;
use meridian_replication::net::Topology;
use meridian_server_node::cluster::ClusterOptions;

use super::*;

/// Gives a test a table in two tablets, and a session that spills at 32 kB and may hold 64 kB.
fn with_little_memory<F: Future<Output = ()>>(test: impl FnOnce(SessionClient) -> F) {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let options =
            ClusterOptions::in_memory(Topology::load("local").expect("shipped"), 3, Duration::ZERO);
        let cluster = Cluster::start(world, ClusterOptions { piece: 500, ..options }).await;
        let cluster = cluster.expect("it starts");
        let mut client = session(&cluster, 1);
        ok(&mut client, "CREATE TABLE t (k int PRIMARY KEY, v text)").await;
        ok(&mut client, "SELECT meridian.split('t', 300)").await;
        ok(&mut client, "SET meridian.max_transaction_size = '64kB'").await;
        test(client).await;
        cluster.shutdown().await;
    });
}

/// Copies in the keys below `end` in no order, with values of that length.
async fn fill(client: &mut SessionClient, table: &str, end: u32, length: usize) {
    for first in 0..10 {
        let rows = (first..end).step_by(10).map(|k| format!("{k}\t{}\n", "x".repeat(length)));
        client.copy(&format!("COPY {table} FROM STDIN"), rows.collect()).await.expect("copied");
    }
}

#[test]
fn spilled_writes_are_read_changed_rolled_back_and_committed() {
    with_little_memory(|mut client| async move {
        ok(&mut client, "BEGIN").await;
        fill(&mut client, "t", 1_000, 100).await;
        ok(&mut client, "DELETE FROM t WHERE k BETWEEN 290 AND 309").await;
        ok(&mut client, "UPDATE t SET v = 'new' WHERE k = 10").await;
        for (sql, error) in
            [("INSERT INTO t VALUES (20)", "23505"), ("SELECT sum(k) FROM t", "54000")]
        {
            ok(&mut client, "SAVEPOINT s").await;
            ok(&mut client, "DELETE FROM t WHERE k = 30").await;
            assert_eq!(code(&mut client, sql).await, error);
            ok(&mut client, "ROLLBACK TO s").await;
        }
        assert_eq!(number(&mut client, "SELECT count(*) FROM t WHERE k < 400").await, 380);
        ok(&mut client, "COMMIT").await;
        assert_eq!(number(&mut client, "SELECT sum(length(v)) FROM t").await, 979 * 100 + 3);
    });
}

#[test]
fn spilled_rows_are_copied_again_after_a_rollback_to_a_savepoint() {
    const ROWS: u64 = 12_000;
    with_little_memory(|mut client| async move {
        let row = |k| format!("{k}\t{}\n", "x".repeat(200));
        ok(&mut client, "SET meridian.max_transaction_size = '16MB'").await;
        ok(&mut client, "BEGIN; INSERT INTO t VALUES (-1, 'x'); SAVEPOINT s").await;
        client.copy("COPY t FROM STDIN", (0..ROWS).map(row).collect()).await.expect("copied");
        ok(&mut client, "ROLLBACK TO s").await;
        client.copy("COPY t FROM STDIN", (0..ROWS).rev().map(row).collect()).await.expect("copied");
        ok(&mut client, "COMMIT").await;
        assert_eq!(number(&mut client, "SELECT count(*) FROM t").await, ROWS + 1);
    });
}

#[test]
fn a_primary_key_is_added_to_a_table_that_does_not_fit_in_memory() {
    with_little_memory(|mut client| async move {
        ok(&mut client, "CREATE TABLE heap (k int, v text)").await;
        fill(&mut client, "heap", 6_000, 1).await;
        ok(&mut client, "INSERT INTO heap VALUES (0, 'again')").await;
        let add = "ALTER TABLE heap ADD PRIMARY KEY (k)";
        assert_eq!(code(&mut client, add).await, "23505");
        ok(&mut client, "DELETE FROM heap WHERE v = 'again'").await;
        ok(&mut client, add).await;
        assert_eq!(number(&mut client, "SELECT sum(k) FROM heap").await, 5_999 * 3_000);
    });
}

/// COPY locks its table after 10,000 rows, and from then on sends them to the tablets.
#[test]
fn rows_that_copy_has_sent_early_are_changed_and_rolled_back() {
    const ROWS: u64 = 13_000;
    with_little_memory(|mut client| async move {
        let rows: String = (0..ROWS).map(|k| format!("{k}\tx\n")).collect();
        ok(&mut client, "SET meridian.max_transaction_size = '16MB'").await;
        for (before, after, added) in [
            ("SAVEPOINT s", "ROLLBACK TO s", 0),
            ("INSERT INTO u VALUES (-1, 'x'); SAVEPOINT s", "ROLLBACK TO s", 1),
            ("SELECT 1", "DELETE FROM u WHERE k = 7", ROWS - 1),
            ("SELECT 1", "ALTER TABLE u ALTER k TYPE bigint", ROWS),
        ] {
            ok(&mut client, "CREATE TABLE u (k int PRIMARY KEY, v text)").await;
            ok(&mut client, &format!("BEGIN; {before}")).await;
            client.copy("COPY u FROM STDIN", rows.clone()).await.expect("copied");
            ok(&mut client, &format!("{after}; COMMIT")).await;
            assert_eq!(number(&mut client, "SELECT count(*) FROM u").await, added, "{after}");
            ok(&mut client, "DROP TABLE u").await;
        }
    });
}
