//! UPDATE and DELETE: the rows concerned are read by a SELECT of the old columns and new values.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray};
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::ScalarValue;
use datafusion::logical_expr::LogicalPlan;
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::TableInfo;
use meridian_sql_parser::fold;
use meridian_sql_parser::parameters::placeholder;
use meridian_sql_types::SqlError;
use meridian_sql_types::assign::assign_array;
use meridian_sql_types::row::RowCodec;

use super::changes::{Changes, Stored, part};
use super::returning::Returning;
use super::target::{self, Target};
use super::values::{Defaults, Evaluator, is_default};
use super::violations::refuse_identity;
use super::work::Source;
use super::writer::{Writer, Written};
use super::{Dml, Work, infer_reading, reading_plan, source_query};
use crate::error_mapping::{QueryError, sql_error};
use crate::plan::compiled::stored::generate;
use crate::plan::{Inference, Parameters, Scope};

/// Where a new value comes from.
enum New<'a> {
    /// The column's default.
    Default,
    /// A constant or parameter.
    Constant(&'a ast::Expr),
    /// The column of the source query at this position, which computes this expression.
    Read(usize, &'a ast::Expr),
}

/// One `column = value`.
struct Assignment<'a> {
    position: usize,
    new: New<'a>,
}

/// New values for the rows of a table that a query finds.
pub(super) struct Assigning<'a> {
    pub(super) target: &'a Target,
    pub(super) assignments: &'a [ast::Assignment],
    /// The table first, then what it is joined with.
    pub(super) from: Vec<ast::TableWithJoins>,
    pub(super) selection: Option<&'a ast::Expr>,
    pub(super) with: Option<&'a ast::With>,
    /// What RETURNING may want of the tables that it is joined with.
    pub(super) joined: Vec<ast::SelectItem>,
}

impl<'a> Assigning<'a> {
    /// Of an UPDATE.
    fn of(target: &'a Target, update: &'a ast::Update, with: Option<&'a ast::With>) -> Self {
        let from = [std::slice::from_ref(&update.table), joined(update)].concat();
        let (assignments, selection) = (&update.assignments, update.selection.as_ref());
        Self { target, assignments, from, selection, with, joined: Vec::new() }
    }

    /// What is assigned to each column.
    fn assigned(&self) -> Result<Vec<Assignment<'a>>, SqlError> {
        let table = &self.target.table;
        let mut assignments = Vec::new();
        let mut source = table.columns.len() + self.joined.len();
        for (names, exprs) in targets(self.assignments)? {
            for (position, expr) in self.target.columns(&names)?.into_iter().zip(exprs) {
                if assignments.iter().any(|a: &Assignment<'_>| a.position == position) {
                    let column = &table.columns[position].name;
                    let message = format!("multiple assignments to same column \"{column}\"");
                    return Err(SqlError::syntax(message));
                }
                let new = if is_default(expr) {
                    New::Default
                } else if is_constant(expr) {
                    New::Constant(expr)
                } else {
                    source += 1;
                    New::Read(source - 1, expr)
                };
                assignments.push(Assignment { position, new });
            }
        }
        Ok(assignments)
    }

    /// The query that reads all old columns, then those of the joined tables, and then the new values
    /// that have to be computed.
    fn source(&self, assignments: &[Assignment<'_>]) -> Result<ast::Query, SqlError> {
        let name = match self.from.first() {
            Some(first) => qualifier(&first.relation)?,
            None => return Err(SqlError::internal("an update of nothing")),
        };
        let mut items = columns_of(self.target, &name, 0..self.target.table.columns.len());
        items.extend(self.joined.iter().cloned());
        for assignment in assignments {
            if let New::Read(source, expr) = assignment.new {
                let alias = ast::Ident::with_quote('"', format!("\u{1}{source}"));
                items.push(ast::SelectItem::ExprWithAlias { expr: expr.clone(), alias });
            }
        }
        let selection = self.selection.cloned();
        let query = source_query::select(self.with, items, self.from.clone(), selection);
        source_query::of_target(query, self.target)
    }

    /// Starts the source query in `scope`.
    pub(super) async fn start(
        &'a self,
        work: &'a Work<'a>,
        scope: &'a Scope,
        parameters: &'a Parameters,
    ) -> Result<Updating<'a>, QueryError> {
        let table = &self.target.table;
        let assignments = self.assigned()?;
        for assignment in assignments.iter().filter(|a| !matches!(a.new, New::Default)) {
            refuse_identity(&scope.snapshot, table, assignment.position, |name| {
                format!("column \"{name}\" can only be updated to DEFAULT")
            })?;
        }
        let source = work.source((scope, table), parameters, || self.source(&assignments)).await?;
        let (stored, evaluator) =
            (work.stored(table)?, Evaluator::new(scope, parameters, &work.execution.routines));
        let mut constants = Vec::new();
        for assignment in &assignments {
            constants.push(match assignment.new {
                New::Constant(expr) => {
                    Some(evaluator.value(expr, &table.columns[assignment.position]).await?)
                }
                New::Default | New::Read(..) => None,
            });
        }
        let seen = BTreeSet::new();
        Ok(Updating {
            assigning: self,
            work,
            evaluator,
            assignments,
            constants,
            source,
            stored,
            seen,
        })
    }
}

