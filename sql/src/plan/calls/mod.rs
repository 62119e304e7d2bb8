//! Plans the calls of [routines](crate::expr::routine), which DataFusion's operators cannot wait for.
//!
//! After optimization, [`lift`] moves each whole expression that calls a routine into a [`Call`]
//! node below its consumer. CASE, AND, OR and `coalesce` therefore still guard their operands.
//! Before that, [`with_constants`] runs the calls whose result can bound a scan.

mod constants;
mod joins;
mod node;

pub(crate) use constants::with_constants;
pub(super) use node::CallPlanner;

use std::sync::Arc;

use datafusion::common::tree_node::{Transformed, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, DFSchemaRef, Result};
use datafusion::logical_expr::expr_rewriter::NamePreserver;
use datafusion::logical_expr::utils::{conjunction, merge_schema, split_conjunction_owned};
use datafusion::logical_expr::{
    EmptyRelation, Expr, Filter, LogicalPlan, Projection, Sort, Union, Values,
};

use self::node::Call;
use super::analyze::guards;
use crate::expr::Routine;
use crate::tree::{PlanTree, Tree};

/// The same plan with all calls of routines in [`Call`] nodes.
pub(super) fn lift(plan: LogicalPlan) -> Result<LogicalPlan> {
    let plan = plan.rewrite_all_down(call_after_sorting)?.data;
    let mut lifter = Lifter::default();
    Ok(plan.rewrite_all_up(|node| lifter.node(node))?.data)
}

/// Moves a select list that calls routines above its ORDER BY, unless a sort key is volatile. As in
/// PostgreSQL, the calls then happen in the order of the result, and not for rows beyond LIMIT.
fn call_after_sorting(plan: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
    let LogicalPlan::Sort(sort) = &plan else { return Ok(Transformed::no(plan)) };
    let LogicalPlan::Projection(select) = sort.input.as_ref() else {
        return Ok(Transformed::no(plan));
    };
    if !select.expr.iter().any(Routine::is_in) {
        return Ok(Transformed::no(plan));
    }
    let mut keys = sort.expr.clone();
    for key in &mut keys {
        let selected = |expr| match expr {
            Expr::Column(column) => {
                let place = select.schema.index_of_column(&column)?;
                Ok(Transformed::yes(select.expr[place].clone().unalias()))
            }
            other => Ok(Transformed::no(other)),
        };
        key.expr = std::mem::take(&mut key.expr).rewrite_up(selected)?.data;
    }
    if keys.iter().any(|key| key.expr.is_volatile()) {
        return Ok(Transformed::no(plan));
    }
    let sort = Sort { expr: keys, input: Arc::clone(&select.input), fetch: sort.fetch };
    let mut select = select.clone();
    select.input = Arc::new(LogicalPlan::Sort(sort));
    Ok(Transformed::yes(LogicalPlan::Projection(select)))
}

/// Numbers the columns that it adds to one plan.
#[derive(Default)]
struct Lifter {
    columns: usize,
}

impl Lifter {
    fn new_name(&mut self) -> String {
        self.columns += 1;
        format!("\u{1}call {}", self.columns)
    }

    fn node(&mut self, node: LogicalPlan) -> Result<Transformed<LogicalPlan>> {
        if !node.expressions().iter().any(Routine::is_in) {
            return Ok(Transformed::no(node));
        }
        let schema = Arc::clone(node.schema());
        let lifted = match node {
            LogicalPlan::Filter(filter) => filtered(filter.input, filter.predicate)?,
            LogicalPlan::Values(values) => self.values(values)?,
            LogicalPlan::Join(join) => self.join(join)?,
            LogicalPlan::Projection(_) => self.operands(node)?,
            LogicalPlan::Aggregate(_) => {
                let node = self.filters(node)?;
                self.operands(node)?
            }
            LogicalPlan::Sort(_) | LogicalPlan::Window(_) => {
                let node = self.filters(node)?;
                only(self.operands(node)?.recompute_schema()?, schema)?
            }
            // The marker refuses to be evaluated.
            other => return Ok(Transformed::no(other)),
        };
        Ok(Transformed::yes(lifted))
    }

