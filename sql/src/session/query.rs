//! Running queries, and the reading parts of writes.

use std::panic::AssertUnwindSafe;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::DataFusionError;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::execution::runtime_env::RuntimeEnv;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::placeholder_row::PlaceholderRowExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use datafusion::sql::sqlparser::ast;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use meridian_storage::TabletId;
use meridian_truetime::Timestamp;
use meridian_txn::{ReadAt, TxnError, Visits, Wait};

use super::locking::Locking;
use super::point::Point;
use super::staleness::ReadStaleness;
use super::{
    ColumnDescription, Outcome, Parameters, Session, catalog_may_lag, computing, panicked,
};
use crate::error::{SqlError, SqlState};
use crate::memory;
use crate::meridian_schema;
use crate::plan::errors::{sql_error, txn_cause, txn_error};
use crate::plan::planner::Scope;
use crate::plan::recursion::RecursionExec;
use crate::plan::template::plan;
use crate::plan::views;
use crate::scan::exec::Part;
use crate::scan::{Modes, Reads, ScanExec, StatementContext, Under, tablet_provider};
use crate::tablets::Transaction;

/// How often a query is planned again because the catalog or the directory had moved on.
const ATTEMPTS: usize = 4;

/// Runs a query. With its text, its plan is kept for the next time.
pub(super) async fn select(
    session: &Session,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<Outcome, SqlError> {
    let mut attempt = 1;
    session.numbers.begin();
    loop {
        let catalog = session.catalog().version;
        let error = match try_select(session, sql.clone(), query, parameters).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        if session.answer_numbers().await? {
            continue;
        }
        if attempt == ATTEMPTS {
            return Err(error.sql);
        }
        attempt += 1;
        match error.staleness {
            // Outside of a transaction, the next attempt takes a new timestamp.
            Staleness::No
                if error.sql.sqlstate == SqlState::SNAPSHOT_TOO_OLD && session.block.is_none() => {}
            Staleness::No => return Err(error.sql),
            Staleness::Possible => {
                if !session.refresh_if_older(catalog).await? {
                    return Err(error.sql);
                }
            }
            Staleness::Certain(at) => {
                session.refresh(at).await?;
            }
        }
    }
}

/// Runs a query of the server's own, as part of what the session does.
pub(crate) async fn read(session: &Session, sql: &str) -> Result<Outcome, SqlError> {
    let none = Parameters::default();
    select(session, None, &crate::plan::parse::parse_query(sql)?, &none).await
}

/// An error, and whether it may be gone after reading the catalog again.
pub(crate) struct QueryError {
    pub(crate) sql: SqlError,
    pub(crate) staleness: Staleness,
}

/// Whether an error comes from a catalog that lags.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Staleness {
    No,
    /// If the catalog does lag.
    Possible,
    /// It does: there is a newer one as of then.
    Certain(Timestamp),
}

impl From<SqlError> for QueryError {
    fn from(sql: SqlError) -> Self {
        let possible = catalog_may_lag(&sql);
        let staleness = if possible { Staleness::Possible } else { Staleness::No };
        Self { sql, staleness }
    }
}

impl From<DataFusionError> for QueryError {
    fn from(error: DataFusionError) -> Self {
        match txn_cause(&error) {
            Some(cause) => cause.clone().into(),
            None => sql_error(&error).into(),
        }
    }
}

impl From<TxnError> for QueryError {
    fn from(error: TxnError) -> Self {
        let staleness = match error {
            TxnError::NoSuchTablet { .. } => Staleness::Certain(Timestamp::MIN),
            TxnError::SchemaChanged { at, .. } => Staleness::Certain(at),
            _ => Staleness::No,
        };
        Self { sql: txn_error(&error), staleness }
    }
}

