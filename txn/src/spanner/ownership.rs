//! Key-range ownership: which rows of a node's data file belong to which of its replicas.
//!
//! All replicas on a node share one key space, so a Raft snapshot for one of them must not
//! overwrite the rows of another. Current tablets never overlap, but a lagging replica has an
//! outdated range:
//!
//! * A replica that has not applied a split still covers the new tablet's keys. The new tablet's
//!   local replica cannot receive a snapshot until the lagging replica's range has shrunk.
//! * A lagging replica that applies an old merge extends its range. Some of the added keys may
//!   since have been split off into a new tablet, whose snapshot this node already has. Those keys
//!   belong to the replica with the later descriptor generation. The lagging replica skips its
//!   writes to those keys: the versions are already stored, or were garbage collected.
//!   If the later replica is removed first, its rows stay and pass to the lagging one.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Mutex;

use meridian_replication::{Generation, TabletDescriptor};
use meridian_storage::{KeyRange, TabletId};

use crate::sync::lock;

/// The range belongs to another replica on this node.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{holder}, which lags, still holds these rows here")]
pub(crate) struct Overlap {
    pub(crate) holder: TabletId,
}

#[derive(Clone, Debug, Default)]
struct Claim {
    /// The replica's range and generation; `None` until it is initialized.
    held: Option<(KeyRange, Generation)>,
    /// The range of a Raft snapshot that the replica is receiving.
    offered: Option<KeyRange>,
}

/// The key ranges that this node's replicas own.
#[derive(Debug, Default)]
pub(crate) struct Ownership(Mutex<Claims>);

#[derive(Debug, Default)]
struct Claims {
    all: BTreeMap<TabletId, Claim>,
    /// Replicas that were merged into another, and are about to be removed.
    over: BTreeSet<TabletId>,
    /// Whether the ranges of any two replicas overlap.
    shared: bool,
}

impl Claims {
    /// Recomputes `shared` after a replica's range has changed.
    fn update_overlap(&mut self, changed: TabletId) {
        let held = |claim: &Claim| claim.held.as_ref().map(|(range, _)| range.clone());
        if self.shared {
            let mut all: Vec<KeyRange> = self.all.values().filter_map(held).collect();
            all.sort_unstable();
            self.shared = all.windows(2).any(|pair| pair[0].overlaps(&pair[1]));
        } else if let Some(range) = self.all.get(&changed).and_then(held) {
            let others = self.all.iter().filter(|(tablet, _)| **tablet != changed);
            let mut held = others.filter_map(|(_, claim)| claim.held.as_ref());
            self.shared = held.any(|(other, _)| other.overlaps(&range));
        }
    }
}

impl Ownership {
    /// Sets a replica's range. `None` means that the replica is uninitialized.
    pub(crate) fn hold(&self, tablet: TabletId, descriptor: Option<&TabletDescriptor>) {
        let held = descriptor.map(|descriptor| (descriptor.range.clone(), descriptor.generation));
        let mut claims = lock(&self.0);
        claims.all.insert(tablet, Claim { held, offered: None });
        claims.update_overlap(tablet);
    }

    /// The parts of a tablet's range that belong to a local replica of a later generation. This is
    /// almost always empty.
    pub(crate) fn foreign(&self, descriptor: &TabletDescriptor) -> Vec<KeyRange> {
        let claims = lock(&self.0);
        // Fast path: no replicas overlap. `claims.shared` was computed from the recorded ranges, so
        // it applies only if `descriptor` has its recorded range. While a merge is being applied,
        // `descriptor` already has the larger range, which is not recorded yet.
        let recorded = claims.all.get(&descriptor.id).and_then(|claim| claim.held.as_ref());
        if !claims.shared && recorded.is_some_and(|(range, _)| *range == descriptor.range) {
            return Vec::new();
        }
        let ahead = claims.all.values().filter_map(|claim| claim.held.as_ref());
        let ahead = ahead
            .filter(|(range, of)| *of > descriptor.generation && range.overlaps(&descriptor.range));
        ahead.map(|(range, _)| range.intersect(&descriptor.range)).collect()
    }

    /// A tablet's range without the [foreign](Self::foreign) parts.
    pub(crate) fn own(&self, descriptor: &TabletDescriptor) -> Vec<KeyRange> {
        own(&lock(&self.0).all, &descriptor.range, descriptor.generation)
    }

