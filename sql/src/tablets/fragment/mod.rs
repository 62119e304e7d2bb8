//! Pushdown: the part of a plan that runs at a tablet. It reads key ranges, filters, projects and
//! limits.
//!
//! A fragment carries the table's definition and its expressions in DataFusion's encoding, so a
//! leader runs it without a catalog. It works in chunks: it reads a bounded number of rows from the
//! snapshot, decodes the needed columns, filters and sends. Between chunks it holds only the
//! snapshot and a resume key. For an aggregate it sends the partial result instead of rows.
//!
//! The ranges may contain rows of interleaved tables. A table's rows are contiguous within each
//! root row's descendants, so the reader seeks past those of other tables. A scan of a root table
//! costs one seek per row, however many descendants it has.

pub(crate) mod filters;
pub(crate) mod partial_aggregate;
pub(crate) mod rows_read;

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use datafusion::arrow::array::BooleanArray;
use datafusion::arrow::compute::filter_record_batch;
use datafusion::arrow::datatypes::SchemaRef;
use datafusion::arrow::record_batch::RecordBatch;
use datafusion::common::DFSchema;
use datafusion::common::cast::as_boolean_array;
use datafusion::common::tree_node::{Transformed, TransformedResult};
use datafusion::execution::TaskContext;
use datafusion::execution::context::ExecutionProps;
use datafusion::logical_expr::Expr;
use datafusion::logical_expr::physical_planning_context::PhysicalPlanningContext;
use datafusion::logical_expr::utils::conjunction;
use datafusion::physical_expr::{PhysicalExpr, create_physical_expr};
use datafusion::prelude::Column;
use futures::stream;
use futures::stream::{BoxStream, StreamExt, TryStreamExt};
use meridian_sql_catalog::{TableInfo, codec};
use meridian_sql_functions::arithmetic::checked;
use meridian_sql_types::SqlError;
use meridian_sql_types::row::{Owned, RowCodec};
use meridian_storage::KeyRange;
use meridian_truetime::{Env, Timestamp, Work};
use meridian_txn::{ReadAt, TxnLock};
use serde::{Deserialize, Serialize};

use self::partial_aggregate::{Partial, in_parallel};
use self::rows_read::RowsRead;
use crate::error_mapping::{ReadError, panicked, sql_error};
use crate::tree::Tree;

/// The most rows read from the snapshot before a batch is sent or another task may run.
const CHUNK_ROWS: usize = 2_048;
/// The most bytes of rows likewise.
const CHUNK_BYTES: usize = 1 << 20;

/// After so many consecutive rows of other tables, the reader seeks past the rest of them.
const MAX_SKIPPED: usize = 16;

/// What is read from one tablet.
#[derive(Clone, Debug)]
pub struct Fragment {
    /// The table.
    pub table: Arc<TableInfo>,
    /// The keys, in order and disjoint.
    pub ranges: Vec<KeyRange>,
    /// The columns to send, by position.
    pub projection: Vec<usize>,
    /// All must be true of a row for it to be sent.
    pub filters: Vec<Expr>,
    /// What is sent of these rows in their place.
    pub partial: Option<Partial>,
    /// At most so many rows.
    pub limit: Option<usize>,
    /// From the end of the last range.
    pub reverse: bool,
    /// Which versions.
    pub access: Access,
}

/// Which versions a fragment reads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Access {
    /// Those of a timestamp.
    At(ReadAt),
    /// The present ones, under locks of a transaction.
    Locked(TxnLock),
    /// Those of a timestamp, at any replica that has them all.
    Stale(Timestamp),
    /// Those of a timestamp, at a replica of a global table that has a read lease. In a transaction it
    /// asks for a lease where there is one, and for shared locks otherwise.
    Leased(ReadAt),
}

#[derive(Serialize, Deserialize)]
struct Wire {
    table: TableInfo,
    ranges: Vec<KeyRange>,
    projection: Vec<u32>,
    /// The pieces of each ([`filters`]).
    filters: Vec<Vec<Vec<u8>>>,
    partial: Option<Vec<u8>>,
    limit: Option<u64>,
    reverse: bool,
    access: Access,
}

