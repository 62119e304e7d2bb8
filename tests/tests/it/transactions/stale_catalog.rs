//! Transactions on a gateway that has not yet heard of a schema change.

use meridian_tests::virtual_cluster::start_with;
use meridian_txn::CommitProtocol;

use super::*;

/// Gives a test a session whose gateway does not know the index of `t`.
fn with_stale_gateway<F: Future<Output = ()>>(test: impl Fn(SessionClient) -> F) {
    for protocol in [CommitProtocol::CommitWait, CommitProtocol::Calvin] {
        let test = &test;
        World::run_virtual(3, CostModel::default(), |world| async move {
            let cluster = start_with(world, "local", Duration::ZERO, protocol).await;
            let (mut other, mut stale) = (session(&cluster, 1), session(&cluster, 2));
            ok(&mut stale, "CREATE TABLE t (n int)").await;
            ok(&mut stale, "INSERT INTO t VALUES (1)").await;
            ok(&mut other, "CREATE INDEX ON t (n)").await;
            test(stale).await;
            cluster.shutdown().await;
        });
    }
}

#[test]
fn the_first_statement_on_a_table_is_planned_again_instead_of_failing() {
    for first in ["SELECT n FROM t", "UPDATE t SET n = 2"] {
        with_stale_gateway(|mut client| async move {
            for sql in ["BEGIN", first, "COMMIT"] {
                ok(&mut client, sql).await;
            }
        });
    }
}

#[test]
fn a_row_that_was_written_under_the_old_schema_is_not_committed_without_its_index_entry() {
    with_stale_gateway(|mut client| async move {
        for sql in ["BEGIN", "INSERT INTO t VALUES (2)", "SELECT n FROM t", "COMMIT"] {
            if let Err(error) = client.execute(sql).await {
                assert_eq!(error.sqlstate, "40001", "{sql}");
            }
        }
        let by_index = number(&mut client, "SELECT count(*) FROM t WHERE n = 2").await;
        assert_eq!(by_index, number(&mut client, "SELECT count(*) FROM t WHERE n + 0 = 2").await);
    });
}
