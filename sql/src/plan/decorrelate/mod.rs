//! Subquery decorrelation: turns subqueries into joins.
//!
//! DataFusion decorrelates a subquery only if it aggregates and is correlated by equalities. It
//! also confuses columns of the same name, and ignores NULL in IN. New plans are therefore
//! rewritten here, after T. Neumann and A. Kemper, *Unnesting Arbitrary Queries* (BTW 2015):
//!
//! | subquery | becomes |
//! |---|---|
//! | EXISTS and IN as conjuncts of WHERE | a semi join or an anti join |
//! | an aggregate that is correlated by equalities | a left join with the groups of that key |
//! | any other | a left join with its result for each distinct combination of outer values ([`dependent_join`]) |
//!
//! ```text
//! SELECT o.id, (SELECT l.x FROM l WHERE l.id < o.id ORDER BY l.x LIMIT 1) FROM o
//!
//!   Left join on o.id = s.id
//!     o
//!     s: only(x) by id, of the first x of each id
//!          Join on l.id < around.id
//!            l
//!            around: the distinct o.id
//! ```
//!
//! Elsewhere, IN, ANY and ALL test up to three times for a row: one that matches, one that might
//! (NULL), and any at all. An uncorrelated subquery stays a value that is computed once.
//!
//! `o` above is read twice; if it calls a volatile function, it is materialized. A subquery inside
//! CASE or `coalesce` that can fail runs only for the rows that reach it.

mod dependent_join;
mod expressions;
mod predicate_pull_up;
mod single_row;

pub(super) use predicate_pull_up::through;

use std::convert::Infallible;
use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, JoinConstraint, JoinType, NullEquality, Result, Spans};
use datafusion::logical_expr::expr::{Exists, InSubquery};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::split_conjunction_owned;
use datafusion::logical_expr::{
    Expr, Filter, Join, LogicalPlan, LogicalPlanBuilder, Operator, Projection, Subquery,
    SubqueryAlias, Union, Values, binary_expr, lit,
};
use meridian_sql_parser::limits;
use meridian_sql_types::{SqlError, error};

use self::dependent_join::DependentJoin;
use self::predicate_pull_up::{has_outer_reference, pull_up};
use super::analyze::cast::Formats;
use super::analyze::comparison;
use crate::plan;
use crate::tree::Tree;

/// Rewrites a new plan so that no subquery in it is correlated.
///
/// # Errors
/// `0A000` for what can't be rewritten.
pub(crate) fn unnest(plan: LogicalPlan, formats: Formats<'_>) -> Result<LogicalPlan> {
    let mut found = false;
    plan.apply_with_subqueries(|node| {
        found |= matches!(node, LogicalPlan::Subquery(_)) || holds_subquery(node);
        Ok(TreeNodeRecursion::Continue)
    })?;
    if found { Unnesting { names: 0, formats, guard: None }.plan(plan) } else { Ok(plan) }
}

fn is_subquery(expr: &Expr) -> bool {
    matches!(
        expr,
        Expr::ScalarSubquery(_) | Expr::Exists(_) | Expr::InSubquery(_) | Expr::SetComparison(_)
    )
}

pub(super) fn contains_subquery(expr: &Expr) -> bool {
    // The closure never fails.
    expr.any_node(|expr| Ok(is_subquery(expr))).unwrap_or(true)
}

/// Whether an expression has a subquery or a column of an outer query.
pub(super) fn depends_on_query(expr: &Expr) -> bool {
    expr.contains_outer() || contains_subquery(expr)
}

/// Whether a fresh plan may name a column of a query around it.
pub(super) fn is_correlated(plan: &LogicalPlan) -> bool {
    has_outer_reference(plan)
        || plan.all_out_ref_exprs().iter().any(|outer| match outer {
            Expr::OuterReferenceColumn(_, column) => !provides(plan, column),
            _ => false,
        })
}

fn provides(plan: &LogicalPlan, column: &Column) -> bool {
    plan.any_node(|node| Ok(node.schema().has_column(column))).unwrap_or(false)
}

