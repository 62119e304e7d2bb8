//! An upper bound on the depth of the tree that the parser builds from tokens.
//!
//! sqlparser limits its recursion for parentheses and prefix operators. It builds chains such as
//! `1 + 1 + ...` and `... UNION ...` in a loop, and these are as deep as they are long. Each level
//! of such a chain takes an operator or a keyword, so counting those bounds the depth. The bound is
//! coarse and the limit generous: [`syntax`](super::syntax) applies the exact limits.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use meridian_sql_types::SqlError;

use super::too_complex;

/// The most tokens in a statement, not counting white space.
const MAX_TOKENS: usize = 10_000_000;
/// The largest bound accepted.
const MAX_LEVELS: usize = 10_000;

/// The levels counted for brackets, and for the types and intervals that the parser nests without
/// a limit of its own.
const NESTING: usize = 32;

/// The tokens between a pair of brackets, as far as they were read. Commas divide them into items.
#[derive(Default)]
struct Group {
    /// UNION and its kin, whose chain continues across commas.
    set_operations: usize,
    /// The deepest of the finished items.
    deepest_item: usize,
    /// The operators and keywords of the current item.
    operators: usize,
    /// The deepest group inside the current item.
    deepest_inner: usize,
}

impl Group {
    fn depth(&self) -> usize {
        self.set_operations + self.deepest_item.max(self.operators + self.deepest_inner)
    }

    fn end_item(&mut self) {
        self.deepest_item = self.deepest_item.max(self.operators + self.deepest_inner);
        (self.operators, self.deepest_inner) = (0, 0);
    }

    /// The group around this one, after this one has ended.
    fn close(&self, mut outer: Self) -> Self {
        outer.deepest_inner = outer.deepest_inner.max(self.depth() + NESTING);
        outer
    }
}

/// Refuses tokens that are too many, or from which the parser might build too deep a tree.
pub(crate) fn check(tokens: &[TokenWithSpan]) -> Result<(), SqlError> {
    let solid = tokens.iter().map(|token| &token.token);
    let solid = solid.filter(|token| !matches!(token, Token::Whitespace(_)));
    let (mut outer, mut group) = (Vec::new(), Group::default());
    let mut previous = &Token::EOF;
    for (count, token) in solid.enumerate() {
        match token {
            Token::LParen | Token::LBracket | Token::LBrace => {
                group.operators += levels(previous, token);
                outer.push(std::mem::take(&mut group));
            }
            Token::RParen | Token::RBracket | Token::RBrace => {
                if let Some(outer) = outer.pop() {
                    group = group.close(outer);
                }
            }
            Token::Comma => group.end_item(),
            _ if is_set_operator(keyword(token)) => group.set_operations += 1,
            // No expression continues across `UNION SELECT` or `ALL SELECT`.
            _ if keyword(token) == Keyword::SELECT
                && (is_set_operator(keyword(previous)) || keyword(previous) == Keyword::ALL) =>
            {
                group.end_item();
            }
            _ => group.operators += levels(previous, token),
        }
        check_levels(group.depth() + outer.len() * NESTING)?;
        if count >= MAX_TOKENS {
            return Err(too_complex(format!("It has more than {MAX_TOKENS} tokens.")));
        }
        previous = token;
    }
    // The parser builds a tree, and drops it, before it misses a closing bracket.
    check_levels(outer.into_iter().rev().fold(group, |inner, outer| inner.close(outer)).depth())
}

fn check_levels(levels: usize) -> Result<(), SqlError> {
    if levels > MAX_LEVELS {
        return Err(too_complex("Operators, brackets or set operations are nested too deeply."));
    }
    Ok(())
}

fn keyword(token: &Token) -> Keyword {
    match token {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

fn is_set_operator(keyword: Keyword) -> bool {
    matches!(keyword, Keyword::UNION | Keyword::EXCEPT | Keyword::INTERSECT | Keyword::MINUS)
}

/// How many levels a token can add to its item.
fn levels(previous: &Token, token: &Token) -> usize {
    match token {
        // `int[][]...` and `ARRAY<ARRAY<...`
        Token::LBracket if *previous == Token::RBracket => NESTING,
        Token::Lt if keyword(previous) == Keyword::ARRAY => NESTING,
        Token::Word(word) => match word.keyword {
            // The branches of CASE are a list.
            Keyword::NoKeyword | Keyword::WHEN | Keyword::THEN => 0,
            // `INTERVAL INTERVAL ...`
            Keyword::INTERVAL if matches!(previous, Token::Word(_) | Token::RParen) => 8,
            _ => 1,
        },
        Token::EOF
        | Token::LParen
        | Token::Number(..)
        | Token::SingleQuotedString(_)
        | Token::DollarQuotedString(_)
        | Token::EscapedStringLiteral(_)
        | Token::Placeholder(_)
        | Token::Period => 0,
        _ => 1,
    }
}
