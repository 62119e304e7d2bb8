//! Rewrites set-returning functions in FROM into subqueries that unnest arrays.
//!
//! | written | becomes |
//! |---|---|
//! | `FROM unnest(a, b) AS t(x, y)` | `FROM (SELECT unnest(a), unnest(b)) AS t(x, y)` |
//! | `FROM jsonb_each(t.doc)` | `FROM LATERAL (SELECT unnest(jsonb_object_keys(t.doc)) AS key, ...) AS jsonb_each` |
//! | `... WITH ORDINALITY` | another column, `unnest(ordinals(a)) AS ordinality` |
//! | `FROM generate_series(1, 3) AS n` | a series of DataFusion's, with an integer column `n` |

use std::ops::ControlFlow;

use datafusion::sql::sqlparser::ast::{
    BinaryOperator, CastKind, DataType, ExceptSelectItem, Expr, Function, FunctionArg,
    FunctionArgExpr, FunctionArgumentList, FunctionArguments, Ident, ObjectName, OrderByExpr,
    OrderByKind, OrderByOptions, Query, Select, SelectItem, SetExpr, TableAlias,
    TableAliasColumnDef, TableFactor, UnaryOperator, Value, Visitor, VisitorMut,
    WildcardAdditionalOptions, WindowSpec, WindowType,
};
use meridian_sql_catalog::SYSTEM_SCHEMA;
use meridian_sql_catalog::admin_functions::check;
use meridian_sql_catalog::lookup::split;
use meridian_sql_functions::rows_of;
use meridian_sql_parser::inspect::visit_own_expressions;
use meridian_sql_parser::walk::{Walk, WalkMut};
use meridian_sql_parser::{build, fold};
use meridian_sql_types::PgType;

use super::{cast_to, is_called, rows};
use crate::rewrite::join_using;

/// Functions whose column has a name of its own.
const OF_VALUES: [&str; 4] = [
    "json_array_elements",
    "json_array_elements_text",
    "jsonb_array_elements",
    "jsonb_array_elements_text",
];

/// Among the columns of a SELECT, a row for each of a call's answers.
pub(super) fn taken_apart(call: &Function) -> Option<Expr> {
    rows_of(&name_of(&call.name)?)?;
    Some(rows_out(Expr::Function(call.clone())))
}

/// `information_schema._pg_expandarray(a)`: a record of each element `x` and its position `n`.
pub(super) fn expanded_array(call: &Function) -> Option<Expr> {
    let FunctionArguments::List(list) = &call.args else { return None };
    let [FunctionArg::Unnamed(FunctionArgExpr::Expr(array))] = list.args.as_slice() else {
        return None;
    };
    if !is_called(&call.name, "information_schema._pg_expandarray") {
        return None;
    }
    let mut position = rows_out(build::call("ordinals", vec![array.clone()]));
    cast_to(&mut position, DataType::Integer(None));
    Some(build::call(
        "named_struct",
        vec![build::string("x"), rows_out(array.clone()), build::string("n"), position],
    ))
}

/// The name of a function that answers rows.
pub(super) fn named_rows(call: &Function) -> Option<String> {
    name_of(&call.name).filter(|name| rows_of(name).is_some())
}

/// The rows of an array.
fn rows_out(array: Expr) -> Expr {
    let of = match &array {
        Expr::Function(call) => name_of(&call.name).and_then(|name| rows_of(&name)),
        _ => None,
    };
    let mut rows = build::call("unnest", vec![array]);
    if of.is_none() {
        build::typed(&mut rows);
    }
    match of {
        Some(PgType::Json) => build::call("json_known", vec![rows]),
        Some(PgType::Jsonb) => build::call("jsonb_known", vec![rows]),
        _ => rows,
    }
}

fn name_of(name: &ObjectName) -> Option<String> {
    match name.0.as_slice() {
        [name] => name.as_ident().map(fold),
        [schema, name] if schema.as_ident().map(fold).as_deref() == Some("pg_catalog") => {
            name.as_ident().map(fold)
        }
        _ => None,
    }
}

pub(super) struct Tables;

impl VisitorMut for Tables {
    type Break = ();

