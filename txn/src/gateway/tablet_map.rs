//! Looks tablets up in this node's copy of the tablet map, refreshes that copy, and adds new
//! tablets.

use std::sync::Mutex;

use futures::{StreamExt, TryStreamExt, stream};
use meridian_replication::{Generation, PlacementChange, TabletDescriptor};
use meridian_storage::{KeyRange, KeyType, Order, TabletId};
use meridian_truetime::Timestamp;

use super::retry::{RETRY_TIMEOUT, Retry};
use super::system_writes::write_system_for;
use super::{Node, membership};
use crate::api::{Age, Mutation, ReadAt, ReadSet, Result, ScanRequest, TxnError, decode, encode};
use crate::sync::lock;
use crate::tablets::map::{
    DirectoryRow, SYSTEM_TABLET, abandoned_table, directory_key, directory_range, membership_key,
    new_table, table_of, table_range, tablet_counter_key,
};
use crate::tablets::placement::Current;

/// The one tablet that holds `key`.
pub(crate) async fn tablet_of(node: &Node, key: &[u8]) -> Result<TabletDescriptor> {
    let found = node.tablets(&KeyRange::point(key)).await?;
    found.into_iter().next().ok_or(TxnError::NoSuchTablet { tablet: TabletId::new(0) })
}

/// Finds the coordinator of a two-phase commit. Tablets can split and merge, so a transaction names
/// its coordinator by a key, `anchor`: the tablet that now contains that key coordinates. Unlike
/// [`tablet_of`], this also works for a table that was dropped while one of its tablets had no
/// majority. That tablet may still hold commit decisions.
pub(crate) async fn coordinator_of(node: &Node, anchor: &[u8]) -> Result<TabletId> {
    let found = find_tablets(node, &KeyRange::point(anchor)).await?;
    found.first().map(|it| it.id).ok_or(TxnError::NoSuchTablet { tablet: TabletId::new(0) })
}

pub(super) async fn find_tablets(node: &Node, range: &KeyRange) -> Result<Vec<TabletDescriptor>> {
    let mut retry = Retry::new(node, RETRY_TIMEOUT);
    loop {
        if let Some(found) = node.tablet_map.covering(range) {
            return Ok(found);
        }
        node.refresh_directory().await?;
        if let Some(found) = node.tablet_map.covering(range) {
            return Ok(found);
        }
        let gap = TxnError::NoSuchTablet { tablet: TabletId::new(0) };
        if !node.tablet_map.touches(&table_of(range)) {
            return Err(gap);
        }
        retry.back_off(gap).await?;
    }
}

/// Whether the table that contains `key` no longer has any tablets.
pub(crate) async fn is_dropped(node: &Node, key: &[u8]) -> bool {
    let table = table_of(&KeyRange::point(key));
    node.refresh_directory().await.is_ok() && !node.tablet_map.touches(&table)
}

/// How many ranges of the tablet map a refresh reads at once.
const CONCURRENT_SCANS: usize = 32;

/// Reads the rows of the tablet map at one timestamp, each with its commit timestamp. It may omit
/// tombstones that the cache already has. The same scan refreshes the membership and the list of
/// abandoned tables (dropped while a tablet had no majority).
pub(crate) async fn read_rows(node: &Node) -> Result<Vec<(Timestamp, DirectoryRow)>> {
    let mut retry = Retry::new(node, RETRY_TIMEOUT);
    loop {
        match read_snapshot(node).await {
            // Garbage collection has passed the timestamp between two requests.
            Err(error @ TxnError::TooOld { .. }) => retry.back_off(error).await?,
            rows => return rows,
        }
    }
}

async fn read_snapshot(node: &Node) -> Result<Vec<(Timestamp, DirectoryRow)>> {
    let mut ranges = node.tablet_map.ranges_to_scan();
    ranges[0].start = membership_key();
    let mut at = node.engine.reads.map_read(node);
    if ranges.len() > 1 {
        // A strong read waits only for the writes in its range, so this one spans the whole map.
        let range = KeyRange { start: membership_key(), ..directory_range() };
        let scan = ScanRequest { range, at, limit: 1, reverse: false };
        at = ReadAt::Exact(node.scan(SYSTEM_TABLET, scan).await?.at);
    }
    let scans: Vec<_> = ranges.into_iter().map(|range| read_range(node, range, at)).collect();
    stream::iter(scans).buffered(CONCURRENT_SCANS).try_concat().await
}

