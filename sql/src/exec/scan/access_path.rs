//! Chooses the access path of a scan: the primary key or an index.
//!
//! The path with the fewest estimated rows wins ([`expected`]). The estimate starts from ANALYZE's
//! row count. Each key column that the filters fix divides it by the column's number of distinct
//! values, and bounds on the next column divide it by four, or by more if only a few of its values fit
//! between two integers. Statistics of very small tables
//! ([`FEW`]) are ignored. A row fetched through an index counts three times, and the primary key
//! wins a tie. Joins use the same estimate ([`Paths::rows`]).
//!
//! A partial index is taken to hold a tenth of the rows.
//!
//! A read as of a time before an index was ready ([`ReadsAsOf`]) does not use it.

use std::borrow::Cow;
use std::sync::{Arc, OnceLock};

use datafusion::common::ScalarValue;
use datafusion::execution::TaskContext;
use datafusion::logical_expr::utils::split_conjunction;
use datafusion::logical_expr::{Expr, Operator};
use meridian_sql_catalog::{Statistics, TableInfo};
use meridian_truetime::Timestamp;
use meridian_txn::TxnError;

use super::computed_index::{ComputedIndex, implies};
use super::operator::Part;
use super::provider::locate;
use super::ranges::{Narrowed, narrowed};
use crate::tablets::Tablets;
use crate::tablets::fragment::strip_qualifiers;

/// What a table has besides its own key.
#[derive(Clone, Debug)]
pub(crate) struct Ways {
    pub(crate) indexes: Arc<[Arc<TableInfo>]>,
    /// The partial indexes and those on expressions, which are not among `indexes`.
    pub(crate) computed: Arc<OnceLock<Vec<ComputedIndex>>>,
    /// What ANALYZE has found there.
    pub(crate) counted: Option<Arc<Statistics>>,
    /// The functions that every node has.
    pub(crate) functions: Arc<TaskContext>,
}

/// An index, and where in its tablets the entries lie that a scan reads.
#[derive(Clone, Debug)]
pub(crate) struct Path {
    pub(crate) index: Arc<TableInfo>,
    pub(crate) parts: Vec<Part>,
    /// The conditions that all rows in the index meet.
    pub(super) predicate: Arc<[Expr]>,
}

impl Path {
    /// Whether the row of every entry passes a filter.
    pub(super) fn guarantees(&self, filter: &Expr) -> bool {
        self.predicate.iter().any(|known| implies(known, &strip_qualifiers(filter)))
    }

    /// Whether a filter uses only columns that the entries have.
    pub(super) fn has_columns(&self, filter: &Expr) -> bool {
        filter.column_refs().into_iter().all(|column| self.index.position(&column.name).is_some())
    }

    /// Whether the entries tell which rows pass a filter.
    pub(super) fn decides(&self, filter: &Expr) -> bool {
        self.has_columns(filter) || self.guarantees(filter)
    }

    /// Whether the entries have all that a scan returns or looks at.
    pub(super) fn covers(&self, table: &TableInfo, projection: &[usize], filters: &[Expr]) -> bool {
        self.index.covers(projection.iter().map(|&position| table.columns[position].id))
            && filters.iter().all(|filter| self.decides(filter))
    }
}

/// In DataFusion's settings: the earliest time that the statement may read as of, if that isn't now.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ReadsAsOf(pub(crate) Timestamp);

/// What leads to a table's rows.
#[derive(Clone, Debug)]
pub(super) struct Paths {
    pub(super) ways: Ways,
    /// About how many rows will come.
    pub(super) rows: usize,
    /// The one to take, if that isn't the table's own key.
    pub(super) best: Option<Path>,
    /// All paths, for a plan that wants another order.
    pub(super) all: Arc<[Path]>,
}

