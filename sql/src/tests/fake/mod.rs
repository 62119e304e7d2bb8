//! Tablets in memory, for tests: one node, the rules of the real ones, no replication.

mod cluster;
mod transaction;

use std::any::Any;
use std::collections::BTreeMap;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use datafusion::arrow::record_batch::RecordBatch;
use datafusion::execution::TaskContext;
use futures::future::BoxFuture;
use futures::stream::{self, StreamExt, TryStreamExt};
use meridian_replication::net::{Incoming, NetError, Outgoing, ServiceName};
use meridian_sql_types::SqlError;
use meridian_storage::{KeyRange, KeyType, NodeId, Order, TabletId};
use meridian_truetime::{CostModel, Env, Timestamp, TtInterval, World};
use meridian_truetime_macros::async_impl;
use meridian_txn::{
    Age, CommitProtocol, DirectoryRow, Generation, Mutation, Placement, PlacementChange, ReadAt,
    Readers, Row, SYSTEM_TABLET, ScanRequest, ScanResult, TabletDescriptor, TxnError, TxnId,
    WriteRequest, directory_put, new_table, row_of, table_range,
};

pub(crate) use self::cluster::FakeCluster;
use self::transaction::FakeTransaction;
use crate::error_mapping::ReadError;
use crate::plan::resources::base_state;
use crate::tablets::fragment::{self, Access, Fragment, Placed, RowView, Visitor};
use crate::tablets::{FragmentRead, Tablets, Transaction, Visit};

/// The versions of one key, oldest first; `None` is a deletion.
type Versions = Vec<(Timestamp, Option<Vec<u8>>)>;

/// Everything in one place.
#[derive(Clone, Debug)]
pub(crate) struct FakeTablets {
    env: Env,
    state: Arc<Mutex<State>>,
    /// A [`TaskContext`]. Types of DataFusion are erased here to keep the build short (see
    /// `docs/development.md`).
    functions: Arc<dyn Any + Send + Sync>,
    /// Rows that fragments have read.
    pub(crate) reads: Arc<AtomicUsize>,
    /// How many more streams of fragments are cut off, after their first batch of rows.
    pub(crate) cuts: Arc<AtomicUsize>,
    readers: Arc<Readers>,
}

#[derive(Debug, Default)]
struct State {
    now: u64,
    rows: BTreeMap<Vec<u8>, Versions>,
    tablets: Vec<TabletDescriptor>,
    /// Errors that the next writes end with.
    failures: Vec<TxnError>,
    last_tablet: u64,
    /// What was asked of the tablets besides reading and writing.
    calls: Vec<String>,
    /// Every [`Fragment`](crate::tablets::fragment::Fragment) that was run.
    fragments: Vec<Box<dyn Any + Send>>,
    writes: Vec<WriteRequest>,
    /// The keys of every request for rows by their keys.
    gets: Vec<Vec<Vec<u8>>>,
    /// Whether a transaction will find that it has lost its locks.
    locks_lost: bool,
    /// Whether the next planned tablet is removed before its transaction locks it.
    plan_lost: bool,
    /// Which versions of each table's schema were the oldest that would do, from when on.
    fences: BTreeMap<u64, BTreeMap<Timestamp, u64>>,
}

impl FakeTablets {
    pub(crate) fn new(world: &World) -> Self {
        let system = TabletDescriptor {
            id: SYSTEM_TABLET,
            generation: Generation::FIRST,
            range: KeyRange { start: Vec::new(), end: Some(table_range(100).start) },
            sticky: false,
            root_key: Vec::new(),
            voters: vec![NodeId::new(1)],
            read_only: Vec::new(),
            preferred_leader: NodeId::new(1),
            placement: Placement::default(),
        };
        let state =
            State { now: 1_790_000_000_000_000_000, tablets: vec![system], ..State::default() };
        let env: Env = world.node(1);
        let functions = base_state(Arc::default(), &env).task_ctx();
        let (state, readers) = (Arc::new(Mutex::new(state)), Arc::default());
        Self { env, state, functions, reads: Arc::default(), cuts: Arc::default(), readers }
    }

