//! Operands that sqlparser does not read, or reads as something else.

use datafusion::sql::sqlparser::ast::{CastKind, DataType, Expr, Ident, TypedString, Value};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};

use super::overriding::is;
use crate::limits::MAX_RECURSION;

/// The words with which a query goes on after a part of it in parentheses.
const CONTINUATIONS: [Keyword; 8] = [
    Keyword::UNION,
    Keyword::INTERSECT,
    Keyword::EXCEPT,
    Keyword::ORDER,
    Keyword::LIMIT,
    Keyword::OFFSET,
    Keyword::FETCH,
    Keyword::FOR,
];

/// Database, schema, table and column.
const MAX_NAME_PARTS: usize = 4;

fn keyword(token: &Token) -> Keyword {
    match token {
        Token::Word(word) => word.keyword,
        _ => Keyword::NoKeyword,
    }
}

/// Whether a query begins here that sqlparser would take for an expression: `VALUES (1)` or
/// `(SELECT 1) UNION SELECT 2`.
pub(super) fn begins_query(parser: &Parser) -> bool {
    let at = |place| &parser.peek_nth_token_ref(place).token;
    if keyword(at(0)) == Keyword::VALUES {
        return *at(1) == Token::LParen;
    }
    parser.get_current_token().token == Token::LParen
        && opens_query(parser, 0)
        && after_parentheses(parser, 0).is_some_and(|next| {
            // `array_agg((SELECT 1) ORDER BY x)` is no query.
            CONTINUATIONS[..3].contains(&keyword(&next))
        })
}

/// `((SELECT 1) ORDER BY 1)`: a subquery whose first part has parentheses of its own.
pub(super) fn continued_subquery(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    let begins = parser.peek_token_ref().token == Token::LParen
        && opens_query(parser, 1)
        && after_parentheses(parser, 1).is_some_and(|next| CONTINUATIONS.contains(&keyword(&next)));
    begins.then(|| {
        parser.advance_token();
        let query = parser.parse_query()?;
        parser.expect_token(&Token::RParen).map(|_| Expr::Subquery(query))
    })
}

/// Whether one or more parentheses open `start` tokens ahead, and a query begins inside them.
fn opens_query(parser: &Parser, start: usize) -> bool {
    let at = |place| &parser.peek_nth_token_ref(start + place).token;
    let first = || (1..=MAX_RECURSION).map(at).find(|token| **token != Token::LParen).map(keyword);
    *at(0) == Token::LParen
        && matches!(first(), Some(Keyword::SELECT | Keyword::VALUES | Keyword::WITH))
}

/// `x IN ((SELECT 1), 2)`: a list that begins with a subquery, which sqlparser takes for the only one. What comes
/// behind that tells; to try both would take twice as long for each such list inside of another.
pub(super) fn in_list(parser: &mut Parser, expr: &Expr) -> Option<Result<Expr, ParserError>> {
    let negated = parser.peek_keyword(Keyword::NOT);
    let at = |place| &parser.peek_nth_token_ref(usize::from(negated) + place).token;
    let begins = matches!(at(0), Token::Word(word) if word.keyword == Keyword::IN)
        && *at(1) == Token::LParen
        && opens_query(parser, usize::from(negated) + 2);
    if !begins || !ends_operand(parser, 1) {
        return None;
    }
    let list = |parser: &mut Parser| {
        let _ = parser.parse_keyword(Keyword::NOT);
        parser.expect_keyword_is(Keyword::IN)?;
        parser.expect_token(&Token::LParen)?;
        let list = parser.parse_comma_separated(Parser::parse_expr)?;
        parser.expect_token(&Token::RParen)?;
        Ok(Expr::InList { expr: Box::new(expr.clone()), list, negated })
    };
    Some(list(parser))
}

/// Whether the parentheses that open inside `outer` others enclose one of several operands.
fn ends_operand(parser: &Parser, outer: usize) -> bool {
    after_parentheses(parser, outer)
        .is_some_and(|next| next != Token::RParen && !CONTINUATIONS.contains(&keyword(&next)))
}

