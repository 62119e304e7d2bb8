//! The optimizer's rules, listed one by one.
//!
//! A rule of DataFusion is listed only if it keeps three-valued logic, the order of rows and the
//! number of calls of volatile functions. A new release of DataFusion adds no rule by itself.
//!
//! | rule that is left out | reason |
//! |---|---|
//! | `SimplifyExpressions` | unsound; see [`simplify`], which replaces it |
//! | `RewriteSetComparison`, `DecorrelatePredicateSubquery`, `ScalarSubqueryToJoin`, `DecorrelateLateralJoin` | [`super::decorrelate`] has removed what they rewrite; their NOT IN ignores NULL unless its left side is a column |
//! | `UnionsToFilter` | drops computed columns (<https://github.com/apache/datafusion/issues/25071>) |
//! | `EliminateJoin` | relies on keys that DataFusion tracks wrongly; see `normalize::functional_dependencies` |
//! | `PropagateEmptyRelation` | its NULL columns lose the types that Arrow does not have |
//! | `SingleDistinctToGroupBy` | regroups with DataFusion's own `sum`, whose types differ from ours |
//! | `EliminateAggregateDistinct`, `EliminateConstantJoin` | not verified against PostgreSQL |
//! | `EliminateGroupByConstant`, `FilterNullJoinKeys`, `ExtractLeafExpressions`, `PushDownLeafProjections` | no gain for these plans |
//! | `AggregateStatistics` | takes an inner aggregate's answer for that of an outer one with a FILTER |
//! | `TopKAggregation`, `WindowTopN`, `LimitPushPastWindows` | discard rows early; not verified for NULL and NaN |
//! | `LimitedDistinctAggregation` | its aggregate can fail with "Ordering direction required for DISTINCT with limit" |
//! | `HashJoinBuffering`, `TopKRepartition` | plans have one partition |

mod aggregate_properties;
mod build_side;
mod checked_arithmetic;
mod computed_keys;
mod cross_joins;
mod dynamic_filters;
mod frame_exclusion;
mod order_of_joins;
mod ordering;
pub(crate) mod simplify;
mod single_row_joins;
mod taken_aliases;
mod union_order;
mod unused_columns;
mod volatile_filters;
mod window_inputs;

use std::sync::Arc;

use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::Transformed;
use datafusion::common::{NullEquality, Result};
use datafusion::logical_expr::{Expr, LogicalPlan, SkipType};
use datafusion::optimizer::{ApplyOrder, OptimizerConfig, OptimizerRule};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::ExecutionPlan;
use datafusion::{optimizer as logical, physical_optimizer as physical};

use self::aggregate_properties::{HideFalseOrders, Subtotals};
use self::checked_arithmetic::{CheckedArithmetic, CheckedOperands};
use super::cte::materialized::is_volatile;
use crate::exec::recursion::Recursion;
use crate::exec::scan::{DividedAggregates, FirstByIndex, JoinBounds};

type LogicalRule = Arc<dyn OptimizerRule + Send + Sync>;
type PhysicalRule = Arc<dyn PhysicalOptimizerRule + Send + Sync>;

/// The rules for logical plans, in order.
pub(super) fn logical_rules() -> Vec<LogicalRule> {
    vec![
        Arc::new(logical::optimize_unions::OptimizeUnions::new()),
        Arc::new(simplify::Simplify),
        // Before EXCLUDE copies the keys of a window.
        Arc::new(computed_keys::ComputeKeys),
        Arc::new(frame_exclusion::ExcludeRows),
        Arc::new(logical::replace_distinct_aggregate::ReplaceDistinctWithAggregate::new()),
        // It would let NULL equal NULL in the keys that it adds.
        except(logical::extract_equijoin_predicate::ExtractEquijoinPredicate::new(), equates_nulls),
        // It drops columns of ORDER BY that seem to follow from a key.
        except(logical::eliminate_duplicated_expr::EliminateDuplicatedExpr::new(), |plan| {
            matches!(plan, LogicalPlan::Sort(_))
        }),
        Arc::new(logical::eliminate_filter::EliminateFilter::new()),
        Arc::new(cross_joins::OrderJoins),
        except(logical::eliminate_limit::EliminateLimit::new(), fences_calls),
        Arc::new(logical::eliminate_outer_join::EliminateOuterJoin::new()),
        except(logical::push_down_limit::PushDownLimit::new(), skips_calls),
        Arc::new(volatile_filters::SeparateVolatile),
        except(logical::push_down_filter::PushDownFilter::new(), filters_barrier),
        Arc::new(single_row_joins::JoinSingleRowsEarly),
        Arc::new(taken_aliases::SkipTakenAliases),
        Arc::new(logical::common_subexpr_eliminate::CommonSubexprEliminate::new()),
        Arc::new(unused_columns::RemoveUnusedColumns),
        Arc::new(CheckedOperands),
    ]
}

