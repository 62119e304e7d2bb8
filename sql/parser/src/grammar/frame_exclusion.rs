//! The EXCLUDE clause of a window frame.
//!
//! Neither sqlparser's windows nor DataFusion's have a field for it. The parser records it as a constant
//! key of PARTITION BY, which divides no rows and reaches the plan unchanged.

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::overriding::is;

/// The rows that are left out of a frame.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
#[non_exhaustive]
pub struct Exclusion {
    /// The current row.
    pub current: bool,
    /// Its peers in the window's order.
    pub ties: bool,
}

const MARK: &str = "\u{1}exclude ";

const CLAUSES: [(&str, Exclusion); 4] = [
    ("current row", Exclusion { current: true, ties: false }),
    ("group", Exclusion { current: true, ties: true }),
    ("ties", Exclusion { current: false, ties: true }),
    ("no others", Exclusion { current: false, ties: false }),
];

impl Exclusion {
    /// The clause that a constant key of PARTITION BY records, if any.
    #[must_use]
    pub fn of_key(key: &str) -> Option<Self> {
        let words = key.strip_prefix(MARK)?;
        CLAUSES.iter().find(|(known, _)| *known == words).map(|(_, exclusion)| *exclusion)
    }
}

/// Replaces the clauses by their keys, and returns whether there were any.
pub(crate) fn record(tokens: &mut Vec<TokenWithSpan>) -> bool {
    if !tokens.iter().any(|token| is(token, "exclude")) {
        return false;
    }
    let (mut kept, mut opened, mut found) = (Vec::new(), Vec::new(), false);
    for token in tokens.drain(..) {
        if token.token == Token::LParen {
            opened.push(kept.len() + 1);
        } else if token.token == Token::RParen
            && let Some(start) = opened.pop()
        {
            found |= record_last(&mut kept, start).is_some();
        }
        kept.push(token);
    }
    *tokens = kept;
    found
}

/// Does so for the tokens from `start` on, if they are a window that ends with a clause.
fn record_last(tokens: &mut Vec<TokenWithSpan>, start: usize) -> Option<()> {
    let mut solid =
        (start..tokens.len()).filter(|at| !matches!(tokens[*at].token, Token::Whitespace(_)));
    let (words, clause) = CLAUSES.iter().find_map(|(words, _)| {
        let mut backwards = solid.clone().rev();
        for word in words.rsplit(' ') {
            backwards.next().filter(|at| is(&tokens[*at], word))?;
        }
        let clause = backwards.next().filter(|at| is(&tokens[*at], "exclude"))?;
        let bound = &tokens[backwards.next()?];
        ["preceding", "following", "row"]
            .iter()
            .any(|end| is(bound, end))
            .then_some((words, clause))
    })?;
    let is_name = |at: usize| matches!(&tokens[at].token, Token::Word(it) if it.keyword == Keyword::NoKeyword);
    let first = solid.find(|at| !is_name(*at))?;
    let (key, span) = (Token::SingleQuotedString(format!("{MARK}{words}")), tokens[clause].span);
    // DataFusion drops a key that is a bare literal.
    let key = vec![key, Token::DoubleColon, Token::make_keyword("TEXT")];
    let (at, added) = match is(&tokens[first], "partition") {
        true => (solid.next()? + 1, [key, vec![Token::Comma]].concat()),
        false => (first, [["PARTITION", "BY"].map(Token::make_keyword).to_vec(), key].concat()),
    };
    tokens.truncate(clause);
    tokens.splice(at..at, added.into_iter().map(|token| TokenWithSpan::new(token, span)));
    Some(())
}
