//! The physical operator that scans a table.

use std::borrow::Cow;
use std::collections::{BTreeSet, VecDeque};
use std::fmt;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::Duration;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::config::ConfigOptions;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::Expr;
use datafusion::physical_expr::{Partitioning, PhysicalExpr, PhysicalSortExpr};
use datafusion::physical_plan::coop::cooperative;
use datafusion::physical_plan::execution_plan::{Boundedness, EmissionType, SchedulingType};
use datafusion::physical_plan::filter_pushdown::{
    ChildPushdownResult, FilterPushdownPhase, FilterPushdownPropagation,
};
use datafusion::physical_plan::metrics::{BaselineMetrics, ExecutionPlanMetricsSet, MetricsSet};
use datafusion::physical_plan::sort_pushdown::SortOrderPushdownResult;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, StatisticsArgs,
    apply_expression_roots,
};
use futures::future::{BoxFuture, FutureExt};
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use meridian_sql_catalog::TableInfo;
use meridian_sql_catalog::codec::{self, whole_table};
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Timestamp, mutants};
use meridian_txn::{
    Columns, LockMode, Locking, ReadAt, TabletDescriptor, TxnError, TxnLock, UncertainReads, Wait,
};

use super::access_path::{Path, Paths, Ways};
use super::context::{Reads, Reserves, ScanContext, Under};
use super::dynamic_filter::Joined;
use super::extremes::{Extremes, Probes};
use super::index_scan;
use super::join_bounds::Bounds;
use super::provider::locate;
use super::ranges::narrowed;
use super::read_your_writes::Own;
use super::row_order::{equivalences, is_sorted};
use crate::compute_task;
use crate::error_mapping::{ReadError, row_is_locked};
use crate::tablets::fragment::partial_aggregate::Partial;
pub(crate) use crate::tablets::fragment::partial_aggregate::external;
use crate::tablets::fragment::rows_read::RowsRead;
use crate::tablets::fragment::{Access, Fragment};
use crate::tablets::{FragmentRead, Tablets, Visit};

/// The ranges of one tablet that a scan reads.
#[derive(Clone, Debug)]
pub(crate) struct Part {
    pub(crate) tablet: TabletDescriptor,
    pub(crate) ranges: Vec<KeyRange>,
}

/// What a scan reads, and how.
#[derive(Clone, Debug)]
pub(crate) struct Scan {
    pub(crate) table: Arc<TableInfo>,
    pub(crate) parts: Vec<Part>,
    pub(crate) projection: Vec<usize>,
    pub(crate) filters: Vec<Expr>,
    /// What comes in place of the rows.
    pub(crate) partial: Option<Partial>,
    pub(crate) limit: Option<usize>,
    pub(crate) reverse: bool,
}

/// Reads a table in the order of its primary key, or in that of an index.
#[derive(Clone, Debug)]
pub(crate) struct ScanExec {
    scan: Scan,
    paths: Paths,
    tablets: Arc<dyn Tablets>,
    schema: SchemaRef,
    /// Only DataFusion's planner asks for them; a row plan does not.
    properties: OnceLock<Arc<PlanProperties>>,
    metrics: ExecutionPlanMetricsSet,
    visits: Visits,
    /// What a join will ask for.
    joined: Joined,
    /// What its partial aggregate needs, if that is only a few rows, and how those are found.
    extremes: Option<Extremes>,
    probes: Option<Probes>,
}

/// What a scan has done so far.
pub(crate) type Visits = Arc<ScanLog>;

#[derive(Debug, Default)]
pub(crate) struct ScanLog {
    tablets: Mutex<Vec<(TabletId, Visit)>>,
    rows_read: RowsRead,
}

impl ScanExec {
    pub(super) fn new(scan: Scan, paths: Paths, tablets: Arc<dyn Tablets>) -> Self {
        let schema = match &scan.partial {
            None => codec::projected_schema(&scan.table, &scan.projection),
            Some(partial) => partial.schema(),
        };
        let (properties, metrics, visits) = Default::default();
        let joined = Joined::default();
        Self {
            scan,
            paths,
            tablets,
            schema,
            properties,
            metrics,
            visits,
            joined,
            extremes: None,
            probes: None,
        }
    }

