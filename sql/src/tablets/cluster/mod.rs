//! The tablets of a cluster: local leaders are called directly, others over the network.
//!
//! A fragment goes to its tablet's leader as one stream of the service `"sql"`. The leader answers
//! with a header (the read timestamp, or an error) and then the batches in Arrow's IPC format. A
//! later error is the last message. A read of one key is a call instead ([`keyed`]).
//!
//! Each batch carries a resume key. If the leader or the connection fails, the gateway continues
//! from there at the new leader, because a snapshot is the same everywhere. A partial aggregate
//! depends on all rows, so it is restarted instead. That is impossible once it exceeds [`HELD`]
//! bytes, because the gateway has then passed on its first batches.
//!
//! Trait methods whose futures hold DataFusion's types forward to plain functions instead of being
//! `async`, which keeps the build short (see `docs/development.md`).

mod keyed;
pub(crate) mod transaction;

use std::sync::atomic::{AtomicU32, Ordering};
use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::execution::TaskContext;
use futures::future::BoxFuture;
use futures::stream;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use meridian_replication::Uncertainty;
use meridian_replication::net::{Incoming, NetError, Outgoing, Service, ServiceError, ServiceName};
use meridian_sql_types::SqlError;
use meridian_storage::{DataSnapshot, Direction, KeyRange, KeyType, NodeId, Order, TabletId};
use meridian_truetime::{Env, Moment, Timestamp, TtInterval};
use meridian_truetime_macros::async_impl;
use meridian_txn::waits::Span;
use meridian_txn::{
    Age, CatalogVersion, ClockStamp, CommitProtocol, LeasedRead, LockEpoch, LostGroup, Node,
    PlacementChange, ReadAt, ReadRanges, Readers, ReplicaCheck, Row, ScanRequest, ScanResult,
    TabletDescriptor, TabletRead, TxnError, TxnLock,
};
use serde::{Deserialize, Serialize};

use self::transaction::ClusterTransaction;
use super::fragment::rows_read::RowsRead;
use super::fragment::{Access, Fragment, Place, Placed, RowView, Visitor};
use super::serialization::{decode, encode, read_batch, write_batch};
use super::{FragmentRead, Tablets, Transaction, Visit, fragment};
use crate::error_mapping::{ReadError, txn_error};

/// The name of the service that runs fragments.
pub(crate) const SERVICE: &str = "sql";
/// How long a gateway waits for a leader's header.
const HEADER: Duration = Duration::from_secs(5);

/// An aggregate over one tablet runs in at most this many threads, each of which reads at least this much.
const MAX_PIECES: u64 = 4;
const MIN_PIECE_BYTES: u64 = 2 << 20;

/// The tablets of a cluster, through one of its nodes.
#[derive(Clone, Debug)]
pub(crate) struct ClusterTablets {
    node: Arc<Node>,
}

impl ClusterTablets {
    pub(crate) fn new(node: Arc<Node>) -> Self {
        Self { node }
    }

    /// Runs a fragment wherever its tablet is, and notes what it reads if that is asked for.
    async fn fragment_noted(
        &self,
        tablet: TabletId,
        fragment: &Fragment,
        read: Option<&ReadRanges>,
    ) -> Result<FragmentRead, ReadError> {
        let trips = &AtomicU32::default();
        let attempt = |node| self.fragment_at(node, tablet, fragment, trips, read);
        Ok(self.node.at_leader(tablet, attempt).await??.0)
    }

    /// Runs a fragment of a global table at the nearest replica, if that has a read lease. Also returns
    /// the end of the lease.
    async fn read_leased(
        &self,
        tablet: TabletId,
        fragment: &Fragment,
        at: ReadAt,
    ) -> Option<(FragmentRead, Timestamp)> {
        let holder = self.node.lease_holder(tablet)?;
        let fragment = Fragment { access: Access::Leased(at), ..fragment.clone() };
        let trips = AtomicU32::default();
        let attempt = Box::pin(self.fragment_at(holder, tablet, &fragment, &trips, None));
        self.node.at_lease_holder(holder, attempt).await?.ok()
    }