/// An update in progress.
pub(super) struct Updating<'a> {
    assigning: &'a Assigning<'a>,
    work: &'a Work<'a>,
    evaluator: Evaluator<'a>,
    assignments: Vec<Assignment<'a>>,
    /// The value of each assignment that is the same for all rows.
    constants: Vec<Option<ScalarValue>>,
    source: Source,
    stored: Stored,
    /// The keys of the rows that a join has found.
    seen: BTreeSet<Vec<u8>>,
}

impl Updating<'_> {
    /// Changes the next rows, and returns them with the columns of the joined tables behind theirs.
    pub(super) async fn next(
        &mut self,
        changes: &mut Changes,
    ) -> Result<Option<Vec<ArrayRef>>, QueryError> {
        let Some(mut batch) = self.source.rows.next().await? else { return Ok(None) };
        let (table, stored) = (&self.assigning.target.table, &self.stored);
        let width = table.columns.len();
        if self.assigning.from.len() > 1 {
            batch = firsts(&stored.codec, &batch, width, &mut self.seen)?;
        }
        if let Some(wanted) = self
            .source
            .unchanged(self.work, "updated", || stored.keys(&batch.columns()[..width]))?
        {
            batch = filter_record_batch(&batch, &wanted).map_err(|e| sql_error(&e.into()))?;
        }
        let (rows, old) = (batch.num_rows(), &batch.columns()[..width]);
        let mut new = old.to_vec();
        for (assignment, constant) in self.assignments.iter().zip(&self.constants) {
            let (position, column) = (assignment.position, &table.columns[assignment.position]);
            new[position] = match (&assignment.new, constant) {
                (_, Some(constant)) => constant.to_array_of_size(rows)?,
                (New::Read(source, _), None) => {
                    let (values, from) =
                        (batch.column(*source), self.source.columns[*source].pg_type);
                    assign_array(
                        values,
                        from,
                        column.pg_type,
                        &column.name,
                        self.evaluator.format(),
                    )?
                }
                (New::Default | New::Constant(_), None) => {
                    Box::pin(Defaults::new(&self.evaluator, table).array(table, position, rows))
                        .await?
                }
            };
        }
        generate(self.work.scope, table, &mut new)?;
        stored.replace(old, &new, changes)?;
        new.extend_from_slice(&batch.columns()[width..width + self.assigning.joined.len()]);
        Ok(Some(new))
    }
}

/// The first of the rows with the same key, of those that weren't seen before: a row that is joined with
/// several is changed once.
fn firsts(
    codec: &RowCodec,
    batch: &RecordBatch,
    width: usize,
    seen: &mut BTreeSet<Vec<u8>>,
) -> Result<RecordBatch, SqlError> {
    let encoder = codec.encoder(&batch.columns()[..width])?;
    let first: Vec<bool> = (0..batch.num_rows()).map(|row| seen.insert(encoder.key(row))).collect();
    filter_record_batch(batch, &BooleanArray::from(first)).map_err(|e| sql_error(&e.into()))
}

