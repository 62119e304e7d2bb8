//! Eliminates a dependent join: evaluates a correlated query for all outer rows at once.
//!
//! The query's result depends on some outer columns. Their distinct combinations are joined in at
//! the highest operators that do not refer to them. Every operator above keeps the combinations
//! apart: GROUP BY also groups by them, a window is partitioned by them, and LIMIT counts the rows
//! of each.

use std::sync::Arc;

use datafusion::arrow::datatypes::DataType;
use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, ExprSchema, JoinType, Result};
use datafusion::functions::core::expr_fn::coalesce;
use datafusion::functions_window::expr_fn::row_number;
use datafusion::logical_expr::expr::WindowFunction;
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::{
    Aggregate, Distinct, Expr, ExprFunctionExt, ExprSchemable, Join, Limit, LogicalPlan,
    LogicalPlanBuilder, Projection, RecursiveQuery, Sort, SortExpr, SubqueryAlias, TableSource,
    Union, Window, cast, lit,
};
use meridian_sql_types::PgType;

use super::predicate_pull_up::has_outer_reference;
use super::{Unnesting, filtered, joined, restored, same, unsupported};
use crate::plan::analyze::cast::told;
use crate::plan::analyze::guards;
use crate::plan::cte::{materialized, recursive};
use crate::plan::decorrelate;
use crate::plan::normalize::grouping_sets;
use crate::tree::Tree;

/// The outer columns that a correlated query names, and their distinct combinations.
pub(super) struct DependentJoin<'u, 'f> {
    unnesting: &'u mut Unnesting<'f>,
    pub(super) columns: Vec<Column>,
    /// The floating-point columns among them, with the position of each one's text.
    written: Vec<(Column, usize)>,
    combinations: LogicalPlan,
    /// Only the rows that reach the query have a combination.
    guarded: bool,
    /// Each row has its own combination.
    per_row: bool,
    /// The work tables of the recursive queries that are being rewritten, with the combination's columns.
    work_tables: Vec<(String, Arc<dyn TableSource>)>,
}

/// The columns of `input` that a query names.
fn named_outside(
    query: &LogicalPlan,
    input: &LogicalPlan,
    columns: &mut Vec<Column>,
) -> Result<()> {
    query.apply_expressions(|expr| {
        expr.apply(|expr| {
            if let Expr::OuterReferenceColumn(_, column) = expr
                && input.schema().has_column(column)
                && !columns.contains(column)
            {
                columns.push(column.clone());
            }
            Ok(TreeNodeRecursion::Continue)
        })
    })?;
    query.inputs().into_iter().try_for_each(|below| named_outside(below, input, columns))
}

/// Adds each floating-point column as text, because DISTINCT would turn `-0` into `0`. Returns the
/// positions of the texts in `columns`.
fn tell_zeros_apart(
    unnesting: &mut Unnesting<'_>,
    columns: &mut Vec<Column>,
    input: &mut LogicalPlan,
) -> Result<Vec<(Column, usize)>> {
    let is_float =
        |column: &&Column| input.schema().data_type(column).is_ok_and(DataType::is_floating);
    let floats: Vec<Column> = columns.iter().filter(is_float).cloned().collect();
    let written = floats.iter().cloned().zip(columns.len()..).collect();
    if floats.is_empty() {
        return Ok(written);
    }
    let mut all: Vec<_> = input.schema().columns().into_iter().map(Expr::Column).collect();
    for float in floats {
        let text = Column::new_unqualified(unnesting.name("written"));
        all.push(cast(Expr::Column(float), DataType::Utf8).alias(&text.name));
        columns.push(text);
    }
    *input = LogicalPlan::Projection(Projection::try_new(all, Arc::new(input.clone()))?);
    Ok(written)
}

/// Whether a node computes something that can raise an error.
fn node_can_fail(plan: &LogicalPlan) -> bool {
    !matches!(plan, LogicalPlan::Limit(_)) && plan.expressions().iter().any(guards::can_fail)
}