    /// `e ->> 'a' FROM jsonb_array_elements(x) AS e`: the alias stands for the one column.
    fn pre_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        let joined = select.from.iter().flat_map(|from| {
            std::iter::once(&from.relation).chain(from.joins.iter().map(|join| &join.relation))
        });
        let aliases: Vec<Ident> = joined.filter_map(alias_of_value).collect();
        if !aliases.is_empty() {
            let _: ControlFlow<()> = select.walk_mut(&mut Named(aliases));
        }
        ControlFlow::Continue(())
    }

    /// Nothing stands beside the first item of FROM, so what it names belongs to an outer query.
    fn post_visit_select(&mut self, select: &mut Select) -> ControlFlow<()> {
        if let Some(TableFactor::Derived { lateral, .. }) =
            select.from.first_mut().map(|from| &mut from.relation)
        {
            *lateral = false;
        }
        ControlFlow::Continue(())
    }

    fn post_visit_query(&mut self, query: &mut Query) -> ControlFlow<()> {
        sort_sets(query);
        ControlFlow::Continue(())
    }

    /// What is left of rows, whose columns have names as in PostgreSQL.
    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        rows::name_fields(expr);
        ControlFlow::Continue(())
    }

    fn post_visit_table_factor(&mut self, factor: &mut TableFactor) -> ControlFlow<()> {
        let built_in = || Called::of(factor)?.subquery();
        let subquery = check_call(factor).or_else(built_in).or_else(|| one_row(factor));
        if let Some(subquery) = subquery {
            *factor = subquery;
        }
        ControlFlow::Continue(())
    }
}

/// Turns `(a JOIN b USING (k)) AS j` into a subquery, in which the columns are merged.
pub(super) fn named_join(factor: &mut TableFactor) -> Option<()> {
    let TableFactor::NestedJoin { table_with_joins, alias: alias @ Some(_) } = factor else {
        return None;
    };
    if !join_using::merges(table_with_joins) {
        return None;
    }
    let query = build::select(vec![build::wildcard()], vec![(**table_with_joins).clone()], None);
    *factor = build::derived(query, alias.take()?);
    Some(())
}

/// Sorts the rows of a set-returning select list in an outer query. DataFusion cannot sort them by a
/// value that is not selected, and would not keep the rows of one set in their order.
fn sort_sets(query: &mut Query) -> Option<()> {
    let SetExpr::Select(select) = query.body.as_mut() else { return None };
    let OrderByKind::Expressions(order) = &mut query.order_by.as_mut()?.kind else { return None };
    let is_alias = |name: &Ident| {
        let mut items = select.projection.iter();
        items.any(|item| matches!(item, SelectItem::ExprWithAlias { alias, .. } if alias == name))
    };
    let keys = order.iter_mut().map(|by| &mut by.expr).filter(|key| match key {
        Expr::Identifier(name) => !is_alias(name),
        other => !matches!(other, Expr::Value(_)),
    });
    let keys: Vec<&mut Expr> = keys.collect();
    if select.distinct.is_some() || !returns_sets(&select.projection) {
        return None;
    }
    let mut names = Vec::new();
    for (place, key) in keys.into_iter().enumerate() {
        let name = Ident::with_quote('"', format!("\u{1}sort key {place}"));
        let expr = std::mem::replace(key, Expr::Identifier(name.clone()));
        select.projection.push(SelectItem::ExprWithAlias { expr, alias: name.clone() });
        names.push(name);
    }
    let mut expr = build::call("row_number", Vec::new());
    if let Expr::Function(call) = &mut expr {
        let (partition_by, order_by) = (Vec::new(), Vec::new());
        let all = WindowSpec { window_name: None, partition_by, order_by, window_frame: None };
        call.over = Some(WindowType::WindowSpec(all));
    }
    order.push(OrderByExpr { expr, options: OrderByOptions::default(), with_fill: None });
    let opt_except = names
        .pop()
        .map(|first_element| ExceptSelectItem { first_element, additional_elements: names });
    let shown = SelectItem::Wildcard(WildcardAdditionalOptions {
        opt_except,
        ..WildcardAdditionalOptions::default()
    });
    let inner =
        build::derived(build::query((*query.body).clone()), build::alias(Ident::new("t"), []));
    query.body = build::select(vec![shown], build::from(inner), None).body;
    Some(())
}

/// Whether a select list calls a set-returning function outside of its subqueries.
pub(crate) fn returns_sets(items: &[SelectItem]) -> bool {
    let find = |expr: &Expr| match expr {
        Expr::Function(call) if is_called(&call.name, "unnest") => ControlFlow::Break(()),
        _ => ControlFlow::Continue(()),
    };
    items.iter().any(|item| visit_own_expressions(item, find).is_break())
}

