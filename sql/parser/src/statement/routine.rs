//! CREATE FUNCTION.

use datafusion::sql::sqlparser::ast::{DataType, ObjectName};
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;
use serde::{Deserialize, Serialize};

use super::control::{expect, words};
use super::definition::{NewArgument, argument, text};
use super::object::{ObjectStatement, unsupported};
use crate::identifier::fold;

/// CREATE FUNCTION.
#[derive(Clone, Debug)]
pub struct NewFunction {
    /// The function's name.
    pub name: ObjectName,
    /// OR REPLACE.
    pub or_replace: bool,
    /// Its parameters; those without a name have an empty one.
    pub arguments: Vec<NewArgument>,
    /// RETURNS.
    pub returns: DataType,
    /// Its other clauses.
    pub traits: Traits,
    /// Its source text.
    pub body: String,
}

/// How a function is called.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Traits {
    /// It is written in SQL, and not in PL/pgSQL.
    pub is_sql: bool,
    /// `i`, `s` or `v`, as in `pg_proc`.
    pub volatility: char,
    /// A NULL argument gives NULL without a call.
    pub strict: bool,
}

/// What follows CREATE [OR REPLACE] FUNCTION.
pub(super) fn create_function(
    parser: &mut Parser<'_>,
    or_replace: bool,
) -> Result<ObjectStatement, ParserError> {
    let name = parser.parse_object_name(false)?;
    parser.expect_token(&Token::LParen)?;
    let arguments = parser.parse_comma_separated0(argument, Token::RParen)?;
    parser.expect_token(&Token::RParen)?;
    if arguments.iter().any(|own| own.mode != super::definition::Mode::In) {
        return Ok(unsupported(parser, "an output parameter of a function"));
    }
    expect(parser, "returns")?;
    for (word, feature) in [
        ("setof", "a set-returning function"),
        ("table", "a set-returning function"),
        ("trigger", "a trigger function"),
    ] {
        if words(parser, &[word]) {
            return Ok(unsupported(parser, feature));
        }
    }
    let returns = parser.parse_data_type()?;
    let (mut traits, mut body) = (Traits { is_sql: true, volatility: 'v', strict: false }, None);
    while parser.peek_token_ref().token != Token::EOF {
        let mut volatilities = [("immutable", 'i'), ("stable", 's'), ("volatile", 'v')].into_iter();
        if let Some((_, letter)) = volatilities.find(|(word, _)| words(parser, &[*word])) {
            traits.volatility = letter;
        } else if words(parser, &["language"]) {
            match fold(&parser.parse_identifier()?).as_str() {
                language @ ("sql" | "plpgsql") => traits.is_sql = language == "sql",
                other => return Ok(unsupported(parser, &format!("language \"{other}\""))),
            }
        } else if words(parser, &["as"]) {
            body = Some(text(parser, "the body as a text")?);
        } else if words(parser, &["return"]) {
            body = Some(format!("SELECT {}", parser.parse_expr()?));
        } else if words(parser, &["strict"])
            || words(parser, &["returns", "null", "on", "null", "input"])
        {
            traits.strict = true;
        } else if words(parser, &["parallel"]) || words(parser, &["cost"]) {
            // These are hints for PostgreSQL's planner.
            parser.advance_token();
        } else if !(words(parser, &["called", "on", "null", "input"])
            || words(parser, &["security", "invoker"])
            || words(parser, &["leakproof"]))
        {
            let clause =
                format!("{} {}", parser.peek_token_ref().token, parser.peek_nth_token_ref(1).token);
            return Ok(unsupported(
                parser,
                &format!("{} in CREATE FUNCTION", clause.to_uppercase()),
            ));
        }
    }
    let Some(body) = body else {
        return parser.expected_ref("AS and the body", parser.peek_token_ref());
    };
    Ok(ObjectStatement::CreateFunction(NewFunction {
        name,
        or_replace,
        arguments,
        returns,
        traits,
        body,
    }))
}
