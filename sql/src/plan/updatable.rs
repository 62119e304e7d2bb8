//! Views that can be written to, because each of their rows is one of a table's.
//!
//! PostgreSQL says which views these are (its manual, CREATE VIEW, "Updatable Views", and `rewriteHandler.c`): a
//! plain SELECT from one table, or from another such view. Who writes through one reads it as it is, with the rows
//! of the table beside its own columns ([`Sight::Stored`]); what is new is looked at as the view would show it,
//! whether it would or not ([`Sight::New`], [`Sight::Conditions`]).

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::{Arc, LazyLock};

use datafusion::catalog::TableProvider;
use datafusion::common::{Column, TableReference};
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::{AggregateUDF, Expr, LogicalPlanBuilder};
use datafusion::sql::sqlparser::ast;

use super::errors::sql_error;
use super::names::fold;
use super::parse::{has_subquery, parse_query};
use super::planner::Scope;
use super::template::rewritten;
use super::views::within;
use crate::catalog::{CatalogSnapshot, CheckOption, TableInfo, ViewInfo, ViewSource};
use crate::error::SqlError;

/// A view through which a table is written to.
#[derive(Clone, Debug)]
pub(crate) struct Updatable {
    pub(crate) view: Arc<ViewInfo>,
    pub(crate) table: Arc<TableInfo>,
    /// Where each of its columns is in the table; nowhere, if it is computed.
    pub(crate) columns: Vec<Option<usize>>,
    /// The views with a condition, the lowest first, and whether new rows have to meet it.
    pub(crate) conditions: Vec<(String, bool)>,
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

/// Why a view can't be written to.
pub(crate) enum Obstacle {
    /// That of this view, in PostgreSQL's words.
    Query(Arc<ViewInfo>, &'static str),
    Other(SqlError),
}

impl From<SqlError> for Obstacle {
    fn from(error: SqlError) -> Self {
        Self::Other(error)
    }
}

/// Where only rows can be deleted.
pub(crate) const NO_COLUMNS: &str =
    "Views that have no updatable columns are not automatically updatable.";
const NOT_ONE_TABLE: &str =
    "Views that do not select from a single table or view are not automatically updatable.";

/// The SELECT of a query that can be written through, or why there is none.
pub(crate) fn simple(query: &ast::Query) -> Result<&ast::Select, &'static str> {
    let select = match query.body.as_ref() {
        ast::SetExpr::Select(select) => select,
        ast::SetExpr::SetOperation { .. } => {
            return Err(
                "Views containing UNION, INTERSECT, or EXCEPT are not automatically updatable.",
            );
        }
        _ => return Err(NOT_ONE_TABLE),
    };
    let grouped = match &select.group_by {
        ast::GroupByExpr::All(_) => true,
        ast::GroupByExpr::Expressions(by, _) => !by.is_empty(),
    };
    let calls = Calls::of(&select.projection);
    let is_one = match select.from.as_slice() {
        [from] => {
            from.joins.is_empty()
                && matches!(&from.relation, ast::TableFactor::Table { args: None, .. })
        }
        _ => false,
    };
    let sampled = select
        .from
        .iter()
        .any(|from| matches!(&from.relation, ast::TableFactor::Table { sample: Some(_), .. }));
    let obstacles = [
        (select.distinct.is_some(), "Views containing DISTINCT are not automatically updatable."),
        (grouped, "Views containing GROUP BY are not automatically updatable."),
        (select.having.is_some(), "Views containing HAVING are not automatically updatable."),
        (query.with.is_some(), "Views containing WITH are not automatically updatable."),
        (
            query.limit_clause.is_some() || query.fetch.is_some(),
            "Views containing LIMIT or OFFSET are not automatically updatable.",
        ),
        (calls.aggregate, "Views that return aggregate functions are not automatically updatable."),
        (calls.window, "Views that return window functions are not automatically updatable."),
        (calls.set, "Views that return set-returning functions are not automatically updatable."),
        (!is_one, NOT_ONE_TABLE),
        (sampled, "Views containing TABLESAMPLE are not automatically updatable."),
    ];
    match obstacles.iter().find(|(there, _)| *there) {
        Some((_, why)) => Err(why),
        None => Ok(select),
    }
}

/// The names of aggregate functions.
static AGGREGATES: LazyLock<BTreeSet<String>> = LazyLock::new(|| {
    let all = SessionStateDefaults::default_aggregate_functions();
    let names = |function: &Arc<AggregateUDF>| {
        let aliases = function.aliases().iter().cloned();
        aliases.chain([function.name().to_owned()]).collect::<Vec<_>>()
    };
    all.iter().flat_map(names).collect()
});

/// The kinds of functions that a select list calls, outside of subqueries.
#[derive(Default)]
struct Calls {
    aggregate: bool,
    window: bool,
    set: bool,
}

impl Calls {
    fn of(items: &[ast::SelectItem]) -> Self {
        /// How deep it is in subqueries, and what it has found outside of them.
        struct Look(usize, Calls);
        impl ast::Visitor for Look {
            type Break = ();
            fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
                self.0 += 1;
                ControlFlow::Continue(())
            }
            fn post_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
                self.0 -= 1;
                ControlFlow::Continue(())
            }
            fn pre_visit_expr(&mut self, expr: &ast::Expr) -> ControlFlow<()> {
                if let (0, ast::Expr::Function(call)) = (self.0, expr) {
                    let name = call.name.0.last().and_then(|part| part.as_ident()).map(fold);
                    let name = name.unwrap_or_default();
                    let sets = ["unnest", "generate_series", "regexp_split_to_table"];
                    if call.over.is_some() {
                        self.1.window = true;
                    } else {
                        self.1.aggregate |= AGGREGATES.contains(&name);
                    }
                    self.1.set |= sets.contains(&name.as_str());
                }
                ControlFlow::Continue(())
            }
        }
        let mut look = Look(0, Self::default());
        let _: ControlFlow<()> = ast::Visit::visit(&items.to_vec(), &mut look);
        look.1
    }
}