/// The rules for physical plans, in order.
pub(super) fn physical_rules() -> Vec<PhysicalRule> {
    use physical::filter_pushdown::FilterPushdown;
    use physical::output_requirements::OutputRequirements;
    let projections = || Optional(physical::projection_pushdown::ProjectionPushdown::new());
    vec![
        Arc::new(Recursion),
        Arc::new(Subtotals),
        Arc::new(union_order::Appended),
        Arc::new(ordering::SeparateLimits),
        Arc::new(OutputRequirements::new_add_mode()),
        Arc::new(physical::join_selection::JoinSelection::new()),
        Arc::new(build_side::BuildOnUnnest),
        // This is how a scan learns of a comparison with a scalar subquery.
        Arc::new(FilterPushdown::new()),
        Arc::new(order_of_joins::HideOrderOfBuildSide),
        Arc::new(HideFalseOrders(ordering::KeepOrder(
            physical::ensure_requirements::EnsureRequirements::new(),
        ))),
        Arc::new(physical::combine_partial_final_agg::CombinePartialFinalAggregate::new()),
        Arc::new(physical::update_aggr_exprs::OptimizeAggregateOrder::new()),
        Arc::new(projections()),
        Arc::new(OutputRequirements::new_remove_mode()),
        Arc::new(physical::limit_pushdown::LimitPushdown::new()),
        Arc::new(projections()),
        Arc::new(physical::pushdown_sort::PushdownSort::new()),
        Arc::new(physical::ensure_coop::EnsureCooperative::new()),
        // Only hash joins make dynamic filters: `base_state` turns off those of sorts and aggregates.
        Arc::new(FilterPushdown::new_post_optimization()),
        Arc::new(dynamic_filters::OnlyInScans),
    ]
}

/// Runs the rules that follow DataFusion's final check of a physical plan. They keep the order of rows, but
/// replace operators and expressions by some for which DataFusion could not prove that order again.
pub(super) fn finish(
    plan: Arc<dyn ExecutionPlan>,
    config: &ConfigOptions,
) -> Result<Arc<dyn ExecutionPlan>> {
    let rules: [&dyn PhysicalOptimizerRule; 4] = [
        &FirstByIndex,
        &window_inputs::KeepWindowInputs(CheckedArithmetic),
        &JoinBounds,
        &DividedAggregates,
    ];
    rules.into_iter().try_fold(plan, |plan, rule| rule.optimize(plan, config))
}

/// Whether an OFFSET lies on a volatile select list, which must also run for the skipped rows.
fn skips_calls(plan: &LogicalPlan) -> bool {
    let LogicalPlan::Limit(limit) = plan else { return false };
    let LogicalPlan::Projection(select) = limit.input.as_ref() else { return false };
    !matches!(limit.get_skip_type(), Ok(SkipType::Literal(0)))
        && select.expr.iter().any(Expr::is_volatile)
}

/// Whether an OFFSET without LIMIT keeps outer filters away from volatile calls, as `OFFSET 0` does.
fn fences_calls(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Limit(it) if it.fetch.is_none() && is_volatile(&it.input))
}

/// Whether the rows of a plan come directly from a LIMIT, which may have been pushed below select lists.
fn is_limited(plan: &LogicalPlan) -> bool {
    match plan {
        LogicalPlan::Limit(_) => true,
        LogicalPlan::Sort(sort) => sort.fetch.is_some(),
        LogicalPlan::Projection(select) => is_limited(&select.input),
        LogicalPlan::SubqueryAlias(alias) => is_limited(&alias.input),
        _ => false,
    }
}

/// Whether NULL equals NULL in a join.
fn equates_nulls(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Join(join) if join.null_equality == NullEquality::NullEqualsNull)
}

/// Whether a filter must stay where it is: if it is volatile, or lies on a shared query, whose readers
/// have different filters, or on an aggregate that returns a row even if its input has none.
fn filters_barrier(plan: &LogicalPlan) -> bool {
    let mut input = plan;
    while let LogicalPlan::Filter(filter) = input {
        if filter.predicate.is_volatile() {
            return true;
        }
        input = &filter.input;
    }
    match input {
        _ if std::ptr::eq(input, plan) => false,
        LogicalPlan::Extension(_) => true,
        // The calls of a subquery with LIMIT happen for all its rows.
        LogicalPlan::Projection(select) => {
            select.expr.iter().any(Expr::is_volatile) && is_limited(input)
        }
        LogicalPlan::Aggregate(aggregate) => {
            matches!(aggregate.group_expr.as_slice(), [] | [Expr::GroupingSet(_)])
        }
        _ => false,
    }
}

/// A rule that is not applied to the nodes for which `skips` is true.
fn except(
    rule: impl OptimizerRule + Send + Sync + 'static,
    skips: fn(&LogicalPlan) -> bool,
) -> LogicalRule {
    Arc::new(Except { rule: Arc::new(rule), skips })
}

#[derive(Debug)]
struct Except {
    rule: LogicalRule,
    skips: fn(&LogicalPlan) -> bool,
}

impl OptimizerRule for Except {
    fn name(&self) -> &str {
        self.rule.name()
    }

    fn apply_order(&self) -> Option<ApplyOrder> {
        self.rule.apply_order()
    }

    fn rewrite(
        &self,
        plan: LogicalPlan,
        config: &dyn OptimizerConfig,
    ) -> Result<Transformed<LogicalPlan>> {
        match (self.skips)(&plan) {
            true => Ok(Transformed::no(plan)),
            false => self.rule.rewrite(plan, config),
        }
    }
}

/// A rule that is skipped if it fails.
///
/// `ProjectionPushdown` fails on a projection above a filter that has its own projection and no
/// column in its condition (`FilterExec::try_swapping_with_projection`).
#[derive(Debug)]
struct Optional<R>(R);

impl<R: PhysicalOptimizerRule> PhysicalOptimizerRule for Optional<R> {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        config: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self.0.optimize(Arc::clone(&plan), config).unwrap_or(plan))
    }

    fn name(&self) -> &str {
        self.0.name()
    }

    fn schema_check(&self) -> bool {
        self.0.schema_check()
    }
}
