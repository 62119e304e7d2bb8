//! The tablet map: which tablet covers a key. Its rows are in the system tablet; released names
//! such as [`DirectoryRow`] call it the directory.
//!
//! The directory is rows of the system tablet, one per tablet, and every node keeps a copy of them
//! that may lag, as the rows themselves may lag behind the tablets' own descriptors. Nothing relies
//! on either being right: a tablet refuses keys that it doesn't cover and says what it knows of
//! those who might; a node that is refused learns that, and reads the rows again.
//!
//! A row is written by the tablet's leader whenever the descriptor has changed, and never replaced
//! by one of an older generation. A tablet that is no more leaves a row that says so, for ever: what
//! isn't in the directory may be about to enter it, but what is gone stays gone. A tablet that was
//! split from one whose table was dropped meanwhile never enters it (its leader retires it): whoever
//! dropped the table knew only the other, or the one that had absorbed that.
//!
//! A new table's first tablet is *planned* before the transaction commits that creates the table, for
//! that may write rows to it as well. The commit makes the row a live one. Who has begun the
//! transaction holds a lock on it; when nobody does, the plan is given up (`crate::gateway::reconcile`).

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex};

use meridian_replication::{Generation, Placement, TabletDescriptor};
use meridian_storage::{KeyBuilder, KeyRange, KeyReader, NodeId, TabletId, prefix_end};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::api::{Mutation, TxnError, decode, encode};
use crate::sync::lock;

/// The tablet that holds the catalog and the directory; it exists from the beginning.
pub const SYSTEM_TABLET: TabletId = TabletId::new(1);

/// Root table ids below this belong to the system tablet.
pub const FIRST_USER_TABLE: u64 = 100;

/// The id of a table that is created with the id of a tablet: no two tablets have the same.
#[must_use]
pub fn new_table(tablet: TabletId) -> u64 {
    FIRST_USER_TABLE + tablet.get()
}

/// The tablet with whose id a table was created.
#[must_use]
pub fn first_tablet(table: u64) -> TabletId {
    TabletId::new(table.saturating_sub(FIRST_USER_TABLE))
}

/// The root table id of the directory's rows.
const DIRECTORY: u64 = 99;

/// The root table id of the counter of tablet ids.
const TABLET_IDS: u64 = 98;

/// The key of the counter of tablet ids: the next that is free.
pub(crate) fn tablet_counter_key() -> Vec<u8> {
    KeyBuilder::new().table(TABLET_IDS).finish()
}

/// The key of the membership. It lies just before the directory, so that one scan reads both.
pub(crate) fn membership_key() -> Vec<u8> {
    KeyBuilder::new().table(TABLET_IDS).table(1).finish()
}

/// The key that marks a dropped table as abandoned. It lies between the membership and the directory.
pub(crate) fn abandoned_key(table: u64) -> Vec<u8> {
    KeyBuilder::new().table(TABLET_IDS).table(2).table(table).finish()
}

/// The table of an [`abandoned_key`].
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

/// The key of a tablet's row.
#[must_use]
pub fn directory_key(tablet: TabletId) -> Vec<u8> {
    KeyBuilder::new().table(DIRECTORY).table(tablet.get()).finish()
}

/// A row of the directory.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum DirectoryRow {
    /// The tablet as it was when its leader entered it.
    Live(TabletDescriptor),
    /// The first tablet of a table that is being created.
    Planned {
        /// The tablet.
        descriptor: TabletDescriptor,
        /// When that was, by the clock of whoever does it.
        since: Timestamp,
    },
    /// The tablet is no more.
    Gone {
        /// The tablet.
        tablet: TabletId,
        /// Which absorbed it; none if its table was dropped.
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

    /// A row's value as it is stored.
    ///
    /// # Errors
    /// When it is none.
    pub fn decode(value: &[u8]) -> Result<Self, TxnError> {
        decode(value)
    }
}

/// The mutation of the system tablet that enters a tablet into the directory.
///
/// # Errors
/// When the descriptor can't be encoded.
pub fn directory_put(descriptor: &TabletDescriptor) -> Result<Mutation, TxnError> {
    let row = DirectoryRow::Live(descriptor.clone());
    Ok(Mutation::Put { key: directory_key(descriptor.id), value: encode(&row)? })
}

/// The mutation of the system tablet that says that a tablet's table was dropped, or never created.
pub(crate) fn directory_delete(tablet: TabletId) -> Result<Mutation, TxnError> {
    directory_gone(tablet, None)
}

/// The mutation of the system tablet that says that a tablet is gone, absorbed by another if that is
/// named.
pub(crate) fn directory_gone(
    tablet: TabletId,
    into: Option<TabletId>,
) -> Result<Mutation, TxnError> {
    let row = DirectoryRow::Gone { tablet, into };
    Ok(Mutation::Put { key: directory_key(tablet), value: encode(&row)? })
}

/// A node's copy of the directory.
#[derive(Debug)]
pub(crate) struct TabletMap {
    tablets: Mutex<Arc<Vec<TabletDescriptor>>>,
    /// Each with the tablet that absorbed it, unless its table was dropped.
    gone: Mutex<BTreeMap<TabletId, Option<TabletId>>>,
    /// The tables that were dropped without some of their tablets, and when.
    abandoned: Mutex<BTreeMap<u64, Timestamp>>,
}

