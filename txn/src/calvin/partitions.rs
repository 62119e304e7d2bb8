//! Who has what.
//!
//! The nodes of a region have one copy of everything between them, a *replica group*, or several: each has one *partition*,
//! the nth node of a region that of that number, and they are counted anew where there are more nodes than partitions
//! (Thomson et al., section 2). A node that joins later gets the partition with the fewest nodes. In which partition a tablet lies follows from its number, so that all know it without being
//! told; one that is moved gets a new number. The system tablet is on every node: the catalog, the directory, sequences.
//!
//! Where tablets begin and end is as of a place in the order ([`Tablets`]): it changes with the directory's rows, and nothing
//! else is under way on a node while those are changed.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use meridian_replication::TabletDescriptor;
use meridian_storage::{DataSnapshot, Direction, KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;

use super::input::Change;
use crate::api::{Member, Mutation, ReadSet, TxnError};
use crate::tablets::map::{DirectoryRow, SYSTEM_TABLET, directory_range, system_tablet};
use crate::tablets::membership::{Membership, NodeRecord};

/// Which node has which partition.
#[derive(Debug)]
pub(crate) struct Partitions {
    count: usize,
    /// That of this node.
    own: usize,
    id: NodeId,
    /// Each node with its own: this one, then the nearest first, and those that are away last.
    nodes: RwLock<Arc<[(NodeId, usize)]>>,
}

impl Partitions {
    /// Checks that a new cluster with these nodes can have so many partitions.
    ///
    /// # Errors
    /// When a region has fewer nodes than there are partitions.
    pub(super) fn check(count: usize, members: &[Member]) -> Result<(), TxnError> {
        let mut regions: BTreeMap<&str, usize> = BTreeMap::new();
        for member in members {
            *regions.entry(&member.region).or_default() += 1;
        }
        match regions.iter().find(|(_, nodes)| **nodes < count) {
            None => Ok(()),
            Some((region, nodes)) => Err(TxnError::refused(
                format!(
                    "{count} partitions need as many nodes in each region, and {region} has {nodes}"
                ),
                "Every region has a copy of everything. Use fewer partitions or more nodes.",
            )),
        }
    }

    /// The partitions as the node `own` sees them.
    pub(super) fn new(
        count: usize,
        own: &NodeRecord,
        membership: &Membership,
        members: &[Member],
    ) -> Self {
        let partitions = Self { count, own: own.partition, id: own.id, nodes: RwLock::default() };
        partitions.set_members(membership, members);
        partitions
    }

    /// A node never changes its partition, so this changes only who can be asked.
    pub(super) fn set_members(&self, membership: &Membership, members: &[Member]) {
        let mut others: Vec<(&NodeRecord, Duration)> = members
            .iter()
            .filter(|member| member.id != self.id)
            .filter_map(|member| Some((membership.node(member.id)?, member.round_trip)))
            .collect();
        others.sort_by_key(|(node, round_trip)| (node.is_away, *round_trip, node.id));
        let others = others.into_iter().map(|(node, _)| (node.id, node.partition));
        let nodes = [(self.id, self.own)].into_iter().chain(others).collect();
        *self.nodes.write().unwrap_or_else(PoisonError::into_inner) = nodes;
    }

    /// The nodes whose partitions satisfy a condition.
    fn nodes(&self, wanted: impl Fn(usize) -> bool) -> Vec<NodeId> {
        let nodes = self.nodes.read().unwrap_or_else(PoisonError::into_inner);
        nodes.iter().filter(|(_, partition)| wanted(*partition)).map(|(node, _)| *node).collect()
    }

    pub(super) fn count(&self) -> usize {
        self.count
    }

    /// Whether every node has everything.
    pub(super) fn is_whole(&self) -> bool {
        self.count <= 1
    }

    /// The partition of a tablet; none if every node has it.
    fn of(&self, tablet: TabletId) -> Option<usize> {
        let number = usize::try_from(tablet.get()).unwrap_or_default();
        (tablet != SYSTEM_TABLET && !self.is_whole()).then(|| number % self.count)
    }

    /// Whether this node has a tablet.
    pub(crate) fn has(&self, tablet: TabletId) -> bool {
        self.of(tablet).is_none_or(|partition| partition == self.own)
    }

    /// The nodes that have a tablet, the nearest first.
    pub(crate) fn holders(&self, tablet: TabletId) -> Vec<NodeId> {
        let partition = self.of(tablet);
        self.nodes(|own| partition.is_none_or(|partition| partition == own))
    }

    /// The least number from this one on whose tablet lies on a node.
    pub(crate) fn next_on(&self, node: NodeId, least: TabletId) -> TabletId {
        let mut numbers = (least.get()..).take(self.count).map(TabletId::new);
        numbers.find(|tablet| self.holders(*tablet).contains(&node)).unwrap_or(least)
    }

    /// The nodes that have a partition, the nearest first.
    pub(super) fn with(&self, partition: usize) -> impl Iterator<Item = NodeId> {
        self.nodes(|own| own == partition).into_iter()
    }

    /// The other nodes that have what this one has, the nearest first.
    pub(crate) fn equals(&self) -> impl Iterator<Item = NodeId> {
        self.with(self.own).skip(1)
    }

    /// The least `progress` of any other partition, each judged by its most advanced node.
    pub(super) fn slowest_other(&self, progress: impl Fn(NodeId) -> Timestamp) -> Timestamp {
        let others = (0..self.count).filter(|partition| *partition != self.own);
        let best = others.filter_map(|partition| self.with(partition).map(&progress).max());
        best.min().unwrap_or(Timestamp::MAX)
    }

    /// Who takes part in a change, where tablets are as they are with it.
    pub(super) fn share(&self, change: &Change, tablets: &Tablets) -> Share {
        if self.is_whole() {
            return Share { here: true, others: BTreeSet::new(), part: None };
        }
        let points = change.reads.keys.iter().map(|(key, _)| key.as_slice());
        let points = points.chain(change.mutations.iter().map(Mutation::key));
        let touched = points.filter_map(|key| tablets.at(key));
        let ranges = change.reads.ranges.iter();
        let touched: BTreeSet<TabletId> = touched
            .chain(ranges.flat_map(|range| tablets.parts(range)).map(|part| part.0))
            .collect();
        let touched: BTreeSet<Option<usize>> = touched.into_iter().map(|id| self.of(id)).collect();
        let others: BTreeSet<usize> =
            touched.iter().flatten().copied().filter(|other| *other != self.own).collect();
        // Everybody has to know which plans will do.
        let here = touched.contains(&None)
            || touched.contains(&Some(self.own))
            || !change.fences.is_empty();
        let part = (!others.is_empty()).then(|| self.part(change, tablets));
        Share { here, others, part }
    }

    /// What of a change concerns this node.
    pub(super) fn part(&self, change: &Change, tablets: &Tablets) -> Change {
        let is_here = |key: &[u8]| tablets.at(key).is_some_and(|tablet| self.has(tablet));
        let Change { reads, schema, fences, mutations, call: _ } = change;
        let keys = reads.keys.iter().filter(|(key, _)| is_here(key)).cloned().collect();
        let parts = reads.ranges.iter().flat_map(|range| tablets.parts(range));
        let ranges = parts.filter(|(tablet, _)| self.has(*tablet)).map(|(_, part)| part).collect();
        Change {
            reads: ReadSet { at: reads.at, keys, ranges },
            schema: schema.clone(),
            fences: fences.clone(),
            mutations: mutations
                .iter()
                .filter(|mutation| is_here(mutation.key()))
                .cloned()
                .collect(),
            call: None,
        }
    }
}

/// Who takes part in something.
#[derive(Clone, Debug, Default)]
pub(super) struct Share {
    /// Whether this node does.
    pub(super) here: bool,
    /// Which other partitions do.
    pub(super) others: BTreeSet<usize>,
    /// What of the change concerns this node, unless that is all of it.
    pub(super) part: Option<Change>,
}

/// Where tablets were, by when they came to be so: as far back as rows that have come into other partitions since are still
/// here, for nodes that are behind.
#[derive(Debug, Default)]
pub(super) struct Maps(Vec<(Timestamp, Arc<Tablets>)>);

impl Maps {
    /// What a node finds that starts. `cleared`: from then on, no rows were removed because they are elsewhere.
    pub(super) fn read(
        view: &DataSnapshot,
        partitions: &Partitions,
        cleared: Timestamp,
    ) -> Result<Self, TxnError> {
        if partitions.is_whole() {
            return Ok(Self::default());
        }
        let mut changed = BTreeSet::from([cleared]);
        for version in view.versions(&directory_range())? {
            changed.insert(version?.1.max(cleared));
        }
        let read = |at: Timestamp| Ok((at, Arc::new(Tablets::read(view, at)?)));
        changed.into_iter().map(read).collect::<Result<_, TxnError>>().map(Self)
    }

    /// As they are now.
    pub(super) fn last(&self) -> Arc<Tablets> {
        self.0.last().map(|(_, tablets)| Arc::clone(tablets)).unwrap_or_default()
    }

    /// Whether they were elsewhere before, as far as anybody here remembers.
    pub(super) fn has_past(&self) -> bool {
        self.0.len() > 1
    }

    /// Whether rows that were here at a timestamp still are.
    pub(super) fn reach(&self, at: Timestamp) -> bool {
        self.0.first().is_none_or(|(since, _)| *since <= at)
    }

    /// Since when.
    pub(super) fn since(&self) -> Timestamp {
        self.0.last().map_or(Timestamp::MIN, |(since, _)| *since)
    }

    /// With a change.
    pub(super) fn with(&self, since: Timestamp, tablets: Tablets) -> Self {
        let mut maps = self.0.clone();
        maps.push((since, Arc::new(tablets)));
        Self(maps)
    }

    /// Without what was before.
    pub(super) fn present(&self) -> Self {
        Self(self.0.last().cloned().into_iter().collect())
    }

    /// Whether rows are here as they were at a timestamp: they were here then, or have come since.
    pub(super) fn have<'r>(
        &self,
        partitions: &Partitions,
        ranges: impl IntoIterator<Item = &'r KeyRange> + Clone,
        at: Timestamp,
    ) -> bool {
        let then = self.0.iter().rfind(|(since, _)| *since <= at).or_else(|| self.0.first());
        let maps = then.into_iter().chain(self.0.last());
        partitions.is_whole()
            || maps.into_iter().any(|(_, tablets)| {
                let mut parts = ranges.clone().into_iter().flat_map(|range| tablets.parts(range));
                parts.all(|(tablet, _)| partitions.has(tablet))
            })
    }
}

