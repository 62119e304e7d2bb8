//! EXPLAIN: the plan, with the tablets that each scan touches.

mod json;

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use datafusion::arrow::array::{ArrayRef, StringArray};
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::logical_expr::Expr;
use datafusion::physical_plan::{ExecutionPlan, displayable};
use datafusion::sql::sqlparser::ast::{self};
use datafusion::sql::unparser::Unparser;
use futures::{TryStreamExt, future};
use meridian_sql_catalog::TableInfo;
use meridian_sql_catalog::key_text::readable_range;
use meridian_sql_types::{ColumnDescription, PgType, SqlError};
use meridian_storage::KeyRange;
use meridian_txn::Visits;

use crate::bind::{Action, BoundKind, Source, Unbound};
use crate::context::{StatementContext, TableUse};
use crate::error_mapping::sql_error;
use crate::exec::scan::ScanExec;
use crate::exec::scan::operator::{Part, title};
use crate::outcome::Outcome;
use crate::plan::scalar::Evaluator;
use crate::plan::supplied::Supplies;
use crate::plan::{Parameters, Scope};
use crate::tablets::fragment::strip_qualifiers;
use crate::tablets::{Tablets, Visit};
use crate::{admin, outcome, query, write};

/// More key ranges of a tablet than this are counted, not shown.
const MAX_RANGES_SHOWN: usize = 8;

/// What is asked for.
#[derive(Clone, Copy, Default)]
struct Options {
    /// The statement is carried out.
    analyze: bool,
    json: bool,
}

/// A plan, and what carrying it out came to.
struct Explained {
    plan: Plan,
    /// What it took to lock rows one by one, where those of others are skipped, before the plan reads them.
    locking: Option<Visits>,
    /// How many rows, and how long it took.
    actual: Option<(u64, Duration)>,
}

enum Plan {
    /// What changes the cluster has no other.
    Line(String),
    Query(Arc<dyn ExecutionPlan>),
    Write {
        verb: &'static str,
        table: Arc<TableInfo>,
        /// The plan of what it is computed from, if it reads anything for that.
        reading: Option<Arc<dyn ExecutionPlan>>,
        /// All that it has asked of tablets, if it was carried out.
        visits: Option<Visits>,
    },
}

/// The column of EXPLAIN's result.
pub(crate) fn columns(statement: &ast::Statement) -> Result<Arc<[ColumnDescription]>, SqlError> {
    let of = if Options::of(statement)?.json { PgType::Jsonb } else { PgType::Text };
    Ok(Arc::new([ColumnDescription::new("QUERY PLAN", of)]))
}

impl Options {
    /// Those about what PostgreSQL would add are accepted.
    fn of(statement: &ast::Statement) -> Result<Self, SqlError> {
        let ast::Statement::Explain { analyze, options, format, .. } = statement else {
            return Err(SqlError::internal("not an EXPLAIN"));
        };
        if format.is_some() {
            return Err(SqlError::syntax("EXPLAIN takes its format as an option: (FORMAT JSON)"));
        }
        let mut read = Self { analyze: *analyze, json: false };
        for option in options.iter().flatten() {
            let name = option.name.value.to_ascii_lowercase();
            let argument = option.arg.as_ref().map(|arg| arg.to_string().to_ascii_lowercase());
            let argument = argument.as_deref().map(|argument| argument.trim_matches('\''));
            let off = matches!(argument, Some("false" | "off" | "0"));
            match (name.as_str(), argument) {
                ("analyze", _) => read.analyze = !off,
                (
                    "verbose" | "costs" | "buffers" | "timing" | "summary" | "settings" | "wal",
                    _,
                ) => {}
                ("format", Some("text")) => read.json = false,
                ("format", Some("json")) => read.json = true,
                _ => {
                    return Err(SqlError::unsupported(format!(
                        "EXPLAIN option {option} is not supported"
                    )));
                }
            }
        }
        Ok(read)
    }
}

