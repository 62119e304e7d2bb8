//! RETURNING: a query over the rows that a statement has written or deleted.
//!
//! As in PostgreSQL, its subqueries see the tables as they were before the statement.
//!
//! The written rows appear in FROM under the table's name or alias. The rows of FROM or USING are
//! read with them, and appear as tables of the same length, joined by row number.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::arrow::array::{Array, ArrayRef, Int64Array};
use datafusion::arrow::datatypes::{DataType, Field, FieldRef, Schema};
use datafusion::arrow::record_batch::{RecordBatch, RecordBatchOptions};
use datafusion::common::TableReference;
use datafusion::datasource::MemTable;
use datafusion::sql::planner::ContextProvider;
use datafusion::sql::sqlparser::ast::{self};
use meridian_sql_parser::fold;
use meridian_sql_parser::inspect::visit_own_expressions;
use meridian_sql_parser::walk::WalkMut;
use meridian_sql_types::{ColumnDescription, SqlError, SqlState};

use super::target::{Target, last_ident};
use super::{Work, reading_plan, rows, source_query, update};
use crate::error_mapping::{QueryError, sql_error};
use crate::plan::compiled::{Inputs, RowExpressions};
use crate::plan::{Inference, Parameters, Scope, result_columns};
use crate::rewrite::rewritten;

/// Where rows in hand are found, beside all tables: no identifier of a statement has such a name.
const IN_HAND: &str = "\u{1}in hand";
/// The column that numbers them.
const NUMBER: &str = "\u{1}number";

/// The clause, and what its names stand for.
pub(super) struct Returning<'a> {
    pub(super) items: &'a [ast::SelectItem],
    /// The table written to, with its alias.
    pub(super) table: ast::TableWithJoins,
    /// `INSERT`, `UPDATE` or `DELETE`.
    pub(super) verb: &'static str,
    /// What it was joined with, by FROM or USING.
    pub(super) others: &'a [ast::TableWithJoins],
    pub(super) with: Option<&'a ast::With>,
}

/// What a statement answers.
pub(super) struct Returned {
    pub(super) columns: Arc<[ColumnDescription]>,
    pub(super) batches: Vec<RecordBatch>,
}

/// The columns of all that a statement is joined with, by table.
#[derive(Default)]
pub(super) struct Joined(Vec<(Option<TableReference>, Vec<FieldRef>)>);

impl Joined {
    /// What a statement reads beside its own table's columns, if it returns anything.
    pub(super) fn of(
        scope: &Scope,
        returning: Option<&Returning<'_>>,
        target: &Target,
        parameters: impl FnOnce() -> Vec<Option<FieldRef>>,
    ) -> Result<Self, SqlError> {
        let Some(Returning { items, others, with, .. }) =
            returning.filter(|r| !r.others.is_empty())
        else {
            return Ok(Self::default());
        };
        if target.is_view() {
            let message = "RETURNING through a view that is joined is not supported";
            return Err(SqlError::unsupported(message).hint("Name the table that the view reads."));
        }
        let all = ast::SelectItem::Wildcard(ast::WildcardAdditionalOptions::default());
        let query = source_query::select(*with, vec![all], others.to_vec(), None);
        let plan = scope.plan_query(rewritten(&query)?, &parameters())?;
        let mut tables: Vec<(Option<TableReference>, Vec<FieldRef>)> = Vec::new();
        for (table, field) in plan.schema().iter() {
            match tables.iter_mut().find(|(known, _)| known.as_ref() == table) {
                Some((_, fields)) => fields.push(Arc::clone(field)),
                None => tables.push((table.cloned(), vec![Arc::clone(field)])),
            }
        }
        // USING and NATURAL can put a column between those of another table, or into none.
        let in_order = tables.iter().flat_map(|(_, fields)| fields).eq(plan.schema().fields());
        let wants_all = items.iter().any(|item| matches!(item, ast::SelectItem::Wildcard(_)));
        if tables.iter().any(|(table, _)| table.is_none()) || wants_all && !in_order {
            let message = "RETURNING of a right or full join with USING is not supported";
            return Err(SqlError::unsupported(message).hint("Use JOIN ... ON instead of USING."));
        }
        Ok(Self(tables))
    }

    /// The same as items of the query that reads them.
    pub(super) fn items(&self) -> Vec<ast::SelectItem> {
        let columns = self.0.iter().flat_map(|(table, fields)| {
            let parts = table.as_ref().map(TableReference::to_vec).unwrap_or_default();
            fields.iter().map(move |field| [parts.as_slice(), &[field.name().clone()]].concat())
        });
        let item = |(place, path): (usize, Vec<String>)| {
            let path = path.into_iter().map(|name| ast::Ident::with_quote('"', name)).collect();
            let alias = ast::Ident::with_quote('"', format!("\u{1}joined {place}"));
            ast::SelectItem::ExprWithAlias { expr: ast::Expr::CompoundIdentifier(path), alias }
        };
        columns.enumerate().map(item).collect()
    }
}

