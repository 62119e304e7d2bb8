//! Turns a chain of two-way unions into one union.
//!
//! DataFusion does the same from the bottom up and revisits all branches at each level, which takes
//! seconds for a few hundred of them.

use crate::tree::PlanTree;
use std::sync::Arc;

use datafusion::common::Result;
use datafusion::common::tree_node::Transformed;
use datafusion::logical_expr::{Distinct, LogicalPlan, Union};

/// Plans up to this depth have no chain that is worth another pass.
pub(crate) const SHALLOW: usize = 16;

/// Flattens the chains whose branches have the same column types.
pub(crate) fn flatten(plan: LogicalPlan) -> Result<LogicalPlan> {
    let flattened = plan.rewrite_all_down(|node| {
        let flat = match &node {
            LogicalPlan::Union(union) => flat(union, false),
            node => distinct_union(node)
                .and_then(|union| flat(union, true))
                .map(|flat| LogicalPlan::Distinct(Distinct::All(Arc::new(flat)))),
        };
        Ok(flat.map_or_else(|| Transformed::no(node), Transformed::yes))
    });
    Ok(flattened?.data)
}

/// Whether a plan is that of UNION or UNION ALL.
pub(crate) fn is_union(plan: &LogicalPlan) -> bool {
    matches!(plan, LogicalPlan::Union(_)) || distinct_union(plan).is_some()
}

fn distinct_union(plan: &LogicalPlan) -> Option<&Union> {
    let LogicalPlan::Distinct(Distinct::All(input)) = plan else { return None };
    let LogicalPlan::Union(union) = input.as_ref() else { return None };
    Some(union)
}

/// The union with the branches of the unions on its left, if it has any. If duplicates are removed
/// from its result, they need not be removed from those.
fn flat(union: &Union, distinct: bool) -> Option<LogicalPlan> {
    let has_same_types = |input: &Arc<LogicalPlan>| {
        let mut fields = input.schema().fields().iter().zip(union.schema.fields());
        fields.all(|(one, other)| one.data_type() == other.data_type())
    };
    let (mut first, rest) = union.inputs.split_first()?;
    let mut reversed: Vec<_> = rest.iter().rev().cloned().collect();
    loop {
        let inner = match first.as_ref() {
            LogicalPlan::Union(inner) => Some(inner),
            other => distinct_union(other).filter(|_| distinct),
        };
        let Some(inner) = inner.filter(|inner| inner.inputs.iter().all(has_same_types)) else {
            break;
        };
        let (inner_first, inner_rest) = inner.inputs.split_first()?;
        reversed.extend(inner_rest.iter().rev().cloned());
        first = inner_first;
    }
    if reversed.len() == rest.len() {
        return None;
    }
    let inputs = std::iter::once(Arc::clone(first)).chain(reversed.into_iter().rev()).collect();
    Some(LogicalPlan::Union(Union { inputs, schema: Arc::clone(&union.schema) }))
}
