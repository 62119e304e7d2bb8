//! Derives key ranges from the filters of a scan.
//!
//! Each conjunct `column op constant` on a column of the primary key narrows that column's
//! *domain*: a set of points or an interval, both over the encoded values, whose byte order is the
//! order of the values. The key's columns are then taken in order: as long as they are points, the
//! prefixes multiply (`a in (1, 2) and b = 3`); the first interval ends it (`a = 1 and b > 7`);
//! columns after it only filter. Behind the columns of the root's key comes the table's own id: with
//! all of those fixed, what is read are rows of this table alone; else the ranges also hold rows of
//! the tables that are interleaved with it, which the reader passes over. An OR that isn't about one
//! column is expanded, and the ranges of its branches are united.
//!
//! The same is done with an index, whose columns may be NULL (`is null` is a point) or in descending order
//! (the order of the bytes is the other way round).
//!
//! Ranges only narrow what is read. Every filter is still evaluated on every row, so a conjunct
//! that isn't understood here costs time, never correctness.

use std::cell::Cell;
use std::collections::BTreeSet;
use std::ops::Bound;

use datafusion::common::ScalarValue;
use datafusion::logical_expr::expr::InList;
use datafusion::logical_expr::utils::{split_binary, split_conjunction};
use datafusion::logical_expr::{Between, BinaryExpr, Expr, Operator};
use meridian_sql_catalog::TableInfo;
use meridian_sql_catalog::codec::{self, KeyParts, whole_table};
use meridian_sql_types::PgType;
use meridian_storage::{KeyRange, Order, prefix_end};

/// The function that turns a value into the key by which it is compared.
pub(crate) const COMPARISON_KEY: &str = "comparison_key";

/// More ranges than this are read as one.
pub(crate) const MAX_RANGES: usize = 4_096;
/// How many branches of ORs are followed.
pub(crate) const MAX_BRANCHES: usize = 64;

/// What filters leave of a table's keys, or of an index's.
#[derive(Debug)]
pub(crate) struct Narrowed {
    /// Where all of them can be true, in order and disjoint.
    pub(crate) ranges: Vec<KeyRange>,
    /// How much they say of the key: two for each of its first columns that has fixed values, one for a
    /// column behind these that lies between bounds. Where there are alternatives, the vaguest counts.
    pub(crate) told: usize,
}

/// What `filters` leave of the keys.
pub(crate) fn narrowed(table: &TableInfo, filters: &[Expr]) -> Narrowed {
    let found = separate(table, filters);
    Narrowed { ranges: merge(found.ranges), ..found }
}

/// The same with one range for each combination of fixed values. They may overlap, in any order.
pub(super) fn separate(table: &TableInfo, filters: &[Expr]) -> Narrowed {
    let conjuncts: Vec<&Expr> = filters.iter().flat_map(split_conjunction).collect();
    let Ok(parts) = KeyParts::new(table) else {
        return Narrowed { ranges: vec![whole_table(table)], told: 0 };
    };
    let search = Search { table, parts, told: Cell::new(usize::MAX) };
    let mut budget = MAX_BRANCHES;
    let mut ranges = search.branch(&conjuncts, &mut budget);
    ranges.retain(|range| !range.is_empty());
    Narrowed { ranges, told: search.told.get() }
}

struct Search<'t> {
    table: &'t TableInfo,
    parts: KeyParts<'t>,
    /// See [`Narrowed::told`]; of the branches so far.
    told: Cell<usize>,
}