    /// The same scan, which returns a partial aggregate in place of its rows.
    pub(super) fn grouped(&self, partial: Partial, extremes: Option<Extremes>) -> Self {
        let joined = self.joined.clone();
        let scan = self.with(self.paths.clone(), |scan| scan.partial = Some(partial));
        Self { joined, ..scan }.probing(extremes, &[])
    }

    fn probing(mut self, extremes: Option<Extremes>, known: &[Expr]) -> Self {
        self.probes = extremes.as_ref().and_then(|it| it.probes(&self.scan, &self.paths, known));
        if let Some(probes) = &self.probes {
            self.paths.best.clone_from(&probes.path);
        }
        Self { extremes, ..self }
    }

    /// For how many key ranges it reads only one row, if it does that.
    pub(crate) fn probed_ranges(&self) -> Option<usize> {
        self.probes.as_ref().map(|probes| probes.ranges.len())
    }

    /// The same scan, which waits for the bounds of a join.
    pub(super) fn within(&self, bounds: Arc<Bounds>) -> Self {
        let mut scan = self.clone();
        scan.joined.bounds.push(bounds);
        scan
    }

    /// Whether a column is part of the primary key or of an index's key.
    pub(super) fn has_key_on(&self, name: &str) -> bool {
        let Ways { indexes, computed, .. } = &self.paths.ways;
        let computed = computed.get().into_iter().flatten().map(|it| &it.index);
        let mut keys = [&self.scan.table].into_iter().chain(indexes.iter()).chain(computed);
        keys.any(|key| key.key_columns().any(|column| column.name == name))
    }

    pub(crate) fn expected_rows(&self) -> usize {
        self.paths.rows.min(self.scan.limit.unwrap_or(usize::MAX))
    }

    /// Those that a leader can call.
    pub(super) fn functions(&self) -> &Arc<TaskContext> {
        &self.paths.ways.functions
    }

    /// Looks for the keys that a scan has to read and for the best way to them, given its filters and what
    /// else is `known` of its rows.
    pub(super) async fn find(
        scan: Scan,
        known: &[Expr],
        ways: &Ways,
        tablets: Arc<dyn Tablets>,
        past: Option<Timestamp>,
    ) -> Result<Self> {
        let filters = match known {
            [] => Cow::Borrowed(&scan.filters),
            known => Cow::Owned([&scan.filters, known].concat()),
        };
        let failed = |error| external(ReadError::Txn(error));
        let own = narrowed(&scan.table, &filters);
        let (table, read) =
            ((scan.table.as_ref(), ways), (scan.projection.as_slice(), filters.as_slice()));
        let paths = Paths::find(tablets.as_ref(), table, &own, read, past).await;
        let paths = paths.map_err(failed)?;
        let parts = locate(tablets.as_ref(), own.ranges).await.map_err(failed)?;
        drop(filters);
        Ok(Self::new(Scan { parts, ..scan }, paths, tablets))
    }

    /// The same, in the same order, of no more than what the join has asked for by now.
    async fn told(&self, past: Option<Timestamp>) -> Result<Arc<dyn ExecutionPlan>> {
        let rows = codec::projected_schema(&self.scan.table, &self.scan.projection);
        let (known, tablets) = (self.joined.known(&rows)?, Arc::clone(&self.tablets));
        let scan = self.scan.clone();
        let found = Self::find(scan, &known, &self.paths.ways, tablets, past).await?;
        let (metrics, visits) = (self.metrics.clone(), Arc::clone(&self.visits));
        let found =
            Arc::new(Self { metrics, visits, ..found }.probing(self.extremes.clone(), &known));
        Ok(match self.properties().output_ordering() {
            Some(order) if !found.properties().eq_properties.ordering_satisfy(order.clone())? => {
                Arc::new(SortExec::new(order.clone(), found))
            }
            _ => found,
        })
    }