/// The tablets as the directory has them, but for the system tablet.
pub(crate) fn live(view: &DataSnapshot, at: Timestamp) -> Result<Vec<TabletDescriptor>, TxnError> {
    let mut tablets = Vec::new();
    for row in view.scan(&directory_range(), at, Direction::Forward)? {
        if let DirectoryRow::Live(descriptor) = DirectoryRow::decode(&row?.value)? {
            tablets.push(descriptor);
        }
    }
    Ok(tablets)
}

/// The tablets, by where they begin.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Tablets(BTreeMap<Vec<u8>, (KeyRange, TabletId)>);

impl Tablets {
    /// As they were just when something was done.
    pub(super) fn read(view: &DataSnapshot, at: Timestamp) -> Result<Self, TxnError> {
        let mut tablets = Self::default();
        tablets.add(&system_tablet(Vec::new()));
        live(view, at)?.iter().for_each(|descriptor| tablets.add(descriptor));
        Ok(tablets)
    }

    fn add(&mut self, descriptor: &TabletDescriptor) {
        let (range, id) = (descriptor.range.clone(), descriptor.id);
        self.0.insert(range.start.clone(), (range, id));
    }

    /// As they are with a change.
    pub(super) fn with(&self, change: &Change) -> Result<Self, TxnError> {
        let rows = directory_range();
        let mut written = Vec::new();
        for mutation in change.mutations.iter().filter(|mutation| rows.contains(mutation.key())) {
            if let Mutation::Put { value, .. } | Mutation::Insert { value, .. } = mutation {
                written.push(DirectoryRow::decode(value)?);
            }
        }
        let named = |row: &DirectoryRow| match row {
            DirectoryRow::Live(descriptor) | DirectoryRow::Planned { descriptor, .. } => {
                descriptor.id
            }
            DirectoryRow::Gone { tablet, .. } => *tablet,
        };
        let named: BTreeSet<TabletId> = written.iter().map(named).collect();
        let mut tablets = self.clone();
        tablets.0.retain(|_, (_, id)| !named.contains(id));
        for row in &written {
            if let DirectoryRow::Live(descriptor) = row {
                tablets.add(descriptor);
            }
        }
        Ok(tablets)
    }

