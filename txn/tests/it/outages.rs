//! Periodic requests to a tablet without a leader must not accumulate.

use std::time::Duration;

use futures::future::join;
use meridian_replication::PlacementChange;
use meridian_storage::{KeyBuilder, KeyType, NodeId, Order};
use meridian_truetime::EnvironmentExt;
use meridian_txn::{Mode, table_range};

use crate::cluster::{Cluster, TABLE, create_tablet, run};
use crate::transactions::{LEFT, begin, number, two_tablets};

/// The requests to tablets that node `from` sends to node `to` in one second. Waits first until the
/// requests that are sent only once have given up.
async fn requests_per_second(cluster: &Cluster, from: u64, to: u64) -> usize {
    let node = cluster.node(from);
    node.env().sleep(Duration::from_secs(20)).await;
    cluster.network.listen();
    node.env().sleep(Duration::from_secs(1)).await;
    let link = (NodeId::new(from), NodeId::new(to));
    let sent = cluster.network.overheard().into_iter();
    sent.filter(|it| (it.from, it.to) == link && it.service == "spanner" && !it.answers).count()
}

#[test]
fn a_heartbeat_searches_for_the_leader_only_until_the_next_is_due() {
    run(1, "metro-3", Duration::ZERO, |cluster| async move {
        two_tablets(&cluster, 1).await;
        let txn = begin(&cluster.node(3));
        number(&txn, LEFT, Mode::Update).await.expect("locked");
        cluster.crash(1, 7).await;
        cluster.crash(2, 7).await;
        let requests = requests_per_second(&cluster, 3, 1).await;
        // Two heartbeats, with six rounds each.
        assert!((2..=12).contains(&requests), "{requests} requests");
    });
}

#[test]
fn a_status_query_searches_for_the_coordinator_only_until_the_next_is_due() {
    run(1, "metro-3", Duration::ZERO, |cluster| async move {
        // Nodes 2 and 3 each have the only replica of a tablet.
        let mut keys = Vec::new();
        for number in [2, 3] {
            let (node, table) = (cluster.node(number), TABLE + number);
            let id = node.new_tablet_id().await.expect("an id");
            let placement = PlacementChange { voters: Some(1), ..PlacementChange::default() };
            let columns = vec![(KeyType::Int, Order::Asc)];
            let tablet = node.new_tablet(id, table_range(table), columns, placement);
            let tablet = tablet.expect("can be placed");
            assert_eq!(tablet.voters, [node.id()]);
            create_tablet(&node, &tablet).await;
            keys.push(KeyBuilder::new().table(table).table(1).finish());
        }
        let gateway = cluster.node(1);
        gateway.refresh_directory().await.expect("read");
        let txn = begin(&gateway);
        for key in keys {
            txn.put(key, Vec::new());
        }
        // The first tablet coordinates. The second votes, and stays in doubt.
        cluster.crash(2, 7).await;
        let (committed, requests) = join(txn.commit(), requests_per_second(&cluster, 3, 2)).await;
        assert!(committed.is_err());
        // Four queries, with five rounds each.
        assert!((4..=20).contains(&requests), "{requests} requests");
    });
}
