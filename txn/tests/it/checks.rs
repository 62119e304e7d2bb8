//! What must hold once a cluster has come to rest.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use meridian_storage::{NodeId, TabletId};
use meridian_txn::{Node, TabletStatus, convergence, table_range};

use crate::cluster::{Cluster, TABLE, insert, key, run};

/// How long a cluster whose nodes all run and hear each other may take to come to rest.
const REST: Duration = Duration::from_secs(120);

impl Cluster {
    fn nodes(&self) -> Vec<Arc<Node>> {
        self.running().into_iter().map(|number| self.node(number)).collect()
    }

    /// What the nodes that run say of their replicas.
    pub fn replicas(&self) -> BTreeMap<TabletId, Vec<TabletStatus>> {
        convergence::replicas(&self.nodes()).expect("their data can be read")
    }

    /// Who leads a tablet, if just one replica in the latest term says that it does.
    pub fn leader(&self, tablet: TabletId) -> Option<NodeId> {
        let replicas = self.replicas().remove(&tablet)?;
        let claims = replicas.iter().filter(|status| status.leader == Some(status.node));
        claims.max_by_key(|status| status.term).map(|status| status.node)
    }
}

/// Waits until the cluster is at rest.
pub async fn settle(cluster: &Cluster) {
    if let Err(why) = convergence::wait(&cluster.nodes(), REST).await {
        panic!("no rest: {why}");
    }
}

#[test]
fn a_row_that_only_one_replica_has_is_noticed() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        cluster.create_tablet(1).await;
        cluster.node(1).write(insert(1, "x")).await.expect("inserted");
        settle(&cluster).await;
        cluster.slip_in(2, key(2));
        let why =
            convergence::wait(&cluster.nodes(), Duration::ZERO).await.expect_err("they differ");
        assert!(why.contains("differ"), "{why}");
    });
}

#[test]
fn a_row_that_belongs_to_no_replica_is_noticed() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        cluster.create_tablet(1).await;
        settle(&cluster).await;
        cluster.slip_in(2, table_range(TABLE + 1).start);
        let why = convergence::wait(&cluster.nodes(), Duration::ZERO).await.expect_err("an orphan");
        assert!(why.contains("n2 stores rows in"), "{why}");
    });
}
