//! Row plans, the fast path: queries that run without DataFusion's physical planner.
//!
//! That planner takes several times as long as reading a row. A [`RowPlan`] is [lowered](lower) once
//! from an optimized logical plan, and then needs only the values of its parameters. It is a pipeline:
//! one source of rows, and steps above it. Hash joins, grouping and windows stay with DataFusion, and so
//! does an execution that would join, sort or aggregate many rows.
//!
//! Both executors start from the same logical plan and end in the same scan, so they share name
//! resolution, types, locks and timestamps. `meridian.fast_path = off` forces DataFusion.

mod distinct;
mod key;
mod lookup_join;
mod lower;
mod sort;
mod table_read;

use std::sync::Arc;

use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::{Result, internal_datafusion_err};
use datafusion::execution::memory_pool::MemoryReservation;
use datafusion::physical_expr::aggregate::AggregateFunctionExpr;
use futures::{StreamExt, TryStreamExt, future, stream};
use meridian_sql_types::row::RowCodec;

use self::lookup_join::LookupJoin;
use self::sort::Sort;
use self::table_read::TableRead;
use crate::exec::rows::{Output, Rows, batch_of, rows_of};
use crate::exec::scan::operator::{Batches, Scan, limited};
use crate::exec::scan::{ScanContext, ScanExec, point};
use crate::expr::{Inputs, Lowered, MANY_ROWS, Row};
use crate::plan::Scope;
use crate::plan::supplied::Supplies;

/// A join, sort or aggregate is left to DataFusion if the plan's scan is expected to give more rows.
const MOST_ROWS: usize = 1_000;

#[derive(Debug)]
pub(crate) struct RowPlan {
    leaf: Leaf,
    steps: Vec<Step>,
}

#[derive(Debug)]
enum Leaf {
    /// One row without columns.
    Unit,
    /// Some columns of the rows in a slot of [`Supplies`].
    Supplied(usize, Arc<[usize]>),
    Table(Box<TableRead>),
}

#[derive(Clone, Debug)]
enum Step {
    Filter(Arc<Lowered>),
    /// A select list of plain columns, which leaves a scan's batches as they are.
    Columns(Arc<[usize]>),
    /// Any other select list, and the schema of its result.
    Project(Arc<[Lowered]>, SchemaRef),
    Limit {
        skip: usize,
        fetch: usize,
    },
    LookupJoin(Arc<LookupJoin>),
    /// Aggregates without GROUP BY, and the schema of their input.
    Aggregate(Arc<[AggregateFunctionExpr]>, SchemaRef),
    /// These two also have the schema of their input.
    Sort(Sort, SchemaRef),
    Distinct(SchemaRef),
}

/// The source of one execution's rows.
pub(crate) enum Located {
    InMemory(Output),
    /// At most one row, by its primary key.
    Key(Scan, RowCodec),
    Ranges(Box<ScanExec>),
    /// A scan that cannot return its rows in the order that the plan needs.
    Unordered(Box<ScanExec>),
}

impl Located {
    /// The scan of a table that is not read through an index.
    pub(crate) fn by_primary_key(&self) -> Option<&Scan> {
        match self {
            Self::InMemory(_) => None,
            Self::Key(scan, _) => Some(scan),
            Self::Ranges(scan) | Self::Unordered(scan) => {
                scan.index().is_none().then(|| scan.scan())
            }
        }
    }
}

/// Whether a select list computes values. Beside a sort with a limit, DataFusion's plan decides for which
/// rows it runs, and so whether it fails.
fn computes_columns(steps: &[Step]) -> bool {
    steps.iter().any(|step| matches!(step, Step::Project(..)))
}

impl RowPlan {
    fn table(&self) -> Option<&TableRead> {
        match &self.leaf {
            Leaf::Table(read) => Some(read),
            Leaf::Unit | Leaf::Supplied(..) => None,
        }
    }

    /// Whether it reads other tablets than those that [`Self::locate`] finds.
    pub(crate) fn has_lookups(&self) -> bool {
        self.steps.iter().any(|step| matches!(step, Step::LookupJoin(_)))
    }

