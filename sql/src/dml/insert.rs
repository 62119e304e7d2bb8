//! INSERT.

use std::borrow::Cow;
use std::collections::BTreeMap;
use std::slice::Chunks;
use std::sync::Arc;

use datafusion::arrow::array::ArrayRef;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{OwnedBy, TableInfo};
use meridian_sql_parser::grammar::overriding::Overriding;
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_parser::parameters;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_types::assign::assign_array;
use meridian_sql_types::{PgType, SqlError};

use super::conflict::{Conflicts, Upsert};
use super::returning::Returning;
use super::source_query;
use super::target::{self, Target};
use super::values::{Defaults, Evaluator, Given, is_default, is_literal};
use super::violations::refuse_identity;
use super::work::Rows;
use super::writer::{Writer, Written};
use super::{Dml, Work, reading_plan};
use crate::error_mapping::{QueryError, sql_error};
use crate::plan::analyze::coerce_expression;
use crate::plan::compiled::stored::generate;
use crate::plan::{Inference, Parameters, Scope};
use crate::rewrite::rewritten;

type Row = ast::Parens<Vec<ast::Expr>>;

/// The rows that an INSERT brings.
enum Source<'a> {
    /// VALUES, row by row.
    Rows(&'a [Row]),
    /// One row of defaults.
    Defaults,
    /// Any other query.
    Query(Cow<'a, Box<ast::Query>>),
}

pub(super) async fn run(
    work: &Work<'_>,
    statement: &Dml<'_>,
    insert: &ast::Insert,
    parameters: &Parameters,
) -> Result<Written, QueryError> {
    refuse(insert)?;
    let target = Target::of(work.scope, target::name(insert)?, "INSERT")?;
    let conflicts = conflicts(work.scope, &target, insert)?;
    let mut proposed = Proposed::start(work, &target, (insert, statement.with), parameters).await?;
    let evaluator = Evaluator::new(work.scope, parameters, &work.execution.routines);
    let (table, stored) = (&target.table, work.stored(&target.table)?);
    let defaults = Defaults::new(&evaluator, table);
    let upsert = conflicts.as_ref().map(|on| Upsert::new(on, (work, &stored), parameters));
    let (mut upsert, mut writer) =
        (upsert.transpose()?, Writer::new(work, statement, &target, parameters)?);
    while let Some(mut columns) = proposed.next(table, &evaluator, &defaults).await? {
        generate(work.scope, table, &mut columns)?;
        match &mut upsert {
            Some(upsert) => columns = Box::pin(upsert.write(&columns, &mut writer.changes)).await?,
            None => stored.add(&columns, &mut writer.changes)?,
        }
        writer.add(columns).await?;
    }
    drop(proposed);
    writer.finish().await
}

/// The ON CONFLICT of an INSERT, if it has one.
fn conflicts<'a>(
    scope: &Scope,
    target: &Target,
    insert: &'a ast::Insert,
) -> Result<Option<Conflicts<'a>>, SqlError> {
    if target.is_view() && insert.on.is_some() {
        return Err(SqlError::unsupported("ON CONFLICT through a view is not supported")
            .hint("Insert into the table that it reads."));
    }
    Conflicts::of(&scope.snapshot, &target.table, insert)
}

/// The rows that a statement brings.
struct Proposed<'a> {
    /// The column that each value goes to.
    targets: Vec<Option<usize>>,
    rows: Pending<'a>,
}

enum Pending<'a> {
    /// Whether the one row of defaults is still to come.
    Defaults(bool),
    Values {
        batches: Chunks<'a, Row>,
        /// The number of the next row.
        next: usize,
        /// The values that have subqueries, by row and column.
        read: BTreeMap<(usize, usize), Given>,
    },
    Query(Rows, Vec<PgType>),
}