/// Whether running a plan can raise an error.
pub(super) fn can_fail(plan: &LogicalPlan) -> bool {
    plan.any_node(|node| Ok(node_can_fail(node))).unwrap_or(true)
}

impl<'u, 'f> DependentJoin<'u, 'f> {
    /// What a query names of the rows of `input`; nothing if it is the same for all of them.
    ///
    /// `input` gains a column that says whether a row reaches the query, if that is guarded, and one
    /// that numbers the rows, if the query is volatile and has to run for each.
    pub(super) fn of(
        unnesting: &'u mut Unnesting<'f>,
        query: &LogicalPlan,
        input: &mut LogicalPlan,
    ) -> Result<Option<Self>> {
        let mut columns = Vec::new();
        named_outside(query, input, &mut columns)?;
        let guard =
            unnesting.guard.clone().filter(|_| !columns.is_empty() || !has_outer_reference(query));
        if columns.is_empty() && guard.is_none() {
            return Ok(None);
        }
        let written = tell_zeros_apart(unnesting, &mut columns, input)?;
        let per_row = !columns.is_empty()
            && materialized::is_volatile(query)
            && materialized::can_share(input);
        if per_row {
            let name = unnesting.name("row");
            let numbered =
                Window::try_new(vec![row_number().alias(&name)], Arc::new(input.clone()))?;
            *input = LogicalPlan::Window(numbered);
            columns.push(Column::new_unqualified(name));
        }
        if per_row || materialized::is_volatile(input) {
            if !materialized::can_share(input) {
                return unsupported("a correlated subquery beside a volatile function");
            }
            *input = materialized::share(input.clone());
        }
        let mut rows = input.clone();
        let guarded = guard.is_some();
        if let Some(guard) = guard {
            let reached = Column::new_unqualified(unnesting.name("reached"));
            let mut all: Vec<_> = input.schema().columns().into_iter().map(Expr::Column).collect();
            all.push(guard.alias(&reached.name));
            *input = LogicalPlan::Projection(Projection::try_new(all, Arc::new(rows))?);
            rows = filtered(input.clone(), [Expr::Column(reached.clone())])?;
            columns.push(reached);
        }
        let name = unnesting.name("around");
        let named = columns.iter().enumerate();
        let named = named
            .map(|(place, column)| Expr::Column(column.clone()).alias(format!("{name}_{place}")));
        let combinations = Projection::try_new(named.collect(), Arc::new(rows))?;
        let combinations = Arc::new(LogicalPlan::Projection(combinations));
        let combinations = LogicalPlan::Distinct(Distinct::All(combinations));
        Ok(Some(Self {
            unnesting,
            columns,
            written,
            combinations,
            guarded,
            per_row,
            work_tables: Vec::new(),
        }))
    }

    /// The columns with the combination, which are the last of a rewritten plan.
    pub(super) fn own(&self, plan: &LogicalPlan) -> Vec<Expr> {
        let mut all = plan.schema().columns();
        all.split_off(all.len() - self.columns.len()).into_iter().map(Expr::Column).collect()
    }

    /// The combinations under column names that no other use of them has.
    fn combinations(&mut self) -> Result<LogicalPlan> {
        let name = self.unnesting.name("around");
        let columns = self.combinations.schema().columns().into_iter().enumerate();
        let columns = columns.map(|(place, it)| Expr::Column(it).alias(format!("{name}_{place}")));
        let renamed = Projection::try_new(columns.collect(), Arc::new(self.combinations.clone()))?;
        SubqueryAlias::try_new(Arc::new(LogicalPlan::Projection(renamed)), name)
            .map(LogicalPlan::SubqueryAlias)
    }

    fn is_named_in(&self, expr: &Expr) -> bool {
        let found = expr.any_node(|expr| {
            Ok(matches!(expr, Expr::OuterReferenceColumn(_, column) if self.columns.contains(column)))
        });
        found.unwrap_or(true)
    }