fn holds_subquery(node: &LogicalPlan) -> bool {
    node.expressions().iter().any(contains_subquery)
}

/// The columns that a condition names, its subqueries included.
pub(super) fn named_columns(condition: &Expr) -> Result<Vec<Column>> {
    let mut found = Vec::new();
    condition.apply(|expr| {
        let subquery = match expr {
            Expr::Column(column) => {
                found.push(column.clone());
                None
            }
            Expr::ScalarSubquery(subquery) => Some(subquery),
            Expr::Exists(exists) => Some(&exists.subquery),
            Expr::InSubquery(within) => Some(&within.subquery),
            Expr::SetComparison(comparison) => Some(&comparison.subquery),
            _ => None,
        };
        for outer in subquery.iter().flat_map(|subquery| &subquery.outer_ref_columns) {
            if let Expr::OuterReferenceColumn(_, column) = outer {
                found.push(column.clone());
            }
        }
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(found)
}

/// One plan's rewriting, which gives names that nothing else has.
struct Unnesting<'f> {
    names: usize,
    formats: Formats<'f>,
    /// Is true for the rows that reach the expression being rewritten, unless all do.
    guard: Option<Expr>,
}

/// A query without the columns that its rewriting has added.
fn restored(plan: LogicalPlan, columns: Vec<Column>) -> Result<LogicalPlan> {
    if plan.schema().columns() == columns {
        return Ok(plan);
    }
    let columns = columns.into_iter().map(Expr::Column).collect();
    Projection::try_new(columns, Arc::new(plan)).map(LogicalPlan::Projection)
}

/// All of the conditions, of which there may be too many for a chain.
fn conjunction(conditions: impl IntoIterator<Item = Expr>) -> Option<Expr> {
    let both = |one: Expr, other| Ok::<_, Infallible>(one.and(other));
    let Ok(all) = limits::shallow(conditions.into_iter().collect(), both);
    all
}

fn filtered(plan: LogicalPlan, conditions: impl IntoIterator<Item = Expr>) -> Result<LogicalPlan> {
    match conjunction(conditions) {
        Some(condition) => Filter::try_new(condition, Arc::new(plan)).map(LogicalPlan::Filter),
        None => Ok(plan),
    }
}

fn joined(
    left: LogicalPlan,
    right: LogicalPlan,
    join_type: JoinType,
    conditions: impl IntoIterator<Item = Expr>,
) -> Result<LogicalPlan> {
    let condition = conjunction(conditions).or_else(|| match join_type {
        JoinType::Inner => None,
        _ => Some(lit(true)),
    });
    let (left, right, on) = (Arc::new(left), Arc::new(right), JoinConstraint::On);
    let nulls = NullEquality::NullEqualsNothing;
    let join = Join::try_new(left, right, Vec::new(), condition, join_type, on, nulls, false)?;
    let join = LogicalPlan::Join(join);
    // Each subquery adds a join, and may read the joins before it a second time.
    plan::limits::check_shape(&join)?;
    Ok(join)
}

impl Unnesting<'_> {
    fn name(&mut self, what: &str) -> String {
        self.names += 1;
        format!("__{what}_{}", self.names)
    }

    /// The columns of a query under a name of their own.
    fn named(
        &mut self,
        plan: LogicalPlan,
        columns: Vec<Expr>,
    ) -> Result<(LogicalPlan, Vec<Column>)> {
        let name = self.name("subquery");
        let columns = columns.into_iter().enumerate();
        let columns = columns.map(|(place, column)| column.alias(format!("c{place}"))).collect();
        let plan = Projection::try_new(columns, Arc::new(plan)).map(LogicalPlan::Projection)?;
        let plan = SubqueryAlias::try_new(Arc::new(plan), name).map(LogicalPlan::SubqueryAlias)?;
        let columns = plan.schema().columns();
        Ok((plan, columns))
    }

    fn plan(&mut self, plan: LogicalPlan) -> Result<LogicalPlan> {
        let guard = self.guard.take();
        let plan = plan.rewrite_up(|node| self.node(node).map(Transformed::yes))?.data;
        self.guard = guard;
        Ok(plan)
    }

    /// One node, whose inputs are rewritten already.
    fn node(&mut self, node: LogicalPlan) -> Result<LogicalPlan> {
        // An input's columns may have become nullable: DataFusion takes a scalar subquery for NOT NULL
        // if its column is, even though it may return no row.
        let node = match node {
            // `recompute_schema` leaves the schema of a union unchanged.
            LogicalPlan::Union(union) => {
                LogicalPlan::Union(Union::try_new_with_loose_types(union.inputs)?)
            }
            node => node.recompute_schema()?,
        };
        match node {
            LogicalPlan::Join(join) if is_lateral(&join.right) => self.lateral(join),
            node if !holds_subquery(&node) => Ok(node),
            LogicalPlan::Join(join) if join.join_type == JoinType::Inner => self.inner(join),
            LogicalPlan::Join(join) => self.outer(join),
            LogicalPlan::Filter(filter) => self.filter(filter),
            LogicalPlan::Values(values) => self.values(values),
            node => self.computing(node),
        }
    }

    fn filter(&mut self, filter: Filter) -> Result<LogicalPlan> {
        let columns = filter.input.schema().columns();
        // Conditions without a subquery stay next to FROM, where the optimizer finds the join keys.
        let (plain, others): (Vec<_>, Vec<_>) = split_conjunction_owned(filter.predicate)
            .into_iter()
            .partition(|condition| !depends_on_query(condition) && !condition.is_volatile());
        let mut input = filtered(Arc::unwrap_or_clone(filter.input), plain)?;
        let mut rest = Vec::new();
        for condition in others {
            rest.extend(self.condition(condition, &mut input)?);
        }
        restored(filtered(input, rest)?, columns)
    }

    /// A condition of WHERE, which joins with the input what it needs. Nothing is left of one that only asks
    /// for rows.
    fn condition(&mut self, condition: Expr, input: &mut LogicalPlan) -> Result<Option<Expr>> {
        let (subquery, value, negated) = match positive(condition) {
            Expr::Exists(Exists { subquery, negated }) => (subquery, None, negated),
            Expr::InSubquery(InSubquery { expr, subquery, negated })
                if !contains_subquery(&expr) =>
            {
                (subquery, Some(expr), negated)
            }
            other => return self.expression(other, input).map(Some),
        };
        let query = self.plan(Arc::unwrap_or_clone(subquery.subquery))?;
        let outside = has_outer_reference(&query);
        let peeled = match (&value, negated) {
            (Some(_), true) => None,
            (None, _) if !outside => None,
            _ => pull_up(&query, true)?,
        };
        let Some(peeled) = peeled else {
            return match value {
                Some(value) => self.contains(*value, query, negated, input).map(Some),
                None => self.exists(query, negated, input).map(Some),
            };
        };
        let (tying, plain): (Vec<_>, Vec<_>) =
            peeled.conditions.into_iter().partition(Expr::contains_outer);
        let mut used = Vec::new();
        for expr in tying.iter().chain(peeled.output.first().filter(|_| value.is_some())) {
            used.extend(expr.column_refs().into_iter().cloned());
        }
        used.sort();
        used.dedup();
        let columns = match used.is_empty() {
            true => vec![lit(1)],
            false => used.iter().cloned().map(Expr::Column).collect(),
        };
        let (found, names) = self.named(filtered(peeled.from, plain)?, columns)?;
        let around = input.schema().columns();
        let moved = |expr: Expr| {
            expr.rewrite_up(|expr| {
                Ok(match expr {
                    Expr::Column(column) => {
                        let place = used.iter().position(|used| *used == column);
                        Transformed::yes(Expr::Column(place.map_or(column, |at| names[at].clone())))
                    }
                    Expr::OuterReferenceColumn(_, column) if around.contains(&column) => {
                        Transformed::yes(Expr::Column(column))
                    }
                    other => Transformed::no(other),
                })
            })
            .map(|moved| moved.data)
        };
        let mut conditions = tying.into_iter().map(moved).collect::<Result<Vec<_>>>()?;
        if let (Some(value), Some(output)) = (value, peeled.output.into_iter().next()) {
            let both = input.schema().join(found.schema())?;
            let equal =
                comparison::binary(*value, Operator::Eq, moved(output)?, &both, self.formats);
            conditions.push(equal?);
        }
        let how = if negated { JoinType::LeftAnti } else { JoinType::LeftSemi };
        *input = joined(input.clone(), found, how, conditions)?;
        Ok(None)
    }

    /// A node that computes something from its input: its subqueries are joined with that.
    fn computing(&mut self, node: LogicalPlan) -> Result<LogicalPlan> {
        let [input] = node.inputs()[..] else {
            return self.alone(node);
        };
        let mut input = input.clone();
        let columns = node.schema().columns();
        let names = NamePreserver::new(&node);
        let mut expressions = Vec::new();
        for expr in node.expressions() {
            let name = names.save(&expr);
            expressions.push(name.restore(self.expression(expr, &mut input)?));
        }
        restored(node.with_new_exprs(expressions, vec![input])?, columns)
    }

    /// An inner join, whose condition is as good behind it.
    fn inner(&mut self, mut join: Join) -> Result<LogicalPlan> {
        let conditions = join.filter.take().map_or_default(split_conjunction_owned);
        let (asking, plain): (Vec<_>, Vec<_>) = conditions.into_iter().partition(contains_subquery);
        join.filter = conjunction(plain);
        match conjunction(asking) {
            Some(predicate) => {
                self.filter(Filter::try_new(predicate, Arc::new(LogicalPlan::Join(join)))?)
            }
            None => self.alone(LogicalPlan::Join(join)),
        }
    }

    /// Any other join: what its condition asks of one side is answered there.
    fn outer(&mut self, mut join: Join) -> Result<LogicalPlan> {
        let columns = join.schema.columns();
        let conditions = join.filter.take().map_or_default(split_conjunction_owned);
        let mut on_its_side = |part: Expr| {
            if !contains_subquery(&part) {
                return Ok(Transformed::new(part, false, TreeNodeRecursion::Jump));
            }
            let named = named_columns(&part)?;
            let has_all =
                |side: &LogicalPlan| named.iter().all(|column| side.schema().has_column(column));
            let side = if has_all(&join.left) {
                &mut join.left
            } else if has_all(&join.right) {
                &mut join.right
            } else if matches!(part, Expr::BinaryExpr(_) | Expr::Cast(_) | Expr::Not(_)) {
                // These do not guard their operands, unlike CASE.
                return Ok(Transformed::no(part));
            } else {
                return unsupported("a subquery that refers to both sides of an outer join");
            };
            let mut input = side.as_ref().clone();
            let answered = self.expression(part, &mut input)?;
            *side = Arc::new(input);
            Ok(Transformed::new(answered, true, TreeNodeRecursion::Jump))
        };
        let conjuncts =
            conditions.into_iter().map(|it| Ok(it.rewrite_down(&mut on_its_side)?.data));
        let conjuncts = conjuncts.collect::<Result<Vec<_>>>()?;
        let joined = Join::try_new(
            join.left,
            join.right,
            join.on,
            conjunction(conjuncts),
            join.join_type,
            join.join_constraint,
            join.null_equality,
            join.null_aware,
        )?;
        restored(LogicalPlan::Join(joined), columns)
    }

    /// VALUES in which there are subqueries: a query for each row.
    fn values(&mut self, values: Values) -> Result<LogicalPlan> {
        let names = values.schema.columns();
        let mut rows = Vec::with_capacity(values.values.len());
        for row in values.values {
            let columns = row.into_iter().zip(&names);
            let columns = columns.map(|(value, column)| value.alias(column.name.clone())).collect();
            let one = LogicalPlanBuilder::empty(true).build()?;
            let row = Projection::try_new(columns, Arc::new(one))?;
            rows.push(Arc::new(self.node(LogicalPlan::Projection(row))?));
        }
        match rows.len() {
            1 => Ok(rows.pop().map_or_default(Arc::unwrap_or_clone)),
            _ => Union::try_new_with_loose_types(rows).map(LogicalPlan::Union),
        }
    }

    /// A node with no input, or with several: what its subqueries answer must be the same for all rows.
    fn alone(&mut self, node: LogicalPlan) -> Result<LogicalPlan> {
        let mut nothing = LogicalPlan::default();
        let before = nothing.clone();
        let inputs = node.inputs().into_iter().cloned().collect();
        let names = NamePreserver::new(&node);
        let mut expressions = Vec::new();
        for expr in node.expressions() {
            let name = names.save(&expr);
            expressions.push(name.restore(self.expression(expr, &mut nothing)?));
        }
        if nothing != before {
            return unsupported("a correlated subquery in the condition of a join");
        }
        node.with_new_exprs(expressions, inputs)
    }

    /// `FROM t, LATERAL (SELECT ...)`
    fn lateral(&mut self, join: Join) -> Result<LogicalPlan> {
        let columns = join.schema.columns();
        let (alias, query) = match join.right.as_ref() {
            LogicalPlan::SubqueryAlias(alias) => (Some(&alias.alias), alias.input.as_ref()),
            other => (None, other),
        };
        let LogicalPlan::Subquery(subquery) = query else {
            return Ok(LogicalPlan::Join(join));
        };
        if !matches!(join.join_type, JoinType::Inner | JoinType::Left) {
            return unsupported("this kind of join with a LATERAL subquery");
        }
        let query = subquery.subquery.as_ref().clone();
        let mut conditions: Vec<Expr> = join.filter.into_iter().collect();
        conditions.extend(join.on.into_iter().map(|(left, right)| left.eq(right)));
        let mut left = Arc::unwrap_or_clone(join.left);
        let around = DependentJoin::of(self, &query, &mut left)?;
        let (mut right, keys) = match around {
            Some(mut around) => (around.plan(&query)?, around.columns),
            None => (query, Vec::new()),
        };
        if let Some(alias) = alias {
            let aliased = SubqueryAlias::try_new(Arc::new(right), alias.clone())?;
            right = LogicalPlan::SubqueryAlias(aliased);
        }
        let last = right.schema().columns();
        let last = last[last.len() - keys.len()..].iter().cloned();
        conditions.extend(keys.into_iter().zip(last).map(|(outer, own)| same(outer, own)));
        restored(joined(left, right, join.join_type, conditions)?, columns)
    }
}

