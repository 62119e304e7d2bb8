//! The replicas of tablets on this node: opening, bootstrapping and removing them.

use std::collections::BTreeSet;
use std::sync::Arc;

use meridian_replication::{Generation, TabletDescriptor};
use meridian_storage::{TabletId, WriteBatch};
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::reconfiguration::is_stray;
use super::tablet::context::TabletContext;
use super::tablet::takeover::follow_leadership;
use super::tablet::{
    Tablet, TabletMachine, creation, is_stored, removal, stored_tablets, wanted_record,
};
use crate::api::TxnError;
use crate::gateway::Node;
use crate::sync::lock;

impl Node {
    pub(super) fn open_tablets(&self) -> Vec<Tablet> {
        lock(&self.spanner().tablets).values().cloned().collect()
    }

    /// This node's replica of a tablet.
    pub(super) fn tablet(&self, tablet: TabletId) -> Result<Tablet, TxnError> {
        lock(&self.spanner().tablets).get(&tablet).cloned().ok_or(TxnError::NoSuchTablet { tablet })
    }

    /// Opens the replicas that the disk has.
    pub(super) async fn open_stored(&self) -> Result<(), TxnError> {
        let stored = stored_tablets(&self.storage.data.snapshot()?)?;
        // All of them before any is opened: one that absorbs another when its log is replayed must
        // know that the other is here.
        for descriptor in &stored {
            self.spanner().ownership.hold(descriptor.id, Some(descriptor));
        }
        for descriptor in &stored {
            match self.open_tablet(descriptor, false).await {
                Err(_) if self.spanner().ownership.is_over(descriptor.id) => {}
                opened => opened?,
            }
        }
        Ok(())
    }

    /// Opens this node's replica of a tablet unless it is open: as the data file has it; or born, if
    /// this node is one of the tablet's first members; or else blank, to be filled by the leader.
    /// With `lead`, stands for election.
    pub(super) async fn open_tablet(
        &self,
        descriptor: &TabletDescriptor,
        lead: bool,
    ) -> Result<(), TxnError> {
        let _one_at_a_time = self.spanner().opening.lock().await;
        let tablet = match self.tablet(descriptor.id) {
            Ok(tablet) => {
                self.want(&tablet, descriptor.generation).await?;
                tablet
            }
            Err(_) => self.open_replica(descriptor, None, Timestamp::MIN).await?,
        };
        if lead {
            tablet.replica().campaign().await;
        }
        Ok(())
    }

    /// Remembers as of which generation a leader wants the replica that is here. It counts on what
    /// the replica holds; and the directory may still say that there should be none.
    async fn want(&self, tablet: &Tablet, generation: Generation) -> Result<(), TxnError> {
        if generation <= tablet.wanted() {
            return Ok(());
        }
        let mut batch = WriteBatch::default();
        batch.put_record(wanted_record(tablet.id()), generation.get().to_be_bytes().to_vec());
        self.storage.data.commit(batch)?;
        self.host.flush().await.map_err(|error| TxnError::Internal(error.to_string()))?;
        tablet.set_wanted(generation);
        Ok(())
    }

    /// Opens the replica of a tablet that was just split from one here.
    pub(super) async fn open_child(
        &self,
        parent: TabletId,
        child: &TabletDescriptor,
    ) -> Result<(), TxnError> {
        let _one_at_a_time = self.spanner().opening.lock().await;
        if self.tablet(child.id).is_ok() {
            return Ok(());
        }
        // Its log must not remember what the data file has forgotten: what makes the split again may
        // be gone by then.
        self.host.flush().await.map_err(|error| TxnError::Internal(error.to_string()))?;
        let open = self.tablet(parent).ok();
        let floor = open.as_ref().and_then(Tablet::high_water_mark);
        let inherited = floor.unwrap_or(Timestamp::MIN);
        let opened = self.open_replica(child, Some(parent), inherited).await?;
        if let (Some(parent), Some(_)) = (open, floor) {
            // The followers open theirs when they have applied the split, too.
            parent.replica().send_heartbeat().await;
            self.env().spawn(async move { opened.campaign_until_led().await });
        }
        Ok(())
    }

