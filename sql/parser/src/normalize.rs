//! A statement without its constants, as `pg_stat_statements` groups and shows it.

use std::hash::{DefaultHasher, Hash, Hasher};

use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::tokenizer::{Span, Token, TokenWithSpan};

use crate::tokens::{Offsets, tokenize};

/// A longer text is cut off, in bytes.
const MAX_LENGTH: usize = 4_096;

fn keyword(token: &Token) -> Keyword {
    match token {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

/// Whether a minus after this token is a sign, and not a subtraction.
fn expects_operand(token: &Token) -> bool {
    use Keyword::{AND, BETWEEN, ELSE, OR, SELECT, THEN, WHEN, WHERE};
    match token {
        Token::Word(word) => {
            matches!(word.keyword, AND | BETWEEN | ELSE | OR | SELECT | THEN | WHEN | WHERE)
        }
        Token::RParen | Token::RBracket | Token::Number(..) | Token::Placeholder(_) => false,
        other => !is_string(other),
    }
}

fn is_string(token: &Token) -> bool {
    matches!(
        token,
        Token::SingleQuotedString(_)
            | Token::DollarQuotedString(_)
            | Token::EscapedStringLiteral(_)
            | Token::UnicodeStringLiteral(_)
            | Token::NationalStringLiteral(_)
            | Token::HexStringLiteral(_)
            | Token::SingleQuotedByteStringLiteral(_)
    )
}

/// The tokens other than white space and comments, with `None` for a constant. The positions of
/// ORDER BY and GROUP BY and the modifiers of types are not constants.
fn shape(tokens: &[TokenWithSpan]) -> impl Iterator<Item = (Option<&Token>, Span)> {
    use Keyword::{ASC, BY, CHAR, DECIMAL, DESC, NUMERIC, VARCHAR, VARYING};
    let mut solid = tokens
        .iter()
        .filter(|it| !matches!(it.token, Token::Whitespace(_) | Token::EOF))
        .peekable();
    let (mut previous, mut keeps_numbers) = (&Token::EOF, false);
    std::iter::from_fn(move || {
        let first = solid.next()?;
        let is_sign = first.token == Token::Minus && expects_operand(previous);
        let last =
            solid.next_if(|it| is_sign && matches!(it.token, Token::Number(..))).unwrap_or(first);
        let is_number = matches!(last.token, Token::Number(..));
        keeps_numbers = match (&last.token, keyword(&last.token)) {
            (Token::LParen, _) => {
                matches!(keyword(previous), CHAR | DECIMAL | NUMERIC | VARCHAR | VARYING)
            }
            (Token::Comma | Token::Number(..), _) | (_, ASC | DESC) => keeps_numbers,
            (_, word) => word == BY,
        };
        previous = &last.token;
        let is_constant = is_string(previous) || is_number && !keeps_numbers;
        Some(((!is_constant).then_some(previous), Span::new(first.span.start, last.span.end)))
    })
}

/// A hash that ignores constants, layout and the case of unquoted words.
pub(crate) fn fingerprint(tokens: &[TokenWithSpan]) -> u64 {
    let mut hasher = DefaultHasher::new();
    for (token, _) in shape(tokens) {
        match token {
            Some(Token::Word(word)) if word.quote_style.is_none() => {
                word.value
                    .bytes()
                    .chain([0])
                    .for_each(|it| hasher.write_u8(it.to_ascii_lowercase()));
            }
            other => other.hash(&mut hasher),
        }
    }
    hasher.finish()
}

/// The text with `$1`, `$2`, ... for its constants, numbered after its own parameters.
pub(crate) fn text(sql: &str) -> String {
    let Ok(tokens) = tokenize(sql) else { return String::new() };
    let parameter = |it: &TokenWithSpan| match &it.token {
        Token::Placeholder(name) => name.strip_prefix('$')?.parse::<u32>().ok(),
        _ => None,
    };
    let first = u64::from(tokens.iter().filter_map(parameter).max().unwrap_or(0)) + 1;
    let (offsets, mut text, mut copied) = (Offsets::new(sql), String::new(), 0);
    for (number, (_, span)) in (first..).zip(shape(&tokens).filter(|(token, _)| token.is_none())) {
        text += sql.get(copied..offsets.byte(sql, span.start)).unwrap_or_default();
        text += &format!("${number}");
        copied = offsets.byte(sql, span.end);
        if text.len() > MAX_LENGTH {
            break;
        }
    }
    text += sql.get(copied..).unwrap_or_default();
    text[..text.floor_char_boundary(MAX_LENGTH)].to_owned()
}

#[cfg(test)]
mod tests {
    use crate::parse_one;

    #[test]
    fn constants_become_parameters() {
        for (sql, expected) in [
            ("SELECT 'ä', a - 1, b + -2.5, $2, E'\\''", "SELECT $3, a - $4, b + $5, $2, $6"),
            (
                "SELECT 1::numeric(4, 2), b ORDER BY 2 DESC, 1 LIMIT 9",
                "SELECT $1::numeric(4, 2), b ORDER BY 2 DESC, 1 LIMIT $2",
            ),
            ("ALTER ROLE a PASSWORD 'secret'", "ALTER ROLE a PASSWORD $1"),
        ] {
            assert_eq!(parse_one(sql).unwrap().normalized(), expected);
        }
    }

    #[test]
    fn only_the_shape_decides_the_fingerprint() {
        let of = |sql| parse_one(sql).unwrap().fingerprint();
        assert_eq!(of("UPDATE t SET a = a + 5"), of("update T /* x */ set a=a + -7;"));
        assert_ne!(of("UPDATE t SET a = a + 5"), of("UPDATE t SET a = a - 5"));
        assert_ne!(of("SELECT a b"), of("SELECT ab"));
    }
}
