//! The depth and size of a logical plan, as the optimizer may make it.
//!
//! A plan shares the plans of views and WITH queries, but every pass walks it as a tree. The
//! optimizer also merges projections and pushes conditions through them, which replaces a column by
//! the expression that computes it: `a + a` in each of 30 nested queries gives 2³⁰ nodes. And it
//! joins all conditions on one table into a single chain of ANDs. Each of these is measured here.

use std::collections::BTreeMap;

use datafusion::common::Result;
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::logical_expr::{BinaryExpr, Expr, LogicalPlan, Operator};
use meridian_sql_parser::limits::{check_growth, too_complex};
use meridian_sql_types::error::external;

/// The deepest plan.
const MAX_DEPTH: usize = 5_000;
/// The most operators of a plan.
const MAX_OPERATORS: usize = 100_000;

/// The most operators of a plan, each counted twice for every subquery around it that did not
/// become a join. DataFusion's check of a plan visits it that often.
const MAX_VISITS: usize = 4_000_000;
/// The deepest expression, with columns replaced by what computes them.
const MAX_EXPRESSION_DEPTH: usize = 1_500;

/// The most operands of one AND or OR, however they are nested.
const MAX_OPERANDS: usize = 20_000;
/// The most expression nodes of a plan.
const MAX_NODES: usize = 20_000_000;

fn at_most(found: usize, limit: usize, what: &str) -> Result<()> {
    if found > limit {
        return Err(external(too_complex(format!("The limit for {what} is {limit}."))));
    }
    Ok(())
}

/// Checks a plan before it is optimized, and returns its depth.
pub(crate) fn check(plan: &LogicalPlan) -> Result<usize> {
    let depth = check_shape(plan)?;
    let mut totals = Totals::default();
    totals.plan(plan)?;
    check_growth(totals.written, totals.expanded).map_err(external)?;
    Ok(depth)
}

/// Checks the depth of a plan and the number of its operators, and returns the depth. The time
/// that this takes is bounded by the limits, however large the plan is.
pub(crate) fn check_shape(plan: &LogicalPlan) -> Result<usize> {
    fn walk(plan: &LogicalPlan, depth: usize, operators: &mut usize) -> Result<usize> {
        *operators += 1;
        at_most(*operators, MAX_OPERATORS, "the operators of a plan")?;
        at_most(depth, MAX_DEPTH, "the depth of a plan")?;
        let mut deepest = depth;
        let mut below = |input: &LogicalPlan| {
            deepest = deepest.max(walk(input, depth + 1, operators)?);
            Ok(TreeNodeRecursion::Continue)
        };
        plan.apply_subqueries(&mut below)?;
        plan.apply_children(below)?;
        Ok(deepest)
    }
    walk(plan, 1, &mut 0)
}

/// The size of an expression, with columns replaced by what computes them.
#[derive(Clone, Copy)]
struct Weight {
    nodes: usize,
    depth: usize,
    /// The operands of its longest AND, and of its longest OR.
    conjuncts: usize,
    disjuncts: usize,
}

impl Weight {
    const LEAF: Self = Self { nodes: 1, depth: 1, conjuncts: 1, disjuncts: 1 };

    fn max(self, other: Self) -> Self {
        Self {
            nodes: self.nodes.max(other.nodes),
            depth: self.depth.max(other.depth),
            conjuncts: self.conjuncts.max(other.conjuncts),
            disjuncts: self.disjuncts.max(other.disjuncts),
        }
    }
}

/// What an operator passes to the one above it.
struct Output {
    /// The weights of its columns, by position.
    columns: Vec<Weight>,
    /// The conditions in and below it that may end up in one AND.
    conjuncts: usize,
}

/// The computed columns of an operator's inputs. Of those with one name, the heavier counts.
type Computed<'p> = BTreeMap<&'p str, Weight>;

#[derive(Default)]
struct Totals {
    /// Expression nodes in the plan.
    written: usize,
    /// Nodes of its conditions after they are pushed down.
    expanded: usize,
    /// The subqueries around the current operator.
    nesting: u32,
    /// See [`MAX_VISITS`].
    visits: usize,
}