    /// Runs a fragment at `leader`, if that can serve it. Also returns [`Opened::until`].
    async fn fragment_at(
        &self,
        leader: NodeId,
        tablet: TabletId,
        fragment: &Fragment,
        trips: &AtomicU32,
        read: Option<&ReadRanges>,
    ) -> Result<Result<(FragmentRead, Timestamp), ReadError>, TxnError> {
        let noting = || read.map(|read| Noting::new(fragment, read.clone()));
        let lost = |reason: &str| TxnError::Unavailable { tablet, reason: reason.to_owned() };
        let uncertainty = self.node.uncertainty();
        if leader == self.node.id() {
            let opening = Box::pin(open(&self.node, tablet, fragment.clone()));
            let opened = uncertainty.timeout(HEADER, opening).await;
            let opened = opened.map_err(|_| lost("its leader did not answer in time"))??;
            return Ok(opened
                .map(|(header, batches)| header.read(leader, trips, noted(batches, noting()))));
        }
        if let Some(request) = keyed::Request::of(tablet, fragment) {
            trips.fetch_add(1, Ordering::Relaxed);
            if let (opened, Some(row)) = request.ask(&self.node, leader).await? {
                let batches =
                    fragment::run_placed(fragment.clone(), Arc::new(row), Arc::clone(self.env()));
                let read = batches.map(|it| opened.read(leader, trips, noted(it, noting())));
                return Ok(read.map_err(ReadError::from));
            }
        }
        let request = match fragment.encode().map(|fragment| Request {
            tablet,
            fragment,
            stamp: self.node.stamp(),
        }) {
            Ok(request) => request,
            Err(error) => return Ok(Err(error.into())),
        };
        trips.fetch_add(1, Ordering::Relaxed);
        let span = Span::begin();
        let failed = |error: &NetError| lost(&error.to_string());
        let (outgoing, mut incoming) =
            self.node.transport().open(leader, SERVICE).await.map_err(|e| failed(&e))?;
        let request = encode(&request)?;
        uncertainty.expect_transfer(request.len());
        outgoing.send(request).await.map_err(|e| failed(&e))?;
        let header = uncertainty.timeout(HEADER, incoming.next()).await;
        let (header, served, stamp) = match header {
            Err(_) => return Err(lost("its leader did not answer in time")),
            Ok(None) => return Err(lost("its leader ended the stream")),
            Ok(Some(Err(error))) => return Err(failed(&error)),
            Ok(Some(Ok(header))) => decode::<(Header, _, _)>(&header)?,
        };
        span.answered(served);
        self.node.observe(stamp);
        match header {
            Ok(opened) => {
                let batches = receive(outgoing, incoming, fragment, noting());
                Ok(Ok(opened.read(leader, trips, batches)))
            }
            Err(ReadError::Txn(error)) => Err(error),
            Err(error) => Ok(Err(error)),
        }
    }
}

#[derive(Serialize, Deserialize)]
struct Request {
    tablet: TabletId,
    fragment: Vec<u8>,
    stamp: ClockStamp,
}

/// How a fragment was opened.
#[derive(Serialize, Deserialize)]
struct Opened {
    at: Timestamp,
    hold: Option<LockEpoch>,
    lock_wait: Duration,
    /// Up to this timestamp a read lease keeps the rows as they are; `at` without one.
    until: Timestamp,
}

type Header = Result<Opened, ReadError>;
type Batches = BoxStream<'static, Result<RecordBatch, ReadError>>;

impl Opened {
    fn read(self, node: NodeId, trips: &AtomicU32, batches: Batches) -> (FragmentRead, Timestamp) {
        let Self { at, hold, lock_wait, until } = self;
        let visit = Visit { node, round_trips: trips.load(Ordering::Relaxed), lock_wait };
        (FragmentRead { at, hold, visit, batches }, until)
    }
}

