//! CREATE and DROP EXTENSION.

use datafusion::sql::sqlparser::parser::{Parser, ParserError};

use super::command::{Command, Parsed};
use super::control::words;
use super::definition::text;
use crate::identifier::fold;

/// CREATE EXTENSION.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct NewExtension {
    /// The extension's name.
    pub name: String,
    /// IF NOT EXISTS.
    pub if_not_exists: bool,
    /// SCHEMA.
    pub schema: Option<String>,
    /// VERSION.
    pub version: Option<String>,
}

/// DROP EXTENSION.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct DropExtensions {
    /// The extensions' names.
    pub names: Vec<String>,
    /// IF EXISTS.
    pub if_exists: bool,
    /// CASCADE.
    pub cascade: bool,
}

fn name(parser: &mut Parser<'_>) -> Result<String, ParserError> {
    parser.parse_identifier().map(|it| fold(&it))
}

/// What follows CREATE EXTENSION.
pub(super) fn create(parser: &mut Parser<'_>) -> Result<Parsed, ParserError> {
    let if_not_exists = words(parser, &["if", "not", "exists"]);
    let mut new = NewExtension { name: name(parser)?, if_not_exists, ..NewExtension::default() };
    let _ = words(parser, &["with"]);
    loop {
        if words(parser, &["schema"]) {
            new.schema = Some(name(parser)?);
        } else if words(parser, &["version"]) {
            new.version = Some(text(parser, "a version").or_else(|_| name(parser))?);
        } else if !words(parser, &["cascade"]) {
            return Ok(Command::CreateExtension(new).parsed());
        }
    }
}

/// What follows DROP EXTENSION.
pub(super) fn drop(parser: &mut Parser<'_>) -> Result<Parsed, ParserError> {
    let if_exists = words(parser, &["if", "exists"]);
    let names = parser.parse_comma_separated(name)?;
    let cascade = !words(parser, &["restrict"]) && words(parser, &["cascade"]);
    Ok(Command::DropExtensions(DropExtensions { names, if_exists, cascade }).parsed())
}
