//! Implements the traits through which the gateway uses Calvin: reads, concurrency control, commit
//! and maintenance. [`super::layout`] implements splits, merges and moves of tablets.

use std::collections::BTreeMap;
use std::sync::Arc;

use meridian_replication::TabletDescriptor;
use meridian_storage::{DataSnapshot, KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use meridian_truetime_macros::async_impl;

use super::input::Change;
use super::large::sequence_change;
use super::node::Calvin;
use super::{reexecution, reservations, snapshots, transaction, turns};
use crate::api::{
    Age, CommitProtocol, Committed, LockEpoch, OwnWrites, Procedures, ReadAt, Result, TabletLock,
    TabletRead, TabletStatus, TxnLock, WriteRequest, hull,
};
use crate::gateway::Node;
use crate::gateway::engine::{AtomicCommit, ConcurrencyControl, Maintenance, Reads, Route};
use crate::gateway::transaction::Transaction;
use crate::sync::lock;
use crate::tablets::map::{DirectoryRow, system_tablet};

pub(super) struct SnapshotReads(pub(super) Arc<Calvin>);

#[async_impl]
impl Reads for SnapshotReads {
    fn route(&self, tablet: TabletId) -> Route {
        let Some(sequencer) = self.0.sequencer(tablet) else {
            return Route::Copies(self.0.partitions.holders(tablet));
        };
        let mut group = sequencer.wanted();
        // `group` lists the voters that this sequencer's Raft group is meant to have. After
        // recovery from a lost quorum, the actual leader may not be among them. Add it, so that
        // requests can reach it.
        let unlisted = sequencer.replica.leader().filter(|leader| !group.voters.contains(leader));
        group.voters.extend(unlisted);
        Route::Group(Box::new(group))
    }

    fn map_read(&self, _: &Node) -> ReadAt {
        // Every node has the tablet map, and reads its own copy without contacting the sequencers.
        ReadAt::Unconfirmed
    }

    async fn snapshot(&self, node: &Node, _: CommitProtocol) -> Result<Timestamp> {
        snapshots::present(node).await
    }

    async fn check_leads(&self, _: &Node, _: TabletId, _: &KeyRange) -> Result<()> {
        Ok(())
    }

    async fn open_read(
        &self,
        node: &Node,
        tablet: TabletId,
        at: ReadAt,
        ranges: &[KeyRange],
    ) -> Result<TabletRead> {
        let range = &hull(ranges);
        let at = match at {
            ReadAt::Exact(at) => return snapshots::read(node, tablet, at, &[range], None).await,
            ReadAt::Strong { min, .. } => snapshots::present(node).await?.max(min),
            ReadAt::Unconfirmed => self.0.visible(),
        };
        snapshots::read_at_least(node, tablet, at, range).await
    }

    async fn open_locked(
        &self,
        node: &Node,
        tablet: TabletId,
        lock: TxnLock,
        ranges: Vec<KeyRange>,
    ) -> Result<TabletRead> {
        let at = lock.snapshot.unwrap_or_else(|| self.0.visible());
        let read: Vec<&KeyRange> = ranges.iter().collect();
        snapshots::read(node, tablet, at, &read, Some(LockEpoch::NONE)).await
    }

    async fn open_stale(
        &self,
        node: &Node,
        tablet: TabletId,
        at: Timestamp,
        range: &KeyRange,
    ) -> Result<TabletRead> {
        snapshots::read(node, tablet, at, &[range], None).await
    }

    fn check_schema(
        &self,
        _: &Node,
        _: TabletId,
        planned: (u64, u64),
        at: Timestamp,
    ) -> Result<()> {
        self.0.check_schema(planned, at)
    }

    fn safe_time(&self, _: &Node, _: TabletId) -> Option<Timestamp> {
        Some(self.0.visible())
    }

    fn fresh_safe_time(&self, _: &Node, _: TabletId) -> Result<Timestamp> {
        Ok(self.0.visible())
    }
}

pub(super) struct Validation(pub(super) Arc<Calvin>);

#[async_impl]
impl ConcurrencyControl for Validation {
    fn snapshot(&self) -> Option<Timestamp> {
        Some(self.0.visible())
    }

    fn is_catching_up(&self) -> bool {
        lock(&self.0.confirmations.succeeded).is_none()
    }

    fn is_remote(&self, tablet: TabletId) -> bool {
        !self.0.partitions.has(tablet)
    }

    async fn check_reads(&self, txn: &Transaction) -> Result<()> {
        transaction::check_snapshot(txn).await
    }

    async fn reserve(&self, txn: &Transaction, range: &KeyRange) -> Result<()> {
        reservations::reserve(txn, range).await
    }

    fn release(&self, txn: &Transaction) {
        let read = &mut txn.state().read;
        (read.reserved, read.turn) = (None, None);
    }

    async fn await_turn(&self, txn: &Transaction) {
        turns::await_turn(txn).await;
    }
}

pub(super) struct SequencedCommit(pub(super) Arc<Calvin>);

#[async_impl]
impl AtomicCommit for SequencedCommit {
    async fn write(&self, node: &Node, request: WriteRequest, _: Option<Age>) -> Result<Timestamp> {
        let WriteRequest { schema, reads, mutations, .. } = request;
        let change = Change { reads, schema, mutations, ..Change::default() };
        Ok(sequence_change(node, &change).await?.at)
    }

    async fn try_write(&self, node: &Node, request: WriteRequest) -> Result<Timestamp> {
        self.write(node, request, None).await
    }

    async fn commit(&self, txn: &Transaction, writes: OwnWrites, _: usize) -> Result<Committed> {
        transaction::commit(txn, writes.into_changes()?).await
    }

    async fn cancel(&self, txn: &Transaction) -> bool {
        // A transaction cannot be withdrawn once it has been sent to a sequencer.
        txn.state().commit_sent_to.is_none()
    }

    fn set_procedures(&self, procedures: Arc<dyn Procedures>) {
        self.0.procedures.send_replace(Some(procedures));
    }

    fn before_reexecution(&self, node: &Node) -> Result<()> {
        reexecution::refresh_tablet_map(&self.0, &node.tablet_map)
    }
}

pub(super) struct SequencerMaintenance(pub(super) Arc<Calvin>);

#[async_impl]
impl Maintenance for SequencerMaintenance {
    async fn claim_leadership(&self, _: &Node) {
        self.0.claim_leadership().await;
    }

    fn replicas(&self, node: &Node) -> Result<Vec<TabletStatus>> {
        let calvin = &self.0;
        let through = calvin.visible();
        let view = node.storage.data.snapshot()?;
        let nodes = node.current_members().iter().map(|member| member.id).collect();
        let mut tablets = vec![system_tablet(nodes)];
        let live = node.tablet_map.scan_local(&view, through)?.into_iter();
        let live = live.filter_map(DirectoryRow::into_live);
        for mut tablet in live.filter(|tablet| calvin.partitions.has(tablet.id)) {
            // Nodes may have joined or left since the descriptor was stored, so recompute which
            // nodes hold the tablet.
            node.engine.layout.locate(&mut tablet);
            tablets.push(tablet);
        }
        let sizes = view.estimated_sizes(tablets.iter().map(|tablet| &tablet.range))?;
        let status = |(descriptor, size_bytes)| TabletStatus {
            descriptor,
            node: node.id(),
            leader: None,
            term: 0,
            last_index: through.as_nanos(),
            applied_index: through.as_nanos(),
            last_write: calvin.last(),
            size_bytes,
            requests_per_second: None,
        };
        Ok(tablets.into_iter().zip(sizes).map(status).collect())
    }

    fn locks(&self, _: &Node) -> Vec<TabletLock> {
        Vec::new()
    }

    fn groups(&self) -> Option<Vec<TabletDescriptor>> {
        Some(self.0.sequencers.iter().map(|it| it.wanted()).collect())
    }

    fn group(&self, _: &Node, id: TabletId) -> Option<TabletDescriptor> {
        let sequencer = self.0.sequencer(id)?;
        Some(TabletDescriptor { voters: sequencer.replica.status().voters, ..sequencer.wanted() })
    }

    fn leads_map(&self, _: &Node) -> bool {
        self.0.leads_first_sequencer()
    }

    fn has_rows_for(&self, other: NodeId, view: &DataSnapshot) -> bool {
        self.0.has_rows_of(other, view)
    }

    fn check_converged(&self, nodes: &[Arc<Node>]) -> Result<(), String> {
        // All nodes of a partition must have executed the same inputs with the same results, and
        // each sequencer must have its preferred leader.
        let all: BTreeMap<_, _> = nodes.iter().map(|node| (node.id(), node.calvin())).collect();
        for (id, own) in &all {
            own.check().map_err(|error| error.to_string())?;
            for other in own.partitions.other_replicas() {
                let Some(theirs) = all.get(&other) else { continue };
                let done = theirs.progress().done;
                if done != own.progress().done {
                    return Err(format!("the progress or the digests of {id} and {other} differ"));
                }
            }
            if !own.has_preferred_leaders() {
                return Err(format!("{id} knows of a sequencer that isn't led from its region"));
            }
        }
        Ok(())
    }
}
