//! The tablet map: which tablet covers a key. Public names such as [`DirectoryRow`] call the map
//! the "directory". They do not refer to Spanner's directories of interleaved rows.
//!
//! The system tablet has one row for each tablet, and every node caches those rows. Both the rows
//! and the caches may be stale. That is safe, because a tablet refuses keys outside its range and
//! returns the descriptors that it knows.
//!
//! A tablet's leader rewrites the tablet's row when the descriptor changes, and never lowers the
//! generation (the descriptor's version). A removed tablet leaves a permanent tombstone, so it
//! cannot be mistaken for a tablet that is not listed yet. If a table is dropped just after a
//! split, the new tablet's leader finds the parent tablet's tombstone, and removes the new tablet
//! too.
//!
//! A new table's first tablet is listed as *planned* before the creating transaction commits, so
//! that the transaction can write to the tablet. The transaction locks the planned row, and its
//! commit makes the row live. If a row is still planned after a grace period and is not locked, the
//! table was never committed, and the tablet is removed (`crate::gateway::reconcile`).
//!
//! A *root table* is one that is not interleaved in another; every key begins with a root table's
//! id. A table is *abandoned* if it was dropped while one of its tablets was unavailable, so that
//! the tablet did not learn of the drop.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use meridian_replication::{Generation, Placement, TabletDescriptor};
use meridian_storage::{
    DataSnapshot, Direction, KeyBuilder, KeyRange, KeyReader, NodeId, TabletId, prefix_end,
};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::tombstones::Tombstones;
use crate::api::{Mutation, Result, TxnError, decode, encode};
use crate::sync::lock;

/// The tablet that holds the catalog and the tablet map. It is created with the cluster.
pub const SYSTEM_TABLET: TabletId = TabletId::new(1);

/// Root table ids below this belong to the system tablet.
pub const FIRST_USER_TABLE: u64 = 100;

/// The id of a new table, derived from the unique id of its first tablet.
#[must_use]
pub fn new_table(tablet: TabletId) -> u64 {
    FIRST_USER_TABLE + tablet.get()
}

/// The inverse of [`new_table`].
#[must_use]
pub fn first_tablet(table: u64) -> TabletId {
    TabletId::new(table.saturating_sub(FIRST_USER_TABLE))
}

/// The root table id of the tablet map.
const DIRECTORY: u64 = 99;

/// The root table id for three kinds of rows: the next free tablet id, the cluster's membership,
/// and the markers of abandoned tables.
const TABLET_IDS: u64 = 98;

/// The key of the row that holds the next free tablet id.
pub(crate) fn tablet_counter_key() -> Vec<u8> {
    KeyBuilder::new().table(TABLET_IDS).finish()
}

/// The key of the row with the cluster's membership. It lies just before the tablet map, so that
/// one scan reads both.
pub(crate) fn membership_key() -> Vec<u8> {
    KeyBuilder::new().table(TABLET_IDS).table(1).finish()
}

/// The key that marks a dropped table as abandoned. It lies between the membership and the tablet
/// map.
pub(crate) fn abandoned_key(table: u64) -> Vec<u8> {
    KeyBuilder::new().table(TABLET_IDS).table(2).table(table).finish()
}

/// The table id in an [`abandoned_key`], or `None` for any other key.
pub(crate) fn abandoned_table(key: &[u8]) -> Option<u64> {
    let mut reader = KeyReader::new(key);
    (reader.table().ok()? == TABLET_IDS && reader.table().ok()? == 2)
        .then(|| reader.table().ok())?
}

/// The keys whose root table is `table`.
#[must_use]
pub fn table_range(table: u64) -> KeyRange {
    let start = KeyBuilder::new().table(table).finish();
    let end = prefix_end(&start);
    KeyRange { start, end }
}

/// The range of the root table in which `range` begins.
pub(crate) fn table_of(range: &KeyRange) -> KeyRange {
    match KeyReader::new(&range.start).table() {
        Ok(table) => table_range(table),
        Err(_) => range.clone(),
    }
}

/// The system tablet of a cluster whose first nodes are `voters`.
pub(crate) fn system_tablet(voters: Vec<NodeId>) -> TabletDescriptor {
    let preferred_leader = voters.first().copied().unwrap_or(NodeId::new(1));
    TabletDescriptor {
        id: SYSTEM_TABLET,
        generation: Generation::FIRST,
        range: KeyRange {
            start: Vec::new(),
            end: Some(KeyBuilder::new().table(FIRST_USER_TABLE).finish()),
        },
        sticky: false,
        root_key: Vec::new(),
        placement: Placement {
            voters: u8::try_from(voters.len()).unwrap_or(u8::MAX),
            ..Placement::default()
        },
        voters,
        read_only: Vec::new(),
        preferred_leader,
    }
}

