//! Rewrites the small differences between PostgreSQL's SQL and DataFusion's.

mod averages;
mod calls;
mod clauses;
mod modifiers;
mod numbers;
mod order;
mod rows;
mod table_functions;
mod values;
mod windows;

pub(crate) use clauses::in_dependency_order;
pub(crate) use modifiers::{MAX_PRECISION, with_precision, without_precision};
pub(super) use order::{by_number, output_column};
pub(super) use rows::name_fields;
pub(crate) use table_functions::called_in_from;
pub(super) use table_functions::returns_sets;

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    AccessExpr, Array, BinaryOperator, CastKind, DataType, Expr, Fetch, FunctionArg,
    FunctionArgExpr, FunctionArguments, GroupByExpr, Ident, Interval, LimitClause, ObjectName,
    Query, Select, SelectItem, SetExpr, Subscript, TableFactor, UnaryOperator, VisitorMut,
};
use meridian_sql_parser::build::{self, typed};
use meridian_sql_parser::column_name::name_of;
use meridian_sql_parser::fold;
use meridian_sql_parser::walk::{WalkMut, visit_expressions};
use meridian_sql_types::SqlError;

use super::catalog_queries;
use super::output_names::{
    beside, name_branches, name_inner_columns, name_outer_columns, name_value,
};

/// Rewrites a query in place.
///
/// # Errors
/// `42702` if ORDER BY names two columns.
pub(crate) fn rewrite(query: &mut Query) -> Result<(), SqlError> {
    match query.walk_mut(&mut Expressions) {
        ControlFlow::Break(error) => Err(error),
        ControlFlow::Continue(()) => Ok(()),
    }
}

/// Rewrites what stands in FROM, when the catalogs' rules have seen it.
pub(crate) fn rewrite_tables(query: &mut Query) {
    let _: ControlFlow<()> = query.walk_mut(&mut table_functions::Tables);
}

/// The same for an expression that stands alone.
pub(crate) fn rewrite_expression(expression: &mut Expr) {
    let _: ControlFlow<SqlError> = expression.walk_mut(&mut Expressions);
    catalog_queries::rewrite_syntax(expression);
    numbers::typed(expression);
}

/// Gives the numbers of a query their types, when all else is rewritten.
pub(crate) fn type_numbers(query: &mut Query) {
    numbers::typed(query);
}

/// The columns of VALUES, also of those that UNION and the like combine.
fn type_values(body: &mut SetExpr) {
    match body {
        SetExpr::Values(rows) => {
            values::typed(rows);
            if let Some(union) = values::as_union(rows) {
                *body = union;
            }
        }
        SetExpr::SetOperation { left, right, .. } => {
            type_values(left);
            type_values(right);
        }
        _ => {}
    }
}

fn is_called(name: &ObjectName, wanted: &str) -> bool {
    name.to_string().eq_ignore_ascii_case(wanted)
}

/// The functions whose answer is one of their arguments.
fn has_parts_type(name: &ObjectName) -> bool {
    ["coalesce", "greatest", "least", "nullif"].iter().any(|wanted| is_called(name, wanted))
}

fn cast_to(expr: &mut Expr, data_type: DataType) {
    let (kind, inner) = (CastKind::DoubleColon, Box::new(build::take(expr)));
    *expr = Expr::Cast { kind, expr: inner, data_type, format: None };
}

/// To DataFusion `x` and `x::text` have one name, unless the cast is in a call; and so have
/// subqueries whose columns have one name.
struct Casts;

impl VisitorMut for Casts {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if matches!(expr, Expr::Cast { .. } | Expr::TypedString(_)) {
            typed(expr);
        }
        if let Expr::Subquery(query) = expr {
            name_value(query);
        }
        ControlFlow::Continue(())
    }
}

fn is_set_operation(body: &SetExpr) -> bool {
    match body {
        SetExpr::Query(inner) => is_set_operation(&inner.body),
        body => matches!(body, SetExpr::SetOperation { .. }),
    }
}