/// What the FROM of a view names.
fn source<'v>(view: &'v ViewInfo, select: &ast::Select) -> Option<&'v ViewSource> {
    let ast::TableFactor::Table { name, .. } = &select.from.first()?.relation else { return None };
    let parts: Option<Vec<String>> = name.0.iter().map(|part| part.as_ident().map(fold)).collect();
    let parts = parts?;
    let (name, schema) = parts.split_last()?;
    let in_schema = |schema: &String| {
        view.sources.iter().find(|source| source.name == *name && source.schema == *schema)
    };
    match schema.last() {
        Some(schema) => in_schema(schema),
        None => view.search_path.iter().find_map(in_schema),
    }
}

/// The select list, with the columns in place of `*`.
fn items(select: &ast::Select, source: &ViewSource) -> Vec<ast::SelectItem> {
    let column = |name: &String| {
        ast::SelectItem::UnnamedExpr(ast::Expr::Identifier(ast::Ident::with_quote('"', name)))
    };
    let mut items = Vec::new();
    for item in &select.projection {
        match item {
            ast::SelectItem::Wildcard(_) | ast::SelectItem::QualifiedWildcard(..) => {
                items.extend(source.columns.iter().map(|own| column(&own.name)));
            }
            item => items.push(item.clone()),
        }
    }
    items
}

/// The column that an item is, if it is no more than that.
fn plain(item: &ast::SelectItem) -> Option<String> {
    let (ast::SelectItem::UnnamedExpr(expr) | ast::SelectItem::ExprWithAlias { expr, .. }) = item
    else {
        return None;
    };
    let mut expr = expr;
    while let ast::Expr::Nested(inner) = expr {
        expr = inner;
    }
    match expr {
        ast::Expr::Identifier(name) => Some(fold(name)),
        ast::Expr::CompoundIdentifier(path) => path.last().map(fold),
        _ => None,
    }
}

impl Updatable {
    /// The view as one that can be written to.
    pub(crate) fn of(snapshot: &CatalogSnapshot, view: &Arc<ViewInfo>) -> Result<Self, Obstacle> {
        Self::below(snapshot, view, false)
    }

    /// The same of one below another, whose CASCADED CHECK OPTION may include it.
    fn below(
        snapshot: &CatalogSnapshot,
        view: &Arc<ViewInfo>,
        cascaded: bool,
    ) -> Result<Self, Obstacle> {
        let obstacle = |why| Obstacle::Query(Arc::clone(view), why);
        let query = parse_query(&view.query)?;
        let select = simple(&query).map_err(obstacle)?;
        let source = source(view, select).ok_or_else(|| obstacle(NOT_ONE_TABLE))?;
        let cascaded = cascaded || view.check == Some(CheckOption::Cascaded);
        let (table, places, mut conditions) =
            if let Some(below) = snapshot.view_by_id(source.relation) {
                let under = Self::below(snapshot, below, cascaded)?;
                let places = under.columns.iter().zip(&below.columns);
                let places: Vec<_> = places.map(|(place, own)| (own.id, *place)).collect();
                (under.table, places, under.conditions)
            } else {
                let table = snapshot.table_by_id(source.relation);
                let table = table.ok_or_else(|| obstacle(NOT_ONE_TABLE))?;
                let places = table.columns.iter().enumerate();
                let places = places.map(|(place, own)| (own.id, Some(place))).collect();
                (Arc::clone(table), places, Vec::new())
            };
        let items = items(select, source);
        let column = |id: u32| {
            let item = items.get(usize::try_from(id).ok()?.checked_sub(1)?)?;
            let name = plain(item)?;
            let id = source.columns.iter().find(|own| own.name == name)?.id;
            places.iter().find_map(|(own, place)| (*own == id).then_some(*place))?
        };
        let columns: Vec<_> = view.columns.iter().map(|own| column(own.id)).collect();
        if select.selection.is_some() {
            conditions.push((view.name.clone(), cascaded || view.check.is_some()));
        }
        let view = Arc::clone(view);
        Ok(Self { view, table, columns, conditions })
    }

    /// Whether anything but whole rows can be changed through it.
    pub(crate) fn has_columns(&self) -> bool {
        self.columns.iter().any(Option::is_some)
    }

    /// Whether new rows have to meet a condition.
    pub(crate) fn is_checked(&self) -> bool {
        self.conditions.iter().any(|(_, checked)| *checked)
    }

    /// The same scope, in which the view is seen so.
    pub(crate) fn seen(&self, scope: &Scope, sight: Sight) -> Result<Scope, SqlError> {
        let (provider, _) = provider(scope, &self.view, sight)?;
        Ok(scope.placing((&self.view.schema, &self.view.name), provider))
    }
}

/// A view in that sight, and how many conditions it is under.
fn provider(
    scope: &Scope,
    view: &ViewInfo,
    sight: Sight,
) -> Result<(Arc<dyn TableProvider>, usize), SqlError> {
    let gone = || SqlError::internal("a view can't be written to any more");
    let mut query = parse_query(&view.query)?;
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
    let plan = LogicalPlanBuilder::from(plan).project(columns).and_then(LogicalPlanBuilder::build);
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