    fn call(&self, call: String) {
        self.lock().calls.push(call);
    }

    /// What was asked of the tablets besides reading and writing, since the last time.
    pub(crate) fn take_calls(&self) -> Vec<String> {
        std::mem::take(&mut self.lock().calls)
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.state.lock().expect("no test panics while it holds the lock")
    }

    /// The next write ends with this error, without effect.
    pub(crate) fn fail_next_write(&self, error: TxnError) {
        self.lock().failures.push(error);
    }

    /// The next transaction that asks for its locks has lost them.
    pub(crate) fn lose_locks(&self) {
        self.lock().locks_lost = true;
    }

    /// The next planned tablet is removed at once, as if its statement had stalled.
    pub(crate) fn lose_next_plan(&self) {
        self.lock().plan_lost = true;
    }

    pub(crate) fn take_fragments(&self) -> Vec<Fragment> {
        let fragments = std::mem::take(&mut self.lock().fragments).into_iter();
        fragments.map(|fragment| *fragment.downcast().expect("a fragment")).collect()
    }

    pub(crate) fn take_writes(&self) -> Vec<WriteRequest> {
        std::mem::take(&mut self.lock().writes)
    }

    pub(crate) fn take_gets(&self) -> Vec<Vec<Vec<u8>>> {
        std::mem::take(&mut self.lock().gets)
    }

    /// Splits the tablet that has the key.
    pub(crate) fn split(&self, at: Vec<u8>) {
        let mut state = self.lock();
        let next = state.tablets.iter().map(|t| t.id.get()).max().unwrap_or(0) + 1_000;
        let position =
            state.tablets.iter().position(|t| t.range.contains(&at)).expect("a tablet has it");
        let mut right = state.tablets[position].clone();
        right.id = TabletId::new(next);
        right.range.start.clone_from(&at);
        state.tablets[position].range.end = Some(at);
        state.tablets.push(right);
    }
}

impl State {
    fn tick(&mut self) -> Timestamp {
        self.now += 1_000;
        Timestamp::from_nanos(self.now)
    }

    /// The directory is rows too; here it is derived from them.
    fn sync_directory(&mut self, mutation: &Mutation) {
        let directory = table_range(99);
        match mutation {
            Mutation::Put { key, value } if directory.contains(key) => {
                match DirectoryRow::decode(value).expect("a row of the directory") {
                    DirectoryRow::Live(new) | DirectoryRow::Planned { descriptor: new, .. } => {
                        self.tablets.retain(|t| t.id != new.id);
                        self.tablets.push(new);
                    }
                    DirectoryRow::Gone { tablet, .. } => self.tablets.retain(|t| t.id != tablet),
                }
            }
            _ => {}
        }
    }

    fn check(&self, tablet: TabletId, range: &KeyRange) -> Result<(), TxnError> {
        match self.tablets.iter().find(|t| t.id == tablet) {
            Some(found) if found.range.contains_range(range) => Ok(()),
            _ => Err(TxnError::NoSuchTablet { tablet }),
        }
    }

    fn check_schema(&self, table: u64, version: u64, at: Timestamp) -> Result<(), TxnError> {
        let oldest = self.fences.get(&table).and_then(|fences| fences.range(..=at).next_back());
        if oldest.is_some_and(|(_, oldest)| version < *oldest) {
            return Err(TxnError::SchemaChanged { table, at: Timestamp::from_nanos(self.now) });
        }
        Ok(())
    }