/// The subquery that replaces `meridian.check(...)`.
fn check_call(factor: &TableFactor) -> Option<TableFactor> {
    let TableFactor::Table { name, args: Some(args), alias, with_ordinality, .. } = factor else {
        return None;
    };
    let parts: Vec<String> = name.0.iter().filter_map(|part| part.as_ident().map(fold)).collect();
    if parts != [SYSTEM_SCHEMA, check::NAME] {
        return None;
    }
    let argument = match args.args.as_slice() {
        _ if *with_ordinality => None,
        [FunctionArg::Unnamed(FunctionArgExpr::Expr(argument))] => Some(argument),
        [FunctionArg::Named { name, arg: FunctionArgExpr::Expr(argument), .. }] => {
            (fold(name) == check::ARGUMENT).then_some(argument)
        }
        _ => None,
    };
    let column = |name| Expr::Identifier(build::quoted(name));
    let items = check::COLUMNS.map(|(name, _)| SelectItem::UnnamedExpr(column(name))).to_vec();
    // Without a condition, the scan reports that it has no argument.
    let condition =
        argument.map(|it| build::binary(column(check::ARGUMENT), BinaryOperator::Eq, it.clone()));
    let query = build::select(
        items,
        vec![build::relation(build::name([SYSTEM_SCHEMA, check::NAME]), None)],
        condition,
    );
    let (name, arguments) = (check::NAME.to_owned(), argument.into_iter().cloned().collect());
    Some(Called { name, arguments, alias: alias.clone(), with_ordinality: false }.derived(query))
}

fn alias_of_value(factor: &TableFactor) -> Option<Ident> {
    let called = Called::of(factor)?;
    let alias = called.alias.as_ref().filter(|alias| alias.columns.is_empty())?;
    let is_one = OF_VALUES.contains(&called.name.as_str()) && !called.with_ordinality;
    is_one.then(|| alias.name.clone())
}

struct Named(Vec<Ident>);

impl VisitorMut for Named {
    type Break = ();

    fn post_visit_expr(&mut self, expr: &mut Expr) -> ControlFlow<()> {
        if let Expr::Identifier(name) = expr
            && self.0.iter().any(|alias| fold(alias) == fold(name))
        {
            *expr = Expr::CompoundIdentifier(vec![name.clone(), Ident::new("value")]);
        }
        ControlFlow::Continue(())
    }
}

/// A call in FROM.
struct Called {
    name: String,
    arguments: Vec<Expr>,
    alias: Option<TableAlias>,
    with_ordinality: bool,
}

impl Called {
    fn of(factor: &TableFactor) -> Option<Self> {
        let (name, arguments, alias, with_ordinality) = match factor {
            TableFactor::Table { name, args: Some(args), alias, with_ordinality, .. } => {
                (name_of(name)?, args.args.as_slice(), alias, with_ordinality)
            }
            TableFactor::Function { name, args, alias, with_ordinality, .. } => {
                (name_of(name)?, args.as_slice(), alias, with_ordinality)
            }
            TableFactor::UNNEST {
                alias, array_exprs, with_offset: false, with_ordinality, ..
            } => {
                let (name, arguments) = ("unnest".to_owned(), array_exprs.clone());
                let (alias, with_ordinality) = (alias.clone(), *with_ordinality);
                return Some(Self { name, arguments, alias, with_ordinality });
            }
            _ => return None,
        };
        let argument = |argument: &FunctionArg| match argument {
            FunctionArg::Unnamed(FunctionArgExpr::Expr(expr)) => Some(expr.clone()),
            _ => None,
        };
        let arguments = arguments.iter().map(argument).collect::<Option<_>>()?;
        Some(Self { name, arguments, alias: alias.clone(), with_ordinality: *with_ordinality })
    }

