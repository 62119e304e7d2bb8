//! UPDATE and DELETE: the rows concerned are read by a SELECT of the old columns and new values.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::arrow::array::{ArrayRef, BooleanArray};
use datafusion::arrow::compute::{concat_batches, filter_record_batch};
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

use super::changes::Changes;
use super::returning::{Joined, Returning};
use super::target::{self, Target};
use super::values::{Defaults, Evaluator, is_default};
use super::violations::refuse_identity;
use super::{Work, Write, infer_reading, reading_plan, source_query};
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
        let query = source_query::select(self.with, items, self.from.clone(), selection)?;
        source_query::of_target(query, self.target)
    }

    /// Reads in `scope`, and changes what was found; how many rows, and what they are now, with what they were
    /// joined with behind that.
    pub(super) async fn run(
        &self,
        work: &Work<'_>,
        scope: &Scope,
        parameters: &Parameters,
        changes: &mut Changes,
    ) -> Result<(u64, Vec<Vec<ArrayRef>>), QueryError> {
        let table = &self.target.table;
        let assignments = self.assigned()?;
        for assignment in assignments.iter().filter(|a| !matches!(a.new, New::Default)) {
            refuse_identity(&scope.snapshot, table, assignment.position, |name| {
                format!("column \"{name}\" can only be updated to DEFAULT")
            })?;
        }
        let source = || self.source(&assignments);
        let (reading, columns) = work.read_source((scope, table), parameters, source).await?;
        let stored = work.stored(table)?;
        let evaluator = Evaluator::new(scope, parameters);
        let defaults = Defaults::new(&evaluator, table);
        let constants = constants(table, &assignments, &evaluator)?;
        let mut seen = BTreeSet::new();
        let (mut count, mut written) = (0, Vec::new());
        let mut batches = reading.batches;
        if let Some(first) = batches.first().filter(|_| stored.is_referenced()) {
            // Referential actions see all these rows at once.
            let all = concat_batches(&first.schema(), &batches);
            batches = vec![all.map_err(|error| sql_error(&error.into()))?];
        }
        for batch in &batches {
            let width = table.columns.len();
            let batch = &if self.from.len() > 1 {
                firsts(&stored.codec, batch, width, &mut seen)?
            } else {
                batch.clone()
            };
            let rows = batch.num_rows();
            let old = &batch.columns()[..width];
            let mut new = old.to_vec();
            for (assignment, constant) in assignments.iter().zip(&constants) {
                let position = assignment.position;
                let column = &table.columns[position];
                new[position] = match (&assignment.new, constant) {
                    (_, Some(constant)) => {
                        constant.to_array_of_size(rows).map_err(|e| sql_error(&e))?
                    }
                    (New::Read(source, _), None) => {
                        let (values, from) = (batch.column(*source), columns[*source].pg_type);
                        assign_array(values, from, column.pg_type, &column.name, &scope.format)?
                    }
                    (New::Default | New::Constant(_), None) => {
                        defaults.array(table, position, rows)?
                    }
                };
            }
            generate(work.scope, table, &mut new)?;
            stored.replace(old, &new, changes)?;
            count += rows as u64;
            new.extend_from_slice(&batch.columns()[width..width + self.joined.len()]);
            written.push(new);
        }
        Ok((count, written))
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

/// The values that are the same for every row.
fn constants(
    table: &TableInfo,
    assignments: &[Assignment<'_>],
    evaluator: &Evaluator<'_>,
) -> Result<Vec<Option<ScalarValue>>, SqlError> {
    assignments
        .iter()
        .map(|assignment| match assignment.new {
            New::Constant(expr) => {
                evaluator.value(expr, &table.columns[assignment.position]).map(Some)
            }
            New::Default | New::Read(..) => Ok(None),
        })
        .collect()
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

pub(super) async fn plan_update(
    work: &Work<'_>,
    (update, with): (&ast::Update, Option<&ast::With>),
    parameters: &Parameters,
) -> Result<Write, QueryError> {
    let target = updated(work.scope, update)?;
    let mut changes = work.changes();
    let returning = returning_of_update(update, with);
    let joined = Joined::of(work.scope, returning.as_ref(), &target, || parameters.fields())?;
    let assigning = Assigning { joined: joined.items(), ..Assigning::of(&target, update, with) };
    let scope = target.scope(work.scope)?;
    let (count, rows) = assigning.run(work, &scope, parameters, &mut changes).await?;
    drop((assigning, scope));
    Ok(Write { target, changes, count, rows, joined })
}

pub(super) async fn plan_delete(
    work: &Work<'_>,
    (delete, with): (&ast::Delete, Option<&ast::With>),
    parameters: &Parameters,
) -> Result<Write, QueryError> {
    let scope = work.scope;
    let target = deleted(scope, delete)?;
    let returning = returning_of_delete(delete, with)?;
    let joined = Joined::of(scope, returning.as_ref(), &target, || parameters.fields())?;
    let source = || {
        let (_, mut query) = delete_parts(scope, delete, with)?;
        if let ast::SetExpr::Select(select) = query.body.as_mut() {
            select.projection.extend(joined.items());
        }
        Ok(query)
    };
    let table = &target.table;
    let seen_in = target.scope(scope)?;
    let (reading, _) = work.read_source((&seen_in, table), parameters, source).await?;
    drop(seen_in);
    let stored = work.stored(table)?;
    let mut changes = work.changes();
    let (mut seen, mut rows) = (BTreeSet::new(), Vec::new());
    for batch in &reading.batches {
        // One that is joined with several rows is there several times.
        if whole_rows(scope, delete, table) {
            let batch = firsts(&stored.codec, batch, table.columns.len(), &mut seen)?;
            stored.remove(&batch.columns()[..table.columns.len()], &mut changes)?;
            rows.push(batch.columns().to_vec());
            continue;
        }
        for key in stored.codec.keys_of(batch.columns())? {
            if seen.insert(key.clone()) {
                changes.remove(table.id, key)?;
            }
        }
    }
    Ok(Write { target, changes, count: seen.len() as u64, rows, joined })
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
    let query = source_query::select(with, items, from, delete.selection.clone())?;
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