    fn validate(&self, request: &WriteRequest) -> Result<(), TxnError> {
        for mutation in &request.mutations {
            if !self.tablets.iter().any(|tablet| tablet.range.contains(mutation.key())) {
                return Err(TxnError::NoSuchTablet { tablet: request.tablet });
            }
        }
        for (table, version) in &request.schema {
            self.check_schema(*table, *version, Timestamp::MAX)?;
        }
        let newest = |key: &[u8]| self.rows.get(key).and_then(|versions| versions.last());
        for (key, seen) in &request.reads.keys {
            let there = newest(key).filter(|v| v.1.is_some()).map(|v| v.0);
            if there != *seen {
                return Err(TxnError::Conflict);
            }
        }
        for range in &request.reads.ranges {
            let mut inside = self.rows.iter().filter(|(key, _)| range.contains(key));
            if inside.any(|(_, v)| v.last().is_some_and(|v| v.0 > request.reads.at)) {
                return Err(TxnError::Conflict);
            }
        }
        for mutation in &request.mutations {
            if let Mutation::Insert { key, .. } = mutation
                && newest(key).is_some_and(|v| v.1.is_some())
            {
                return Err(TxnError::DuplicateKey { key: key.clone() });
            }
        }
        Ok(())
    }

    fn apply(&mut self, request: &WriteRequest) -> Result<Timestamp, TxnError> {
        self.validate(request)?;
        let at = self.tick();
        for mutation in &request.mutations {
            self.sync_directory(mutation);
            let value = match mutation {
                Mutation::Insert { value, .. } | Mutation::Put { value, .. } => Some(value.clone()),
                Mutation::Delete { .. } => None,
            };
            self.rows.entry(mutation.key().to_vec()).or_default().push((at, value));
        }
        for (table, version) in &request.schema {
            self.fence(*table, *version);
        }
        Ok(at)
    }

    fn fence(&mut self, table: u64, version: u64) {
        let fences = self.fences.entry(table).or_default();
        let oldest = fences.values().next_back().copied().unwrap_or_default();
        fences.insert(Timestamp::from_nanos(self.now), version.max(oldest));
    }

    fn at(&self, at: ReadAt) -> Timestamp {
        match at {
            ReadAt::Exact(at) => at,
            ReadAt::Strong { .. } | ReadAt::Unconfirmed => Timestamp::from_nanos(self.now),
        }
    }

    fn visible(&self, range: &KeyRange, at: Timestamp) -> Vec<Row> {
        let rows = self.rows.iter().filter(|(key, _)| range.contains(key));
        rows.filter_map(|(key, versions)| {
            let (ts, value) = versions.iter().rev().find(|(ts, _)| *ts <= at)?;
            Some(Row { key: key.clone(), ts: *ts, value: value.clone()? })
        })
        .collect()
    }
}

struct FakeView {
    tablets: FakeTablets,
    at: Timestamp,
}

impl RowView for FakeView {
    fn read(&self, range: &KeyRange, reverse: bool, visit: Visitor<'_>) -> Result<(), SqlError> {
        let mut all = self.tablets.lock().visible(range, self.at);
        if reverse {
            all.reverse();
        }
        let last = all.iter().position(|row| !visit(&row.key, &row.value));
        self.tablets.reads.fetch_add(last.map_or(all.len(), |last| last + 1), Ordering::Relaxed);
        Ok(())
    }

    /// Pieces are small here, so that every test of an aggregate has some.
    fn split_points(&self, range: &KeyRange) -> Vec<Vec<u8>> {
        let all = self.tablets.lock().visible(range, self.at);
        let piece = (all.len() / 3).max(7);
        all.into_iter().step_by(piece).skip(1).map(|row| row.key).collect()
    }
}

/// What comes of a fragment if the connection is lost after its first batch of rows.
async fn cut_off(
    mut batches: Placed,
    ranges: Vec<KeyRange>,
    reverse: bool,
) -> Vec<Result<RecordBatch, ReadError>> {
    let (read, left) = match batches.next().await {
        Some(Ok((batch, Some(place)))) => (Some(Ok(batch)), place.rest_of(&ranges, reverse)),
        Some(Ok((_, None))) | None => (None, ranges),
        Some(Err(error)) => (Some(Err(error)), Vec::new()),
    };
    let reason = "It was told so".to_owned();
    let lost = (!left.is_empty()).then(|| Err(ReadError::CutOff { left: Some(left), reason }));
    read.into_iter().chain(lost).collect()
}

