//! Adds to each row of a query the keys of the stored rows that it comes from, so that these can be
//! locked and the row computed again. PostgreSQL calls such tables *marked*.

use std::collections::BTreeMap;
use std::sync::Arc;

use datafusion::catalog::TableProvider;
use datafusion::common::{Column, Result};
use datafusion::datasource::provider_as_source;
use datafusion::logical_expr::{
    Expr, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Projection, SubqueryAlias, TableScan,
};
use meridian_sql_catalog::TableInfo;
use meridian_sql_types::SqlError;
use meridian_sql_types::error::external;
use meridian_txn::RowLock;

use super::supplied::{RECHECKED, Supplied};
use crate::exec::scan::tablet_provider;
use crate::rewrite::output_names::shown;
use crate::tree::Tree;

/// The names of the added columns begin with this.
const KEY: &str = "\u{1}key ";

/// What a query does about a row that another transaction has locked. Of two clauses for one table,
/// the greater applies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum IfLocked {
    Wait,
    Skip,
    Fail,
}

pub(crate) type Clause = (RowLock, IfLocked);

/// The items of a FROM clause whose rows are locked.
#[derive(Clone, Debug)]
pub(crate) enum Targets {
    /// The first table, which an UPDATE or DELETE writes.
    First(RowLock),
    Named(BTreeMap<String, Clause>),
}

#[derive(Debug)]
pub(crate) struct Mark {
    pub(crate) table: Arc<TableInfo>,
    /// `None` for a table that is only joined. A recheck reads the same row of it again.
    pub(crate) lock: Option<Clause>,
}

/// What the marked tables of a plan read.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Input {
    Stored,
    /// The rows in the slots from [`RECHECKED`] on. The plan loses its limits.
    Supplied,
}

/// Where a node stands in the plan.
#[derive(Clone, Copy)]
enum Place {
    /// Above the items of FROM.
    Query,
    Locked(Clause),
    Unlocked,
}

struct Marker {
    /// Those that were not found yet.
    targets: Targets,
    input: Input,
    marks: Vec<Mark>,
}

/// Appends the primary keys of the marked tables to the columns of a plan that is not analyzed yet.
pub(crate) fn add(
    plan: &LogicalPlan,
    targets: &Targets,
    input: Input,
) -> Result<(LogicalPlan, Vec<Mark>)> {
    let mut marker = Marker { targets: targets.clone(), input, marks: Vec::new() };
    let marked = marker.visit(plan, Place::Query)?;
    if !matches!(marker.targets, Targets::Named(rest) if rest.is_empty()) {
        return unsupported("row locks are not supported in this form of query");
    }
    Ok((marked, marker.marks))
}

/// The columns that [`add`] has appended.
pub(crate) fn keys(plan: &LogicalPlan) -> impl Iterator<Item = Expr> + use<> {
    plan.schema().columns().into_iter().filter(|it| it.name.starts_with(KEY)).map(Expr::Column)
}

fn unsupported<T>(message: &str) -> Result<T> {
    Err(external(SqlError::unsupported(message)))
}

fn is_stored(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::TableScan(scan) if tablet_provider(&scan.source).is_some())
}

/// Whether a plan has a scan whose rows are rows of its result, as opposed to groups.
fn passes_rows(plan: &LogicalPlan) -> bool {
    is_stored(plan) || is_transparent(plan) && plan.inputs().into_iter().all(passes_rows)
}

/// Whether one stored row can yield several rows of a plan. Only their order matters to a recheck.
fn repeats_rows(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Join(_) | LogicalPlan::Unnest(_))
        || plan.inputs().into_iter().any(repeats_rows)
}

fn is_transparent(plan: &LogicalPlan) -> bool {
    use LogicalPlan as P;
    matches!(
        plan,
        P::Projection(_)
            | P::SubqueryAlias(_)
            | P::Filter(_)
            | P::Join(_)
            | P::Sort(_)
            | P::Limit(_)
            | P::Unnest(_)
    )
}

impl Marker {
    fn enter(&mut self, name: &str, place: Place) -> Place {
        match (place, &mut self.targets) {
            (Place::Query, Targets::Named(all)) => {
                all.remove(shown(name)).map_or(Place::Unlocked, Place::Locked)
            }
            _ => place,
        }
    }

