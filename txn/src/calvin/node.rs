//! Calvin's state on one node: its replicas of the sequencers, and its progress in executing
//! *inputs* (transactions and maintenance tasks). A node that lags too far restores a *checkpoint*,
//! a copy of another replica's data.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use meridian_replication::net::Transport;
use meridian_replication::{Uncertainty, Watchdog};
use meridian_storage::{DataSnapshot, DataStore, NodeId, TabletId};
use meridian_truetime::{Env, EnvironmentExt, Timestamp};
use tokio::sync::{mpsc, watch};

use super::calendar::Calendar;
use super::events::Event;
use super::failures::Failures;
use super::groups::unavailable;
use super::input_log;
use super::outcomes::PendingOutcomes;
use super::partitions::{Boundaries, BoundaryHistory, Partitions};
use super::progress::{Confirmations, Progress, is_complete};
use super::reservation_table::ReservationTable;
use super::sequencer::Sequencer;
use super::vote_cache::VoteCache;
use crate::api::{CATALOG_VERSION, CatalogVersion, Procedures, Result, TxnError};
use crate::gateway::Node;
use crate::sync::lock;
use crate::waits::{Cause, Span};

/// Calvin's state on one node.
#[derive(Debug)]
pub(crate) struct Calvin {
    pub(super) env: Env,
    pub(super) uncertainty: Arc<Uncertainty>,
    pub(super) watchdog: Watchdog,
    pub(super) data: DataStore,
    pub(super) transport: Arc<dyn Transport>,
    pub(crate) partitions: Partitions,
    /// The current and recent tablet boundaries.
    pub(super) history: Mutex<Arc<BoundaryHistory>>,
    pub(super) votes: VoteCache,
    pub(super) confirmations: Confirmations,
    pub(super) reservations: ReservationTable,
    pub(super) failures: Failures,
    pub(super) calendar: Calendar,
    pub(super) sequencers: Vec<Arc<Sequencer>>,
    /// The index of the sequencer to which this node sends its input.
    pub(super) home: usize,
    pub(super) progress: Mutex<Progress>,
    /// The visible timestamp: this node has executed all inputs up to it, and no new input can be
    /// ordered at or below it.
    pub(super) visible: watch::Sender<Timestamp>,
    /// The sequencer that blocks execution, if any: its index, its last closed epoch, and the epoch
    /// that it has to close.
    pub(super) missing: Mutex<Option<Missing>>,
    pub(super) events: mpsc::UnboundedSender<Event>,
    pub(super) outcomes: PendingOutcomes,
    /// The last executed input and the digest of execution results that each peer has reported.
    pub(super) reported: Mutex<BTreeMap<NodeId, (Timestamp, u64)>>,
    /// Incremented when the restore of a checkpoint begins and when it ends, so it is odd while the
    /// rows are incomplete.
    pub(super) restores: watch::Sender<u64>,
    /// Set to the reason if this replica has diverged from the others and stopped.
    pub(super) diverged: OnceLock<String>,
    /// The callback that runs a stored procedure call again if its reads have changed since the
    /// gateway ran it. The SQL layer sets the callback after the node has started.
    pub(crate) procedures: watch::Sender<Option<Arc<dyn Procedures>>>,
}

pub(super) type Missing = (usize, Timestamp, Timestamp);