impl Search<'_> {
    fn branch(&self, conjuncts: &[&Expr], budget: &mut usize) -> Vec<KeyRange> {
        let mut domains = vec![Domain::All; self.table.primary_key.len()];
        let (mut alternatives, mut rows) = (None, None);
        for (position, conjunct) in conjuncts.iter().enumerate() {
            match self.constraint(conjunct) {
                Some((key_position, domain)) => domains[key_position].narrow(domain),
                None if is_false(conjunct) => return Vec::new(),
                None if alternatives.is_none() && is_or(conjunct) => alternatives = Some(position),
                None => rows = rows.or_else(|| self.rows(conjunct)),
            }
        }
        if let Some(position) = alternatives {
            let branches = split_binary(conjuncts[position], Operator::Or);
            if branches.len() <= *budget {
                *budget -= branches.len();
                let mut ranges = Vec::new();
                for alternative in branches {
                    let mut with: Vec<&Expr> = conjuncts.to_vec();
                    with.splice(position..=position, split_conjunction(alternative));
                    ranges.extend(self.branch(&with, budget));
                }
                return ranges;
            }
        }
        let mut ranges = Vec::new();
        for row in rows.iter().flatten() {
            if ranges.len() > MAX_RANGES {
                break;
            }
            let mut domains = domains.clone();
            for (place, value) in row {
                domains[*place].narrow(Domain::Points(BTreeSet::from([value.clone()])));
            }
            ranges.extend(self.compose(&domains));
        }
        if rows.is_some() && ranges.len() <= MAX_RANGES {
            return ranges;
        }
        self.compose(&domains)
    }

    /// What a conjunct says of several columns at once: `(a, b) in ((1, 2), (3, 4))`. Each row has the places
    /// of columns in the key, and their values.
    fn rows(&self, conjunct: &Expr) -> Option<Vec<Vec<(usize, Vec<u8>)>>> {
        let Expr::InList(InList { expr, list, negated: false }) = conjunct else { return None };
        let Expr::ScalarFunction(row) = expr.as_ref() else { return None };
        if row.name() != "struct" {
            return None;
        }
        let place = |(at, column): (usize, &Expr)| match column {
            Expr::Column(column) => Some((at, key_column(self.table, &column.name)?)),
            _ => None,
        };
        let places: Vec<_> = row.args.iter().enumerate().filter_map(place).collect();
        if places.is_empty() {
            return None;
        }
        let mut rows = Vec::new();
        for item in list {
            let Expr::Literal(ScalarValue::Struct(values), _) = item else { return None };
            let value = |at: usize| ScalarValue::try_from_array(values.column(at), 0).ok();
            let values: Option<Vec<_>> =
                places.iter().map(|&(at, place)| Some((place, value(at)?))).collect();
            let values = values?;
            // NULL is equal to nothing.
            if values.iter().all(|(_, value)| !value.is_null()) {
                let part = |(place, value)| Some((place, self.parts.part(place, &value)?));
                rows.push(values.into_iter().map(part).collect::<Option<_>>()?);
            }
        }
        Some(rows)
    }

    /// The ranges of keys whose columns lie in their domains.
    fn compose(&self, domains: &[Domain]) -> Vec<KeyRange> {
        if domains.iter().any(Domain::is_empty) {
            return Vec::new();
        }
        let mut prefixes = vec![codec::key_prefix(self.table)];
        for (place, domain) in domains.iter().enumerate() {
            self.step(place, &mut prefixes);
            match domain {
                Domain::Points(points) if prefixes.len() * points.len() <= MAX_RANGES => {
                    prefixes = prefixes
                        .iter()
                        .flat_map(|prefix| points.iter().map(move |point| join(prefix, point)))
                        .collect();
                }
                narrowed => {
                    self.tells(2 * place + usize::from(*narrowed != Domain::All));
                    return prefixes.iter().map(|prefix| narrowed.below(prefix)).collect();
                }
            }
        }
        // Points all the way: exactly these keys.
        self.tells(2 * domains.len());
        self.step(domains.len(), &mut prefixes);
        prefixes.into_iter().map(KeyRange::point).collect()
    }

    fn tells(&self, told: usize) {
        self.told.set(self.told.get().min(told));
    }

    /// Appends what comes before the column at `place`.
    fn step(&self, place: usize, prefixes: &mut [Vec<u8>]) {
        let before = self.parts.before(place);
        for prefix in prefixes {
            prefix.extend_from_slice(&before);
        }
    }

    /// What a conjunct says of one column of the key, by the column's place in the key.
    fn constraint(&self, conjunct: &Expr) -> Option<(usize, Domain)> {
        match conjunct {
            Expr::BinaryExpr(BinaryExpr { left, op: Operator::Or, right }) => {
                let (column, a) = self.constraint(left)?;
                let (other, b) = self.constraint(right)?;
                match (a, b) {
                    (Domain::Points(mut a), Domain::Points(b)) if column == other => {
                        a.extend(b);
                        Some((column, Domain::Points(a)))
                    }
                    _ => None,
                }
            }
            Expr::BinaryExpr(BinaryExpr { left, op, right }) => {
                let (column, op, value) = match (self.bare(left), self.bare(right)) {
                    (Expr::Column(column), Expr::Literal(value, _)) => (column, *op, value),
                    (Expr::Literal(value, _), Expr::Column(column)) => (column, op.swap()?, value),
                    _ => return None,
                };
                let position = key_column(self.table, &column.name)?;
                Some((position, self.comparison(position, op, value)?))
            }
            Expr::InList(InList { expr, list, negated: false }) => {
                let Expr::Column(column) = self.bare(expr) else {
                    return None;
                };
                let position = key_column(self.table, &column.name)?;
                let mut points = BTreeSet::new();
                for item in list {
                    let Expr::Literal(value, _) = item else {
                        return None;
                    };
                    if !value.is_null() {
                        points.insert(self.parts.part(position, value)?);
                    }
                }
                Some((position, Domain::Points(points)))
            }
            Expr::Between(Between { expr, negated: false, low, high }) => {
                let (Expr::Column(column), Expr::Literal(low, _), Expr::Literal(high, _)) =
                    (expr.as_ref(), low.as_ref(), high.as_ref())
                else {
                    return None;
                };
                let position = key_column(self.table, &column.name)?;
                let mut domain = self.comparison(position, Operator::GtEq, low)?;
                domain.narrow(self.comparison(position, Operator::LtEq, high)?);
                Some((position, domain))
            }
            Expr::IsNull(expr) => match expr.as_ref() {
                Expr::Column(column) => {
                    let position = key_column(self.table, &column.name)?;
                    Some((position, Domain::Points(self.null(position).into_iter().collect())))
                }
                _ => None,
            },
            Expr::IsNotNull(expr) => match expr.as_ref() {
                Expr::Column(column) => {
                    let position = key_column(self.table, &column.name)?;
                    self.null(position)?;
                    Some((position, self.interval(position, Bound::Unbounded, Bound::Unbounded)))
                }
                _ => None,
            },
            Expr::Column(column) => {
                let position = key_column(self.table, &column.name)?;
                let truth = ScalarValue::Boolean(Some(true));
                Some((position, self.comparison(position, Operator::Eq, &truth)?))
            }
            Expr::Not(expr) => match expr.as_ref() {
                Expr::Column(column) => {
                    let position = key_column(self.table, &column.name)?;
                    let untruth = ScalarValue::Boolean(Some(false));
                    Some((position, self.comparison(position, Operator::Eq, &untruth)?))
                }
                _ => None,
            },
            _ => None,
        }
    }

    /// A `numeric` column is compared without its scale, and has none in a key either.
    fn bare<'e>(&self, operand: &'e Expr) -> &'e Expr {
        if let Expr::ScalarFunction(call) = operand
            && call.name() == COMPARISON_KEY
            && let [inner @ Expr::Column(column)] = call.args.as_slice()
            && let Some(position) = self.table.position(&column.name)
            && self.table.columns[position].pg_type == PgType::UnboundedNumeric
        {
            return inner;
        }
        operand
    }

    fn comparison(&self, place: usize, op: Operator, value: &ScalarValue) -> Option<Domain> {
        use Bound::{Excluded, Included, Unbounded};
        if value.is_null() {
            // Comparing with NULL is never true.
            return matches!(
                op,
                Operator::Eq | Operator::Lt | Operator::LtEq | Operator::Gt | Operator::GtEq
            )
            .then(|| Domain::Points(BTreeSet::new()));
        }
        let value = self.parts.part(place, value)?;
        Some(match op {
            Operator::Eq | Operator::IsNotDistinctFrom => Domain::Points(BTreeSet::from([value])),
            Operator::Lt => self.interval(place, Unbounded, Excluded(value)),
            Operator::LtEq => self.interval(place, Unbounded, Included(value)),
            Operator::Gt => self.interval(place, Excluded(value), Unbounded),
            Operator::GtEq => self.interval(place, Included(value), Unbounded),
            _ => return None,
        })
    }

    /// The bytes of NULL, if the column may be that.
    fn null(&self, place: usize) -> Option<Vec<u8>> {
        let nullable = self.table.key_columns().nth(place)?.nullable;
        nullable.then(|| self.parts.null(place))
    }

    /// What lies between two values, and isn't NULL.
    fn interval(&self, place: usize, low: Bound<Vec<u8>>, high: Bound<Vec<u8>>) -> Domain {
        // NULLs come last, or first in descending order.
        let or_null = |bound| match (bound, self.null(place)) {
            (Bound::Unbounded, Some(null)) => Bound::Excluded(null),
            (bound, _) => bound,
        };
        match self.table.key_order(place) {
            Order::Asc => Domain::Interval(low, or_null(high)),
            Order::Desc => Domain::Interval(or_null(high), low),
        }
    }
}