    fn visit(&mut self, plan: &LogicalPlan, place: Place) -> Result<LogicalPlan> {
        match (plan, place) {
            (LogicalPlan::TableScan(scan), _) => self.scan(scan, place),
            (LogicalPlan::SubqueryAlias(SubqueryAlias { input, alias, .. }), _) => {
                let place = self.enter(alias.table(), place);
                LogicalPlanBuilder::from(self.visit(input, place)?).alias(alias.clone())?.build()
            }
            (_, Place::Unlocked) => Ok(plan.clone()),
            (LogicalPlan::Projection(Projection { expr, input, .. }), _) => {
                let input = self.visit(input, place)?;
                let list = expr.iter().cloned().chain(keys(&input)).collect();
                Projection::try_new(list, Arc::new(input)).map(LogicalPlan::Projection)
            }
            (LogicalPlan::Join(join), _) => self.join(join, place),
            (LogicalPlan::Limit(_), Place::Locked((_, IfLocked::Skip))) => {
                unsupported("SKIP LOCKED outside of a subquery with LIMIT is not supported")
            }
            (LogicalPlan::Limit(limit), Place::Locked(_))
                if limit.skip.is_some() && repeats_rows(plan) =>
            {
                unsupported("row locks on a subquery with a join and OFFSET are not supported")
            }
            (LogicalPlan::Limit(limit), _) if self.input == Input::Supplied => {
                self.visit(&limit.input, place)
            }
            (LogicalPlan::Sort(sort), _)
                if self.input == Input::Supplied && !repeats_rows(plan) =>
            {
                self.visit(&sort.input, place)
            }
            (LogicalPlan::Unnest(unnest), _) => {
                plan.with_new_exprs(Vec::new(), vec![self.visit(&unnest.input, place)?])
            }
            _ if is_transparent(plan) => {
                plan.with_new_exprs(plan.expressions(), vec![self.visit(plan.inputs()[0], place)?])
            }
            (_, Place::Locked(_)) if plan.any_node(|it| Ok(is_stored(it)))? => unsupported(
                "row locks on a subquery that is lateral, grouped or combined are not supported",
            ),
            _ if matches!(self.targets, Targets::First(_)) => {
                unsupported("this write is supported only at SERIALIZABLE")
            }
            _ => Ok(plan.clone()),
        }
    }

    fn join(&mut self, join: &Join, place: Place) -> Result<LogicalPlan> {
        let left = self.visit(&join.left, place)?;
        // In a view, the other joins stand for subqueries, whose rows are not locked.
        let has_right_rows = match join.join_type {
            JoinType::Inner | JoinType::Right | JoinType::Full => true,
            JoinType::Left => matches!(place, Place::Query) || passes_rows(&join.right),
            _ => false,
        };
        let right = match has_right_rows {
            true => Arc::new(self.visit(&join.right, place)?),
            false => Arc::clone(&join.right),
        };
        LogicalPlan::Join(Join { left: Arc::new(left), right, ..join.clone() }).recompute_schema()
    }

    fn scan(&mut self, scan: &TableScan, place: Place) -> Result<LogicalPlan> {
        let lock = match (self.enter(scan.table_name.table(), place), &self.targets) {
            (Place::Locked(clause), _) => Some(clause),
            (_, &Targets::First(mode)) => {
                self.targets = Targets::Named(BTreeMap::new());
                Some((mode, IfLocked::Wait))
            }
            _ => None,
        };
        let Some(stored) = tablet_provider(&scan.source) else {
            return Ok(LogicalPlan::TableScan(scan.clone()));
        };
        let (table, whole, number) = (stored.table(), stored.whole(), self.marks.len());
        self.marks.push(Mark { table: Arc::clone(table), lock });
        let source: Arc<dyn TableProvider> = match self.input {
            Input::Stored => Arc::new(whole),
            Input::Supplied => {
                Arc::new(Supplied::new(RECHECKED + number, 0, whole.schema().fields()))
            }
        };
        let name = &scan.table_name;
        let key = table.key_columns().map(|column| {
            Expr::Column(Column::new(Some(name.clone()), &column.name))
                .alias(format!("{KEY}{number} {}", column.id))
        });
        let own = scan.projected_schema.columns().into_iter().map(Expr::Column);
        LogicalPlanBuilder::scan(name.clone(), provider_as_source(source), None)?
            .project(own.chain(key))?
            .build()
    }
}