impl Fragment {
    /// As bytes, for another node.
    ///
    /// # Errors
    /// When an expression has no encoding.
    pub fn encode(&self) -> Result<Vec<u8>, SqlError> {
        let filters: Result<Vec<_>, SqlError> = self
            .filters
            .iter()
            .map(|filter| filters::encode(filter).map_err(|e| sql_error(&e)))
            .collect();
        let wire = Wire {
            table: TableInfo::clone(&self.table),
            ranges: self.ranges.clone(),
            projection: self.projection.iter().map(|&p| u32::try_from(p).unwrap_or(0)).collect(),
            filters: filters?,
            partial: self.partial.as_ref().map(Partial::encode).transpose()?,
            limit: self.limit.map(|limit| limit as u64),
            reverse: self.reverse,
            access: self.access,
        };
        postcard::to_vec(&wire).map_err(|e| SqlError::internal(e.to_string()))
    }

    /// From another node's bytes; `functions` knows those that the expressions call.
    ///
    /// # Errors
    /// When the bytes are no fragment, or name a function that doesn't exist here.
    pub fn decode(bytes: &[u8], functions: &Arc<TaskContext>) -> Result<Self, SqlError> {
        let wire: Wire =
            postcard::from_bytes(bytes).map_err(|e| SqlError::internal(e.to_string()))?;
        let filters: Result<Vec<_>, SqlError> = wire
            .filters
            .iter()
            .map(|filter| filters::decode(filter, functions).map_err(|e| sql_error(&e)))
            .collect();
        let columns = wire.table.columns.len();
        let projection: Vec<usize> = wire.projection.iter().map(|&p| p as usize).collect();
        if projection.iter().any(|&position| position >= columns) {
            return Err(SqlError::internal("a fragment names a column that its table hasn't"));
        }
        Ok(Self {
            table: Arc::new(wire.table),
            ranges: wire.ranges,
            projection,
            filters: filters?,
            partial: wire.partial.map(|bytes| Partial::decode(&bytes, functions)).transpose()?,
            limit: wire.limit.map(|limit| usize::try_from(limit).unwrap_or(usize::MAX)),
            reverse: wire.reverse,
            access: wire.access,
        })
    }
}

/// Takes the key and value of a row, and returns whether it wants another.
pub(crate) type Visitor<'v> = &'v mut dyn FnMut(&[u8], &[u8]) -> bool;

/// The versions of a tablet's rows as of one timestamp.
pub(crate) trait RowView: Send + Sync {
    /// Visits the rows of a range in order, from its end if `reverse`.
    fn read(&self, range: &KeyRange, reverse: bool, visit: Visitor<'_>) -> Result<(), SqlError>;

    /// The keys that divide a range into pieces which are worth a thread each.
    fn split_points(&self, _range: &KeyRange) -> Vec<Vec<u8>> {
        Vec::new()
    }
}

/// How far a fragment is read: so many of its ranges are left, the next one from that key on, or up to it
/// if it is read from its end.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Place {
    ranges: usize,
    key: Option<Vec<u8>>,
}

impl Place {
    /// What is left of these ranges.
    pub(crate) fn rest_of(self, ranges: &[KeyRange], reverse: bool) -> Vec<KeyRange> {
        let read = ranges.len().saturating_sub(self.ranges);
        if reverse {
            let mut rest = ranges[..ranges.len() - read].to_vec();
            if let Some(next) = rest.last_mut() {
                next.end = self.key;
            }
            return rest;
        }
        let mut rest = ranges[read..].to_vec();
        if let (Some(next), Some(key)) = (rest.first_mut(), self.key) {
            next.start = key;
        }
        rest
    }
}

/// Batches of rows, each with how far the fragment is read then. What comes in place of the rows comes of
/// all of them.
pub(crate) type Placed = BoxStream<'static, Result<(RecordBatch, Option<Place>), ReadError>>;

/// Runs the fragment over the view, a batch at a time, as the stream is polled.
///
/// # Errors
/// When the fragment contradicts itself.
pub(crate) fn run(
    fragment: Fragment,
    view: Arc<dyn RowView>,
    env: Env,
) -> Result<BoxStream<'static, Result<RecordBatch, ReadError>>, SqlError> {
    Ok(run_placed(fragment, view, env)?.map_ok(|(batch, _)| batch).boxed())
}