async fn read_range(
    node: &Node,
    mut range: KeyRange,
    mut at: ReadAt,
) -> Result<Vec<(Timestamp, DirectoryRow)>> {
    let mut rows = Vec::new();
    loop {
        let scan = ScanRequest { range: range.clone(), at, limit: u64::MAX, reverse: false };
        let page = node.scan(SYSTEM_TABLET, scan).await?;
        for row in &page.rows {
            if row.key == membership_key() {
                membership::adopt(node, decode(&row.value)?)?;
            } else if let Some(table) = abandoned_table(&row.key) {
                node.tablet_map.abandon(table, row.ts);
            } else {
                rows.push((row.ts, DirectoryRow::decode(&row.value)?));
            }
        }
        let Some(last) = page.rows.last().filter(|_| page.more) else {
            return Ok(rows);
        };
        range.start.clone_from(&last.key);
        range.start.push(0);
        at = ReadAt::Exact(page.at);
    }
}

/// See [`Node::new_tablet`].
pub(super) fn new_tablet(
    node: &Node,
    id: TabletId,
    range: KeyRange,
    root_key: Vec<(KeyType, Order)>,
    change: PlacementChange,
) -> Result<TabletDescriptor> {
    let placement = node.default_placement().with(change);
    let current = Current { voters: &[], read_only: &[], preferred_leader: node.id() };
    let (target, preferred_leader) = node.roster.allocate(&placement, current)?;
    let mut descriptor = TabletDescriptor {
        id,
        generation: Generation::FIRST,
        range,
        sticky: false,
        root_key,
        voters: target.voters,
        read_only: target.read_only,
        preferred_leader,
        placement,
    };
    node.engine.layout.locate(&mut descriptor);
    Ok(descriptor)
}

/// See [`Node::plan_tablet_for`].
pub(super) async fn plan_tablet(
    node: &Node,
    waiter: Option<Age>,
    root_key: Vec<(KeyType, Order)>,
    change: PlacementChange,
) -> Result<TabletDescriptor> {
    let planned = |id| {
        let range = table_range(new_table(id));
        node.new_tablet(id, range, root_key.clone(), change.clone())
    };
    // All nodes must start the Raft group with the same voters, even if the membership changes meanwhile.
    let stored = Mutex::new(None);
    let planned_row = |id| {
        // A `Planned` row exists so that the tablet's replicas can be removed if CREATE TABLE never
        // commits. Calvin opens no replicas in advance, so it needs no such row. The CREATE TABLE
        // transaction adds the tablet to the map.
        if !node.engine.layout.plans_tablets() {
            return Ok(None);
        }
        let (descriptor, since) = (planned(id)?, node.clock().now().latest);
        *lock(&stored) = Some(descriptor.clone());
        let row = DirectoryRow::Planned { descriptor, since };
        Ok(Some(Mutation::Put { key: directory_key(id), value: encode(&row)? }))
    };
    let id = take_tablet_id(node, waiter, |id| id, planned_row).await?;
    let descriptor = lock(&stored).take().map_or_else(|| planned(id), Ok)?;
    node.tablet_map.learn([DirectoryRow::Live(descriptor.clone())]);
    node.ensure_tablet(&descriptor).await?;
    Ok(descriptor)
}

/// Allocates a tablet id. `choose` maps the lowest free id to the one to take, and `with` supplies
/// a write that commits together with the allocation.
pub(crate) async fn take_tablet_id(
    node: &Node,
    waiter: Option<Age>,
    choose: impl Fn(TabletId) -> TabletId + Send + Sync,
    with: impl Fn(TabletId) -> Result<Option<Mutation>> + Send + Sync,
) -> Result<TabletId> {
    let mut retry = Retry::new(node, RETRY_TIMEOUT);
    let key = tablet_counter_key();
    loop {
        let (at, rows) = node.get(SYSTEM_TABLET, vec![key.clone()], ReadAt::Unconfirmed).await?;
        let row = rows.into_iter().next().flatten();
        let next = match &row {
            Some(row) => decode::<u64>(&row.value)?,
            None => SYSTEM_TABLET.get() + 1,
        };
        let next = choose(TabletId::new(next)).get();
        let seen = (key.clone(), row.map(|row| row.ts));
        let reads = ReadSet { at, keys: vec![seen], ranges: Vec::new() };
        let mut changes = vec![Mutation::Put { key: key.clone(), value: encode(&(next + 1))? }];
        changes.extend(with(TabletId::new(next))?);
        match write_system_for(node, waiter, reads, changes).await {
            Ok(_) => return Ok(TabletId::new(next)),
            // Retry even if the outcome is unknown. If the write did commit, the tablet id that it
            // allocated stays unused. If `with` added a tablet to the map as `Planned`, the
            // periodic `reconcile` task removes it later.
            Err(error @ (TxnError::Conflict | TxnError::Unknown { .. })) => {
                retry.back_off(error).await?;
            }
            Err(error) => return Err(error),
        }
    }
}
