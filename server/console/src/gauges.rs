//! The metrics that are read from the nodes at each scrape. A stopped node has only `meridian_node_up`
//! and its clock offset.

use std::time::Duration;

use meridian_replication::ReplicaStatus;
use meridian_server_node::monitoring::{LocalNode, LocalNodes};
use meridian_truetime::Timestamp;
use meridian_truetime::events::StorageFile;
use meridian_txn::{Node, TabletStatus};
use metrics::{describe_gauge, gauge, with_local_recorder};
use metrics_exporter_prometheus::PrometheusBuilder;

/// The gauges in Prometheus's text format.
pub(crate) fn render(nodes: &dyn LocalNodes) -> String {
    // A new recorder keeps no value of a node that has stopped since the last scrape.
    let recorder = PrometheusBuilder::new().build_recorder();
    with_local_recorder(&recorder, || nodes.local_nodes().iter().for_each(record));
    recorder.handle().render()
}

#[expect(clippy::cast_precision_loss, reason = "Prometheus has only floating-point numbers")]
fn record(local: &LocalNode) {
    let labels = [("node", local.number.to_string())];
    let set = |name: &'static str, help: &'static str, value: f64| {
        describe_gauge!(name, help);
        gauge!(name, &labels).set(value);
    };
    set("meridian_node_up", "Whether the node is serving.", local.serving.is_some().into());
    if let Some(offset) = local.clock_offset_ms {
        let help = "Offset of the clock from the median of all nodes; in a demo, from true time.";
        set("meridian_clock_offset_seconds", help, offset / 1e3);
    }
    let Some((node, _)) = &local.serving else { return };
    let epsilon = node.clock().now().epsilon().as_secs_f64();
    set("meridian_clock_epsilon_seconds", "Half the width of the TrueTime interval.", epsilon);

    let groups = node.raft_groups();
    let led: Vec<_> = groups.iter().filter(|group| group.leader == Some(node.id())).collect();
    set("meridian_raft_replicas", "Raft groups with a replica on the node.", groups.len() as f64);
    set("meridian_raft_leaders", "Raft groups that the node leads.", led.len() as f64);
    let leaderless = groups.iter().filter(|group| group.leader.is_none()).count();
    set("meridian_raft_leaderless", "Replicas that know of no leader.", leaderless as f64);
    let lag = led.into_iter().map(follower_lag).max().unwrap_or_default();
    let help = "Most log entries that a follower lacks, among the groups that the node leads.";
    set("meridian_raft_follower_lag_entries", help, lag as f64);
    let lags = groups.iter().map(|group| group.last_index.saturating_sub(group.applied_index));
    let help = "Most log entries that a replica of the node has not applied.";
    set("meridian_raft_apply_lag_entries", help, lags.max().unwrap_or_default() as f64);

    if let Ok(replicas) = node.replicas() {
        let bytes: u64 = replicas.iter().map(|replica| replica.size_bytes).sum();
        let help = "Estimated size of the rows of the node's replicas, with old versions.";
        set("meridian_storage_row_bytes", help, bytes as f64);
        if let Some(lag) = safe_time_lag(node, &replicas) {
            let help = "Age of the oldest safe time among the node's replicas.";
            set("meridian_safe_time_lag_seconds", help, lag.as_secs_f64());
        }
    }
    describe_gauge!("meridian_storage_file_bytes", "Size of a storage file, with free pages.");
    for file in StorageFile::ALL {
        if let Some(bytes) = node.file_size(*file) {
            let labels = [labels[0].clone(), ("file", file.name().to_owned())];
            gauge!("meridian_storage_file_bytes", &labels).set(bytes as f64);
        }
    }
}

fn follower_lag(group: &ReplicaStatus) -> u64 {
    group.matched.values().min().map_or(0, |slowest| group.last_index.saturating_sub(*slowest))
}

/// How far in the past a read must be for all `replicas` of the node to serve it by themselves.
pub(crate) fn safe_time_lag(node: &Node, replicas: &[TabletStatus]) -> Option<Duration> {
    let safe_times = replicas.iter().filter_map(|replica| node.safe_time(replica.descriptor.id));
    // Until a replica has its first safe time, it reports one near the start of 1970.
    let oldest =
        safe_times.filter(|safe| *safe > Timestamp::MIN.plus(Duration::from_hours(24))).min()?;
    Some(node.clock().now().middle().since(oldest))
}
