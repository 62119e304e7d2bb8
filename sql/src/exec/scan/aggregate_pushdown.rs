//! An optimizer rule that pushes the first phase of an aggregate down to the tablets.

use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::logical_expr::Volatility;
use datafusion::physical_expr::{PhysicalExpr, ScalarFunctionExpr};
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::aggregates::{AggregateExec, AggregateMode};
use datafusion::physical_plan::empty::EmptyExec;
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::sorts::sort::SortExec;
use datafusion::physical_plan::{ExecutionPlan, PlanProperties};

use super::extremes::Extremes;
use super::operator::ScanExec;
use crate::exec::known_properties::KnownPropertiesExec;
use crate::tablets::fragment::partial_aggregate::Partial;
use crate::tree::Tree;

/// Divides the aggregates that lie right over a table's scan.
#[derive(Debug)]
pub(crate) struct DividedAggregates;

impl PhysicalOptimizerRule for DividedAggregates {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let divide = |plan: Arc<dyn ExecutionPlan>| {
            let Some(aggregate) = plan.downcast_ref::<AggregateExec>() else {
                return Ok(Transformed::no(plan));
            };
            // Common subexpressions are computed by a projection in between.
            let between = aggregate.input().downcast_ref::<ProjectionExec>();
            let rows = between.map_or(aggregate.input(), ProjectionExec::input);
            let Some(scan) = rows.downcast_ref::<ScanExec>() else {
                return Ok(Transformed::no(plan));
            };
            Ok(match divided(aggregate, between, scan)? {
                Some(divided) => Transformed::yes(divided),
                None => Transformed::no(plan),
            })
        };
        plan.rewrite_up(divide).data()
    }

    fn name(&self) -> &'static str {
        "divided_aggregates"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// Whether an expression calls a function whose result depends on the session or on chance.
fn needs_session(expr: &Arc<dyn PhysicalExpr>) -> bool {
    let varies =
        |call: &ScalarFunctionExpr| call.fun().signature().volatility != Volatility::Immutable;
    expr.any_node(|part| Ok(part.downcast_ref().is_some_and(varies))).unwrap_or(true)
}

fn divided(
    aggregate: &AggregateExec,
    between: Option<&ProjectionExec>,
    scan: &ScanExec,
) -> Result<Option<Arc<dyn ExecutionPlan>>> {
    let whole =
        matches!(aggregate.mode(), AggregateMode::Single | AggregateMode::SinglePartitioned);
    let functions = aggregate.aggr_expr();
    // In which order rows come is lost between tablets.
    let ordered = functions.iter().any(|function| !function.order_bys().is_empty());
    let limited = aggregate.limit_options().is_some() || scan.scan().limit.is_some();
    let (groups, schema) = (aggregate.group_expr(), aggregate.input_schema());
    let mut computed = groups.input_exprs();
    computed.extend(functions.iter().flat_map(|function| function.expressions()));
    computed.extend(aggregate.filter_expr().iter().flatten().cloned());
    computed.extend(between.iter().flat_map(|it| it.expr()).map(|it| Arc::clone(&it.expr)));
    if !whole || ordered || limited || computed.iter().any(needs_session) {
        return Ok(None);
    }
    let mut rows: Arc<dyn ExecutionPlan> = Arc::new(EmptyExec::new(scan.schema()));
    if let Some(between) = between {
        rows = Arc::new(ProjectionExec::try_new(between.expr().to_vec(), rows)?);
    }
    let first = AggregateExec::try_new(
        AggregateMode::Partial,
        groups.clone(),
        functions.to_vec(),
        aggregate.filter_expr().to_vec(),
        rows,
        Arc::clone(&schema),
    )?;
    let Some(partial) = Partial::new(Arc::new(first), scan.functions()) else { return Ok(None) };
    let extremes = between.is_none().then(|| Extremes::of(aggregate, scan.scan())).flatten();
    let second = Arc::new(AggregateExec::try_new(
        AggregateMode::Final,
        groups.as_final(),
        functions.to_vec(),
        vec![None; functions.len()],
        Arc::new(scan.grouped(partial, extremes)),
        schema,
    )?);
    // What is above may count on the order of the groups.
    let sorted: Arc<dyn ExecutionPlan> = match aggregate.properties().output_ordering() {
        Some(order) => Arc::new(SortExec::new(order.clone(), second)),
        None => second,
    };
    let known = aggregate.properties().equivalence_properties();
    let knows_more = !known.eq_group().is_empty() || known.oeq_class().len() > 1;
    if !knows_more || !groups.is_single() || groups.is_true_no_grouping() {
        return Ok(Some(sorted));
    }
    let properties = PlanProperties::clone(sorted.properties()).with_eq_properties(known.clone());
    Ok(Some(Arc::new(KnownPropertiesExec { input: sorted, properties: Arc::new(properties) })))
}