impl Calvin {
    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        lock(&self.progress)
    }

    /// The current tablet boundaries.
    pub(super) fn tablets(&self) -> Arc<Boundaries> {
        self.history().last()
    }

    pub(super) fn history(&self) -> Arc<BoundaryHistory> {
        Arc::clone(&lock(&self.history))
    }

    pub(super) fn set_history(&self, history: BoundaryHistory) {
        *lock(&self.history) = Arc::new(history);
    }

    /// The visible timestamp: this node has executed all inputs up to it, and no new input can be
    /// ordered at or below it.
    pub(crate) fn visible(&self) -> Timestamp {
        *self.visible.borrow()
    }

    /// The timestamp of the last input in the fully executed prefix of the global order.
    pub(crate) fn last(&self) -> Timestamp {
        self.progress().done.through
    }

    /// Whether each sequencer is led by its preferred leader, as far as this node knows.
    pub(crate) fn has_preferred_leaders(&self) -> bool {
        self.sequencers.iter().all(|it| it.replica.leader() == Some(it.wanted().preferred_leader))
    }

    /// The sequencer with this Raft group id.
    pub(super) fn sequencer(&self, group: TabletId) -> Option<&Arc<Sequencer>> {
        self.sequencers.iter().find(|sequencer| sequencer.replica.group() == group)
    }

    /// Whether this node could supply a checkpoint to `other`. Both must be in the same partition.
    /// This node's rows must be complete and must not have diverged, and its logs must still hold
    /// every input that it has yet to execute.
    pub(crate) fn has_rows_of(&self, other: NodeId, view: &DataSnapshot) -> bool {
        let has_input =
            |index| input_log::truncated(view, index).is_ok_and(|gone| gone <= self.last());
        is_complete(*self.restores.borrow())
            && self.check().is_ok()
            && (0..self.sequencers.len()).all(has_input)
            && self.partitions.other_replicas().any(|same| same == other)
    }

    /// Fails if this replica has diverged from the others.
    pub(crate) fn check(&self) -> Result<()> {
        self.diverged.get().map_or(Ok(()), |why| Err(TxnError::Storage(why.clone())))
    }

    /// Fails if a read at `at` was planned under a schema version that was outdated by then.
    pub(crate) fn check_schema(&self, (table, version): (u64, u64), at: Timestamp) -> Result<()> {
        if version < self.progress().metadata.fences.as_of(table, at) {
            return Err(TxnError::SchemaChanged { table, at: self.visible() });
        }
        Ok(())
    }

    /// Starts a Raft election in each sequencer group whose preferred leader is this node.
    pub(crate) async fn claim_leadership(&self) {
        for sequencer in &self.sequencers {
            if sequencer.wanted().preferred_leader == sequencer.replica.node() {
                sequencer.replica.campaign().await;
            }
        }
    }

    /// The latest epoch that any sequencer has closed, as far as this node knows.
    pub(super) fn newest_epoch(&self) -> Timestamp {
        self.sequencers.iter().map(|it| it.log.head().closed).fold(self.visible(), Ord::max)
    }

    /// Waits until all inputs up to `at` are executed, and returns the visible timestamp.
    pub(super) async fn reached(&self, at: Timestamp) -> Result<Timestamp> {
        let mut visible = self.visible.subscribe();
        loop {
            self.check()?;
            if *visible.borrow() >= at {
                return Ok(self.visible());
            }
            let _span = Span::of(Cause::Replication);
            let large_steps = self.progress().large_steps;
            let shown = Box::pin(visible.wait_for(|visible| *visible >= at));
            let is_late = self.uncertainty.timeout(READ_TIMEOUT, shown).await.is_err();
            if is_late && self.progress().large_steps == large_steps {
                return Err(unavailable("sequenced transactions are not being executed"));
            }
        }
    }

    /// Waits until all inputs up to `at` are executed, and returns a snapshot of the local data.
    pub(super) async fn view(&self, at: Timestamp) -> Result<DataSnapshot> {
        self.reached(at).await?;
        self.snapshot().await
    }

    /// A snapshot of the local data. Waits while a checkpoint is being restored.
    pub(super) async fn snapshot(&self) -> Result<DataSnapshot> {
        loop {
            self.check()?;
            let before = *self.restores.borrow();
            let snapshot = self.data.snapshot()?;
            // The snapshot is complete only if no restore was running or began while it was taken.
            if is_complete(before) && *self.restores.borrow() == before {
                return Ok(snapshot);
            }
            let mut restores = self.restores.subscribe();
            let copied = Box::pin(restores.wait_for(|restores| is_complete(*restores)));
            if !matches!(self.env.timeout(READ_TIMEOUT, copied).await, Ok(Ok(_))) {
                return Err(unavailable("the node is catching up from a checkpoint"));
            }
        }
    }

    /// The catalog version after the last catalog change that this node has executed.
    pub(super) fn catalog_version(&self) -> CatalogVersion {
        CatalogVersion(self.progress().metadata.fences.raised_at(CATALOG_VERSION, Timestamp::MAX))
    }

    /// The nodes that have a tablet's rows, sorted by node id.
    pub(super) fn sorted_holders(&self, tablet: TabletId) -> Vec<NodeId> {
        let mut nodes = self.partitions.holders(tablet);
        nodes.sort_unstable();
        nodes
    }

    /// Whether this node leads the first sequencer, which makes it responsible for cluster-wide
    /// maintenance.
    pub(crate) fn leads_first_sequencer(&self) -> bool {
        self.sequencers.first().is_some_and(|first| first.replica.leader_term().is_some())
    }
}

impl Node {
    /// This node's Calvin state. Panics under another engine, but the callers are Calvin's own
    /// tasks and services, which run only on a Calvin node.
    pub(super) fn calvin(&self) -> &Arc<Calvin> {
        self.engine.state.downcast_ref().expect("the node has the Calvin engine")
    }
}

/// How long a read waits for execution to reach its timestamp.
pub(super) const READ_TIMEOUT: Duration = Duration::from_secs(5);
