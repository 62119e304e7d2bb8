//! A follower that no commit waits for gets its entries in batches.

use std::time::Duration;

use meridian_storage::NodeId;

use crate::cluster::{Cluster, insert, run, value};

/// Writes one row after another at node 1. Returns how many messages it sent to nodes 2 and 3.
async fn write(cluster: &Cluster, keys: std::ops::Range<u64>) -> [u64; 2] {
    let sent = |to| {
        let (ends, links) = ((NodeId::new(1), NodeId::new(to)), cluster.network.links());
        links.iter().find(|link| (link.from, link.to) == ends).unwrap().messages
    };
    let before = [2, 3].map(sent);
    for key in keys {
        cluster.node(1).write(insert(key, "x")).await.unwrap();
    }
    [sent(2) - before[0], sent(3) - before[1]]
}

#[test]
fn a_spare_gets_fewer_messages_and_takes_over_when_the_other_follower_stops() {
    run(1, "metro-3", Duration::ZERO, |cluster| async move {
        cluster.create_tablet(1).await;
        write(&cluster, 0..1_000).await;
        let sent = write(&cluster, 1_000..1_500).await;
        // Node 2 is nearer by 0.14 ms.
        assert!(sent[0] >= 500 && sent[1] < 250, "{sent:?}");

        cluster.crash(2, 1).await;
        write(&cluster, 1_500..1_700).await;
        let (took, _) = cluster.time(write(&cluster, 1_700..1_800)).await;
        // In virtual time. A spare would need a slot of 10 ms for each.
        assert!(took < Duration::from_millis(500), "{took:?}");
        assert_eq!(value(&cluster.node(3), 1_799).await, Ok(Some("x".into())));
    });
}
