//! Many concurrent writes share messages and flushes.

use std::time::Duration;

use futures::future::{join, join_all};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::EnvironmentExt;

use crate::cluster::{Cluster, Setup, insert, run, run_setup};

const WRITES: u32 = 600;
const INTERVAL: Duration = Duration::from_micros(100);

/// Starts writes at a fixed rate, while node 2's responses stall for `stall` in every 6 ms. Returns the
/// number of messages to that node.
async fn messages(cluster: &Cluster, first_key: u32, stall: Duration) -> u64 {
    let (node, leader, follower) = (&cluster.node(1), NodeId::new(1), NodeId::new(2));
    let sent = || {
        let links = cluster.network.links();
        links.iter().find(|link| (link.from, link.to) == (leader, follower)).unwrap().messages
    };
    let writes = (0..WRITES).map(|number| async move {
        node.env().sleep(INTERVAL * number).await;
        node.write(insert((first_key + number).into(), "x")).await.unwrap();
    });
    let stalls = async {
        for _ in 0..WRITES / 60 {
            cluster.network.clog(follower, leader);
            node.env().sleep(stall).await;
            cluster.network.drain(follower, leader);
            node.env().sleep(INTERVAL * 60 - stall).await;
        }
    };
    let before = sent();
    join(join_all(writes), stalls).await;
    sent() - before
}

#[test]
fn only_a_congested_follower_gets_its_entries_in_batches() {
    run(1, "metro-3", Duration::ZERO, |cluster| async move {
        cluster.create_tablet(1).await;
        // Every commit now waits for node 2.
        cluster.crash(3, 1).await;
        let steady = messages(&cluster, 0, Duration::ZERO).await;
        let congested = messages(&cluster, WRITES, Duration::from_millis(4)).await;
        assert!(steady >= WRITES.into() && congested < steady / 2, "{steady}, {congested}");
    });
}

/// Whether the leader compacts its log during 5,500 small writes.
fn compacts(log_keep: Option<u64>) -> bool {
    run_setup(Setup { log_keep, ..Setup::default() }, |cluster| async move {
        cluster.create_tablet(1).await;
        let (node, purged) = (cluster.node(1), || cluster.purged(1, TabletId::new(2)));
        let before = purged();
        for round in 0..55 {
            let writes = (0..100).map(|number| node.write(insert(round * 100 + number, "x")));
            assert!(join_all(writes).await.iter().all(Result::is_ok));
        }
        node.env().sleep(Duration::from_secs(1)).await;
        purged() != before
    })
}

#[test]
fn by_default_thousands_of_small_entries_cause_no_compaction() {
    assert_eq!([None, Some(5_000)].map(compacts), [false, true]);
}
