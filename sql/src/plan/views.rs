//! View expansion: replaces each view in a query by the plan of its own query.
//!
//! A view is planned in the scope of the outer query, so it reads the same snapshot and the same
//! uncommitted changes. It uses the names and settings that it was created with ([`ViewInfo`]).

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use datafusion::catalog::TableProvider;
use datafusion::common::{Column, TableReference};
use datafusion::datasource::{ViewTable, provider_as_source};
use datafusion::logical_expr::{Expr, LogicalPlan, LogicalPlanBuilder};
use datafusion::sql::sqlparser::ast;
use meridian_sql_catalog::{CatalogSnapshot, ColumnInfo, ViewInfo, ViewSource, denied};
use meridian_sql_parser::limits::syntax;
use meridian_sql_types::{SessionFormat, SqlError, SqlState};

use super::resources::expr_planners;
use super::scope::{Relations, Scope};
use crate::error_mapping::sql_error;
use crate::rewrite::rewritten;

/// The deepest nesting of views.
const MAX_LEVELS: usize = 32;
/// How often views are put into one statement.
const MOST: usize = 1_000;

/// How far a statement's views have been followed.
#[derive(Clone, Default)]
pub(crate) struct Within {
    /// The relations around all of them, once there is one.
    around: Option<Arc<dyn Relations>>,
    /// How many views it is in, and the depth of their queries together.
    levels: usize,
    depth: usize,
    /// All that the statement has.
    count: Arc<AtomicUsize>,
    /// The SELECTs in those.
    selects: Arc<AtomicUsize>,
    /// The relations that the innermost view names.
    pub(super) sources: Option<Arc<[ViewSource]>>,
}

impl Within {
    /// Inside of one more, whose query is given.
    fn entering(
        &self,
        view: &ViewInfo,
        query: &ast::Query,
        around: &Arc<dyn Relations>,
    ) -> Result<Self, SqlError> {
        let size = syntax::check(query)?;
        let (levels, depth) = (self.levels + 1, self.depth + size.depth);
        let count = self.count.fetch_add(1, Ordering::Relaxed) + 1;
        let selects = self.selects.fetch_add(size.selects, Ordering::Relaxed) + size.selects;
        let limits = [
            (levels, MAX_LEVELS, "nested views"),
            (depth, syntax::MAX_QUERY_DEPTH, "the depth of the queries of nested views"),
            (count, MOST, "uses of views in a statement"),
            (selects, syntax::MAX_SELECTS, "SELECTs in the views of a statement"),
        ];
        if let Some((_, limit, what)) = limits.iter().find(|(found, limit, _)| found > limit) {
            let message = format!("view \"{}\" is too complex", view.name);
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, message)
                .detail(format!("The limit for {what} is {limit}.")));
        }
        Ok(Self { around: Some(Arc::clone(around)), levels, depth, ..self.clone() })
    }
}

/// Relations as a view's query knows them.
struct AsThen {
    others: Arc<dyn Relations>,
    snapshot: Arc<CatalogSnapshot>,
    view: ViewInfo,
}

impl AsThen {
    fn source(&self, schema: &str, name: &str) -> Option<&ViewSource> {
        let mut sources = self.view.sources.iter();
        sources.find(|source| source.schema == schema && source.name == name)
    }
}

