//! From text to statements: splitting, checking the [`limits`], PostgreSQL's messages.

use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::keywords::Keyword;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Location, Token, TokenWithSpan, Tokenizer};

use super::control::{self, Control};
use super::copying::{self, Copying};
use super::cursor::{self, CursorStatement};
use super::definition::{self, Definition};
use super::grammar::{Grammar, bare_trim, plain_table, split_signs, substring_similar};
use super::{limits, place};
use crate::dml::Dml;
use crate::error::{SqlError, SqlState};

/// The longest text accepted at once, in bytes.
pub const MAX_TEXT: usize = 64 << 20;
/// How deep the parser itself may recurse (parentheses, subqueries, prefix operators).
pub(super) const MAX_RECURSION: usize = 64;

/// One statement, parsed.
#[derive(Clone, Debug)]
pub struct Statement {
    sql: Arc<str>,
    /// So many characters stood before it in what the client sent, if it is the client's own text.
    before: Option<usize>,
    kind: Kind,
    /// AS OF SYSTEM TIME.
    as_of: Option<Arc<str>>,
}

/// What a statement is.
#[derive(Clone, Debug)]
pub(crate) enum Kind {
    /// Nothing to do.
    Empty,
    /// About the transaction that it stands in.
    Control(Arc<Control>),
    /// About cursors.
    Cursor(Arc<CursorStatement>),
    Copy(Arc<Copying>),
    /// What sqlparser doesn't know.
    Definition(Arc<Definition>),
    Sql(Arc<ast::Statement>),
}

impl Statement {
    /// Its own text, without what precedes or follows it.
    #[must_use]
    pub fn sql(&self) -> &str {
        &self.sql
    }

    /// One that stood within another.
    pub(crate) fn of(ast: Arc<ast::Statement>) -> Self {
        Self { sql: Arc::from(ast.to_string()), before: None, kind: Kind::Sql(ast), as_of: None }
    }

    /// An error with the place of what it is about, where PostgreSQL tells it: not of what is dropped or altered.
    pub(crate) fn locate(&self, mut error: SqlError) -> SqlError {
        let tells = self.ast().is_some_and(|ast| {
            matches!(
                ast.as_ref(),
                ast::Statement::Query(_)
                    | ast::Statement::Insert(_)
                    | ast::Statement::Update(_)
                    | ast::Statement::Delete(_)
                    | ast::Statement::Explain { .. }
                    | ast::Statement::CreateView(_)
            )
        });
        if let (None, Some(before), true) = (error.position, self.before, tells) {
            error.position = place::of(&error, &self.sql).map(|at| before + at);
        }
        error
    }

    /// What was parsed.
    pub(crate) fn kind(&self) -> &Kind {
        &self.kind
    }

    /// What sqlparser made of it, if it did.
    pub(crate) fn ast(&self) -> Option<&Arc<ast::Statement>> {
        match &self.kind {
            Kind::Sql(ast) => Some(ast),
            Kind::Empty
            | Kind::Control(_)
            | Kind::Copy(_)
            | Kind::Cursor(_)
            | Kind::Definition(_) => None,
        }
    }

    /// Whether there is nothing to do.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        matches!(self.kind, Kind::Empty)
    }

    /// The point in time that it is to read at.
    pub(crate) fn as_of(&self) -> Option<&str> {
        self.as_of.as_deref()
    }

    pub(crate) fn shared_sql(&self) -> Arc<str> {
        Arc::clone(&self.sql)
    }
}

/// Splits a text at its semicolons and parses each statement; empty ones are left out.
///
/// # Errors
/// `42601` with the position, `54000` or `54001` for a text too long or too deep.
pub fn parse(sql: &str) -> Result<Vec<Statement>, SqlError> {
    let tokens = tokenize(sql)?;
    let offsets = Offsets::new(sql);
    let mut statements = Vec::new();
    for piece in tokens.split(|token| token.token == Token::SemiColon) {
        if let Some(statement) = parse_piece(sql, piece, &offsets)? {
            statements.push(statement);
        }
    }
    Ok(statements)
}

