//! Corrections to sqlparser's operator precedence, which differs from PostgreSQL's in a few places.
//!
//! The reference is "Operator Precedence" in PostgreSQL's manual. Operators that are not associative
//! there, such as `=`, associate to the left here.

use datafusion::sql::sqlparser::ast::{Expr, UnaryOperator};
use datafusion::sql::sqlparser::dialect::{Dialect, PostgreSqlDialect, Precedence};
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

fn level(precedence: Precedence) -> u8 {
    PostgreSqlDialect {}.prec_value(precedence)
}

fn is_keyword(token: &Token, keywords: &[Keyword]) -> bool {
    matches!(token, Token::Word(word) if keywords.contains(&word.keyword))
}

/// sqlparser has no keyword for it, and would take it for a column alias.
fn is_isnull(token: &Token) -> bool {
    matches!(token, Token::Word(word)
        if word.quote_style.is_none() && word.value.eq_ignore_ascii_case("isnull"))
}

/// The precedence of the next token as an infix or postfix operator, where sqlparser's is wrong.
pub(super) fn of_next(parser: &Parser) -> Option<u8> {
    match &parser.peek_token_ref().token {
        Token::Tilde
        | Token::TildeAsterisk
        | Token::ExclamationMarkTilde
        | Token::ExclamationMarkTildeAsterisk
        | Token::DoubleTilde
        | Token::DoubleTildeAsterisk
        | Token::ExclamationMarkDoubleTilde
        | Token::ExclamationMarkDoubleTildeAsterisk => {
            // sqlparser reads the inside of `~ ANY (a || b)` at the precedence of the `~`.
            let quantifiers = [Keyword::ANY, Keyword::ALL, Keyword::SOME];
            let is_quantified = is_keyword(&parser.peek_nth_token_ref(1).token, &quantifiers);
            Some(level(Precedence::PgOther) - u8::from(is_quantified))
        }
        token if is_keyword(token, &[Keyword::OPERATOR]) => Some(level(Precedence::PgOther)),
        token if is_isnull(token) => Some(level(Precedence::Is)),
        _ => None,
    }
}

/// Parses a prefix operator with its operand, if sqlparser would end the operand elsewhere.
pub(super) fn prefix(parser: &mut Parser) -> Option<Result<Expr, ParserError>> {
    // A sign binds more tightly than everything but subscripts and casts.
    let (sign, other) = (level(Precedence::AtTz), level(Precedence::PgOther));
    let (op, precedence) = match &parser.peek_token_ref().token {
        Token::Minus => (UnaryOperator::Minus, sign),
        Token::Plus => (UnaryOperator::Plus, sign),
        Token::Tilde => (UnaryOperator::BitwiseNot, other),
        Token::AtSign => (UnaryOperator::PGAbs, other),
        Token::PGSquareRoot => (UnaryOperator::PGSquareRoot, other),
        Token::PGCubeRoot => (UnaryOperator::PGCubeRoot, other),
        token if is_keyword(token, &[Keyword::NOT]) => {
            (UnaryOperator::Not, level(Precedence::UnaryNot))
        }
        _ => return None,
    };
    parser.advance_token();
    Some(parser.parse_subexpr(precedence).map(|operand| match (op, operand) {
        (UnaryOperator::Not, Expr::Exists { subquery, negated: false }) => {
            Expr::Exists { subquery, negated: true }
        }
        // Printed side by side, two signs would be a comment or another operator.
        (op, operand) if op != UnaryOperator::Not && begins_with_sign(&operand) => {
            Expr::UnaryOp { op, expr: Box::new(Expr::Nested(Box::new(operand))) }
        }
        (op, operand) => Expr::UnaryOp { op, expr: Box::new(operand) },
    }))
}

fn begins_with_sign(mut expr: &Expr) -> bool {
    while let Expr::BinaryOp { left: first, .. } | Expr::AtTimeZone { timestamp: first, .. } = expr
    {
        expr = first;
    }
    matches!(expr, Expr::UnaryOp { .. })
}

