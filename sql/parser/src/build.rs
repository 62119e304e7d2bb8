//! Constructors and accessors for pieces of syntax.

use datafusion::sql::sqlparser::ast::{
    self, Array, BinaryOperator, Expr, Function, FunctionArg, FunctionArgExpr,
    FunctionArgumentList, FunctionArguments, Ident, ObjectName, Value,
};

use meridian_sql_types::PgType;

use crate::identifier::fold;

/// A function called with these arguments.
#[must_use]
pub fn call(name: &str, args: Vec<Expr>) -> Expr {
    let args = args.into_iter().map(|arg| FunctionArg::Unnamed(FunctionArgExpr::Expr(arg)));
    call_with(name, args.collect())
}

/// `count(*)`
#[must_use]
pub fn count() -> Expr {
    call_with("count", vec![FunctionArg::Unnamed(FunctionArgExpr::Wildcard)])
}

fn call_with(name: &str, args: Vec<FunctionArg>) -> Expr {
    let list = FunctionArgumentList { duplicate_treatment: None, args, clauses: Vec::new() };
    function(name, list)
}

/// A function called with this list of arguments.
#[must_use]
pub fn function(name: &str, list: FunctionArgumentList) -> Expr {
    Expr::Function(Function {
        name: ObjectName::from(vec![Ident::new(name)]),
        uses_odbc_syntax: false,
        parameters: FunctionArguments::None,
        args: FunctionArguments::List(list),
        filter: None,
        null_treatment: None,
        over: None,
        within_group: Vec::new(),
    })
}

/// `NULL`
#[must_use]
pub fn null() -> Expr {
    Expr::value(Value::Null)
}

/// An integer literal.
#[must_use]
pub fn number(number: u32) -> Expr {
    Expr::value(Value::Number(number.to_string(), false))
}

/// The expression, with NULL left in its place.
pub fn take(expr: &mut Expr) -> Expr {
    std::mem::replace(expr, null())
}

/// The items of a string literal such as `'{a,b}'`, if they are plain words or numbers.
fn items(expr: &Expr) -> Option<Vec<&str>> {
    let Expr::Value(value) = expr else { return None };
    let Value::SingleQuotedString(text) = &value.value else { return None };
    let inside = text.strip_prefix('{')?.strip_suffix('}')?;
    let is_plain = |item: &str| {
        let plain = item.chars().all(|c| c.is_alphanumeric() || "_-.".contains(c));
        plain && !item.is_empty() && !item.eq_ignore_ascii_case("null")
    };
    let items: Vec<&str> = inside.split(',').map(str::trim).collect();
    items.iter().all(|item| is_plain(item)).then_some(items)
}

/// A string literal.
#[must_use]
pub fn string(text: &str) -> Expr {
    Expr::value(Value::SingleQuotedString(text.to_owned()))
}

/// The items of such a literal, each as a string, whose type the context gives.
pub fn list_literal(expr: &Expr) -> Option<Vec<Expr>> {
    Some(items(expr)?.into_iter().map(string).collect())
}

/// The array that such a literal is: of numbers if it holds nothing else.
#[must_use]
pub fn array_literal(expr: &Expr) -> Option<Expr> {
    let items = items(expr)?;
    let numbers = items.iter().all(|item| item.parse::<i64>().is_ok());
    let item = |item: &str| {
        if numbers { Expr::value(Value::Number(item.to_owned(), false)) } else { string(item) }
    };
    Some(Expr::Array(Array { elem: items.into_iter().map(item).collect(), named: true }))
}

/// The name of a column, without its relation's.
pub fn column_name(expr: &Expr) -> Option<String> {
    match expr {
        Expr::Identifier(name) => Some(fold(name)),
        Expr::CompoundIdentifier(parts) => parts.last().map(fold),
        _ => None,
    }
}

/// An operator that stands behind CASE and the functions above, with nothing to its right: DataFusion asks what
/// it means while it plans, when the types of their parts are known.
pub const TYPED: &str = "its own type";

/// Has the planner look at an expression's type ([`TYPED`]).
pub fn typed(expr: &mut Expr) {
    let left = Box::new(take(expr));
    let right = Box::new(Expr::value(Value::Null));
    *expr = Expr::BinaryOp { left, op: BinaryOperator::Custom(TYPED.to_owned()), right };
}

/// `SELECT projection FROM from WHERE selection`.
#[must_use]
pub fn select(
    projection: Vec<ast::SelectItem>,
    from: Vec<ast::TableWithJoins>,
    selection: Option<Expr>,
) -> ast::Query {
    let select = ast::Select {
        select_token: ast::helpers::attached_token::AttachedToken::empty(),
        optimizer_hints: Vec::new(),
        distinct: None,
        select_modifiers: None,
        top: None,
        top_before_distinct: false,
        projection,
        exclude: None,
        into: None,
        from,
        lateral_views: Vec::new(),
        prewhere: None,
        selection,
        connect_by: Vec::new(),
        group_by: ast::GroupByExpr::Expressions(Vec::new(), Vec::new()),
        cluster_by: Vec::new(),
        distribute_by: Vec::new(),
        sort_by: Vec::new(),
        having: None,
        named_window: Vec::new(),
        qualify: None,
        window_before_qualify: false,
        value_table_mode: None,
        flavor: ast::SelectFlavor::Standard,
    };
    query(ast::SetExpr::Select(Box::new(select)))
}