/// The alias of a set operation that was moved into FROM, where planning finds the types of its columns.
const SET_OPERATION: &str = "\u{1}set";

/// A recursive term is moved into FROM under an alias of this prefix and the query's name.
pub(crate) const RECURSIVE_TERM: &str = "\u{1}term of ";

fn move_into_from(body: &mut SetExpr, alias: &str) {
    let mut inner = build::select(vec![], vec![], None);
    std::mem::swap(inner.body.as_mut(), body);
    *body = *select_all(inner, alias).body;
}

fn select_all(query: Query, alias: &str) -> Query {
    let alias = build::alias(build::quoted(alias), []);
    build::select(vec![build::wildcard()], build::from(build::derived(query, alias)), None)
}

/// Groups are referred to by their names.
fn tell_casts_apart(query: &mut Query) {
    let SetExpr::Select(select) = query.body.as_mut() else { return };
    let GroupByExpr::Expressions(by, _) = &mut select.group_by else { return };
    if by.is_empty() {
        return;
    }
    let _ = by.walk_mut(&mut Casts);
    let _ = select.projection.walk_mut(&mut Casts);
    let _ = select.having.walk_mut(&mut Casts);
    let _ = query.order_by.walk_mut(&mut Casts);
}

/// A selected subquery has the name of its column, which ORDER BY may also bring in from FROM.
fn name_sorted_value(query: &mut Query) {
    if let (Some(_), SetExpr::Select(select)) = (&query.order_by, query.body.as_mut())
        && let [item] = select.projection.as_mut_slice()
        && let SelectItem::UnnamedExpr(expr @ Expr::Subquery(_)) = item
    {
        let name = Ident::with_quote('"', name_of(expr, 0).unwrap_or_default());
        *item = SelectItem::ExprWithAlias { expr: build::take(expr), alias: beside(&name) };
    }
}

/// Rewrites the clauses of a query that involve its SELECT.
fn rewrite_clauses(query: &mut Query) -> Result<(), SqlError> {
    if let Some(with) = query.with.as_mut().filter(|with| with.recursive) {
        for table in &mut with.cte_tables {
            // VALUES may become a union.
            type_values(&mut table.query.body);
            clauses::recursive(table)?;
        }
        in_dependency_order(&mut with.cte_tables)?;
    }
    if let SetExpr::Select(select) = query.body.as_ref() {
        windows::Named::of(select)?.write_out(&mut query.order_by)?;
    }
    clauses::distinct_on(query)
}

fn stop_on(result: Result<(), SqlError>) -> ControlFlow<SqlError> {
    result.err().map_or(ControlFlow::Continue(()), ControlFlow::Break)
}

/// What is written otherwise for DataFusion.
struct Expressions;

impl VisitorMut for Expressions {
    type Break = SqlError;

    /// FETCH FIRST is LIMIT.
    fn pre_visit_query(&mut self, query: &mut Query) -> ControlFlow<SqlError> {
        type_values(&mut query.body);
        name_branches(&mut query.body, true);
        order::without_parentheses(query);
        tell_casts_apart(query);
        name_sorted_value(query);
        by_number(query)?;
        stop_on(rewrite_clauses(query))?;
        for table in query.with.iter_mut().flat_map(|with| &mut with.cte_tables) {
            name_inner_columns(&mut table.query);
        }
        let Some(Fetch { with_ties: false, percent: false, quantity }) = &query.fetch else {
            return ControlFlow::Continue(());
        };
        let rows = quantity.clone().unwrap_or_else(|| build::number(1));
        match &mut query.limit_clause {
            None => {
                let (limit, offset, limit_by) = (Some(rows), None, Vec::new());
                query.limit_clause = Some(LimitClause::LimitOffset { limit, offset, limit_by });
            }
            Some(LimitClause::LimitOffset { limit: limit @ None, .. }) => *limit = Some(rows),
            Some(_) => return ControlFlow::Continue(()),
        }
        query.fetch = None;
        ControlFlow::Continue(())
    }

    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<SqlError> {
        calls::name_columns(select);
        averages::name_columns(select);
        if let Some(condition) = &mut select.selection {
            clauses::condition(condition);
            rows::in_subqueries(condition);
        }
        stop_on(clauses::grouping(select))?;
        stop_on(windows::Named::of(select).and_then(|mut named| {
            select.named_window.clear();
            named.write_out(&mut select.distinct)?;
            named.write_out(&mut select.projection)
        }))
    }

