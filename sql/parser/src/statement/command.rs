//! The statements that [`Kind`] cannot express, because it is released and gains no variants.

use std::sync::Arc;

use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::Kind;
use super::control::words;
use super::definition::{Definition, text};
use super::object::{ObjectStatement, unsupported};
use super::routine::{self, NewFunction};
use super::trigger::{self, NewTrigger, TriggerName};
use crate::identifier::fold;

/// One of these statements.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Command {
    /// DO, with the text of its block.
    Do(String),
    /// CREATE FUNCTION with RETURNS SETOF.
    CreateSetFunction(NewFunction),
    /// CREATE FUNCTION with RETURNS TABLE. The columns are the function's output parameters.
    CreateTableFunction(NewFunction),
    /// CREATE FUNCTION with RETURNS trigger.
    CreateTriggerFunction(NewFunction),
    /// CREATE TRIGGER.
    CreateTrigger(NewTrigger),
    /// ALTER TRIGGER ... RENAME TO.
    RenameTrigger(TriggerName, String),
    /// DROP TRIGGER, and whether it has IF EXISTS.
    DropTrigger(TriggerName, bool),
}

/// A statement as a released [`Kind`], and the command that it is if that cannot express it.
pub(crate) type Parsed = (Kind, Option<Command>);

impl Command {
    /// The command tag.
    #[must_use]
    pub fn tag(&self) -> &'static str {
        match self {
            Self::Do(_) => "DO",
            Self::CreateSetFunction(_)
            | Self::CreateTableFunction(_)
            | Self::CreateTriggerFunction(_) => "CREATE FUNCTION",
            Self::CreateTrigger(_) => "CREATE TRIGGER",
            Self::RenameTrigger(..) => "ALTER TRIGGER",
            Self::DropTrigger(..) => "DROP TRIGGER",
        }
    }

    pub(super) fn parsed(self) -> Parsed {
        (object(ObjectStatement::Unsupported(self.tag().to_owned())).0, Some(self))
    }
}

pub(super) fn object(statement: ObjectStatement) -> Parsed {
    (Kind::Definition(Arc::new(Definition::Object(statement))), None)
}

/// The statement, if it begins like a command.
pub(crate) fn parse(parser: &mut Parser<'_>) -> Result<Option<Parsed>, ParserError> {
    Ok(Some(if words(parser, &["do"]) {
        anonymous_block(parser)?
    } else if words(parser, &["create", "function"]) {
        routine::create_function(parser, false)?
    } else if words(parser, &["create", "or", "replace", "function"]) {
        routine::create_function(parser, true)?
    } else if words(parser, &["create", "trigger"]) {
        trigger::create(parser, false)?
    } else if words(parser, &["create", "or", "replace", "trigger"]) {
        trigger::create(parser, true)?
    } else if words(parser, &["create", "constraint", "trigger"]) {
        object(unsupported(parser, "a constraint trigger"))
    } else if words(parser, &["alter", "trigger"]) {
        trigger::alter(parser)?
    } else if words(parser, &["drop", "trigger"]) {
        trigger::drop(parser)?
    } else {
        return Ok(None);
    }))
}

/// `[LANGUAGE name] text [LANGUAGE name]`
fn anonymous_block(parser: &mut Parser<'_>) -> Result<Parsed, ParserError> {
    let (mut body, mut language) = (None, None);
    while body.is_none() || language.is_none() && parser.peek_token_ref().token != Token::EOF {
        if language.is_none() && words(parser, &["language"]) {
            language = Some(fold(&parser.parse_identifier()?));
        } else if body.is_none() {
            body = Some(text(parser, "the block as a text")?);
        } else {
            break;
        }
    }
    Ok(match language.filter(|it| it != "plpgsql") {
        Some(other) => object(ObjectStatement::Unsupported(format!("DO in language \"{other}\""))),
        None => Command::Do(body.unwrap_or_default()).parsed(),
    })
}
