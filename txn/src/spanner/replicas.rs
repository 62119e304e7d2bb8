//! The replicas of tablets on this node: opening, bootstrapping and removing them.
//!
//! Opening and removing must not be canceled halfway. That would leave stored state or a claim on
//! keys without an open replica, and only an open replica is ever removed. Requests therefore use
//! [`Replicas::open_detached`]; the other methods are for tasks that run until the node stops.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use meridian_replication::{Generation, TabletDescriptor};
use meridian_storage::{KeyRange, TabletId, WriteBatch};
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};
use tokio::sync::mpsc::UnboundedSender;

use super::ownership::Ownership;
use super::tablet::context::TabletContext;
use super::tablet::takeover::follow_leadership;
use super::tablet::{
    Event, Tablet, TabletMachine, creation, is_stored, removal, stored_tablets, wanted_record,
};
use crate::api::{Result, TxnError};
use crate::detached;
use crate::gateway::Node;
use crate::sync::lock;
use crate::tablets::map::SYSTEM_TABLET;

#[derive(Debug)]
pub(super) struct Replicas {
    /// Copied on write, because periodic tasks iterate over it.
    tablets: Mutex<Arc<BTreeMap<TabletId, Tablet>>>,
    /// Held while a replica is opened or removed.
    opening: Arc<tokio::sync::Mutex<()>>,
    ownership: Arc<Ownership>,
    /// Where the replicas' state machines report splits and other changes.
    events: UnboundedSender<Event>,
}

impl Replicas {
    pub(super) fn new(events: UnboundedSender<Event>) -> Self {
        let (tablets, opening, ownership) = Default::default();
        Self { tablets, opening, ownership, events }
    }

    pub(super) fn all(&self) -> Arc<BTreeMap<TabletId, Tablet>> {
        Arc::clone(&lock(&self.tablets))
    }

    pub(super) fn get(&self, tablet: TabletId) -> Result<Tablet> {
        lock(&self.tablets).get(&tablet).cloned().ok_or(TxnError::NoSuchTablet { tablet })
    }

    /// Drops the handles of all replicas when the node stops.
    pub(super) fn clear(&self) {
        *lock(&self.tablets) = Arc::default();
    }

    /// Opens the replicas that are stored on disk.
    pub(super) async fn open_stored(&self, node: &Node) -> Result<()> {
        let stored = stored_tablets(&node.storage.data.snapshot()?)?;
        // Register all key ranges before opening any replica. An opened replica may replay a merge
        // from its log, and then asks `ownership` whether the merged tablet has a replica here.
        for descriptor in &stored {
            self.ownership.hold(descriptor.id, Some(descriptor));
        }
        for descriptor in &stored {
            match self.open(node, descriptor).await {
                Err(_) if self.ownership.is_over(descriptor.id) => {}
                opened => opened?,
            }
        }
        Ok(())
    }

    /// Opens this node's replica of a tablet, unless it is already open. If no replica is stored, a
    /// founding member of the tablet creates the initial state, and any other node's replica waits
    /// for a Raft snapshot.
    pub(super) async fn open(&self, node: &Node, descriptor: &TabletDescriptor) -> Result<()> {
        let _one_at_a_time = self.opening.lock().await;
        self.ensure_open(node, descriptor).await.map(drop)
    }

    /// Like [`Self::open`], for a request that may be canceled. If `lead` is set, the replica starts an election.
    pub(super) async fn open_detached(
        &self,
        node: Arc<Node>,
        descriptor: TabletDescriptor,
        lead: bool,
    ) -> Result<()> {
        // Lock first, so that repeated requests do not pile up tasks while the disk stalls.
        let one_at_a_time = Arc::clone(&self.opening).lock_owned().await;
        let (env, tablet) = (Arc::clone(node.env()), descriptor.id);
        let work = async move {
            let _one_at_a_time = one_at_a_time;
            let opened = node.spanner().replicas.ensure_open(&node, &descriptor).await?;
            if lead {
                opened.replica().campaign().await;
            }
            Ok(())
        };
        if mutants::is("opening-canceled") {
            return work.await;
        }
        let stopped = || TxnError::Unavailable { tablet, reason: "the node has stopped".into() };
        detached::run(&env, work).await.ok_or_else(stopped)?
    }