fn join(prefix: &[u8], suffix: &[u8]) -> Vec<u8> {
    [prefix, suffix].concat()
}

/// Ranges in order, those that touch united.
fn merge(mut ranges: Vec<KeyRange>) -> Vec<KeyRange> {
    ranges.sort_by(|a, b| a.start.cmp(&b.start));
    let mut merged: Vec<KeyRange> = Vec::with_capacity(ranges.len());
    for range in ranges {
        match merged.last_mut() {
            Some(last) if last.end.as_ref().is_none_or(|end| *end >= range.start) => {
                if let (Some(end), Some(other)) = (&last.end, &range.end) {
                    last.end = Some(end.max(other).clone());
                } else {
                    last.end = None;
                }
            }
            _ => merged.push(range),
        }
    }
    merged
}

/// The encoded values that a column may have.
#[derive(Clone, Debug, PartialEq)]
enum Domain {
    All,
    Points(BTreeSet<Vec<u8>>),
    Interval(Bound<Vec<u8>>, Bound<Vec<u8>>),
}

impl Domain {
    fn is_empty(&self) -> bool {
        match self {
            Self::All => false,
            Self::Points(points) => points.is_empty(),
            Self::Interval(low, high) => match (low, high) {
                (Bound::Included(low), Bound::Included(high)) => low > high,
                (
                    Bound::Included(low) | Bound::Excluded(low),
                    Bound::Included(high) | Bound::Excluded(high),
                ) => low >= high,
                _ => false,
            },
        }
    }