pub(crate) fn directory_range() -> KeyRange {
    table_range(DIRECTORY)
}

/// The key of a tablet's row in the tablet map.
#[must_use]
pub fn directory_key(tablet: TabletId) -> Vec<u8> {
    KeyBuilder::new().table(DIRECTORY).table(tablet.get()).finish()
}

/// A row of the tablet map.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryRow {
    /// The descriptor that the tablet's leader last published.
    Live(TabletDescriptor),
    /// The first tablet of a table that is being created.
    Planned {
        /// The tablet.
        descriptor: TabletDescriptor,
        /// When the gateway that is creating the table listed the tablet as planned.
        since: Timestamp,
    },
    /// The tablet no longer exists.
    Gone {
        /// The tablet.
        tablet: TabletId,
        /// The tablet that it was merged into; `None` if its table was dropped.
        into: Option<TabletId>,
    },
}

impl DirectoryRow {
    /// The tablet that the row is about.
    pub(crate) fn tablet(&self) -> TabletId {
        match self {
            Self::Live(descriptor) | Self::Planned { descriptor, .. } => descriptor.id,
            Self::Gone { tablet, .. } => *tablet,
        }
    }

    /// The descriptor of a live tablet.
    pub(crate) fn into_live(self) -> Option<TabletDescriptor> {
        match self {
            Self::Live(descriptor) => Some(descriptor),
            Self::Planned { .. } | Self::Gone { .. } => None,
        }
    }

    /// Decodes a stored row.
    ///
    /// # Errors
    /// If the value is malformed.
    pub fn decode(value: &[u8]) -> Result<Self> {
        decode(value)
    }
}

/// The write that puts a descriptor into the tablet map.
///
/// # Errors
/// When the descriptor can't be encoded.
pub fn directory_put(descriptor: &TabletDescriptor) -> Result<Mutation> {
    let row = DirectoryRow::Live(descriptor.clone());
    Ok(Mutation::Put { key: directory_key(descriptor.id), value: encode(&row)? })
}

/// The write that marks a tablet as gone, because its table was dropped or never committed, or because
/// the id belongs to another kind of object.
pub(crate) fn directory_delete(tablet: TabletId) -> Result<Mutation> {
    directory_gone(tablet, None)
}

/// The write that marks a tablet as gone. `into` is the tablet that it was merged into, if any.
pub(crate) fn directory_gone(tablet: TabletId, into: Option<TabletId>) -> Result<Mutation> {
    let row = DirectoryRow::Gone { tablet, into };
    Ok(Mutation::Put { key: directory_key(tablet), value: encode(&row)? })
}

/// A node's cached copy of the tablet map.
#[derive(Debug)]
pub(crate) struct TabletMap {
    tablets: Mutex<Listing>,
    /// The tablets that no longer exist, each with the tablet that it was merged into, if any.
    gone: Mutex<BTreeMap<TabletId, Option<TabletId>>>,
    /// The part of `gone` that scans of the map have returned.
    tombstones: Mutex<Tombstones>,
    /// The abandoned tables, each with the time of its DROP.
    abandoned: Mutex<BTreeMap<u64, Timestamp>>,
}

/// The known tablets in the order of their ranges, with an index.
#[derive(Clone, Debug)]
struct Listing {
    all: Arc<Vec<TabletDescriptor>>,
    positions: BTreeMap<TabletId, usize>,
}

impl Listing {
    fn new(all: Vec<TabletDescriptor>) -> Self {
        let positions = all.iter().map(|it| it.id).zip(0..).collect();
        Self { all: Arc::new(all), positions }
    }

    fn get(&self, tablet: TabletId) -> Option<&TabletDescriptor> {
        self.all.get(*self.positions.get(&tablet)?)
    }

    fn overlapping<'l>(
        &'l self,
        range: &'l KeyRange,
    ) -> impl Iterator<Item = &'l TabletDescriptor> {
        // The tablets are disjoint, so only the last one that starts at or before the range can reach it.
        let first = self.all.partition_point(|it| it.range.start <= range.start).saturating_sub(1);
        let starts_in_time =
            |it: &&TabletDescriptor| range.end.as_ref().is_none_or(|end| it.range.start < *end);
        self.all[first..].iter().take_while(starts_in_time).filter(|it| it.range.overlaps(range))
    }
}