pub(crate) async fn explain(
    context: &mut StatementContext,
    explain: &ast::Statement,
    parameters: &Parameters,
) -> Result<Outcome, SqlError> {
    let (options, columns) = (Options::of(explain)?, columns(explain)?);
    let ast::Statement::Explain { statement, .. } = explain else {
        return Err(SqlError::internal("not an EXPLAIN"));
    };
    let explained = match Unbound::of(statement) {
        Some(write) if write.writes() => {
            explain_write(context, write, parameters, options.analyze).await?
        }
        Some(query) => explain_query(context, query, parameters, options.analyze).await?,
        None => {
            let text = statement.to_string();
            let word = text.split_whitespace().next().unwrap_or_default();
            return Err(SqlError::unsupported(format!("EXPLAIN {word} is not supported")));
        }
    };
    let tablets = context.tablets().as_ref();
    let lines = if options.json { vec![explained.json(tablets)] } else { explained.lines(tablets) };
    let text: ArrayRef = Arc::new(StringArray::from(lines));
    outcome::result_rows(columns.to_vec(), vec![text], "EXPLAIN", false)
}

/// A write; with `analyze`, after it was carried out.
async fn explain_write(
    context: &mut StatementContext,
    statement: Unbound<'_>,
    parameters: &Parameters,
    analyze: bool,
) -> Result<Explained, SqlError> {
    if analyze {
        context.check_may_write(statement.verb())?;
    }
    let scope = context.scope();
    let bound = statement.bind(&scope, parameters)?;
    let (BoundKind::Write(write), false) = (bound.main(), statement.writes_in_with()) else {
        return Err(SqlError::unsupported("EXPLAIN of a write inside WITH is not supported"));
    };
    let verb = match write.action {
        Action::Insert(_) => "Insert",
        Action::Update { .. } => "Update",
        Action::Delete { .. } => "Delete",
    };
    let (table, mut reading) = (Arc::clone(&write.table.info), None);
    if let Some(source) = &write.source {
        reading = Some(unexecuted(&scope, source, parameters).await?);
    }
    let (mut actual, mut visits) = (None, None);
    if analyze {
        let env = Arc::clone(context.tablets().env());
        let began = env.moment();
        context.watch = Some(Arc::default());
        let rows = write::count(context, statement, parameters).await?;
        actual = Some((rows, env.moment().since(began)));
        let seen = context.watch.take().map_or_default(|it| it.seen());
        // Not the one that was made to see whether there is any: the catalog may have changed since.
        reading = reading.and(seen.plan);
        visits = Some(seen.visits);
    }
    Ok(Explained { plan: Plan::Write { verb, table, reading, visits }, locking: None, actual })
}

/// DataFusion's plan of a query, for which no function is called.
async fn unexecuted(
    scope: &Scope,
    source: &Source,
    parameters: &Parameters,
) -> Result<Arc<dyn ExecutionPlan>, SqlError> {
    let plan = query::logical(
        source,
        &Evaluator::new(scope, parameters, &Arc::default()),
        &Supplies::new(),
    );
    scope.physical(&plan.map_err(|e| sql_error(&e))?).await.map_err(|e| sql_error(&e))
}

async fn explain_query(
    context: &mut StatementContext,
    query: Unbound<'_>,
    parameters: &Parameters,
    analyze: bool,
) -> Result<Explained, SqlError> {
    let scope = Scope { fast_path: false, ..context.scope() };
    if let Some(call) = query.as_query().and_then(admin::cluster_call) {
        let plan = Plan::Line(call.explain(&scope, parameters)?);
        let explained = Explained { plan, locking: None, actual: None };
        return if analyze { Err(call.not_analyzed()) } else { Ok(explained) };
    }
    let bound = query.bind(&scope, parameters)?;
    let query = bound.query()?;
    let routines = &bound.effects.routines;
    if !analyze {
        let plan = Plan::Query(unexecuted(&scope, query, parameters).await?);
        return Ok(Explained { plan, locking: None, actual: None });
    }
    if routines.iter().any(|it| it.is_function()) {
        context.open_series();
        context.use_block().await?;
    }
    context
        .begin_reads(&bound.effects.locks, TableUse { reads: bound.may_read(), locks: false })
        .await?;
    let (mut execution, mut requests) = query::execution_calling(context, routines);
    let watch = Arc::clone(execution.watch.insert(Arc::default()));
    let env = execution.tablets().env();
    let began = env.moment();
    // What came before is that of other statements.
    drop(context.block_txn().map(|txn| txn.take_visits()));
    let evaluator = Evaluator::new(&scope, parameters, &execution.routines);
    let opened = query::open(context, &bound, (&execution, &mut requests), &evaluator).await;
    let (shape, output) = opened.map_err(|error| error.sql)?;
    let plan = Plan::Query(
        watch.seen().plan.ok_or_else(|| SqlError::internal("a row plan is not explained"))?,
    );
    let by_row = query.locking.by_row(execution.snapshot.is_some())?;
    let locking = by_row.and(context.block_txn()).map(|txn| txn.take_visits());
    let count = |rows, batch: RecordBatch| future::ok(rows + batch.num_rows() as u64);
    let rows = output.into_batches(&shape.schema).try_fold(0, count);
    let rows = context.serve(&mut requests, rows).await.map_err(|e| sql_error(&e))?;
    Ok(Explained { plan, locking, actual: Some((rows, env.moment().since(began))) })
}