async fn try_select(
    session: &Session,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<Outcome, QueryError> {
    let mut scope = session.scope();
    let began = session.engine.tablets.env().moment();
    if let Some(point) = Point::of(&scope, query, parameters) {
        scope.spent_since(began);
        return point.read(session).await;
    }
    let locking = Locking::of(session, &scope, query)?;
    scope = locking.scope(scope);
    let query = &locking.query;
    let mut planned = plan(&scope, sql.clone(), query, parameters)?;
    if shows_catalog(&planned)?
        || views::may_have_changed(&scope, query, &planned)?
        || scope.may_be_hidden(query)
    {
        // What is shown has to be there for every gateway, also what another has just created.
        let fresh = session.refresh(Timestamp::MIN).await?;
        if fresh.version != scope.snapshot.version {
            scope = locking.scope(session.scope());
            planned = plan(&scope, sql, query, parameters)?;
        }
    }
    let plan = planned;
    let columns = ColumnDescription::of_schema(plan.schema());
    let physical = scope.physical(&plan).await?;
    let statement = locking.reading(session, &scope, parameters, physical.as_ref()).await?;
    answered(session, columns, start(session, &scope, physical, statement)?).await
}

/// Rows on their way to a client.
pub(super) async fn answered(
    session: &Session,
    columns: Arc<[ColumnDescription]>,
    mut batches: BoxStream<'static, Result<RecordBatch, DataFusionError>>,
) -> Result<Outcome, QueryError> {
    // With the first batch the query is on its way; until then it can begin again.
    let first = batches.try_next().await?;
    if session.numbers.are_taken() {
        // It may want more of a sequence than there are at hand: nothing is sent before it has all.
        let reserved = MemoryConsumer::new("Result").register(&session.query_runtime().memory_pool);
        let mut all = Vec::new();
        while let Some(batch) = batches.try_next().await? {
            let size = memory::size_of_rows(&batch);
            reserved.try_grow(size)?;
            all.push((batch, reserved.split(size)));
        }
        batches = futures::stream::iter(all).map(|(batch, _reserved)| Ok(batch)).boxed();
    }
    let rest = futures::stream::iter(first.map(Ok)).chain(batches);
    let rest = AssertUnwindSafe(rest.map_err(|e: DataFusionError| sql_error(&e))).catch_unwind();
    let batches = rest.map(|batch| batch.unwrap_or_else(|panic| Err(panicked(&*panic)))).boxed();
    Ok(Outcome::Rows { columns, batches, tag: "SELECT", counted: true })
}

/// Whether the plan reads relations that are made of the catalog: those that no tablet holds, but
/// for views of the cluster, which are there to be looked at when no tablet can be read.
fn shows_catalog(plan: &LogicalPlan) -> Result<bool, SqlError> {
    let mut found = false;
    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::TableScan(scan) = node {
            found |= tablet_provider(&scan.source).is_none()
                && !meridian_schema::shows_the_cluster(&scan.source);
        }
        Ok(if found { TreeNodeRecursion::Stop } else { TreeNodeRecursion::Continue })
    })
    .map_err(|e| sql_error(&e))?;
    Ok(found)
}

impl Session {
    /// How the scans of a query read: in a transaction, or at a timestamp.
    pub(super) async fn reading(
        &self,
        survey: impl FnOnce() -> Survey,
        modes: Modes,
        wait: Wait,
    ) -> Result<Arc<StatementContext>, TxnError> {
        let reads = match (self.block_txn(), self.block_reads()) {
            (Some(txn), _) if self.tries_again() => {
                Reads::Under(Under::new(txn, modes.for_writing(), wait))
            }
            (Some(txn), _) => Reads::Under(Under::new(txn, modes, wait)),
            (None, Some(reads)) => reads,
            (None, None) => self.lone_reads(survey()).await?,
        };
        Ok(self.statement(reads))
    }

    /// DataFusion's runtime for one query, with the session's limit on memory.
    fn query_runtime(&self) -> Arc<RuntimeEnv> {
        memory::limited(&self.engine.runtime, self.settings.max_query_memory())
    }

    /// What the scans of a statement share that reads like this.
    pub(crate) fn statement(&self, reads: Reads) -> Arc<StatementContext> {
        let readers = Arc::clone(self.engine.tablets.readers());
        Arc::new(StatementContext::new(reads, self.high_water.clone(), readers))
    }

    /// Whether tablets have leaders, whose locks keep what is read as it is.
    pub(crate) fn has_leaders(&self) -> bool {
        self.settings.protocol().has_leaders()
    }

    /// The timestamp of a strong read of several tablets that begins now.
    pub(crate) async fn strong(&self) -> Result<Timestamp, TxnError> {
        self.engine.tablets.present(self.settings.protocol()).await
    }

    /// How a query alone reads.
    async fn lone_reads(&self, survey: Survey) -> Result<Reads, TxnError> {
        let tablets = &self.engine.tablets;
        let now = tablets.now().earliest;
        Ok(match self.settings.read_staleness() {
            ReadStaleness::Strong => Reads::At(survey.read_at(self).await?),
            ReadStaleness::Exact(by) => Reads::Stale(now.minus(by)),
            ReadStaleness::Max(by) => {
                let safe = tablets.safe_time_near(&survey.read).await?.min(now.prev());
                let at = safe.max(now.minus(by)).max(self.high_water.get());
                self.high_water.raise(at);
                Reads::Stale(at)
            }
        })
    }
}

/// What a plan reads.
#[derive(Default)]
pub(super) struct Survey {
    /// The tablets, one by one.
    read: Vec<TabletId>,
    /// Others are read too, or some again and again.
    repeats: bool,
    /// The time from which on its indexes are complete.
    since: Timestamp,
}

impl Survey {
    /// Of a scan of these parts, by their own key.
    pub(super) fn of_parts(parts: &[Part]) -> Self {
        Self { read: parts.iter().map(|part| part.tablet.id).collect(), ..Self::default() }
    }

    /// A lone scan of one tablet leaves the timestamp to its leader, if it has one; else all scans read at one that is
    /// chosen here.
    async fn read_at(&self, session: &Session) -> Result<ReadAt, TxnError> {
        let min = session.high_water.get().max(self.since);
        let protocol = session.settings.protocol();
        Ok(if self.read.len() <= 1 && !self.repeats && protocol.has_leaders() {
            let now = session.engine.tablets.now();
            ReadAt::Strong { min, began: protocol.present(now) }
        } else {
            ReadAt::Exact(session.strong().await?.max(min))
        })
    }

