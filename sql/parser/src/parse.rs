//! Splits a text into statements and parses them within the [`limits`].

use std::sync::Arc;

use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::parser::{Parser, ParserError};
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use meridian_sql_types::SqlError;

use crate::grammar::{
    Grammar, bare_trim, cast_frame_offsets, column_definitions, conflict_target, frame_exclusion,
    like_clause, lock_clause, overriding, plain_names, plain_quantified_operators, plain_table,
    split_signs, substring_similar,
};
use crate::limits::{self, MAX_RECURSION};
use crate::refused;
use crate::statement::{
    Kind, Statement, alter_table, command, control, copy, cursor, definition, routine,
};
use crate::tokens::{Offsets, syntax_error, tokenize};
use crate::unsupported::missing_feature;
use crate::{build, normalize};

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
        steps: Vec::new(),
        lock_mode: None,
        command: None,
        as_of: None,
        fingerprint: None,
    }))
}

/// Parses a text that is a query.
///
/// # Errors
/// As [`parse_one`].
pub fn parse_query(sql: &str) -> Result<ast::Query, SqlError> {
    match parse_one(sql)?.ast().map(AsRef::as_ref) {
        Some(ast::Statement::Query(query)) => Ok(ast::Query::clone(query)),
        _ => Err(SqlError::internal("a text that is no query")),
    }
}

/// Parses a lone expression (a column's default).
///
/// # Errors
/// As [`parse`].
pub fn parse_expression(sql: &str) -> Result<ast::Expr, SqlError> {
    parse_part(sql, tokenize(sql)?, expression)
}

/// Parses an expression, for [`parse_part`].
///
/// # Errors
/// A syntax error.
pub fn expression(parser: &mut Parser<'_>) -> Result<ast::Expr, ParserError> {
    parser.parse_expr()
}

/// Parses tokens of a text that are a part of a statement.
///
/// # Errors
/// As [`parse`].
pub fn parse_part<T>(
    sql: &str,
    mut tokens: Vec<TokenWithSpan>,
    part: impl FnOnce(&mut Parser<'_>) -> Result<T, ParserError>,
) -> Result<T, SqlError> {
    limits::tokens::check(&tokens)?;
    plain_names(&mut tokens);
    split_signs(&mut tokens);
    bare_trim(&mut tokens);
    cast_frame_offsets(&mut tokens);
    substring_similar(&mut tokens);
    frame_exclusion::record(&mut tokens);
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
pub fn parse_tokens(sql: &str, tokens: &[TokenWithSpan]) -> Result<Option<Statement>, SqlError> {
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
    let located =
        |e: &ParserError| missing_feature(tokens).unwrap_or_else(|| syntax_error(sql, end, e));
    let (mut read, as_of) = control::without_time(tokens);
    plain_table(&mut read);
    plain_names(&mut read);
    split_signs(&mut read);
    bare_trim(&mut read);
    cast_frame_offsets(&mut read);
    plain_quantified_operators(&mut read);
    substring_similar(&mut read);
    column_definitions::add_aliases(&mut read);
    conflict_target::fold_targets(&mut read);
    like_clause::plain_sources(&mut read);
    lock_clause::normalize(&mut read);
    let excludes_rows = frame_exclusion::record(&mut read);
    let clauses = overriding::take(&mut read);
    let ((mut kind, command), steps, lock_mode) = with_parser(read, |parser| {
        let steps = alter_table::steps(parser).map_err(|e| located(&e))?;
        let (lock, lock_mode) = definition::lock(parser).map_err(|e| located(&e))?.unzip();
        let kind = if let Some(lock) = lock {
            (Kind::Definition(Arc::new(lock)), None)
        } else if !steps.is_empty() {
            (alter_table::kind(), None)
        } else if let Some(parsed) = command::parse(parser).map_err(|e| located(&e))? {
            parsed
        } else {
            let command = routine::peek_drop(parser);
            (parse_kind(parser).map_err(|e| located(&e))?, command)
        };
        let rest = parser.peek_token();
        if rest.token != Token::EOF {
            let position = offsets.character(sql, rest.span.start);
            let message = format!("syntax error at or near \"{}\"", rest.token);
            let error = || SqlError::syntax(message).position(position);
            return Err(missing_feature(tokens).unwrap_or_else(error));
        }
        Ok((kind, steps, lock_mode))
    })?;
    for part in steps.iter().chain([&kind]) {
        if let Kind::Sql(statement) = part
            && let Some(word) = refused::clause(statement)
        {
            let error = || SqlError::syntax(format!("syntax error at or near \"{word}\""));
            return Err(missing_feature(tokens).unwrap_or_else(error));
        }
    }
    for step in &steps {
        if let Kind::Sql(statement) = step {
            limits::syntax::check(statement.as_ref())?;
        }
    }
    // The queries inside other kinds of statements are checked when they are planned.
    if let Kind::Sql(statement) = &mut kind {
        limits::syntax::check(statement.as_ref())?;
        // A view is stored as the text of its syntax, which cannot show the clause.
        if excludes_rows && matches!(**statement, ast::Statement::CreateView(_)) {
            return Err(SqlError::unsupported(
                "EXCLUDE in the window frame of a view is not supported",
            ));
        }
        if !clauses.is_empty() {
            overriding::restore(Arc::make_mut(statement), clauses);
        }
    }
    let text = sql.get(start..end).unwrap_or(sql);
    if as_of.is_some() && !reads(&kind) {
        return Err(SqlError::syntax(
            "AS OF SYSTEM TIME is allowed only in SELECT and BEGIN READ ONLY",
        ));
    }
    let before = Some(offsets.character(sql, first.span.start) - 1);
    let fingerprint = Some(normalize::fingerprint(tokens));
    let (sql, command) = (Arc::from(text), command.map(Arc::new));
    Ok(Some(Statement { sql, before, kind, steps, lock_mode, command, as_of, fingerprint }))
}

fn parse_kind(parser: &mut Parser<'_>) -> Result<Kind, ParserError> {
    Ok(if let Some(control) = control::parse(parser)? {
        Kind::Control(Arc::new(control))
    } else if let Some(cursor) = cursor::parse(parser)? {
        Kind::Cursor(Arc::new(cursor))
    } else if let Some(copying) = copy::parse(parser)? {
        Kind::Copy(Arc::new(copying))
    } else if let Some(own) = definition::parse(parser)? {
        Kind::Definition(Arc::new(own))
    } else if control::words(parser, &["reset", "time", "zone"]) {
        let reset = ast::Reset::ConfigurationParameter(build::name(["timezone"]));
        Kind::Sql(Arc::new(ast::Statement::Reset(ast::ResetStatement { reset })))
    } else {
        let statement = parser.parse_statement()?;
        match definition::select_into(&statement).transpose()? {
            Some(own) => Kind::Definition(Arc::new(own)),
            None => Kind::Sql(Arc::new(statement)),
        }
    })
}

/// Whether a statement does nothing but read.
fn reads(kind: &Kind) -> bool {
    match kind {
        Kind::Sql(ast) => match ast.as_ref() {
            ast::Statement::Explain { statement, .. } => {
                matches!(statement.as_ref(), ast::Statement::Query(_))
            }
            ast::Statement::Query(query) => !matches!(
                *query.body,
                ast::SetExpr::Insert(_) | ast::SetExpr::Update(_) | ast::SetExpr::Delete(_)
            ),
            _ => false,
        },
        Kind::Empty | Kind::Control(_) | Kind::Copy(_) | Kind::Cursor(_) | Kind::Definition(_) => {
            false
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use meridian_sql_types::SqlState;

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
