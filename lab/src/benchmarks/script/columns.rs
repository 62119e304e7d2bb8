//! The names of a statement's result columns, for `\gset` and `\aset`.
//!
//! A [`Reply`](crate::Reply) has no column names, so they are derived from the text by PostgreSQL's
//! rules. A column whose name the text does not show is refused.

use super::lexer::{Kind, Token};
use super::statement::top_level;

const ENDS_OF_LIST: &[&str] = &[
    "from",
    "where",
    "group",
    "having",
    "window",
    "order",
    "limit",
    "offset",
    "fetch",
    "for",
    "union",
    "intersect",
    "except",
    "into",
];

/// Keywords that an operand follows, so the next word is not an alias.
const BEFORE_OPERAND: &[&str] =
    &["and", "or", "not", "is", "like", "ilike", "to", "escape", "from", "zone", "collate", "over"];

/// Keywords that end an expression, so they are not aliases or column names.
const END_OF_EXPRESSION: &[&str] =
    &["end", "null", "true", "false", "isnull", "notnull", "precision", "varying", "zone"];

/// They may end an interval, so they are aliases only after AS.
const INTERVAL_FIELDS: &[&str] = &["year", "month", "day", "hour", "minute", "second"];

/// The names of the columns; none if the statement returns no rows.
pub(super) fn names(statement: &[Token<'_>]) -> Result<Vec<String>, String> {
    // The first branch of a set operation names the columns, and may be in parentheses.
    let start = statement.iter().take_while(|token| token.is("(") || token.is_blank()).count();
    let tokens = top_level(&statement[start..]);
    let verbs = ["select", "insert", "update", "delete", "merge", "values", "table"];
    let verb = match tokens.first() {
        Some(first) if first.is("with") => tokens.iter().position(|token| token.is_any(&verbs)),
        _ => Some(0),
    };
    let Some((verb, rest)) = verb.and_then(|at| tokens[at..].split_first()) else {
        return Err("cannot find the column list of the query".to_owned());
    };
    let list = match rest {
        [name] if verb.is("show") && !name.is("all") => rest,
        [distinct, on, _, list @ ..] if distinct.is("distinct") && on.is("on") => list,
        [first, list @ ..] if verb.is("select") && first.is_any(&["distinct", "all"]) => list,
        _ if verb.is("select") => rest,
        _ if verb.is_any(&["call", "execute", "explain", "fetch", "show", "table", "values"]) => {
            return Err(format!(
                "cannot store the result of {}: use SELECT or RETURNING with named columns",
                verb.text.to_ascii_uppercase()
            ));
        }
        _ => match rest.iter().position(|token| token.is("returning")) {
            Some(at) => &rest[at + 1..],
            None => return Ok(Vec::new()),
        },
    };
    let ends = |at: &usize| {
        let continues = *at > 0 && list[at - 1].is_any(&["as", ".", "distinct", "within"]);
        list[*at].is(")") || (list[*at].is_any(ENDS_OF_LIST) && !continues)
    };
    let list = &list[..(0..list.len()).find(ends).unwrap_or(list.len())];
    let named = |(column, number): (&[Token<'_>], usize)| match column.last() {
        Some(last) if last.is("*") => Err("cannot store \"*\": list the columns".to_owned()),
        _ => name(column).ok_or_else(|| format!("column {number} needs a name: add AS and one")),
    };
    list.split(|token| token.is(",")).zip(1..).map(named).collect()
}

fn identifier(token: &Token<'_>) -> Option<String> {
    match token.kind {
        Kind::Word => Some(token.text.to_ascii_lowercase()),
        Kind::QuotedIdentifier => Some(token.text[1..token.text.len() - 1].replace("\"\"", "\"")),
        _ => None,
    }
}

fn name(column: &[Token<'_>]) -> Option<String> {
    if let [.., before, last] = column {
        let after_operand = before.is_any(&["(", "["])
            || (before.kind != Kind::Symbol && !before.is_any(BEFORE_OPERAND));
        let bare_alias =
            after_operand && !last.is_any(END_OF_EXPRESSION) && !last.is_any(INTERVAL_FIELDS);
        if let Some(alias) = identifier(last).filter(|_| before.is("as") || bare_alias) {
            return Some(alias);
        }
    }
    // A column or a function call keeps its name through qualification, subscripts and casts.
    let mut rest = column;
    while let [_, dot, after @ ..] = rest
        && dot.is(".")
    {
        rest = after;
    }
    let (first, rest) = rest.split_first()?;
    let keeps_name = |token: &Token<'_>| {
        token.is_any(&["(", "[", "::", "over", "filter"])
            || (token.kind == Kind::Word && column.iter().any(|token| token.is("::")))
    };
    let operators = ["and", "or", "not", "is", "isnull", "notnull", "in", "like", "between", "at"];
    let named_otherwise = first.is_any(&["case", "cast", "not", "trim"])
        || first.is_any(END_OF_EXPRESSION)
        || rest.iter().any(|token| token.is_any(&operators) || !keeps_name(token));
    identifier(first).filter(|_| !named_otherwise)
}
