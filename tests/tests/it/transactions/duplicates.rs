//! Which constraint a write reports if it violates several.

use meridian_tests::virtual_cluster::start_with;
use meridian_txn::CommitProtocol;

use super::*;

#[test]
fn a_row_that_violates_several_unique_constraints_reports_the_first() {
    for protocol in [CommitProtocol::CommitWait, CommitProtocol::Calvin] {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let cluster = start_with(world, "us-eu-3", Duration::ZERO, protocol).await;
            let mut client = session(&cluster, 1);
            ok(&mut client, "CREATE TABLE t (k int PRIMARY KEY, a int UNIQUE, b int UNIQUE)").await;
            ok(&mut client, "INSERT INTO t VALUES (1, 1, 1), (2, 2, 2)").await;
            for node in 1..=3 {
                reports_constraints_in_order(&mut session(&cluster, node)).await;
            }
            // The failed statements have left no rows and no locks.
            ok(&mut client, "INSERT INTO t VALUES (3, 3, 3); DELETE FROM t WHERE k = 1").await;
            assert_eq!(number(&mut client, "SELECT sum(k) FROM t").await, 5);
            cluster.shutdown().await;
        });
    }
}

async fn reports_constraints_in_order(client: &mut SessionClient) {
    for (sql, constraint) in [
        ("INSERT INTO t VALUES (1, 1, 1)", "t_pkey"),
        ("INSERT INTO t VALUES (1, 3, 2)", "t_pkey"),
        ("INSERT INTO t VALUES (3, 1, 1)", "t_a_key"),
        ("INSERT INTO t VALUES (3, 3, 1)", "t_b_key"),
        ("UPDATE t SET k = 1, a = 1, b = 1 WHERE k = 2", "t_pkey"),
        ("UPDATE t SET a = 1, b = 1 WHERE k = 2", "t_a_key"),
    ] {
        for sql in [sql.to_owned(), format!("BEGIN; {sql}")] {
            let error = client.execute(&sql).await.expect_err(&sql);
            assert!(error.message.ends_with(&format!("\"{constraint}\"")), "{sql}: {error:?}");
            ok(client, "ROLLBACK").await;
        }
    }
}