impl Explained {
    fn lines(&self, tablets: &dyn Tablets) -> Vec<String> {
        let mut lines = Vec::new();
        match &self.plan {
            Plan::Line(line) => lines.push(line.clone()),
            Plan::Query(plan) => {
                render(tablets, plan.as_ref(), 0, self.actual.is_some(), &mut lines);
            }
            Plan::Write { verb, table, reading, visits } => {
                lines.push(format!("{verb} on {}.{}", table.schema, table.name));
                lines.extend(visits.iter().map(|all| format!("  {}", visited(tablets, all))));
                if let Some(plan) = reading {
                    render(tablets, plan.as_ref(), 1, self.actual.is_some(), &mut lines);
                }
            }
        }
        if let Some(visits) = &self.locking {
            lines.extend(["Lock Rows".to_owned(), format!("  {}", visited(tablets, visits))]);
        }
        if let Some((rows, took)) = self.actual {
            lines.push(format!("Rows: {rows}"));
            lines.push(format!("Execution Time: {:.3} ms", took.as_secs_f64() * 1_000.0));
        }
        lines
    }

    fn json(&self, tablets: &dyn Tablets) -> String {
        let analyzed = self.actual.is_some();
        let plan = match &self.plan {
            Plan::Line(line) => serde_json::json!({ "Node Type": line }),
            Plan::Query(plan) => json::node(tablets, plan.as_ref(), analyzed),
            Plan::Write { verb, table, reading, visits } => {
                let reading = reading.as_ref();
                let reading = reading.map(|plan| json::node(tablets, plan.as_ref(), analyzed));
                let visits = visits.as_ref().map(|visits| visited(tablets, visits));
                json::write(verb, table, visits, reading)
            }
        };
        let locking = self.locking.as_ref().map(|visits| visited(tablets, visits));
        let actual = self.actual.map(|(rows, took)| (rows, took.as_secs_f64() * 1_000.0));
        json::document(plan, locking, actual)
    }
}

/// The plan as an indented tree.
fn render(
    tablets: &dyn Tablets,
    plan: &dyn ExecutionPlan,
    depth: usize,
    analyzed: bool,
    lines: &mut Vec<String>,
) {
    let indent = if depth == 0 { String::new() } else { "      ".repeat(depth - 1) + "  ->  " };
    let below = "      ".repeat(depth) + "  ";
    if let Some(scan) = plan.downcast_ref::<ScanExec>() {
        lines.push(format!("{indent}{}", title(scan)));
        lines.extend(details(tablets, scan).into_iter().map(|line| format!("{below}{line}")));
        if analyzed {
            lines.extend(actual(tablets, scan).into_iter().map(|line| format!("{below}{line}")));
        }
        return;
    }
    let one_line = displayable(plan).one_line().to_string();
    lines.push(format!("{indent}{}", one_line.trim().replace('\u{1}', "#")));
    for child in shown_inputs(plan) {
        render(tablets, child, depth + 1, analyzed, lines);
    }
}

/// An operator's inputs, without an `Append` of one part, which only hides properties from the optimizer.
fn shown_inputs(plan: &dyn ExecutionPlan) -> impl Iterator<Item = &dyn ExecutionPlan> {
    plan.children().into_iter().map(|input| match input.children()[..] {
        [part] if input.name() == "Append" => part.as_ref(),
        _ => input.as_ref(),
    })
}