/// Parses the only statement of a text, which may be empty.
///
/// # Errors
/// As [`parse`]; `42601` if there are several.
pub fn parse_one(sql: &str) -> Result<Statement, SqlError> {
    let mut statements = parse(sql)?;
    if statements.len() > 1 {
        return Err(SqlError::syntax("cannot insert multiple commands into a prepared statement"));
    }
    Ok(statements.pop().unwrap_or_else(|| Statement {
        sql: Arc::from(sql),
        before: None,
        kind: Kind::Empty,
        as_of: None,
    }))
}

/// Parses a text that is a query.
///
/// # Errors
/// As [`parse_one`].
pub(crate) fn parse_query(sql: &str) -> Result<ast::Query, SqlError> {
    match parse_one(sql)?.ast().map(AsRef::as_ref) {
        Some(ast::Statement::Query(query)) => Ok(ast::Query::clone(query)),
        _ => Err(SqlError::internal("a text that is no query")),
    }
}

/// Whether there is a subquery in it.
pub(crate) fn has_subquery<T: ast::Visit>(part: &T) -> bool {
    struct Subqueries;
    impl ast::Visitor for Subqueries {
        type Break = ();
        fn pre_visit_query(&mut self, _: &ast::Query) -> ControlFlow<()> {
            ControlFlow::Break(())
        }
    }
    part.visit(&mut Subqueries).is_break()
}

/// Parses a lone expression (a column's default).
///
/// # Errors
/// As [`parse`].
pub(crate) fn parse_expression(sql: &str) -> Result<ast::Expr, SqlError> {
    parse_part(sql, tokenize(sql)?, expression)
}

/// For [`parse_part`].
pub(crate) fn expression(parser: &mut Parser<'_>) -> Result<ast::Expr, ParserError> {
    parser.parse_expr()
}

/// Parses tokens of a text that are a part of a statement.
///
/// # Errors
/// As [`parse`].
pub(crate) fn parse_part<T>(
    sql: &str,
    mut tokens: Vec<TokenWithSpan>,
    part: impl FnOnce(&mut Parser<'_>) -> Result<T, ParserError>,
) -> Result<T, SqlError> {
    limits::tokens::check(&tokens)?;
    split_signs(&mut tokens);
    bare_trim(&mut tokens);
    substring_similar(&mut tokens);
    with_parser(tokens, |parser| {
        let parsed = part(parser).map_err(|e| syntax_error(sql, 0, &e))?;
        match parser.peek_token().token {
            Token::EOF => Ok(parsed),
            other => Err(SqlError::syntax(format!("syntax error at or near \"{other}\""))),
        }
    })
}

/// Parses tokens of a text that are a statement, if there are any.
///
/// # Errors
/// As [`parse`].
pub(crate) fn parse_tokens(
    sql: &str,
    tokens: &[TokenWithSpan],
) -> Result<Option<Statement>, SqlError> {
    parse_piece(sql, tokens, &Offsets::new(sql))
}

/// Runs `read` on a parser of the tokens, with limits on its recursion and on its work.
fn with_parser<T>(
    tokens: Vec<TokenWithSpan>,
    read: impl FnOnce(&mut Parser<'_>) -> Result<T, SqlError>,
) -> Result<T, SqlError> {
    Grammar::with_budget(tokens.len(), |grammar| {
        let parser = Parser::new(grammar).with_recursion_limit(MAX_RECURSION);
        read(&mut parser.with_tokens_with_locations(tokens))
    })?
}

pub(crate) fn tokenize(sql: &str) -> Result<Vec<TokenWithSpan>, SqlError> {
    if sql.len() > MAX_TEXT {
        let message = format!("statement is longer than {} MiB", MAX_TEXT >> 20);
        return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message)
            .hint("Split it into several statements."));
    }
    Tokenizer::new(&Grammar::default(), sql)
        .tokenize_with_location()
        .map_err(|e| syntax_error(sql, 0, &ParserError::TokenizerError(e.to_string())))
}