    /// The last that begins at a key or before.
    fn before(&self, key: &[u8]) -> Option<&(KeyRange, TabletId)> {
        let through = (Bound::Unbounded, Bound::Included(key));
        self.0.range::<[u8], _>(through).next_back().map(|(_, tablet)| tablet)
    }

    /// The one that has a key.
    pub(super) fn at(&self, key: &[u8]) -> Option<TabletId> {
        self.before(key).filter(|(range, _)| range.contains(key)).map(|(_, id)| *id)
    }

    /// A range, by tablets.
    pub(super) fn parts(&self, range: &KeyRange) -> Vec<(TabletId, KeyRange)> {
        let behind = (Bound::Excluded(range.start.as_slice()), Bound::Unbounded);
        let behind = self.0.range::<[u8], _>(behind).map(|(_, tablet)| tablet);
        let begins = |(tablet, _): &&(KeyRange, TabletId)| {
            range.end.as_ref().is_none_or(|end| tablet.start < *end)
        };
        let all = self.before(&range.start).into_iter().chain(behind.take_while(begins));
        let part = |(tablet, id): &(KeyRange, TabletId)| (*id, tablet.intersect(range));
        all.map(part).filter(|(_, part)| !part.is_empty()).collect()
    }

    pub(super) fn all(&self) -> impl Iterator<Item = &(KeyRange, TabletId)> {
        self.0.values()
    }
}

