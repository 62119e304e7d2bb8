//! Rewrites synonyms of functions and operators, and aggregates that are functions of an array of
//! all values.

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    AccessExpr, BinaryOperator, CastKind, DataType, DuplicateTreatment, Expr, Function,
    FunctionArg, FunctionArgExpr, FunctionArgumentClause, FunctionArgumentList, FunctionArguments,
    Ident, ObjectName, OrderByExpr, OrderByOptions, Select, SelectItem, Subscript, UnaryOperator,
    Value,
};
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_parser::{build, fold};

use super::table_functions::named_rows;

/// The functions that are others here.
const REWRITTEN: [&str; 9] = [
    "every",
    "json_agg",
    "json_object_agg",
    "jsonb_agg",
    "jsonb_object_agg",
    "make_interval",
    "mode",
    "percentile_cont",
    "percentile_disc",
];

/// The parameters of `make_interval`, in their order.
const PARTS: [&str; 7] = ["years", "months", "weeks", "days", "hours", "mins", "secs"];

/// The name without `pg_catalog`, if it is one of those.
fn name_of(function: &Function) -> Option<&'static str> {
    let parts: Option<Vec<_>> = function.name.0.iter().map(|part| part.as_ident()).collect();
    let name = match parts?.as_slice() {
        [name] => fold(name),
        [schema, name] if fold(schema) == "pg_catalog" => fold(name),
        _ => return None,
    };
    REWRITTEN.into_iter().find(|rewritten| *rewritten == name)
}

/// Has columns keep the names of the functions that they are written with.
pub(super) fn name_columns(select: &mut Select) {
    for item in &mut select.projection {
        if let SelectItem::UnnamedExpr(expr @ Expr::Function(_)) = item
            && let Expr::Function(function) = &*expr
            && let Some(name) =
                name_of(function).map(str::to_owned).or_else(|| named_rows(function))
        {
            let (expr, alias) = (build::take(expr), Ident::new(name));
            *item = SelectItem::ExprWithAlias { expr, alias };
        }
    }
}

fn rename(function: &mut Function, name: &str) {
    function.name = ObjectName::from(vec![Ident::new(name)]);
}

/// `days => 10` behind as many zeros as there are parts before.
fn in_places(args: &[FunctionArg]) -> Option<Vec<FunctionArg>> {
    let mut parts: [Expr; 7] = std::array::from_fn(|_| build::number(0));
    for (place, arg) in args.iter().enumerate() {
        let (place, value) = match arg {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(value)) => (place, value),
            FunctionArg::Named { name, arg: FunctionArgExpr::Expr(value), .. } => {
                (PARTS.iter().position(|part| *part == fold(name))?, value)
            }
            _ => return None,
        };
        *parts.get_mut(place)? = value.clone();
    }
    let arg = |part| FunctionArg::Unnamed(FunctionArgExpr::Expr(part));
    Some(parts.into_iter().map(arg).collect())
}

/// `count(1)` counts rows. DataFusion makes the same of both, and finds two of one name.
pub(super) fn count_rows(function: &mut Function) {
    let is_count = function.name.to_string().eq_ignore_ascii_case("count");
    let FunctionArguments::List(list) = &mut function.args else { return };
    if is_count
        && list.duplicate_treatment != Some(DuplicateTreatment::Distinct)
        && let [FunctionArg::Unnamed(arg)] = list.args.as_mut_slice()
        && let FunctionArgExpr::Expr(Expr::Value(value)) = arg
        // A parameter may turn out to be NULL.
        && !matches!(value.value, Value::Null | Value::Placeholder(_))
    {
        *arg = FunctionArgExpr::Wildcard;
    }
}

/// PostgreSQL sorts to find what is distinct, and shows it.
fn sort_distinct(function: &mut Function) {
    let name = function.name.to_string();
    let collects = ["array_agg", "string_agg"].iter().any(|agg| name.eq_ignore_ascii_case(agg));
    let FunctionArguments::List(list) = &mut function.args else { return };
    if collects
        && list.duplicate_treatment == Some(DuplicateTreatment::Distinct)
        && list.clauses.is_empty()
        && let Some(FunctionArg::Unnamed(FunctionArgExpr::Expr(value))) = list.args.first()
    {
        let options = OrderByOptions::default();
        let by = OrderByExpr { expr: value.clone(), options, with_fill: None };
        list.clauses.push(FunctionArgumentClause::OrderBy(vec![by]));
    }
}

/// DataFusion's `string_agg` takes only a constant delimiter. With another one, the values are
/// collected with their delimiters, and joined afterwards.
fn with_varying_delimiter(function: &mut Function) -> Option<Expr> {
    let is_named =
        function.name.0.last()?.as_ident().is_some_and(|name| fold(name) == "string_agg");
    let FunctionArguments::List(list) = &mut function.args else { return None };
    let [
        FunctionArg::Unnamed(FunctionArgExpr::Expr(_)),
        FunctionArg::Unnamed(FunctionArgExpr::Expr(delimiter)),
    ] = &list.args[..]
    else {
        return None;
    };
    let at_column = |expr: &Expr| match expr {
        Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    if !is_named
        || list.duplicate_treatment == Some(DuplicateTreatment::Distinct)
        || visit_expressions(delimiter, at_column).is_continue()
    {
        return None;
    }
    let both = FunctionArgumentList {
        duplicate_treatment: None,
        args: std::mem::take(&mut list.args),
        clauses: Vec::new(),
    };
    list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(build::function(
        "delimited_string",
        both,
    )))];
    rename(function, "array_agg");
    Some(build::call("join_delimited_strings", vec![Expr::Function(function.clone())]))
}