    /// The caller holds `opening`.
    async fn ensure_open(&self, node: &Node, descriptor: &TabletDescriptor) -> Result<Tablet> {
        let Ok(tablet) = self.get(descriptor.id) else {
            return self.open_replica(node, descriptor, None, Timestamp::MIN).await;
        };
        record_wanted(node, &tablet, descriptor.generation).await?;
        Ok(tablet)
    }

    /// Opens the replica of a tablet that was just split from a local one.
    pub(super) async fn open_child(
        &self,
        node: &Node,
        parent: TabletId,
        child: &TabletDescriptor,
    ) -> Result<()> {
        let _one_at_a_time = self.opening.lock().await;
        if self.get(child.id).is_ok() {
            return Ok(());
        }
        // Flush the child's initial state, which the split wrote, before the child's log gets
        // entries. Crash recovery cannot rely on replaying the split, because the parent's replica
        // may have been removed from this node by then.
        node.flush().await?;
        let open = self.get(parent).ok();
        let mark = open.as_ref().and_then(Tablet::high_water_mark);
        let inherited = mark.unwrap_or(Timestamp::MIN);
        let opened = self.open_replica(node, child, Some(parent), inherited).await?;
        if let (Some(parent), Some(_)) = (open, mark) {
            // Only a leader has a high-water mark, so this node leads the parent. Send the parent's
            // commit index now, so that its followers apply the split, open their replicas of the
            // child, and can vote in the child's first election.
            parent.replica().send_heartbeat().await;
            node.env().spawn(async move { opened.campaign_until_led().await });
        }
        Ok(())
    }

    async fn open_replica(
        &self,
        node: &Node,
        descriptor: &TabletDescriptor,
        split_from: Option<TabletId>,
        inherited: Timestamp,
    ) -> Result<Tablet> {
        let id = descriptor.id;
        let internal = |error: std::io::Error| TxnError::Internal(error.to_string());
        let stored = is_stored(&node.storage.data.snapshot()?, id)?;
        // A stored replica is opened even if its tablet is gone, because only an open replica can
        // be removed or merged.
        if !stored && node.tablet_map.is_gone(id) {
            return Err(TxnError::NoSuchTablet { tablet: id });
        }
        if !stored {
            let claimed = self.ownership.offer(id, descriptor.range.clone(), &BTreeSet::new());
            claimed.map_err(|overlap| TxnError::Unavailable {
                tablet: id,
                reason: overlap.to_string(),
            })?;
            // Delete any log that an interrupted removal of an earlier replica has left.
            node.host.forget(id).await.map_err(internal)?;
            let first_member = descriptor.replicas().any(|peer| peer == node.id());
            let is_bootstrap = descriptor.generation == Generation::FIRST && first_member;
            let mut batch =
                if is_bootstrap { creation(descriptor)? } else { WriteBatch::default() };
            batch.put_record(wanted_record(id), descriptor.generation.get().to_be_bytes().to_vec());
            node.storage.data.commit(batch)?;
            // The initial state must be durable before the log gets entries.
            node.flush().await?;
        }
        // Pause the apply loop, because another replica may be replaying a merge that takes over
        // these rows.
        let machine = node.host.with_apply_paused(|| {
            if self.ownership.is_over(id) {
                return Err(TxnError::NoSuchTablet { tablet: id });
            }
            let view = node.storage.data.snapshot()?;
            TabletMachine::open(id, &view, Arc::clone(&self.ownership), self.events.clone())
        });
        let machine = Arc::new(machine?);
        let replica = node.host.open(id, Arc::clone(&machine) as Arc<_>, split_from).await;
        let replica = replica.map_err(internal)?;
        let context = TabletContext::new(&node.this()?, replica, machine);
        let tablet = Tablet::new(context, descriptor.clone());
        let follow = follow_leadership(tablet.clone(), inherited);
        node.env().spawn(node.watchdog().vital("the leadership of a tablet", follow));
        Arc::make_mut(&mut lock(&self.tablets)).insert(id, tablet.clone());
        Ok(tablet)
    }

    /// Closes this node's replica of a tablet, and deletes its data.
    pub(super) async fn remove(&self, node: &Node, tablet: TabletId) -> Result<()> {
        let _one_at_a_time = self.opening.lock().await;
        self.remove_replica(node, tablet).await
    }

    /// Removes a replica if it is still [stray](is_stray) once the `opening` lock is held.
    pub(super) async fn remove_stray(&self, node: &Node, tablet: TabletId) -> Result<()> {
        let _one_at_a_time = self.opening.lock().await;
        if self.get(tablet).is_ok_and(|tablet| is_stray(node, &tablet)) {
            tracing::info!(node =  %node.id(), %tablet, "removing a replica");
            self.remove_replica(node, tablet).await?;
        }
        Ok(())
    }

