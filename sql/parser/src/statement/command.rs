//! The statements that [`Kind`] cannot express, because it is released and gains no variants.

use std::sync::Arc;

use datafusion::sql::sqlparser::ast::{DataType, Ident, ObjectName};
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::Kind;
use super::control::{expect, words};
use super::definition::{Definition, text};
use super::extension::{self, DropExtensions, NewExtension};
use super::object::{ObjectKind, ObjectStatement, object_name, unsupported};
use super::routine::{self, DropRoutines, NewFunction};
use super::trigger::{self, NewTrigger, TriggerName};
use super::types::{self, DomainChange};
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
    /// CREATE TYPE of a composite type, with its attributes.
    CreateComposite(ObjectName, Vec<(Ident, DataType)>),
    /// ALTER DOMAIN, unless it changes the name or the owner.
    AlterDomain(ObjectName, DomainChange),
    /// ALTER TABLE ... ALTER CONSTRAINT: the table, the constraint, and whether that is initially
    /// deferred if it is deferrable.
    AlterConstraint(ObjectName, String, Option<bool>),
    /// CREATE EXTENSION.
    CreateExtension(NewExtension),
    /// DROP EXTENSION.
    DropExtensions(DropExtensions),
    /// DROP FUNCTION or PROCEDURE that gives the types of some parameters.
    DropRoutines(DropRoutines),
    /// COMMENT ON; `None` removes the comment.
    Comment(CommentTarget, Option<String>),
}

/// What a [`Command::Comment`] is on.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum CommentTarget {
    /// A routine, a type or a domain.
    Object(ObjectKind, ObjectName),
    /// A trigger.
    Trigger(TriggerName),
    /// An extension.
    Extension(String),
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
            Self::CreateComposite(..) => "CREATE TYPE",
            Self::AlterDomain(..) => "ALTER DOMAIN",
            Self::AlterConstraint(..) => "ALTER TABLE",
            Self::CreateExtension(_) => "CREATE EXTENSION",
            Self::DropExtensions(_) => "DROP EXTENSION",
            Self::DropRoutines(own) if own.are_procedures => "DROP PROCEDURE",
            Self::DropRoutines(_) => "DROP FUNCTION",
            Self::Comment(..) => "COMMENT",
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
    } else if words(parser, &["create", "extension"]) {
        extension::create(parser)?
    } else if words(parser, &["drop", "extension"]) {
        extension::drop(parser)?
    } else if let Some(target) = comment_target(parser)? {
        expect(parser, "is")?;
        let text = (!words(parser, &["null"])).then(|| text(parser, "a text or NULL"));
        Command::Comment(target, text.transpose()?).parsed()
    } else if let Some(table) = altered_table(parser)? {
        alter_constraint(parser, table)?
    } else {
        return types::parse(parser);
    }))
}

/// Reads the first words of a statement and a name, if `follows` accepts what comes next. Otherwise
/// it consumes no tokens.
pub(super) fn opening(
    parser: &mut Parser<'_>,
    first: &[&str],
    follows: impl Fn(&mut Parser<'_>) -> bool,
) -> Result<Option<ObjectName>, ParserError> {
    parser.maybe_parse(|parser| {
        let name = words(parser, first).then(|| parser.parse_object_name(false)).transpose()?;
        name.filter(|_| follows(parser)).ok_or_else(|| ParserError::ParserError(String::new()))
    })
}

/// `ALTER TABLE [ONLY] t ALTER CONSTRAINT`
fn altered_table(parser: &mut Parser<'_>) -> Result<Option<ObjectName>, ParserError> {
    let follows = |parser: &mut Parser<'_>| words(parser, &["alter", "constraint"]);
    match opening(parser, &["alter", "table", "only"], follows)? {
        None => opening(parser, &["alter", "table"], follows),
        found => Ok(found),
    }
}

/// `name [[NOT] DEFERRABLE] [INITIALLY {DEFERRED | IMMEDIATE}]`
fn alter_constraint(parser: &mut Parser<'_>, table: ObjectName) -> Result<Parsed, ParserError> {
    let (name, mut deferrable, mut deferred) = (fold(&parser.parse_identifier()?), None, false);
    loop {
        if words(parser, &["deferrable"]) {
            deferrable = Some(true);
        } else if words(parser, &["not", "deferrable"]) {
            deferrable = Some(false);
        } else if words(parser, &["initially", "deferred"]) {
            deferred = true;
        } else if !words(parser, &["initially", "immediate"]) {
            break;
        }
    }
    if deferred && deferrable == Some(false) {
        return parser.expected_ref("DEFERRABLE", parser.peek_token_ref());
    }
    let deferral = (deferred || deferrable == Some(true)).then_some(deferred);
    Ok(Command::AlterConstraint(table, name, deferral).parsed())
}

/// `COMMENT ON` and its object, if that is one which [`Definition::Comment`] cannot name.
fn comment_target(parser: &mut Parser<'_>) -> Result<Option<CommentTarget>, ParserError> {
    use ObjectKind::{Domain, Function, Procedure, Routine, Type};
    let mut kinds = [Function, Procedure, Routine, Type, Domain].into_iter();
    Ok(Some(if let Some(kind) = kinds.find(|it| words(parser, &["comment", "on", it.name()])) {
        CommentTarget::Object(kind, object_name(parser)?)
    } else if words(parser, &["comment", "on", "trigger"]) {
        CommentTarget::Trigger(trigger::name_on_table(parser)?)
    } else if words(parser, &["comment", "on", "extension"]) {
        CommentTarget::Extension(fold(&parser.parse_identifier()?))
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