fn details(tablets: &dyn Tablets, exec: &ScanExec) -> Vec<String> {
    let scan = exec.scan();
    let read = scan.projection.iter().map(|&position| &scan.table.columns[position]);
    let names: Vec<_> =
        read.filter(|column| !column.is_hidden()).map(|column| column.name.as_str()).collect();
    let mut lines = Vec::new();
    if !names.is_empty() {
        lines.push(format!("Columns: {}", names.join(", ")));
    }
    let (table, parts) = match exec.index() {
        Some((path, _)) => (&path.index, &path.parts),
        None => (&scan.table, &scan.parts),
    };
    if parts.is_empty() {
        lines.push("Tablets: none, no key can match".to_owned());
    }
    for Part { tablet, ranges } in parts {
        let leader = tablets.leader(tablet);
        let region = tablets.region(leader).map(|region| format!(" ({region})"));
        let place = format!("led by {leader}{}", region.unwrap_or_default());
        lines.push(format!("Tablet {}, {place}", tablet.id));
        lines.extend(ranges_of(table, ranges).into_iter().map(|line| format!("  {line}")));
    }
    let joined = exec.joined_by();
    if !joined.is_empty() {
        let joined: Vec<_> = joined.iter().map(String::as_str).collect();
        lines.push(format!("Dynamic Filter: {}", joined.join(", ")));
    }
    if !scan.filters.is_empty() {
        let filters: Vec<_> = scan.filters.iter().map(filter_text).collect();
        lines.push(format!("Filter: {}", filters.join(" AND ")));
    }
    if exec.probed_ranges().is_some() {
        lines.push("First or Last Row of Each Range".to_owned());
    }
    if scan.partial.is_some() {
        lines.push("Partial Aggregate".to_owned());
    }
    if let Some(limit) = scan.limit {
        lines.push(format!("Limit: {limit}"));
    }
    lines
}

/// A filter as SQL; what has no SQL, as DataFusion shows it.
fn filter_text(filter: &Expr) -> String {
    let filter = strip_qualifiers(filter);
    let sql = Unparser::default().with_pretty(true).expr_to_sql(&filter);
    sql.map_or_else(|_| filter.human_display().to_string(), |sql| sql.to_string())
}

/// What the scan did: the rows that it returned, where they came from and what that took.
fn actual(tablets: &dyn Tablets, scan: &ScanExec) -> Vec<String> {
    let metrics = scan.metrics();
    let rows = metrics
        .as_ref()
        .and_then(datafusion::physical_expr_common::metrics::MetricsSet::output_rows)
        .unwrap_or(0);
    let nanos = metrics
        .as_ref()
        .and_then(datafusion::physical_expr_common::metrics::MetricsSet::elapsed_compute)
        .unwrap_or(0);
    let millis = Duration::from_nanos(nanos as u64).as_secs_f64() * 1_000.0;
    let mut all = Visits::default();
    for (tablet, Visit { node, round_trips, lock_wait }) in scan.visits() {
        all.add(tablet, node, round_trips);
        all.lock_wait += lock_wait;
    }
    vec![
        format!("Actual: rows={rows} time={millis:.3} ms"),
        format!("Rows Read: {}", scan.take_rows_read()),
        visited(tablets, &all),
    ]
}

/// Which tablets were asked, and what that took.
fn visited(tablets: &dyn Tablets, visits: &Visits) -> String {
    let regions = visits.nodes.iter().filter_map(|node| tablets.region(*node));
    let regions: Vec<String> = regions.collect::<BTreeSet<_>>().into_iter().collect();
    format!(
        "Visited: tablets={} regions={} round trips={} lock wait={:.3} ms",
        visits.tablets.len(),
        if regions.is_empty() { "none".to_owned() } else { regions.join(", ") },
        visits.round_trips,
        visits.lock_wait.as_secs_f64() * 1_000.0,
    )
}

fn ranges_of(table: &TableInfo, ranges: &[KeyRange]) -> Vec<String> {
    if ranges.len() > MAX_RANGES_SHOWN {
        let first = readable_range(table, &ranges[0]);
        return vec![format!("Keys: {first}, and {} more ranges", ranges.len() - 1)];
    }
    ranges.iter().map(|range| format!("Keys: {}", readable_range(table, range))).collect()
}