/// Parses `ISNULL` or `IS [NOT] DISTINCT FROM right`, if one follows the operand that `left` copies.
pub(super) fn is_test(
    parser: &mut Parser,
    left: impl FnOnce() -> Box<Expr>,
) -> Option<Result<Expr, ParserError>> {
    use Keyword::{DISTINCT, FROM, IS, NOT};
    if is_isnull(&parser.peek_token_ref().token) {
        parser.advance_token();
        return Some(Ok(Expr::IsNull(left())));
    }
    let test = if parser.parse_keywords(&[IS, DISTINCT, FROM]) {
        Expr::IsDistinctFrom
    } else if parser.parse_keywords(&[IS, NOT, DISTINCT, FROM]) {
        Expr::IsNotDistinctFrom
    } else {
        return None;
    };
    Some(parser.parse_subexpr(level(Precedence::Is)).map(|right| test(left(), Box::new(right))))
}

#[cfg(test)]
mod tests {
    use crate::walk::visit_expressions_mut;
    use std::ops::ControlFlow;

    use super::*;
    use crate::grammar::Grammar;

    /// PostgreSQL's levels, from the loosest to the tightest. `_` stands for an operand.
    const LEVELS: &[&[&str]] = &[
        &["_ OR _"],
        &["_ AND _"],
        &["NOT _"],
        &[
            "_ IS NULL",
            "_ IS NOT TRUE",
            "_ IS UNKNOWN",
            "_ ISNULL",
            "_ NOTNULL",
            "_ IS DISTINCT FROM _",
            "_ IS NOT DISTINCT FROM _",
        ],
        &["_ = _", "_ <> _", "_ < _", "_ <= _", "_ > _", "_ >= _"],
        &[
            "_ BETWEEN x AND _",
            "_ NOT BETWEEN x AND _",
            "_ IN (x)",
            "_ NOT IN (x)",
            "_ LIKE _",
            "_ NOT ILIKE _",
            "_ SIMILAR TO _",
        ],
        &[
            "_ || _",
            "_ ~ _",
            "_ ~* _",
            "_ !~ _",
            "_ !~* _",
            "_ ~~ _",
            "_ ~~* _",
            "_ !~~ _",
            "_ !~~* _",
            "_ & _",
            "_ | _",
            "_ # _",
            "_ << _",
            "_ >> _",
            "_ -> _",
            "_ ->> _",
            "_ #> _",
            "_ #>> _",
            "_ @> _",
            "_ <@ _",
            "_ && _",
            "_ ^@ _",
            "_ OPERATOR(pg_catalog.+) _",
            "~ _",
            "@ _",
            "|/ _",
            "||/ _",
        ],
        &["_ + _", "_ - _"],
        &["_ * _", "_ / _", "_ % _"],
        &["_ ^ _"],
        &["_ AT TIME ZONE _"],
        &["- _", "+ _"],
        &["_ ::text"],
    ];

    /// The tree of an expression, without its parentheses.
    fn tree(sql: &str) -> Expr {
        let parsed = Grammar::with_budget(0, |grammar| {
            let mut parser = Parser::new(grammar).try_with_sql(sql)?;
            let expr = parser.parse_expr()?;
            parser.expect_token(&Token::EOF).map(|_| expr)
        });
        let mut expr = parsed.expect("short").unwrap_or_else(|error| panic!("{sql}: {error}"));
        let _: ControlFlow<()> = visit_expressions_mut(&mut expr, |expr| {
            if let Expr::Nested(inner) = expr {
                *expr = inner.as_ref().clone();
            }
            ControlFlow::Continue(())
        });
        expr
    }

    #[test]
    fn an_operand_between_two_operators_belongs_to_the_tighter_one() {
        let operators = || {
            LEVELS.iter().enumerate().flat_map(|(level, all)| all.iter().map(move |it| (level, it)))
        };
        for (first_level, first) in operators() {
            let Some(before) = first.strip_suffix('_') else { continue };
            let before = before.replacen("_ ", "a ", 1);
            for (second_level, second) in operators() {
                let Some(after) = second.strip_prefix('_') else { continue };
                let after = after.replacen(" _", " c", 1);
                let explicit = match first_level >= second_level {
                    true => format!("({before}b){after}"),
                    false => format!("{before}(b{after})"),
                };
                let plain = format!("{before}b{after}");
                assert!(tree(&plain) == tree(&explicit), "{plain} is not {explicit}");
            }
        }
    }
}
