//! CREATE, ALTER and DROP TRIGGER.

use datafusion::sql::sqlparser::ast::{Expr, Ident, ObjectName};
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;
use serde::{Deserialize, Serialize};

use super::command::{Command, Parsed, object};
use super::control::{expect, words};
use super::definition::text;
use super::object::unsupported;
use crate::identifier::fold;

/// A kind of write that fires triggers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "snake_case")]
#[non_exhaustive]
pub enum TriggerEvent {
    /// INSERT and COPY FROM.
    Insert,
    /// DELETE.
    Delete,
    /// UPDATE.
    Update,
    /// TRUNCATE.
    Truncate,
}

impl TriggerEvent {
    /// Its keyword.
    #[must_use]
    pub fn name(self) -> &'static str {
        match self {
            Self::Insert => "INSERT",
            Self::Delete => "DELETE",
            Self::Update => "UPDATE",
            Self::Truncate => "TRUNCATE",
        }
    }

    /// Its bit in `pg_trigger.tgtype`.
    #[must_use]
    pub fn bit(self) -> u32 {
        4 << self as u32
    }
}

/// CREATE TRIGGER.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NewTrigger {
    /// The trigger and its table.
    pub name: TriggerName,
    /// OR REPLACE.
    pub or_replace: bool,
    /// BEFORE, as opposed to AFTER.
    pub is_before: bool,
    /// FOR EACH ROW.
    pub is_for_rows: bool,
    /// Its events, sorted.
    pub events: Vec<TriggerEvent>,
    /// The columns of UPDATE OF.
    pub columns: Vec<Ident>,
    /// WHEN.
    pub condition: Option<Box<Expr>>,
    /// The function that it executes.
    pub function: ObjectName,
    /// The function's `TG_ARGV`.
    pub arguments: Vec<String>,
}

/// `name ON table`
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct TriggerName {
    /// The trigger's name, folded.
    pub trigger: String,
    /// Its table.
    pub table: ObjectName,
}

/// What follows CREATE [OR REPLACE] TRIGGER.
pub(super) fn create(parser: &mut Parser<'_>, or_replace: bool) -> Result<Parsed, ParserError> {
    let trigger = fold(&parser.parse_identifier()?);
    if words(parser, &["instead", "of"]) {
        return Ok(object(unsupported(parser, "an INSTEAD OF trigger")));
    }
    let is_before = words(parser, &["before"]);
    if !is_before {
        expect(parser, "after")?;
    }
    let (events, columns) = events(parser)?;
    expect(parser, "on")?;
    let name = TriggerName { trigger, table: parser.parse_object_name(false)? };
    if words(parser, &["referencing"]) {
        return Ok(object(unsupported(parser, "a trigger with transition tables")));
    }
    let mut is_for_rows = false;
    if words(parser, &["for"]) {
        let _ = words(parser, &["each"]);
        is_for_rows = words(parser, &["row"]);
        if !is_for_rows {
            expect(parser, "statement")?;
        }
    }
    let mut condition = None;
    if words(parser, &["when"]) {
        parser.expect_token(&Token::LParen)?;
        condition = Some(Box::new(parser.parse_expr()?));
        parser.expect_token(&Token::RParen)?;
    }
    expect(parser, "execute")?;
    if !words(parser, &["procedure"]) {
        expect(parser, "function")?;
    }
    let function = parser.parse_object_name(false)?;
    parser.expect_token(&Token::LParen)?;
    let arguments = parser.parse_comma_separated0(argument, Token::RParen)?;
    parser.expect_token(&Token::RParen)?;
    let new = NewTrigger {
        name,
        or_replace,
        is_before,
        is_for_rows,
        events,
        columns,
        condition,
        function,
        arguments,
    };
    Ok(Command::CreateTrigger(new).parsed())
}

/// The events, and the columns of UPDATE OF.
fn events(parser: &mut Parser<'_>) -> Result<(Vec<TriggerEvent>, Vec<Ident>), ParserError> {
    use TriggerEvent::{Delete, Insert, Truncate, Update};
    let (mut events, mut columns) = (Vec::new(), Vec::new());
    while events.is_empty() || words(parser, &["or"]) {
        let mut unused =
            [Insert, Delete, Update, Truncate].into_iter().filter(|it| !events.contains(it));
        let Some(event) = unused.find(|it| words(parser, &[it.name()])) else {
            return parser.expected_ref("an event that is not listed yet", parser.peek_token_ref());
        };
        if event == Update && words(parser, &["of"]) {
            columns = parser.parse_comma_separated(Parser::parse_identifier)?;
        }
        events.push(event);
    }
    events.sort_unstable();
    Ok((events, columns))
}

fn argument(parser: &mut Parser<'_>) -> Result<String, ParserError> {
    match parser.peek_token().token {
        Token::Word(_) => Ok(fold(&parser.parse_identifier()?)),
        Token::Number(digits, _) => {
            parser.advance_token();
            Ok(digits)
        }
        _ => text(parser, "a constant"),
    }
}

pub(super) fn name_on_table(parser: &mut Parser<'_>) -> Result<TriggerName, ParserError> {
    let trigger = fold(&parser.parse_identifier()?);
    expect(parser, "on")?;
    Ok(TriggerName { trigger, table: parser.parse_object_name(false)? })
}

/// What follows ALTER TRIGGER.
pub(super) fn alter(parser: &mut Parser<'_>) -> Result<Parsed, ParserError> {
    let name = name_on_table(parser)?;
    if !words(parser, &["rename", "to"]) {
        return Ok(object(unsupported(parser, "ALTER TRIGGER other than RENAME")));
    }
    Ok(Command::RenameTrigger(name, fold(&parser.parse_identifier()?)).parsed())
}

/// What follows DROP TRIGGER. Nothing depends on a trigger, so CASCADE has no effect.
pub(super) fn drop(parser: &mut Parser<'_>) -> Result<Parsed, ParserError> {
    let if_exists = words(parser, &["if", "exists"]);
    let name = name_on_table(parser)?;
    let _ = words(parser, &["cascade"]) || words(parser, &["restrict"]);
    Ok(Command::DropTrigger(name, if_exists).parsed())
}