    /// Starts reading.
    pub(crate) fn batches(&self, statement: Arc<ScanContext>) -> Result<Batches> {
        let (tablets, visits) = (Arc::clone(&self.tablets), Arc::clone(&self.visits));
        let scan = self.scan.clone();
        if let Some(probes) = &self.probes {
            return probes.read(scan, tablets, statement, visits);
        }
        match &self.paths.best {
            None => Ok(read(scan, tablets, statement, visits)),
            Some(path) => index_scan::read_by(scan, path, tablets, statement, visits),
        }
    }

    /// Makes a long scan yield now and then, so that it can be canceled.
    pub(crate) fn cooperatively(&self, batches: Batches) -> SendableRecordBatchStream {
        Box::pin(cooperative(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), batches)))
    }

    /// The columns of which a join will tell the values.
    pub(crate) fn joined_by(&self) -> BTreeSet<String> {
        self.joined.columns()
    }

    pub(crate) fn visits(&self) -> Vec<(TabletId, Visit)> {
        self.visits.tablets.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }

    /// The rows and index entries that it has read since the last call, before any filter.
    pub(crate) fn take_rows_read(&self) -> u64 {
        self.visits.rows_read.take()
    }

    pub(crate) fn scan(&self) -> &Scan {
        &self.scan
    }

    /// The index that leads to the rows, if one does, and whether it has all that is asked for.
    pub(crate) fn index(&self) -> Option<(&Path, bool)> {
        let path = self.paths.best.as_ref()?;
        Some((path, index_scan::is_enough(&self.scan, path)))
    }

    fn with(&self, paths: Paths, change: impl FnOnce(&mut Scan)) -> Self {
        let mut scan = self.scan.clone();
        change(&mut scan);
        Self::new(scan, paths, Arc::clone(&self.tablets))
    }

    /// The same rows in that order, by way of `path` or by the table's own key.
    fn ordered(&self, path: Option<&Path>, order: &[PhysicalSortExpr]) -> Result<Option<Self>> {
        // The limit of a scan is a limit of its order, so it can't be turned round under one.
        if self.scan.limit.is_some() {
            return Ok(None);
        }
        for reverse in [self.scan.reverse, !self.scan.reverse] {
            if is_sorted(&self.scan, path, reverse, &self.schema, order)? {
                let paths = Paths { best: path.cloned(), ..self.paths.clone() };
                return Ok(Some(self.with(paths, |scan| scan.reverse = reverse)));
            }
        }
        Ok(None)
    }

    /// The first rows in that order by way of an index, where it would be the whole table otherwise.
    pub(crate) fn first_by_index(
        &self,
        order: &[PhysicalSortExpr],
        rows: usize,
    ) -> Result<Option<Self>> {
        // A partial index may have been chosen only for its predicate.
        if self.paths.best.as_ref().is_some_and(|best| best.predicate.is_empty()) {
            return Ok(None);
        }
        for path in self.paths.all.iter() {
            // A filter that the entries can't pass or fail may let hardly any row through.
            let decides = |filter| path.decides(filter);
            if self.scan.filters.iter().all(decides)
                && let Some(scan) = self.ordered(Some(path), order)?
            {
                return Ok(Some(scan.with(scan.paths.clone(), |scan| scan.limit = Some(rows))));
            }
        }
        Ok(None)
    }
}

/// How many parts are opened at once. Each leader then filters its rows and sends what its stream
/// has room for, while the rows before them are being read.
const AT_ONCE: usize = 16;
/// How often a part whose tablet has changed is looked for again.
const ATTEMPTS: u32 = 20;

pub(crate) type Batches = BoxStream<'static, Result<datafusion::arrow::record_batch::RecordBatch>>;