fn parse_piece(
    sql: &str,
    tokens: &[TokenWithSpan],
    offsets: &Offsets,
) -> Result<Option<Statement>, SqlError> {
    let is_space = |token: &&TokenWithSpan| matches!(token.token, Token::Whitespace(_));
    let mut solid = tokens.iter().filter(|token| !is_space(token) && token.token != Token::EOF);
    let Some(first) = solid.next() else {
        return Ok(None);
    };
    let last = solid.next_back().unwrap_or(first);
    limits::tokens::check(tokens)?;
    let start = offsets.byte(sql, first.span.start);
    let end = offsets.byte(sql, last.span.end).max(start);
    let located = |e: &ParserError| unread(tokens).unwrap_or_else(|| syntax_error(sql, end, e));
    let (mut read, as_of) = control::without_time(tokens);
    plain_table(&mut read);
    split_signs(&mut read);
    bare_trim(&mut read);
    substring_similar(&mut read);
    let kind = with_parser(read, |parser| {
        let kind = parse_kind(parser).map_err(|e| located(&e))?;
        let rest = parser.peek_token();
        if rest.token != Token::EOF {
            let position = offsets.character(sql, rest.span.start);
            let message = format!("syntax error at or near \"{}\"", rest.token);
            let error = || SqlError::syntax(message).position(position);
            return Err(unread(tokens).unwrap_or_else(error));
        }
        Ok(kind)
    })?;
    // The queries inside other kinds of statements are checked when they are planned.
    if let Kind::Sql(statement) = &kind {
        limits::syntax::check(statement.as_ref())?;
    }
    let text = sql.get(start..end).unwrap_or(sql);
    if as_of.is_some() && !reads(&kind) {
        return Err(SqlError::syntax("AS OF SYSTEM TIME is for SELECT, and for BEGIN READ ONLY"));
    }
    let before = Some(offsets.character(sql, first.span.start) - 1);
    Ok(Some(Statement { sql: Arc::from(text), before, kind, as_of }))
}

fn parse_kind(parser: &mut Parser<'_>) -> Result<Kind, ParserError> {
    Ok(if let Some(control) = control::parse(parser)? {
        Kind::Control(Arc::new(control))
    } else if let Some(cursor) = cursor::parse(parser)? {
        Kind::Cursor(Arc::new(cursor))
    } else if let Some(copying) = copying::parse(parser)? {
        Kind::Copy(Arc::new(copying))
    } else if let Some(own) = definition::parse(parser)? {
        Kind::Definition(Arc::new(own))
    } else {
        let statement = parser.parse_statement()?;
        match definition::select_into(&statement) {
            Some(own) => Kind::Definition(Arc::new(own)),
            None => Kind::Sql(Arc::new(statement)),
        }
    })
}

