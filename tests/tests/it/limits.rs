//! A deep filter gives the same rows whether the tablet's leader is the gateway or another node.

use std::time::Duration;

use meridian_lab::Client;
use meridian_tests::virtual_cluster::{session, start};
use meridian_truetime::{CostModel, World};

#[test]
fn a_deep_filter_runs_at_a_remote_leader() {
    let scenario = |world| async move {
        let cluster = start(world, "us-eu-3", Duration::ZERO).await;
        let mut leader = session(&cluster, 1);
        for sql in
            ["CREATE TABLE t (k int PRIMARY KEY, n int)", "INSERT INTO t VALUES (1, 5), (2, 0)"]
        {
            leader.execute(sql).await.expect("a table");
        }
        let sql = format!("SELECT k FROM t WHERE (n = 5){}", " IS TRUE IS NOT FALSE".repeat(30));
        for node in [1, 3] {
            let reply = session(&cluster, node).execute(&sql).await.expect("an answer");
            assert_eq!(reply.rows, [[Some("1".to_owned())]], "at node {node}");
        }
        cluster.shutdown().await;
    };
    let test = move || World::run_virtual(7, CostModel::default(), scenario);
    let thread = std::thread::Builder::new().stack_size(meridian_sql::STACK).spawn(test);
    thread.expect("a thread").join().expect("the test passes");
}