impl FakeTablets {
    fn read(
        &self,
        tablet: TabletId,
        fragment: Fragment,
    ) -> BoxFuture<'_, Result<FragmentRead, ReadError>> {
        Box::pin(async move {
            let at = {
                let mut state = self.lock();
                for range in &fragment.ranges {
                    state.check(tablet, range)?;
                }
                let at = match fragment.access {
                    Access::At(at) | Access::Leased(at) => state.at(at),
                    Access::Stale(at) => at,
                    Access::Locked(_) => Timestamp::from_nanos(state.now),
                };
                state.check_schema(fragment.table.id, fragment.table.version, at)?;
                state.fragments.push(Box::new(fragment.clone()));
                at
            };
            // Everything that travels must survive the journey.
            let functions =
                Arc::clone(&self.functions).downcast::<TaskContext>().expect("a context");
            let fragment = Fragment::decode(&fragment.encode()?, &functions)?;
            let view = Arc::new(FakeView { tablets: self.clone(), at });
            let (ranges, reverse) = (fragment.ranges.clone(), fragment.reverse);
            let batches = fragment::run_placed(fragment, view, Arc::clone(&self.env))?;
            let less = |cuts: usize| cuts.checked_sub(1);
            let batches = match self.cuts.try_update(Ordering::Relaxed, Ordering::Relaxed, less) {
                Ok(_) => stream::iter(cut_off(batches, ranges, reverse).await).boxed(),
                Err(_) => batches.map_ok(|(batch, _)| batch).boxed(),
            };
            let visit = Visit { node: NodeId::new(1), round_trips: 0, lock_wait: Duration::ZERO };
            Ok(FragmentRead { at, hold: None, visit, batches })
        })
    }
}

#[async_impl]
impl Tablets for FakeTablets {
    fn env(&self) -> &Env {
        &self.env
    }

    fn now(&self) -> TtInterval {
        let now = self.lock().tick();
        TtInterval { earliest: now, latest: now }
    }

    fn readers(&self) -> &Arc<Readers> {
        &self.readers
    }

    async fn tablets(&self, range: &KeyRange) -> Result<Vec<TabletDescriptor>, TxnError> {
        let state = self.lock();
        let mut found: Vec<_> =
            state.tablets.iter().filter(|t| t.range.overlaps(range)).cloned().collect();
        found.sort_by(|a, b| a.range.start.cmp(&b.range.start));
        if found.is_empty() {
            return Err(TxnError::NoSuchTablet { tablet: TabletId::new(0) });
        }
        Ok(found)
    }

    async fn scan(&self, tablet: TabletId, request: ScanRequest) -> Result<ScanResult, TxnError> {
        let state = self.lock();
        state.check(tablet, &request.range)?;
        let at = state.at(request.at);
        let mut rows = state.visible(&request.range, at);
        if request.reverse {
            rows.reverse();
        }
        let limit = usize::try_from(request.limit).unwrap_or(usize::MAX).min(5);
        let more = rows.len() > limit;
        rows.truncate(limit);
        Ok(ScanResult { at, rows, more })
    }

    async fn get(
        &self,
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    ) -> Result<(Timestamp, Vec<Option<Row>>), TxnError> {
        let mut state = self.lock();
        state.gets.push(keys.clone());
        let at = state.at(at);
        let mut rows = Vec::new();
        for key in keys {
            let range = KeyRange::point(key);
            state.check(tablet, &range)?;
            rows.push(state.visible(&range, at).pop());
        }
        Ok((at, rows))
    }