/// The same rows with their numbers.
fn numbered(batches: Vec<RecordBatch>, schema: &Schema) -> Result<Arc<MemTable>, SqlError> {
    let number = Arc::new(Field::new(NUMBER, DataType::Int64, false));
    let fields: Vec<FieldRef> = schema.fields().iter().cloned().chain([number]).collect();
    let schema = Arc::new(Schema::new(fields));
    let mut next = 0;
    let batch = |batch: RecordBatch| {
        let first = next;
        next += i64::try_from(batch.num_rows()).unwrap_or(i64::MAX);
        let numbers: ArrayRef = Arc::new(Int64Array::from_iter_values(first..next));
        let columns = batch.columns().iter().cloned().chain([numbers]).collect();
        RecordBatch::try_new(Arc::clone(&schema), columns)
    };
    let batches = batches.into_iter().map(batch).collect::<Result<Vec<_>, _>>();
    let batches = batches.map_err(|error| sql_error(&error.into()))?;
    let table = MemTable::try_new(schema, vec![batches]).map_err(|error| sql_error(&error))?;
    Ok(Arc::new(table))
}

/// Columns of the rows in hand, as a table of their own.
fn beside(
    fields: &[FieldRef],
    rows: &[Vec<ArrayRef>],
    first: usize,
) -> Result<Arc<MemTable>, SqlError> {
    // The optimizer may have found a better type of the same values.
    let found = |(place, field): (usize, &FieldRef)| {
        let field = field.as_ref().clone().with_nullable(true);
        Arc::new(match rows.first() {
            Some(columns) => field.with_data_type(columns[first + place].data_type().clone()),
            None => field,
        })
    };
    let schema = Arc::new(Schema::new(fields.iter().enumerate().map(found).collect::<Vec<_>>()));
    let batch = |columns: &Vec<ArrayRef>| {
        let count = columns.first().map(Array::len);
        let options = RecordBatchOptions::new().with_row_count(count);
        let own = columns[first..first + fields.len()].to_vec();
        RecordBatch::try_new_with_options(Arc::clone(&schema), own, &options)
    };
    let batches = rows.iter().map(batch).collect::<Result<Vec<_>, _>>();
    numbered(batches.map_err(|error| sql_error(&error.into()))?, &schema)
}

/// Takes the schemas from columns' names: a table in hand is in none.
struct Bare;

impl ast::VisitorMut for Bare {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut ast::Expr) -> ControlFlow<()> {
        if let ast::Expr::CompoundIdentifier(path) = expr
            && path.len() > 2
        {
            path.drain(..path.len() - 2);
        }
        ControlFlow::Continue(())
    }
}

/// Refuses aggregate and window functions, except in subqueries.
fn refuse_aggregates(scope: &Scope, query: &ast::Query) -> Result<(), SqlError> {
    let found = visit_own_expressions(&query.body, |expr| {
        let ast::Expr::Function(call) = expr else { return ControlFlow::Continue(()) };
        let (state, what) = if call.over.is_some() {
            (SqlState::WINDOWING_ERROR, "window")
        } else if scope.get_aggregate_meta(&call.name.to_string().to_lowercase()).is_some() {
            (SqlState::GROUPING_ERROR, "aggregate")
        } else {
            return ControlFlow::Continue(());
        };
        let message = format!("{what} functions are not allowed in RETURNING");
        ControlFlow::Break(SqlError::new(state, message))
    });
    found.break_value().map_or(Ok(()), Err)
}

fn qualified(table: &str, name: &str) -> ast::Expr {
    ast::Expr::CompoundIdentifier(
        [table, name].map(|name| ast::Ident::with_quote('"', name)).to_vec(),
    )
}

/// A table of rows in hand, under an alias.
fn in_hand(name: &str, alias: &str) -> ast::TableWithJoins {
    let [schema, name, alias] =
        [IN_HAND, name, alias].map(|name| ast::Ident::with_quote('"', name));
    source_query::from(&vec![schema, name].into(), Some(&alias))
}

