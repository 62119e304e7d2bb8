//! Runs SELECT, and the source queries of writes.

mod locking;
pub(crate) mod single_table;
mod skip_locked;

pub(crate) use locking::Locking;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::DataFusionError;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::execution::TaskContext;
use datafusion::execution::memory_pool::MemoryConsumer;
use datafusion::logical_expr::LogicalPlan;
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::limit::{GlobalLimitExec, LocalLimitExec};
use datafusion::physical_plan::placeholder_row::PlaceholderRowExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::{ExecutionPlan, execute_stream};
use datafusion::sql::sqlparser::ast;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use meridian_sql_parser::parse_query;
use meridian_sql_types::{ColumnDescription, SqlError, SqlState};
use meridian_truetime::Timestamp;

use crate::context::{StatementContext, Survey};
use crate::error_mapping::{QueryError, Staleness, panicked, sql_error};
use crate::exec::scan::operator::Batches;
use crate::exec::scan::{Reads, ScanContext, ScanExec, Under, tablet_provider};
use crate::exec::{compute_task, memory};
use crate::outcome::Outcome;
use crate::plan::compiled::{CompiledQuery, Inputs, Located};
use crate::plan::template::plan;
use crate::plan::{Parameters, Scope, result_columns};
use crate::system::meridian;

/// How often a query is planned again because its tablets or its snapshot had gone.
const ATTEMPTS: usize = 4;

