//! The resources that all components of a tablet's replica share.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Weak};

use meridian_replication::{Replica, Uncertainty};
use meridian_storage::{DataStore, NodeId, TabletId};
use meridian_truetime::{Env, Timestamp, TrueTime};
use tokio::sync::watch;

use super::machine::TabletMachine;
use crate::api::{CommitProtocol, LockPolicy, Result, TxnError};
use crate::detached;
use crate::gateway::deadlock::registry::WaitRegistry;
use crate::gateway::{Node, rpc};
use crate::spanner::timestamp_policy::policies::Policies;
use crate::tablets::autosplit::load::Meter;
use crate::waits::Span;

/// A replica's Raft group, state machine, storage and clock. It outlives the replica's terms as leader.
#[derive(Debug)]
pub(crate) struct TabletContext {
    pub(crate) id: TabletId,
    node: Weak<Node>,
    pub(crate) env: Env,
    pub(crate) clock: Arc<dyn TrueTime>,
    pub(crate) uncertainty: Arc<Uncertainty>,
    pub(crate) policies: Arc<Policies>,
    pub(crate) lock_policy: LockPolicy,
    pub(crate) waits: Arc<WaitRegistry>,
    pub(crate) data: DataStore,
    pub(crate) replica: Replica,
    pub(crate) machine: Arc<TabletMachine>,
    /// Counts the requests that this replica serves.
    pub(crate) meter: Meter,
    /// Whether the tablet was merged into its neighbour, so that this replica is about to stop.
    pub(crate) is_absorbed: AtomicBool,
    /// The term in which this replica serves as the leader. It is set once recovery is complete.
    pub(crate) serving_term: watch::Sender<Option<u64>>,
}

impl TabletContext {
    pub(crate) fn new(node: &Arc<Node>, replica: Replica, machine: Arc<TabletMachine>) -> Self {
        Self {
            id: replica.group(),
            node: Arc::downgrade(node),
            env: Arc::clone(node.env()),
            clock: Arc::clone(node.clock()),
            uncertainty: Arc::clone(node.uncertainty()),
            policies: Arc::clone(&node.spanner().timestamps),
            lock_policy: node.concurrency().lock_policy,
            waits: Arc::clone(&node.waits),
            data: node.storage.data.clone(),
            replica,
            machine,
            meter: Meter::default(),
            is_absorbed: AtomicBool::default(),
            serving_term: watch::Sender::new(None),
        }
    }

    /// The node, unless it has stopped.
    pub(crate) fn node(&self) -> Result<Arc<Node>> {
        self.node.upgrade().ok_or_else(|| self.not_leader(None))
    }

    pub(crate) fn not_leader(&self, leader: Option<NodeId>) -> TxnError {
        TxnError::NotLeader { tablet: self.id, leader }
    }

    /// The error that makes the gateway retry at the most likely leader.
    pub(crate) fn redirect(&self) -> TxnError {
        self.not_leader(self.replica.probable_leader())
    }

    pub(crate) fn unavailable(&self, reason: impl Into<String>) -> TxnError {
        TxnError::Unavailable { tablet: self.id, reason: reason.into() }
    }

    /// Attributes the current statement's waiting time to replication until the span is dropped.
    pub(crate) fn majority_span(&self) -> Option<Span> {
        let node = self.node.upgrade()?;
        self.machine.with_state(|state| rpc::majority_span(&node, &state.descriptor.voters))
    }

    /// Waits until a commit at this timestamp may become visible.
    pub(crate) async fn commit_wait(&self, at: Timestamp, protocol: CommitProtocol) {
        self.policies.of(protocol).wait(at).await;
    }

    /// Runs `work` in a separate task, so that it finishes even if the request is canceled. Use it
    /// for work that proposes a Raft entry. The entry cannot be withdrawn, so some task must await
    /// its outcome, and then release the locks and unblock the reads that wait for it.
    pub(crate) async fn run_detached<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T>> + Send + 'static,
    ) -> Result<T> {
        let outcome = detached::run(&self.env, work).await;
        outcome.ok_or_else(|| TxnError::Unknown { reason: "the leader has stopped".into() })?
    }
}