/// Opens the parts, several at once unless a limit may make most of them needless; their rows come
/// in the order of the parts.
pub(crate) fn read(
    scan: Scan,
    tablets: Arc<dyn Tablets>,
    statement: Arc<ScanContext>,
    visits: Visits,
) -> Batches {
    let mut parts = scan.parts.clone();
    if scan.reverse {
        parts.reverse();
    }
    let limit = scan.limit;
    let at_once = if limit.is_some() { 1 } else { AT_ONCE };
    let aggregates_in_parallel = scan.partial.is_some() && limit.is_none() && parts.len() > 1;
    let env = aggregates_in_parallel.then(|| Arc::clone(tablets.env()));
    let parts = futures::stream::iter(parts);
    let opening = Opening { scan: Arc::new(scan), tablets, statement, visits };
    let opened = parts.map(move |part| {
        let reads = opening.statement.reads().clone();
        opening.clone().open(part, reads, 0)
    });
    let opened = opened.buffered(at_once);
    if let Some(env) = env {
        // A part at this node is computed only while it is polled, so each gets a task.
        let started = opened.map_ok(move |part| compute_task::stream(&env, part, false));
        let groups = started.try_chunks(AT_ONCE).map_err(|error| error.1);
        return groups.map_ok(|parts| futures::stream::iter(parts).flatten()).try_flatten().boxed();
    }
    let batches = opened.try_flatten();
    match limit {
        None => batches.boxed(),
        Some(limit) => limited(batches.boxed(), limit),
    }
}

/// What reading the parts of a scan takes.
#[derive(Clone)]
struct Opening {
    scan: Arc<Scan>,
    tablets: Arc<dyn Tablets>,
    statement: Arc<ScanContext>,
    visits: Visits,
}

impl Opening {
    /// Opens a part at the tablets that hold its keys now, which a split or merge may have changed.
    /// `lost` counts the readers that failed before sending anything.
    fn open(self, part: Part, mut reads: Reads, lost: u32) -> BoxFuture<'static, Result<Batches>> {
        let rows_read = self.visits.rows_read.clone();
        let opened = async move {
            if let Reads::Under(under) = &reads
                && self.statement.reserves.contains(self.scan.table.id)
            {
                let reserved = under.txn.reserve(&whole_table(&self.scan.table)).await;
                reserved.map_err(|error| external(ReadError::Txn(error)))?;
                if let (Reserves::All(Some(at)), Some(txn)) =
                    (&self.statement.reserves, under.txn.in_cluster())
                {
                    let locked = Box::pin(txn.lock_unchanged(part.ranges.clone(), *at)).await;
                    locked.map_err(|error| external(ReadError::Txn(error)))?;
                }
            }
            let mut waiting = VecDeque::from([part]);
            let mut opened: Vec<Batches> = Vec::new();
            let mut attempts = 0;
            while let Some(part) = waiting.pop_front() {
                let read = match open_in(
                    &self.scan,
                    &part,
                    self.tablets.as_ref(),
                    &reads,
                    self.statement.uncertain.as_ref(),
                )
                .await
                {
                    Ok(read) => read,
                    Err(ReadError::Txn(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }))
                        if attempts < ATTEMPTS =>
                    {
                        attempts += 1;
                        let located = locate(self.tablets.as_ref(), part.ranges).await;
                        let mut parts = located.map_err(|error| external(ReadError::Txn(error)))?;
                        if let Reads::At(ReadAt::Strong { min, began }) = reads
                            && parts.len() > 1
                        {
                            // One leader can't pick the timestamp for another. Nothing was read so
                            // far: a statement that leaves it to a leader has one part.
                            reads = Reads::At(ReadAt::Exact(began.max(min)));
                        }
                        if self.scan.reverse {
                            parts.reverse();
                        }
                        for part in parts.into_iter().rev() {
                            waiting.push_front(part);
                        }
                        continue;
                    }
                    Err(error) => return Err(external(error)),
                };
                self.statement.saw(self.scan.table.id, read.at);
                let visit = (part.tablet.id, read.visit);
                self.visits.tablets.lock().unwrap_or_else(PoisonError::into_inner).push(visit);
                opened.push(self.clone().followed(part, &reads, read, lost));
            }
            Ok(futures::stream::iter(opened).flatten().boxed())
        };
        rows_read.of(opened).boxed()
    }

    /// The rows of a part. If the reading node fails, another continues at the same timestamp. That
    /// is impossible under locks, which are lost too, and is not done beside a transaction. Such a
    /// transaction gets a conflict, so that it is retried.
    fn followed(self, part: Part, reads: &Reads, read: FragmentRead, lost: u32) -> Batches {
        let reads = match reads {
            Reads::At(_) => Reads::At(ReadAt::Exact(read.at)),
            Reads::Stale(at) => Reads::Stale(*at),
            Reads::Under(_) | Reads::Beside(..) => {
                let as_conflict = |error| match error {
                    ReadError::CutOff { .. } => ReadError::Txn(TxnError::Conflict),
                    error => error,
                };
                return read.batches.map_err(as_conflict).map_err(external).boxed();
            }
        };
        let batches = read.batches.flat_map(move |batch| match batch {
            Err(ReadError::CutOff { left: Some(left), .. }) if lost < ATTEMPTS => {
                let lost = if left == part.ranges { lost + 1 } else { 0 };
                let rest = Part { tablet: part.tablet.clone(), ranges: left };
                let rest = self.clone().open(rest, reads.clone(), lost);
                futures::stream::once(rest).try_flatten().left_stream()
            }
            batch => {
                let batch = batch.map_err(external);
                futures::stream::once(futures::future::ready(batch)).right_stream()
            }
        });
        batches.boxed()
    }
}

