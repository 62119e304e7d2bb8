//! Decides whether a view is automatically updatable, and maps its columns to those of its table.
//!
//! The rules are PostgreSQL's (its manual, CREATE VIEW, "Updatable Views", and `rewriteHandler.c`):
//! a plain SELECT from one table, or from another such view.

use std::collections::BTreeSet;
use std::ops::ControlFlow;
use std::sync::{Arc, LazyLock};

use datafusion::execution::SessionStateDefaults;
use datafusion::logical_expr::AggregateUDF;
use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::inspect::visit_own_expressions;
use meridian_sql_parser::{fold, parse_query};
use meridian_sql_types::SqlError;

use crate::model::snapshot::CatalogSnapshot;
use crate::model::table::TableInfo;
use crate::model::view::{CheckOption, ViewInfo, ViewSource};

/// A view through which a table is written to.
#[derive(Clone, Debug)]
pub struct Updatable {
    /// The view.
    pub view: Arc<ViewInfo>,
    /// The table under it.
    pub table: Arc<TableInfo>,
    /// Where each of its columns is in the table; nowhere, if it is computed.
    pub columns: Vec<Option<usize>>,
    /// The views with a condition, the lowest first, and whether new rows have to meet it.
    pub conditions: Vec<(String, bool)>,
}

/// Why a view can't be written to.
pub enum Obstacle {
    /// That of this view, in PostgreSQL's words.
    Query(Arc<ViewInfo>, &'static str),
    /// Its definition cannot be read.
    Other(SqlError),
}

impl From<SqlError> for Obstacle {
    fn from(error: SqlError) -> Self {
        Self::Other(error)
    }
}

/// Where only rows can be deleted.
pub const NO_COLUMNS: &str =
    "Views that have no updatable columns are not automatically updatable.";
const NOT_ONE_TABLE: &str =
    "Views that do not select from a single table or view are not automatically updatable.";

/// The SELECT of an updatable query.
///
/// # Errors
/// PostgreSQL's explanation of why the query is not updatable.
pub fn simple(query: &ast::Query) -> Result<&ast::Select, &'static str> {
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
        let mut calls = Self::default();
        let _: ControlFlow<()> = visit_own_expressions(&items.to_vec(), |expr| {
            if let ast::Expr::Function(call) = expr {
                let name = call.name.0.last().and_then(|part| part.as_ident()).map(fold);
                let name = name.unwrap_or_default();
                let sets = ["unnest", "generate_series", "regexp_split_to_table"];
                calls.window |= call.over.is_some();
                calls.aggregate |= call.over.is_none() && AGGREGATES.contains(&name);
                calls.set |= sets.contains(&name.as_str());
            }
            ControlFlow::Continue(())
        });
        calls
    }
}

/// What the FROM of a view names.
#[must_use]
pub fn source<'v>(view: &'v ViewInfo, select: &ast::Select) -> Option<&'v ViewSource> {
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
#[must_use]
pub fn items(select: &ast::Select, source: &ViewSource) -> Vec<ast::SelectItem> {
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
    /// Analyzes a view.
    ///
    /// # Errors
    /// The reason why it is not updatable.
    pub fn of(snapshot: &CatalogSnapshot, view: &Arc<ViewInfo>) -> Result<Self, Obstacle> {
        Self::below(snapshot, view, false)
    }

    /// The same of one below another, whose CASCADED CHECK OPTION may include it.
    fn below(
        snapshot: &CatalogSnapshot,
        view: &Arc<ViewInfo>,
        cascaded: bool,
    ) -> Result<Self, Obstacle> {
        let obstacle = |why| Obstacle::Query(Arc::clone(view), why);
        let query = snapshot.query(&view.query)?;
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
    pub fn has_columns(&self) -> bool {
        self.columns.iter().any(Option::is_some)
    }

    /// Whether new rows have to meet a condition.
    #[must_use]
    pub fn is_checked(&self) -> bool {
        self.conditions.iter().any(|(_, checked)| *checked)
    }
}

/// The id of the table or view directly below a view that reads only one.
#[must_use]
pub fn written_relation(view: &ViewInfo) -> Option<u64> {
    let query = parse_query(&view.query).ok()?;
    Some(source(view, query.body.as_select()?)?.relation)
}