    async fn open_replica(
        &self,
        descriptor: &TabletDescriptor,
        split_from: Option<TabletId>,
        inherited: Timestamp,
    ) -> Result<Tablet, TxnError> {
        let id = descriptor.id;
        let internal = |error: std::io::Error| TxnError::Internal(error.to_string());
        let stored = is_stored(&self.storage.data.snapshot()?, id)?;
        // What is stored is opened even so: only then can it be removed, or be absorbed as elsewhere.
        if !stored && self.tablet_map.is_gone(id) {
            return Err(TxnError::NoSuchTablet { tablet: id });
        }
        if !stored {
            let claimed =
                self.spanner().ownership.offer(id, descriptor.range.clone(), &BTreeSet::new());
            claimed.map_err(|overlap| TxnError::Unavailable {
                tablet: id,
                reason: overlap.to_string(),
            })?;
            // Of an earlier replica here, whose removal was interrupted.
            self.host.forget(id).await.map_err(internal)?;
            let first_member = descriptor.replicas().any(|node| node == self.id());
            let born = descriptor.generation == Generation::FIRST && first_member;
            let mut batch = if born { creation(descriptor)? } else { WriteBatch::default() };
            batch.put_record(wanted_record(id), descriptor.generation.get().to_be_bytes().to_vec());
            self.storage.data.commit(batch)?;
            // The log must not remember what the data file has forgotten.
            self.host.flush().await.map_err(internal)?;
        }
        // Alone: another replica, which replays its log, may be about to take over its rows.
        let machine = self.host.with_apply_paused(|| {
            if self.spanner().ownership.is_over(id) {
                return Err(TxnError::NoSuchTablet { tablet: id });
            }
            let view = self.storage.data.snapshot()?;
            TabletMachine::open(
                id,
                &view,
                Arc::clone(&self.spanner().ownership),
                self.spanner().events.clone(),
            )
        });
        let machine = Arc::new(machine?);
        let replica = self.host.open(id, Arc::clone(&machine) as Arc<_>, split_from).await;
        let replica = replica.map_err(internal)?;
        let context = TabletContext::new(&self.this()?, replica, machine);
        let tablet = Tablet::new(context, descriptor.clone());
        let follow = follow_leadership(tablet.clone(), inherited);
        self.env().spawn(self.watchdog().vital("the leadership of a tablet", follow));
        lock(&self.spanner().tablets).insert(id, tablet.clone());
        Ok(tablet)
    }

    /// Closes this node's replica of a tablet that is gone, or elsewhere now, and deletes its data.
    pub(super) async fn remove_tablet(&self, tablet: TabletId) -> Result<(), TxnError> {
        let _one_at_a_time = self.spanner().opening.lock().await;
        self.remove_replica(tablet).await
    }

    /// The same, if the directory says so and no leader has wanted the replica meanwhile.
    pub(super) async fn remove_stray(&self, tablet: TabletId) -> Result<(), TxnError> {
        let _one_at_a_time = self.spanner().opening.lock().await;
        if self.tablet(tablet).is_ok_and(|tablet| is_stray(self, &tablet)) {
            tracing::info!(node = %self.id(), %tablet, "removes a replica");
            self.remove_replica(tablet).await?;
        }
        Ok(())
    }

    async fn remove_replica(&self, tablet: TabletId) -> Result<(), TxnError> {
        let removed = lock(&self.spanner().tablets).remove(&tablet);
        if removed.is_none() && !self.spanner().ownership.is_over(tablet) {
            return Ok(());
        }
        let internal = |error: std::io::Error| TxnError::Internal(error.to_string());
        if let Some(removed) = removed.as_ref().filter(|_| self.spanner().ownership.is_over(tablet))
        {
            removed.set_absorbed();
        }
        let retired = |removed: &Tablet| removed.machine().state().is_some_and(|s| s.retired);
        let is_over =
            self.spanner().ownership.is_over(tablet) || removed.as_ref().is_some_and(retired);
        self.host.close(tablet, is_over).await;
        // Alone: another tablet may be about to take over what this one held.
        self.host.with_apply_paused(|| {
            if !self.spanner().ownership.is_over(tablet) {
                let state = removed.as_ref().and_then(|removed| removed.machine().state());
                let own = state.map(|state| self.spanner().ownership.own(&state.descriptor));
                let batch =
                    removal(tablet, own.unwrap_or_default(), &self.storage.data.snapshot()?)?;
                self.storage.data.commit(batch)?;
            }
            self.spanner().ownership.release(tablet);
            Ok::<(), TxnError>(())
        })?;
        // The data file must not come back, after a crash, without the log.
        self.host.flush().await.map_err(internal)?;
        self.host.forget(tablet).await.map_err(internal)
    }
}
