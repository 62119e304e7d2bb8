//! The physical operator that reads the positions of sequences.
//!
//! Sequences are not transactional. As in PostgreSQL, a position must still be at least as new as
//! the rows that the query sees, so it is read only when those rows can no longer change:
//!
//! * At a snapshot, the operator waits until no later commit can join that snapshot.
//! * Under locks, the rows are [locked first](lock_rows_first).

use std::fmt;
use std::sync::Arc;

use datafusion::arrow::array::RecordBatch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::common::stats::Precision;
use datafusion::common::tree_node::TreeNodeRecursion;
use datafusion::common::{Result, Statistics};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::physical_expr::PhysicalExpr;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{
    DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties, StatisticsArgs,
};
use futures::TryStreamExt;
use meridian_sql_catalog::{Position, SequenceInfo};
use meridian_sql_types::error::external;

use super::{ScanContext, ScanExec};
use crate::error_mapping::sql_error;
use crate::exec::single_partition;
use crate::tablets::Tablets;
use crate::tablets::sequences::Sequences;

/// Some sequences, each with its generation, and where their positions are kept.
#[derive(Clone, Debug)]
pub(crate) struct Positions {
    pub(crate) of: Vec<(Arc<SequenceInfo>, u64)>,
    pub(crate) sequences: Arc<Sequences>,
    pub(crate) tablets: Arc<dyn Tablets>,
}

impl Positions {
    async fn read(&self, statement: Option<&ScanContext>) -> Result<Vec<Position>> {
        let snapshot = statement.and_then(|it| it.reads().at());
        if let Some((node, at)) = self.tablets.node().zip(snapshot) {
            node.await_past(at).await;
        }
        let mut positions = Vec::with_capacity(self.of.len());
        for (sequence, generation) in &self.of {
            let position = self.sequences.position(&*self.tablets, (sequence, *generation)).await;
            positions.push(position.map_err(external)?);
        }
        Ok(positions)
    }
}

type MakeRows = dyn Fn(&[Position]) -> Result<RecordBatch> + Send + Sync;

/// Returns rows that are made from the positions of sequences.
#[derive(Clone)]
pub(crate) struct SequenceScanExec {
    positions: Positions,
    rows: Arc<MakeRows>,
    properties: Arc<PlanProperties>,
}

impl SequenceScanExec {
    pub(crate) fn plan(
        positions: Positions,
        schema: SchemaRef,
        rows: impl Fn(&[Position]) -> Result<RecordBatch> + Send + Sync + 'static,
    ) -> Arc<dyn ExecutionPlan> {
        Arc::new(Self { positions, rows: Arc::new(rows), properties: single_partition(schema) })
    }
}

/// Runs the table scans of a plan and discards their rows, so that they have taken their locks.
/// A scan whose keys are narrowed by a join or a subquery is left out, because it would lock the whole table.
pub(crate) async fn lock_rows_first(
    plan: &dyn ExecutionPlan,
    statement: &Arc<ScanContext>,
) -> Result<()> {
    let mut nodes = vec![plan];
    while let Some(node) = nodes.pop() {
        nodes.extend(node.children().into_iter().map(AsRef::as_ref));
        let Some(scan) = node.downcast_ref::<ScanExec>() else { continue };
        if scan.joined_by().iter().any(|column| scan.has_key_on(column)) {
            continue;
        }
        let rows = scan.cooperatively(scan.batches(Arc::clone(statement))?);
        match rows.try_for_each(|_| futures::future::ok(())).await {
            // The query may never reach a row for which a filter raises a data exception.
            Err(error) if sql_error(&error).sqlstate.code().starts_with("22") => {}
            result => result?,
        }
    }
    Ok(())
}

impl fmt::Debug for SequenceScanExec {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.fmt_as(DisplayFormatType::Default, f)
    }
}

impl DisplayAs for SequenceScanExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.positions.of[..] {
            [(it, _)] => write!(f, "Sequence Scan on {}.{}", it.schema, it.name),
            all => write!(f, "Sequence Scan on {} sequences", all.len()),
        }
    }
}

impl ExecutionPlan for SequenceScanExec {
    fn name(&self) -> &'static str {
        "SequenceScan"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        &self.properties
    }

    fn children(&self) -> Vec<&Arc<dyn ExecutionPlan>> {
        Vec::new()
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Arc<dyn PhysicalExpr>) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn statistics_from_inputs(
        &self,
        _: &[Arc<Statistics>],
        _: &StatisticsArgs,
    ) -> Result<Arc<Statistics>> {
        let rows = Precision::Inexact(self.positions.of.len());
        Ok(Arc::new(Statistics::new_unknown(&self.schema()).with_num_rows(rows)))
    }

    fn with_new_children(
        self: Arc<Self>,
        _: Vec<Arc<dyn ExecutionPlan>>,
    ) -> Result<Arc<dyn ExecutionPlan>> {
        Ok(self)
    }

    fn execute(&self, _: usize, context: Arc<TaskContext>) -> Result<SendableRecordBatchStream> {
        let statement = context.session_config().get_extension::<ScanContext>();
        let Self { positions, rows, .. } = self.clone();
        let batch = async move { rows(&positions.read(statement.as_deref()).await?) };
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), futures::stream::once(batch))))
    }
}