/// Each is sent with the number of rows that were read for it.
#[derive(Serialize, Deserialize)]
enum Message {
    Batch(Vec<u8>, Option<Place>),
    Failed(ReadError),
    /// That was all. A stream that ends without it was cut off.
    End,
}

/// A stream of batches that are on their way.
struct Receiving {
    /// Holding it keeps the stream's other direction open; dropping both cancels the fragment.
    _outgoing: Outgoing,
    incoming: Incoming,
    ranges: Vec<KeyRange>,
    reverse: bool,
    /// How far they are read, once a batch has come.
    place: Option<Place>,
    rows_read: RowsRead,
}

impl Receiving {
    async fn next(&mut self) -> Result<Option<(RecordBatch, Option<Place>)>, ReadError> {
        let reason = match self.incoming.next().await {
            Some(Ok(message)) => {
                let (message, read) = decode(&message)?;
                self.rows_read.add(read);
                return match message {
                    Message::Failed(error) => Err(error),
                    Message::End => Ok(None),
                    Message::Batch(bytes, place) => {
                        self.place.clone_from(&place);
                        Ok(Some((read_batch(&bytes)?, place)))
                    }
                };
            }
            Some(Err(error)) => error.to_string(),
            None => "The stream was cut off".to_owned(),
        };
        let left = match self.place.take() {
            None => std::mem::take(&mut self.ranges),
            Some(place) => place.rest_of(&self.ranges, self.reverse),
        };
        if left.is_empty() { Ok(None) } else { Err(ReadError::CutOff { left: Some(left), reason }) }
    }
}

/// So many bytes of what comes in place of the rows wait at the gateway until they are all there.
const HELD: usize = 1 << 20;

/// Waits for all of these batches, as long as they aren't too many; whatever comes after the first of them can't
/// be read elsewhere.
async fn hold(mut batches: Batches) -> Result<Batches, ReadError> {
    let (mut held, mut size) = (Vec::new(), 0);
    while size < HELD {
        let Some(batch) = batches.try_next().await? else {
            return Ok(stream::iter(held).map(Ok).boxed());
        };
        size += batch.get_array_memory_size();
        held.push(batch);
    }
    let rest = batches.map_err(|error| match error {
        ReadError::CutOff { reason, .. } => ReadError::CutOff { left: None, reason },
        error => error,
    });
    Ok(stream::iter(held).map(Ok).chain(rest).boxed())
}

/// Notes what a fragment has read, for a transaction that has to know it.
struct Noting {
    read: ReadRanges,
    ranges: Vec<KeyRange>,
    reverse: bool,
    /// How many rows are wanted, if not all: what lies behind the last of them may change.
    most: Option<usize>,
}

impl Noting {
    fn new(fragment: &Fragment, read: ReadRanges) -> Self {
        let most = fragment.limit.filter(|_| fragment.partial.is_none());
        if most.is_none() {
            read.add(fragment.ranges.clone());
        }
        Self { read, ranges: fragment.ranges.clone(), reverse: fragment.reverse, most }
    }

    /// So many rows have come, and it is read up to there.
    fn came(&mut self, rows: usize, place: Option<Place>) {
        let Some(most) = &mut self.most else { return };
        *most = most.saturating_sub(rows);
        let rest = place.map_or_default(|place| place.rest_of(&self.ranges, self.reverse));
        self.read.add(self.ranges.iter().flat_map(|range| {
            let parts = vec![range.clone()];
            rest.iter().fold(parts, |parts, rest| {
                parts.iter().flat_map(|part| part.without(rest)).collect()
            })
        }));
    }

    /// There is nothing more.
    fn ended(self) {
        if self.most.is_some_and(|most| most > 0) {
            self.read.add(self.ranges);
        }
    }
}

