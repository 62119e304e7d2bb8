//! The state of the engine on one node: its replicas of the sequencers, and its execution progress.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock};
use std::time::Duration;

use meridian_replication::net::Transport;
use meridian_replication::{TabletDescriptor, Uncertainty, Watchdog};
use meridian_storage::{DataSnapshot, DataStore, NodeId, TabletId};
use meridian_truetime::{Env, EnvironmentExt, Timestamp};
use tokio::sync::{mpsc, watch};

use super::calendar::Calendar;
use super::events::Event;
use super::groups::unavailable;
use super::input_log;
use super::outcomes::PendingOutcomes;
use super::partitions::{Maps, Partitions, Tablets};
use super::progress::{Confirmations, Progress, is_complete};
use super::reservation_table::ReservationTable;
use super::sequencer::Sequencer;
use super::vote_cache::Votes;
use crate::api::{CATALOG_VERSION, CatalogVersion, Procedures, TxnError};
use crate::gateway::Node;
use crate::sync::lock;
use crate::waits::{Cause, Span};

/// The sequencers as this node has them, and what it has executed.
#[derive(Debug)]
pub(crate) struct Calvin {
    pub(super) env: Env,
    pub(super) uncertainty: Arc<Uncertainty>,
    pub(super) watchdog: Watchdog,
    pub(super) data: DataStore,
    pub(super) transport: Arc<dyn Transport>,
    pub(crate) partitions: Partitions,
    /// Where tablets are, as far as this node has executed, and were.
    pub(super) maps: Mutex<Arc<Maps>>,
    pub(super) votes: Votes,
    pub(super) confirmations: Confirmations,
    pub(super) reservations: ReservationTable,
    pub(super) calendar: Calendar,
    pub(super) sequencers: Vec<Arc<Sequencer>>,
    /// The place of the sequencer of this node's region.
    pub(super) home: usize,
    pub(super) progress: Mutex<Progress>,
    /// Up to here everything is executed here, and nothing more will come.
    pub(super) visible: watch::Sender<Timestamp>,
    /// What input waits for: a sequencer, the last epoch that is known of it, and the one that is wanted.
    pub(super) missing: Mutex<Option<Missing>>,
    pub(super) events: mpsc::UnboundedSender<Event>,
    pub(super) outcomes: PendingOutcomes,
    /// What others have said of how far they are.
    pub(super) told: Mutex<BTreeMap<NodeId, (Timestamp, u64)>>,
    /// How often what is here was about to be replaced by another node's copy, and was ([`checkpoint::is_complete`]).
    pub(super) copies: watch::Sender<u64>,
    /// Why nothing is executed any more.
    pub(super) diverged: OnceLock<String>,
    /// Once the node has them.
    pub(crate) procedures: watch::Sender<Option<Arc<dyn Procedures>>>,
}

pub(super) type Missing = (usize, Timestamp, Timestamp);