/// Runs a query. With its text, its plan is kept for the next time.
pub(crate) async fn select(
    context: &StatementContext,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<Outcome, SqlError> {
    let mut attempt = 1;
    context.begin_numbers();
    loop {
        let error = match try_select(context, sql.clone(), query, parameters).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        if context.answer_numbers().await? {
            continue;
        }
        if attempt == ATTEMPTS {
            return Err(error.sql);
        }
        attempt += 1;
        match error.staleness {
            // Outside of a transaction, the next attempt takes a new timestamp.
            Staleness::No
                if error.sql.sqlstate == SqlState::SNAPSHOT_TOO_OLD && !context.in_block() => {}
            Staleness::No => return Err(error.sql),
            Staleness::Certain(at) => context.revalidate(at).await?,
        }
    }
}

/// Runs a query of the server's own, as part of what the session does.
pub(crate) async fn read(context: &StatementContext, sql: &str) -> Result<Outcome, SqlError> {
    let none = Parameters::default();
    select(context, None, &parse_query(sql)?, &none).await
}

async fn try_select(
    context: &StatementContext,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<Outcome, QueryError> {
    let mut scope = context.scope();
    let locking = Locking::of(context, &scope, query)?;
    if let Some((sql, (modes, wait))) = sql.as_ref().zip(locking.unless_skipping())
        && let Some(compiled) = CompiledQuery::of(&scope, (sql, parameters), || {
            Ok((ast::Query::clone(&locking.query), Arc::clone(sql)))
        })
        && let inputs = Inputs::new(&scope, parameters)
        && let Some(located) = compiled.locate(&scope, &inputs).await?
    {
        let survey = || match &located {
            Located::Key(scan) => Survey::of_parts(&scan.parts),
            Located::Ranges(scan) => Survey::of(scan.as_ref()),
        };
        let statement = context.reading(survey, modes, wait).await?;
        let batches = compiled.run(&scope, (located, &inputs), statement)?;
        return answered(context, Arc::clone(&compiled.columns), batches).await;
    }
    scope = locking.scope(scope);
    let query = locking.query.as_ref();
    let mut planned = plan(&scope, sql.clone(), query, parameters)?;
    let fresh = match catalog_shown(&planned)? {
        Shown::Nothing => None,
        Shown::Names => Some(Box::pin(context.refresh_for_diagnosis()).await?),
        // The catalog version does not cover statistics and temporary tables.
        Shown::Catalog => Some(context.refresh(Timestamp::MIN).await?),
    };
    if fresh.is_some_and(|fresh| fresh.version != scope.snapshot.version) {
        scope = locking.scope(context.scope());
        planned = plan(&scope, sql, query, parameters)?;
    }
    let plan = planned;
    let columns = result_columns(&plan);
    let physical = scope.physical(&plan).await?;
    let statement = locking.reading(context, &scope, parameters, physical.as_ref()).await?;
    answered(context, columns, start(context, &scope, physical, statement)?).await
}

/// Rows on their way to a client.
pub(crate) async fn answered(
    context: &StatementContext,
    columns: Arc<[ColumnDescription]>,
    mut batches: BoxStream<'static, Result<RecordBatch, DataFusionError>>,
) -> Result<Outcome, QueryError> {
    // With the first batch the query is on its way; until then it can begin again.
    let first = batches.try_next().await?;
    if context.numbers().are_taken() || context.calls().are_expected() {
        // The statement may still restart, so nothing is sent before it has ended.
        let reserved = MemoryConsumer::new("Result").register(&context.query_runtime().memory_pool);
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

/// How much of the catalog a query's rows show.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum Shown {
    Nothing,
    /// The names of tables in a view of the cluster, which must work during an outage.
    Names,
    Catalog,
}

fn catalog_shown(plan: &LogicalPlan) -> Result<Shown, SqlError> {
    let mut shown = Shown::Nothing;
    plan.apply_with_subqueries(|node| {
        if let LogicalPlan::TableScan(scan) = node
            && tablet_provider(&scan.source).is_none()
        {
            shown = shown.max(match meridian::shows_names(&scan.source) {
                Some(false) => Shown::Nothing,
                Some(true) => Shown::Names,
                None => Shown::Catalog,
            });
        }
        Ok(TreeNodeRecursion::Continue)
    })
    .map_err(|e| sql_error(&e))?;
    Ok(shown)
}

pub(crate) fn start(
    context: &StatementContext,
    scope: &Scope,
    physical: Arc<dyn ExecutionPlan>,
    statement: Arc<ScanContext>,
) -> Result<BoxStream<'static, Result<RecordBatch, DataFusionError>>, DataFusionError> {
    let config = scope.session.config().clone().with_extension(statement);
    let (runtime, id) = (context.query_runtime(), String::new());
    let physical = memory::meter_windows(physical, &runtime.memory_pool)?;
    // What runs has its functions with it.
    let (scalar, higher, aggregate, window) = Default::default();
    let task = TaskContext::new(None, id, config, scalar, higher, aggregate, window, runtime);
    let batches = execute_stream(Arc::clone(&physical), Arc::new(task))?;
    let long = computes(physical.as_ref());
    Ok(if long { compute_task::stream(context.tablets().env(), batches) } else { batches.boxed() })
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

/// The rows that a write is computed from.
pub(crate) struct Reading {
    pub(crate) batches: Vec<RecordBatch>,
}

impl Reading {
    /// Runs the reading part of a write to completion, holding at most `limit` bytes.
    pub(crate) async fn run(
        context: &StatementContext,
        scope: &Scope,
        plan: &LogicalPlan,
        under: Under,
        limit: usize,
    ) -> Result<Self, QueryError> {
        let physical = scope.physical(plan).await?;
        Self::of(context, scope, physical, under, limit).await
    }

    /// The same of what is planned already.
    pub(crate) async fn of(
        context: &StatementContext,
        scope: &Scope,
        physical: Arc<dyn ExecutionPlan>,
        under: Under,
        limit: usize,
    ) -> Result<Self, QueryError> {
        if let Some(watch) = &context.watch {
            watch.reads(&physical);
        }
        let statement = context.statement(Reads::Under(under));
        Self::collect(start(context, scope, physical, statement)?, limit).await
    }

    /// The same on the fast path. Returns `None` if this execution must take the general path.
    pub(crate) async fn compiled(
        context: &StatementContext,
        scope: &Scope,
        (query, parameters): (&Arc<CompiledQuery>, &Parameters),
        under: Under,
        limit: usize,
    ) -> Result<Option<Self>, QueryError> {
        let inputs = Inputs::new(scope, parameters);
        let Some(located) = query.locate(scope, &inputs).await? else { return Ok(None) };
        let batches =
            query.run(scope, (located, &inputs), context.statement(Reads::Under(under)))?;
        Self::collect(batches, limit).await.map(Some)
    }

    async fn collect(mut stream: Batches, limit: usize) -> Result<Self, QueryError> {
        let (mut batches, mut size) = (Vec::new(), 0);
        while let Some(batch) = stream.try_next().await? {
            size += batch.get_array_memory_size();
            if size > limit {
                let message = "the statement reads more data than a transaction may write";
                return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
                    .hint("Split the statement into several.")
                    .into());
            }
            batches.push(batch);
        }
        Ok(Self { batches })
    }
}
