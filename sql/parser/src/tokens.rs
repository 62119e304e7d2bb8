//! Tokenizes a text, and reports syntax errors with PostgreSQL's messages and positions.

use datafusion::sql::sqlparser::parser::ParserError;
use datafusion::sql::sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};
use meridian_sql_types::{SqlError, SqlState};

use crate::continuation;
use crate::grammar::{Grammar, is_printable};
use crate::limits::{self, MAX_RECURSION};

/// The longest text accepted at once, in bytes.
pub const MAX_TEXT: usize = 64 << 20;

/// Splits a text into tokens.
///
/// # Errors
/// `54000` for a text that is too long, `42601` for an invalid token, `0A000` for an escape in a
/// continued string.
pub fn tokenize(sql: &str) -> Result<Vec<TokenWithSpan>, SqlError> {
    if sql.len() > MAX_TEXT {
        let message = format!("statement is longer than {} MiB", MAX_TEXT >> 20);
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            .hint("Split it into several statements."));
    }
    let mut tokens = Tokenizer::new(&Grammar::default(), sql)
        .tokenize_with_location()
        .map_err(|e| syntax_error(sql, 0, &ParserError::TokenizerError(e.to_string())))?;
    continuation::join(&mut tokens)?;
    tokens.iter_mut().for_each(|token| make_printable(&mut token.token));
    Ok(tokens)
}

/// Makes an escape string of a string that sqlparser would print as another one.
///
/// It takes two quotes in a value, or a quote after a backslash, for escaped already. Printed syntax
/// is stored in defaults, constraints and views, and identifies cached plans.
fn make_printable(token: &mut Token) {
    if let Token::SingleQuotedString(text) = token
        && !is_printable(text)
    {
        *token = Token::EscapedStringLiteral(std::mem::take(text));
    }
}

/// Where each line begins, in bytes: the parser speaks of lines and columns.
pub(crate) struct Offsets(Vec<usize>);

impl Offsets {
    pub(crate) fn new(sql: &str) -> Self {
        let later = sql.bytes().enumerate().filter(|&(_, b)| b == b'\n').map(|(at, _)| at + 1);
        Self(std::iter::once(0).chain(later).collect())
    }

    pub(crate) fn byte(&self, sql: &str, location: Location) -> usize {
        let line = usize::try_from(location.line.saturating_sub(1)).unwrap_or(0);
        let Some(&start) = self.0.get(line) else {
            return sql.len();
        };
        let column = usize::try_from(location.column.saturating_sub(1)).unwrap_or(0);
        let rest = sql.get(start..).unwrap_or("");
        rest.char_indices().nth(column).map_or(sql.len(), |(at, _)| start + at)
    }

    /// Counted in characters from 1, as PostgreSQL does.
    pub(crate) fn character(&self, sql: &str, location: Location) -> usize {
        let byte = self.byte(sql, location);
        sql.get(..byte).unwrap_or("").chars().count() + 1
    }
}

/// PostgreSQL's message for what the parser found wrong; `end` is where the statement ends.
pub(crate) fn syntax_error(sql: &str, end: usize, error: &ParserError) -> SqlError {
    let text = match error {
        ParserError::RecursionLimitExceeded => {
            return limits::too_complex(format!(
                "Parentheses, calls and subqueries nest deeper than {MAX_RECURSION} levels."
            ));
        }
        ParserError::TokenizerError(text) | ParserError::ParserError(text) => text,
    };
    let (what, location) = match text.rsplit_once(" at Line: ") {
        Some((what, at)) => (what, parse_location(at)),
        None => (text.as_str(), None),
    };
    let position = location.map(|at| Offsets::new(sql).character(sql, at));
    let found = what.rsplit_once("found: ").map(|(_, found)| found.trim());
    let mut error = match (error, found) {
        (ParserError::TokenizerError(_), _) => {
            let near = position.and_then(|p| rest_of_line(sql, p)).unwrap_or_default();
            let what = what.strip_prefix("Tokenizer error: ").unwrap_or(what);
            SqlError::syntax(match what {
                w if w.contains("string literal") => {
                    format!("unterminated quoted string at or near \"{near}\"")
                }
                w if w.contains("comment") => {
                    format!("unterminated /* comment at or near \"{near}\"")
                }
                w => lower_first(w),
            })
        }
        (_, Some("EOF")) => {
            let end = if end == 0 { sql.len() } else { end };
            let position = sql.get(..end).unwrap_or(sql).chars().count() + 1;
            return SqlError::syntax("syntax error at end of input")
                .position(position)
                .detail(sentence(what));
        }
        (_, Some(found)) => {
            SqlError::syntax(format!("syntax error at or near \"{found}\"")).detail(sentence(what))
        }
        (_, None) => SqlError::syntax(lower_first(what)),
    };
    error.position = position;
    error
}

fn parse_location(text: &str) -> Option<Location> {
    let (line, column) = text.split_once(", Column: ")?;
    let column = column.split(|c: char| !c.is_ascii_digit()).next()?;
    Some(Location { line: line.trim().parse().ok()?, column: column.parse().ok()? })
}

fn rest_of_line(sql: &str, position: usize) -> Option<String> {
    let rest: String = sql.chars().skip(position.saturating_sub(1)).take(40).collect();
    Some(rest.lines().next()?.to_owned())
}

fn lower_first(text: &str) -> String {
    let mut characters = text.chars();
    characters
        .next()
        .map_or_else(String::new, |first| first.to_lowercase().chain(characters).collect())
}

fn sentence(text: &str) -> String {
    let text = text.strip_prefix("sql parser error: ").unwrap_or(text);
    format!("{text}.")
}