impl<'a> Proposed<'a> {
    async fn start(
        work: &Work<'_>,
        target: &Target,
        (insert, with): (&'a ast::Insert, Option<&ast::With>),
        parameters: &Parameters,
    ) -> Result<Self, QueryError> {
        let (scope, table) = (work.scope, &target.table);
        Ok(match source(insert, with) {
            Source::Defaults => Self { targets: Vec::new(), rows: Pending::Defaults(true) },
            Source::Rows(rows) => {
                let targets = &columns(target, insert, width(rows)?)?;
                let given =
                    |source: usize| !rows.iter().all(|row| is_default(&row.content[source]));
                let targets = accepted(scope, table, insert, targets, given)?;
                let read = read_subqueries(work, table, (rows, with), parameters).await?;
                let batches =
                    rows.chunks(if work.progress.is_row_by_row() { 1 } else { usize::MAX });
                Self { targets, rows: Pending::Values { batches, next: 0, read } }
            }
            Source::Query(query) => {
                let plan = reading_plan(scope, &query, parameters)?;
                let targets = &columns(target, insert, plan.schema().fields().len())?;
                let targets = accepted(scope, table, insert, targets, |_| true)?;
                let mut types: Vec<PgType> =
                    plan.schema().fields().iter().map(|field| PgType::of_field(field)).collect();
                untype_literals(&query.body, &mut types);
                let rows = Rows::new(work, work.start(scope, &plan, table).await?).await?;
                Self { targets, rows: Pending::Query(rows, types) }
            }
        })
    }

    /// The next rows, with all columns in the table's order.
    async fn next(
        &mut self,
        table: &TableInfo,
        evaluator: &Evaluator<'_>,
        defaults: &Defaults<'_>,
    ) -> Result<Option<Vec<ArrayRef>>, QueryError> {
        let mut given: Vec<Option<ArrayRef>> = vec![None; table.columns.len()];
        let targets =
            || self.targets.iter().enumerate().filter_map(|(source, it)| Some((source, (*it)?)));
        let count = match &mut self.rows {
            Pending::Defaults(is_pending) => match std::mem::take(is_pending) {
                true => 1,
                false => return Ok(None),
            },
            Pending::Values { batches, next, read } => {
                let Some(rows) = batches.next() else { return Ok(None) };
                let targets: Vec<_> = targets().collect();
                let mut values = vec![Vec::with_capacity(rows.len()); targets.len()];
                for row in rows {
                    for (&(source, position), values) in targets.iter().zip(&mut values) {
                        let column = &table.columns[position];
                        values.push(match (read.remove(&(*next, source)), &row.content[source]) {
                            (Some(given), _) => given.assign(column, evaluator.format())?,
                            (None, expr) if is_default(expr) => {
                                Box::pin(defaults.value(table, position)).await?
                            }
                            (None, expr) => evaluator.value(expr, column).await?,
                        });
                    }
                    *next += 1;
                }
                for ((_, position), values) in targets.into_iter().zip(values) {
                    given[position] = Some(ScalarValue::iter_to_array(values)?);
                }
                rows.len()
            }
            Pending::Query(rows, types) => {
                let Some(batch) = rows.next().await? else { return Ok(None) };
                for (source, position) in targets() {
                    let (values, column) = (batch.column(source), &table.columns[position]);
                    let (from, to) = (types[source], column.pg_type);
                    given[position] =
                        Some(assign_array(values, from, to, &column.name, evaluator.format())?);
                }
                batch.num_rows()
            }
        };
        let mut columns = Vec::with_capacity(given.len());
        for (position, given) in given.into_iter().enumerate() {
            columns.push(match given {
                Some(values) => values,
                None => defaults.array(table, position, count).await?,
            });
        }
        Ok(Some(columns))
    }
}

/// The column that each value goes to; none if OVERRIDING USER VALUE ignores it. Refuses values for
/// columns that generate their own.
fn accepted(
    scope: &Scope,
    table: &TableInfo,
    insert: &ast::Insert,
    targets: &[usize],
    given: impl Fn(usize) -> bool,
) -> Result<Vec<Option<usize>>, SqlError> {
    let is_identity = |position: usize| {
        let owned = scope.snapshot.sequence_of(table.id, table.columns[position].id);
        owned.is_some_and(|(_, kind)| kind != OwnedBy::Serial)
    };
    let accepted = |(source, &position): (usize, &usize)| match Overriding::of(insert)
        .filter(|_| is_identity(position))
    {
        Some(Overriding::User) => Ok(None),
        None if given(source) => {
            let message =
                |name: &str| format!("cannot insert a non-DEFAULT value into column \"{name}\"");
            refuse_identity(&scope.snapshot, table, position, message).map(|()| Some(position))
        }
        _ => Ok(Some(position)),
    };
    targets.iter().enumerate().map(accepted).collect()
}

/// A quoted literal in the select list takes the type of the column that it is inserted into.
fn untype_literals(body: &ast::SetExpr, types: &mut [PgType]) {
    let select = match body {
        ast::SetExpr::Select(select) => select,
        ast::SetExpr::Query(query) => return untype_literals(&query.body, types),
        _ => return,
    };
    let literal = |item: &ast::SelectItem| match item {
        ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. } => {
            Some(is_literal(expr))
        }
        _ => None,
    };
    let untype = |(literal, own): (bool, &mut PgType)| {
        if literal && *own == PgType::Text {
            *own = PgType::Unknown;
        }
    };
    // A wildcard stands for any number of columns, so positions are counted from both ends.
    let items = &select.projection;
    items.iter().map_while(literal).zip(types.iter_mut()).for_each(untype);
    items.iter().rev().map_while(literal).zip(types.iter_mut().rev()).for_each(untype);
}