    /// The columns of a query in FROM have PostgreSQL's names, which others may use.
    fn pre_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<SqlError> {
        table_functions::named_join(factor);
        match factor {
            TableFactor::Derived { subquery, lateral, .. } => {
                name_inner_columns(subquery);
                name_outer_columns(subquery, *lateral);
            }
            TableFactor::Table { sample: Some(_), .. } => {
                return ControlFlow::Break(SqlError::unsupported("TABLESAMPLE is not supported"));
            }
            _ => {}
        }
        ControlFlow::Continue(())
    }

    fn pre_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        in_array(expr);
        if let Expr::Subquery(query) = expr
            && is_set_operation(&query.body)
        {
            **query = select_all(Query::clone(query), SET_OPERATION);
        }
        separate_field(expr);
        quote_field(expr);
        if let Expr::Exists { subquery, .. } = expr {
            name_inner_columns(subquery);
        }
        ControlFlow::Continue(())
    }

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<SqlError> {
        match expr {
            Expr::AnyOp { compare_op: BinaryOperator::Eq, right, .. }
            | Expr::AllOp { compare_op: BinaryOperator::NotEq, right, .. }
                if build::list_literal(right).is_some() => {}
            Expr::Cast { data_type: DataType::Array(_), .. } => modifiers::limit_elements(expr),
            Expr::Cast { .. } | Expr::TypedString(_) => {
                modifiers::cast_from_bits(expr);
                calls::current_time(expr);
                modifiers::round_cast(expr);
            }
            Expr::Array(array) if !array.elem.is_empty() => typed(expr),
            Expr::InSubquery { expr: row, subquery, negated } => {
                if let Some(found) = rows::in_subquery(row, subquery, *negated) {
                    *expr = found;
                }
            }
            Expr::BinaryOp { left, op: BinaryOperator::And | BinaryOperator::Or, right } => {
                clauses::condition(left);
                clauses::condition(right);
            }
            Expr::UnaryOp { op: UnaryOperator::Not, expr: inner }
            | Expr::IsTrue(inner)
            | Expr::IsNotTrue(inner)
            | Expr::IsFalse(inner)
            | Expr::IsNotFalse(inner) => clauses::condition(inner),
            Expr::AtTimeZone { timestamp, time_zone } => {
                let arguments = vec![time_zone.as_ref().clone(), timestamp.as_ref().clone()];
                *expr = build::call("timezone", arguments);
            }
            // PostgreSQL's form of an interval.
            Expr::Interval(Interval { value, leading_field: None, .. })
                if matches!(value.as_ref(), Expr::Value(_)) =>
            {
                *expr = Expr::Cast {
                    kind: CastKind::DoubleColon,
                    expr: value.clone(),
                    data_type: DataType::Interval { fields: None, precision: None },
                    format: None,
                };
            }
            Expr::SimilarTo { negated, expr: text, pattern, escape_char } => {
                let op = if *negated {
                    BinaryOperator::PGRegexNotMatch
                } else {
                    BinaryOperator::PGRegexMatch
                };
                let mut arguments = vec![pattern.as_ref().clone()];
                arguments.extend(escape_char.as_deref().cloned());
                let right = Box::new(build::call("similar_to_escape", arguments));
                *expr = Expr::BinaryOp { left: text.clone(), op, right };
            }
            Expr::UnaryOp { op, expr: inner } => {
                if let Some(call) = calls::unary(*op, inner) {
                    *expr = call;
                }
            }
            Expr::BinaryOp { left, right, .. }
                if rows::is_row(left) && matches!(right.as_ref(), Expr::Subquery(_)) =>
            {
                let error =
                    SqlError::unsupported("comparing a row with a subquery is not supported");
                return ControlFlow::Break(error.hint("Use (a, b) IN (SELECT ...)."));
            }
            Expr::BinaryOp { left, op, right } => {
                if let Some(other) = binary(left, op, right) {
                    *expr = other;
                }
            }
            Expr::InList { expr: inner, list, negated } => {
                if let Some(found) = rows::in_list(inner, list, *negated) {
                    *expr = found;
                }
            }
            Expr::Case { operand, conditions, .. } => {
                if operand.is_none() {
                    conditions.iter_mut().for_each(|when| clauses::condition(&mut when.condition));
                }
                typed(expr);
            }
            Expr::Function(_) => rewrite_call(expr),
            Expr::CompoundFieldAccess { access_chain, .. } => {
                let slices = |access: &AccessExpr| {
                    matches!(access, AccessExpr::Subscript(Subscript::Slice { .. }))
                };
                let subscripts =
                    access_chain.iter().filter(|it| matches!(it, AccessExpr::Subscript(_)));
                if subscripts.count() > 1 && access_chain.iter().any(slices) {
                    let message = "slices of multidimensional arrays are not supported";
                    return ControlFlow::Break(SqlError::unsupported(message));
                }
                access_chain.iter_mut().for_each(calls::bounded);
            }
            _ => {
                if let Some(quantified) = quantified(expr) {
                    *expr = quantified;
                }
            }
        }
        ControlFlow::Continue(())
    }
}

