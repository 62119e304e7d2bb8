//! SELECT ... SKIP LOCKED.
//!
//! The query runs twice. The first run takes no locks and ignores the limit, and yields the keys of
//! the candidate rows in order. These are locked one by one without waiting, until there are
//! enough. The second run reads only the locked rows; one that no longer matches is not returned,
//! and stays locked. A row of a join is returned if it can be locked in all tables of the clause.
//!
//! As in PostgreSQL, the result is not serializable, but access to the locked rows is.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use datafusion::arrow::record_batch::RecordBatch;
use datafusion::logical_expr::{FetchType, LogicalPlan, LogicalPlanBuilder, SkipType};
use datafusion::physical_plan::ExecutionPlan;
use datafusion::sql::sqlparser::ast;
use futures::stream::{self, StreamExt, TryStreamExt};
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_types::SqlError;
use meridian_txn::{Mode, TxnError, Wait};

use super::{physical, start};
use crate::context::Execution;
use crate::error_mapping::QueryError;
use crate::exec::scan::{Keys, Reads, ScanExec, Under};
use crate::expr::Routine;
use crate::plan::template::{bind, plan};
use crate::plan::{Parameters, Scope};
use crate::rewrite::rewritten;

/// How many rows are asked for at a time, where many are wanted.
const AT_ONCE: usize = 16;

/// A table whose locked rows are skipped.
#[derive(Clone, Debug)]
pub(crate) struct Skipping {
    pub(crate) table: Arc<TableInfo>,
    /// The name that it goes by in the query.
    pub(crate) alias: String,
    pub(crate) mode: Mode,
}

/// A row of the table with that place in the list, by its key.
type Place = (usize, Vec<u8>);

/// Locks the rows that the query is to return; their keys.
pub(super) async fn lock(
    execution: &Execution,
    scope: &Scope,
    query: &ast::Query,
    parameters: &Parameters,
    skipping: &[Skipping],
    Under { txn, own, .. }: &Under,
) -> Result<Keys, QueryError> {
    // The optimizer would hide the limit in what is below.
    let whole = scope.plan_query(rewritten(query)?, &parameters.fields())?;
    let mut wanted = limit(&bind(whole, &parameters.values)?);
    let whole = |scope: Scope, of: &Skipping| scope.with_key(&of.table).into_owned();
    let scope = &skipping.iter().fold(scope.clone(), whole);
    let columns = plan(scope, None, &with_keys(query, skipping)?, parameters)?;
    let physical = physical(execution, scope, &only_keys(scope, columns, skipping)?).await?;
    if skipping.iter().any(|of| scans(physical.as_ref(), &of.table) > 1) {
        let message = "SKIP LOCKED of a table that is read twice is not supported";
        return Err(SqlError::unsupported(message).into());
    }
    let scans = execution.scans(Reads::Beside(execution.present().await?, own.clone()));
    let mut batches = start(execution, scope, physical, Some(scans))?;
    let (mut locked, mut refused) = (BTreeSet::new(), BTreeSet::new());
    while wanted > 0
        && let Some(batch) = batches.try_next().await?
    {
        let mut rows = places(&batch, skipping)?;
        rows.reverse();
        while wanted > 0 && !rows.is_empty() {
            let some = rows.split_off(rows.len().saturating_sub(wanted.min(AT_ONCE)));
            let is_new = |place: &&Place| !locked.contains(*place) && !refused.contains(*place);
            let new: BTreeSet<Place> = some.iter().flatten().filter(is_new).cloned().collect();
            let tries = stream::iter(new).map(|(of, key)| async move {
                let wait = Wait::For(Duration::ZERO);
                match txn.get(vec![key.clone()], skipping[of].mode, wait).await {
                    Ok(_) => Ok(((of, key), true)),
                    Err(TxnError::Locked) => Ok(((of, key), false)),
                    Err(error) => Err(error),
                }
            });
            let tried: Vec<(Place, bool)> = tries.buffered(AT_ONCE).try_collect().await?;
            for (place, granted) in tried {
                if granted { &mut locked } else { &mut refused }.insert(place);
            }
            let is_locked = |row: &&Vec<Place>| row.iter().all(|place| locked.contains(place));
            wanted -= some.iter().filter(is_locked).count();
        }
    }
    let mut keys: Keys = skipping.iter().map(|of| (of.table.id, BTreeSet::new())).collect();
    for (of, key) in locked {
        keys.entry(skipping[of].table.id).or_default().insert(key);
    }
    Ok(keys)
}

/// How many rows the query returns at most, with those that it leaves out before them.
fn limit(plan: &LogicalPlan) -> usize {
    match plan {
        LogicalPlan::Limit(limit) => match (limit.get_skip_type(), limit.get_fetch_type()) {
            (Ok(SkipType::Literal(skip)), Ok(FetchType::Literal(Some(fetch)))) => {
                skip.saturating_add(fetch)
            }
            _ => usize::MAX,
        },
        _ => usize::MAX,
    }
}

/// The query with the columns of the tables' keys behind its own, and no limit.
fn with_keys(query: &ast::Query, skipping: &[Skipping]) -> Result<ast::Query, SqlError> {
    let mut query = query.clone();
    query.limit_clause = None;
    query.fetch = None;
    let ast::SetExpr::Select(select) = query.body.as_mut() else {
        return Err(SqlError::internal("rows of something else are locked"));
    };
    let columns = skipping.iter().flat_map(|of| of.table.key_columns().map(|c| (&of.alias, c)));
    for (place, (alias, column)) in columns.enumerate() {
        let name = [alias, &column.name].map(|name| ast::Ident::with_quote('"', name));
        select.projection.push(ast::SelectItem::ExprWithAlias {
            expr: ast::Expr::CompoundIdentifier(name.into()),
            alias: ast::Ident::with_quote('"', format!("?key{place}")),
        });
    }
    Ok(query)
}

/// Drops the select list in front of the keys if it calls routines, which only the second run may do.
fn only_keys(
    scope: &Scope,
    plan: LogicalPlan,
    skipping: &[Skipping],
) -> Result<LogicalPlan, QueryError> {
    if Routine::all_in(&plan).is_empty() {
        return Ok(plan);
    }
    let width = plan.schema().fields().len();
    let keys: usize = skipping.iter().map(|of| of.table.primary_key.len()).sum();
    Ok(scope.optimize(&LogicalPlanBuilder::from(plan).select(width - keys..width)?.build()?)?)
}

/// Where the rows of a result come from, by the columns that it has for this.
fn places(batch: &RecordBatch, skipping: &[Skipping]) -> Result<Vec<Vec<Place>>, SqlError> {
    let mut rows = vec![Vec::with_capacity(skipping.len()); batch.num_rows()];
    let mut end = batch.num_columns();
    for (of, Skipping { table, .. }) in skipping.iter().enumerate().rev() {
        let columns = end - table.primary_key.len()..end;
        end = columns.start;
        let keys = codec::row_codec(table)?.keys_of(&batch.columns()[columns])?;
        for (row, key) in rows.iter_mut().zip(keys) {
            row.push((of, key));
        }
    }
    Ok(rows)
}

fn scans(plan: &dyn ExecutionPlan, table: &TableInfo) -> usize {
    let here = plan.downcast_ref::<ScanExec>().is_some_and(|scan| scan.scan().table.id == table.id);
    let below: usize = plan.children().into_iter().map(|child| scans(child.as_ref(), table)).sum();
    usize::from(here) + below
}
