//! Delays that are shorter than the election timeout cost no leader its term.

use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::EnvironmentExt;
use meridian_txn::PlacementChange;

use crate::cluster::run;

#[test]
fn followers_wait_for_the_first_heartbeat_of_a_new_leader() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        let node = cluster.node(1);
        // The followers reach each other at once, so they could hold an election before the
        // leader's first heartbeat arrives.
        for follower in [2, 3].map(NodeId::new) {
            let latency = Duration::from_millis(40);
            cluster.network.update_link(node.id(), follower, |link| link.latency = latency);
        }
        for pause in 100..200 {
            let tablet = node.plan_tablet(Vec::new(), PlacementChange::default()).await.unwrap();
            node.env().sleep(Duration::from_millis(pause)).await;
            let terms: Vec<_> = cluster.replicas()[&tablet.id].iter().map(|it| it.term).collect();
            assert_eq!(terms, [1, 1, 1], "{}", tablet.id);
        }
    });
}
