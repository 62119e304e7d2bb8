//! Finds the position of an error in the text of a statement.
//!
//! The code that reports a missing table, column or function knows its name, but not where it was
//! written. This module searches the statement's tokens for the name, and takes the first
//! occurrence that can be such an object. An operator gets a position only if it occurs once.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use meridian_sql_types::{SqlError, SqlState};

use crate::tokens::{Offsets, tokenize};

/// What stands in front of a table's name.
const BEFORE_TABLES: [Keyword; 6] =
    [Keyword::FROM, Keyword::JOIN, Keyword::INTO, Keyword::UPDATE, Keyword::USING, Keyword::ONLY];

fn is(token: &Token, name: &str) -> bool {
    match token {
        Token::Word(word) if word.quote_style.is_some() => word.value == name,
        Token::Word(word) => word.value.to_lowercase() == name,
        operator => operator.to_string() == name,
    }
}

/// The place of the name that the error is about, in characters from 1.
pub(crate) fn of(error: &SqlError, sql: &str) -> Option<usize> {
    let tokens = tokenize(sql).ok()?;
    let solid: Vec<&TokenWithSpan> =
        tokens.iter().filter(|token| !matches!(token.token, Token::Whitespace(_))).collect();
    let found = find(error.sqlstate, &error.name, &solid).or_else(|| {
        // It may have got its table's name on the way.
        find(error.sqlstate, error.name.last().map(std::slice::from_ref)?, &solid)
    })?;
    Some(Offsets::new(sql).character(sql, solid[found].span.start))
}

fn find(code: SqlState, name: &[String], tokens: &[&TokenWithSpan]) -> Option<usize> {
    let length = (2 * name.len()).checked_sub(1)?;
    let before = |at: usize| at.checked_sub(1).map(|at| &tokens[at].token);
    let places: Vec<usize> = (0..(tokens.len() + 1).saturating_sub(length))
        .filter(|at| before(*at) != Some(&Token::Period))
        .filter(|at| {
            let parts = tokens[*at..*at + length].iter().map(|token| &token.token);
            parts.enumerate().all(|(part, token)| match part % 2 {
                0 => is(token, &name[part / 2]),
                _ => *token == Token::Period,
            })
        })
        .collect();
    if let [place, others @ ..] = places.as_slice()
        && !matches!(tokens[*place].token, Token::Word(_))
    {
        return others.is_empty().then_some(*place);
    }
    let fits = |at: &usize| {
        let after = tokens.get(at + length).map(|token| &token.token);
        match (code, before(*at)) {
            (SqlState::UNDEFINED_FUNCTION, _) => after == Some(&Token::LParen),
            (SqlState::UNDEFINED_TABLE, Some(Token::Word(word))) => {
                BEFORE_TABLES.contains(&word.keyword)
            }
            (SqlState::UNDEFINED_TABLE, _) => false,
            (_, Some(Token::Word(word))) if word.keyword == Keyword::AS => false,
            _ => !matches!(after, Some(Token::LParen | Token::Period)),
        }
    };
    places.iter().find(|at| fits(at)).or(places.first()).copied()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_first_place_counts_that_fits() {
        let (column, table) = (SqlState::UNDEFINED_COLUMN, SqlState::UNDEFINED_TABLE);
        for (code, name, sql, place) in [
            (column, "a", "select 'a', b.a, a(1), \"A\", 1 as a, A from t", 37),
            (column, "t.a", "select a, T.a from t", 11),
            (column, "t.a", "update t set a = 1", 14),
            (column, "A", "select a, \"A\"", 11),
            (table, "t", "select t.a from u, t", 8),
            (table, "t", "select t.a, t from t", 20),
            (table, "s.t", "insert into s.t select 1", 13),
            (SqlState::UNDEFINED_FUNCTION, "f", "select f, 'ä', f (1)", 16),
            (SqlState::UNDEFINED_FUNCTION, "f", "select f, 'ä',\nf (1)", 16),
            (SqlState::UNDEFINED_FUNCTION, "||", "select 1 || 2", 10),
        ] {
            let error = SqlError::new(code, "").name(name.split('.'));
            assert_eq!(of(&error, sql), Some(place), "{name} in {sql}");
        }
        let error = SqlError::new(column, "").name(["b"]);
        assert_eq!(of(&error, "select 1"), None);
        assert_eq!(of(&error, ""), None);
        let operator = SqlError::new(SqlState::UNDEFINED_FUNCTION, "").name(["+"]);
        assert_eq!(of(&operator, "select 1 + 2 + true"), None);
        assert_eq!(of(&SqlError::new(column, ""), "select 1"), None);
    }
}