/// What an UPDATE is joined with.
fn joined(update: &ast::Update) -> &[ast::TableWithJoins] {
    match &update.from {
        Some(
            ast::UpdateTableFromKind::AfterSet(from) | ast::UpdateTableFromKind::BeforeSet(from),
        ) => from,
        None => &[],
    }
}

/// Where the columns that an UPDATE assigns to are in the table.
pub(super) fn assigned(target: &Target, update: &ast::Update) -> Result<Vec<usize>, SqlError> {
    let mut positions = Vec::new();
    for (names, _) in targets(&update.assignments)? {
        positions.extend(target.columns(&names)?);
    }
    Ok(positions)
}

/// The table of an UPDATE, which has nothing that isn't supported.
pub(super) fn updated(scope: &Scope, update: &ast::Update) -> Result<Target, SqlError> {
    refuse(&[
        (update.or.is_some() || update.output.is_some(), "this UPDATE"),
        (!update.order_by.is_empty() || update.limit.is_some(), "UPDATE with ORDER BY or LIMIT"),
        (!update.table.joins.is_empty(), "UPDATE of a join"),
    ])?;
    relation(scope, &update.table.relation, "UPDATE")
}

pub(super) async fn run_update(
    work: &Work<'_>,
    statement: &Dml<'_>,
    update: &ast::Update,
    parameters: &Parameters,
) -> Result<Written, QueryError> {
    let target = updated(work.scope, update)?;
    let mut writer = Writer::new(work, statement, &target, parameters)?;
    let assigning = Assigning {
        joined: writer.joined.items(),
        ..Assigning::of(&target, update, statement.with)
    };
    let scope = target.scope(work.scope)?;
    let mut updating = assigning.start(work, &scope, parameters).await?;
    while let Some(rows) = updating.next(&mut writer.changes).await? {
        writer.add(rows).await?;
    }
    // It holds a snapshot of the transaction's writes, which the next write would have to copy.
    drop(updating);
    writer.finish().await
}

pub(super) async fn run_delete(
    work: &Work<'_>,
    statement: &Dml<'_>,
    delete: &ast::Delete,
    parameters: &Parameters,
) -> Result<Written, QueryError> {
    let scope = work.scope;
    let target = deleted(scope, delete)?;
    let mut writer = Writer::new(work, statement, &target, parameters)?;
    let (table, joined) = (&target.table, writer.joined.items());
    let query = || {
        let (_, mut query) = delete_parts(scope, delete, statement.with)?;
        if let ast::SetExpr::Select(select) = query.body.as_mut() {
            select.projection.extend(joined.iter().cloned());
        }
        Ok(query)
    };
    let mut source = work.source((&*target.scope(scope)?, table), parameters, query).await?;
    let (stored, mut seen) = (work.stored(table)?, BTreeSet::new());
    let (is_whole, width) = (whole_rows(scope, delete, table), table.columns.len());
    while let Some(batch) = source.rows.next().await? {
        let keys = match is_whole {
            true => stored.keys(&batch.columns()[..width])?,
            false => stored.codec.keys_of(batch.columns())?,
        };
        let unchanged = source.unchanged(work, "deleted", || Ok(keys.clone()))?;
        // A row that is joined with several rows is there several times.
        let is_wanted = |(row, key): (usize, &Vec<u8>)| {
            Some(unchanged.as_ref().is_none_or(|it| it.value(row)) && seen.insert(key.clone()))
        };
        let wanted: BooleanArray = keys.iter().enumerate().map(is_wanted).collect();
        if is_whole {
            let rows = part(batch.columns(), &wanted)?;
            stored.remove(&rows[..width], &mut writer.changes)?;
            writer.add(rows).await?;
            continue;
        }
        for (key, _) in keys.into_iter().zip(wanted.values()).filter(|(_, is_wanted)| *is_wanted) {
            writer.changes.remove(table.id, key)?;
        }
        writer.add_unseen(wanted.true_count()).await?;
    }
    drop(source);
    writer.finish().await
}

pub(super) fn reading_of_update(
    scope: &Scope,
    (update, with): (&ast::Update, Option<&ast::With>),
    parameters: &Parameters,
) -> Result<(Arc<TableInfo>, LogicalPlan), SqlError> {
    let target = updated(scope, update)?;
    let assigning = Assigning::of(&target, update, with);
    let query = assigning.source(&assigning.assigned()?)?;
    let plan = reading_plan(&*target.scope(scope)?, &query, parameters)?;
    Ok((target.table, plan))
}