    /// Lifts the FILTER clauses that call routines. As columns, they can guard the arguments of their
    /// aggregates without being evaluated twice.
    fn filters(&mut self, node: LogicalPlan) -> Result<LogicalPlan> {
        let (names, mut computed) = (NamePreserver::new(&node), Vec::new());
        let schema = merge_schema(&node.inputs());
        let node = node.rewrite_expressions(|expr| {
            let name = names.save(&expr);
            let lifted = expr.rewrite_down(|mut expr| {
                let (arguments, filter) = match &mut expr {
                    Expr::AggregateFunction(call) => {
                        (&mut call.params.args, &mut call.params.filter)
                    }
                    Expr::WindowFunction(call) => (&mut call.params.args, &mut call.params.filter),
                    _ => return Ok(Transformed::no(expr)),
                };
                let Some(condition) = filter.take_if(|it| Routine::is_in(it)) else {
                    return Ok(Transformed::no(expr));
                };
                let column = self.compute(*condition, false, &mut computed);
                guards::filter_arguments(arguments, Some(&column), &schema);
                *filter = Some(Box::new(column));
                Ok(Transformed::yes(expr))
            })?;
            Ok(lifted.update_data(|expr| name.restore(expr)))
        })?;
        let below = |input| Call::over(input, None, computed.clone()).map(Transformed::yes);
        Ok(node.data.rewrite_children(below)?.data)
    }

    /// Lifts the expressions of a node with one input. Other volatile expressions go along, because
    /// they may observe a call, as `currval` does.
    fn operands(&mut self, node: LogicalPlan) -> Result<LogicalPlan> {
        let (names, mut computed) = (NamePreserver::new(&node), Vec::new());
        let mut lift = |expr: Expr, is_key: bool| {
            let name = names.save(&expr);
            let lifted = expr.rewrite_down(|expr| match expr {
                Expr::Alias(_) | Expr::AggregateFunction(_) | Expr::WindowFunction(_) => {
                    Ok(Transformed::no(expr))
                }
                expr if expr.is_volatile() => {
                    let column = self.compute(expr, is_key, &mut computed);
                    Ok(Transformed::new(column, true, TreeNodeRecursion::Jump))
                }
                expr => Ok(Transformed::new(expr, false, TreeNodeRecursion::Jump)),
            })?;
            Ok(lifted.update_data(|expr| name.restore(expr)))
        };
        let is_window = matches!(node, LogicalPlan::Window(_));
        let node = node.rewrite_expressions(|expr| match expr {
            Expr::GroupingSet(_) => expr.rewrite_children(|key| lift(key, true)),
            // The functions of one window must keep the same keys.
            expr => lift(expr, is_window),
        })?;
        let below = |input| Call::over(input, None, computed.clone()).map(Transformed::yes);
        Ok(node.data.rewrite_children(below)?.data)
    }

    /// The column for an expression that is added to `computed`. Equal keys share one column.
    fn compute(&mut self, expr: Expr, is_key: bool, computed: &mut Vec<(String, Expr)>) -> Expr {
        let known = computed.iter().find(|(_, other)| is_key && *other == expr);
        if let Some((name, _)) = known {
            return Expr::Column(Column::from_name(name));
        }
        let name = self.new_name();
        computed.push((name.clone(), expr));
        Expr::Column(Column::from_name(name))
    }

    /// VALUES as a union of its rows, because DataFusion evaluates them while it plans.
    fn values(&mut self, Values { schema, values }: Values) -> Result<LogicalPlan> {
        let one = EmptyRelation { produce_one_row: true, schema: Arc::new(DFSchema::empty()) };
        let one = Arc::new(LogicalPlan::EmptyRelation(one));
        let mut inputs = Vec::new();
        for row in values {
            let named =
                row.into_iter().zip(schema.fields()).map(|(it, field)| it.alias(field.name()));
            let row = Projection::try_new_with_schema(
                named.collect(),
                Arc::clone(&one),
                Arc::clone(&schema),
            )?;
            inputs.push(Arc::new(self.node(LogicalPlan::Projection(row))?.data));
        }
        Ok(match inputs.as_slice() {
            [only] => LogicalPlan::clone(only),
            _ => LogicalPlan::Union(Union { inputs, schema }),
        })
    }
}

/// The rows of a plan that meet a condition. Its parts without calls are checked first.
fn filtered(mut input: Arc<LogicalPlan>, condition: Expr) -> Result<LogicalPlan> {
    let (calls, plain): (Vec<_>, Vec<_>) =
        split_conjunction_owned(condition).into_iter().partition(Expr::is_volatile);
    if let Some(plain) = conjunction(plain) {
        input = Arc::new(LogicalPlan::Filter(Filter::try_new(plain, input)?));
    }
    Call::over(Arc::unwrap_or_clone(input), conjunction(calls), Vec::new())
}

/// A plan without the columns that lifting has added to it.
fn only(plan: LogicalPlan, schema: DFSchemaRef) -> Result<LogicalPlan> {
    let columns = schema.columns().into_iter().map(Expr::Column).collect();
    Projection::try_new_with_schema(columns, Arc::new(plan), schema).map(LogicalPlan::Projection)
}
