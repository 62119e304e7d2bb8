//! Flattens lateral function calls: `FROM t, unnest(t.tags) AS tag`.
//!
//! DataFusion plans a join of `t` with a correlated subquery, which it cannot run. That subquery
//! starts from one empty row. Replacing that row by the rows of `t`, and carrying their columns
//! along, gives the join. All other lateral joins are left to [`decorrelate`](crate::plan::decorrelate).

use std::collections::BTreeSet;

use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNode, TreeNodeRecursion};
use datafusion::common::{Column, DFSchema, NullHandling, Result, ScalarValue};
use datafusion::logical_expr::{
    BinaryExpr, Expr, Join, JoinType, LogicalPlan, LogicalPlanBuilder, Operator, Projection,
    Subquery, SubqueryAlias,
};

use crate::plan::analyze::cast;
use crate::plan::decorrelate::contains_subquery;
use crate::tree::Tree;

/// The plan that replaces such a join.
pub(super) fn flatten(join: &Join) -> Result<Option<LogicalPlan>> {
    let always = Expr::Literal(ScalarValue::Boolean(Some(true)), None);
    let joins_all = join.on.is_empty() && join.filter.as_ref().is_none_or(|on| *on == always);
    let keeps_left = join.join_type == JoinType::Left;
    let subquery = match join.right.as_ref() {
        LogicalPlan::SubqueryAlias(SubqueryAlias { input, .. }) => input.as_ref(),
        right => right,
    };
    let LogicalPlan::Subquery(Subquery { subquery, .. }) = subquery else { return Ok(None) };
    let LogicalPlan::Projection(Projection { expr, input, .. }) = subquery.as_ref() else {
        return Ok(None);
    };
    if !joins_all || !(keeps_left || join.join_type == JoinType::Inner) {
        return Ok(None);
    }
    if keeps_left && unnests(input)? && !(0..expr.len()).all(|at| is_null_if_empty(subquery, at)) {
        return Ok(None);
    }
    let left = Left { plan: &join.left, inner_names: names_in(input)?, keeps_all: keeps_left };
    // Subqueries in the select list would not find a renamed column.
    let has_subquery = |node: &LogicalPlan| Ok(node.expressions().iter().any(contains_subquery));
    if left.renames_any() && subquery.any_node(has_subquery)? {
        return Ok(None);
    }
    let Some(input) = left.under(input)? else { return Ok(None) };
    let restored = |column: Column| renamed(left.carried(&column), column);
    let mut columns: Vec<Expr> = join.left.schema().columns().into_iter().map(restored).collect();
    columns.extend(left.outputs(expr, join.right.schema())?);
    LogicalPlanBuilder::from(input).project(columns)?.build().map(Some)
}

fn unnests(plan: &LogicalPlan) -> Result<bool> {
    plan.any_node(|node| Ok(matches!(node, LogicalPlan::Unnest(_))))
}

/// Whether a column is certainly NULL in the row that a left join keeps for an empty set.
fn is_null_if_empty(plan: &LogicalPlan, column: usize) -> bool {
    match plan {
        LogicalPlan::Projection(Projection { expr, input, .. }) => {
            is_null(&expr[column], &|source| {
                let source = input.schema().maybe_index_of_column(source);
                source.is_some_and(|source| is_null_if_empty(input, source))
            })
        }
        LogicalPlan::Unnest(unnest) => {
            let source = unnest.dependency_indices[column];
            unnest.list_type_columns.iter().any(|(list, _)| *list == source)
                && matches!(unnests(&unnest.input), Ok(false))
        }
        _ => false,
    }
}