/// A query that has only a body.
#[must_use]
pub fn query(body: ast::SetExpr) -> ast::Query {
    ast::Query {
        with: None,
        body: Box::new(body),
        order_by: None,
        limit_clause: None,
        fetch: None,
        locks: Vec::new(),
        for_clause: None,
        settings: None,
        format_clause: None,
        pipe_operators: Vec::new(),
    }
}

/// `*` in a select list.
#[must_use]
pub fn wildcard() -> ast::SelectItem {
    ast::SelectItem::Wildcard(ast::WildcardAdditionalOptions::default())
}

/// `AS name (columns)` behind an item of FROM.
#[must_use]
pub fn alias(name: Ident, columns: impl IntoIterator<Item = Ident>) -> ast::TableAlias {
    let column = |name| ast::TableAliasColumnDef { name, data_type: None };
    let columns = columns.into_iter().map(column).collect();
    ast::TableAlias { explicit: true, name, columns, at: None }
}

/// A table in FROM, or a function if it has arguments.
#[must_use]
pub fn table(
    name: ObjectName,
    arguments: Option<Vec<Expr>>,
    alias: Option<ast::TableAlias>,
) -> ast::TableFactor {
    let args = arguments.map(|arguments| ast::TableFunctionArgs {
        args: arguments
            .into_iter()
            .map(|it| FunctionArg::Unnamed(FunctionArgExpr::Expr(it)))
            .collect(),
        settings: None,
    });
    ast::TableFactor::Table {
        name,
        alias,
        args,
        with_hints: Vec::new(),
        version: None,
        with_ordinality: false,
        partitions: Vec::new(),
        json_path: None,
        sample: None,
        index_hints: Vec::new(),
    }
}

/// A subquery in FROM.
#[must_use]
pub fn derived(query: ast::Query, alias: ast::TableAlias) -> ast::TableFactor {
    let (subquery, alias) = (Box::new(query), Some(alias));
    ast::TableFactor::Derived { lateral: false, subquery, alias, sample: None }
}

/// A FROM clause with one item.
#[must_use]
pub fn from(relation: ast::TableFactor) -> Vec<ast::TableWithJoins> {
    vec![ast::TableWithJoins { relation, joins: Vec::new() }]
}

/// An identifier that keeps its case.
#[must_use]
pub fn quoted(name: &str) -> Ident {
    Ident::with_quote('"', name)
}

/// A qualified name whose parts keep their case.
#[must_use]
pub fn name<const N: usize>(parts: [&str; N]) -> ObjectName {
    parts.map(quoted).to_vec().into()
}

/// `"table"."name"`
#[must_use]
pub fn column(table: &str, name: &str) -> Expr {
    Expr::CompoundIdentifier(vec![quoted(table), quoted(name)])
}

/// `left op right`
#[must_use]
pub fn binary(left: Expr, op: BinaryOperator, right: Expr) -> Expr {
    Expr::BinaryOp { left: Box::new(left), op, right: Box::new(right) }
}

/// `expr::data_type`
#[must_use]
pub fn cast(expr: Expr, data_type: ast::DataType) -> Expr {
    Expr::Cast { kind: ast::CastKind::DoubleColon, expr: Box::new(expr), data_type, format: None }
}

/// `name AS alias` as an item of FROM.
#[must_use]
pub fn relation(name: ObjectName, called: Option<Ident>) -> ast::TableWithJoins {
    ast::TableWithJoins {
        relation: table(name, None, called.map(|it| alias(it, []))),
        joins: Vec::new(),
    }
}

/// A select list whose items have distinct internal names.
#[must_use]
pub fn numbered(items: impl IntoIterator<Item = Expr>) -> Vec<ast::SelectItem> {
    let item = |(place, expr)| ast::SelectItem::ExprWithAlias {
        expr,
        alias: quoted(&format!("\u{1}{place}")),
    };
    items.into_iter().enumerate().map(item).collect()
}

/// The name of the user type with this object id, which no renaming changes.
#[must_use]
pub fn user_type(oid: u32) -> ast::DataType {
    ast::DataType::Custom(
        vec![Ident::new("pg_catalog"), quoted(&oid.to_string())].into(),
        Vec::new(),
    )
}

/// The name of a type, with its length or precision.
#[must_use]
pub fn data_type(pg_type: PgType) -> ast::DataType {
    let modifiers = match pg_type {
        PgType::Enum(own) => return user_type(own.oid()),
        PgType::Array(element) => {
            return ast::DataType::Array(ast::ArrayElemTypeDef::SquareBracket(
                Box::new(data_type(element.plain())),
                None,
            ));
        }
        PgType::Varchar(Some(length)) | PgType::Char(Some(length)) => vec![length.to_string()],
        PgType::Numeric { precision, scale } => vec![precision.to_string(), scale.to_string()],
        _ => Vec::new(),
    };
    ast::DataType::Custom(name([pg_type.typname().as_ref()]), modifiers)
}