/// What PostgreSQL has and the parser doesn't know, if a statement that it couldn't read has that.
fn unread(tokens: &[TokenWithSpan]) -> Option<SqlError> {
    let words: Vec<String> = tokens
        .iter()
        .filter_map(|token| match &token.token {
            Token::Word(word) if word.quote_style.is_none() => Some(word.value.to_uppercase()),
            _ => None,
        })
        .collect();
    let has = |feature: &[&str]| words.windows(feature.len()).any(|words| words == feature);
    let features = [
        ["ALTER", "SEQUENCE"],
        ["EXCLUDE", "CURRENT"],
        ["EXCLUDE", "GROUP"],
        ["EXCLUDE", "NO"],
        ["EXCLUDE", "TIES"],
        ["SETS", "GROUPING"],
        ["SETS", "ROLLUP"],
        ["SETS", "CUBE"],
        ["LIKE", "ALL"],
        ["ILIKE", "ALL"],
        ["BREADTH", "FIRST"],
        ["DEPTH", "FIRST"],
        ["BY", "DISTINCT"],
        ["OVERRIDING", "SYSTEM"],
        ["OVERRIDING", "USER"],
        ["RECURSIVE", "VIEW"],
        ["ROWS", "FROM"],
        ["SCHEMA", "CREATE"],
        ["WITH", "SECURITY_BARRIER"],
    ];
    if let Some(feature) = features.iter().find(|feature| has(*feature)) {
        return Some(SqlError::unsupported(format!("{} is not supported", feature.join(" "))));
    }
    let target = words.iter().skip_while(|word| *word != "CONFLICT");
    if has(&["ON", "CONFLICT"]) && target.take_while(|word| *word != "DO").any(|it| it == "WHERE") {
        return Some(SqlError::unsupported("ON CONFLICT (...) WHERE is not supported"));
    }
    let solid = tokens.iter().map(|token| &token.token);
    let solid: Vec<_> = solid.filter(|token| !matches!(token, Token::Whitespace(_))).collect();
    let is = |token: &Token, keyword| matches!(token, Token::Word(word) if word.keyword == keyword);
    let (message, hint) = solid.windows(3).find_map(|three| match *three {
        [set, Token::Word(_), Token::LBracket] if is(set, Keyword::SET) => {
            Some(("setting one element of an array", "Set the whole array."))
        }
        [set, value, Token::LParen]
            if is(set, Keyword::SET)
                && (is(value, Keyword::NULL) || is(value, Keyword::DEFAULT))
                && has(&["ON", "DELETE", "SET"]) =>
        {
            Some(("a column list after SET NULL or SET DEFAULT", "Leave out the list."))
        }
        [Token::RParen, Token::Period, Token::Mul] => {
            Some(("expanding a row with (...).*", "Name the columns, or write table.*."))
        }
        _ => None,
    })?;
    Some(SqlError::unsupported(format!("{message} is not supported")).hint(hint))
}

/// Whether a statement does nothing but read.
fn reads(kind: &Kind) -> bool {
    match kind {
        Kind::Sql(ast) => match ast.as_ref() {
            ast::Statement::Explain { statement, .. } => {
                matches!(statement.as_ref(), ast::Statement::Query(_))
            }
            other => matches!(other, ast::Statement::Query(_)) && Dml::of(other).is_none(),
        },
        Kind::Empty | Kind::Control(_) | Kind::Copy(_) | Kind::Cursor(_) | Kind::Definition(_) => {
            false
        }
    }
}

/// Where each line begins, in bytes: the parser speaks of lines and columns.
pub(super) struct Offsets(Vec<usize>);

impl Offsets {
    pub(super) fn new(sql: &str) -> Self {
        let later = sql.bytes().enumerate().filter(|&(_, b)| b == b'\n').map(|(at, _)| at + 1);
        Self(std::iter::once(0).chain(later).collect())
    }

    fn byte(&self, sql: &str, location: Location) -> usize {
        let line = usize::try_from(location.line.saturating_sub(1)).unwrap_or(0);
        let Some(&start) = self.0.get(line) else {
            return sql.len();
        };
        let column = usize::try_from(location.column.saturating_sub(1)).unwrap_or(0);
        let rest = sql.get(start..).unwrap_or("");
        rest.char_indices().nth(column).map_or(sql.len(), |(at, _)| start + at)
    }

    /// Counted in characters from 1, as PostgreSQL does.
    pub(super) fn character(&self, sql: &str, location: Location) -> usize {
        let byte = self.byte(sql, location);
        sql.get(..byte).unwrap_or("").chars().count() + 1
    }
}