/// Whether a value has a subquery.
fn reads(expr: &ast::Expr) -> bool {
    !matches!(expr, ast::Expr::Value(_)) && has_subquery(expr)
}

/// The row and column numbers of the values that have subqueries.
fn reading_places(rows: &[Row]) -> impl Iterator<Item = (usize, usize)> {
    rows.iter().enumerate().flat_map(|(row, values)| {
        let values = values.content.iter().enumerate();
        values.filter(|(_, expr)| reads(expr)).map(move |(column, _)| (row, column))
    })
}

/// A query for one row with all those values, if there are any.
fn subqueries(rows: &[Row], with: Option<&ast::With>) -> Option<ast::Query> {
    let item = |(row, column): (usize, usize)| {
        ast::SelectItem::UnnamedExpr(rows[row].content[column].clone())
    };
    let items: Vec<_> = reading_places(rows).map(item).collect();
    (!items.is_empty()).then(|| source_query::select(with, items, Vec::new(), None))
}

/// Computes the values that have subqueries, before any row is written.
async fn read_subqueries(
    work: &Work<'_>,
    table: &Arc<TableInfo>,
    (rows, with): (&[Row], Option<&ast::With>),
    parameters: &Parameters,
) -> Result<BTreeMap<(usize, usize), Given>, QueryError> {
    let Some(query) = subqueries(rows, with) else { return Ok(BTreeMap::new()) };
    let plan = reading_plan(work.scope, &query, parameters)?;
    let batches = work.read(work.scope, &plan, table).await?;
    let row = batches.iter().find(|batch| batch.num_rows() > 0);
    let row = row.ok_or_else(|| SqlError::internal("the subqueries of VALUES gave no row"))?;
    let mut values = BTreeMap::new();
    for (at, place) in reading_places(rows).enumerate() {
        let value = ScalarValue::try_from_array(row.column(at), 0)?;
        values.insert(place, Given::Value(value, PgType::of_field(plan.schema().field(at))));
    }
    Ok(values)
}

/// The table and the plan of the query that an INSERT reads, if it reads any.
pub(super) fn reading(
    scope: &Scope,
    (insert, with): (&ast::Insert, Option<&ast::With>),
    parameters: &Parameters,
) -> Result<(Arc<TableInfo>, Option<LogicalPlan>), SqlError> {
    refuse(insert)?;
    let table = Target::of(scope, target::name(insert)?, "INSERT")?.table;
    let plan = match source(insert, with) {
        Source::Query(query) => Some(reading_plan(scope, &query, parameters)?),
        Source::Rows(rows) => {
            let query = subqueries(rows, with);
            query.map(|query| reading_plan(scope, &query, parameters)).transpose()?
        }
        Source::Defaults => None,
    };
    Ok((table, plan))
}

fn source<'a>(insert: &'a ast::Insert, with: Option<&ast::With>) -> Source<'a> {
    let Some(query) = &insert.source else {
        return Source::Defaults;
    };
    let plain = query.with.is_none() && query.order_by.is_none() && query.limit_clause.is_none();
    match query.body.as_ref() {
        ast::SetExpr::Values(values) if plain => Source::Rows(&values.rows),
        _ if with.is_some() => {
            Source::Query(Cow::Owned(Box::new(source_query::under(with, query))))
        }
        _ => Source::Query(Cow::Borrowed(query)),
    }
}

/// Where the columns are in the table that the statement gives so many values for: the first ones in their order,
/// if it doesn't say.
fn columns(target: &Target, insert: &ast::Insert, width: usize) -> Result<Vec<usize>, SqlError> {
    let names: Result<Vec<_>, _> =
        insert.columns.iter().map(|name| target::last_ident(name).cloned()).collect();
    let named = target.columns(&names?)?;
    let most = if named.is_empty() { target.width() } else { named.len() };
    if width > most {
        return Err(SqlError::syntax("INSERT has more expressions than target columns"));
    }
    if width < named.len() {
        return Err(SqlError::syntax("INSERT has more target columns than expressions"));
    }
    if named.is_empty() {
        (0..width).map(|seen| target.position(seen)).collect()
    } else {
        Ok(named)
    }
}

/// How many values each row of VALUES has.
fn width(rows: &[Row]) -> Result<usize, SqlError> {
    let width = rows.first().map_or(0, |row| row.content.len());
    if rows.iter().any(|row| row.content.len() != width) {
        return Err(SqlError::syntax("VALUES lists must all be the same length"));
    }
    Ok(width)
}