/// Turns `(r).f[1]` into `((r).f)[1]`, so that the field is an expression of its own.
pub(crate) fn separate_field(expr: &mut Expr) {
    if let Expr::CompoundFieldAccess { root, access_chain } = expr
        && matches!(access_chain[..], [AccessExpr::Dot(_), AccessExpr::Subscript(_), ..])
    {
        let (row, field) = (Box::new(build::take(root)), vec![access_chain.remove(0)]);
        let selected = Expr::CompoundFieldAccess { root: row, access_chain: field };
        **root = Expr::Nested(Box::new(selected));
    }
}

/// In `(r).f`, DataFusion wants the name as a string.
fn quote_field(expr: &mut Expr) {
    if let Expr::CompoundFieldAccess { root, access_chain } = expr
        && let (Expr::Nested(_), [AccessExpr::Dot(field)]) =
            (root.as_ref(), access_chain.as_mut_slice())
        && let Expr::Identifier(name) = field
    {
        *field = build::string(&fold(name));
    }
}

/// What an operator becomes, if DataFusion lacks it or gives it another meaning.
fn binary(left: &mut Expr, op: &BinaryOperator, right: &mut Expr) -> Option<Expr> {
    use BinaryOperator as Op;
    match op {
        Op::PGLikeMatch | Op::PGNotLikeMatch | Op::PGILikeMatch | Op::PGNotILikeMatch => {
            let negated = matches!(op, Op::PGNotLikeMatch | Op::PGNotILikeMatch);
            let (expr, pattern) = (Box::new(build::take(left)), Box::new(build::take(right)));
            let (any, escape_char) = (false, None);
            Some(match op {
                Op::PGLikeMatch | Op::PGNotLikeMatch => {
                    Expr::Like { negated, any, expr, pattern, escape_char }
                }
                _ => Expr::ILike { negated, any, expr, pattern, escape_char },
            })
        }
        Op::PGStartsWith => {
            Some(build::call("starts_with", vec![build::take(left), build::take(right)]))
        }
        Op::Overlaps => {
            Some(build::call("overlaps", [rows::items(left)?, rows::items(right)?].concat()))
        }
        _ => rows::compared(left, op, right),
    }
}