/// PostgreSQL's message for what the parser found wrong; `end` is where the statement ends.
fn syntax_error(sql: &str, end: usize, error: &ParserError) -> SqlError {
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

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_text_is_split_at_its_semicolons() {
        let statements = parse("select 1; ;\n insert into t values (';') ; -- end\n").expect("ok");
        let texts: Vec<_> = statements.iter().map(Statement::sql).collect();
        assert_eq!(texts, ["select 1", "insert into t values (';')"]);
        assert!(parse(" ; -- nothing").expect("ok").is_empty());
        assert!(parse_one("").expect("ok").is_empty());
        assert_eq!(parse_one("select 1; select 2").unwrap_err().sqlstate, SqlState::SYNTAX_ERROR);
    }

    #[test]
    fn syntax_errors_say_where() {
        for (sql, message, position) in [
            ("selec 1", "syntax error at or near \"selec\"", Some(1)),
            ("select 1;\nselect (1 from t", "syntax error at or near \"from\"", Some(21)),
            ("select (1", "syntax error at end of input", Some(10)),
            ("select 'ä', 'abc", "unterminated quoted string at or near \"'abc\"", Some(13)),
            ("select 1 2", "syntax error at or near \"2\"", Some(10)),
        ] {
            let error = parse(sql).unwrap_err();
            assert_eq!(error.sqlstate, SqlState::SYNTAX_ERROR, "{sql}");
            assert_eq!((error.message.as_str(), error.position), (message, position), "{sql}");
        }
    }

    #[test]
    fn deep_statements_are_refused_before_anything_recurses() {
        let hostile = [
            format!("select {}1", "1 + ".repeat(100_000)),
            format!("select {}1{}", "(".repeat(100_000), ")".repeat(100_000)),
            format!("select {}1", "- ".repeat(100_000)),
            format!("select {}true", "not ".repeat(100_000)),
            format!("select 1{}", "::int".repeat(100_000)),
            format!("select 1{}", "[1]".repeat(100_000)),
            format!("select 1{}", " union select 1".repeat(100_000)),
            format!("select {}1{}", "case when true then ".repeat(9_999), " end".repeat(9_999)),
            format!("select 1 from t where {}a", "a = 1 or ".repeat(100_000)),
            format!("select {}", "f(".repeat(100_000)),
            format!("select * from t{}", " join t using (a)".repeat(100_000)),
            format!("{}select 1", "explain ".repeat(100_000)),
            ")".repeat(10_000),
        ];
        for sql in hostile {
            let error = parse(&sql).unwrap_err();
            let code = error.sqlstate;
            let start = &sql[..20];
            assert!(
                code == SqlState::STATEMENT_TOO_COMPLEX || code == SqlState::SYNTAX_ERROR,
                "{start}: {error:?}"
            );
        }
    }

    /// sqlparser looks ahead by parsing; nested, that must not multiply.
    #[test]
    fn nested_statements_parse_in_linear_time() {
        let nested = [
            ("f(", ")"),
            ("array[", "]"),
            ("case when ", " then 1 end"),
            ("(select ", ")"),
            ("cast(", " as int)"),
            ("exists(select ", ")"),
            ("1 in (", ")"),
            ("row(", ")"),
            ("extract(year from ", ")"),
            ("substring(", " from 1)"),
            ("trim(", ")"),
            ("position(", " in 'x')"),
            ("count(*) filter (where ", ")"),
            ("sum(1) over (order by ", ")"),
            ("array(select ", ")"),
            ("overlay(", " placing 'a' from 1)"),
        ];
        for (open, close) in nested {
            let sql = format!("select {}a{} from t", open.repeat(15), close.repeat(15));
            assert!(parse(&sql).is_ok(), "{sql}");
        }
        for (open, close) in [("(select * from ", ") x"), ("(t join ", " on true)")] {
            let sql = format!("select * from {}t{}", open.repeat(15), close.repeat(15));
            assert!(parse(&sql).is_ok(), "{sql}");
        }
    }

    #[test]
    fn wide_statements_are_accepted() {
        let rows = vec!["(1, 'a', -2 + 3)"; 5_000].join(", ");
        assert_eq!(parse(&format!("insert into t values {rows}")).expect("ok").len(), 1);
        let list = vec!["1"; 5_000].join(", ");
        assert_eq!(parse(&format!("select * from t where a in ({list})")).expect("ok").len(), 1);
    }
}
