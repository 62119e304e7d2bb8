//! UNION ALL that returns the rows of its branches in order.
//!
//! PostgreSQL does not promise that order but has always had it; DataFusion returns whichever rows
//! arrive first. The branches still start together, so their tablets are read in parallel.
//!
//! A single branch also loses its constants. Above a join DataFusion tracks them wrongly: it treats
//! a column that an outer join made NULL as constant, but not one from the right side
//! (`EquivalenceGroup::join` in `datafusion-physical-expr`), and its rules then disagree about
//! sorting.

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::config::ConfigOptions;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::filter_pushdown::{
    ChildPushdownResult, FilterDescription, FilterPushdownPhase, FilterPushdownPropagation,
};
use datafusion::physical_plan::joins::{CrossJoinExec, HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::union::UnionExec;
use datafusion::physical_plan::{
    ChildStats, DisplayAs, DisplayFormatType, ExecutionPlan, ExecutionPlanProperties,
    PlanProperties, StatisticsArgs,
};
use futures::StreamExt;

use crate::exec::single_partition;
use crate::tree::Tree;

/// So many parts are begun before the rows of the first one are read.
const AT_ONCE: usize = 16;

/// Has the parts of a union come one after the other.
#[derive(Debug)]
pub(super) struct Appended;

impl PhysicalOptimizerRule for Appended {
    fn optimize(
        &self,
        plan: Arc<dyn ExecutionPlan>,
        _: &ConfigOptions,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        let append = |plan: Arc<dyn ExecutionPlan>| {
            Ok(match plan.downcast_ref::<UnionExec>() {
                Some(union) => {
                    let parts = union.inputs().clone();
                    Transformed::yes(Arc::new(AppendExec::new(union.schema(), parts)) as _)
                }
                None => forgetting(plan)?,
            })
        };
        plan.rewrite_up(append).data()
    }

    fn name(&self) -> &'static str {
        "appended"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// A join whose inputs have no constants.
fn forgetting(plan: Arc<dyn ExecutionPlan>) -> Result<Transformed<Arc<dyn ExecutionPlan>>> {
    let joins = plan.is::<HashJoinExec>() || plan.is::<NestedLoopJoinExec>();
    if !joins && !plan.is::<CrossJoinExec>() {
        return Ok(Transformed::no(plan));
    }
    let mut found = false;
    let inputs = plan.children().into_iter().map(|input| {
        if input.equivalence_properties().constants().is_empty() {
            return Arc::clone(input);
        }
        found = true;
        without_properties(input)
    });
    let inputs = inputs.collect();
    match found {
        true => replace_children_if_necessary(plan, inputs).map(Transformed::yes),
        false => Ok(Transformed::no(plan)),
    }
}

/// The rows of a plan, of which nothing is known but their number.
pub(super) fn without_properties(plan: &Arc<dyn ExecutionPlan>) -> Arc<dyn ExecutionPlan> {
    match plan.is::<AppendExec>() {
        true => Arc::clone(plan),
        false => Arc::new(AppendExec::new(plan.schema(), vec![Arc::clone(plan)])),
    }
}

#[derive(Debug)]
struct AppendExec {
    parts: Vec<Arc<dyn ExecutionPlan>>,
    properties: Arc<PlanProperties>,
}

impl AppendExec {
    fn new(schema: SchemaRef, parts: Vec<Arc<dyn ExecutionPlan>>) -> Self {
        Self { parts, properties: single_partition(schema) }
    }
}

impl DisplayAs for AppendExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Append")
    }
}

impl ExecutionPlan for AppendExec {
    fn name(&self) -> &'static str {
        "Append"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        self.parts.iter().collect()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(
        self: Arc<Self>,
        parts: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(Arc::new(Self::new(self.schema(), parts)))
    }

    fn child_stats_requests(&self, _: Option<usize>) -> Vec<ChildStats> {
        vec![ChildStats::At(None); self.parts.len()]
    }

    /// Only the number of rows, by which a join chooses the side that it reads first.
    fn statistics_from_inputs(
        &self,
        parts: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        let rows = parts.iter().fold(Precision::Inexact(0), |sum, part| sum.add(&part.num_rows));
        Ok(Arc::new(Statistics::new_unknown(&self.schema()).with_num_rows(rows)))
    }

    fn gather_filters_for_pushdown(
        &self,
        _: FilterPushdownPhase,
        filters: Vec<Arc<dyn PhysicalExpr>>,
        _: &ConfigOptions,
    ) -> Result<FilterDescription> {
        FilterDescription::from_children(filters, &self.children())
    }

    fn handle_child_pushdown_result(
        &self,
        _: FilterPushdownPhase,
        children: ChildPushdownResult,
        _: &ConfigOptions,
    ) -> Result<FilterPushdownPropagation<Arc<dyn ExecutionPlan>>> {
        Ok(FilterPushdownPropagation::if_all(children))
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let mut streams = Vec::with_capacity(self.parts.len());
        for part in &self.parts {
            for partition in 0..part.output_partitioning().partition_count() {
                streams.push(part.execute(partition, Arc::clone(&context))?);
            }
        }
        let begun = futures::stream::iter(streams).map(|mut batches| async {
            let first = batches.next().await;
            futures::stream::iter(first).chain(batches)
        });
        let batches = begun.buffered(AT_ONCE).flatten();
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