fn rewrite_call(expr: &mut Expr) {
    let Expr::Function(call) = expr else { return };
    if is_called(&call.name, "age") {
        // With one argument it counts until today, at midnight.
        if let FunctionArguments::List(list) = &mut call.args
            && list.args.len() == 1
        {
            let today = build::call("current_date", Vec::new());
            list.args.insert(0, FunctionArg::Unnamed(FunctionArgExpr::Expr(today)));
        }
    } else if let Some(rounded) = modifiers::rounded_clock(call) {
        *expr = rounded;
    } else if is_called(&call.name, "unnest") || has_parts_type(&call.name) {
        typed(expr);
    } else if call.over.is_some() && is_called(&call.name, "ntile") {
        cast_to(expr, DataType::Integer(None));
    } else {
        let collects = is_called(&call.name, "array_agg");
        let other = averages::rewritten(call)
            .or_else(|| calls::rewritten(call))
            .or_else(|| table_functions::taken_apart(call))
            .or_else(|| table_functions::expanded_array(call));
        if let Some(other) = other {
            *expr = other;
        } else if collects {
            typed(expr);
        }
    }
}

/// `x < ANY (y)`, `x > ALL (y)`, `x LIKE ANY (y)` and their kin.
fn quantified(expr: &Expr) -> Option<Expr> {
    let (name, op, left, right) = match expr {
        Expr::AnyOp { left, compare_op, right, .. } => ("any_of", compare_op.clone(), left, right),
        Expr::AllOp { left, compare_op, right } => ("all_of", compare_op.clone(), left, right),
        Expr::Like { negated, any: true, expr: text, pattern, escape_char: None } => {
            let op = match negated {
                true => BinaryOperator::PGNotLikeMatch,
                false => BinaryOperator::PGLikeMatch,
            };
            ("any_of", op, text, pattern)
        }
        Expr::ILike { negated, any: true, expr: text, pattern, escape_char: None } => {
            let op = match negated {
                true => BinaryOperator::PGNotILikeMatch,
                false => BinaryOperator::PGILikeMatch,
            };
            ("any_of", op, text, pattern)
        }
        _ => return None,
    };
    calls::quantified(name, &op, left, right)
}

/// `x = ANY (ARRAY[...])` and `x <> ALL (ARRAY[...])` as IN, which can read by key. A
/// row that is compared with a subquery becomes IN as well.
fn in_array(expr: &mut Expr) {
    let (left, right, negated) = match expr {
        Expr::AnyOp { left, right, compare_op: BinaryOperator::Eq, .. } => (left, right, false),
        Expr::AllOp { left, right, compare_op: BinaryOperator::NotEq } => (left, right, true),
        _ => return,
    };
    if let Expr::Subquery(query) = right.as_ref()
        && rows::is_row(left)
    {
        let subquery = query.clone();
        *expr = Expr::InSubquery { expr: Box::new(build::take(left)), subquery, negated };
    } else if let Expr::Array(array) = right.as_mut()
        && array.elem.first().is_some_and(|first| !matches!(first, Expr::Array(_)))
        && !has_trailing_space(array)
    {
        let list = std::mem::take(&mut array.elem);
        *expr = Expr::InList { expr: Box::new(build::take(left)), list, negated };
    }
}

/// Whether an array has a literal that ends with a space. Beside a `char(n)`, that space counts in a
/// `text[]` but not in an IN list.
fn has_trailing_space(array: &Array) -> bool {
    let found = visit_expressions(&array.elem, |expr| match expr {
        Expr::Value(text) if text.clone().into_string().is_some_and(|it| it.ends_with(' ')) => {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}