    fn is_named_below(&self, plan: &LogicalPlan) -> bool {
        self.work_table(plan).is_some()
            || plan.expressions().iter().any(|expr| self.is_named_in(expr))
            || plan.inputs().into_iter().any(|below| self.is_named_below(below))
    }

    /// The wider work table for a scan of a recursive query's rows, which carry their combination.
    fn work_table(&self, plan: &LogicalPlan) -> Option<&Arc<dyn TableSource>> {
        let LogicalPlan::TableScan(scan) = plan else { return None };
        let name = recursive::work_table_name(scan)?;
        self.work_tables.iter().rfind(|(own, _)| *own == name).map(|(_, table)| table)
    }

    fn recursive(&mut self, query: &RecursiveQuery) -> Result<LogicalPlan> {
        let first = self.plan(&query.static_term)?;
        let (own, carried) =
            first.schema().fields().split_at(query.static_term.schema().fields().len());
        let table = recursive::work_table(&query.name, own, carried);
        self.work_tables.push((query.name.clone(), table));
        let later = self.plan(&query.recursive_term);
        self.work_tables.pop();
        let query = RecursiveQuery::try_new(
            query.name.clone(),
            Arc::new(first),
            Arc::new(later?),
            query.is_distinct,
        )?;
        recursive::typed(query, self.unnesting.formats).map(LogicalPlan::RecursiveQuery)
    }

    /// Whether a plan that names no outer column is still computed for each combination: because it
    /// is volatile, or could fail although no row reaches it.
    fn must_wait(&self, plan: &LogicalPlan) -> bool {
        use LogicalPlan::{Aggregate, Limit, Projection, Sort, SubqueryAlias};
        let volatile = || plan.expressions().iter().any(Expr::is_volatile);
        matches!(plan, Aggregate(_) | Limit(_) | Projection(_) | Sort(_) | SubqueryAlias(_))
            && (self.guarded && node_can_fail(plan)
                || self.per_row && volatile()
                || plan.inputs().into_iter().any(|below| self.must_wait(below)))
    }

    /// An expression with columns in place of those outside, and the name that it had.
    fn expression(&self, expr: &Expr, own: &[Expr]) -> Result<Expr> {
        let name = NamePreserver::new_for_projection().save(expr);
        let inside = expr.clone().rewrite_up(|expr| {
            let Expr::OuterReferenceColumn(field, column) = &expr else {
                return Ok(Transformed::no(expr));
            };
            if let Some((_, text)) = self.written.iter().find(|(float, _)| float == column) {
                return Ok(Transformed::yes(cast(own[*text].clone(), field.data_type().clone())));
            }
            Ok(match self.columns.iter().position(|outer| outer == column) {
                Some(place) => Transformed::yes(own[place].clone()),
                None => Transformed::no(expr),
            })
        })?;
        Ok(if inside.transformed { name.restore(inside.data) } else { inside.data })
    }

    fn expressions(&self, all: &[Expr], own: &[Expr]) -> Result<Vec<Expr>> {
        all.iter().map(|expr| self.expression(expr, own)).collect()
    }

    /// The condition of a filter or a join, whose name doesn't matter.
    fn condition(&self, expr: &Expr, own: &[Expr]) -> Result<Expr> {
        self.expression(expr, own).map(Expr::unalias)
    }

    fn sorts(&self, all: &[SortExpr], own: &[Expr]) -> Result<Vec<SortExpr>> {
        let sort = |sort: &SortExpr| Ok(sort.with_expr(self.condition(&sort.expr, own)?));
        all.iter().map(sort).collect()
    }

    /// A plan's columns as they were, and behind them those of the combination.
    fn arranged(plan: LogicalPlan, before: &LogicalPlan, own: Vec<Expr>) -> Result<LogicalPlan> {
        let own = own.into_iter().filter_map(|own| own.try_as_col().cloned());
        let columns = before.schema().columns().into_iter().chain(own).collect();
        restored(plan, columns)
    }