/// The same, with a resume key for each batch.
///
/// # Errors
/// When the fragment contradicts itself.
pub(crate) fn run_placed(
    mut fragment: Fragment,
    view: Arc<dyn RowView>,
    env: Env,
) -> Result<Placed, SqlError> {
    let Some(partial) = fragment.partial.take() else { return rows(fragment, view, env) };
    let groups = |fragment| {
        let rows = rows(fragment, Arc::clone(&view), Arc::clone(&env))?;
        partial.of(rows.map_ok(|(batch, _)| batch).boxed())
    };
    let groups = match pieces(&fragment, view.as_ref()) {
        None => groups(fragment)?,
        Some(pieces) => {
            let piece = |range| groups(Fragment { ranges: vec![range], ..fragment.clone() });
            in_parallel(&env, pieces.into_iter().map(piece).collect::<Result<_, _>>()?)
        }
    };
    Ok(groups.map_ok(|batch| (batch, None)).boxed())
}

/// Divides the range of a large aggregate. The pieces differ between nodes, and so could a sum of floats.
/// A transaction's reads are therefore not divided: Calvin may repeat them at every replica.
fn pieces(fragment: &Fragment, view: &dyn RowView) -> Option<Vec<KeyRange>> {
    let [range] = &fragment.ranges[..] else { return None };
    if matches!(fragment.access, Access::Locked(_)) || fragment.reverse || fragment.limit.is_some()
    {
        return None;
    }
    let points = Some(view.split_points(range)).filter(|points| !points.is_empty())?;
    let starts = std::iter::once(&range.start).chain(&points);
    let ends = points.iter().cloned().map(Some).chain([range.end.clone()]);
    Some(starts.zip(ends).map(|(start, end)| KeyRange::new(start.clone(), end)).collect())
}

fn rows(fragment: Fragment, view: Arc<dyn RowView>, env: Env) -> Result<Placed, SqlError> {
    let run = Run::new(fragment, view)?;
    let batches = stream::try_unfold((run, env), |(mut run, env)| async move {
        while !run.done() {
            let ranges = run.fragment.ranges.len();
            let step = std::panic::catch_unwind(AssertUnwindSafe(|| run.step()));
            let (batch, rows) = step.unwrap_or_else(|panic| Err(panicked(&*panic)))?;
            env.work(Work::Read(rows)).await;
            // The cost of a statement includes its first range.
            if let finished @ 2.. = ranges - run.fragment.ranges.len() {
                env.seek(finished as u64 - 1).await;
            }
            if batch.num_rows() > 0 {
                return Ok(Some(((batch, Some(run.place())), (run, env))));
            }
            if !run.done() {
                tokio::task::yield_now().await;
            }
        }
        Ok(None)
    });
    Ok(batches.boxed())
}

struct Run {
    fragment: Fragment,
    view: Arc<dyn RowView>,
    codec: RowCodec,
    /// The columns that are decoded: those of the projection, then those that only filters need.
    columns: Vec<usize>,
    filter: Option<Arc<dyn PhysicalExpr>>,
    output: SchemaRef,
    left: usize,
    /// Tells own rows from others.
    owned: Owned,
    /// How many are read before they are filtered: few at first where few are wanted.
    chunk: usize,
    rows_read: RowsRead,
}

impl Run {
    fn new(mut fragment: Fragment, view: Arc<dyn RowView>) -> Result<Self, SqlError> {
        let table = &fragment.table;
        let codec = codec::row_codec(table)?;
        let mut columns = fragment.projection.clone();
        let mut filter = None;
        if let Some(condition) = conjunction(fragment.filters.iter().map(strip_qualifiers)) {
            for column in condition.column_refs() {
                let position = table.position(&column.name).ok_or_else(|| {
                    SqlError::internal(format!("a filter names no column: {column}"))
                })?;
                if !columns.contains(&position) {
                    columns.push(position);
                }
            }
            columns[fragment.projection.len()..].sort_unstable();
            let schema =
                DFSchema::try_from(codec.arrow_schema(&columns)).map_err(|e| sql_error(&e))?;
            let props = ExecutionProps::new();
            let compiled = create_physical_expr(
                &condition,
                &schema,
                &props,
                &PhysicalPlanningContext::default(),
            )
            .map_err(|e| sql_error(&e))?;
            filter = Some(checked::checked(compiled).map_err(|e| sql_error(&e))?);
        }
        let output = codec.arrow_schema(&fragment.projection);
        let left = fragment.limit.unwrap_or(usize::MAX);
        if !fragment.reverse {
            // Ranges are taken from the back.
            fragment.ranges.reverse();
        }
        let owned = codec.owned(fragment.reverse);
        let chunk = left.clamp(1, CHUNK_ROWS);
        Ok(Self {
            fragment,
            view,
            codec,
            columns,
            filter,
            output,
            left,
            owned,
            chunk,
            rows_read: RowsRead::current(),
        })
    }