/// Batches without their places, which are noted.
fn noted(placed: Placed, noting: Option<Noting>) -> Batches {
    let Some(noting) = noting.filter(|it| it.most.is_some()) else {
        return placed.map_ok(|(batch, _)| batch).boxed();
    };
    let noted = stream::try_unfold((placed, noting), |(mut placed, mut noting)| async move {
        // An error may come from any row, and the client can go on from a savepoint.
        let next = placed.try_next().await.inspect_err(|_| noting.read.add(noting.ranges.clone()));
        let Some((batch, place)) = next? else {
            noting.ended();
            return Ok(None);
        };
        noting.came(batch.num_rows(), place);
        Ok(Some((batch, (placed, noting))))
    });
    noted.boxed()
}

/// The batches of a stream.
fn receive(
    outgoing: Outgoing,
    incoming: Incoming,
    fragment: &Fragment,
    noting: Option<Noting>,
) -> Batches {
    let (ranges, reverse) = (fragment.ranges.clone(), fragment.reverse);
    let receiving = Receiving {
        _outgoing: outgoing,
        incoming,
        ranges,
        reverse,
        place: None,
        rows_read: RowsRead::current(),
    };
    let batches = stream::try_unfold(receiving, |mut receiving| async {
        Ok(receiving.next().await?.map(|batch| (batch, receiving)))
    });
    let batches = noted(batches.boxed(), noting);
    match fragment.partial {
        None => batches,
        Some(_) => stream::once(hold(batches)).try_flatten().boxed(),
    }
}

/// Opens a fragment at this node, if it leads the tablet.
async fn open(
    node: &Node,
    tablet: TabletId,
    fragment: Fragment,
) -> Result<Result<(Opened, Placed), ReadError>, TxnError> {
    let planned = (fragment.table.id, fragment.table.version);
    let (opened, view) =
        open_view(node, tablet, planned, fragment.access, &fragment.ranges).await?;
    let batches = fragment::run_placed(fragment, Arc::new(view), Arc::clone(node.env()));
    Ok(batches.map(|batches| (opened, batches)).map_err(ReadError::from))
}

/// Opens a view of ranges for a statement that was planned under this version of a table.
async fn open_view(
    node: &Node,
    tablet: TabletId,
    planned: (u64, u64),
    access: Access,
    ranges: &[KeyRange],
) -> Result<(Opened, SnapshotView), TxnError> {
    let Some((first, last)) = ranges.first().zip(ranges.last()) else {
        return Err(TxnError::Internal("a fragment without ranges".to_owned()));
    };
    let hull = KeyRange { start: first.start.clone(), end: last.end.clone() };
    let (read, leased) = match access {
        Access::At(at) => (node.open_ranges(tablet, at, ranges).await?, None),
        Access::Stale(at) => (node.open_stale(tablet, at, &hull).await?, None),
        Access::Locked(lock) => (node.open_locked(tablet, lock, ranges.to_vec()).await?, None),
        Access::Leased(at) => {
            let LeasedRead { read, until } = node.open_leased(tablet, at, &hull)?;
            (read, Some(until))
        }
    };
    let TabletRead { at, hold, lock_wait, snapshot } = read;
    let as_of = match access {
        // What is locked is read as it is now. A snapshot is the same however far this node has come since.
        Access::Locked(lock) if lock.snapshot.is_none() => Timestamp::MAX,
        _ => at,
    };
    // After the view was opened, so that later schema changes do not affect it.
    node.check_schema(tablet, planned, as_of)?;
    Ok((Opened { at, hold, lock_wait, until: leased.unwrap_or(at) }, SnapshotView { at, snapshot }))
}

struct SnapshotView {
    at: Timestamp,
    snapshot: DataSnapshot,
}

impl RowView for SnapshotView {
    fn read(&self, range: &KeyRange, reverse: bool, visit: Visitor<'_>) -> Result<(), SqlError> {
        let storage = |e: meridian_storage::StorageError| txn_error(&e.into());
        if range.is_point() {
            let version = self.snapshot.get(&range.start, self.at).map_err(storage)?;
            if let Some(value) = version.and_then(|version| version.value) {
                visit(&range.start, &value);
            }
            return Ok(());
        }
        let direction = if reverse { Direction::Backward } else { Direction::Forward };
        let scan = self.snapshot.scan(range, self.at, direction);
        scan.and_then(|scan| scan.visit(visit)).map_err(storage)
    }

