//! The syntax of COPY, including the older forms of its options.

use datafusion::sql::sqlparser::ast::{Expr, Ident, ObjectName, Statement};
use datafusion::sql::sqlparser::parser::{IsOptional, Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::control::{expect, words};
use crate::identifier::fold;

/// A COPY.
#[derive(Clone, Debug)]
pub struct Copying {
    /// The table or query.
    pub source: Source,
    /// To the client, or from it.
    pub to: bool,
    /// Not the client, but a file or program of the server.
    pub of_the_server: bool,
    /// The options, in their order.
    pub options: Vec<Given>,
    /// WHERE: of the rows that come, only these.
    pub filter: Option<Box<Expr>>,
}

/// What is copied.
#[derive(Clone, Debug)]
pub enum Source {
    /// A table, and which of its columns: all, if none are named.
    Table(ObjectName, Vec<Ident>),
    /// What a statement answers.
    Statement(Box<Statement>),
}

/// An option, by its name.
#[derive(Clone, Debug)]
pub struct Given {
    /// The option's name.
    pub name: String,
    /// Its value.
    pub value: Value,
}

/// What an option is given.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Value {
    /// No value.
    None,
    /// A word or a text.
    Text(String),
    /// A number, as written.
    Number(String),
    /// `*`
    All,
    /// `(a, b)`
    These(Vec<String>),
}

/// The statement, if it is one.
pub(crate) fn parse(parser: &mut Parser<'_>) -> Result<Option<Copying>, ParserError> {
    if !words(parser, &["copy"]) {
        return Ok(None);
    }
    let mut options = Vec::new();
    if words(parser, &["binary"]) {
        options.push(format("binary"));
    }
    let source = if parser.consume_token(&Token::LParen) {
        let statement = parser.parse_statement()?;
        parser.expect_token(&Token::RParen)?;
        Source::Statement(Box::new(statement))
    } else {
        let name = parser.parse_object_name(false)?;
        Source::Table(name, parser.parse_parenthesized_column_list(IsOptional::Optional, false)?)
    };
    let to = words(parser, &["to"]);
    if !to {
        expect(parser, if matches!(source, Source::Table(..)) { "from" } else { "to" })?;
    }
    let of_the_server = !words(parser, &["stdin"]) && !words(parser, &["stdout"]);
    if of_the_server {
        let _ = words(parser, &["program"]);
        text(parser)?;
    }
    if words(parser, &["using", "delimiters"]) || words(parser, &["delimiters"]) {
        options.push(Given { name: "delimiter".to_owned(), value: text(parser)? });
    }
    let _ = words(parser, &["with"]);
    if parser.consume_token(&Token::LParen) {
        options.extend(parser.parse_comma_separated(option)?);
        parser.expect_token(&Token::RParen)?;
    } else {
        while let Some(option) = older_option(parser)? {
            options.push(option);
        }
    }
    let filter =
        if words(parser, &["where"]) { Some(Box::new(parser.parse_expr()?)) } else { None };
    Ok(Some(Copying { source, to, of_the_server, options, filter }))
}

fn format(format: &str) -> Given {
    Given { name: "format".to_owned(), value: Value::Text(format.to_owned()) }
}

/// A text, behind `AS` or not.
fn text(parser: &mut Parser<'_>) -> Result<Value, ParserError> {
    let _ = words(parser, &["as"]);
    match parser.next_token().token {
        Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) => {
            Ok(Value::Text(text))
        }
        Token::DollarQuotedString(text) => Ok(Value::Text(text.value)),
        _ => {
            parser.prev_token();
            parser.expected_ref("a text", parser.peek_token_ref())
        }
    }
}

/// `name`, `name value`
fn option(parser: &mut Parser<'_>) -> Result<Given, ParserError> {
    let name = fold(&parser.parse_identifier()?);
    let next = parser.peek_token().token;
    let value = match next {
        Token::Comma | Token::RParen => return Ok(Given { name, value: Value::None }),
        Token::Mul => Value::All,
        Token::Number(digits, _) => Value::Number(digits),
        Token::Word(word) => Value::Text(match word.quote_style {
            Some(_) => word.value,
            None => word.value.to_lowercase(),
        }),
        Token::LParen => {
            let these = parser.parse_parenthesized_column_list(IsOptional::Mandatory, false)?;
            return Ok(Given { name, value: Value::These(these.iter().map(fold).collect()) });
        }
        _ => return Ok(Given { name, value: text(parser)? }),
    };
    parser.next_token();
    Ok(Given { name, value })
}

/// One of the options as they were written before version 9.0.
fn older_option(parser: &mut Parser<'_>) -> Result<Option<Given>, ParserError> {
    for name in ["binary", "csv"] {
        if words(parser, &[name]) {
            return Ok(Some(format(name)));
        }
    }
    let given = |name: &str, value| Ok(Some(Given { name: name.to_owned(), value }));
    for name in ["freeze", "header"] {
        if words(parser, &[name]) {
            return given(name, Value::None);
        }
    }
    for name in ["delimiter", "null", "quote", "escape", "encoding"] {
        if words(parser, &[name]) {
            return given(name, text(parser)?);
        }
    }
    let forced = [
        ("force_quote", ["force", "quote"].as_slice()),
        ("force_not_null", &["force", "not", "null"]),
        ("force_null", &["force", "null"]),
    ];
    for (name, said) in forced {
        if words(parser, said) {
            if name == "force_quote" && parser.consume_token(&Token::Mul) {
                return given(name, Value::All);
            }
            let columns = parser.parse_comma_separated(Parser::parse_identifier)?;
            return given(name, Value::These(columns.iter().map(fold).collect()));
        }
    }
    Ok(None)
}