    /// Describes a tablet's state or rows that are stored on this node, and belong to no open
    /// replica. Both are normal while a replica is being opened or removed.
    pub(super) fn find_orphan(&self, node: &Node) -> Result<Option<String>> {
        let (view, open) = (node.storage.data.snapshot()?, self.all());
        let mut stored = stored_tablets(&view)?;
        if let Some(closed) = stored.iter().find(|it| !open.contains_key(&it.id)) {
            return Ok(Some(format!("the state of {}", closed.id)));
        }
        stored.sort_unstable_by(|a, b| a.range.cmp(&b.range));
        let ends =
            std::iter::once(Some(Vec::new())).chain(stored.iter().map(|it| it.range.end.clone()));
        let starts = stored.iter().map(|it| Some(it.range.start.clone())).chain([None]);
        let gaps = ends.zip(starts).filter_map(|(start, end)| Some(KeyRange::new(start?, end)));
        for gap in gaps.filter(|gap| !gap.is_empty()) {
            if !view.is_vacant(&gap)? {
                return Ok(Some(format!("rows in {gap:?}")));
            }
        }
        Ok(None)
    }

    async fn remove_replica(&self, node: &Node, tablet: TabletId) -> Result<()> {
        let removed = Arc::make_mut(&mut lock(&self.tablets)).remove(&tablet);
        if removed.is_none() && !self.ownership.is_over(tablet) {
            return Ok(());
        }
        let internal = |error: std::io::Error| TxnError::Internal(error.to_string());
        if let Some(removed) = removed.as_ref().filter(|_| self.ownership.is_over(tablet)) {
            removed.set_absorbed();
        }
        let retired = |removed: &Tablet| removed.machine().state().is_some_and(|s| s.retired);
        let is_over = self.ownership.is_over(tablet) || removed.as_ref().is_some_and(retired);
        node.host.close(tablet, is_over).await;
        // Pause the apply loop, because another replica may be applying a merge that takes over
        // these rows.
        node.host.with_apply_paused(|| {
            if !self.ownership.is_over(tablet) {
                let rows = self.ownership.unshared(tablet);
                let batch = removal(tablet, rows, &node.storage.data.snapshot()?)?;
                node.storage.data.commit(batch)?;
            }
            self.ownership.release(tablet);
            Ok::<(), TxnError>(())
        })?;
        // Make the deletion durable first. Otherwise a crash could restore the replica's state
        // without its log.
        node.flush().await?;
        node.host.forget(tablet).await.map_err(internal)
    }
}

/// Durably records that a leader with this descriptor `generation` asked this node to open the
/// replica. Descriptors up to that generation may not list this node yet, and the record keeps
/// `is_stray` from treating them as a reason to remove the replica.
async fn record_wanted(node: &Node, tablet: &Tablet, generation: Generation) -> Result<()> {
    if generation <= tablet.wanted() {
        return Ok(());
    }
    let mut batch = WriteBatch::default();
    batch.put_record(wanted_record(tablet.id()), generation.get().to_be_bytes().to_vec());
    node.storage.data.commit(batch)?;
    node.flush().await?;
    tablet.set_wanted(generation);
    Ok(())
}

/// Whether this node's replica is no longer needed: the tablet is gone, or its latest descriptor
/// does not list this node. That descriptor counts only if it is newer than the last request to
/// open the replica (`Tablet::wanted`).
pub(crate) fn is_stray(node: &Node, tablet: &Tablet) -> bool {
    let id = tablet.id();
    let listing = |it: &TabletDescriptor| (it.generation, it.replicas().any(|at| at == node.id()));
    let own = tablet.machine().with_state(|state| listing(&state.descriptor));
    let latest = match id {
        // Keep the system tablet's replica until the descriptor in the cluster membership stops
        // listing this node. If the replica were removed sooner, a restart could recreate it from
        // that descriptor.
        SYSTEM_TABLET => node.membership().system.as_ref().map(listing),
        _ => node
            .tablet_map
            .with_descriptor(id, listing)
            .into_iter()
            .chain(own)
            .max_by_key(|it| it.0),
    };
    node.tablet_map.is_gone(id)
        || latest.is_some_and(|(generation, is_listed)| !is_listed && generation > tablet.wanted())
}
