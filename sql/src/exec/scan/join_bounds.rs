//! Lets a scan read only the key ranges that the inequalities of a join allow.
//!
//! A join reads its build side before it asks the other side for a row. If its condition compares a
//! column of that other side with expressions of the build side, a [`BoundsExec`] evaluates those on
//! the way. The scan then reads one range for each row of a small build side, or else the range that
//! covers them all. The join still checks its whole condition.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::config::ConfigOptions;
use datafusion::common::tree_node::{Transformed, TransformedResult, TreeNodeRecursion};
use datafusion::common::{JoinSide, JoinType, NullEquality, Result, ScalarValue, internal_err};
use datafusion::execution::{SendableRecordBatchStream, TaskContext};
use datafusion::logical_expr::utils::{conjunction, disjunction};
use datafusion::logical_expr::{Expr, Operator, binary_expr, lit};
use datafusion::physical_expr::expressions::{BinaryExpr, Column};
use datafusion::physical_expr::utils::collect_columns;
use datafusion::physical_expr::{PhysicalExpr, split_conjunction};
use datafusion::physical_expr_common::physical_expr::is_volatile;
use datafusion::physical_optimizer::PhysicalOptimizerRule;
use datafusion::physical_plan::execution_plan::replace_children_if_necessary;
use datafusion::physical_plan::filter::FilterExec;
use datafusion::physical_plan::joins::utils::JoinFilter;
use datafusion::physical_plan::joins::{HashJoinExec, NestedLoopJoinExec};
use datafusion::physical_plan::projection::ProjectionExec;
use datafusion::physical_plan::stream::RecordBatchStreamAdapter;
use datafusion::physical_plan::{DisplayAs, DisplayFormatType, ExecutionPlan, PlanProperties};
use futures::{StreamExt, future, stream};

use super::dynamic_filter::key_column;
use super::operator::ScanExec;
use crate::tree::Tree;

type Plan = Arc<dyn ExecutionPlan>;
type Physical = Arc<dyn PhysicalExpr>;

/// Up to this many rows of the build side get a range each.
const MAX_ROWS: usize = 32;

/// `column op value`, where the column is on the probe side and the value on the build side.
#[derive(Clone, Debug)]
struct Comparison<C> {
    column: C,
    op: Operator,
    value: Physical,
}

/// What a join's build side requires of the rows of one scan.
#[derive(Debug)]
pub(super) struct Bounds {
    comparisons: Vec<Comparison<String>>,
    /// The condition of the current execution, once the build side has been read.
    condition: Mutex<Option<Expr>>,
}

/// The values of the comparisons for the rows so far.
#[derive(Default)]
struct Seen {
    /// Those of the first rows.
    rows: Vec<Vec<ScalarValue>>,
    /// The widest bound of each inequality.
    widest: Vec<ScalarValue>,
}

impl Bounds {
    pub(super) fn condition(&self) -> MutexGuard<'_, Option<Expr>> {
        self.condition.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(super) fn columns(&self) -> impl Iterator<Item = &String> {
        self.comparisons.iter().map(|it| &it.column)
    }

    fn see(&self, mut seen: Seen, batch: &RecordBatch) -> Result<Seen> {
        let values = self
            .comparisons
            .iter()
            .map(|it| it.value.evaluate(batch)?.into_array(batch.num_rows()));
        let values = values.collect::<Result<Vec<_>>>()?;
        for row in 0..batch.num_rows() {
            let row = values
                .iter()
                .map(|it| ScalarValue::try_from_array(it, row))
                .collect::<Result<Vec<_>>>()?;
            if row.iter().any(ScalarValue::is_null) {
                continue;
            }
            if seen.widest.is_empty() {
                seen.widest.clone_from(&row);
            }
            for ((widest, value), comparison) in
                seen.widest.iter_mut().zip(&row).zip(&self.comparisons)
            {
                if value.try_cmp(widest)?.is_lt()
                    == matches!(comparison.op, Operator::Gt | Operator::GtEq)
                {
                    widest.clone_from(value);
                }
            }
            if seen.rows.len() <= MAX_ROWS {
                seen.rows.push(row);
            }
        }
        Ok(seen)
    }

