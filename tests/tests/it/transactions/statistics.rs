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