    fn place(&self) -> Place {
        let next = self.fragment.ranges.last();
        let key = next.and_then(|next| match self.fragment.reverse {
            true => next.end.clone(),
            false => Some(next.start.clone()),
        });
        Place { ranges: self.fragment.ranges.len(), key }
    }

    fn done(&self) -> bool {
        self.left == 0 || self.fragment.ranges.is_empty()
    }

    /// The next chunk: what of it passes, and how many rows were read for it.
    fn step(&mut self) -> Result<(RecordBatch, u64), SqlError> {
        let want = match self.filter {
            None => self.left.min(CHUNK_ROWS),
            Some(_) => self.chunk,
        };
        self.chunk = (self.chunk * 4).min(CHUNK_ROWS);
        let ranges = &self.fragment.ranges;
        let most = if ranges.iter().take(256).all(KeyRange::is_point) { ranges.len() } else { 32 };
        let mut decoder = self.codec.decoder(&self.columns, want.min(most).min(256));
        let (mut count, mut size) = (0, 0);
        while decoder.len() < want && count < CHUNK_ROWS && size < CHUNK_BYTES {
            let Some(range) = self.fragment.ranges.last_mut() else {
                break;
            };
            let reverse = self.fragment.reverse;
            let (mut skipped, mut last, mut failure) = (0, None, None);
            self.view.read(range, reverse, &mut |key, value| {
                (count, size) = (count + 1, size + key.len() + value.len());
                match self.owned.has(key) {
                    Ok(true) => (skipped, failure) = (0, decoder.push(key, value).err()),
                    Ok(false) => skipped += 1,
                    Err(error) => failure = Some(error),
                }
                let is_full = decoder.len() == want || count == CHUNK_ROWS || size >= CHUNK_BYTES;
                if is_full || skipped == MAX_SKIPPED {
                    last = Some(key.to_vec());
                }
                last.is_none() && failure.is_none()
            })?;
            failure.map_or(Ok(()), Err)?;
            match last {
                Some(last) if reverse => range.end = Some(last),
                Some(last) => range.start = [last.as_slice(), &[0]].concat(),
                None => range.end = Some(range.start.clone()),
            }
            self.owned.leap(range);
            if range.is_empty() {
                self.fragment.ranges.pop();
            }
        }
        self.rows_read.add(decoder.len() as u64);
        let batch = self.finish(decoder.finish()?)?;
        self.left -= batch.num_rows();
        Ok((batch, count as u64))
    }

    fn finish(&self, batch: RecordBatch) -> Result<RecordBatch, SqlError> {
        let arrow = |e| sql_error(&e);
        let mut batch = batch;
        if let Some(filter) = &self.filter {
            let value = filter.evaluate(&batch).map_err(|e| sql_error(&e))?;
            let array = value.into_array(batch.num_rows()).map_err(|e| sql_error(&e))?;
            let keep: &BooleanArray = as_boolean_array(&array).map_err(|e| sql_error(&e))?;
            batch = filter_record_batch(&batch, keep).map_err(|e| arrow(e.into()))?;
        }
        if batch.num_rows() > self.left {
            batch = batch.slice(0, self.left);
        }
        let wanted: Vec<usize> = (0..self.fragment.projection.len()).collect();
        if wanted.len() < self.columns.len() {
            batch = batch.project(&wanted).map_err(|e| arrow(e.into()))?;
        }
        batch.with_schema(Arc::clone(&self.output)).map_err(|e| arrow(e.into()))
    }
}

/// The expression with columns named without their tables.
pub(crate) fn strip_qualifiers(expr: &Expr) -> Expr {
    let stripped = expr.clone().rewrite_up(|expr| {
        Ok(match expr {
            Expr::Column(column) if column.relation.is_some() => {
                Transformed::yes(Expr::Column(Column::new_unqualified(column.name)))
            }
            other => Transformed::no(other),
        })
    });
    // The closure above never fails.
    stripped.data().unwrap_or_else(|_| expr.clone())
}
