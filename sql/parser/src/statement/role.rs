//! CREATE ROLE, ALTER ROLE, and GRANT and REVOKE of membership.

use std::fmt;

use datafusion::sql::sqlparser::ast::Ident;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::control::{expect, words};
use super::definition::text;
use super::object::{ObjectStatement, unsupported};
use super::privileges::{setting, value};

/// A password or a verifier, which `Debug` does not show.
#[derive(Clone)]
pub struct Password(pub String);

impl fmt::Debug for Password {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("Password")
    }
}

/// The options of a role; `None` leaves one as it is.
#[derive(Clone, Debug, Default)]
#[expect(missing_docs, reason = "the fields are PostgreSQL's options")]
pub struct RoleOptions {
    pub superuser: Option<bool>,
    pub login: Option<bool>,
    pub createdb: Option<bool>,
    pub createrole: Option<bool>,
    pub inherit: Option<bool>,
    /// An empty one removes the password.
    pub password: Option<Password>,
    pub valid_until: Option<String>,
    pub in_role: Option<Vec<Ident>>,
    pub role: Option<Vec<Ident>>,
    pub admin: Option<Vec<Ident>>,
}

/// GRANT or REVOKE of roles.
#[derive(Clone, Debug)]
pub struct Membership {
    /// Whether it is GRANT.
    pub grants: bool,
    /// WITH ADMIN OPTION, or ADMIN OPTION FOR.
    pub admin_option: bool,
    /// The roles that are granted.
    pub roles: Vec<String>,
    /// Their members.
    pub members: Vec<Ident>,
}

fn once<T>(option: &mut Option<T>, value: T) -> Result<(), ParserError> {
    match option.replace(value) {
        None => Ok(()),
        Some(_) => Err(ParserError::ParserError("conflicting or redundant options".to_owned())),
    }
}

/// The options up to the end of the statement, or the name of one that is not supported.
fn options(
    parser: &mut Parser<'_>,
    creates: bool,
) -> Result<Result<RoleOptions, String>, ParserError> {
    let mut own = RoleOptions::default();
    let names = |parser: &mut Parser<'_>| parser.parse_comma_separated(Parser::parse_identifier);
    let _ = words(parser, &["with"]);
    while parser.peek_token_ref().token != Token::EOF {
        let option = crate::fold(&parser.parse_identifier()?);
        let is_on = !option.starts_with("no");
        match option.as_str() {
            "superuser" | "nosuperuser" => once(&mut own.superuser, is_on)?,
            "login" | "nologin" => once(&mut own.login, is_on)?,
            "createdb" | "nocreatedb" => once(&mut own.createdb, is_on)?,
            "createrole" | "nocreaterole" => once(&mut own.createrole, is_on)?,
            "inherit" | "noinherit" => once(&mut own.inherit, is_on)?,
            "encrypted" | "noreplication" | "nobypassrls" => {}
            "password" if words(parser, &["null"]) => {
                once(&mut own.password, Password(String::new()))?;
            }
            "password" => once(&mut own.password, Password(text(parser, "a password in quotes")?))?,
            "valid" if words(parser, &["until"]) => {
                once(&mut own.valid_until, text(parser, "a timestamp")?)?;
            }
            "in" if creates && (words(parser, &["role"]) || words(parser, &["group"])) => {
                once(&mut own.in_role, names(parser)?)?;
            }
            "role" | "user" if creates => once(&mut own.role, names(parser)?)?,
            "admin" if creates => once(&mut own.admin, names(parser)?)?,
            "connection" if words(parser, &["limit"]) => {
                if !(parser.consume_token(&Token::Minus) && value(parser)? == "1") {
                    return Ok(Err("the role option CONNECTION LIMIT".to_owned()));
                }
            }
            "replication" | "bypassrls" | "unencrypted" => {
                return Ok(Err(format!("the role option {}", option.to_uppercase())));
            }
            "rename" | "in" if !creates => {
                return Ok(Err(format!("ALTER ROLE ... {}", option.to_uppercase())));
            }
            _ => {
                parser.prev_token();
                return parser.expected_ref("a role option", parser.peek_token_ref());
            }
        }
    }
    Ok(Ok(own))
}

/// What follows CREATE ROLE, or CREATE USER if `login` is the default.
pub(super) fn create(parser: &mut Parser<'_>, login: bool) -> Result<ObjectStatement, ParserError> {
    let name = parser.parse_identifier()?;
    Ok(match options(parser, true)? {
        Ok(own) => ObjectStatement::CreateRole(
            name,
            RoleOptions { login: own.login.or(Some(login)), ..own },
        ),
        Err(feature) => unsupported(parser, &feature),
    })
}

/// What follows ALTER ROLE or ALTER USER.
pub(super) fn alter(parser: &mut Parser<'_>) -> Result<ObjectStatement, ParserError> {
    let role = parser.parse_identifier()?;
    if let Some((name, value)) = setting(parser)? {
        return Ok(ObjectStatement::RoleSetting { role, name, value });
    }
    Ok(match options(parser, false)? {
        Ok(own) => ObjectStatement::AlterRole(role, own),
        Err(feature) => unsupported(parser, &feature),
    })
}

/// What follows the roles in GRANT or REVOKE.
pub(super) fn membership(
    parser: &mut Parser<'_>,
    roles: Vec<String>,
    grants: bool,
    admin_option: bool,
) -> Result<ObjectStatement, ParserError> {
    expect(parser, if grants { "to" } else { "from" })?;
    let members = parser.parse_comma_separated(Parser::parse_identifier)?;
    let admin_option = admin_option || grants && words(parser, &["with", "admin", "option"]);
    let _ = !grants && (words(parser, &["cascade"]) || words(parser, &["restrict"]));
    Ok(ObjectStatement::Membership(Membership { grants, admin_option, roles, members }))
}
