//! Long pauses, slow links and bad disks cost availability at most. All in virtual time.

mod crashes;
mod disks;
mod incidents;
mod links;
mod lost_nodes;
mod pauses;

use std::sync::Arc;
use std::time::Duration;

use meridian_lab::{Client, ClientError, Reply};
use meridian_replication::net::Topology;
use meridian_server_node::cluster::{Cluster, ClusterOptions};
use meridian_tests::virtual_cluster::session;
use meridian_truetime::{CostModel, EnvironmentExt, World};
use meridian_txn::{CommitProtocol, Policy, Safeguards, convergence};
use tokio::sync::oneshot;

const SECOND: Duration = Duration::from_secs(1);

const PROTOCOLS: [CommitProtocol; 3] =
    [CommitProtocol::CommitWait, CommitProtocol::TwoPhase, CommitProtocol::Calvin];

/// Runs a test on a converged cluster. Its table `t` is led by node 1, and has one row with `v` = 0.
fn scenario(
    protocol: CommitProtocol,
    nodes: usize,
    safeguards: Safeguards,
    test: impl AsyncFnOnce(&Arc<Cluster>),
) {
    World::run_virtual(1, CostModel::default(), |world| async move {
        let topology = Topology::load("metro-3").expect("it is shipped");
        let options = ClusterOptions {
            protocol,
            ..ClusterOptions::in_memory(topology, nodes, SECOND / 1_000)
        };
        let cluster = Cluster::start_guarded(world, options, Policy::default(), safeguards)
            .await
            .expect("it starts");
        run(&cluster, 1, "CREATE TABLE t (k int PRIMARY KEY, v int, filler text)").await;
        run(&cluster, 1, "INSERT INTO t VALUES (1, 0)").await;
        settle(&cluster).await;
        test(&cluster).await;
    });
}

async fn sleep(cluster: &Cluster, time: Duration) {
    cluster.world().node(0).sleep(time).await;
}

/// Sends a statement to a new session that pauses and ends with its node.
fn send(
    cluster: &Cluster,
    node: u64,
    sql: &str,
) -> impl Future<Output = Result<Reply, ClientError>> + use<> {
    let (answer, answered) = oneshot::channel();
    if let Some(env) = cluster.env(node) {
        let (mut client, sql) = (session(cluster, node), sql.to_owned());
        env.spawn(async move { drop(answer.send(client.execute(&sql).await)) });
    }
    async { answered.await.unwrap_or_else(|_| Err(ClientError::new("08006", "the node is gone"))) }
}

/// Runs a statement that must succeed. Its first value, if any.
async fn run(cluster: &Cluster, node: u64, sql: &str) -> String {
    let reply = send(cluster, node, sql).await.unwrap_or_else(|error| panic!("{sql}: {error}"));
    reply.rows.into_iter().flatten().next().flatten().unwrap_or_default()
}

/// Waits until all nodes run undamaged and all replicas are equal.
async fn settle(cluster: &Arc<Cluster>) {
    let mut why = String::new();
    for _ in 0..120 {
        let troubles = cluster.numbers().into_iter().filter_map(|node| cluster.trouble(node));
        why = troubles.collect();
        let nodes: Vec<_> = cluster.numbers().into_iter().filter_map(|n| cluster.node(n)).collect();
        if why.is_empty() {
            match convergence::wait(&nodes, Duration::ZERO).await {
                Ok(()) => return,
                Err(unrest) => why = unrest,
            }
        }
        sleep(cluster, SECOND).await;
    }
    panic!("the cluster does not settle: {why}");
}