    fn fragment<'s: 'f, 'f>(
        &'s self,
        tablet: TabletId,
        fragment: Fragment,
    ) -> BoxFuture<'f, Result<FragmentRead, ReadError>> {
        self.read(tablet, fragment)
    }

    fn fragment_near<'s: 'f, 'f>(
        &'s self,
        tablet: TabletId,
        fragment: Fragment,
    ) -> BoxFuture<'f, Result<FragmentRead, ReadError>> {
        self.read(tablet, fragment)
    }

    async fn safe_time_near(&self, _: &[TabletId]) -> Result<Timestamp, TxnError> {
        Ok(Timestamp::from_nanos(self.lock().now))
    }

    fn begin(&self, age: Option<Age>, _: CommitProtocol, after: Timestamp) -> Arc<dyn Transaction> {
        let number = self.env.random();
        let id = TxnId { gateway: NodeId::new(1), number };
        let age = age.unwrap_or(Age { began: Timestamp::from_nanos(self.lock().now), first: id });
        let (buffer, schema) = (Mutex::default(), Mutex::default());
        Arc::new(FakeTransaction { tablets: self.clone(), age, after, buffer, schema })
    }

    async fn new_tablet_id(&self) -> Result<TabletId, TxnError> {
        let mut state = self.lock();
        state.last_tablet = state.last_tablet.max(SYSTEM_TABLET.get()) + 1;
        Ok(TabletId::new(state.last_tablet))
    }

    fn new_tablet(
        &self,
        id: TabletId,
        range: KeyRange,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor, TxnError> {
        Ok(TabletDescriptor {
            id,
            generation: Generation::FIRST,
            range,
            sticky: false,
            root_key,
            voters: vec![NodeId::new(1)],
            read_only: Vec::new(),
            preferred_leader: NodeId::new(1),
            placement: Placement { voters: 3, ..Placement::default() }.with(change),
        })
    }

    async fn plan_tablet(
        &self,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor, TxnError> {
        let id = self.new_tablet_id().await?;
        let planned = self.new_tablet(id, table_range(new_table(id)), root_key, change)?;
        let mut state = self.lock();
        let mut row = directory_put(&planned)?;
        if let (Mutation::Put { value, .. }, true) =
            (&mut row, std::mem::take(&mut state.plan_lost))
        {
            let gone = DirectoryRow::Gone { tablet: id, into: None };
            *value = postcard::to_vec(&gone).expect("encodes");
        }
        state.sync_directory(&row);
        let (at, value) = (state.tick(), row_of(&row).map(|row| row.value));
        state.rows.entry(row.key().to_vec()).or_default().push((at, value));
        Ok(planned)
    }

    async fn split(&self, key: Vec<u8>) -> Result<TabletId, TxnError> {
        self.call(format!("split {key:02x?}"));
        Ok(TabletId::new(7))
    }

    async fn merge(&self, tablet: TabletId) -> Result<TabletId, TxnError> {
        self.call(format!("merge {tablet}"));
        Ok(tablet)
    }

    async fn place(
        &self,
        range: &KeyRange,
        change: PlacementChange,
    ) -> Result<Vec<TabletId>, TxnError> {
        self.call(format!("place {range:?} {change:?}"));
        Ok(vec![TabletId::new(7)])
    }

    async fn transfer_leader(&self, tablet: TabletId, node: NodeId) -> Result<(), TxnError> {
        self.call(format!("transfer {tablet} to {node}"));
        Ok(())
    }

    async fn move_replica(
        &self,
        tablet: TabletId,
        from: NodeId,
        to: NodeId,
    ) -> Result<(), TxnError> {
        self.call(format!("move {tablet} from {from} to {to}"));
        Ok(())
    }

    fn leader(&self, tablet: &TabletDescriptor) -> NodeId {
        tablet.preferred_leader
    }

    fn led_elsewhere(&self, _: TabletId) -> Option<NodeId> {
        None
    }

    fn forget_leader(&self, _: TabletId) {}

    async fn open(&self, to: NodeId, _: ServiceName) -> Result<(Outgoing, Incoming), NetError> {
        Err(NetError::Unreachable { to, reason: "there is one node only".to_owned() })
    }

    fn region(&self, _: NodeId) -> Option<String> {
        Some("us-east".to_owned())
    }
}

/// Runs a test in virtual time.
pub(crate) fn in_world<F: Future<Output = ()>>(test: impl FnOnce(World) -> F) {
    World::run_virtual(0, CostModel::default(), test);
}