impl TabletMap {
    pub(crate) fn new(system: TabletDescriptor) -> Self {
        Self {
            tablets: Mutex::new(Listing::new(vec![system])),
            gone: Mutex::default(),
            tombstones: Mutex::default(),
            abandoned: Mutex::default(),
        }
    }

    /// The tablets that the cache would hold after [learning](Self::learn) these rows. The cache
    /// itself does not change.
    pub(crate) fn with(
        &self,
        rows: impl IntoIterator<Item = DirectoryRow>,
    ) -> Vec<TabletDescriptor> {
        let gone = Mutex::new(lock(&self.gone).clone());
        let copy = Self {
            tablets: Mutex::new(lock(&self.tablets).clone()),
            gone,
            tombstones: Mutex::default(),
            abandoned: Mutex::default(),
        };
        copy.learn(rows);
        copy.all().to_vec()
    }

    /// The ranges in which a scan of the tablet map can find rows that this cache lacks, in order; at
    /// least one.
    pub(crate) fn ranges_to_scan(&self) -> Vec<KeyRange> {
        let (mut ranges, mut rest) = (Vec::new(), directory_range());
        for run in lock(&self.tombstones).long_runs() {
            let start = std::mem::replace(&mut rest.start, directory_key(run.end));
            ranges.push(KeyRange::new(start, Some(directory_key(run.start))));
        }
        ranges.push(rest);
        ranges
    }

    /// The rows of [`Self::ranges_to_scan`] in this node's own storage.
    pub(crate) fn scan_local(
        &self,
        view: &DataSnapshot,
        at: Timestamp,
    ) -> Result<Vec<DirectoryRow>> {
        let mut rows = Vec::new();
        for range in self.ranges_to_scan() {
            for row in view.scan(&range, at, Direction::Forward)? {
                rows.push(DirectoryRow::decode(&row?.value)?);
            }
        }
        Ok(rows)
    }

    /// As [`Self::learn`], for committed rows from a scan of the map. Later scans may skip their tombstones.
    pub(crate) fn learn_scanned(&self, rows: Vec<(Timestamp, DirectoryRow)>) {
        let gone = rows.iter().filter(|(_, row)| matches!(row, DirectoryRow::Gone { .. }));
        let gone: Vec<TabletId> = gone.map(|(_, row)| row.tablet()).collect();
        // The cache must have a tombstone before another scan skips it.
        self.learn(rows.into_iter().map(|(_, row)| row));
        let mut tombstones = lock(&self.tombstones);
        for tablet in gone {
            tombstones.insert(tablet);
        }
    }

    pub(crate) fn abandon(&self, table: u64, at: Timestamp) {
        lock(&self.abandoned).insert(table, at);
    }

    /// The root table of a range and the time of its DROP, if the table was abandoned.
    pub(crate) fn abandoned(&self, range: &KeyRange) -> Option<(u64, Timestamp)> {
        let table = KeyReader::new(&range.start).table().ok()?;
        Some((table, self.abandoned_at(table)?))
    }

    /// Fails if the table was dropped while one of its tablets was unavailable. That tablet never
    /// learned of the drop, so it would still accept requests for the table.
    pub(crate) fn check_not_abandoned(&self, table: u64) -> Result<()> {
        self.abandoned_at(table).map_or(Ok(()), |at| Err(TxnError::SchemaChanged { table, at }))
    }

    fn abandoned_at(&self, table: u64) -> Option<Timestamp> {
        lock(&self.abandoned).get(&table).copied()
    }

    /// All tablets in the order of their ranges.
    pub(crate) fn all(&self) -> Arc<Vec<TabletDescriptor>> {
        Arc::clone(&lock(&self.tablets).all)
    }

    /// Whether a tablet is known to have been merged away or dropped.
    pub(crate) fn is_gone(&self, tablet: TabletId) -> bool {
        self.absorber(tablet).is_some()
    }

    /// `Some(Some(into))` for a merged tablet, `Some(None)` for a dropped one, and `None` if it is
    /// not known to be gone.
    pub(crate) fn absorber(&self, tablet: TabletId) -> Option<Option<TabletId>> {
        lock(&self.gone).get(&tablet).copied()
    }

