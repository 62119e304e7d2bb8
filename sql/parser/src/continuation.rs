//! Joins the parts of a string constant that continues on a later line.
//!
//! In PostgreSQL, `'a'` followed by a line break and `'b'` is the constant `'ab'`. sqlparser would read the
//! second part as an alias.

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan, Whitespace};
use meridian_sql_types::SqlError;

/// Replaces each continued constant with one token that spans all of its parts.
pub(crate) fn join(tokens: &mut Vec<TokenWithSpan>) -> Result<(), SqlError> {
    let mut kept = 0;
    // The position of a constant that only white space and `--` comments have followed.
    let mut open = None;
    let mut after_line_break = false;
    for at in 0..tokens.len() {
        let (before, rest) = tokens.split_at_mut(at);
        let next = &mut rest[0];
        match &next.token {
            Token::Whitespace(Whitespace::Newline) => after_line_break = true,
            Token::Whitespace(Whitespace::MultiLineComment(_)) => open = None,
            Token::Whitespace(_) => {}
            Token::SingleQuotedString(part) if after_line_break && let Some(first) = open => {
                let constant: &mut TokenWithSpan = &mut before[first];
                append(&mut constant.token, part)?;
                constant.span.end = next.span.end;
                (kept, after_line_break) = (first + 1, false);
                continue;
            }
            _ => (open, after_line_break) = (text_of(&mut next.token).map(|_| kept), false),
        }
        if kept != at {
            tokens.swap(kept, at);
        }
        kept += 1;
    }
    tokens.truncate(kept);
    Ok(())
}

fn append(constant: &mut Token, part: &str) -> Result<(), SqlError> {
    // The tokenizer has read the part without the escapes that the first part enables.
    let has_escapes =
        matches!(constant, Token::EscapedStringLiteral(_) | Token::UnicodeStringLiteral(_));
    if has_escapes && part.contains('\\') {
        let message = "a backslash in the continuation of an escape string is not supported";
        return Err(SqlError::unsupported(message).hint("Join the parts with ||."));
    }
    if let Some(text) = text_of(constant) {
        text.push_str(part);
    }
    Ok(())
}

/// The text of a constant that can be continued.
fn text_of(token: &mut Token) -> Option<&mut String> {
    match token {
        Token::SingleQuotedString(text)
        | Token::EscapedStringLiteral(text)
        | Token::UnicodeStringLiteral(text)
        | Token::NationalStringLiteral(text)
        | Token::HexStringLiteral(text)
        | Token::SingleQuotedByteStringLiteral(text) => Some(text),
        _ => None,
    }
}
