//! Partitioning: which nodes store which tablets (Thomson et al., section 2).
//!
//! Each node has one partition, and each region has all partitions. A region's initial nodes get
//! their partitions round-robin, and a node that joins later gets the partition with the fewest
//! nodes. A tablet's partition is its id modulo the number of partitions, so moving a tablet
//! changes its id. Every node has the system tablet.
//!
//! An *input* is a transaction or maintenance task in the global order. An input that changes
//! tablet boundaries runs alone, so the boundaries are well defined at each position in the order.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Bound;
use std::sync::{Arc, PoisonError, RwLock};
use std::time::Duration;

use meridian_replication::TabletDescriptor;
use meridian_storage::{DataSnapshot, Direction, KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;

use super::input::Change;
use crate::api::{Member, Mutation, ReadSet, Result, TxnError};
use crate::tablets::map::{DirectoryRow, SYSTEM_TABLET, directory_range, system_tablet};
use crate::tablets::membership::{Membership, NodeRecord};

/// Which node has which partition.
#[derive(Debug)]
pub(crate) struct Partitions {
    count: usize,
    /// This node's partition.
    own: usize,
    id: NodeId,
    /// Each node with its partition. This node is first, and the others follow by distance. Nodes
    /// that have long been unresponsive (`is_away`) are last.
    nodes: RwLock<Arc<[(NodeId, usize)]>>,
}

impl Partitions {
    /// Checks that a new cluster with these nodes can have `count` partitions.
    ///
    /// # Errors
    /// When a region has fewer nodes than there are partitions.
    pub(super) fn check(count: usize, members: &[Member]) -> Result<()> {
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

    /// Updates the list of nodes. Existing nodes never change their partitions.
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

    /// Whether there is only one partition, so that every node has all rows.
    pub(super) fn is_unpartitioned(&self) -> bool {
        self.count <= 1
    }

    /// The partition of a tablet, or `None` if every node stores the tablet.
    fn of(&self, tablet: TabletId) -> Option<usize> {
        let number = usize::try_from(tablet.get()).unwrap_or_default();
        (tablet != SYSTEM_TABLET && !self.is_unpartitioned()).then(|| number % self.count)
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

    /// The lowest tablet id `>= least` that maps to the partition of `node`.
    pub(crate) fn next_on(&self, node: NodeId, least: TabletId) -> TabletId {
        let mut numbers = (least.get()..).take(self.count).map(TabletId::new);
        numbers.find(|tablet| self.holders(*tablet).contains(&node)).unwrap_or(least)
    }

    /// The nodes that have a partition, the nearest first.
    pub(super) fn with(&self, partition: usize) -> impl Iterator<Item = NodeId> {
        self.nodes(|own| own == partition).into_iter()
    }

    /// The other nodes of this node's partition, the nearest first.
    pub(crate) fn other_replicas(&self) -> impl Iterator<Item = NodeId> {
        self.with(self.own).skip(1)
    }

    /// The progress of the slowest other partition, or `Timestamp::MAX` if there is none. A
    /// partition's progress is the highest `progress` among its nodes.
    pub(super) fn slowest_other(&self, progress: impl Fn(NodeId) -> Timestamp) -> Timestamp {
        let others = (0..self.count).filter(|partition| *partition != self.own);
        let best = others.filter_map(|partition| self.with(partition).map(&progress).max());
        best.min().unwrap_or(Timestamp::MAX)
    }

    /// Determines the partitions that a transaction reads or writes. `tablets` must include the
    /// transaction's own changes to the tablet boundaries.
    pub(super) fn share(&self, change: &Change, tablets: &Boundaries) -> Participants {
        if self.is_unpartitioned() {
            return Participants { here: true, others: BTreeSet::new(), part: None };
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
        // Every node stores the system tablet (`None` in `touched`) and the schema versions. It
        // takes part if the transaction uses that tablet or raises a schema version (`fences`).
        let here = touched.contains(&None)
            || touched.contains(&Some(self.own))
            || !change.fences.is_empty();
        let part = (!others.is_empty()).then(|| self.part(change, tablets));
        Participants { here, others, part }
    }

    /// The reads and writes of a transaction that fall into this node's partition.
    pub(super) fn part(&self, change: &Change, tablets: &Boundaries) -> Change {
        let is_here = |key: &[u8]| tablets.at(key).is_some_and(|tablet| self.has(tablet));
        let Change { reads, schema, fences, mutations, .. } = change;
        let keys = reads.keys.iter().filter(|(key, _)| is_here(key)).cloned().collect();
        let parts = change.read_ranges().flat_map(|(range, columns)| {
            let own = tablets.parts(range).into_iter().filter(|(tablet, _)| self.has(*tablet));
            own.map(move |(_, part)| (part, columns))
        });
        let (ranges, columns) = parts.unzip();
        Change {
            columns,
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

/// The partitions that take part in an input.
#[derive(Clone, Debug, Default)]
pub(super) struct Participants {
    /// Whether this node's partition takes part.
    pub(super) here: bool,
    /// The other partitions that take part.
    pub(super) others: BTreeSet<usize>,
    /// The local reads and writes, if other partitions take part too.
    pub(super) part: Option<Change>,
}

/// The successive tablet boundaries, each with the timestamp from which they applied. When rows
/// move to another partition, this node keeps a copy for lagging nodes to fetch. It keeps the old
/// boundaries until it deletes that copy.
#[derive(Debug, Default)]
pub(super) struct BoundaryHistory(Vec<(Timestamp, Arc<Boundaries>)>);

impl BoundaryHistory {
    /// Loads the history from the versions of the tablet map, starting at `cleared`. This node has
    /// already deleted the rows that left its partition up to `cleared`, so it needs no older
    /// boundaries.
    pub(super) fn read(
        view: &DataSnapshot,
        partitions: &Partitions,
        cleared: Timestamp,
    ) -> Result<Self> {
        if partitions.is_unpartitioned() {
            return Ok(Self::default());
        }
        let mut changed = BTreeSet::from([cleared]);
        for version in view.versions(&directory_range())? {
            changed.insert(version?.1.max(cleared));
        }
        let read = |at: Timestamp| Ok((at, Arc::new(Boundaries::read(view, at)?)));
        changed.into_iter().map(read).collect::<Result<_>>().map(Self)
    }

    /// The current boundaries.
    pub(super) fn last(&self) -> Arc<Boundaries> {
        self.0.last().map_or_default(|(_, tablets)| Arc::clone(tablets))
    }

    /// Whether the history has boundaries older than the current ones. If so, this node may still
    /// store rows that have moved to other partitions.
    pub(super) fn has_past(&self) -> bool {
        self.0.len() > 1
    }

    /// Whether the history goes back to this timestamp.
    pub(super) fn reach(&self, at: Timestamp) -> bool {
        self.0.first().is_none_or(|(since, _)| *since <= at)
    }

    /// The timestamp of the last change.
    pub(super) fn since(&self) -> Timestamp {
        self.0.last().map_or(Timestamp::MIN, |(since, _)| *since)
    }

    /// This history with one more change.
    pub(super) fn with(&self, since: Timestamp, tablets: Boundaries) -> Self {
        let mut history = self.0.clone();
        history.push((since, Arc::new(tablets)));
        Self(history)
    }

    /// A history with only the current boundaries.
    pub(super) fn present(&self) -> Self {
        Self(self.0.last().cloned().into_iter().collect())
    }

    /// Whether this node can read these ranges at `at`. They must all have been in this node's
    /// partition at `at`, or all be in it now. The latter suffices because rows move with all their
    /// versions.
    pub(super) fn have<'r>(
        &self,
        partitions: &Partitions,
        ranges: impl IntoIterator<Item = &'r KeyRange> + Clone,
        at: Timestamp,
    ) -> bool {
        let then = self.0.iter().rfind(|(since, _)| *since <= at).or_else(|| self.0.first());
        let history = then.into_iter().chain(self.0.last());
        partitions.is_unpartitioned()
            || history.into_iter().any(|(_, tablets)| {
                let mut parts = ranges.clone().into_iter().flat_map(|range| tablets.parts(range));
                parts.all(|(tablet, _)| partitions.has(tablet))
            })
    }
}

/// The tablets in the tablet map at a timestamp, without the system tablet.
pub(crate) fn live(view: &DataSnapshot, at: Timestamp) -> Result<Vec<TabletDescriptor>> {
    let mut tablets = Vec::new();
    for row in view.scan(&directory_range(), at, Direction::Forward)? {
        tablets.extend(DirectoryRow::decode(&row?.value)?.into_live());
    }
    Ok(tablets)
}

/// The range and id of each tablet, by start key.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Boundaries(BTreeMap<Vec<u8>, (KeyRange, TabletId)>);

impl Boundaries {
    /// The boundaries at a timestamp.
    pub(super) fn read(view: &DataSnapshot, at: Timestamp) -> Result<Self> {
        let mut tablets = Self::default();
        tablets.add(&system_tablet(Vec::new()));
        live(view, at)?.iter().for_each(|descriptor| tablets.add(descriptor));
        Ok(tablets)
    }

    fn add(&mut self, descriptor: &TabletDescriptor) {
        let (range, id) = (descriptor.range.clone(), descriptor.id);
        self.0.insert(range.start.clone(), (range, id));
    }

    /// The boundaries after a transaction's writes to the tablet map.
    pub(super) fn with(&self, change: &Change) -> Result<Self> {
        let rows = directory_range();
        let mut written = Vec::new();
        for mutation in change.mutations.iter().filter(|mutation| rows.contains(mutation.key())) {
            if let Mutation::Put { value, .. } | Mutation::Insert { value, .. } = mutation {
                written.push(DirectoryRow::decode(value)?);
            }
        }
        let named: BTreeSet<TabletId> = written.iter().map(DirectoryRow::tablet).collect();
        let mut tablets = self.clone();
        tablets.0.retain(|_, (_, id)| !named.contains(id));
        for row in &written {
            if let DirectoryRow::Live(descriptor) = row {
                tablets.add(descriptor);
            }
        }
        Ok(tablets)
    }

    /// The last tablet that begins at or before a key.
    fn before(&self, key: &[u8]) -> Option<&(KeyRange, TabletId)> {
        let through = (Bound::Unbounded, Bound::Included(key));
        self.0.range::<[u8], _>(through).next_back().map(|(_, tablet)| tablet)
    }

    /// The tablet that contains a key.
    pub(super) fn at(&self, key: &[u8]) -> Option<TabletId> {
        self.before(key).filter(|(range, _)| range.contains(key)).map(|(_, id)| *id)
    }

    /// Splits a range at the tablet boundaries.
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
        let (id, range) = (TabletId::new(id), KeyRange::new(start, Some(end.to_vec())));
        TabletDescriptor { id, range, ..system_tablet(Vec::new()) }
    }

    fn puts(descriptors: &[TabletDescriptor]) -> Change {
        let mutations = descriptors.iter().map(|new| directory_put(new).expect("encodes"));
        Change { mutations: mutations.collect(), ..Change::default() }
    }

    #[test]
    fn each_region_has_every_partition() {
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
        assert_eq!(at(3).other_replicas().map(id).collect::<Vec<_>>(), [1, 5]);
        assert_eq!(at(3).holders(TabletId::new(2))[0].get(), 3, "nobody is nearer");
        let few = Partitions::check(3, &members).expect_err("a has two");
        assert!(few.to_string().contains("a has 2"), "{few}");
    }

    #[test]
    fn participants_are_the_partitions_that_are_read_or_written() {
        let table = table_range(100);
        let [start, end] = [&table.start, table.end.as_ref().expect("it ends")];
        let middle = [start, &[7][..]].concat();
        let whole =
            Boundaries::default().with(&puts(&[descriptor(2, start, end)])).expect("decodes");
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
            let Participants { here, others, part } = partitions.share(change, &tablets);
            (here, others.into_iter().collect::<Vec<_>>(), part.map(|part| part.reads.ranges.len()))
        };
        let reads = ReadSet { ranges: vec![table.clone()], ..ReadSet::default() };
        let reads = Change { reads, ..Change::default() };
        // Nodes 1, 2 and 3 have partitions 0, 1 and 2. The read covers tablet 2 (partition 2) and
        // tablet 3 (partition 0), so node 2 takes no part.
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
