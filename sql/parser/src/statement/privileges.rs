//! GRANT, REVOKE and CREATE DATABASE.

use datafusion::sql::sqlparser::ast::{Ident, ObjectName};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::control::{expect, words};
use super::object::{ObjectKind, ObjectStatement, object_name, unsupported};
use super::role;
use crate::identifier::fold;

/// GRANT or REVOKE.
#[derive(Clone, Debug)]
#[expect(clippy::struct_excessive_bools, reason = "they are independent clauses")]
pub struct Privileges {
    /// Whether it is GRANT.
    pub grants: bool,
    /// WITH GRANT OPTION, or GRANT OPTION FOR.
    pub grant_option: bool,
    /// CASCADE.
    pub cascade: bool,
    /// The privileges in lower case; none for ALL.
    pub names: Vec<String>,
    /// The kind of the objects.
    pub kind: ObjectKind,
    /// ALL ... IN SCHEMA: `objects` are schemas.
    pub in_schemas: bool,
    /// The objects.
    pub objects: Vec<ObjectName>,
    /// The roles, or PUBLIC.
    pub roles: Vec<Ident>,
}

/// What follows GRANT or REVOKE.
pub(super) fn grant(parser: &mut Parser<'_>, grants: bool) -> Result<ObjectStatement, ParserError> {
    let mut grant_option = !grants && words(parser, &["grant", "option", "for"]);
    let admin_option = !grants && words(parser, &["admin", "option", "for"]);
    let names = if words(parser, &["all", "privileges"]) || words(parser, &["all"]) {
        Vec::new()
    } else {
        parser.parse_comma_separated(|parser| parser.parse_identifier().map(|name| fold(&name)))?
    };
    if parser.peek_token_ref().token == Token::LParen {
        return Ok(unsupported(parser, "a privilege on columns"));
    }
    if !names.is_empty() && !grant_option && (admin_option || !parser.peek_keyword(Keyword::ON)) {
        return role::membership(parser, names, grants, admin_option);
    }
    expect(parser, "on")?;
    let all = [
        ("tables", ObjectKind::Table),
        ("sequences", ObjectKind::Sequence),
        ("functions", ObjectKind::Function),
        ("procedures", ObjectKind::Procedure),
        ("routines", ObjectKind::Routine),
    ];
    let in_schemas =
        all.into_iter().find(|(word, _)| words(parser, &["all", word, "in", "schema"]));
    let kind = in_schemas
        .map(|(_, kind)| kind)
        .or_else(|| ObjectKind::parse(parser))
        .unwrap_or(ObjectKind::Table);
    let objects = parser.parse_comma_separated(object_name)?;
    expect(parser, if grants { "to" } else { "from" })?;
    let roles = parser.parse_comma_separated(Parser::parse_identifier)?;
    grant_option |= grants && words(parser, &["with", "grant", "option"]);
    let cascade = !grants && words(parser, &["cascade"]);
    let _ = !grants && words(parser, &["restrict"]);
    let in_schemas = in_schemas.is_some();
    Ok(ObjectStatement::Privileges(Privileges {
        grants,
        grant_option,
        cascade,
        names,
        kind,
        in_schemas,
        objects,
        roles,
    }))
}

/// A word, a string or a number.
pub(super) fn value(parser: &mut Parser<'_>) -> Result<String, ParserError> {
    match parser.peek_token_ref().token.clone() {
        Token::SingleQuotedString(text) | Token::Number(text, _) => {
            parser.advance_token();
            Ok(text)
        }
        _ => parser.parse_identifier().map(|word| fold(&word)),
    }
}

/// `SET name = value`, or `RESET name` without a value.
pub(super) fn setting(
    parser: &mut Parser<'_>,
) -> Result<Option<(String, Option<String>)>, ParserError> {
    let sets = words(parser, &["set"]);
    if !sets && !words(parser, &["reset"]) {
        return Ok(None);
    }
    let name = parser.parse_object_name(false)?.to_string().to_lowercase();
    let mut given = None;
    if sets {
        if !parser.consume_token(&Token::Eq) {
            expect(parser, "to")?;
        }
        if !words(parser, &["default"]) {
            given = Some(parser.parse_comma_separated(value)?.join(", "));
        }
    }
    Ok(Some((name, given)))
}

/// What follows CREATE DATABASE.
pub(super) fn create_database(parser: &mut Parser<'_>) -> Result<ObjectStatement, ParserError> {
    let (name, mut owner) = (parser.parse_identifier()?, None);
    let _ = words(parser, &["with"]);
    while parser.peek_token_ref().token != Token::EOF {
        let option = value(parser)?;
        let _ = parser.consume_token(&Token::Eq);
        if option == "owner" {
            owner = Some(parser.parse_identifier()?);
            continue;
        }
        let given = value(parser)?.to_lowercase();
        let supported: &[&str] = match option.as_str() {
            "template" => &["template0", "template1"],
            "encoding" => &["utf8", "utf-8", "unicode"],
            "locale" | "lc_collate" | "lc_ctype" => &["c", "posix", "c.utf-8", "c.utf8"],
            "locale_provider" => &["libc"],
            "tablespace" => &["pg_default"],
            _ => &[],
        };
        if given != "default" && !supported.contains(&given.as_str()) {
            return Ok(unsupported(
                parser,
                &format!("CREATE DATABASE with {} {given}", option.to_uppercase()),
            ));
        }
    }
    Ok(ObjectStatement::CreateDatabase { name, owner })
}
