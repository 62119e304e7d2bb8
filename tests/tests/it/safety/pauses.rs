use std::time::Duration;

use meridian_storage::NodeId;
use meridian_tests::virtual_cluster::start;
use meridian_truetime::{CostModel, World};
use meridian_txn::failpoints;

use super::{SECOND, run, send, settle, sleep};

/// The gateway is cut off during commit wait, and paused while it asks what became of the commit.
#[test]
#[ignore = "long: .ci/full runs it"]
fn an_update_is_applied_once_however_long_its_gateway_is_paused() {
    // The pause begins while the gateway waits for each of the replicas in turn.
    let long = [7, 12, 17].map(|isolated| (isolated, 100 * SECOND, Some("08007")));
    for (isolated, pause, expected) in [(7, 10 * SECOND, None)].into_iter().chain(long) {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let cluster = start(world.clone(), "us-eu-3", Duration::from_millis(40)).await;
            run(&cluster, 1, "CREATE TABLE t (k int PRIMARY KEY, v int)").await;
            run(&cluster, 1, "INSERT INTO t VALUES (1, 0), (100, 0)").await;
            run(&cluster, 1, "SELECT meridian.split('t', 100)").await;
            let place = "SELECT meridian.place('t', leader_region => 'us-west', from_key => 100)";
            run(&cluster, 1, place).await;
            settle(&cluster).await;

            let decisions = || world.reached().get(failpoints::DECIDED).copied();
            let (before, update) = (decisions(), send(&cluster, 3, "UPDATE t SET v = v + 1"));
            while decisions() == before {
                sleep(&cluster, Duration::from_millis(1)).await;
            }
            for other in [1, 2] {
                cluster.network().cut(NodeId::new(3), NodeId::new(other));
            }
            sleep(&cluster, isolated * SECOND).await;
            cluster.pause_node(3, Some(pause)).expect("it runs");
            cluster.network().heal();

            let sqlstate = update.await.err().map(|error| error.sqlstate);
            assert_eq!(run(&cluster, 1, "SELECT sum(v) FROM t").await, "2");
            assert_eq!(sqlstate.as_deref(), expected);
        });
    }
}