/// Opens a part in its tablet.
async fn open_in(
    scan: &Scan,
    part: &Part,
    tablets: &dyn Tablets,
    reads: &Reads,
    uncertain: Option<&Arc<UncertainReads>>,
) -> std::result::Result<FragmentRead, ReadError> {
    let mut fragment = Fragment {
        table: Arc::clone(&scan.table),
        ranges: part.ranges.clone(),
        projection: scan.projection.clone(),
        filters: scan.filters.clone(),
        partial: scan.partial.clone(),
        limit: scan.limit,
        reverse: scan.reverse,
        access: Access::At(ReadAt::Exact(Timestamp::MIN)),
    };
    let tablet = part.tablet.id;
    let Under { txn, modes, wait, own } = match reads {
        Reads::At(ReadAt::Exact(at)) => {
            return read_snapshot(tablets, (tablet, fragment), *at, None, uncertain).await;
        }
        Reads::At(at) => {
            fragment.access = Access::At(*at);
            return tablets.fragment(tablet, fragment).await;
        }
        Reads::Stale(at) => {
            fragment.access = Access::Stale(*at);
            return tablets.fragment_near(tablet, fragment).await;
        }
        Reads::Beside(at, Under { txn, own, .. }) => {
            // The nearest replica of a global table may have a read lease.
            let txn = txn.in_cluster().filter(|_| !part.tablet.placement.is_global());
            let request = txn.and_then(|txn| txn.request_snapshot(tablet, *at));
            let own = Own::over(&mut fragment, own, tablets.env()).await?;
            let lock = request.as_ref().map(Locking::lock);
            let read = read_snapshot(tablets, (tablet, fragment), *at, lock, uncertain).await;
            return match (read, txn.zip(request)) {
                (Err(ReadError::Txn(error)), Some((txn, _))) => Err(txn.read_error(error).into()),
                (read, _) => laid(own, read?),
            };
        }
        Reads::Under(under) => under,
    };
    let table = &scan.table;
    txn.planned_under(table.id, table.version)?;
    let own = Own::over(&mut fragment, own, tablets.env()).await?;
    let row_lock = modes.of(table);
    if part.tablet.placement.is_global() && row_lock.is_none() {
        fragment.access = Access::Leased(ReadAt::Unconfirmed);
    }
    let mode = LockMode::new(row_lock, columns_read(scan));
    let read = txn.fragment_locked(tablet, fragment, mode, *wait).await;
    let read = read.map_err(|error| match error {
        ReadError::Txn(TxnError::Locked) if *wait == Wait::For(Duration::ZERO) => {
            row_is_locked(&table.name).into()
        }
        error => error,
    })?;
    laid(own, read)
}