/// Whether an expression is certainly NULL, given the columns that are.
fn is_null(expr: &Expr, is_null_column: &dyn Fn(&Column) -> bool) -> bool {
    let is_null = |operand: &Expr| is_null(operand, is_null_column);
    match expr {
        Expr::Column(column) => is_null_column(column),
        Expr::Alias(alias) => is_null(&alias.expr),
        Expr::Cast(cast) => is_null(&cast.expr),
        Expr::Negative(operand) | Expr::Not(operand) => is_null(operand),
        // `||` also appends NULL to an array.
        Expr::BinaryExpr(BinaryExpr { left, op, right }) if *op != Operator::StringConcat => {
            op.returns_null_on_null() && (is_null(left) || is_null(right))
        }
        Expr::ScalarFunction(call) if matches!(call.name(), cast::NAME | "get_field") => {
            call.args.first().is_some_and(is_null)
        }
        Expr::ScalarFunction(call) => call.func.is_strict() && call.args.iter().any(is_null),
        _ => false,
    }
}

/// The names of all columns that a plan's nodes produce.
fn names_in(plan: &LogicalPlan) -> Result<BTreeSet<String>> {
    let mut names = BTreeSet::new();
    plan.apply(|node| {
        names.extend(node.schema().fields().iter().map(|field| field.name().clone()));
        Ok(TreeNodeRecursion::Continue)
    })?;
    Ok(names)
}

fn renamed(from: Column, to: Column) -> Expr {
    if from == to {
        return Expr::Column(from);
    }
    Expr::Column(from).alias_qualified(to.relation, to.name)
}

/// The left side of the join, whose columns pass through the nodes of the subquery.
struct Left<'p> {
    plan: &'p LogicalPlan,
    /// The names that the subquery uses for its own columns.
    inner_names: BTreeSet<String>,
    /// Whether a row without a partner stays, as in a left join.
    keeps_all: bool,
}

impl Left<'_> {
    fn renames_any(&self) -> bool {
        self.plan.schema().fields().iter().any(|field| self.inner_names.contains(field.name()))
    }

    /// The name of a left column inside the subquery, where it must differ from the subquery's names.
    fn carried(&self, column: &Column) -> Column {
        if self.inner_names.contains(&column.name) {
            Column::from_name(format!("\u{1}{}", column.quoted_flat_name()))
        } else {
            column.clone()
        }
    }

    /// The expressions of a projection, which read the carried columns and produce those of `schema`.
    fn outputs(&self, exprs: &[Expr], schema: &DFSchema) -> Result<Vec<Expr>> {
        let resolve = |expr| {
            Ok(match expr {
                Expr::OuterReferenceColumn(_, column) if self.plan.schema().has_column(&column) => {
                    Transformed::yes(Expr::Column(self.carried(&column)))
                }
                other => Transformed::no(other),
            })
        };
        let output = |(expr, column): (&Expr, Column)| {
            let expr = expr.clone().unalias().rewrite_up(resolve).data()?;
            Ok(expr.alias_qualified(column.relation, column.name))
        };
        exprs.iter().zip(schema.columns()).map(output).collect()
    }

    /// Applies the nodes of a subquery to each left row instead of the one empty row. Returns `None`
    /// if the subquery does more than project and unnest that row.
    fn under(&self, plan: &LogicalPlan) -> Result<Option<LogicalPlan>> {
        let own = self.plan.schema().columns();
        let builder = match plan {
            LogicalPlan::EmptyRelation(empty) if empty.produce_one_row => {
                let builder = LogicalPlanBuilder::from(self.plan.clone());
                if self.renames_any() {
                    builder.project(own.iter().map(|it| renamed(it.clone(), self.carried(it))))?
                } else {
                    builder
                }
            }
            LogicalPlan::Projection(Projection { expr, input, schema, .. }) => {
                let Some(input) = self.under(input)? else { return Ok(None) };
                let carried = own.iter().map(|column| Expr::Column(self.carried(column)));
                LogicalPlanBuilder::from(input)
                    .project(carried.chain(self.outputs(expr, schema)?))?
            }
            LogicalPlan::Unnest(unnest) => {
                let Some(input) = self.under(&unnest.input)? else { return Ok(None) };
                let mut options = unnest.options.clone();
                if self.keeps_all {
                    options.null_handling = NullHandling::PreserveAndExpandEmpty;
                }
                LogicalPlanBuilder::from(input)
                    .unnest_columns_with_options(unnest.exec_columns.clone(), options)?
            }
            _ => return Ok(None),
        };
        builder.build().map(Some)
    }
}