/// The RETURNING of an INSERT.
pub(super) fn returning(insert: &ast::Insert) -> Result<Option<Returning<'_>>, SqlError> {
    let Some(items) = insert.returning.as_deref() else { return Ok(None) };
    let alias = insert.table_alias.as_ref().map(|alias| &alias.alias);
    let table = source_query::from(target::name(insert)?, alias);
    Ok(Some(Returning { items, table, verb: "INSERT", others: &[], with: None }))
}

fn refuse(insert: &ast::Insert) -> Result<(), SqlError> {
    let unsupported = [
        (
            insert.source.as_ref().is_some_and(|query| !query.locks.is_empty()),
            "INSERT ... SELECT ... FOR UPDATE",
        ),
        (insert.overwrite || insert.replace_into || insert.or.is_some(), "INSERT OR REPLACE"),
        (!insert.assignments.is_empty(), "INSERT ... SET"),
        (insert.partitioned.is_some() || !insert.after_columns.is_empty(), "PARTITION"),
        (insert.settings.is_some() || insert.format_clause.is_some(), "SETTINGS and FORMAT"),
        (insert.output.is_some() || insert.multi_table_insert_type.is_some(), "this INSERT"),
    ];
    for (there, feature) in unsupported {
        if there {
            return Err(SqlError::unsupported(format!("{feature} is not supported")));
        }
    }
    Ok(())
}

/// The types of the parameters of an INSERT.
pub(super) fn infer(
    scope: &Scope,
    (insert, with): (&ast::Insert, Option<&ast::With>),
    inference: &mut Inference,
) -> Result<(), SqlError> {
    refuse(insert)?;
    let target = Target::of(scope, target::name(insert)?, "INSERT")?;
    let table = &target.table;
    match source(insert, with) {
        Source::Defaults => {}
        Source::Rows(rows) => {
            let columns = columns(&target, insert, width(rows)?)?;
            for row in rows {
                for (expr, &position) in row.content.iter().zip(&columns) {
                    inference.expect(expr, table.columns[position].pg_type);
                }
            }
            if let Some(query) = subqueries(rows, with) {
                inference.learn(&scope.plan_query(rewritten(&query)?, &inference.fields())?)?;
            }
            let schema = datafusion::common::DFSchema::empty();
            let values = rows.iter().flat_map(|row| &row.content);
            for expr in values.filter(|expr| has_placeholder(expr) && !reads(expr)) {
                let planned = scope.plan_expression(expr.clone(), &schema, &inference.fields())?;
                inference.learn_expr(&planned).map_err(|e| sql_error(&e))?;
                // `coalesce($1, 0)` gives the parameter its type only now.
                let settled = coerce_expression(planned, &schema, (&scope.format, &scope.format));
                settled.and_then(|it| inference.learn_expr(&it)).map_err(|e| sql_error(&e))?;
            }
        }
        Source::Query(query) => {
            if let ast::SetExpr::Select(select) = query.body.as_ref() {
                let items = select.projection.iter();
                let given = items.clone().take_while(|item| {
                    matches!(
                        item,
                        ast::SelectItem::UnnamedExpr(_) | ast::SelectItem::ExprWithAlias { .. }
                    )
                });
                // A query with `*` has another width.
                let columns = if given.count() == select.projection.len() {
                    columns(&target, insert, select.projection.len())?
                } else {
                    Vec::new()
                };
                for (item, &position) in items.zip(&columns) {
                    if let ast::SelectItem::UnnamedExpr(expr) = item {
                        inference.expect(expr, table.columns[position].pg_type);
                    }
                }
            }
            let plan: LogicalPlan = scope.plan_query(rewritten(&query)?, &inference.fields())?;
            let width = plan.schema().fields().len();
            columns(&target, insert, width)?;
            inference.learn(&plan)?;
        }
    }
    match conflicts(scope, &target, insert)? {
        Some(conflicts) => conflicts.infer(scope, inference),
        None => Ok(()),
    }
}

/// Whether planning the expression could tell something of a parameter.
fn has_placeholder(expr: &ast::Expr) -> bool {
    use std::ops::ControlFlow;
    if parameters::placeholder(expr).is_some() || is_default(expr) {
        return false;
    }
    let found: ControlFlow<()> = visit_expressions(expr, |inner| {
        if parameters::placeholder(inner).is_some() {
            ControlFlow::Break(())
        } else {
            ControlFlow::Continue(())
        }
    });
    found.is_break()
}