    /// The columns: their names, and the arrays of their values.
    fn columns(&self) -> Option<Vec<(String, Expr)>> {
        let call = |name: &str| build::call(name, self.arguments.clone());
        let (key, value) = ("key".to_owned(), "value".to_owned());
        let alias = self.alias.as_ref().map(|alias| fold(&alias.name));
        Some(match self.name.as_str() {
            "unnest" => {
                let name = alias.filter(|_| self.arguments.len() == 1);
                let name = name.unwrap_or_else(|| "unnest".to_owned());
                let column = |(at, array): (usize, &Expr)| {
                    let mark = if at == 0 { String::new() } else { format!("\u{1}{at}") };
                    (format!("{name}{mark}"), array.clone())
                };
                self.arguments.iter().enumerate().map(column).collect()
            }
            name @ ("json_each" | "json_each_text" | "jsonb_each" | "jsonb_each_text") => {
                let (kind, text) = name.split_once("_each").unwrap_or((name, ""));
                let values = format!("{kind}_object_values{text}");
                vec![(key, call(&format!("{kind}_object_keys"))), (value, call(&values))]
            }
            "pg_options_to_table" => vec![
                ("option_name".to_owned(), call("option_names")),
                ("option_value".to_owned(), call("option_values")),
            ],
            "pg_get_keywords" => vec![
                ("word".to_owned(), call("keyword_words")),
                ("catcode".to_owned(), call("keyword_categories")),
            ],
            name if OF_VALUES.contains(&name) => vec![(value, call(name))],
            name if rows_of(name).is_some() => {
                vec![(alias.unwrap_or_else(|| name.to_owned()), call(name))]
            }
            _ => return None,
        })
    }

    /// The subquery for a built-in function that returns a set.
    fn subquery(self) -> Option<TableFactor> {
        if let Some(special) = self.records().or_else(|| self.series()) {
            return Some(special);
        }
        let columns = self.columns()?;
        let arrays: Vec<Expr> = columns.iter().map(|(_, array)| array.clone()).collect();
        let mut items: Vec<SelectItem> =
            columns.into_iter().map(|(name, array)| item(rows_out(array), &name)).collect();
        if self.with_ordinality {
            let ordinals = rows_out(build::call("ordinals", arrays));
            items.push(item(ordinals, "ordinality"));
        }
        Some(self.derived(build::select(items, Vec::new(), None)))
    }

    /// The subquery that replaces the function, under its name.
    fn derived(self, query: Query) -> TableFactor {
        let lateral = self.arguments.iter().any(names_columns);
        let alias = self.alias.or_else(|| Some(build::alias(Ident::new(self.name), [])));
        TableFactor::Derived { lateral, subquery: Box::new(query), alias, sample: None }
    }

    /// Integers one after the other, which are never all there at once.
    fn series(&self) -> Option<TableFactor> {
        let numbers: Option<Vec<i64>> = self.arguments.iter().map(integer).collect();
        if self.name != "generate_series" || self.with_ordinality || numbers.as_ref()?.len() < 2 {
            return None;
        }
        let literal = |number: i64| Expr::value(Value::Number(number.to_string(), false));
        let bounds = Some(numbers?.into_iter().map(literal).collect());
        let series = build::table(vec![Ident::new(&self.name)].into(), bounds, None);
        let name = self.alias.as_ref().map_or(self.name.clone(), |alias| fold(&alias.name));
        let value = item(Expr::Identifier(Ident::new("value")), &name);
        let query = build::select(vec![value], build::from(series), None);
        let (name, arguments, alias) = (self.name.clone(), Vec::new(), self.alias.clone());
        Some(Self { name, arguments, alias, with_ordinality: false }.derived(query))
    }

    /// `jsonb_to_recordset(x) AS t(a int, b text)`, and the same of one record.
    fn records(&self) -> Option<TableFactor> {
        let is_set = match self.name.as_str() {
            "json_to_recordset" | "jsonb_to_recordset" => true,
            "json_to_record" | "jsonb_to_record" => false,
            _ => return None,
        };
        let elements = self.name.replace("to_recordset", "array_elements");
        let alias = self.alias.as_ref()?;
        let record = Expr::Identifier(Ident::new("record"));
        let field = |column: &TableAliasColumnDef| {
            let data_type = column.data_type.clone()?;
            let name = Value::SingleQuotedString(fold(&column.name));
            let op = match data_type {
                DataType::JSON | DataType::JSONB => BinaryOperator::Arrow,
                _ => BinaryOperator::LongArrow,
            };
            let (left, right) = (Box::new(record.clone()), Box::new(Expr::value(name)));
            let member = Expr::Nested(Box::new(Expr::BinaryOp { left, op, right }));
            let (kind, expr) = (CastKind::DoubleColon, Box::new(member));
            let cast = Expr::Cast { kind, expr, data_type, format: None };
            Some(item(cast, &fold(&column.name)))
        };
        let items = alias.columns.iter().map(field).collect::<Option<Vec<_>>>()?;
        let of_text = if self.name.starts_with("jsonb") { DataType::JSONB } else { DataType::JSON };
        let document = Expr::Cast {
            kind: CastKind::DoubleColon,
            expr: Box::new(self.arguments.first()?.clone()),
            data_type: of_text,
            format: None,
        };
        let records =
            if is_set { rows_out(build::call(&elements, vec![document])) } else { document };
        let records = build::select(vec![item(records, "record")], Vec::new(), None);
        let records = build::derived(records, build::alias(Ident::new("records"), []));
        let query = build::select(items, build::from(records), None);
        let alias = Some(TableAlias { columns: Vec::new(), ..alias.clone() });
        let (name, arguments) = (self.name.clone(), self.arguments.clone());
        Some(Self { name, arguments, alias, with_ordinality: false }.derived(query))
    }
}