pub(super) fn reading_of_delete(
    scope: &Scope,
    (delete, with): (&ast::Delete, Option<&ast::With>),
    parameters: &Parameters,
) -> Result<(Arc<TableInfo>, LogicalPlan), SqlError> {
    let (target, query) = delete_parts(scope, delete, with)?;
    let plan = reading_plan(&*target.scope(scope)?, &query, parameters)?;
    Ok((target.table, plan))
}

/// `a = 1`, and `(a, b) = (1, 2)` taken apart.
fn targets(
    assignments: &[ast::Assignment],
) -> Result<Vec<(Vec<ast::Ident>, Vec<&ast::Expr>)>, SqlError> {
    assignments
        .iter()
        .map(|assignment| match &assignment.target {
            ast::AssignmentTarget::ColumnName(name) => {
                Ok((vec![target::last_ident(name)?.clone()], vec![&assignment.value]))
            }
            ast::AssignmentTarget::Tuple(names) => {
                let names: Result<Vec<_>, _> =
                    names.iter().map(|name| target::last_ident(name).cloned()).collect();
                let names = names?;
                match &assignment.value {
                    ast::Expr::Tuple(values) if values.len() == names.len() => {
                        Ok((names, values.iter().collect()))
                    }
                    ast::Expr::Tuple(_) => {
                        Err(SqlError::syntax("number of columns does not match number of values"))
                    }
                    _ => Err(SqlError::unsupported(
                        "UPDATE with a subquery for several columns is not supported",
                    )),
                }
            }
        })
        .collect()
}

/// The table of a DELETE, which has nothing that isn't supported.
pub(super) fn deleted(scope: &Scope, delete: &ast::Delete) -> Result<Target, SqlError> {
    refuse(&[
        (!delete.tables.is_empty(), "DELETE from several tables"),
        (delete.output.is_some(), "this DELETE"),
        (!delete.order_by.is_empty() || delete.limit.is_some(), "DELETE with ORDER BY or LIMIT"),
    ])?;
    relation(scope, &deleted_from(delete)?.relation, "DELETE")
}

fn delete_parts(
    scope: &Scope,
    delete: &ast::Delete,
    with: Option<&ast::With>,
) -> Result<(Target, ast::Query), SqlError> {
    let (target, from) = (deleted(scope, delete)?, deleted_from(delete)?);
    let (table, name) = (&target.table, qualifier(&from.relation)?);
    let items = if whole_rows(scope, delete, table) {
        columns_of(&target, &name, 0..table.columns.len())
    } else {
        columns_of(&target, &name, table.primary_key.iter().copied())
    };
    let from = [std::slice::from_ref(from), delete.using.as_deref().unwrap_or_default()].concat();
    let query = source_query::select(with, items, from, delete.selection.clone());
    let query = source_query::of_target(query, &target)?;
    Ok((target, query))
}

/// Whether a DELETE has to know more of its rows than their keys.
fn whole_rows(scope: &Scope, delete: &ast::Delete, table: &TableInfo) -> bool {
    delete.returning.is_some()
        || scope.snapshot.indexes_of(table.id).next().is_some()
        || scope.snapshot.keys_to(table.id).next().is_some()
}

fn deleted_from(delete: &ast::Delete) -> Result<&ast::TableWithJoins, SqlError> {
    let (ast::FromTable::WithFromKeyword(from) | ast::FromTable::WithoutKeyword(from)) =
        &delete.from;
    let [from] = from.as_slice() else {
        return Err(SqlError::unsupported("DELETE from several tables is not supported"));
    };
    refuse(&[(!from.joins.is_empty(), "DELETE from a join")])?;
    Ok(from)
}

/// The RETURNING of an UPDATE.
pub(super) fn returning_of_update<'a>(
    update: &'a ast::Update,
    with: Option<&'a ast::With>,
) -> Option<Returning<'a>> {
    let items = update.returning.as_deref()?;
    let (table, others) = (update.table.clone(), joined(update));
    Some(Returning { items, table, verb: "UPDATE", others, with })
}