    /// The key of the one row that it reads, if it has no other condition.
    pub(crate) fn only_key(&self, inputs: &Inputs) -> Option<Vec<u8>> {
        let Leaf::Table(read) = &self.leaf else { return None };
        let keeps_row = |step: &Step| matches!(step, Step::Columns(_) | Step::Project(..));
        read.key(inputs).filter(|_| self.steps.iter().all(keeps_row))
    }

    /// Finds the tablets to read. Returns `None` if this execution is left to DataFusion.
    pub(crate) async fn locate(
        &self,
        scope: &Scope,
        inputs: &Inputs,
        supplies: &Supplies,
    ) -> Result<Option<Located>> {
        Ok(match &self.leaf {
            Leaf::Unit => {
                Some(Located::InMemory(Output::Rows(stream::iter([Ok(Row::new())]).boxed())))
            }
            Leaf::Supplied(slot, columns) => supplies
                .get(slot)
                .map(|rows| rows.project(columns))
                .transpose()?
                .map(Located::InMemory),
            Leaf::Table(read) => {
                read.locate(scope, inputs).await?.filter(|it| self.suits(scope, read, it))
            }
        })
    }

    /// Whether DataFusion would do no better with this scan.
    fn suits(&self, scope: &Scope, read: &TableRead, located: &Located) -> bool {
        let (Located::Ranges(scan) | Located::Unordered(scan)) = located else { return true };
        let (is_unordered, is_few) =
            (matches!(located, Located::Unordered(_)), scan.expected_rows() <= MOST_ROWS);
        if is_unordered && read.limit().is_some() && computes_columns(&self.steps) {
            return false;
        }
        let has = |is_it: fn(&Step) -> bool| self.steps.iter().any(is_it);
        if has(|it| matches!(it, Step::Aggregate(..) | Step::Distinct(_))) && !self.has_lookups() {
            // Another node would send its rows, instead of their partial aggregate.
            let tablets = &scope.resources.tablets;
            let parts = scan.index().map_or(&scan.scan().parts, |(path, _)| &path.parts);
            return is_few && parts.iter().all(|it| tablets.led_elsewhere(it.tablet.id).is_none());
        }
        is_few || !(is_unordered || has(|it| matches!(it, Step::LookupJoin(_) | Step::Sort(..))))
    }

    /// Starts an execution. A plan that reads no table needs no `scans`.
    pub(crate) fn run(
        &self,
        scope: &Scope,
        located: Located,
        inputs: &Arc<Inputs>,
        scans: Option<Arc<ScanContext>>,
        reserve: impl Fn() -> MemoryReservation,
    ) -> Result<Output> {
        let scans = || {
            scans.clone().ok_or_else(|| internal_datafusion_err!("a scan outside of a statement"))
        };
        let sorted = |sort: Sort, batches| {
            let env = Arc::clone(scope.resources.tablets.env());
            Output::Batches(sort.run(batches, env, reserve()))
        };
        let order = self.table().and_then(|read| read.order.clone());
        let order = order.filter(|_| matches!(located, Located::Unordered(_)));
        let mut output = match located {
            Located::InMemory(rows) => rows,
            Located::Key(scan, codec) => {
                point::get(scan, codec, Arc::clone(&scope.resources.tablets), scans()?)
            }
            Located::Ranges(scan) | Located::Unordered(scan) => {
                let batches = scan.cooperatively(scan.batches(scans()?)?).boxed();
                match order {
                    Some(order) => sorted(order, batches),
                    None => Output::Batches(batches),
                }
            }
        };
        for step in self.steps.iter().cloned() {
            let inputs = Arc::clone(inputs);
            output = match (step, output) {
                (Step::Columns(columns), input) => input.project(columns),
                (Step::Limit { skip, fetch }, Output::Batches(batches)) => {
                    Output::Batches(limited(skipping(batches, skip), fetch))
                }
                (Step::Limit { skip, fetch }, Output::Rows(rows)) => {
                    let mut skipped = 0..skip;
                    Output::Rows(
                        rows.try_filter(move |_| future::ready(skipped.next().is_none()))
                            .take(fetch)
                            .boxed(),
                    )
                }
                (Step::Filter(condition), input) => {
                    Output::Rows(filtered(input.into_rows(), condition, inputs))
                }
                (Step::Project(list, schema), Output::Batches(batches)) => {
                    Output::Batches(projected_batches(batches, list, schema, inputs))
                }
                (Step::Project(list, _), input) => {
                    Output::Rows(projected(input.into_rows(), list, inputs))
                }
                (Step::LookupJoin(join), input) => {
                    Output::Rows(join.run(scope, input.into_rows(), inputs, scans()?, reserve())?)
                }
                (Step::Aggregate(calls, schema), input) => Output::Rows(
                    stream::once(aggregated(input.into_batches(&schema), calls, reserve())).boxed(),
                ),
                (Step::Sort(sort, schema), input) => sorted(sort, input.into_batches(&schema)),
                (Step::Distinct(schema), input) => {
                    Output::Batches(distinct::run(input.into_batches(&schema), &schema, reserve())?)
                }
            };
        }
        Ok(output)
    }
}