/// What a call becomes; nothing if it stays.
pub(super) fn rewritten(function: &mut Function) -> Option<Expr> {
    count_rows(function);
    sort_distinct(function);
    if let Some(joined) = with_varying_delimiter(function) {
        return Some(joined);
    }
    let name = name_of(function)?;
    let FunctionArguments::List(list) = &mut function.args else { return None };
    if name == "make_interval" {
        list.args = in_places(&list.args)?;
        return None;
    }
    if let [order] = function.within_group.as_slice() {
        return in_order(name, list, order.clone(), function.filter.clone());
    }
    let mut arguments = Vec::with_capacity(2);
    for arg in &list.args {
        let FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) = arg else { return None };
        arguments.push(expr.clone());
    }
    let (kind, value) = match (name, arguments.len()) {
        ("every", 1) => {
            rename(function, "bool_and");
            return None;
        }
        ("json_agg", 1) => ("json_of_items", "json_item"),
        ("json_object_agg", 2) => ("json_of_members", "json_member"),
        ("jsonb_agg", 1) => ("jsonb_of_items", "jsonb_item"),
        ("jsonb_object_agg", 2) => ("jsonb_of_members", "jsonb_member"),
        _ => return None,
    };
    // Values that differ may still look alike.
    if list.duplicate_treatment == Some(DuplicateTreatment::Distinct) {
        return None;
    }
    list.args = vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(build::call(value, arguments)))];
    rename(function, "array_agg");
    Some(build::call(kind, vec![Expr::Function(function.clone())]))
}

/// `mode() WITHIN GROUP (ORDER BY x)`: a function of all values in order.
fn in_order(
    name: &str,
    list: &FunctionArgumentList,
    order: OrderByExpr,
    filter: Option<Box<Expr>>,
) -> Option<Expr> {
    let values = FunctionArgumentList {
        duplicate_treatment: None,
        args: vec![FunctionArg::Unnamed(FunctionArgExpr::Expr(order.expr.clone()))],
        clauses: vec![FunctionArgumentClause::OrderBy(vec![order])],
    };
    let Expr::Function(mut all) = build::function("array_agg", values) else { return None };
    all.filter = filter;
    let mut arguments = vec![Expr::Function(all)];
    for arg in &list.args {
        let FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) = arg else { return None };
        arguments.push(expr.clone());
    }
    Some(build::call(&format!("{name}_of"), arguments))
}

/// `x < ANY (array)`, but for the forms that DataFusion has.
pub(super) fn quantified(
    name: &str,
    operator: &BinaryOperator,
    left: &Expr,
    right: &Expr,
) -> Option<Expr> {
    if matches!(right, Expr::Subquery(_)) {
        return None;
    }
    let operator = match operator {
        BinaryOperator::PGLikeMatch => "~~".to_owned(),
        BinaryOperator::PGILikeMatch => "~~*".to_owned(),
        BinaryOperator::PGNotLikeMatch => "!~~".to_owned(),
        BinaryOperator::PGNotILikeMatch => "!~~*".to_owned(),
        other => other.to_string(),
    };
    let operator = Expr::value(Value::SingleQuotedString(operator));
    Some(build::call(name, vec![operator, left.clone(), right.clone()]))
}

/// A slice without a bound goes as far as there is something.
pub(super) fn bounded(access: &mut AccessExpr) {
    if let AccessExpr::Subscript(Subscript::Slice { lower_bound, upper_bound, .. }) = access {
        lower_bound.get_or_insert_with(|| build::number(0));
        upper_bound.get_or_insert_with(|| build::number(i32::MAX.unsigned_abs()));
    }
}

fn real(expr: Expr) -> Expr {
    Expr::Cast {
        kind: CastKind::DoubleColon,
        expr: Box::new(expr),
        data_type: DataType::DoublePrecision,
        format: None,
    }
}

/// `~ x`, `@ x`, `|/ x` and `||/ x`.
pub(super) fn unary(op: UnaryOperator, expr: &mut Expr) -> Option<Expr> {
    let name = match op {
        UnaryOperator::PGAbs => return Some(build::call("abs", vec![build::take(expr)])),
        UnaryOperator::BitwiseNot => return Some(complement(build::take(expr))),
        UnaryOperator::PGSquareRoot => "sqrt",
        UnaryOperator::PGCubeRoot => "cbrt",
        _ => return None,
    };
    Some(build::call(name, vec![real(build::take(expr))]))
}

/// `x # -1`, in which the smallest integer type leaves the type of `x` as it is.
fn complement(operand: Expr) -> Expr {
    let ones = Expr::Cast {
        kind: CastKind::DoubleColon,
        expr: Box::new(Expr::value(Value::SingleQuotedString("-1".to_owned()))),
        data_type: DataType::SmallInt(None),
        format: None,
    };
    let (left, right) = (Box::new(Expr::Nested(Box::new(operand))), Box::new(ones));
    Expr::Nested(Box::new(Expr::BinaryOp { left, op: BinaryOperator::PGBitwiseXor, right }))
}

/// `'now'::text::date` is the date of the transaction that evaluates it, and so for the other times.
pub(super) fn current_time(expr: &mut Expr) {
    use meridian_sql_types::PgType::{self, Date, Text, Time, Timestamp, Timestamptz};
    fn is_now(expr: &Expr) -> bool {
        match expr {
            Expr::Nested(inner) => is_now(inner),
            Expr::Cast { expr, data_type, .. } if PgType::from_sql(data_type) == Ok(Text) => {
                expr.to_string().eq_ignore_ascii_case("'now'")
            }
            _ => false,
        }
    }
    if let Expr::Cast { expr: operand, data_type, .. } = expr
        && is_now(operand)
        && let Ok(Date | Time | Timestamp | Timestamptz) =
            PgType::from_sql(&super::without_precision(data_type).0)
    {
        **operand = build::call("now", Vec::new());
    }
}