/// The token after the next parentheses that open inside `outer` others.
fn after_parentheses(parser: &Parser, outer: usize) -> Option<Token> {
    let tokens = (0..).map(|place| parser.peek_nth_token_no_skip(place).token);
    let mut tokens = tokens
        .take_while(|token| *token != Token::EOF)
        .filter(|token| !matches!(token, Token::Whitespace(_)));
    let mut depth = 0;
    tokens.find(|token| {
        depth += usize::from(*token == Token::LParen);
        depth = depth.saturating_sub(usize::from(*token == Token::RParen));
        *token == Token::RParen && depth == outer
    })?;
    tokens.next()
}

/// `INTERVAL (2) '1.234 s'`, as a cast.
pub(super) fn precise_interval(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    let at = |place| &parser.peek_nth_token_ref(place).token;
    if keyword(at(0)) != Keyword::INTERVAL
        || *at(1) != Token::LParen
        || !matches!(at(4), Token::SingleQuotedString(_))
    {
        return None;
    }
    parser.advance_token();
    Some(parser.parse_optional_precision().and_then(|precision| {
        Ok(Expr::Cast {
            kind: CastKind::DoubleColon,
            expr: Box::new(Expr::Value(parser.parse_value()?)),
            data_type: DataType::Interval { fields: None, precision },
            format: None,
        })
    }))
}

/// `N'text'`, and `bpchar 'text'`, which it stands for and is printed as.
pub(super) fn padded_string(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    let text = match (&parser.peek_token_ref().token, &parser.peek_nth_token_ref(1).token) {
        (Token::NationalStringLiteral(text), _) => text.clone(),
        (
            Token::Word(word),
            Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text),
        ) if word.value.eq_ignore_ascii_case("bpchar") => {
            let text = text.clone();
            parser.advance_token();
            text
        }
        _ => return None,
    };
    parser.advance_token();
    let value = if is_printable(&text) {
        Value::SingleQuotedString(text)
    } else {
        Value::EscapedStringLiteral(text)
    };
    let data_type = DataType::Custom(vec![Ident::new("bpchar")].into(), Vec::new());
    Some(Ok(Expr::TypedString(TypedString {
        data_type,
        value: value.into(),
        uses_odbc_syntax: false,
    })))
}

/// The qualified name in `t.c[1]`, where sqlparser takes `c` for a field of a column `t`.
pub(super) fn subscripted_name(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    let at = |place: usize| &parser.peek_nth_token_ref(place).token;
    let after = |parts: usize| at(2 * parts - 1);
    let parts = (1..=MAX_NAME_PARTS).find(|parts| *after(*parts) != Token::Period)?;
    let is_name = parts > 1
        && *after(parts) == Token::LBracket
        && (0..parts).all(|part| matches!(at(2 * part), Token::Word(_)));
    if !is_name || parser.get_current_token().token == Token::Period {
        return None;
    }
    let path = (0..parts).map(|part| {
        if part > 0 {
            parser.advance_token();
        }
        parser.parse_identifier()
    });
    Some(path.collect::<Result<_, _>>().map(Expr::CompoundIdentifier))
}

/// Whether sqlparser prints a quoted string with this value correctly.
pub(crate) fn is_printable(text: &str) -> bool {
    !(text.contains("''") || text.contains("\\'"))
}

/// Puts parentheses around the literal of `'1 day'::interval PRECEDING`. sqlparser takes any frame offset
/// that starts with a string for an interval without a cast.
pub(crate) fn cast_frame_offsets(tokens: &mut Vec<TokenWithSpan>) {
    for end in (0..tokens.len()).rev() {
        if !(is(&tokens[end], "preceding") || is(&tokens[end], "following")) {
            continue;
        }
        let mut before =
            (0..end).rev().filter(|at| !matches!(tokens[*at].token, Token::Whitespace(_)));
        if before.nth(1).is_some_and(|at| tokens[at].token == Token::DoubleColon)
            && let Some(at) = before.next()
            && matches!(tokens[at].token, Token::SingleQuotedString(_))
        {
            let span = tokens[at].span;
            tokens.insert(at + 1, TokenWithSpan::new(Token::RParen, span));
            tokens.insert(at, TokenWithSpan::new(Token::LParen, span));
        }
    }
}