impl Relations for AsThen {
    fn table(&self, schema: &str, name: &str) -> Option<Arc<dyn TableProvider>> {
        let Some(source) = self.source(schema, name) else {
            // What belongs to the system is always there, under its name.
            let found = self.snapshot.table(schema, name);
            let is_users = found.is_some_and(|table| !table.is_system());
            return if is_users { None } else { self.others.table(schema, name) };
        };
        let table = self.snapshot.table_by_id(source.relation)?;
        let provider = self.others.table(&table.schema, &table.name)?;
        let shown = &table.columns[..table.shown()];
        let then = source.columns.iter().map(|then| (then.id, &then.name));
        if provider.schema().fields().len() == shown.len()
            && shown.iter().map(|now| (now.id, &now.name)).eq(then)
        {
            return Some(provider);
        }
        let name = TableReference::bare(name);
        let columns = source.columns.iter().filter_map(|then| {
            let now = shown.iter().find(|now| now.id == then.id)?;
            Some(Expr::Column(Column::new(Some(name.clone()), &now.name)).alias(&then.name))
        });
        let scan = LogicalPlanBuilder::scan(name.clone(), provider_as_source(provider), None);
        let plan = scan.and_then(|scan| scan.project(columns)).and_then(LogicalPlanBuilder::build);
        plan.ok().map(|plan| Arc::new(ViewTable::new(plan, None)) as Arc<dyn TableProvider>)
    }

    fn view(&self, schema: &str, name: &str) -> Option<Arc<ViewInfo>> {
        let source = self.source(schema, name)?;
        let mut view = ViewInfo::clone(self.snapshot.view_by_id(source.relation)?);
        view.columns.retain_mut(|column| {
            let then = source.columns.iter().find(|then| then.id == column.id);
            then.is_some_and(|then| {
                column.name.clone_from(&then.name);
                true
            })
        });
        Some(Arc::new(view))
    }

    fn has_schema(&self, schema: &str) -> bool {
        self.others.has_schema(schema)
    }
}

/// The plan of a view's query, as it was written.
pub(crate) fn plan(scope: &Scope, view: &ViewInfo) -> Result<LogicalPlan, SqlError> {
    let query = scope.snapshot.query(&view.query)?;
    within(scope, view, &query)?.plan_query(rewritten(&query)?, &[])
}

/// What a view's query is planned in.
pub(super) fn within(
    scope: &Scope,
    view: &ViewInfo,
    query: &ast::Query,
) -> Result<Scope, SqlError> {
    let mut inner = scope.clone();
    // What a view reads is found outside of the one that it stands in.
    let others = Arc::clone(scope.within.around.as_ref().unwrap_or(&scope.relations));
    inner.within = scope.within.entering(view, query, &others)?;
    let snapshot = Arc::clone(&scope.snapshot);
    inner.relations = Arc::new(AsThen { others, snapshot, view: view.clone() });
    inner.search_path = view.search_path.as_slice().into();
    // A view that is being created has no id yet, and is checked like a query of its creator.
    if view.id != 0 {
        if let Some(own) = &scope.authority
            && own.catalog().view_by_id(view.id).is_none_or(|now| now.query != view.query)
        {
            let error = denied(format!("permission denied for view {}", view.name));
            return Err(error.detail("Privileges apply only to the present definition of a view."));
        }
        inner.within.sources = Some(view.sources.as_slice().into());
        inner.authority = scope.authority.as_ref().map(|own| Arc::new(own.of_view_owner(view.id)));
    }
    inner.written = None;
    let constants = SessionFormat::parse(&view.time_zone)?;
    inner.planners = expr_planners(&constants);
    inner.constants = Some(constants);
    Ok(inner)
}

/// A view in the place of a table.
pub(super) fn expand(scope: &Scope, view: &ViewInfo) -> Result<Arc<dyn TableProvider>, SqlError> {
    let plan = plan(scope, view)?;
    let answered = plan.schema().columns();
    let column = |column: &ColumnInfo| {
        let place = usize::try_from(column.id).ok().and_then(|id| id.checked_sub(1));
        let answer = place.and_then(|place| answered.get(place)).cloned();
        let answer = answer.ok_or_else(|| SqlError::internal("a view without its column"))?;
        Ok(Expr::Column(answer).alias(&column.name))
    };
    let columns: Vec<Expr> = view.columns.iter().map(column).collect::<Result<_, SqlError>>()?;
    let plan = LogicalPlanBuilder::from(plan).project(columns).and_then(LogicalPlanBuilder::build);
    let plan = plan.map_err(|e| sql_error(&e))?;
    Ok(Arc::new(ViewTable::new(plan, None)))
}
