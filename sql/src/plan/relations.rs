//! Corrects the schema of a subquery or WITH query in FROM, before DataFusion plans the query that reads it.

use std::cell::Cell;
use std::sync::{Arc, LazyLock};

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::config::ConfigOptions;
use datafusion::common::{NullEquality, Result};
use datafusion::logical_expr::planner::{
    PlannedRelation, RelationPlanner, RelationPlannerContext, RelationPlanning,
};
use datafusion::logical_expr::{Cast, Expr, LogicalPlan, Projection};
use datafusion::sql::sqlparser::ast::TableFactor;
use meridian_sql_types::session_format;

use super::analyze::coerce;
use super::cte::recursive;
use super::limits::check_shape;
use super::normalize::{functional_dependencies, normalize};
use crate::rewrite::dialect::RECURSIVE_TERM;

pub(super) fn planners() -> &'static [Arc<dyn RelationPlanner>] {
    static PLANNERS: LazyLock<[Arc<dyn RelationPlanner>; 1]> =
        LazyLock::new(|| [Arc::new(Relations)]);
    &*PLANNERS
}

#[derive(Debug)]
struct Relations;

impl RelationPlanner for Relations {
    fn plan_relation(
        &self,
        mut relation: TableFactor,
        context: &mut dyn RelationPlannerContext,
    ) -> Result<RelationPlanning> {
        thread_local! {
            /// Set while DataFusion offers this planner the relation that it has just handed back.
            static HANDED_BACK: Cell<bool> = const { Cell::new(false) };
        }
        let alias = match &mut relation {
            TableFactor::Derived { alias, .. } | TableFactor::Table { alias, args: None, .. }
                if !HANDED_BACK.take() =>
            {
                alias.take()
            }
            _ => return Ok(RelationPlanning::Original(Box::new(relation))),
        };
        HANDED_BACK.set(true);
        let mut plan = context.plan(relation)?;
        if let Some(name) = alias.as_ref().and_then(|it| it.name.value.strip_prefix(RECURSIVE_TERM))
        {
            plan = recursive::without_types(name, plan)?;
        } else if has_mixed_branches(&plan) {
            plan = with_common_types(plan, context.context_provider().options())?;
        }
        let plan = functional_dependencies::without_unnested_keys(plan)?;
        Ok(RelationPlanning::Planned(Box::new(PlannedRelation::new(plan, alias))))
    }
}

fn is_same_type(one: &FieldRef, other: &FieldRef) -> bool {
    one.data_type() == other.data_type() && one.metadata() == other.metadata()
}

/// Whether the rows of a plan come from a set operation whose branches have different types.
fn has_mixed_branches(plan: &LogicalPlan) -> bool {
    let mut pending = vec![plan];
    while let Some(plan) = pending.pop() {
        let is_set_operation = match plan {
            LogicalPlan::Union(_) => true,
            LogicalPlan::Join(join) if join.null_equality == NullEquality::NullEqualsNull => true,
            LogicalPlan::Distinct(_)
            | LogicalPlan::Limit(_)
            | LogicalPlan::Projection(_)
            | LogicalPlan::Sort(_)
            | LogicalPlan::Subquery(_)
            | LogicalPlan::SubqueryAlias(_) => false,
            _ => continue,
        };
        let differs = |branch: &&LogicalPlan| {
            let mut columns = branch.schema().fields().iter().zip(plan.schema().fields());
            columns.any(|(own, common)| !own.data_type().is_null() && !is_same_type(own, common))
        };
        let inputs = plan.inputs();
        if is_set_operation && inputs.iter().any(differs) {
            return true;
        }
        pending.extend(inputs);
    }
    false
}

/// Casts the columns of a plan to the types that [analysis](super::analyze) will give them.
///
/// Operators and functions are chosen while DataFusion plans, and its own common types differ from
/// PostgreSQL's: `1 UNION '2'` would be a text. After analysis, the casts change no value.
fn with_common_types(plan: LogicalPlan, options: &ConfigOptions) -> Result<LogicalPlan> {
    check_shape(&plan)?;
    let format = session_format(options)?;
    // The analysis of the whole statement reports errors.
    let Ok(analyzed) = normalize(plan.clone()).and_then(|it| coerce(it, &format, &format)) else {
        return Ok(plan);
    };
    let mut columns: Vec<_> = plan.schema().columns().into_iter().map(Expr::Column).collect();
    let mut has_casts = false;
    let planned = columns.iter_mut().zip(plan.schema().iter());
    for ((column, (relation, own)), common) in planned.zip(analyzed.schema().fields()) {
        if !is_same_type(own, common) && !matches!(common.data_type(), DataType::Struct(_)) {
            let cast = Cast { expr: Box::new(std::mem::take(column)), field: Arc::clone(common) };
            *column = Expr::Cast(cast).alias_qualified(relation.cloned(), own.name());
            has_casts = true;
        }
    }
    if !has_casts {
        return Ok(plan);
    }
    Projection::try_new(columns, Arc::new(plan)).map(LogicalPlan::Projection)
}