impl Calvin {
    pub(super) fn progress(&self) -> MutexGuard<'_, Progress> {
        lock(&self.progress)
    }

    pub(super) fn missing(&self) -> Option<Missing> {
        *lock(&self.missing)
    }

    pub(super) fn set_missing(&self, missing: Option<Missing>) {
        *lock(&self.missing) = missing;
    }

    /// Where tablets are, as far as this node has executed.
    pub(super) fn tablets(&self) -> Arc<Tablets> {
        self.maps().last()
    }

    pub(super) fn maps(&self) -> Arc<Maps> {
        Arc::clone(&lock(&self.maps))
    }

    pub(super) fn set_maps(&self, maps: Maps) {
        *lock(&self.maps) = Arc::new(maps);
    }

    /// Up to here everything is executed here, and nothing more will come.
    pub(crate) fn visible(&self) -> Timestamp {
        *self.visible.borrow()
    }

    /// The last input that was executed, with all before it.
    pub(crate) fn last(&self) -> Timestamp {
        self.progress().done.through
    }

    /// Of all that was decided and written here up to [`Self::last`].
    pub(crate) fn digest(&self) -> u64 {
        self.progress().done.digest
    }

    /// Whether each sequencer is led from its region, as far as this node knows.
    pub(crate) fn is_led_at_home(&self) -> bool {
        self.sequencers.iter().all(|it| it.replica.leader() == Some(it.wanted().preferred_leader))
    }

    /// The sequencer whose group that is.
    pub(super) fn sequencer(&self, group: TabletId) -> Option<&Arc<Sequencer>> {
        self.sequencers.iter().find(|sequencer| sequencer.replica.group() == group)
    }

    /// All sequencers' groups, as they should be.
    pub(crate) fn groups(&self) -> Vec<TabletDescriptor> {
        self.sequencers.iter().map(|sequencer| sequencer.wanted()).collect()
    }

    /// A sequencer's group, as it should be.
    pub(crate) fn descriptor(&self, group: TabletId) -> Option<TabletDescriptor> {
        self.sequencer(group).map(|sequencer| sequencer.wanted())
    }

    /// Whether this node has the same partition as another, and needs no copy itself.
    pub(crate) fn has_rows_of(&self, other: NodeId, view: &DataSnapshot) -> bool {
        let has_input = |place| input_log::floor(view, place).is_ok_and(|gone| gone <= self.last());
        is_complete(*self.copies.borrow())
            && self.check().is_ok()
            && (0..self.sequencers.len()).all(has_input)
            && self.partitions.equals().any(|equal| equal == other)
    }

    /// Refuses to go on if this copy has turned out to be another than the others'.
    pub(crate) fn check(&self) -> Result<(), TxnError> {
        self.diverged.get().map_or(Ok(()), |why| Err(TxnError::Storage(why.clone())))
    }

    /// Refuses to read as of `at` what was planned under an older version of a table's schema than there was then.
    pub(crate) fn check_schema(
        &self,
        (table, version): (u64, u64),
        at: Timestamp,
    ) -> Result<(), TxnError> {
        if version < self.progress().rules.fences.as_of(table, at) {
            return Err(TxnError::SchemaChanged { table, at: self.visible() });
        }
        Ok(())
    }

    /// Stands for election in the sequencer of this node's region, if it should lead that.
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

    /// Waits until everything up to a timestamp is executed; how far that is by then.
    pub(super) async fn reached(&self, at: Timestamp) -> Result<Timestamp, TxnError> {
        let mut visible = self.visible.subscribe();
        loop {
            self.check()?;
            if *visible.borrow() >= at {
                return Ok(self.visible());
            }
            let _span = Span::of(Cause::Replication);
            let strides = self.progress().strides;
            let shown = Box::pin(visible.wait_for(|visible| *visible >= at));
            let is_late = self.uncertainty.timeout(READ, shown).await.is_err();
            if is_late && self.progress().strides == strides {
                return Err(unavailable("sequenced transactions are not being executed"));
            }
        }
    }

    /// What is here once everything up to a timestamp is executed.
    pub(super) async fn view(&self, at: Timestamp) -> Result<DataSnapshot, TxnError> {
        self.reached(at).await?;
        self.snapshot().await
    }

    /// What is here, and not while that is being replaced by a copy.
    pub(super) async fn snapshot(&self) -> Result<DataSnapshot, TxnError> {
        loop {
            self.check()?;
            let before = *self.copies.borrow();
            let snapshot = self.data.snapshot()?;
            // Else something may be missing in it.
            if is_complete(before) && *self.copies.borrow() == before {
                return Ok(snapshot);
            }
            let mut copies = self.copies.subscribe();
            let copied = Box::pin(copies.wait_for(|copies| is_complete(*copies)));
            if !matches!(self.env.timeout(READ, copied).await, Ok(Ok(_))) {
                return Err(unavailable("the node is catching up from a checkpoint"));
            }
        }
    }

    /// The version of the last change that this node has executed.
    pub(super) fn catalog_version(&self) -> CatalogVersion {
        CatalogVersion(self.progress().rules.fences.raised_at(CATALOG_VERSION, Timestamp::MAX))
    }

    /// The nodes that have a tablet's rows, by id.
    pub(super) fn sorted_holders(&self, tablet: TabletId) -> Vec<NodeId> {
        let mut nodes = self.partitions.holders(tablet);
        nodes.sort_unstable();
        nodes
    }

    /// Whether this node leads the first sequencer: it does what one node has to do for all.
    pub(crate) fn is_first(&self) -> bool {
        self.sequencers.first().is_some_and(|first| first.replica.leader_term().is_some())
    }
}

impl Node {
    /// The engine's state. Its tasks and services exist only on a node that runs this engine.
    pub(super) fn calvin(&self) -> &Arc<Calvin> {
        self.engine.state.downcast_ref().expect("the node has the Calvin engine")
    }
}

/// For how long a read waits for what it wants to see.
pub(super) const READ: Duration = Duration::from_secs(5);