    /// The plan for all combinations, whose columns are the last ones.
    pub(super) fn plan(&mut self, plan: &LogicalPlan) -> Result<LogicalPlan> {
        if let (LogicalPlan::TableScan(scan), Some(wider)) = (plan, self.work_table(plan)) {
            return LogicalPlanBuilder::scan(scan.table_name.clone(), Arc::clone(wider), None)?
                .build();
        }
        if !self.is_named_below(plan) && !self.must_wait(plan) {
            return joined(plan.clone(), self.combinations()?, JoinType::Inner, []);
        }
        Ok(match plan {
            LogicalPlan::Projection(projection) => {
                let input = self.plan(&projection.input)?;
                self.projected(&projection.expr, input)?
            }
            LogicalPlan::Filter(filter) => {
                let input = self.plan(&filter.input)?;
                let condition = self.condition(&filter.predicate, &self.own(&input))?;
                filtered(input, [condition])?
            }
            LogicalPlan::SubqueryAlias(alias) => {
                let input = Arc::new(self.plan(&alias.input)?);
                SubqueryAlias::try_new(input, alias.alias.clone())
                    .map(LogicalPlan::SubqueryAlias)?
            }
            LogicalPlan::Sort(Sort { expr, input, fetch: None }) => {
                let input = self.plan(input)?;
                let expr = self.sorts(expr, &self.own(&input))?;
                LogicalPlan::Sort(Sort { expr, input: Arc::new(input), fetch: None })
            }
            LogicalPlan::Limit(limit) => self.limited(&limit.input, limit)?,
            LogicalPlan::Distinct(Distinct::All(input)) => {
                LogicalPlan::Distinct(Distinct::All(Arc::new(self.plan(input)?)))
            }
            LogicalPlan::Unnest(unnest) => LogicalPlanBuilder::from(self.plan(&unnest.input)?)
                .unnest_columns_with_options(unnest.exec_columns.clone(), unnest.options.clone())?
                .build()?,
            LogicalPlan::Union(union) => self.united(union)?,
            LogicalPlan::RecursiveQuery(query) => self.recursive(query)?,
            LogicalPlan::Aggregate(aggregate) => self.aggregated(aggregate, plan)?,
            LogicalPlan::Window(window) => self.windowed(window, plan)?,
            LogicalPlan::Join(join) => self.joined(join, plan)?,
            other => {
                let node = other.display().to_string();
                let node = node.split(':').next().unwrap_or_default().to_lowercase();
                return unsupported(&format!("a correlated subquery with a column in its {node}"));
            }
        })
    }

    fn projected(&self, columns: &[Expr], input: LogicalPlan) -> Result<LogicalPlan> {
        let own = self.own(&input);
        let mut columns = self.expressions(columns, &own)?;
        columns.extend(own);
        Projection::try_new(columns, Arc::new(input)).map(LogicalPlan::Projection)
    }

    /// DataFusion expects the columns of all branches to have the same names.
    fn united(&mut self, union: &Union) -> Result<LogicalPlan> {
        let name = self.unnesting.name("around");
        let mut branches = Vec::new();
        for input in &union.inputs {
            let rows = self.plan(input)?;
            let own = self.own(&rows).into_iter().enumerate();
            let own = own.map(|(place, column)| column.alias(format!("{name}_{place}")));
            let columns = rows.schema().columns().into_iter().take(union.schema.fields().len());
            let columns = columns.map(Expr::Column).chain(own).collect();
            let branch = Projection::try_new(columns, Arc::new(rows))?;
            branches.push(Arc::new(LogicalPlan::Projection(branch)));
        }
        Union::try_new_with_loose_types(branches).map(LogicalPlan::Union)
    }