    fn contains(&self, value: &Vec<u8>) -> bool {
        match self {
            Self::All => true,
            Self::Points(points) => points.contains(value),
            Self::Interval(low, high) => {
                (match low {
                    Bound::Included(low) => value >= low,
                    Bound::Excluded(low) => value > low,
                    Bound::Unbounded => true,
                }) && (match high {
                    Bound::Included(high) => value <= high,
                    Bound::Excluded(high) => value < high,
                    Bound::Unbounded => true,
                })
            }
        }
    }

    fn narrow(&mut self, other: Domain) {
        *self = match (std::mem::replace(self, Self::All), other) {
            (Self::All, other) | (other, Self::All) => other,
            (Self::Points(mut points), other) | (other, Self::Points(mut points)) => {
                points.retain(|point| other.contains(point));
                Self::Points(points)
            }
            (Self::Interval(low, high), Self::Interval(other_low, other_high)) => {
                Self::Interval(later(low, other_low), earlier(high, other_high))
            }
        };
    }

    /// The range of the keys that continue `prefix` with a value of the domain (for points, with
    /// any between the first and the last).
    fn below(&self, prefix: &[u8]) -> KeyRange {
        let whole = KeyRange::prefix(prefix.to_vec());
        let (low, high) = match self {
            Self::All => return whole,
            Self::Points(points) => match (points.first(), points.last()) {
                (Some(first), Some(last)) => {
                    (Bound::Included(first.clone()), Bound::Included(last.clone()))
                }
                _ => return whole,
            },
            Self::Interval(low, high) => (low.clone(), high.clone()),
        };
        let start = match low {
            Bound::Included(low) => join(prefix, &low),
            Bound::Excluded(low) => {
                prefix_end(&join(prefix, &low)).unwrap_or_else(|| prefix.to_vec())
            }
            Bound::Unbounded => whole.start,
        };
        let end = match high {
            Bound::Included(high) => prefix_end(&join(prefix, &high)),
            Bound::Excluded(high) => Some(join(prefix, &high)),
            Bound::Unbounded => whole.end,
        };
        KeyRange { start, end }
    }
}

fn later(a: Bound<Vec<u8>>, b: Bound<Vec<u8>>) -> Bound<Vec<u8>> {
    match (&a, &b) {
        (Bound::Unbounded, _) => b,
        (_, Bound::Unbounded) => a,
        (Bound::Included(x) | Bound::Excluded(x), Bound::Included(y) | Bound::Excluded(y)) => {
            match x.cmp(y) {
                std::cmp::Ordering::Less => b,
                std::cmp::Ordering::Greater => a,
                std::cmp::Ordering::Equal if matches!(a, Bound::Excluded(_)) => a,
                std::cmp::Ordering::Equal => b,
            }
        }
    }
}

fn earlier(a: Bound<Vec<u8>>, b: Bound<Vec<u8>>) -> Bound<Vec<u8>> {
    match (&a, &b) {
        (Bound::Unbounded, _) => b,
        (_, Bound::Unbounded) => a,
        (Bound::Included(x) | Bound::Excluded(x), Bound::Included(y) | Bound::Excluded(y)) => {
            match x.cmp(y) {
                std::cmp::Ordering::Less => a,
                std::cmp::Ordering::Greater => b,
                std::cmp::Ordering::Equal if matches!(a, Bound::Excluded(_)) => a,
                std::cmp::Ordering::Equal => b,
            }
        }
    }
}

/// The place of a column in the key.
fn key_column(table: &TableInfo, name: &str) -> Option<usize> {
    table.key_columns().position(|column| column.name == name)
}

fn is_or(expr: &Expr) -> bool {
    matches!(expr, Expr::BinaryExpr(BinaryExpr { op: Operator::Or, .. }))
}

fn is_false(expr: &Expr) -> bool {
    matches!(expr, Expr::Literal(ScalarValue::Boolean(Some(false) | None), _))
}