fn is_lateral(right: &LogicalPlan) -> bool {
    match right {
        LogicalPlan::Subquery(_) => true,
        LogicalPlan::SubqueryAlias(alias) => matches!(*alias.input, LogicalPlan::Subquery(_)),
        _ => false,
    }
}

/// Whether two columns have the same value, or none.
fn same(left: Column, right: Column) -> Expr {
    binary_expr(Expr::Column(left), Operator::IsNotDistinctFrom, Expr::Column(right))
}

/// NOT in front of EXISTS or IN as a part of these.
fn positive(condition: Expr) -> Expr {
    match condition {
        Expr::Not(inner) => match *inner {
            Expr::Exists(Exists { subquery, negated }) => {
                Expr::Exists(Exists { subquery, negated: !negated })
            }
            Expr::InSubquery(InSubquery { expr, subquery, negated }) => {
                Expr::InSubquery(InSubquery { expr, subquery, negated: !negated })
            }
            other => Expr::Not(Box::new(other)),
        },
        other => other,
    }
}

fn subquery_of(query: LogicalPlan) -> Subquery {
    let outer_ref_columns = query.all_out_ref_exprs();
    Subquery { subquery: Arc::new(query), outer_ref_columns, spans: Spans::new() }
}

fn unsupported<T>(what: &str) -> Result<T> {
    let error = SqlError::unsupported(format!("{what} is not supported"));
    Err(error::external(error))
}