/// Reads at a given timestamp. `lock` names the reading transaction, if that holds locks.
async fn read_snapshot(
    tablets: &dyn Tablets,
    (tablet, mut fragment): (TabletId, Fragment),
    at: Timestamp,
    lock: Option<TxnLock>,
    uncertain: Option<&Arc<UncertainReads>>,
) -> std::result::Result<FragmentRead, ReadError> {
    fragment.access = snapshot_access(at, &fragment.ranges, lock, uncertain);
    match (tablets.fragment(tablet, fragment).await, uncertain) {
        (Err(ReadError::Txn(error)), Some(uncertain)) => Err(uncertain.read_error(error).into()),
        (read, _) => read,
    }
}

/// How ranges are read at a given timestamp. `uncertain` records them.
pub(super) fn snapshot_access(
    at: Timestamp,
    ranges: &[KeyRange],
    lock: Option<TxnLock>,
    uncertain: Option<&Arc<UncertainReads>>,
) -> Access {
    let lock = uncertain.map(|it| it.request(at, ranges, lock)).or(lock);
    lock.map_or(Access::At(ReadAt::Exact(at)), Access::Locked)
}

/// What was read, with the transaction's own changes.
fn laid(own: Option<Own>, read: FragmentRead) -> std::result::Result<FragmentRead, ReadError> {
    let Some(own) = own else { return Ok(read) };
    let FragmentRead { at, hold, visit, batches } = read;
    Ok(FragmentRead { at, hold, visit, batches: own.lay(batches)? })
}

/// The columns that the result of a scan depends on. An index entry counts as a whole.
pub(super) fn columns_read(Scan { table, projection, filters, .. }: &Scan) -> Columns {
    let filters = filters.iter().filter(|_| !mutants::is("filter-column-not-locked"));
    let filtered = filters.flat_map(Expr::column_refs).map(|column| table.position(&column.name));
    let positions = projection.iter().copied().map(Some).chain(filtered);
    let ids: Option<Vec<_>> = positions.map(|at| Some(table.columns[at?].id)).collect();
    ids.filter(|_| table.index.is_none()).map_or(Columns::ALL, Columns::of)
}

/// The first rows of a stream.
pub(crate) fn limited(batches: Batches, limit: usize) -> Batches {
    futures::stream::try_unfold((batches, limit), |(mut batches, left)| async move {
        if left == 0 {
            return Ok(None);
        }
        let Some(batch) = batches.try_next().await? else {
            return Ok(None);
        };
        let batch = if batch.num_rows() > left { batch.slice(0, left) } else { batch };
        let left = left - batch.num_rows();
        Ok(Some((batch, (batches, left))))
    })
    .boxed()
}

impl DisplayAs for ScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&title(self))
    }
}