impl Totals {
    fn plan(&mut self, plan: &LogicalPlan) -> Result<Output> {
        self.visits += 1 << self.nesting;
        if self.visits > MAX_VISITS {
            return Err(external(too_complex("Its subqueries are nested too deeply.")));
        }
        self.nesting += 1;
        plan.apply_subqueries(|subquery| self.plan(subquery).map(|_| TreeNodeRecursion::Continue))?;
        self.nesting -= 1;
        let inputs = plan.inputs();
        let outputs = inputs.iter().map(|input| self.plan(input)).collect::<Result<Vec<_>>>()?;
        if matches!(plan, LogicalPlan::Union(_) | LogicalPlan::SubqueryAlias(_)) {
            return Ok(outputs.into_iter().reduce(Output::max).unwrap_or_else(Output::empty));
        }
        let mut computed = Computed::new();
        for (input, output) in inputs.iter().zip(&outputs) {
            let columns = input.schema().fields().iter().zip(&output.columns);
            for (field, &weight) in columns.filter(|(_, weight)| weight.nodes > 1) {
                let known = computed.entry(field.name()).or_insert(weight);
                *known = known.max(weight);
            }
        }
        let mut weights = Vec::new();
        plan.apply_expressions(|expr| {
            weights.push(self.expression(expr, &computed)?);
            Ok(TreeNodeRecursion::Continue)
        })?;
        let mut conjuncts = outputs.iter().map(|output| output.conjuncts).sum();
        if matches!(plan, LogicalPlan::Filter(_) | LogicalPlan::Join(_)) {
            for weight in &weights {
                self.expanded = self.expanded.saturating_add(weight.nodes);
                conjuncts += weight.conjuncts.max(weight.disjuncts);
            }
            at_most(conjuncts, MAX_OPERANDS, "the operands of AND or OR")?;
        }
        let columns = match plan {
            LogicalPlan::Projection(_) => weights,
            // Conditions on the groups move below it; those on the aggregates do not.
            LogicalPlan::Aggregate(aggregate) => {
                weights.truncate(aggregate.group_expr.len());
                weights
            }
            _ => {
                let fields = plan.schema().fields().iter();
                let weight = |name: &str| computed.get(name).copied().unwrap_or(Weight::LEAF);
                fields.map(|field| weight(field.name())).collect()
            }
        };
        Ok(Output { columns, conjuncts })
    }

    fn expression(&mut self, expr: &Expr, computed: &Computed<'_>) -> Result<Weight> {
        self.written += 1;
        at_most(self.written, MAX_NODES, "the expression nodes of a plan")?;
        let operator = match expr {
            Expr::Column(column) => {
                return Ok(computed.get(column.name.as_str()).copied().unwrap_or(Weight::LEAF));
            }
            Expr::Alias(alias) => return self.expression(&alias.expr, computed),
            Expr::BinaryExpr(BinaryExpr { op, .. }) => Some(*op),
            _ => None,
        };
        let (mut largest, mut nodes, mut conjuncts, mut disjuncts) = (Weight::LEAF, 1_usize, 0, 0);
        expr.apply_children(|operand| {
            let operand = self.expression(operand, computed)?;
            largest = largest.max(operand);
            nodes = nodes.saturating_add(operand.nodes);
            conjuncts += operand.conjuncts;
            disjuncts += operand.disjuncts;
            Ok(TreeNodeRecursion::Continue)
        })?;
        let mut weight = Weight { nodes, depth: largest.depth + 1, ..largest };
        match operator {
            Some(Operator::And) => weight.conjuncts = conjuncts,
            Some(Operator::Or) => weight.disjuncts = disjuncts,
            _ if matches!(expr, Expr::Not(_)) => {
                std::mem::swap(&mut weight.conjuncts, &mut weight.disjuncts);
            }
            _ => {}
        }
        // The optimizer does not merge projections that use a computed column more than once, so
        // only conditions are checked for their size.
        at_most(weight.depth, MAX_EXPRESSION_DEPTH, "the depth of an expression in a plan")?;
        at_most(weight.conjuncts.max(weight.disjuncts), MAX_OPERANDS, "the operands of AND or OR")?;
        Ok(weight)
    }
}

impl Output {
    fn empty() -> Self {
        Self { columns: Vec::new(), conjuncts: 0 }
    }

    /// The heavier of two branches of a union, column by column.
    fn max(mut self, other: Self) -> Self {
        self.columns.resize(self.columns.len().max(other.columns.len()), Weight::LEAF);
        for (own, other) in self.columns.iter_mut().zip(other.columns) {
            *own = own.max(other);
        }
        Self { conjuncts: self.conjuncts.max(other.conjuncts), ..self }
    }
}