impl Paths {
    /// Looks for them, `own` being what the filters leave of the table's own key.
    pub(super) async fn find(
        tablets: &dyn Tablets,
        (table, ways): (&TableInfo, &Ways),
        own: &Narrowed,
        (projection, filters): (&[usize], &[Expr]),
        past: Option<Timestamp>,
    ) -> Result<Self, TxnError> {
        let whole = 2 * table.primary_key.len();
        let counted = ways.counted.as_deref();
        let rows = expected((table, own), filters, whole, counted);
        let (mut best, mut cost, mut all) = (None, rows, Vec::new());
        // Nothing leads to fewer rows than a whole key.
        let mut candidates = Vec::new();
        if own.told < whole {
            let plain =
                ways.indexes.iter().map(|index| (index, Cow::Borrowed(filters), Arc::default()));
            let computed = ways.computed.get().into_iter().flatten().filter_map(|it| {
                Some((&it.index, Cow::Owned(it.translate(filters)?), Arc::clone(&it.predicate)))
            });
            candidates.extend(plain.chain(computed));
        }
        for (index, in_its_terms, predicate) in candidates {
            let Some(info) = index.index.filter(|info| info.ready) else { continue };
            // One that the transaction has made itself has no time yet.
            if past.is_some_and(|past| past < info.since || info.since == Timestamp::MIN) {
                continue;
            }
            let entries = narrowed(index, &in_its_terms);
            // A unique index has any number of rows with a NULL.
            let is_unique = info.unique && !asks_for_null(&in_its_terms);
            let whole = if is_unique { 2 * info.indexed } else { usize::MAX };
            let is_partial = !predicate.is_empty();
            let share = if is_partial && entries.told < whole { PARTIAL } else { 1 };
            let found = expected((index, &entries), &in_its_terms, whole, counted).div_ceil(share);
            let told = entries.told;
            let parts = locate(tablets, entries.ranges).await?;
            let path = Path { index: Arc::clone(index), parts, predicate };
            let each = if path.covers(table, projection, filters) { 1 } else { LOOKUP };
            if (told > 0 || is_partial) && found.saturating_mul(each) < cost {
                cost = found.saturating_mul(each);
                best = Some(path.clone());
            }
            // No order is worth reading more for it.
            if told >= own.told {
                all.push(path);
            }
        }
        // The other filters are the same for all.
        let told = filters.iter().flat_map(split_conjunction).count();
        let others = told.saturating_sub(own.told.div_ceil(2)).min(8);
        let all_rows = counted.map_or(usize::MAX, |counted| size(counted.rows));
        let rows = (rows.min(cost) >> others).clamp(1, all_rows);
        Ok(Self { ways: ways.clone(), rows, best, all: all.into() })
    }
}

fn asks_for_null(filters: &[Expr]) -> bool {
    filters.iter().flat_map(split_conjunction).any(|filter| matches!(filter, Expr::IsNull(_)))
}

/// How many rows a table is taken to have that was never counted, and how many different values a column.
const ROWS: usize = 100_000;
const DISTINCT: usize = 100;
/// A table that had fewer rows when it was counted may have grown to anything.
const FEW: u64 = 1_000;

/// How many rows could be read in the time that it takes to look one up.
const LOOKUP: usize = 3;

/// A partial index is taken to hold one in this many rows.
const PARTIAL: usize = 10;

fn size(count: u64) -> usize {
    usize::try_from(count).unwrap_or(usize::MAX).max(1)
}

/// How many rows come by way of a key, of which there is one where `whole` is told.
fn expected(
    (key, found): (&TableInfo, &Narrowed),
    filters: &[Expr],
    whole: usize,
    counted: Option<&Statistics>,
) -> usize {
    if found.told >= whole {
        return found.ranges.len();
    }
    let known = counted.filter(|counted| counted.rows >= FEW);
    let distinct = |column: u32| {
        let values = known.and_then(|counted| counted.distinct.get(&column));
        values.map_or(DISTINCT, |values| size(*values))
    };
    let rows = counted.map_or(ROWS, |counted| size(counted.rows.max(FEW)));
    let fixed = key.key_columns().take(found.told / 2);
    let rest = fixed.fold(rows, |rows, column| rows / distinct(column.id));
    let bounded = key.key_columns().nth(found.told / 2).filter(|_| found.told % 2 == 1);
    let rest = bounded.map_or(rest, |column| {
        let values = integers_between(&column.name, filters).unwrap_or(usize::MAX);
        // Each value of a unique key's last column has one row.
        let each = if found.told + 1 == whole { 1 } else { rest.div_ceil(distinct(column.id)) };
        (rest / 4).min(each.saturating_mul(values))
    });
    rest.max(1).saturating_mul(found.ranges.len())
}

/// About how many integers lie between the bounds of a column, if it has two.
fn integers_between(column: &str, filters: &[Expr]) -> Option<usize> {
    let bound = |operators: [Operator; 2]| {
        filters.iter().flat_map(split_conjunction).find_map(|filter| {
            let Expr::BinaryExpr(it) = filter else { return None };
            it.left.try_as_col().filter(|own| own.name == column && operators.contains(&it.op))?;
            match *it.right.as_literal()? {
                ScalarValue::Int16(value) => value.map(i64::from),
                ScalarValue::Int32(value) => value.map(i64::from),
                ScalarValue::Int64(value) => value,
                _ => None,
            }
        })
    };
    let (low, high) =
        (bound([Operator::Gt, Operator::GtEq])?, bound([Operator::Lt, Operator::LtEq])?);
    Some(size(high.abs_diff(low)))
}