    /// The parts of a replica's range that no other local replica covers. Only these are cleared when it
    /// is removed, because a lagging replica has skipped its own writes to the others.
    pub(crate) fn unshared(&self, tablet: TabletId) -> Vec<KeyRange> {
        let claims = lock(&self.0);
        let held = claims.all.iter().filter_map(|(id, claim)| Some((*id, &claim.held.as_ref()?.0)));
        let own = held.clone().filter(|(id, _)| *id == tablet).map(|(_, range)| range.clone());
        subtract(own.collect(), held.filter(|(id, _)| *id != tablet).map(|(_, other)| other))
    }

    /// Claims `range` for a replica that is about to be created or to receive a Raft snapshot.
    /// Fails if another local replica has claimed any part of it. The replicas of `absorbed`, the
    /// tablets that were merged into `tablet`, are ignored.
    pub(crate) fn offer(
        &self,
        tablet: TabletId,
        range: KeyRange,
        absorbed: &BTreeSet<TabletId>,
    ) -> Result<(), Overlap> {
        let mut claims = lock(&self.0);
        free(&claims.all, tablet, &range, absorbed)?;
        claims.all.entry(tablet).or_default().offered = Some(range);
        Ok(())
    }

    /// The local replicas of these tablets, each with the ranges that it owns.
    pub(crate) fn here(&self, tablets: &BTreeSet<TabletId>) -> Vec<(TabletId, Vec<KeyRange>)> {
        let claims = lock(&self.0);
        let here = claims.all.iter().filter(|(tablet, _)| tablets.contains(tablet));
        let owned = |claim: &Claim| {
            let held = claim.held.as_ref();
            held.map_or_else(Vec::new, |(range, of)| own(&claims.all, range, *of))
        };
        here.map(|(tablet, claim)| (*tablet, owned(claim))).collect()
    }

    /// Records that these replicas were merged into another.
    pub(crate) fn end(&self, tablets: &[TabletId]) {
        let mut claims = lock(&self.0);
        for tablet in tablets {
            claims.all.remove(tablet);
            claims.over.insert(*tablet);
            claims.update_overlap(*tablet);
        }
    }

    /// Whether this replica was merged into another.
    pub(crate) fn is_over(&self, tablet: TabletId) -> bool {
        lock(&self.0).over.contains(&tablet)
    }

    /// Records that a replica was removed.
    pub(crate) fn release(&self, tablet: TabletId) {
        let mut claims = lock(&self.0);
        claims.all.remove(&tablet);
        claims.over.remove(&tablet);
        claims.update_overlap(tablet);
    }
}

fn own(
    claims: &BTreeMap<TabletId, Claim>,
    range: &KeyRange,
    generation: Generation,
) -> Vec<KeyRange> {
    let held = claims.values().filter_map(|claim| claim.held.as_ref());
    subtract(vec![range.clone()], held.filter(|(_, of)| *of > generation).map(|(ahead, _)| ahead))
}

/// What remains of `parts` outside all of `others`.
fn subtract<'a>(parts: Vec<KeyRange>, others: impl Iterator<Item = &'a KeyRange>) -> Vec<KeyRange> {
    others.fold(parts, |parts, other| parts.iter().flat_map(|part| part.without(other)).collect())
}

fn free(
    claims: &BTreeMap<TabletId, Claim>,
    tablet: TabletId,
    range: &KeyRange,
    absorbed: &BTreeSet<TabletId>,
) -> Result<(), Overlap> {
    let overlaps = |claim: &Claim| {
        let held = claim.held.as_ref().map(|(range, _)| range);
        held.into_iter().chain(&claim.offered).any(|claimed| claimed.overlaps(range))
    };
    let other = claims
        .iter()
        .find(|(other, claim)| **other != tablet && !absorbed.contains(other) && overlaps(claim));
    match other {
        Some((&holder, _)) => Err(Overlap { holder }),
        None => Ok(()),
    }
}

#[cfg(test)]
mod tests {

    use super::*;
    use crate::tablets::map::system_tablet;

    fn range(start: u8, end: u8) -> KeyRange {
        KeyRange { start: vec![start], end: Some(vec![end]) }
    }

    const PARENT: TabletId = TabletId::new(2);
    const CHILD: TabletId = TabletId::new(3);

    fn tablet(id: TabletId, start: u8, end: u8, splits: u64) -> TabletDescriptor {
        let (generation, range) = (Generation::from(splits), range(start, end));
        TabletDescriptor { id, generation, range, ..system_tablet(Vec::new()) }
    }