fn skipping(batches: Batches, mut rows: usize) -> Batches {
    let rest = batches.try_filter_map(move |batch| {
        let skipped = rows.min(batch.num_rows());
        rows -= skipped;
        let left = batch.num_rows() - skipped;
        future::ok((left > 0).then(|| batch.slice(skipped, left)))
    });
    rest.boxed()
}

fn filtered(rows: Rows, condition: Arc<Lowered>, inputs: Arc<Inputs>) -> Rows {
    let test = move |row: Row| {
        let (condition, inputs) = (Arc::clone(&condition), Arc::clone(&inputs));
        async move { Ok((condition.evaluate(&row, &inputs).await? == true.into()).then_some(row)) }
    };
    rows.try_filter_map(test).boxed()
}

fn projected(rows: Rows, list: Arc<[Lowered]>, inputs: Arc<Inputs>) -> Rows {
    let compute = move |row: Row| {
        let (list, inputs) = (Arc::clone(&list), Arc::clone(&inputs));
        async move {
            let mut values = Row::with_capacity(list.len());
            for expr in list.iter() {
                values.push(expr.evaluate(&row, &inputs).await?);
            }
            Ok(values)
        }
    };
    rows.and_then(compute).boxed()
}

fn projected_batches(
    batches: Batches,
    list: Arc<[Lowered]>,
    schema: SchemaRef,
    inputs: Arc<Inputs>,
) -> Batches {
    let compute = move |batch: RecordBatch| {
        let rows = batch.num_rows();
        let columns = list.iter().map(|it| it.of_columns(batch.columns(), rows, &inputs));
        if rows >= MANY_ROWS
            && let Some(columns) = columns.collect()
            && let Ok(batch) = batch_of(&schema, columns, rows)
        {
            return stream::iter([Ok(batch)]).boxed();
        }
        Output::Rows(projected(
            stream::iter(rows_of(batch)).boxed(),
            Arc::clone(&list),
            Arc::clone(&inputs),
        ))
        .into_batches(&schema)
    };
    batches.map_ok(compute).try_flatten().boxed()
}

async fn aggregated(
    mut batches: Batches,
    calls: Arc<[AggregateFunctionExpr]>,
    memory: MemoryReservation,
) -> Result<Row> {
    let mut states =
        calls.iter().map(AggregateFunctionExpr::create_accumulator).collect::<Result<Vec<_>>>()?;
    while let Some(batch) = batches.try_next().await? {
        for (call, state) in calls.iter().zip(&mut states) {
            let arguments = call
                .expressions()
                .into_iter()
                .map(|it| it.evaluate(&batch)?.into_array(batch.num_rows()));
            state.update_batch(&arguments.collect::<Result<Vec<_>>>()?)?;
        }
        memory.try_resize(states.iter().map(|state| state.size()).sum())?;
    }
    states.iter_mut().map(|state| state.evaluate()).collect()
}