    fn publish(&self, Seen { rows, widest }: Seen) {
        let all_of = |values: Vec<ScalarValue>, with_equalities: bool| {
            let wanted = self
                .comparisons
                .iter()
                .zip(values)
                .filter(|(it, _)| with_equalities || it.op != Operator::Eq);
            conjunction(wanted.map(|(it, value)| {
                binary_expr(
                    Expr::Column(datafusion::common::Column::new_unqualified(&it.column)),
                    it.op,
                    lit(value),
                )
            }))
        };
        *self.condition() = match rows.len() {
            0 => Some(lit(false)),
            1..=MAX_ROWS => disjunction(rows.into_iter().filter_map(|row| all_of(row, true))),
            _ => all_of(widest, false),
        };
    }
}

/// Connects joins that have inequalities with the scans on their probe side.
#[derive(Debug)]
pub(crate) struct JoinBounds;

impl PhysicalOptimizerRule for JoinBounds {
    fn optimize(&self, plan: Plan, _: &ConfigOptions) -> Result<Plan> {
        plan.rewrite_up(|plan| {
            let Some((comparisons, [build, probe])) =
                comparisons(plan.as_ref()).zip(<[_; 2]>::try_from(plan.children()).ok())
            else {
                return Ok(Transformed::no(plan));
            };
            let Some((probe, bounds)) = bounded(probe, comparisons) else {
                return Ok(Transformed::no(plan));
            };
            let build: Plan = Arc::new(BoundsExec { input: Arc::clone(build), bounds });
            replace_children_if_necessary(plan, vec![build, probe]).map(Transformed::yes)
        })
        .data()
    }

    fn name(&self) -> &'static str {
        "join_bounds"
    }

    fn schema_check(&self) -> bool {
        true
    }
}

/// The comparisons of a join that returns no row of its probe side without a partner.
fn comparisons(plan: &dyn ExecutionPlan) -> Option<Vec<Comparison<usize>>> {
    use JoinType::{Inner, Left, LeftAnti, LeftMark, LeftSemi, RightSemi};
    let (join_type, filter, keys) = match plan.downcast_ref::<HashJoinExec>() {
        Some(join) if join.null_aware => return None,
        Some(join) if join.null_equality() == NullEquality::NullEqualsNull => {
            (join.join_type(), join.filter()?, &[][..])
        }
        Some(join) => (join.join_type(), join.filter()?, join.on()),
        None => plan
            .downcast_ref::<NestedLoopJoinExec>()
            .and_then(|it| Some((it.join_type(), it.filter()?, &[][..])))?,
    };
    if !matches!(join_type, Inner | Left | LeftAnti | LeftMark | LeftSemi | RightSemi) {
        return None;
    }
    let schema = plan.children().last()?.schema();
    let comparison = |probe: &Physical, op, value: Physical| {
        let column = key_column(probe, &schema).filter(|_| !is_volatile(&value))?;
        Some(Comparison { column, op, value })
    };
    let inequality = |part: &Physical| {
        use Operator::{Gt, GtEq, Lt, LtEq};
        let part = part
            .downcast_ref::<BinaryExpr>()
            .filter(|it| matches!(it.op(), Gt | GtEq | Lt | LtEq))?;
        let sides = |probe, op, build| {
            comparison(
                &on_side(probe, filter, JoinSide::Right)?,
                op,
                on_side(build, filter, JoinSide::Left)?,
            )
        };
        sides(part.left(), *part.op(), part.right())
            .or_else(|| sides(part.right(), part.op().swap()?, part.left()))
    };
    let equalities =
        keys.iter().filter_map(|(build, probe)| comparison(probe, Operator::Eq, Arc::clone(build)));
    Some(
        split_conjunction(filter.expression())
            .into_iter()
            .filter_map(inequality)
            .chain(equalities)
            .collect(),
    )
}

/// A part of a join's condition over the columns of one input, if it uses no others.
fn on_side(expr: &Physical, filter: &JoinFilter, side: JoinSide) -> Option<Physical> {
    let source = |column: &Column| &filter.column_indices()[column.index()];
    if collect_columns(expr).iter().any(|column| source(column).side != side) {
        return None;
    }
    let own = |expr: Physical| {
        Ok(match expr.downcast_ref::<Column>() {
            Some(column) => {
                Transformed::yes(Arc::new(Column::new(column.name(), source(column).index)) as _)
            }
            None => Transformed::no(expr),
        })
    };
    Arc::clone(expr).rewrite_up(own).data().ok()
}