    pub(super) fn of(plan: &dyn ExecutionPlan) -> Self {
        let mut survey = Self::default();
        survey.look_at(plan);
        survey
    }

    fn look_at(&mut self, plan: &dyn ExecutionPlan) {
        if let Some(scan) = plan.downcast_ref::<ScanExec>() {
            let own = &scan.scan().parts;
            let (index, enough) = scan.index().map_or((&[][..], false), |(path, enough)| {
                let since = path.index.index.map_or(Timestamp::MIN, |index| index.since);
                self.since = self.since.max(since);
                (&path.parts, enough)
            });
            let own = own.iter().filter(|_| !enough);
            self.read.extend(own.chain(index).map(|part| part.tablet.id));
            // Which tablets those are, a join will tell.
            self.repeats |= !scan.joined_by().is_empty();
        }
        self.repeats |= plan.is::<RecursionExec>();
        for child in plan.children() {
            self.look_at(child.as_ref());
        }
    }
}

pub(crate) fn start(
    session: &Session,
    scope: &Scope,
    physical: Arc<dyn ExecutionPlan>,
    statement: Arc<StatementContext>,
) -> Result<BoxStream<'static, Result<RecordBatch, DataFusionError>>, DataFusionError> {
    let config = scope.session.config().clone().with_extension(statement);
    let (runtime, id) = (session.query_runtime(), String::new());
    let physical = memory::meter_windows(physical, &runtime.memory_pool)?;
    // What runs has its functions with it.
    let (scalar, higher, aggregate, window) = Default::default();
    let context = TaskContext::new(None, id, config, scalar, higher, aggregate, window, runtime);
    let batches = execute_stream(Arc::clone(&physical), Arc::new(context))?;
    let long = computes(physical.as_ref());
    Ok(if long {
        computing::stream(session.engine.tablets.env(), batches)
    } else {
        batches.boxed()
    })
}

/// Whether a plan does more than to pass on rows as they come, and so may compute for long before
/// its next batch.
fn computes(plan: &dyn ExecutionPlan) -> bool {
    let passes_on = plan.is::<ScanExec>()
        || plan.is::<FilterExec>()
        || plan.is::<ProjectionExec>()
        || plan.is::<GlobalLimitExec>()
        || plan.is::<LocalLimitExec>()
        || plan.is::<PlaceholderRowExec>()
        || plan.is::<EmptyExec>();
    !passes_on || plan.children().into_iter().any(|child| computes(child.as_ref()))
}

/// How a write is carried out, for EXPLAIN ANALYZE.
#[derive(Debug, Default)]
pub(crate) struct Watch(Mutex<Watched>);

#[derive(Debug, Default)]
pub(crate) struct Watched {
    /// By which it reads what it is computed from.
    pub(crate) plan: Option<Arc<dyn ExecutionPlan>>,
    /// All that it has asked of tablets, checks and a commit of its own included.
    pub(crate) visits: Visits,
}

impl Watch {
    fn watched(&self) -> MutexGuard<'_, Watched> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The write begins in a transaction, perhaps anew.
    pub(crate) fn begins(&self, txn: &Arc<dyn Transaction>) {
        self.watched().plan = None;
        // What came before is that of other statements.
        drop(txn.take_visits());
    }

    /// It reads by this plan. What comes after its first one are checks.
    fn reads(&self, plan: &Arc<dyn ExecutionPlan>) {
        self.watched().plan.get_or_insert_with(|| Arc::clone(plan));
    }

    /// It is done.
    pub(crate) fn ends(&self, txn: &Arc<dyn Transaction>) {
        self.watched().visits = txn.take_visits();
    }

    pub(crate) fn seen(self) -> Watched {
        self.0.into_inner().unwrap_or_else(PoisonError::into_inner)
    }
}

/// The rows that a write is computed from.
pub(crate) struct Reading {
    pub(crate) batches: Vec<RecordBatch>,
}

impl Reading {
    /// Runs the reading part of a write to completion, holding at most `limit` bytes.
    pub(crate) async fn run(
        session: &Session,
        scope: &Scope,
        plan: &LogicalPlan,
        under: Under,
        limit: usize,
    ) -> Result<Self, QueryError> {
        let physical = scope.physical(plan).await?;
        Self::of(session, scope, physical, under, limit).await
    }

    /// The same of what is planned already.
    pub(crate) async fn of(
        session: &Session,
        scope: &Scope,
        physical: Arc<dyn ExecutionPlan>,
        under: Under,
        limit: usize,
    ) -> Result<Self, QueryError> {
        if let Some(watch) = &session.watch {
            watch.reads(&physical);
        }
        let statement = session.statement(Reads::Under(under));
        let mut stream = start(session, scope, physical, statement)?;
        let (mut batches, mut size) = (Vec::new(), 0);
        while let Some(batch) = stream.try_next().await? {
            size += batch.get_array_memory_size();
            if size > limit {
                let message = "the statement reads more than it may write at once";
                return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                    .hint("Split the statement into several.")
                    .into());
            }
            batches.push(batch);
        }
        Ok(Self { batches })
    }
}
