//! The syntax of DECLARE, FETCH, MOVE and CLOSE.

use datafusion::sql::sqlparser::ast::Query;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::Token;

use super::control::{expect, words};
use crate::identifier::fold;

/// A statement about cursors.
#[derive(Clone, Debug)]
pub enum CursorStatement {
    /// DECLARE.
    Declare(Declare),
    /// FETCH; or MOVE, which `moves` only.
    Fetch {
        /// The cursor's name.
        cursor: String,
        /// Which rows.
        direction: Direction,
        /// MOVE instead of FETCH.
        moves: bool,
    },
    /// CLOSE, of all if none is named.
    Close(Option<String>),
}

/// What DECLARE says.
#[derive(Clone, Debug)]
pub struct Declare {
    /// The cursor's name.
    pub name: String,
    /// BINARY.
    pub binary: bool,
    /// SCROLL or NO SCROLL.
    pub scroll: Scroll,
    /// WITH HOLD.
    pub hold: bool,
    /// Its query.
    pub query: Box<Query>,
}

/// What is said of going back.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Scroll {
    /// Neither was given.
    Unspecified,
    /// SCROLL.
    Yes,
    /// NO SCROLL.
    No,
    /// SCROLL and NO SCROLL.
    Both,
}

/// Which rows are asked for, from where the cursor is; all if there is no number.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Direction {
    /// The next rows; `None` for ALL.
    Forward(Option<u64>),
    /// The previous rows; `None` for ALL.
    Backward(Option<u64>),
    /// The row at this position; negative positions count from the end.
    Absolute(i64),
    /// The row at this distance from the current one.
    Relative(i64),
}

impl Direction {
    /// So many rows ahead, or back.
    fn by(count: i64) -> Self {
        let number = Some(count.unsigned_abs());
        if count < 0 { Self::Backward(number) } else { Self::Forward(number) }
    }

    fn turned(self) -> Self {
        match self {
            Self::Forward(count) => Self::Backward(count),
            Self::Backward(count) => Self::Forward(count),
            other => other,
        }
    }
}

/// The statement, if it is one of these.
pub(crate) fn parse(parser: &mut Parser<'_>) -> Result<Option<CursorStatement>, ParserError> {
    Ok(Some(if words(parser, &["declare"]) {
        CursorStatement::Declare(declare(parser)?)
    } else if words(parser, &["fetch"]) {
        fetch(parser, false)?
    } else if words(parser, &["move"]) {
        fetch(parser, true)?
    } else if words(parser, &["close", "all"]) {
        CursorStatement::Close(None)
    } else if words(parser, &["close"]) {
        CursorStatement::Close(Some(fold(&parser.parse_identifier()?)))
    } else {
        return Ok(None);
    }))
}

fn declare(parser: &mut Parser<'_>) -> Result<Declare, ParserError> {
    let name = fold(&parser.parse_identifier()?);
    let (mut binary, mut scroll) = (false, Scroll::Unspecified);
    while !words(parser, &["cursor"]) {
        if words(parser, &["binary"]) {
            binary = true;
        } else if words(parser, &["no", "scroll"]) {
            scroll = if scroll == Scroll::Yes { Scroll::Both } else { Scroll::No };
        } else if words(parser, &["scroll"]) {
            scroll = if scroll == Scroll::No { Scroll::Both } else { Scroll::Yes };
        } else if !(words(parser, &["insensitive"]) || words(parser, &["asensitive"])) {
            return parser.expected_ref("CURSOR", parser.peek_token_ref());
        }
    }
    let hold = words(parser, &["with", "hold"]);
    let _ = words(parser, &["without", "hold"]);
    expect(parser, "for")?;
    let query = parser.parse_query()?;
    Ok(Declare { name, binary, scroll, hold, query })
}

fn fetch(parser: &mut Parser<'_>, moves: bool) -> Result<CursorStatement, ParserError> {
    // A cursor may be called like a direction.
    let only_name = matches!(parser.peek_nth_token_ref(1).token, Token::EOF);
    let one = Direction::by(1);
    let direction = if only_name || words(parser, &["next"]) {
        one
    } else if words(parser, &["prior"]) {
        one.turned()
    } else if words(parser, &["first"]) {
        Direction::Absolute(1)
    } else if words(parser, &["last"]) {
        Direction::Absolute(-1)
    } else if words(parser, &["absolute"]) {
        Direction::Absolute(required(parser)?)
    } else if words(parser, &["relative"]) {
        Direction::Relative(required(parser)?)
    } else if words(parser, &["backward"]) {
        counted(parser)?.turned()
    } else {
        let _ = words(parser, &["forward"]);
        counted(parser)?
    };
    let _ = words(parser, &["from"]) || words(parser, &["in"]);
    let cursor = fold(&parser.parse_identifier()?);
    Ok(CursorStatement::Fetch { cursor, direction, moves })
}

/// `ALL`, a number, or nothing, which is one.
fn counted(parser: &mut Parser<'_>) -> Result<Direction, ParserError> {
    if words(parser, &["all"]) {
        return Ok(Direction::Forward(None));
    }
    Ok(Direction::by(number(parser)?.unwrap_or(1)))
}

fn required(parser: &mut Parser<'_>) -> Result<i64, ParserError> {
    match number(parser)? {
        Some(number) => Ok(number),
        None => parser.expected_ref("a number", parser.peek_token_ref()),
    }
}

fn number(parser: &mut Parser<'_>) -> Result<Option<i64>, ParserError> {
    let negative = parser.consume_token(&Token::Minus);
    let signed = negative || parser.consume_token(&Token::Plus);
    let digits = match &parser.peek_token_ref().token {
        Token::Number(digits, _) => digits.parse::<i32>().ok(),
        _ if signed => None,
        _ => return Ok(None),
    };
    let Some(digits) = digits else {
        return parser.expected_ref("an integer", parser.peek_token_ref());
    };
    parser.next_token();
    Ok(Some(if negative { -i64::from(digits) } else { digits.into() }))
}
