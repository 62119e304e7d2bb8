//! `CREATE TABLE t (LIKE source INCLUDING ...)`. sqlparser's tree has no place for the clause among the
//! columns, so it is a column with the reserved name LIKE, whose type is the source.

use datafusion::sql::sqlparser::ast::{ColumnDef, ColumnOption, DataType, ObjectName};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::overriding::is;

const PROPERTIES: [&str; 10] = [
    "all",
    "comments",
    "compression",
    "constraints",
    "defaults",
    "generated",
    "identity",
    "indexes",
    "statistics",
    "storage",
];

/// A LIKE clause.
#[derive(Clone, Copy, Debug)]
pub struct Like<'c> {
    /// The relation or type whose columns are copied.
    pub source: &'c ObjectName,
    column: &'c ColumnDef,
}

impl<'c> Like<'c> {
    /// The clause that an element of CREATE TABLE is, unless it is a column.
    #[must_use]
    pub fn of(column: &'c ColumnDef) -> Option<Self> {
        let DataType::Custom(source, _) = &column.data_type else { return None };
        (column.name.quote_style.is_none() && column.name.value.eq_ignore_ascii_case("like"))
            .then_some(Self { source, column })
    }

    /// Whether a property, such as `defaults`, is copied. The last option that names it decides.
    #[must_use]
    pub fn includes(self, property: &str) -> bool {
        let mut options = self.column.options.iter().rev().map(|it| it.option.to_string());
        let decision = options.find_map(|option| {
            let (verb, named) = option.split_once(' ')?;
            [property, "all"].contains(&named).then_some(verb == "including")
        });
        decision.unwrap_or(false)
    }
}

/// Keeps a source such as `text` from being read as a built-in type.
pub(crate) fn plain_sources(tokens: &mut [TokenWithSpan]) {
    let mut solid = tokens.iter_mut().filter(|it| !matches!(it.token, Token::Whitespace(_)));
    if !solid.next().is_some_and(|first| is(first, "create")) {
        return;
    }
    let (mut begins_element, mut follows_like) = (false, false);
    for token in solid {
        if let (true, Token::Word(source)) = (follows_like, &mut token.token) {
            source.keyword = Keyword::NoKeyword;
        }
        follows_like = begins_element && is(token, "like");
        begins_element = matches!(token.token, Token::LParen | Token::Comma);
    }
}

fn one_of(parser: &mut Parser<'_>, words: &[&'static str]) -> Option<&'static str> {
    let found = words.iter().copied().find(|it| is(parser.peek_token_ref(), it));
    found.inspect(|_| parser.advance_token())
}

/// `{INCLUDING | EXCLUDING} property`, if that follows.
pub(super) fn option(parser: &mut Parser<'_>) -> Result<Option<ColumnOption>, ParserError> {
    let Some(verb) = one_of(parser, &["including", "excluding"]) else { return Ok(None) };
    let Some(property) = one_of(parser, &PROPERTIES) else {
        return parser.expected_ref("a property of a table", parser.peek_token_ref());
    };
    let tokens = [verb, property].map(|word| Token::make_word(word, None));
    Ok(Some(ColumnOption::DialectSpecific(tokens.into())))
}
