//! The depth and size of a syntax tree, as the planner will see it.
//!
//! The planner puts a copy of a WITH query wherever it is named, turns FROM lists and set
//! operations into chains, and evaluates some operands twice. This module computes what that comes
//! to without copying anything, in time linear in the tree. It stops at the first limit that is
//! exceeded, so its own recursion is bounded too.

use std::collections::BTreeMap;
use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, Expr, FunctionArguments, ObjectName, Query, Select, SetExpr, TableFactor,
    Value, Visit, Visitor,
};
use meridian_sql_types::SqlError;

use super::{check_growth, too_complex};
use crate::identifier::fold;
use crate::walk::Walk;

/// The deepest expression, counted through subqueries.
const MAX_EXPRESSION_DEPTH: usize = 500;
/// The deepest query: each set operation, joined table, subquery and WITH query is a level.
pub const MAX_QUERY_DEPTH: usize = 2_000;

/// The most SELECTs in a statement, those of a WITH query counted wherever it is named.
pub const MAX_SELECTS: usize = 20_000;
/// The most tables in one FROM clause.
const MAX_TABLES: usize = 500;

/// The most calls of window functions in one SELECT; each may add an operator to its plan.
const MAX_WINDOWS: usize = 2_000;
/// The most elements of a ROLLUP, which has a grouping set for each prefix of them.
const MAX_ROLLUP: usize = 500;

/// The most elements of a CUBE, which has a grouping set for each subset of them.
const MAX_CUBE: usize = 16;
/// A string counts as one more node for so many bytes.
const BYTES_PER_NODE: usize = 256;

/// The size of a query, with the WITH queries that it names written out.
#[derive(Clone, Copy, Debug, Default)]
pub struct Size {
    /// See [`MAX_QUERY_DEPTH`].
    pub depth: usize,
    /// See [`MAX_SELECTS`].
    pub selects: usize,
    /// Expression nodes.
    pub(crate) nodes: usize,
}

impl Size {
    /// Adds `copies` of a query that this one reads.
    fn include(&mut self, inner: Self, copies: usize) {
        self.depth = self.depth.max(inner.depth);
        self.selects = self.selects.saturating_add(inner.selects.saturating_mul(copies));
        self.nodes = self.nodes.saturating_add(inner.nodes.saturating_mul(copies));
    }
}

/// Measures a statement or a part of one.
///
/// # Errors
/// `54001` if it exceeds a limit.
pub fn check<T: Visit>(tree: &T) -> Result<Size, SqlError> {
    let mut measure = Measure::default();
    if let ControlFlow::Break(error) = tree.walk(&mut measure) {
        return Err(error);
    }
    check_growth(measure.written_nodes, measure.largest.max(measure.query.size.nodes))?;
    Ok(measure.query.size)
}

/// A query that the visitor is in.
#[derive(Default)]
struct OpenQuery {
    /// What was visited of it; the depth is that of the deepest query that it reads.
    size: Size,
    /// The depth of its set operations.
    set_depth: usize,
    /// The tables of the current SELECT, and the most that any of its SELECTs had.
    tables: usize,
    most_tables: usize,
    /// The calls of window functions in the current SELECT.
    windows: usize,
    /// The names of its WITH queries that are still to be visited, last first. They are visited
    /// before any other query in it.
    pending: Vec<String>,
    /// Its WITH queries that were visited.
    named: BTreeMap<String, Size>,
    /// The expressions that the visitor is in.
    expressions: Vec<OpenExpression>,
}

impl OpenQuery {
    /// How often the planner copies the next operand or subquery.
    fn next_copies(&mut self) -> usize {
        let Some(parent) = self.expressions.last_mut() else { return 1 };
        if parent.repeated.operands == 0 {
            return parent.copies;
        }
        parent.repeated.operands -= 1;
        parent.copies.saturating_mul(parent.repeated.times)
    }
}

struct OpenExpression {
    /// How often it occurs in its query after planning.
    copies: usize,
    repeated: Repeated,
    levels: usize,
}

/// The first `operands` of an expression are each planned `times` times.
struct Repeated {
    operands: usize,
    times: usize,
}