#[cfg(test)]
mod tests {

    use meridian_replication::{Generation, Placement};

    use super::*;
    use crate::tablets::map::directory_gone;
    use crate::tablets::map::directory_put;
    use crate::tablets::map::table_range;
    use crate::tablets::membership::Contact;

    fn members(regions: &[&str]) -> Vec<Member> {
        let member = |(id, region): (u64, &&str)| Member {
            id: NodeId::new(id),
            region: (*region).to_owned(),
            round_trip: Duration::from_millis(id * 10),
        };
        (1..).zip(regions).map(member).collect()
    }

    fn partitions(count: usize, node: u64, members: &[Member]) -> Partitions {
        Partitions::check(count, members).expect("enough nodes");
        let membership = Membership::configured(members, count, |_| Contact::default());
        let own = membership.node(NodeId::new(node)).expect("a member");
        Partitions::new(count, own, &membership, members)
    }

    fn descriptor(id: u64, start: &[u8], end: &[u8]) -> TabletDescriptor {
        TabletDescriptor {
            id: TabletId::new(id),
            range: KeyRange::new(start, Some(end.to_vec())),
            generation: Generation::FIRST,
            sticky: false,
            root_key: Vec::new(),
            preferred_leader: NodeId::new(1),
            voters: Vec::new(),
            read_only: Vec::new(),
            placement: Placement::default(),
        }
    }

    fn puts(descriptors: &[TabletDescriptor]) -> Change {
        let mutations = descriptors.iter().map(|new| directory_put(new).expect("encodes"));
        Change { mutations: mutations.collect(), ..Change::default() }
    }

    #[test]
    fn each_region_has_everything() {
        let members = members(&["a", "a", "b", "b", "b"]);
        let id = |node: NodeId| node.get();
        let at = |node| partitions(2, node, &members);
        for (tablet, holders) in [(1, [1, 2, 3, 4, 5].as_slice()), (2, &[1, 3, 5]), (3, &[2, 4])] {
            let tablet = TabletId::new(tablet);
            assert_eq!(at(1).holders(tablet).into_iter().map(id).collect::<Vec<_>>(), holders);
            for node in 1..=5 {
                assert_eq!(at(node).has(tablet), holders.contains(&node), "{tablet} on {node}");
            }
        }
        assert_eq!(at(3).equals().map(id).collect::<Vec<_>>(), [1, 5]);
        assert_eq!(at(3).holders(TabletId::new(2))[0].get(), 3, "nobody is nearer");
        let few = Partitions::check(3, &members).expect_err("a has two");
        assert!(few.to_string().contains("a has 2"), "{few}");
    }

    #[test]
    fn who_takes_part_is_who_has_something_of_it() {
        let table = table_range(100);
        let [start, end] = [&table.start, table.end.as_ref().expect("it ends")];
        let middle = [start, &[7][..]].concat();
        let whole = Tablets::default().with(&puts(&[descriptor(2, start, end)])).expect("decodes");
        let split = puts(&[descriptor(2, start, &middle), descriptor(3, &middle, end)]);
        assert!(split.changes_tablets());
        let tablets = whole.with(&split).expect("decodes");
        let parts = tablets.parts(&table);
        assert_eq!(parts.iter().map(|(id, _)| id.get()).collect::<Vec<_>>(), [2, 3]);
        assert_eq!(parts[0].1.end, Some(middle.clone()));
        assert_eq!(tablets.at(&middle).map(TabletId::get), Some(3));
        assert_eq!(tablets.at(end), None);

        let members = members(&["a", "a", "a"]);
        let share = |node, change: &Change| {
            let partitions = partitions(3, node, &members);
            let Share { here, others, part } = partitions.share(change, &tablets);
            (here, others.into_iter().collect::<Vec<_>>(), part.map(|part| part.reads.ranges.len()))
        };
        let reads = ReadSet { ranges: vec![table.clone()], ..ReadSet::default() };
        let reads = Change { reads, ..Change::default() };
        // Tablet 2 is in partition 2, 3 in 0.
        assert_eq!(share(1, &reads), (true, vec![2], Some(1)));
        assert_eq!(share(2, &reads), (false, vec![0, 2], Some(0)));
        assert_eq!(share(3, &reads), (true, vec![0], Some(1)));
        let writes = Mutation::Delete { key: middle };
        let writes = Change { mutations: vec![writes], ..Change::default() };
        assert_eq!(share(1, &writes), (true, vec![], None));
        assert_eq!(share(2, &writes), (false, vec![0], Some(0)));

        let gone = directory_gone(TabletId::new(3), Some(TabletId::new(2))).expect("encodes");
        let mut merge = puts(&[descriptor(2, start, end)]);
        merge.mutations.push(gone);
        assert_eq!(tablets.with(&merge).expect("decodes"), whole);
    }
}