    /// The first rows of each combination, in the order of the next ORDER BY below.
    fn limited(&mut self, plan: &LogicalPlan, limit: &Limit) -> Result<LogicalPlan> {
        let (rows, order) = match plan {
            LogicalPlan::Projection(projection) => {
                let input = self.limited(&projection.input, limit)?;
                return self.projected(&projection.expr, input);
            }
            LogicalPlan::Sort(sort) if sort.fetch.is_none() => {
                let rows = self.plan(&sort.input)?;
                let order = self.sorts(&sort.expr, &self.own(&rows))?;
                (rows, order)
            }
            other => (self.plan(other)?, Vec::new()),
        };
        let columns = rows.schema().columns();
        let own = self.own(&rows);
        let place = row_number().partition_by(own.clone());
        let place = match order.is_empty() {
            true => place.build()?,
            false => place.order_by(order).build()?,
        };
        let name = self.unnesting.name("place");
        let window = Window::try_new(vec![place.alias(name.clone())], Arc::new(rows))?;
        let place = Expr::Column(Column::new_unqualified(name));
        let place = cast(place, DataType::Int64);
        let skip = limit.skip.as_deref().map(|skip| self.condition(skip, &own)).transpose()?;
        let place =
            skip.into_iter().fold(place, |place, skip| place - coalesce(vec![skip, lit(0_i64)]));
        let mut conditions = vec![place.clone().gt(lit(0_i64))];
        if let Some(fetch) = limit.fetch.as_deref() {
            conditions.push(place.lt_eq(self.condition(fetch, &own)?).is_not_false());
        }
        restored(filtered(LogicalPlan::Window(window), conditions)?, columns)
    }

    fn aggregated(&mut self, aggregate: &Aggregate, plan: &LogicalPlan) -> Result<LogicalPlan> {
        if aggregate.group_expr.iter().any(|expr| matches!(expr, Expr::GroupingSet(_))) {
            let one_set = |input, groups, calls| {
                Aggregate::try_new(input, groups, calls).map(LogicalPlan::Aggregate)
            };
            return self.plan(&grouping_sets::expand(aggregate, one_set)?);
        }
        let mut input = self.plan(&aggregate.input)?;
        let mut own = self.own(&input);
        let aggregates = self.expressions(&aggregate.aggr_expr, &own)?;
        let mut groups = self.expressions(&aggregate.group_expr, &own)?;
        let aggregates = if groups.is_empty() {
            // Without GROUP BY there is an answer even to no row.
            let there = self.unnesting.name("there");
            let mut columns: Vec<_> =
                input.schema().columns().into_iter().map(Expr::Column).collect();
            columns.push(lit(true).alias(there.clone()));
            input = Projection::try_new(columns, Arc::new(input)).map(LogicalPlan::Projection)?;
            let all = self.combinations()?;
            let found = std::mem::replace(&mut own, self.own(&all));
            let ties = own.iter().zip(&found).filter_map(|(all, found)| {
                Some(same(all.try_as_col()?.clone(), found.try_as_col()?.clone()))
            });
            let ties: Vec<_> = ties.collect();
            input = joined(all, input, JoinType::Left, ties)?;
            let there = Expr::Column(Column::new_unqualified(there));
            aggregates.into_iter().map(|call| of_rows(call, &there)).collect::<Result<_>>()?
        } else {
            aggregates
        };
        groups.extend(own.iter().cloned());
        let grouped = Aggregate::try_new(Arc::new(input), groups, aggregates)?;
        Self::arranged(LogicalPlan::Aggregate(grouped), plan, own)
    }