/// The RETURNING of a DELETE.
pub(super) fn returning_of_delete<'a>(
    delete: &'a ast::Delete,
    with: Option<&'a ast::With>,
) -> Result<Option<Returning<'a>>, SqlError> {
    let Some(items) = delete.returning.as_deref() else { return Ok(None) };
    let table = deleted_from(delete)?.clone();
    let others = delete.using.as_deref().unwrap_or_default();
    Ok(Some(Returning { items, table, verb: "DELETE", others, with }))
}

fn refuse(features: &[(bool, &str)]) -> Result<(), SqlError> {
    match features.iter().find(|(there, _)| *there) {
        Some((_, feature)) => Err(SqlError::unsupported(format!("{feature} is not supported"))),
        None => Ok(()),
    }
}

/// What is written to.
pub(super) fn relation(
    scope: &Scope,
    relation: &ast::TableFactor,
    verb: &'static str,
) -> Result<Target, SqlError> {
    match relation {
        ast::TableFactor::Table { name, .. } => Target::of(scope, name, verb),
        _ => Err(SqlError::syntax("a table's name is expected")),
    }
}

/// What a table's columns are qualified with.
pub(super) fn qualifier(relation: &ast::TableFactor) -> Result<Vec<ast::Ident>, SqlError> {
    let ast::TableFactor::Table { name, alias, .. } = relation else {
        return Err(SqlError::syntax("a table's name is expected"));
    };
    let part = |part: &ast::ObjectNamePart| match part {
        ast::ObjectNamePart::Identifier(ident) => Some(ident.clone()),
        ast::ObjectNamePart::Function(_) => None,
    };
    Ok(match alias {
        Some(alias) => vec![alias.name.clone()],
        None => name.0.iter().filter_map(part).collect(),
    })
}

fn columns_of(
    target: &Target,
    qualifier: &[ast::Ident],
    positions: impl IntoIterator<Item = usize>,
) -> Vec<ast::SelectItem> {
    let path: Vec<_> =
        qualifier.iter().map(|ident| ast::Ident::with_quote('"', fold(ident))).collect();
    let column = |position: usize| {
        let mut path = path.clone();
        path.push(ast::Ident::with_quote('"', target.name_of(position)));
        ast::SelectItem::UnnamedExpr(ast::Expr::CompoundIdentifier(path))
    };
    positions.into_iter().map(column).collect()
}

/// Whether the value is the same for every row and needs no planning.
fn is_constant(expr: &ast::Expr) -> bool {
    match expr {
        ast::Expr::Value(_) => true,
        ast::Expr::Nested(inner) => is_constant(inner),
        ast::Expr::UnaryOp { op: ast::UnaryOperator::Minus, expr } => {
            matches!(expr.as_ref(), ast::Expr::Value(v) if matches!(v.value, ast::Value::Number(..)))
        }
        expr => placeholder(expr).is_some(),
    }
}

/// The types of the parameters of an assignment.
pub(super) fn infer_assigning(
    scope: &Scope,
    assigning: &Assigning<'_>,
    inference: &mut Inference,
) -> Result<(), SqlError> {
    let assignments = assigning.assigned()?;
    let query = assigning.source(&assignments)?;
    for assignment in &assignments {
        if let New::Constant(expr) = assignment.new {
            inference.expect(expr, assigning.target.table.columns[assignment.position].pg_type);
        }
    }
    infer_reading(scope, &query, inference)
}

/// The types of the parameters of an UPDATE.
pub(super) fn infer_update(
    scope: &Scope,
    (update, with): (&ast::Update, Option<&ast::With>),
    inference: &mut Inference,
) -> Result<(), SqlError> {
    let target = updated(scope, update)?;
    infer_assigning(&*target.scope(scope)?, &Assigning::of(&target, update, with), inference)
}

/// The types of the parameters of a DELETE.
pub(super) fn infer_delete(
    scope: &Scope,
    (delete, with): (&ast::Delete, Option<&ast::With>),
    inference: &mut Inference,
) -> Result<(), SqlError> {
    let (target, query) = delete_parts(scope, delete, with)?;
    infer_reading(&*target.scope(scope)?, &query, inference)
}