    fn split_points(&self, range: &KeyRange) -> Vec<Vec<u8>> {
        self.snapshot.split_points(range, MAX_PIECES, MIN_PIECE_BYTES)
    }
}

impl ClusterTablets {
    fn read_at_leader(
        &self,
        tablet: TabletId,
        fragment: Fragment,
    ) -> BoxFuture<'_, Result<FragmentRead, ReadError>> {
        Box::pin(async move {
            if let Access::At(at) = fragment.access
                && let Some((read, _)) = self.read_leased(tablet, &fragment, at).await
            {
                return Ok(read);
            }
            // A snapshot is not uncertain if a replica with a read lease has no later write.
            if let Access::Locked(TxnLock { snapshot: Some(min), .. }) = fragment.access
                && let Some((read, _)) =
                    self.read_leased(tablet, &fragment, ReadAt::Strong { min, began: min }).await
                && read.at == min
            {
                return Ok(read);
            }
            self.fragment_noted(tablet, &fragment, None).await
        })
    }

    fn read_nearest(
        &self,
        tablet: TabletId,
        fragment: Fragment,
    ) -> BoxFuture<'_, Result<FragmentRead, ReadError>> {
        Box::pin(async move {
            let (fragment, trips) = (&fragment, &AtomicU32::default());
            let attempt = |node| self.fragment_at(node, tablet, fragment, trips, None);
            Ok(self.node.at_nearest(tablet, attempt).await??.0)
        })
    }
}

#[async_impl]
impl Tablets for ClusterTablets {
    fn env(&self) -> &Env {
        self.node.env()
    }

    fn node(&self) -> Option<&Arc<Node>> {
        Some(&self.node)
    }

    fn now(&self) -> TtInterval {
        self.node.clock().now()
    }

    fn uncertainty(&self) -> Option<&Uncertainty> {
        Some(self.node.uncertainty())
    }

    fn clock_margin(&self) -> Duration {
        self.node.uncertainty().margin()
    }

    fn isolation(&self) -> Option<String> {
        self.node.isolation()
    }

    async fn present(&self, protocol: CommitProtocol) -> Result<Timestamp, TxnError> {
        self.node.present(protocol).await
    }

    fn catalog_version_at(&self, at: Timestamp) -> Option<CatalogVersion> {
        self.node.catalog_version_at(at)
    }

    fn recent_catalog_version(&self, privileges: bool) -> Option<CatalogVersion> {
        self.node.recent_catalog_version(privileges)
    }

    async fn catalog_version(&self, since: Moment) -> Result<CatalogVersion, TxnError> {
        self.node.catalog_version(since).await
    }

    async fn renew_catalog_version(&self) -> Result<CatalogVersion, TxnError> {
        self.node.renew_catalog_version().await
    }

    async fn prepare_catalog_change(&self) -> Result<CatalogVersion, TxnError> {
        self.node.prepare_catalog_change().await
    }

    fn readers(&self) -> &Arc<Readers> {
        self.node.readers()
    }

    async fn tablets(&self, range: &KeyRange) -> Result<Vec<TabletDescriptor>, TxnError> {
        self.node.tablets(range).await
    }

    async fn scan(&self, tablet: TabletId, request: ScanRequest) -> Result<ScanResult, TxnError> {
        self.node.scan(tablet, request).await
    }

    async fn get(
        &self,
        tablet: TabletId,
        keys: Vec<Vec<u8>>,
        at: ReadAt,
    ) -> Result<(Timestamp, Vec<Option<Row>>), TxnError> {
        self.node.get(tablet, keys, at).await
    }

