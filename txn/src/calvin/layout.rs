//! Splits, merges and moves of tablets.
//!
//! Under Calvin a tablet has no Raft group. It is only a row of the tablet map, so each split,
//! merge or move is a transaction on that map. The data is divided into *partitions*, and each node
//! stores one of them. A tablet's id decides its partition.

use std::sync::Arc;

use meridian_replication::{Placement, PlacementChange, TabletDescriptor};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use meridian_truetime_macros::async_impl;

use super::node::Calvin;
use crate::api::{ReadAt, ReadSet, Result, TxnError};
use crate::gateway::engine::Layout;
use crate::gateway::retry::{MIN_BACKOFF, RETRY_TIMEOUT, Retry};
use crate::gateway::system_writes::write_system;
use crate::gateway::tablet_map::{self, tablet_of};
use crate::gateway::{Node, admin};
use crate::tablets::map::{
    DirectoryRow, SYSTEM_TABLET, directory_gone, directory_key, directory_put,
};
use crate::tablets::split::divide;

pub(super) struct PartitionLayout(pub(super) Arc<Calvin>);

#[async_impl]
impl Layout for PartitionLayout {
    fn locate(&self, descriptor: &mut TabletDescriptor) {
        // The tablet's partition determines its nodes, so the requested placement is ignored.
        descriptor.voters = self.0.sorted_holders(descriptor.id);
        descriptor.read_only.clear();
        descriptor.placement =
            Placement { voters: descriptor.placement.voters, ..Placement::default() };
    }

    fn plans_tablets(&self) -> bool {
        false
    }

    async fn ensure_tablet(&self, node: &Node, descriptor: &TabletDescriptor) -> Result<()> {
        node.tablet_map.learn([DirectoryRow::Live(descriptor.clone())]);
        Ok(())
    }

    async fn split(
        &self,
        node: &Node,
        _: &TabletDescriptor,
        key: &[u8],
        sticky: bool,
    ) -> Result<TabletId> {
        let retry = Retry::new(node, RETRY_TIMEOUT);
        loop {
            node.refresh_directory().await?;
            let (left, version) = row_of(node, tablet_of(node, key).await?.id).await?;
            let (id, seen) = (left.id, vec![(directory_key(left.id), Some(version))]);
            if left.range.start == key && left.sticky >= sticky {
                return Ok(id);
            }
            let child = node.new_tablet_id().await?;
            let (left, mut right) = divide(left, key, child, sticky)?;
            if let Some(right) = &mut right {
                right.voters = self.0.sorted_holders(child);
            }
            let begins = right.as_ref().map_or(id, |right| right.id);
            let changed: Vec<TabletDescriptor> = [left].into_iter().chain(right).collect();
            let mutations = changed.iter().map(directory_put).collect::<Result<_, _>>()?;
            let reads = ReadSet { keys: seen, ..ReadSet::default() };
            match write_system(node, reads, mutations).await {
                Ok(_) => {
                    node.tablet_map.learn(changed.into_iter().map(DirectoryRow::Live));
                    return Ok(begins);
                }
                Err(TxnError::Conflict) => {
                    retry.pause(MIN_BACKOFF, TxnError::Conflict).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }

    async fn merge(
        &self,
        node: &Node,
        neighbours: (TabletId, TabletId),
        _: Vec<u8>,
        _: Retry<'_>,
    ) -> Result<TabletId> {
        let (left, right) = neighbours;
        let (mut whole, left_version) = row_of(node, left).await?;
        let (gone, right_version) = row_of(node, right).await?;
        if whole.range.end.as_ref() != Some(&gone.range.start) {
            // One of the two tablets was split or merged meanwhile.
            return Err(TxnError::Conflict);
        }
        whole.range.end = gone.range.end;
        whole.generation = whole.generation.max(gone.generation).next();
        let keys = [(left, left_version), (right, right_version)];
        let keys = keys.map(|(tablet, version)| (directory_key(tablet), Some(version))).to_vec();
        let mutations = vec![directory_put(&whole)?, directory_gone(right, Some(left))?];
        write_system(node, ReadSet { keys, ..ReadSet::default() }, mutations).await?;
        let gone = DirectoryRow::Gone { tablet: right, into: Some(left) };
        node.tablet_map.learn([gone, DirectoryRow::Live(whole)]);
        Ok(left)
    }

    async fn place(
        &self,
        node: &Node,
        range: &KeyRange,
        _: PlacementChange,
    ) -> Result<Vec<TabletId>> {
        // There is nothing to change: every region has all rows, and tablets have no leaders.
        Ok(node.tablets(range).await?.into_iter().map(|tablet| tablet.id).collect())
    }

    async fn transfer_leader(&self, _: &Node, _: TabletDescriptor, _: NodeId) -> Result<()> {
        Err(TxnError::refused(
            "under the protocol `calvin` tablets have no leaders",
            "Every region has a copy of everything, and executes every transaction.",
        ))
    }

    async fn move_replica(
        &self,
        node: &Node,
        tablet: TabletId,
        from: NodeId,
        to: NodeId,
    ) -> Result<()> {
        let known = admin::look_up(node, tablet).await?;
        // Check the move against the nodes of the tablet's partition, not its stored placement.
        let (voters, placement) = (self.0.sorted_holders(tablet), Placement::default());
        let now = TabletDescriptor { voters, read_only: Vec::new(), placement, ..known };
        admin::plan_move(node, &now, from, to)?;
        move_tablet(node, &self.0, tablet, to).await
    }
}

/// A tablet's descriptor in the tablet map, with the row's version.
async fn row_of(node: &Node, tablet: TabletId) -> Result<(TabletDescriptor, Timestamp)> {
    let keys = vec![directory_key(tablet)];
    let (_, rows) = node.get(SYSTEM_TABLET, keys, ReadAt::Unconfirmed).await?;
    let row = rows.into_iter().next().flatten();
    let row = row.ok_or(TxnError::NoSuchTablet { tablet })?;
    match DirectoryRow::decode(&row.value)? {
        DirectoryRow::Live(descriptor) => Ok((descriptor, row.ts)),
        _ => Err(TxnError::NoSuchTablet { tablet }),
    }
}

/// Moves a tablet to the partition of node `to`. The tablet gets a new id that maps to that
/// partition.
async fn move_tablet(node: &Node, calvin: &Calvin, tablet: TabletId, to: NodeId) -> Result<()> {
    let there = |least| calvin.partitions.next_on(to, least);
    let id = tablet_map::take_tablet_id(node, None, there, |_| Ok(None)).await?;
    let (old, version) = row_of(node, tablet).await?;
    let (generation, voters) = (old.generation.next(), calvin.sorted_holders(id));
    let new = TabletDescriptor { id, generation, voters, preferred_leader: to, ..old };
    let keys = vec![(directory_key(tablet), Some(version))];
    let mutations = vec![directory_gone(tablet, Some(id))?, directory_put(&new)?];
    write_system(node, ReadSet { keys, ..ReadSet::default() }, mutations).await?;
    let gone = DirectoryRow::Gone { tablet, into: Some(id) };
    node.tablet_map.learn([gone, DirectoryRow::Live(new)]);
    Ok(())
}