    fn windowed(&mut self, window: &Window, plan: &LogicalPlan) -> Result<LogicalPlan> {
        let input = self.plan(&window.input)?;
        let own = self.own(&input);
        let apart = |expr: &Expr| {
            let name = NamePreserver::new_for_projection().save(expr);
            let expr = self.expression(expr, &own)?.rewrite_up(|expr| {
                Ok(match expr {
                    Expr::WindowFunction(call) => {
                        let mut call: WindowFunction = *call;
                        call.params.partition_by.extend(own.iter().cloned());
                        Transformed::yes(Expr::from(call))
                    }
                    other => Transformed::no(other),
                })
            })?;
            Ok(name.restore(expr.data))
        };
        let calls = window.window_expr.iter().map(apart).collect::<Result<Vec<_>>>()?;
        let window = Window::try_new(calls, Arc::new(input))?;
        Self::arranged(LogicalPlan::Window(window), plan, own)
    }

    fn joined(&mut self, join: &Join, plan: &LogicalPlan) -> Result<LogicalPlan> {
        let (left, right) = (self.is_named_below(&join.left), self.is_named_below(&join.right));
        // The side whose rows are all there carries the combination.
        let (first, second) = match join.join_type {
            JoinType::Inner => (left || !right, right),
            JoinType::Left | JoinType::LeftSemi | JoinType::LeftAnti => (true, right),
            JoinType::Right => (left, true),
            JoinType::Full => (true, true),
            _ => return unsupported("a correlated subquery with this kind of join"),
        };
        let side = |around: &mut Self, plan: &LogicalPlan, named: bool| match named {
            true => around.plan(plan).map(|plan| (around.own(&plan), plan)),
            false => Ok((Vec::new(), plan.clone())),
        };
        let (of_left, left) = side(self, &join.left, first)?;
        let (of_right, right) = side(self, &join.right, second)?;
        let own = if join.join_type == JoinType::Right || of_left.is_empty() {
            of_right.clone()
        } else {
            of_left.clone()
        };
        let mut conditions = Vec::new();
        let both = of_left.iter().zip(&of_right);
        conditions.extend(both.filter_map(|(left, right)| {
            Some(same(left.try_as_col()?.clone(), right.try_as_col()?.clone()))
        }));
        if let Some(filter) = &join.filter {
            conditions.push(self.condition(filter, &own)?);
        }
        let on = join
            .on
            .iter()
            .map(|(left, right)| Ok((self.condition(left, &own)?, self.condition(right, &own)?)));
        let on = on.collect::<Result<Vec<_>>>()?;
        let joined = Join::try_new(
            Arc::new(left),
            Arc::new(right),
            on,
            decorrelate::conjunction(conditions),
            join.join_type,
            join.join_constraint,
            join.null_equality,
            join.null_aware,
        )?;
        if join.join_type != JoinType::Full {
            return Self::arranged(LogicalPlan::Join(joined), plan, own);
        }
        // A row without a match has the combination on its own side only.
        let name = self.unnesting.name("around");
        let either = of_left.into_iter().zip(of_right).enumerate().map(|(place, (left, right))| {
            let field = left.to_field(&joined.schema);
            let own = field.map_or(PgType::Unknown, |(_, field)| PgType::of_field(&field));
            told(coalesce(vec![left, right]), own).alias(format!("{name}_{place}"))
        });
        let columns = plan.schema().columns().into_iter().map(Expr::Column).chain(either).collect();
        Projection::try_new(columns, Arc::new(LogicalPlan::Join(joined)))
            .map(LogicalPlan::Projection)
    }
}

/// An aggregate of those rows that are there.
fn of_rows(call: Expr, there: &Expr) -> Result<Expr> {
    let name = NamePreserver::new_for_projection().save(&call);
    let counted = call.rewrite_up(|expr| {
        Ok(match expr {
            Expr::AggregateFunction(mut call) => {
                let filter = match call.params.filter.take() {
                    Some(filter) => there.clone().and(*filter),
                    None => there.clone(),
                };
                call.params.filter = Some(Box::new(filter));
                Transformed::yes(Expr::AggregateFunction(call))
            }
            other => Transformed::no(other),
        })
    })?;
    Ok(name.restore(counted.data))
}
