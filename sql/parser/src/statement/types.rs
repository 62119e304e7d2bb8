//! ALTER DOMAIN, and CREATE TYPE of a composite type.

use datafusion::sql::sqlparser::ast::{DataType, Expr, Ident, ObjectName};
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::command::{Command, Parsed, object, opening};
use super::control::{expect, is_next, words};
use super::object::unsupported;
use crate::identifier::fold;

/// What ALTER DOMAIN does.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum DomainChange {
    /// SET DEFAULT, or DROP DEFAULT.
    Default(Option<Box<Expr>>),
    /// SET NOT NULL, or DROP NOT NULL.
    NotNull(bool),
    /// ADD CHECK, with its name.
    AddCheck(Option<Ident>, Box<Expr>),
    /// DROP CONSTRAINT, and whether it has IF EXISTS.
    DropCheck(String, bool),
    /// RENAME CONSTRAINT, with the old and the new name.
    RenameCheck(String, String),
    /// VALIDATE CONSTRAINT.
    ValidateCheck(String),
}

/// The statement, if it is one of these.
pub(super) fn parse(parser: &mut Parser<'_>) -> Result<Option<Parsed>, ParserError> {
    let has_attributes =
        |parser: &mut Parser<'_>| words(parser, &["as"]) && parser.consume_token(&Token::LParen);
    if let Some(name) = opening(parser, &["create", "type"], has_attributes)? {
        let attributes = parser.parse_comma_separated0(attribute, Token::RParen)?;
        parser.expect_token(&Token::RParen)?;
        return Ok(Some(Command::CreateComposite(name, attributes).parsed()));
    }
    let is_own = |parser: &mut Parser<'_>| {
        !(is_next(parser, "owner")
            || words(parser, &["rename", "to"])
            || words(parser, &["set", "schema"]))
    };
    let name = opening(parser, &["alter", "domain"], is_own)?;
    name.map(|name| alter_domain(parser, name)).transpose()
}

fn attribute(parser: &mut Parser<'_>) -> Result<(Ident, DataType), ParserError> {
    Ok((parser.parse_identifier()?, parser.parse_data_type()?))
}

fn alter_domain(parser: &mut Parser<'_>, domain: ObjectName) -> Result<Parsed, ParserError> {
    let name = |parser: &mut Parser<'_>| parser.parse_identifier().map(|it| fold(&it));
    let change = if words(parser, &["set", "default"]) {
        DomainChange::Default(Some(Box::new(parser.parse_expr()?)))
    } else if words(parser, &["drop", "default"]) {
        DomainChange::Default(None)
    } else if words(parser, &["set", "not", "null"]) {
        DomainChange::NotNull(true)
    } else if words(parser, &["drop", "not", "null"]) {
        DomainChange::NotNull(false)
    } else if words(parser, &["drop", "constraint"]) {
        let if_exists = words(parser, &["if", "exists"]);
        let check = name(parser)?;
        let _ = words(parser, &["restrict"]) || words(parser, &["cascade"]);
        DomainChange::DropCheck(check, if_exists)
    } else if words(parser, &["rename", "constraint"]) {
        let old = name(parser)?;
        expect(parser, "to")?;
        DomainChange::RenameCheck(old, name(parser)?)
    } else if words(parser, &["validate", "constraint"]) {
        DomainChange::ValidateCheck(name(parser)?)
    } else {
        expect(parser, "add")?;
        let name = words(parser, &["constraint"]).then(|| parser.parse_identifier()).transpose()?;
        expect(parser, "check")?;
        parser.expect_token(&Token::LParen)?;
        let condition = Box::new(parser.parse_expr()?);
        parser.expect_token(&Token::RParen)?;
        if words(parser, &["not", "valid"]) {
            return Ok(object(unsupported(parser, "NOT VALID")));
        }
        DomainChange::AddCheck(name, condition)
    };
    Ok(Command::AlterDomain(domain, change).parsed())
}