/// Quotes the column's name in the subquery of [`one_row`]. PostgreSQL's syntax has no such quotes.
const CALL_QUOTE: char = '`';

/// The subquery for any other function, which selects its value.
fn one_row(factor: &TableFactor) -> Option<TableFactor> {
    let (name, args, alias, with_ordinality) = match factor {
        TableFactor::Table { name, args: Some(args), alias, with_ordinality, .. } => {
            (name, &args.args, alias, *with_ordinality)
        }
        TableFactor::Function { name, args, alias, with_ordinality, .. } => {
            (name, args, alias, *with_ordinality)
        }
        _ => return None,
    };
    let (schema, last) = split(name)?;
    if schema.as_deref().is_some_and(|it| [SYSTEM_SCHEMA, "information_schema"].contains(&it)) {
        return None;
    }
    let list =
        FunctionArgumentList { duplicate_treatment: None, args: args.clone(), clauses: Vec::new() };
    let mut expr = build::function(&last, list);
    if let (Expr::Function(call), false) = (&mut expr, schema.as_deref() == Some("pg_catalog")) {
        call.name = name.clone();
    }
    let alias = alias.clone().unwrap_or_else(|| build::alias(build::quoted(&last), []));
    let lateral = names_columns(&expr);
    let column = Ident::with_quote(CALL_QUOTE, fold(&alias.name));
    let mut items = vec![SelectItem::ExprWithAlias { expr, alias: column }];
    items.extend(with_ordinality.then(|| item(build::number(1), "ordinality")));
    let subquery = Box::new(build::select(items, Vec::new(), None));
    Some(TableFactor::Derived { lateral, subquery, alias: Some(alias), sample: None })
}

/// The call that a subquery has replaced, unless its function is a built-in one that returns a set, and
/// whether it has WITH ORDINALITY.
pub(crate) fn called_in_from(factor: &TableFactor) -> Option<(&Function, bool)> {
    let TableFactor::Derived { subquery, .. } = factor else { return None };
    let SetExpr::Select(select) = subquery.body.as_ref() else { return None };
    match select.projection.first()? {
        SelectItem::ExprWithAlias { expr: Expr::Function(call), alias }
            if alias.quote_style == Some(CALL_QUOTE) =>
        {
            Some((call, select.projection.len() > 1))
        }
        _ => None,
    }
}

fn item(expr: Expr, name: &str) -> SelectItem {
    SelectItem::ExprWithAlias { expr, alias: Ident::with_quote('"', name) }
}

fn integer(expr: &Expr) -> Option<i64> {
    match expr {
        Expr::Value(value) => match &value.value {
            Value::Number(digits, _) => digits.parse().ok(),
            _ => None,
        },
        Expr::UnaryOp { op: UnaryOperator::Minus, expr } => integer(expr).map(|number| -number),
        Expr::Nested(inner) => integer(inner),
        _ => None,
    }
}

/// Whether columns are named in an expression, which are those to its left.
fn names_columns(expr: &Expr) -> bool {
    struct Columns;
    impl Visitor for Columns {
        type Break = ();
        fn pre_visit_expr(&mut self, expr: &Expr) -> ControlFlow<()> {
            match expr {
                Expr::Identifier(_) | Expr::CompoundIdentifier(_) => ControlFlow::Break(()),
                _ => ControlFlow::Continue(()),
            }
        }
    }
    expr.walk(&mut Columns).is_break()
}