impl ExecutionPlan for ScanExec {
    fn name(&self) -> &'static str {
        "TabletScan"
    }

    fn schema(&self) -> SchemaRef {
        Arc::clone(&self.schema)
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.properties.get_or_init(|| {
            let properties = PlanProperties::new(
                equivalences(&self.scan, self.paths.best.as_ref(), self.scan.reverse, &self.schema),
                Partitioning::UnknownPartitioning(1),
                EmissionType::Incremental,
                Boundedness::Bounded,
            );
            Arc::new(properties.with_scheduling_type(SchedulingType::Cooperative))
        })
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        f: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        apply_expression_roots(self.joined.filters(), f)
    }

    /// Takes note of what a join will ask for. The rows of a scan that ends early are others under a filter.
    fn handle_child_pushdown_result(
        &self,
        _: FilterPushdownPhase,
        pushed: ChildPushdownResult,
        _: &ConfigOptions,
    ) -> Result<FilterPushdownPropagation<Arc<dyn ExecutionPlan>>> {
        let filters = pushed.parent_filters.iter().map(|pushed| Arc::clone(&pushed.filter));
        let joined = self.joined.and(filters).filter(|_| self.scan.limit.is_none());
        let result = FilterPushdownPropagation::all_unsupported(pushed);
        let Some(joined) = joined else { return Ok(result) };
        Ok(result.with_updated_node(Arc::new(Self { joined, ..self.clone() })))
    }

    fn statistics_from_inputs(
        &self,
        _: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        let rows = self.expected_rows();
        let unknown = Statistics::new_unknown(&self.schema);
        Ok(Arc::new(unknown.with_num_rows(Precision::Inexact(rows))))
    }

    fn with_new_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let statement = context.session_config().get_extension::<ScanContext>();
        let Some(statement) = statement else {
            return datafusion::common::internal_err!("a scan outside of a statement");
        };
        if !self.joined.is_empty() {
            let (scan, past) = (self.clone(), statement.reads().at());
            let told = async move { scan.told(past).await?.execute(partition, context) };
            let batches = futures::stream::once(told).try_flatten();
            return Ok(Box::pin(RecordBatchStreamAdapter::new(Arc::clone(&self.schema), batches)));
        }
        let metrics = BaselineMetrics::new(&self.metrics, partition);
        let batches = self.batches(statement)?;
        let env = Arc::clone(self.tablets.env());
        let mut last = env.moment();
        let ended = futures::stream::once(futures::future::ready(None));
        let counted = batches.map(Some).chain(ended).filter_map(move |batch| {
            let now = env.moment();
            metrics.elapsed_compute().add_duration(now.since(std::mem::replace(&mut last, now)));
            if let Some(Ok(batch)) = &batch {
                metrics.record_output(batch.num_rows());
            }
            futures::future::ready(batch)
        });
        Ok(self.cooperatively(counted.boxed()))
    }

    fn metrics(&self) -> Option<MetricsSet> {
        Some(self.metrics.clone_inner())
    }

    fn supports_limit_pushdown(&self) -> bool {
        false
    }

    fn with_fetch(&self, limit: Option<usize>) -> Option<Arc<dyn ExecutionPlan>> {
        Some(Arc::new(self.with(self.paths.clone(), |scan| scan.limit = limit)))
    }

    fn fetch(&self) -> Option<usize> {
        self.scan.limit
    }

    fn try_pushdown_sort(
        &self,
        order: &[PhysicalSortExpr],
    ) -> Result<SortOrderPushdownResult<Arc<dyn ExecutionPlan>>> {
        // Another index is as good if it has all the columns.
        let others =
            self.paths.all.iter().filter(|path| {
                self.paths.best.is_none() && index_scan::is_enough(&self.scan, path)
            });
        for path in std::iter::once(self.paths.best.as_ref()).chain(others.map(Some)) {
            if let Some(scan) = self.ordered(path, order)? {
                return Ok(SortOrderPushdownResult::Exact { inner: Arc::new(scan) });
            }
        }
        Ok(SortOrderPushdownResult::Unsupported)
    }
}

pub(crate) fn kind(exec: &ScanExec) -> &'static str {
    match exec.index() {
        None => "Tablet Scan",
        Some((_, true)) => "Index Only Scan",
        Some((_, false)) => "Index Scan",
    }
}

pub(crate) fn title(exec: &ScanExec) -> String {
    let (scan, how) = (exec.scan(), kind(exec));
    let by = exec.index().map(|(path, _)| format!(" using {}", path.index.name));
    let by = by.unwrap_or_default();
    let direction = if scan.reverse { " backward" } else { "" };
    format!("{how}{direction}{by} on {}.{}", scan.table.schema, scan.table.name)
}
