//! Plans the reads of a write through an updatable view.
//!
//! The write reads the view with the table's columns beside its own ([`Sight::Stored`]). New rows
//! are evaluated as the view would show them, whether or not they meet its conditions
//! ([`Sight::New`], [`Sight::Conditions`]).

use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::common::{Column, TableReference};
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::logical_expr::{Expr, LogicalPlanBuilder};
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::updatable::{Updatable, items, source};
use meridian_sql_catalog::{ViewInfo, ViewSource};
use meridian_sql_parser::inspect::has_subquery;
use meridian_sql_types::SqlError;

use super::scope::Scope;
use super::views::within;
use crate::error_mapping::sql_error;
use crate::expr::Routine;
use crate::rewrite::rewritten;

/// The schema under which [`Sight::Stored`] is found. Other uses of the view in the same statement must not
/// see the table's columns.
pub(crate) const TARGET_SCHEMA: &str = "\u{1}target";

/// An alias around the plan of a written view that calls routines. Unlike a query, a write computes only
/// those columns of the view that it uses.
pub(super) const WRITTEN_VIEW: &str = "\u{1}written view";

/// Whether a statement's text has a name that only the source query of a write may use.
pub(crate) fn has_internal_name(text: &str) -> bool {
    text.contains(TARGET_SCHEMA) || text.contains("\u{1}own.")
}

/// What is seen of such a view.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sight {
    /// Its rows, each with the columns of the table's row behind its own ([`own_column`]).
    Stored,
    /// All rows of the table, as if they met every condition.
    New,
    /// The same, each with whether it meets the conditions behind its own columns ([`condition`]).
    Conditions,
}

/// What the table's column at that place is called beside a view's own columns.
pub(crate) fn own_column(position: usize) -> String {
    format!("\u{1}own.{position}")
}

/// What the condition of that number is called beside a view's own columns.
pub(crate) fn condition(number: usize) -> String {
    format!("\u{1}met.{number}")
}

/// A view in that sight, and how many conditions it is under.
fn provider(
    scope: &Scope,
    view: &ViewInfo,
    sight: Sight,
) -> Result<(Arc<dyn TableProvider>, usize), SqlError> {
    let gone = || SqlError::internal("a view can't be written to any more");
    let mut query = scope.snapshot.query(&view.query)?;
    let ast::SetExpr::Select(select) = query.body.as_mut() else { return Err(gone()) };
    let source = source(view, select).ok_or_else(gone)?;
    let (below, mut conditions) = match scope.snapshot.view_by_id(source.relation) {
        Some(below) => provider(scope, below, sight)?,
        None => {
            let table = scope.snapshot.table_by_id(source.relation).ok_or_else(gone)?;
            (scope.relations.table(&table.schema, &table.name).ok_or_else(gone)?, 0)
        }
    };
    let (below, passed) = as_then(scope, source, below, sight)?;
    select.projection = items(select, source);
    let pass = |name: &String| {
        ast::SelectItem::UnnamedExpr(ast::Expr::Identifier(ast::Ident::with_quote('"', name)))
    };
    select.projection.extend(passed.iter().map(pass));
    let mut behind = passed;
    if sight != Sight::Stored
        && let Some(expr) = select.selection.take()
    {
        if sight == Sight::Conditions {
            if has_subquery(&expr) {
                let message = "WITH CHECK OPTION with a subquery is not supported";
                return Err(SqlError::unsupported(message));
            }
            let name = condition(conditions);
            let alias = ast::Ident::with_quote('"', &name);
            select.projection.push(ast::SelectItem::ExprWithAlias { expr, alias });
            behind.push(name);
        }
        conditions += 1;
    }
    query.order_by = None;
    let inner = within(scope, view, &query)?.placing((&source.schema, &source.name), below);
    let plan = inner.plan_query(rewritten(&query)?, &[])?;
    let has_calls = !Routine::all_in(&plan).is_empty();
    let answered = plan.schema().columns();
    let first = answered.len() - behind.len();
    let own = view.columns.iter().map(|column| {
        let place = usize::try_from(column.id).ok().and_then(|id| id.checked_sub(1));
        let answer = place.and_then(|place| answered.get(place)).cloned().ok_or_else(gone)?;
        Ok(Expr::Column(answer).alias(&column.name))
    });
    let behind = answered[first..].iter().zip(&behind);
    let behind = behind.map(|(answer, name)| Ok(Expr::Column(answer.clone()).alias(name)));
    let columns = own.chain(behind).collect::<Result<Vec<_>, SqlError>>()?;
    let plan = LogicalPlanBuilder::from(plan)
        .project(columns)
        .and_then(
            |it| if has_calls { it.alias(TableReference::bare(WRITTEN_VIEW)) } else { Ok(it) },
        )
        .and_then(LogicalPlanBuilder::build);
    let plan = plan.map_err(|error| sql_error(&error))?;
    Ok((Arc::new(ViewTable::new(plan, None)), conditions))
}

/// What a view reads, with the names that its query knows, and the columns behind these.
fn as_then(
    scope: &Scope,
    source: &ViewSource,
    below: Arc<dyn TableProvider>,
    sight: Sight,
) -> Result<(Arc<dyn TableProvider>, Vec<String>), SqlError> {
    let (schema, name) = (below.schema(), TableReference::bare("below"));
    let table = scope.snapshot.table_by_id(source.relation);
    let view = scope.snapshot.view_by_id(source.relation);
    let columns = match (table, view) {
        (Some(table), _) => table.columns.as_slice(),
        (_, Some(view)) => view.columns.as_slice(),
        _ => &[],
    };
    let column = |now: &str| Expr::Column(Column::new(Some(name.clone()), now));
    let mut all: Vec<Expr> = source
        .columns
        .iter()
        .filter_map(|then| {
            let now = columns.iter().find(|now| now.id == then.id)?;
            Some(column(&now.name).alias(&then.name))
        })
        .collect();
    let mut behind = Vec::new();
    for (place, field) in schema.fields().iter().enumerate() {
        let passed = match table {
            Some(_) => (sight == Sight::Stored).then(|| own_column(place)),
            None => (place >= columns.len()).then(|| field.name().clone()),
        };
        if let Some(passed) = passed {
            all.push(column(field.name()).alias(&passed));
            behind.push(passed);
        }
    }
    let scan = LogicalPlanBuilder::scan(name.clone(), provider_as_source(below), None);
    let plan = scan.and_then(|scan| scan.project(all)).and_then(LogicalPlanBuilder::build);
    let plan = plan.map_err(|error| sql_error(&error))?;
    Ok((Arc::new(ViewTable::new(plan, None)), behind))
}

impl Scope {
    /// The same scope, in which an updatable view shows what `sight` selects.
    pub(crate) fn through(&self, updatable: &Updatable, sight: Sight) -> Result<Self, SqlError> {
        let view = &updatable.view;
        let (provider, _) = provider(self, view, sight)?;
        let schema = if sight == Sight::Stored { TARGET_SCHEMA } else { &view.schema };
        Ok(self.placing((schema, &view.name), provider))
    }
}