    /// Adds rows of the tablet map, or the descriptors that a tablet returned when it refused a
    /// key. If two descriptors have the same id or overlapping ranges, the later generation wins.
    /// That may leave some keys without a known tablet until the next refresh.
    pub(crate) fn learn(&self, rows: impl IntoIterator<Item = DirectoryRow>) {
        let mut current = lock(&self.tablets);
        let mut gone = lock(&self.gone);
        let (mut new, mut has_lost) = (Vec::new(), false);
        for row in rows {
            match row {
                DirectoryRow::Live(descriptor) | DirectoryRow::Planned { descriptor, .. } => {
                    if current.get(descriptor.id) != Some(&descriptor) {
                        new.push(descriptor);
                    }
                }
                DirectoryRow::Gone { tablet, into } => {
                    gone.insert(tablet, into);
                    has_lost |= current.get(tablet).is_some();
                }
            }
        }
        if new.is_empty() && !has_lost {
            return;
        }
        let mut all = Vec::clone(&current.all);
        all.append(&mut new);
        all.retain(|descriptor| !gone.contains_key(&descriptor.id));
        all.sort_by_key(|descriptor| (Reverse(descriptor.generation), descriptor.id));
        let mut seen = BTreeSet::new();
        let mut kept: BTreeMap<Vec<u8>, TabletDescriptor> = BTreeMap::new();
        for descriptor in all {
            // The kept ranges are disjoint, so it is enough to check the last one that starts
            // before this range ends.
            let before = match &descriptor.range.end {
                Some(end) => kept.range::<Vec<u8>, _>(..end).next_back(),
                None => kept.iter().next_back(),
            };
            let overlaps = before.is_some_and(|(_, other)| other.range.overlaps(&descriptor.range));
            if seen.insert(descriptor.id) && !overlaps {
                kept.insert(descriptor.range.start.clone(), descriptor);
            }
        }
        *current = Listing::new(kept.into_values().collect());
    }

    /// Whether any known tablet overlaps `range`.
    pub(crate) fn touches(&self, range: &KeyRange) -> bool {
        lock(&self.tablets).overlapping(range).next().is_some()
    }

    /// The keys of a user's table, if it is known to have tablets. An interleaved table has none.
    pub(crate) fn range_of(&self, table: u64) -> Option<KeyRange> {
        Some(table_range(table)).filter(|range| table >= FIRST_USER_TABLE && self.touches(range))
    }

    /// Whether the root table in which `range` begins was split manually.
    pub(crate) fn has_manual_split(&self, range: &KeyRange) -> bool {
        lock(&self.tablets).overlapping(&table_of(range)).any(|it| it.sticky)
    }

    pub(crate) fn get(&self, tablet: TabletId) -> Option<TabletDescriptor> {
        self.with_descriptor(tablet, TabletDescriptor::clone)
    }

    /// Reads a descriptor without copying it.
    pub(crate) fn with_descriptor<T>(
        &self,
        tablet: TabletId,
        read: impl FnOnce(&TabletDescriptor) -> T,
    ) -> Option<T> {
        lock(&self.tablets).get(tablet).map(read)
    }

    /// Whether a tablet is known to belong to a global table, which has a replica in every region.
    pub(crate) fn is_global(&self, tablet: TabletId) -> bool {
        lock(&self.tablets).get(tablet).is_some_and(|it| it.placement.is_global())
    }

    /// The tablets that overlap `range`, in order; `None` unless they cover all of it.
    pub(crate) fn covering(&self, range: &KeyRange) -> Option<Vec<TabletDescriptor>> {
        let all = self.all();
        let mut found: Vec<TabletDescriptor> = Vec::new();
        let mut next = Some(range.start.clone());
        // The tablets are sorted and disjoint, so begin with the last one that starts at or before
        // `range.start`.
        let first = all.partition_point(|it| it.range.start <= range.start).saturating_sub(1);
        for descriptor in &all[first..] {
            let Some(start) = &next else { break };
            if range.end.as_ref().is_some_and(|end| start >= end) {
                break;
            }
            if descriptor.range.contains(start) {
                next.clone_from(&descriptor.range.end);
                found.push(descriptor.clone());
            }
        }
        let covered = match (&next, &range.end) {
            (None, _) => true,
            (Some(_), None) => false,
            (Some(next), Some(end)) => next >= end,
        };
        covered.then_some(found)
    }
}