impl Returning<'_> {
    /// What the table written to is called.
    fn name(&self) -> Result<String, SqlError> {
        let ast::TableFactor::Table { name, alias, .. } = &self.table.relation else {
            return Err(SqlError::syntax("a table's name is expected"));
        };
        Ok(match alias {
            Some(alias) => fold(&alias.name),
            None => fold(last_ident(name)?),
        })
    }

    /// The query, and the scope in which it finds these rows: of the target's columns, and behind them those of
    /// what it was joined with.
    fn over(
        &self,
        scope: &Scope,
        target: &Target,
        joined: &Joined,
        rows: &[Vec<ArrayRef>],
    ) -> Result<(Scope, ast::Query), SqlError> {
        let name = self.name()?;
        let mut from = in_hand(IN_HAND, &name);
        let mut all = vec![(name.clone(), target.names())];
        let own = if joined.0.is_empty() {
            target.written(scope, rows)?
        } else {
            let (schema, batches) = rows::shown(&target.table, rows)?;
            numbered(batches, &schema)?
        };
        let mut scope = scope.placing((IN_HAND, IN_HAND), own);
        let mut first = target.table.columns.len();
        for (place, (table, fields)) in joined.0.iter().enumerate() {
            let (other, stored) =
                (table.as_ref().map_or("", TableReference::table), place.to_string());
            scope = scope.placing((IN_HAND, &stored), beside(fields, rows, first)?);
            first += fields.len();
            let [left, right] = [other, &name].map(|table| Box::new(qualified(table, NUMBER)));
            let same_row = ast::Expr::BinaryOp { left, op: ast::BinaryOperator::Eq, right };
            from.joins.push(ast::Join {
                relation: in_hand(&stored, other).relation,
                global: false,
                join_operator: ast::JoinOperator::Join(ast::JoinConstraint::On(same_row)),
            });
            let names = fields.iter().map(|field| field.name().clone()).collect();
            all.push((other.to_owned(), names));
        }
        let mut items: Vec<_> =
            self.items.iter().flat_map(|item| expanded(item.clone(), &all)).collect();
        let _: ControlFlow<()> = items.walk_mut(&mut Bare);
        Ok((scope, source_query::select(self.with, items, vec![from], None)))
    }

    /// Its columns, and the types of its parameters.
    pub(super) fn describe(
        &self,
        scope: &Scope,
        inference: &mut Inference,
    ) -> Result<Arc<[ColumnDescription]>, SqlError> {
        let target = update::relation(scope, &self.table.relation, self.verb)?;
        let joined = Joined::of(scope, Some(self), &target, || inference.fields())?;
        let (scope, query) = self.over(scope, &target, &joined, &[])?;
        let query = rewritten(&query)?;
        refuse_aggregates(&scope, &query)?;
        let plan = scope.plan_query(query.clone(), &inference.fields())?;
        inference.learn(&plan)?;
        let plan = scope.plan_query(query, &inference.fields())?;
        Ok(result_columns(&scope.optimize(&plan)?))
    }

    /// Computes it from whole rows.
    pub(super) async fn compute(
        &self,
        work: &Work<'_>,
        target: &Target,
        joined: &Joined,
        written: Vec<Vec<ArrayRef>>,
        parameters: &Parameters,
    ) -> Result<Returned, QueryError> {
        let is_plain = self.others.is_empty() && !target.is_view();
        let over_no_rows = || self.over(work.scope, target, joined, &[]);
        if let Some(text) = work.text.filter(|_| is_plain)
            && let Some(list) = RowExpressions::of(work.scope, (text, parameters), over_no_rows)
        {
            let batches = list.apply(&written, &Inputs::new(work.scope, parameters))?;
            return Ok(Returned { columns: Arc::clone(&list.columns), batches });
        }
        let (scope, query) = self.over(work.scope, target, joined, &written)?;
        let plan = reading_plan(&scope, &query, parameters)?;
        Ok(Returned {
            columns: result_columns(&plan),
            batches: work.read(&scope, &plan, &target.table).await?,
        })
    }
}

/// All columns by their names, in place of `*` and `t.*`.
fn expanded(item: ast::SelectItem, all: &[(String, Vec<String>)]) -> Vec<ast::SelectItem> {
    let only = match &item {
        ast::SelectItem::Wildcard(_) => None,
        ast::SelectItem::QualifiedWildcard(
            ast::SelectItemQualifiedWildcardKind::ObjectName(name),
            _,
        ) => match last_ident(name) {
            Ok(name) => Some(fold(name)),
            Err(_) => return vec![item],
        },
        _ => return vec![item],
    };
    if only.as_ref().is_some_and(|only| all.iter().all(|(table, _)| table != only)) {
        return vec![item];
    }
    if all.iter().all(|(_, names)| names.is_empty()) {
        return vec![item];
    }
    let wanted = all.iter().filter(|(table, _)| only.as_ref().is_none_or(|only| only == table));
    wanted
        .flat_map(|(table, names)| {
            names.iter().map(|name| ast::SelectItem::UnnamedExpr(qualified(table, name)))
        })
        .collect()
}