#[derive(Default)]
struct Measure {
    query: OpenQuery,
    outer: Vec<OpenQuery>,
    expression_depth: usize,
    written_nodes: usize,
    written_selects: usize,
    /// The most nodes of any query. A WITH query is planned even if nothing names it.
    largest: usize,
}

fn at_most(found: usize, limit: usize, what: &str) -> ControlFlow<SqlError> {
    if found > limit {
        return ControlFlow::Break(too_complex(format!("The limit for {what} is {limit}.")));
    }
    ControlFlow::Continue(())
}

const QUERY_DEPTH: &str = "nested set operations, joins, subqueries and WITH queries";
const SELECTS: &str = "SELECTs, with WITH queries written out,";

impl Visitor for Measure {
    type Break = SqlError;

    fn pre_visit_query(&mut self, query: &Query) -> ControlFlow<SqlError> {
        let set_depth = set_depth(&query.body);
        let around: usize = self.outer.iter().map(|outer| outer.set_depth).sum();
        at_most(around + self.query.set_depth + set_depth, MAX_QUERY_DEPTH, QUERY_DEPTH)?;
        let with = query.with.iter().flat_map(|with| &with.cte_tables);
        let pending = with.rev().map(|table| fold(&table.alias.name)).collect();
        let inner = OpenQuery { set_depth, pending, ..OpenQuery::default() };
        self.outer.push(std::mem::replace(&mut self.query, inner));
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, _: &Query) -> ControlFlow<SqlError> {
        let inner = std::mem::replace(&mut self.query, self.outer.pop().unwrap_or_default());
        let depth = inner.size.depth + inner.set_depth + inner.most_tables.max(1);
        let size = Size { depth, ..inner.size };
        at_most(size.depth, MAX_QUERY_DEPTH, QUERY_DEPTH)?;
        at_most(size.selects, MAX_SELECTS, SELECTS)?;
        self.largest = self.largest.max(size.nodes);
        if let Some(name) = self.query.pending.pop() {
            self.query.named.insert(name, size);
        } else {
            let copies = self.query.next_copies();
            self.query.size.include(size, copies);
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, _: &Select) -> ControlFlow<SqlError> {
        (self.query.tables, self.query.windows) = (0, 0);
        self.query.size.selects = self.query.size.selects.saturating_add(1);
        self.written_selects += 1;
        at_most(self.written_selects, MAX_SELECTS, SELECTS)
    }

    fn pre_visit_table_factor(&mut self, factor: &TableFactor) -> ControlFlow<SqlError> {
        if let TableFactor::Table { name, .. } = factor
            && let Some(size) = self.with_query(name)
        {
            self.query.size.include(size, 1);
        }
        self.query.tables += 1;
        self.query.most_tables = self.query.most_tables.max(self.query.tables);
        at_most(self.query.tables, MAX_TABLES, "tables in a FROM clause")
    }

    fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<SqlError> {
        match expr {
            Expr::Cube(elements) => at_most(elements.len(), MAX_CUBE, "elements of a CUBE")?,
            Expr::Rollup(elements) => at_most(elements.len(), MAX_ROLLUP, "elements of a ROLLUP")?,
            Expr::Function(call) if call.over.is_some() => {
                self.query.windows += 1;
                at_most(self.query.windows, MAX_WINDOWS, "window functions in a SELECT")?;
            }
            _ => {}
        }
        let (levels, nodes, copies) = (levels(expr), nodes(expr), self.query.next_copies());
        self.written_nodes += nodes;
        self.query.size.include(Size { nodes, ..Size::default() }, copies);
        self.query.expressions.push(OpenExpression { copies, repeated: repeated(expr), levels });
        self.expression_depth += levels;
        at_most(self.expression_depth, MAX_EXPRESSION_DEPTH, "the depth of an expression")
    }

    fn post_visit_expr(&mut self, _: &Expr) -> ControlFlow<SqlError> {
        self.expression_depth -= self.query.expressions.pop().map_or(0, |open| open.levels);
        ControlFlow::Continue(())
    }
}

impl Measure {
    /// The size of the WITH query that a name stands for, if it does.
    fn with_query(&self, name: &ObjectName) -> Option<Size> {
        let queries = std::iter::once(&self.query).chain(self.outer.iter().rev());
        let mut queries = queries.filter(|query| !query.named.is_empty()).peekable();
        queries.peek()?;
        // DataFusion compares the whole dotted name.
        let parts: Vec<_> = name.0.iter().filter_map(|part| part.as_ident().map(fold)).collect();
        let name = parts.join(".");
        queries.find_map(|query| query.named.get(&name).copied())
    }
}

/// The depth of the set operations of a query, found without recursion.
fn set_depth(body: &SetExpr) -> usize {
    let (mut deepest, mut rest) = (0, Vec::new());
    let mut next = Some((body, 0));
    while let Some((body, depth)) = next {
        deepest = deepest.max(depth);
        if let SetExpr::SetOperation { left, right, .. } = body {
            rest.extend([(left.as_ref(), depth + 1), (right.as_ref(), depth + 1)]);
        }
        next = rest.pop();
    }
    deepest
}

/// The levels that an expression adds to its operands.
fn levels(expr: &Expr) -> usize {
    match expr {
        // Each subscript becomes a call.
        Expr::CompoundFieldAccess { access_chain, .. } => access_chain.len(),
        // `(a, b) < (c, d)` becomes `a < c OR a = c AND b < d`.
        _ => 1 + 2 * ordered_columns(expr),
    }
}

fn nodes(expr: &Expr) -> usize {
    let Expr::Value(value) = expr else { return 1 };
    let bytes = match &value.value {
        Value::SingleQuotedString(text) | Value::EscapedStringLiteral(text) => text.len(),
        Value::DollarQuotedString(text) => text.value.len(),
        _ => 0,
    };
    1 + bytes / BYTES_PER_NODE
}

/// The operands that a rewrite or the optimizer copies.
fn repeated(expr: &Expr) -> Repeated {
    let (operands, times) = match expr {
        Expr::Between { .. } => (1, 2),
        // Unless the items are constants, the value is compared with each of them.
        Expr::InList { list, .. } if !list.iter().all(is_constant) => (1, list.len()),
        Expr::Function(call) => {
            let name = call.name.0.last().and_then(|part| part.as_ident()).map(fold);
            match (name.as_deref().unwrap_or_default(), &call.args) {
                // It becomes `CASE WHEN a IS NOT NULL THEN a ELSE b END`.
                ("coalesce", FunctionArguments::List(list)) => {
                    (list.args.len().saturating_sub(1), 2)
                }
                // These become several aggregates, or sort by their argument.
                (
                    "avg" | "array_agg" | "string_agg" | "mode" | "percentile_cont"
                    | "percentile_disc",
                    _,
                ) => (usize::MAX, 2),
                _ => (0, 1),
            }
        }
        _ if ordered_columns(expr) > 0 => (2, 2),
        _ => (0, 1),
    };
    Repeated { operands, times }
}

fn is_constant(mut expr: &Expr) -> bool {
    loop {
        match expr {
            Expr::Nested(inner)
            | Expr::Cast { expr: inner, .. }
            | Expr::UnaryOp { expr: inner, .. } => expr = inner,
            other => return matches!(other, Expr::Value(_) | Expr::TypedString(_)),
        }
    }
}

/// The columns of the rows that an expression compares by their order, or 0.
fn ordered_columns(expr: &Expr) -> usize {
    use BinaryOperator::{Gt, GtEq, Lt, LtEq};
    let Expr::BinaryOp { left, op: Lt | LtEq | Gt | GtEq, .. } = expr else { return 0 };
    let mut row = left.as_ref();
    while let Expr::Nested(inner) = row {
        row = inner;
    }
    match row {
        Expr::Tuple(columns) => columns.len(),
        Expr::Function(call) if call.name.to_string().eq_ignore_ascii_case("row") => {
            let FunctionArguments::List(list) = &call.args else { return 0 };
            list.args.len()
        }
        _ => 0,
    }
}
