//! Runs SELECT, and the source queries of writes.

mod locking;
mod rows;
pub(crate) mod single_table;
mod skip_locked;

pub(crate) use locking::Locking;
pub(crate) use rows::{Reading, physical, start};

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use datafusion::common::DataFusionError;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast;
use futures::stream::{StreamExt, TryStreamExt};
use meridian_sql_parser::parse_query;
use meridian_sql_types::{ColumnDescription, SqlError, SqlState};
use meridian_truetime::Timestamp;

use crate::context::{Execution, Requests, StatementContext, Survey};
use crate::error_mapping::{QueryError, Staleness, panicked, sql_error};
use crate::exec::scan::operator::Batches;
use crate::exec::scan::tablet_provider;
use crate::expr::Routine;
use crate::outcome::Outcome;
use crate::plan::compiled::{CompiledQuery, Inputs, Located};
use crate::plan::template::plan;
use crate::plan::{Parameters, result_columns};
use crate::system::meridian;
use crate::tablets::backoff::Backoff;

/// How often a query is planned again because its tablets or its snapshot had gone.
const ATTEMPTS: usize = 4;

/// Runs a query. With its text, its plan is cached.
pub(crate) async fn select(
    context: &mut StatementContext,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<Outcome, SqlError> {
    match with_retries(context, sql.clone(), query, parameters).await? {
        Some(outcome) => Ok(outcome),
        None => Box::pin(in_own_block(context, sql, query, parameters)).await,
    }
}

/// Runs an autocommit query that calls user functions, which may write. Like a write, it is
/// committed before its rows are sent, and retried after a conflict.
async fn in_own_block(
    context: &mut StatementContext,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<Outcome, SqlError> {
    let (mut again, began) = (Backoff::new(context.tablets().as_ref()), context.checkpoint());
    loop {
        context.open_series();
        context.use_block().await?;
        let error = match with_retries(context, sql.clone(), query, parameters).await {
            Ok(Some(outcome)) => match context.confirm_catalog().await {
                Ok(()) => match context.finish().await {
                    Ok(()) => return Ok(outcome),
                    Err(error) => error,
                },
                Err(error) => error,
            },
            Ok(None) => SqlError::internal("a query is outside of its block"),
            Err(error) => context.confirm_against_locks(error).await,
        };
        if error.sqlstate != SqlState::SERIALIZATION_FAILURE || context.is_catalog_outdated() {
            return Err(error);
        }
        context.fail(&error);
        if !(context.restart(began) && again.pause().await) {
            return Err(error);
        }
        context.begin_catalog().await?;
        context.count_retry();
    }
}

/// Returns `None` if the query needs a transaction block and has none.
async fn with_retries(
    context: &mut StatementContext,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<Option<Outcome>, SqlError> {
    let (mut attempt, began) = (1, context.checkpoint());
    loop {
        let error = match try_select(context, sql.clone(), query, parameters).await {
            Ok(outcome) => return Ok(outcome),
            Err(error) => error,
        };
        match error.staleness {
            _ if attempt == ATTEMPTS => return Err(error.sql),
            // Outside of a transaction, the next attempt takes a new timestamp.
            Staleness::No
                if error.sql.sqlstate == SqlState::SNAPSHOT_TOO_OLD && !context.in_block() => {}
            Staleness::No => return Err(error.sql),
            Staleness::Certain(at) => context.revalidate(at).await?,
        }
        if !context.restart(began) {
            return Err(error.sql);
        }
        attempt += 1;
    }
}

/// Runs a query of the server's own, as part of what the session does.
pub(crate) async fn read(context: &mut StatementContext, sql: &str) -> Result<Outcome, SqlError> {
    let none = Parameters::default();
    select(context, None, &parse_query(sql)?, &none).await
}

async fn try_select(
    context: &mut StatementContext,
    sql: Option<Arc<str>>,
    query: &ast::Query,
    parameters: &Parameters,
) -> Result<Option<Outcome>, QueryError> {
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
        return answered(Arc::clone(&compiled.columns), batches).await.map(Some);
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
    let routines = Routine::all_in(&planned);
    // A lone `set_config` needs no transaction, so it works on a node that reaches no other.
    let sets_beside_reads =
        routines.contains(&Routine::SetConfig) && (routines.len() > 1 || has_scan(&planned));
    if !context.in_block() && (sets_beside_reads || routines.iter().any(|it| it.is_function())) {
        return Ok(None);
    }
    let (execution, mut requests) = execution_calling(context, &routines);
    let physical = context.serve(&mut requests, physical(&execution, &scope, &planned)).await?;
    let scans = locking
        .reading(context, (&execution, &mut requests), &scope, parameters, physical.as_ref())
        .await?;
    // The scans keep a snapshot of the transaction's writes, which a function's write must copy.
    let scans = Some(scans).filter(|_| routines.is_empty() || has_scan(&planned));
    let mut batches = start(&execution, &scope, physical, scans)?;
    if !routines.is_empty() {
        // The session answers calls only while it runs the statement.
        batches = context.serve(&mut requests, rows::buffered(&execution, batches)).await?;
    }
    answered(result_columns(&planned), batches).await.map(Some)
}

/// Begins the execution of a query that calls these routines.
pub(crate) fn execution_calling(
    context: &StatementContext,
    routines: &[Routine],
) -> (Execution, Requests) {
    let (mut execution, mut requests) = context.execution();
    if let Some(txn) = context.block_txn().filter(|_| Routine::mix_volatility(routines)) {
        execution.hide_later_writes(&mut requests, txn.as_ref());
    }
    (execution, requests)
}

fn has_scan(plan: &LogicalPlan) -> bool {
    let stop_at_scan = |node: &LogicalPlan| match node {
        LogicalPlan::TableScan(_) => Ok(TreeNodeRecursion::Stop),
        _ => Ok(TreeNodeRecursion::Continue),
    };
    !matches!(plan.apply_with_subqueries(stop_at_scan), Ok(TreeNodeRecursion::Continue))
}

/// Rows on their way to a client.
async fn answered(
    columns: Arc<[ColumnDescription]>,
    mut batches: Batches,
) -> Result<Outcome, QueryError> {
    // Until its first batch, the query can be planned again.
    let first = batches.try_next().await?;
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