    fn fragment<'s: 'f, 'f>(
        &'s self,
        tablet: TabletId,
        fragment: Fragment,
    ) -> BoxFuture<'f, Result<FragmentRead, ReadError>> {
        self.read_at_leader(tablet, fragment)
    }

    fn fragment_near<'s: 'f, 'f>(
        &'s self,
        tablet: TabletId,
        fragment: Fragment,
    ) -> BoxFuture<'f, Result<FragmentRead, ReadError>> {
        self.read_nearest(tablet, fragment)
    }

    async fn row(
        &self,
        tablet: TabletId,
        planned: (u64, u64),
        key: &KeyRange,
        access: Access,
    ) -> Result<Option<(Timestamp, Option<Row>)>, ReadError> {
        if key.start.len() > keyed::MOST_BYTES {
            return Ok(None);
        }
        let request = keyed::Request::new(tablet, planned, key.clone(), access);
        let (read, row) = request.at_leader(&self.node).await?;
        Ok(row.map(|row| (read.at, row.0)))
    }

    async fn safe_time_near(&self, tablets: &[TabletId]) -> Result<Timestamp, TxnError> {
        self.node.safe_time_near(tablets).await
    }

    async fn compare_replicas(
        &self,
        range: &KeyRange,
        at: Timestamp,
    ) -> Result<Vec<ReplicaCheck>, TxnError> {
        self.node.compare_replicas(range, at).await
    }

    fn begin(
        &self,
        age: Option<Age>,
        protocol: CommitProtocol,
        after: Timestamp,
    ) -> Arc<dyn Transaction> {
        let inner = self.node.begin(age, protocol, after);
        Arc::new(ClusterTransaction { inner, tablets: self.clone() })
    }

    async fn new_tablet_id(&self) -> Result<TabletId, TxnError> {
        self.node.new_tablet_id().await
    }

    fn new_tablet(
        &self,
        id: TabletId,
        range: KeyRange,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor, TxnError> {
        self.node.new_tablet(id, range, root_key, change)
    }

    async fn plan_tablet(
        &self,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor, TxnError> {
        self.node.plan_tablet(root_key, change).await
    }

    async fn new_tablet_id_for(&self, waiter: Option<Age>) -> Result<TabletId, TxnError> {
        self.node.new_tablet_id_for(waiter).await
    }

    async fn new_object_id(&self, waiter: Option<Age>) -> Result<TabletId, TxnError> {
        self.node.new_object_id(waiter).await
    }

    async fn plan_tablet_for(
        &self,
        waiter: Age,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor, TxnError> {
        self.node.plan_tablet_for(Some(waiter), root_key, change).await
    }

    async fn split(&self, key: Vec<u8>) -> Result<TabletId, TxnError> {
        self.node.split(key).await
    }

    async fn merge(&self, tablet: TabletId) -> Result<TabletId, TxnError> {
        self.node.merge(tablet).await
    }

    async fn place(
        &self,
        range: &KeyRange,
        change: PlacementChange,
    ) -> Result<Vec<TabletId>, TxnError> {
        self.node.place(range, change).await
    }

    async fn transfer_leader(&self, tablet: TabletId, node: NodeId) -> Result<(), TxnError> {
        self.node.transfer_leader(tablet, node).await
    }

    async fn move_replica(
        &self,
        tablet: TabletId,
        from: NodeId,
        to: NodeId,
    ) -> Result<(), TxnError> {
        self.node.move_replica(tablet, from, to).await
    }

    async fn decommission(&self, node: NodeId) -> Result<bool, TxnError> {
        self.node.decommission(node).await
    }

    async fn recommission(&self, node: NodeId) -> Result<bool, TxnError> {
        self.node.recommission(node).await
    }

    async fn recover_quorum(
        &self,
        lost: &[NodeId],
        applies: bool,
    ) -> Result<Vec<LostGroup>, TxnError> {
        if applies {
            self.node.recover_quorum(lost).await
        } else {
            self.node.plan_recovery(lost).await
        }
    }

    fn local_rows(&self, range: &KeyRange) -> Result<Vec<Row>, TxnError> {
        self.node.local_rows(range)
    }

    fn leader(&self, tablet: &TabletDescriptor) -> NodeId {
        self.node.leader_hint(tablet.id).unwrap_or(tablet.preferred_leader)
    }

    fn led_elsewhere(&self, tablet: TabletId) -> Option<NodeId> {
        self.node.leader_hint(tablet).filter(|leader| *leader != self.node.id())
    }

    fn forget_leader(&self, tablet: TabletId) {
        self.node.forget_leader(tablet);
    }

    async fn open(
        &self,
        node: NodeId,
        service: ServiceName,
    ) -> Result<(Outgoing, Incoming), NetError> {
        self.node.transport().open(node, service).await
    }

    fn own_region(&self) -> Option<String> {
        self.region(self.node.id())
    }

    fn region(&self, node: NodeId) -> Option<String> {
        self.node.member(node).map(|member| member.region)
    }
}

/// Runs the fragments that other nodes send.
pub(crate) struct FragmentService {
    node: Weak<Node>,
    functions: Arc<TaskContext>,
}

impl FragmentService {
    pub(crate) fn new(node: Weak<Node>, functions: Arc<TaskContext>) -> Self {
        Self { node, functions }
    }

    async fn open(&self, request: &[u8]) -> Result<(Opened, Placed), ReadError> {
        let request: Request = decode(request)?;
        let fragment = Fragment::decode(&request.fragment, &self.functions)?;
        let node = self.node.upgrade().ok_or(TxnError::Unavailable {
            tablet: request.tablet,
            reason: "the node is stopping".to_owned(),
        })?;
        node.observe(request.stamp);
        open(&node, request.tablet, fragment).await?
    }

    fn serve(
        &self,
        from: NodeId,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> BoxFuture<'_, Result<(), ServiceError>> {
        Box::pin(async move {
            let Some(Ok(request)) = incoming.next().await else {
                return Ok(());
            };
            let tracker = self.node.upgrade().map(|node| node.track_request(from));
            let tracker = tracker.ok_or_else(|| ServiceError::new("the node is stopping"))?;
            let rows_read = RowsRead::default();
            let opened = tracker.track(rows_read.of(self.open(&request))).await;
            let (header, batches): (Header, _) = match opened {
                Ok((opened, batches)) => (Ok(opened), Some(batches)),
                Err(error) => (Err(error), None),
            };
            let stamp = self.node.upgrade().map_or_default(|node| node.stamp());
            let message = encode(&(header, tracker.served(), stamp)).map_err(ServiceError::new)?;
            // This fails only when the gateway is gone.
            if outgoing.send(message).await.is_err() {
                return Ok(());
            }
            let Some(mut batches) = batches else {
                return Ok(());
            };
            loop {
                let message = match batches.next().await {
                    None => Message::End,
                    Some(Ok((batch, place))) => match write_batch(&batch) {
                        Ok(bytes) => Message::Batch(bytes, place),
                        Err(error) => Message::Failed(error.into()),
                    },
                    Some(Err(error)) => Message::Failed(error),
                };
                let last = !matches!(message, Message::Batch(..));
                let bytes = encode(&(message, rows_read.take())).map_err(ServiceError::new)?;
                if let Some(node) = self.node.upgrade() {
                    node.uncertainty().expect_transfer(bytes.len());
                }
                if outgoing.send(bytes).await.is_err() || last {
                    return Ok(());
                }
            }
        })
    }
}

impl Service for FragmentService {
    fn runs_sql(&self) -> bool {
        true
    }

    fn call<'s: 'f, 'f>(
        &'s self,
        from: NodeId,
        request: Bytes,
    ) -> BoxFuture<'f, Result<Bytes, ServiceError>> {
        keyed::serve(Weak::clone(&self.node), from, request)
    }

    fn stream<'s: 'f, 'f>(
        &'s self,
        from: NodeId,
        incoming: Incoming,
        outgoing: Outgoing,
    ) -> BoxFuture<'f, Result<(), ServiceError>> {
        self.serve(from, incoming, outgoing)
    }
}
