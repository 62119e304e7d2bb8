//! `ON CONFLICT (expression, ...) WHERE predicate`, of which sqlparser knows only plain columns.
//!
//! Such a target is replaced in the tokens by one quoted name, which holds a query with its expressions
//! and its predicate.

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::overriding::is;

/// What such a name begins with. No user can write it by accident.
pub(crate) const MARK: &str = "\u{1}SELECT ";

fn text(tokens: &[TokenWithSpan]) -> String {
    let written = |token: &TokenWithSpan| match &token.token {
        Token::Whitespace(_) => " ".to_owned(),
        Token::SingleQuotedString(text) => format!("'{}'", text.replace('\'', "''")),
        other => other.to_string(),
    };
    tokens.iter().map(written).collect()
}

/// Replaces the targets that have more than columns.
pub(crate) fn fold_targets(tokens: &mut Vec<TokenWithSpan>) {
    let solid = |tokens: &[TokenWithSpan], from: usize| {
        (from..tokens.len()).find(|at| !matches!(tokens[*at].token, Token::Whitespace(_)))
    };
    for at in (0..tokens.len()).rev() {
        if !is(&tokens[at], "on") {
            continue;
        }
        let Some(conflict) = solid(tokens, at + 1).filter(|next| is(&tokens[*next], "conflict"))
        else {
            continue;
        };
        let Some(open) =
            solid(tokens, conflict + 1).filter(|next| tokens[*next].token == Token::LParen)
        else {
            continue;
        };
        let mut depth = 0;
        let close = (open..tokens.len()).find(|at| {
            depth += i32::from(tokens[*at].token == Token::LParen)
                - i32::from(tokens[*at].token == Token::RParen);
            depth == 0
        });
        let Some((close, end)) = close
            .zip((open..tokens.len()).find(|at| is(&tokens[*at], "do")))
            .filter(|(close, end)| close < end)
        else {
            continue;
        };
        let is_plain = |token: &TokenWithSpan| {
            matches!(token.token, Token::Word(_) | Token::Comma | Token::Whitespace(_))
        };
        if solid(tokens, close + 1) == Some(end) && tokens[open + 1..close].iter().all(is_plain) {
            continue;
        }
        let query =
            format!("{MARK}{}{}", text(&tokens[open + 1..close]), text(&tokens[close + 1..end]));
        let (name, close) = (
            TokenWithSpan::new(Token::make_word(&query, Some('"')), tokens[open].span),
            tokens[close].clone(),
        );
        tokens.splice(open + 1..end, [name, close]);
    }
}
