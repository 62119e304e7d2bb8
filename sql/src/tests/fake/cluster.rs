//! A cluster view for tests of the administrative statements.

use std::sync::Mutex;
use std::time::Duration;

use meridian_sql_types::{Notice, SqlError};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::Timestamp;
use meridian_truetime_macros::async_impl;
use meridian_txn::{Placement, new_table, table_range};

use crate::cluster_view::{
    ClockChange, ClockRow, ClusterView, Effect, LinkChange, LinkRow, LockRow, NodeRow, Place,
    ReplicaRow, TabletRow,
};

/// A cluster of one node that records the calls that it receives.
#[derive(Debug, Default)]
pub(crate) struct FakeCluster {
    pub(crate) calls: Mutex<Vec<String>>,
}

#[async_impl]
impl ClusterView for FakeCluster {
    async fn nodes(&self) -> Result<Vec<NodeRow>, SqlError> {
        Ok(vec![NodeRow {
            node: NodeId::new(1),
            region: "us-east".to_owned(),
            sql_address: Some("127.0.0.1:5433".to_owned()),
            state: "running".to_owned(),
            started: Some(Timestamp::from_nanos(1_790_000_000_000_000_000)),
        }])
    }

    async fn clocks(&self) -> Result<Vec<ClockRow>, SqlError> {
        Ok(Vec::new())
    }

    async fn links(&self) -> Result<Vec<LinkRow>, SqlError> {
        Ok(Vec::new())
    }

    async fn tablets(&self) -> Result<Vec<TabletRow>, SqlError> {
        let range = table_range(new_table(TabletId::new(2)));
        Ok(vec![TabletRow {
            tablet: TabletId::new(2),
            start: range.start,
            end: range.end,
            replicas: vec![NodeId::new(1), NodeId::new(2)],
            voters: vec![NodeId::new(1)],
            read_only: vec![NodeId::new(2)],
            preferred_leader: NodeId::new(1),
            placement: Placement {
                voters: 1,
                leader_region: Some("us-east".to_owned()),
                ..Placement::default()
            },
            leader: Some(NodeId::new(1)),
            leader_region: Some("us-east".to_owned()),
            size_bytes: Some(17),
            requests_per_second: Some(0.5),
            raft_term: Some(1),
            applied_index: Some(2),
            generation: 1,
        }])
    }

    async fn replicas(&self) -> Result<Vec<ReplicaRow>, SqlError> {
        Ok(Vec::new())
    }

    async fn locks(&self) -> Result<Vec<LockRow>, SqlError> {
        Ok(Vec::new())
    }

    async fn stop_node(&self, node: NodeId) -> Result<bool, SqlError> {
        self.record(format!("stop {node}"));
        Ok(true)
    }

    async fn start_node(&self, node: NodeId) -> Result<bool, SqlError> {
        self.record(format!("start {node}"));
        Ok(true)
    }

    async fn pause_node(&self, node: NodeId, pause: Option<Duration>) -> Result<Effect, SqlError> {
        self.record(format!("pause {node} {pause:?}"));
        Ok(true.into())
    }

    async fn partition(&self, a: &Place, b: &Place, both: bool) -> Result<Effect, SqlError> {
        self.record(format!("partition {a:?} {b:?} {both}"));
        Ok(true.into())
    }

    async fn heal(&self, between: Option<&[Place; 2]>) -> Result<Effect, SqlError> {
        self.record(format!("heal {between:?}"));
        Ok(false.into())
    }

    async fn set_latency(
        &self,
        a: &Place,
        b: &Place,
        change: LinkChange,
    ) -> Result<Effect, SqlError> {
        self.record(format!("latency {a:?} {b:?} {change:?}"));
        Ok(Effect { changed: true, notices: vec![Notice::remark("far")] })
    }

    async fn set_clock(&self, node: NodeId, change: ClockChange) -> Result<Effect, SqlError> {
        self.record(format!("clock {node} {change:?}"));
        Ok(Effect { changed: true, notices: vec![Notice::warning("wrong")] })
    }
}

impl FakeCluster {
    fn record(&self, call: String) {
        self.calls.lock().expect("no panics").push(call);
    }
}
