//! Statistics that are collected without ANALYZE.

use meridian_tests::virtual_cluster::start_with;
use meridian_txn::CommitProtocol;

use super::*;

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_table_is_analyzed_after_enough_of_it_has_changed() {
    for protocol in [CommitProtocol::CommitWait, CommitProtocol::Calvin] {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let cluster = start_with(world, "local", Duration::ZERO, protocol).await;
            let (env, mut client) = (cluster.env(2).expect("it runs"), session(&cluster, 2));
            ok(&mut client, "CREATE TABLE t (n int)").await;
            let counted = "SELECT coalesce(sum(row_count), 0) FROM meridian.catalog_statistics";
            for (added, rows) in [(900, 0), (200, 1_100), (1_100, 1_100), (200, 2_400)] {
                ok(&mut client, &format!("INSERT INTO t SELECT generate_series(1, {added})")).await;
                env.sleep(Duration::from_secs(61)).await;
                assert_eq!(number(&mut client, counted).await, rows, "{protocol:?}");
            }
            cluster.shutdown().await;
        });
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn updates_that_cannot_change_statistics_cause_no_analysis() {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let cluster = start_with(world, "local", Duration::ZERO, CommitProtocol::CommitWait).await;
        let (env, mut client) = (cluster.env(2).expect("it runs"), session(&cluster, 2));
        ok(&mut client, "CREATE TABLE t (k serial PRIMARY KEY, a int, b int)").await;
        ok(&mut client, "INSERT INTO t (a, b) SELECT n, n FROM generate_series(1, 700) n").await;
        let upsert = "INSERT INTO t SELECT * FROM t ON CONFLICT (k) DO UPDATE SET b = t.b + 1";
        let counted = "SELECT coalesce(sum(row_count), 0) FROM meridian.catalog_statistics";
        for (sql, rows) in [
            // The table has no statistics yet.
            ("UPDATE t SET b = b + 1", 701),
            ("UPDATE t SET b = b + 1, k = k", 701),
            (upsert, 701),
            // The new index has none.
            ("CREATE INDEX IF NOT EXISTS by_a ON t (a)", 704),
            ("UPDATE t SET b = b + 1", 704),
            ("UPDATE t SET a = a + 1", 706),
            ("UPDATE t SET k = -k", 707),
        ] {
            // The row count shows when the table was last analyzed.
            ok(&mut client, "INSERT INTO t (a, b) VALUES (0, 0)").await;
            ok(&mut client, sql).await;
            ok(&mut client, sql).await;
            env.sleep(Duration::from_secs(61)).await;
            assert_eq!(number(&mut client, counted).await, rows, "{sql}");
        }
        cluster.shutdown().await;
    });
}