    #[test]
    fn overlapping_keys_belong_to_the_later_generation() {
        let (ownership, none) = (Ownership::default(), BTreeSet::new());
        ownership.hold(PARENT, Some(&tablet(PARENT, 0, 3, 6)));
        // The parent's replica lags at generation 6, with keys 0..3. The child's replica arrives as
        // a Raft snapshot of the later generation 11, with keys 3..5.
        ownership.offer(CHILD, range(3, 5), &none).expect("nobody's");
        let child = tablet(CHILD, 3, 5, 11);
        ownership.hold(CHILD, Some(&child));
        // The lagging parent now applies a merge from before the child existed, and grows to 0..9.
        // The child keeps 3..5, because its generation is later.
        let parent = tablet(PARENT, 0, 9, 7);
        assert_eq!(ownership.foreign(&parent), [range(3, 5)], "while the merge is being applied");
        ownership.hold(PARENT, Some(&parent));
        assert_eq!(ownership.own(&parent), [range(0, 3), range(5, 9)]);
        assert_eq!(ownership.own(&child), [range(3, 5)]);
        assert_eq!(ownership.foreign(&parent), [range(3, 5)]);
        assert_eq!(ownership.foreign(&child), []);
        assert_eq!(ownership.here(&BTreeSet::from([PARENT])), [(PARENT, ownership.own(&parent))]);
        let parent = tablet(PARENT, 0, 3, 8);
        ownership.hold(PARENT, Some(&parent));
        assert_eq!(ownership.foreign(&parent), []);
        assert!(!lock(&ownership.0).shared);
    }

    #[test]
    fn a_removal_keeps_the_rows_that_another_replica_covers() {
        let ownership = Ownership::default();
        ownership.hold(CHILD, None);
        assert_eq!(ownership.unshared(CHILD), []);
        ownership.hold(CHILD, Some(&tablet(CHILD, 3, 7, 11)));
        assert_eq!(ownership.unshared(CHILD), [range(3, 7)]);
        // The lagging parent applies a merge, and will later split off the child again.
        ownership.hold(PARENT, Some(&tablet(PARENT, 0, 5, 7)));
        assert_eq!(ownership.unshared(CHILD), [range(5, 7)]);
        assert_eq!(ownership.unshared(PARENT), [range(0, 3)]);
        ownership.release(CHILD);
        assert_eq!(ownership.unshared(PARENT), [range(0, 5)]);
    }

    #[test]
    fn a_child_waits_for_a_parent_that_lags() {
        let (ownership, none) = (Ownership::default(), BTreeSet::new());
        ownership.hold(PARENT, Some(&tablet(PARENT, 0, 9, 1)));
        ownership.hold(CHILD, None);
        assert_eq!(ownership.offer(CHILD, range(5, 9), &none), Err(Overlap { holder: PARENT }));
        // The parent receives a Raft snapshot from after its split at key 5. That frees 5..9 for
        // the child, but only once the snapshot is installed (`hold`).
        ownership.offer(PARENT, range(0, 5), &none).expect("its own rows");
        assert!(ownership.offer(CHILD, range(5, 9), &none).is_err(), "the image is not there yet");
        ownership.hold(PARENT, Some(&tablet(PARENT, 0, 5, 1)));
        ownership.offer(CHILD, range(5, 9), &none).expect("nobody's");
        assert_eq!(ownership.offer(PARENT, range(0, 9), &none), Err(Overlap { holder: CHILD }));
        ownership.release(CHILD);
        ownership.offer(PARENT, range(0, 9), &none).expect("nobody's again");
    }

    #[test]
    fn a_merged_replica_does_not_block_a_snapshot() {
        let (ownership, none) = (Ownership::default(), BTreeSet::new());
        let absorbed = BTreeSet::from([CHILD]);
        ownership.hold(PARENT, Some(&tablet(PARENT, 0, 5, 1)));
        ownership.hold(CHILD, Some(&tablet(CHILD, 5, 9, 1)));
        assert!(ownership.offer(PARENT, range(0, 9), &none).is_err());
        ownership.offer(PARENT, range(0, 9), &absorbed).expect("the child is no more");
        assert_eq!(ownership.here(&absorbed), [(CHILD, vec![range(5, 9)])]);
        ownership.end(&[CHILD]);
        assert!(ownership.is_over(CHILD) && !ownership.is_over(PARENT));
        ownership.release(CHILD);
        assert!(!ownership.is_over(CHILD));
    }
}