impl TabletMap {
    pub(crate) fn new(system: TabletDescriptor) -> Self {
        Self {
            tablets: Mutex::new(Arc::new(vec![system])),
            gone: Mutex::default(),
            abandoned: Mutex::default(),
        }
    }

    /// All tablets as they would be after [learning](Self::learn) these rows.
    pub(crate) fn with(
        &self,
        rows: impl IntoIterator<Item = DirectoryRow>,
    ) -> Vec<TabletDescriptor> {
        let gone = Mutex::new(lock(&self.gone).clone());
        let copy = Self { tablets: Mutex::new(self.all()), gone, abandoned: Mutex::default() };
        copy.learn(rows);
        copy.all().to_vec()
    }

    pub(crate) fn abandon(&self, table: u64, at: Timestamp) {
        lock(&self.abandoned).insert(table, at);
    }

    /// The root table of a range and the time of its DROP, if it was abandoned.
    pub(crate) fn abandoned(&self, range: &KeyRange) -> Option<(u64, Timestamp)> {
        let table = KeyReader::new(&range.start).table().ok()?;
        Some((table, self.abandoned_at(table)?))
    }

    /// Stands in for the fence that an abandoned table's tablets may lack.
    pub(crate) fn check_not_abandoned(&self, table: u64) -> Result<(), TxnError> {
        self.abandoned_at(table).map_or(Ok(()), |at| Err(TxnError::SchemaChanged { table, at }))
    }

    fn abandoned_at(&self, table: u64) -> Option<Timestamp> {
        lock(&self.abandoned).get(&table).copied()
    }

    /// All tablets in the order of their ranges.
    pub(crate) fn all(&self) -> Arc<Vec<TabletDescriptor>> {
        Arc::clone(&lock(&self.tablets))
    }

    /// Whether a tablet is known to be no more.
    pub(crate) fn is_gone(&self, tablet: TabletId) -> bool {
        self.absorber(tablet).is_some()
    }

    /// What became of a tablet that is known to be no more: another absorbed it, or its table was
    /// dropped.
    pub(crate) fn absorber(&self, tablet: TabletId) -> Option<Option<TabletId>> {
        lock(&self.gone).get(&tablet).copied()
    }

    /// Takes in what was read from the rows, or what a tablet said. Of two descriptors of one
    /// tablet, or of two tablets whose ranges overlap, the one of the older generation is dropped;
    /// that may leave a gap, which is filled when somebody knows more.
    pub(crate) fn learn(&self, rows: impl IntoIterator<Item = DirectoryRow>) {
        let mut current = lock(&self.tablets);
        let mut gone = lock(&self.gone);
        let mut all = Vec::clone(&current);
        for row in rows {
            match row {
                DirectoryRow::Live(descriptor) | DirectoryRow::Planned { descriptor, .. } => {
                    all.push(descriptor);
                }
                DirectoryRow::Gone { tablet, into } => {
                    gone.insert(tablet, into);
                }
            }
        }
        all.retain(|descriptor| !gone.contains_key(&descriptor.id));
        all.sort_by_key(|descriptor| (Reverse(descriptor.generation), descriptor.id));
        let mut seen = BTreeSet::new();
        let mut kept: BTreeMap<Vec<u8>, TabletDescriptor> = BTreeMap::new();
        for descriptor in all {
            // What begins last before this one ends is the only one that can overlap it, for those
            // kept don't overlap each other.
            let before = match &descriptor.range.end {
                Some(end) => kept.range::<Vec<u8>, _>(..end).next_back(),
                None => kept.iter().next_back(),
            };
            let overlaps = before.is_some_and(|(_, other)| other.range.overlaps(&descriptor.range));
            if seen.insert(descriptor.id) && !overlaps {
                kept.insert(descriptor.range.start.clone(), descriptor);
            }
        }
        *current = Arc::new(kept.into_values().collect());
    }

    /// Whether any tablet is known that has keys of `range`.
    pub(crate) fn touches(&self, range: &KeyRange) -> bool {
        self.all().iter().any(|descriptor| descriptor.range.overlaps(range))
    }

    pub(crate) fn get(&self, tablet: TabletId) -> Option<TabletDescriptor> {
        self.all().iter().find(|descriptor| descriptor.id == tablet).cloned()
    }

    /// Whether a tablet is known to belong to a global table.
    pub(crate) fn is_global(&self, tablet: TabletId) -> bool {
        self.all().iter().any(|it| it.id == tablet && it.placement.is_global())
    }

    /// The tablets that overlap `range`, in order; `None` unless they cover all of it.
    pub(crate) fn covering(&self, range: &KeyRange) -> Option<Vec<TabletDescriptor>> {
        let all = self.all();
        let mut found: Vec<TabletDescriptor> = Vec::new();
        let mut next = Some(range.start.clone());
        // The tablets are sorted and disjoint, so earlier ones cannot contain the range's start.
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