/// The probe side with a scan that expects bounds, if an inequality can narrow one of its keys.
fn bounded(plan: &Plan, comparisons: Vec<Comparison<usize>>) -> Option<(Plan, Arc<Bounds>)> {
    if plan.fetch().is_some() {
        return None;
    }
    if let Some(scan) = plan.downcast_ref::<ScanExec>() {
        let schema = scan.schema();
        let named = |Comparison { column, op, value }: Comparison<usize>| Comparison {
            column: schema.field(column).name().clone(),
            op,
            value,
        };
        let comparisons: Vec<_> = comparisons.into_iter().map(named).collect();
        if !comparisons.iter().any(|it| it.op != Operator::Eq && scan.has_key_on(&it.column)) {
            return None;
        }
        let bounds = Arc::new(Bounds { comparisons, condition: Mutex::default() });
        return Some((Arc::new(scan.within(Arc::clone(&bounds))), bounds));
    }
    let [input] = plan.children()[..] else { return None };
    let below = |column: usize| match (
        plan.downcast_ref::<ProjectionExec>(),
        plan.downcast_ref::<FilterExec>(),
    ) {
        (Some(projection), _) => {
            projection.expr()[column].expr.downcast_ref::<Column>().map(Column::index)
        }
        (_, Some(filter)) => Some(filter.projection().as_ref().map_or(column, |it| it[column])),
        _ => (plan.name() == "Append").then_some(column),
    };
    let comparisons = comparisons
        .into_iter()
        .filter_map(|it| Some(Comparison { column: below(it.column)?, ..it }));
    let (input, bounds) = bounded(input, comparisons.collect())?;
    Some((replace_children_if_necessary(Arc::clone(plan), vec![input]).ok()?, bounds))
}

/// Passes on the rows of a join's build side, and publishes their bounds at the end.
#[derive(Debug)]
struct BoundsExec {
    input: Plan,
    bounds: Arc<Bounds>,
}

impl DisplayAs for BoundsExec {
    fn fmt_as(&self, _: DisplayFormatType, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let all = self
            .bounds
            .comparisons
            .iter()
            .map(|it| format!("{} {} {}", it.column, it.op, it.value));
        write!(f, "Join Bounds: {}", all.collect::<Vec<_>>().join(", "))
    }
}

impl ExecutionPlan for BoundsExec {
    fn name(&self) -> &'static str {
        "BoundsExec"
    }

    fn properties(&self) -> &Arc<PlanProperties> {
        self.input.properties()
    }

    fn children(&self) -> Vec<&Plan> {
        vec![&self.input]
    }

    fn apply_expressions(
        &self,
        _: &mut dyn FnMut(&Physical) -> Result<TreeNodeRecursion>,
    ) -> Result<TreeNodeRecursion> {
        Ok(TreeNodeRecursion::Continue)
    }

    fn with_new_children(self: Arc<Self>, mut inputs: Vec<Plan>) -> Result<Plan> {
        let Some(input) = inputs.pop() else { return internal_err!("BoundsExec needs an input") };
        Ok(Arc::new(Self { input, bounds: Arc::clone(&self.bounds) }))
    }

    fn execute(
        &self,
        partition: usize,
        context: Arc<TaskContext>,
    ) -> Result<SendableRecordBatchStream> {
        let (bounds, mut seen) = (Arc::clone(&self.bounds), Some(Seen::default()));
        *bounds.condition() = None;
        let batches = self.input.execute(partition, context)?.map(Some).chain(stream::iter([None]));
        let batches = batches.filter_map(move |batch| {
            match (&batch, seen.take()) {
                // The join may never evaluate an expression that fails here.
                (Some(Ok(batch)), Some(before)) => seen = bounds.see(before, batch).ok(),
                (None, Some(all)) => bounds.publish(all),
                _ => {}
            }
            future::ready(batch)
        });
        Ok(Box::pin(RecordBatchStreamAdapter::new(self.schema(), batches)))
    }
}
