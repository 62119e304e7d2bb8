//! Parses the text of a procedure into a program.

mod embedded_sql;
mod tokens;

use std::collections::BTreeMap;
use std::ops::ControlFlow;
use std::sync::Arc;

use datafusion::sql::planner::object_name_to_table_reference;
use datafusion::sql::sqlparser::ast;
use datafusion::sql::sqlparser::parser::Parser;
use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use meridian_sql_catalog::{FunctionInfo, ProcedureInfo, TableInfo};
use meridian_sql_parser::parse::parse_part;
use meridian_sql_parser::statement::control::words;
use meridian_sql_parser::tokens::tokenize;
use meridian_sql_parser::walk::visit_expressions;
use meridian_sql_parser::{fold, parse_expression};
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::deterministic::Operations;
use super::program::{Kind, Over, Program, Raise, Sql, Step, Variable, What};
use super::reexecution::SEVERITIES;
use crate::bind::Unbound;
use crate::error_mapping::is_of_the_server;
use crate::plan::Scope;

/// Reads a procedure's text.
///
/// # Errors
/// `42601` for what PL/pgSQL doesn't have, `0A000` for what it has and isn't here, `42702` for a name that is both a
/// variable's and a column's.
pub(super) fn read(
    scope: &Scope,
    procedure: &ProcedureInfo,
    function: Option<&FunctionInfo>,
) -> Result<Program, SqlError> {
    let tokens = tokenize(&procedure.body)?;
    let mut reader = Reader {
        scope,
        text: &procedure.body,
        tokens: &tokens,
        at: 0,
        procedure: &procedure.name,
        function,
        arguments: procedure.arguments.len(),
        variables: Vec::new(),
        frames: vec![BTreeMap::new()],
        relations: Vec::new(),
        calls_functions: false,
        needs_session: false,
        operations: Operations::default(),
        numbered: 0,
        depth: 0,
    };
    let is_sql = function.is_some_and(|own| own.traits.is_sql);
    reader.variable(
        if is_sql { "" } else { "found" }.to_owned(),
        Kind::Of(PgType::Bool),
        (false, false),
    );
    for argument in &procedure.arguments {
        reader.variable(argument.name.clone(), Kind::Of(argument.pg_type), (false, false));
    }
    if let Some(function) = function {
        reader.variable(String::new(), Kind::Of(function.returns), (false, false));
    }
    let line = reader.line();
    let steps =
        if is_sql { reader.sql_body()? } else { vec![Step { line, what: reader.block(None)? }] };
    let _ = reader.takes(&Token::SemiColon);
    match reader.peek() {
        None => {}
        Some(token) => return Err(near(token)),
    }
    let Reader { variables, relations, calls_functions, needs_session, operations, .. } = reader;
    Ok(Program { variables, steps, relations, calls_functions, needs_session, operations })
}

/// How deep blocks, loops and conditions may nest.
const MOST_LEVELS: usize = 50;
/// What RAISE says: a format with its arguments, and options.
type Said = (String, Vec<ast::Expr>, Vec<(String, ast::Expr)>);

struct Reader<'t> {
    scope: &'t Scope,
    text: &'t str,
    tokens: &'t [TokenWithSpan],
    at: usize,
    procedure: &'t str,
    function: Option<&'t FunctionInfo>,
    arguments: usize,
    variables: Vec<Variable>,
    /// What names stand for, in this block and those around it.
    frames: Vec<BTreeMap<String, usize>>,
    relations: Vec<ast::ObjectName>,
    calls_functions: bool,
    needs_session: bool,
    operations: Operations,
    /// How many SQL statements were read.
    numbered: u32,
    depth: usize,
}

fn near(token: &Token) -> SqlError {
    SqlError::syntax(format!("syntax error at or near \"{token}\""))
}

fn is(token: &Token, word: &str) -> bool {
    matches!(token, Token::Word(own)
        if own.quote_style.is_none() && own.value.eq_ignore_ascii_case(word))
}

fn missing(what: &str) -> SqlError {
    SqlError::syntax("syntax error at end of input").detail(format!("Expected {what}."))
}

fn unsupported(what: &str) -> SqlError {
    SqlError::unsupported(format!("{what} in a procedure is not supported"))
}

impl Reader<'_> {
    fn variable(&mut self, name: String, kind: Kind, (constant, not_null): (bool, bool)) -> usize {
        let place = self.variables.len();
        self.variables.push(Variable { name: name.clone(), kind, constant, not_null });
        if let Some(frame) = self.frames.last_mut() {
            frame.insert(name, place);
        }
        place
    }

    fn find(&self, name: &str) -> Option<usize> {
        self.frames.iter().rev().find_map(|frame| frame.get(name).copied())
    }

    /// A variable that gets a value.
    fn target(&self, name: &str) -> Result<usize, SqlError> {
        let place = self
            .find(name)
            .ok_or_else(|| SqlError::syntax(format!("\"{name}\" is not a known variable")))?;
        if self.variables[place].constant {
            let message = format!("variable \"{name}\" is declared CONSTANT");
            return Err(SqlError::new(SqlState::ERROR_IN_ASSIGNMENT, message));
        }
        Ok(place)
    }

    /// The variable for a function's result, unless it has none.
    fn result(&self) -> Option<usize> {
        self.function.filter(|own| own.returns != PgType::Void).map(|_| 1 + self.arguments)
    }

    /// The statements of a function in SQL.
    fn sql_body(&mut self) -> Result<Vec<Step>, SqlError> {
        let (line, mut steps) = (self.line(), Vec::new());
        let is_solid =
            |token: &TokenWithSpan| !matches!(token.token, Token::Whitespace(_) | Token::EOF);
        for tokens in self
            .tokens
            .split(|token| token.token == Token::SemiColon)
            .filter(|own| own.iter().any(is_solid))
        {
            steps.push(Step { line, what: What::Perform(self.sql(tokens)?) });
        }
        self.at = self.tokens.len();
        if let Some(result) = self.result() {
            let answers =
                |sql: &Sql| Unbound::of(&sql.statement).is_none_or(|write| write.returns_rows());
            match steps.pop().map(|step| step.what) {
                Some(What::Perform(sql)) if answers(&sql) => {
                    steps.push(Step { line, what: What::Sql(sql, Some((vec![result], false))) });
                }
                _ => return Err(SqlError::new(
                    SqlState::INVALID_FUNCTION_DEFINITION,
                    "return type mismatch in function",
                )
                .detail(
                    "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING.",
                )),
            }
        }
        steps.push(Step { line, what: What::Return });
        Ok(steps)
    }

    /// What follows RETURN.
    fn returned(&mut self) -> Result<What, SqlError> {
        let Some(result) = self.result() else { return self.end().map(|()| What::Return) };
        let (line, tokens) = (self.line(), self.until(None)?);
        let steps = [What::Assign(result, self.expression(tokens)?), What::Return];
        Ok(What::Block(None, steps.map(|what| Step { line, what }).into()))
    }

    /// `[DECLARE ...] BEGIN ... END [label]`
    fn block(&mut self, label: Option<String>) -> Result<What, SqlError> {
        self.frames.push(BTreeMap::new());
        let mut steps = Vec::new();
        if self.says(&["declare"]) {
            while !self.says(&["begin"]) {
                let line = self.line();
                let what = self.declaration()?;
                steps.push(Step { line, what });
            }
        } else {
            self.expect("begin")?;
        }
        steps.extend(self.steps(&["end"])?);
        self.expect("end")?;
        if !matches!(self.peek(), None | Some(Token::SemiColon)) {
            self.name()?;
        }
        self.frames.pop();
        Ok(What::Block(label, steps))
    }

    fn declaration(&mut self) -> Result<What, SqlError> {
        let name = self.name()?;
        if self.frames.last().is_some_and(|frame| frame.contains_key(&name)) {
            return Err(SqlError::syntax(format!("duplicate declaration of \"{name}\"")));
        }
        let constant = self.says(&["constant"]);
        let start = self.at;
        let copied = self.copied_type();
        if copied.is_none() {
            self.at = start;
        }
        let is_record = copied.is_none() && self.says(&["record"]);
        let rest = self.until(None)?.to_vec();
        let is_known = copied.is_some() || is_record;
        let (given, not_null, value) = parse_part(self.text, rest, |parser| {
            let given = if is_known { None } else { Some(parser.parse_data_type()?) };
            let not_null = words(parser, &["not", "null"]);
            let has_value = words(parser, &["default"])
                || parser.consume_token(&Token::Assignment)
                || parser.consume_token(&Token::Eq);
            Ok((given, not_null, has_value.then(|| parser.parse_expr()).transpose()?))
        })?;
        let kind = match (given, copied) {
            (Some(given), _) => Kind::Of(self.scope.type_named(&given).and_then(|own| {
                if matches!(own, PgType::Enum(_)) {
                    Ok(own)
                } else {
                    self.scope.routine_type(&given)
                }
            })?),
            (None, Some(copied)) => Kind::Of(copied?),
            (None, None) => Kind::Record,
        };
        if not_null && value.is_none() {
            let message = format!(
                "variable \"{name}\" must have a default value, since it's declared NOT NULL"
            );
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        // The variable isn't there yet for its own value.
        let value = value.map(|value| self.expression_of(value)).transpose()?;
        Ok(What::Declare(self.variable(name, kind, (constant, not_null)), value))
    }

    /// `table.column%TYPE` or `variable%TYPE`.
    fn copied_type(&mut self) -> Option<Result<PgType, SqlError>> {
        let end = self.solid().take(7).position(|(_, token)| *token == Token::Mod)?;
        let mut path = Vec::new();
        for (place, (_, token)) in self.solid().take(end).enumerate() {
            match token {
                Token::Word(word) if place % 2 == 0 => {
                    path.push(ast::Ident {
                        quote_style: word.quote_style,
                        ..ast::Ident::new(&word.value)
                    });
                }
                Token::Period if place % 2 == 1 => {}
                _ => return None,
            }
        }
        for _ in 0..=end {
            self.next("").ok()?;
        }
        if !self.says(&["type"]) {
            return None;
        }
        let column = fold(&path.pop()?);
        if path.is_empty() {
            let found = self.find(&column).map(|place| self.variables[place].kind);
            let Some(Kind::Of(pg_type)) = found else {
                return Some(Err(SqlError::syntax(format!(
                    "\"{column}\" is not a known variable"
                ))));
            };
            return Some(Ok(pg_type));
        }
        let name = ast::ObjectName::from(path);
        let found = self.table(&name).and_then(|table| {
            table.position(&column).map(|position| table.columns[position].pg_type)
        });
        Some(found.ok_or_else(|| {
            let message = format!("column \"{column}\" of relation \"{name}\" does not exist");
            SqlError::new(SqlState::UNDEFINED_COLUMN, message)
        }))
    }

    fn table(&self, name: &ast::ObjectName) -> Option<Arc<TableInfo>> {
        let name = object_name_to_table_reference(name.clone(), true).ok()?;
        self.scope.table_named(&name)
    }

    /// Steps up to one of these words, which is left.
    fn steps(&mut self, ends: &[&str]) -> Result<Vec<Step>, SqlError> {
        self.depth += 1;
        if self.depth > MOST_LEVELS {
            return Err(SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "procedure is too complex")
                .detail(format!("Blocks nest deeper than {MOST_LEVELS} levels.")));
        }
        let mut steps = Vec::new();
        loop {
            let next = self.peek().ok_or_else(|| missing("END"))?;
            if ends.iter().any(|end| is(next, end)) {
                self.depth -= 1;
                return Ok(steps);
            }
            let line = self.line();
            if let Some(what) = self.step()? {
                steps.push(Step { line, what });
            }
        }
    }

    fn step(&mut self) -> Result<Option<What>, SqlError> {
        let mut label = None;
        if self.takes(&Token::ShiftLeft) {
            label = Some(self.name()?);
            if !self.takes(&Token::ShiftRight) {
                return Err(SqlError::syntax("syntax error in a label").hint("Write <<name>>."));
            }
        }
        let next = self.peek().ok_or_else(|| missing("a statement"))?;
        if is(next, "declare") || is(next, "begin") {
            let block = self.block(label)?;
            self.end()?;
            return Ok(Some(block));
        }
        if ["loop", "while", "for", "foreach"].iter().any(|word| is(next, word)) {
            return self.repetition(label).map(Some);
        }
        if label.is_some() {
            return Err(near(next));
        }
        let absent = [
            "exception",
            "execute",
            "commit",
            "rollback",
            "open",
            "fetch",
            "move",
            "close",
            "case",
            "call",
        ];
        if let Some(word) = absent.iter().find(|word| is(next, word)) {
            return Err(unsupported(&word.to_uppercase()));
        }
        let sql = ["select", "insert", "update", "delete", "with", "values", "merge", "table"];
        Ok(Some(if self.says(&["if"]) {
            self.condition()?
        } else if self.says(&["exit"]) {
            self.leave(false)?
        } else if self.says(&["continue"]) {
            self.leave(true)?
        } else if self.says(&["return"]) {
            self.returned()?
        } else if self.says(&["null"]) {
            self.end()?;
            return Ok(None);
        } else if self.says(&["raise"]) {
            self.raise()?
        } else if self.says(&["perform"]) {
            let tokens = self.until(None)?;
            let query = tokenize("SELECT ")?.into_iter().filter(|token| token.token != Token::EOF);
            let query: Vec<_> = query.chain(tokens.iter().cloned()).collect();
            What::Perform(self.sql(&query)?)
        } else if self.says(&["get", "diagnostics"])
            || self.says(&["get", "current", "diagnostics"])
        {
            let name = self.name()?;
            let target = self.target(&name)?;
            if !self.takes(&Token::Assignment) && !self.takes(&Token::Eq) {
                return Err(self.peek().map_or_else(|| missing("="), near));
            }
            if !self.says(&["row_count"]) {
                return Err(unsupported("GET DIAGNOSTICS of anything but ROW_COUNT"));
            }
            self.end()?;
            What::Count(target)
        } else if sql.iter().any(|word| is(next, word)) {
            let tokens = self.until(None)?;
            self.statement(tokens)?
        } else {
            self.assignment()?
        }))
    }

    fn assignment(&mut self) -> Result<What, SqlError> {
        let start = self.peek().ok_or_else(|| missing("a statement"))?;
        let name = self.name()?;
        if matches!(self.peek(), Some(Token::Period | Token::LBracket))
            && self.find(&name).is_some()
        {
            return Err(unsupported("setting a part of a variable"));
        }
        if !self.takes(&Token::Assignment) && !self.takes(&Token::Eq) {
            return Err(near(start));
        }
        let target = self.target(&name)?;
        let tokens = self.until(None)?;
        Ok(What::Assign(target, self.expression(tokens)?))
    }

    fn condition(&mut self) -> Result<What, SqlError> {
        let (mut cases, mut otherwise) = (Vec::new(), Vec::new());
        loop {
            let tokens = self.until(Some("then"))?;
            let when = self.expression(tokens)?;
            cases.push((when, self.steps(&["elsif", "elseif", "else", "end"])?));
            if self.says(&["else"]) {
                otherwise = self.steps(&["end"])?;
            }
            if self.says(&["end", "if"]) {
                self.end()?;
                return Ok(What::If(cases, otherwise));
            }
            if !self.says(&["elsif"]) {
                self.expect("elseif")?;
            }
        }
    }

    fn repetition(&mut self, label: Option<String>) -> Result<What, SqlError> {
        self.frames.push(BTreeMap::new());
        let over = if self.says(&["loop"]) {
            Over::Ever
        } else if self.says(&["while"]) {
            let tokens = self.until(Some("loop"))?;
            Over::While(self.expression(tokens)?)
        } else if self.says(&["foreach"]) {
            let name = self.name()?;
            let target = self.target(&name)?;
            if self.says(&["slice"]) {
                return Err(unsupported("SLICE"));
            }
            self.expect("in")?;
            self.expect("array")?;
            let tokens = self.until(Some("loop"))?;
            Over::Array(target, self.expression(tokens)?)
        } else {
            self.expect("for")?;
            self.counted()?
        };
        let steps = self.steps(&["end"])?;
        self.expect("end")?;
        self.expect("loop")?;
        if self.peek() != Some(&Token::SemiColon) {
            self.name()?;
        }
        self.end()?;
        self.frames.pop();
        Ok(What::Loop(label, over, steps))
    }

    /// What comes behind FOR.
    fn counted(&mut self) -> Result<Over, SqlError> {
        let mut names = vec![self.name()?];
        while self.takes(&Token::Comma) {
            names.push(self.name()?);
        }
        self.expect("in")?;
        let down = self.says(&["reverse"]);
        let next = self.peek().ok_or_else(|| missing("what to go over"))?;
        if is(next, "execute") {
            return Err(unsupported("EXECUTE"));
        }
        let tokens = self.until(Some("loop"))?;
        let reads = ["select", "with", "values", "table", "insert", "update", "delete"];
        let is_query = reads.iter().any(|word| is(next, word));
        let shown = |token: &TokenWithSpan| match &token.token {
            Token::Whitespace(_) => " ".to_owned(),
            other => other.to_string(),
        };
        let text: String = tokens.iter().map(shown).collect();
        if let Some((from, to)) = text.split_once("..").filter(|_| !is_query) {
            let (to, by) = match split_at_word(to, "by") {
                Some((to, by)) => (to, Some(by)),
                None => (to, None),
            };
            let mut part = |text: &str| self.expression_of(parse_expression(text)?);
            let bounds = Box::new([part(from)?, part(to)?]);
            let by = by.map(part).transpose()?.map(Box::new);
            // The loop's own, whatever else has that name.
            let kind = Kind::Of(PgType::Int4);
            let variable = self.variable(names.swap_remove(0), kind, (false, false));
            return Ok(Over::Range { variable, bounds, by, down });
        }
        let targets = names.iter().map(|name| self.target(name)).collect::<Result<_, _>>()?;
        Ok(Over::Query(targets, self.sql(tokens)?))
    }

    fn leave(&mut self, again: bool) -> Result<What, SqlError> {
        let mut label = None;
        if !matches!(self.peek(), Some(Token::SemiColon)) && !self.says(&["when"]) {
            label = Some(self.name()?);
            if !self.says(&["when"]) {
                self.end()?;
                return Ok(What::Leave { label, again, when: None });
            }
        } else if self.takes(&Token::SemiColon) {
            return Ok(What::Leave { label, again, when: None });
        }
        let tokens = self.until(None)?;
        Ok(What::Leave { label, again, when: Some(self.expression(tokens)?) })
    }

    fn raise(&mut self) -> Result<What, SqlError> {
        let levels = ["debug", "log", "info", "notice", "warning", "exception"];
        let level = levels.iter().position(|level| self.says(&[level]));
        let severity = level.and_then(|level| SEVERITIES.get(level).copied());
        let tokens = self.until(None)?.to_vec();
        let (mut format, arguments, options): Said = parse_part(self.text, tokens, |parser| {
            let mut format = String::new();
            let mut arguments = Vec::new();
            if let Token::SingleQuotedString(text) | Token::EscapedStringLiteral(text) =
                parser.peek_token().token
            {
                parser.next_token();
                format = text;
                while parser.consume_token(&Token::Comma) {
                    arguments.push(parser.parse_expr()?);
                }
            }
            let mut options = Vec::new();
            if words(parser, &["using"]) {
                options = parser.parse_comma_separated(|parser: &mut Parser<'_>| {
                    let name = parser.parse_identifier()?.value.to_lowercase();
                    if !parser.consume_token(&Token::Assignment) {
                        parser.expect_token(&Token::Eq)?;
                    }
                    Ok((name, parser.parse_expr()?))
                })?;
            }
            Ok((format, arguments, options))
        })?;
        let mut sqlstate = if severity.is_none() {
            SqlState::RAISE_EXCEPTION
        } else {
            SqlState::SUCCESSFUL_COMPLETION
        };
        let (mut detail, mut hint) = (None, None);
        let mut arguments = arguments
            .into_iter()
            .map(|own| self.expression_of(own))
            .collect::<Result<Vec<_>, _>>()?;
        for (name, value) in options {
            match name.as_str() {
                "errcode" => sqlstate = error_code(&value)?,
                "message" if format.is_empty() => {
                    "%".clone_into(&mut format);
                    arguments = vec![self.expression_of(value)?];
                }
                "detail" => detail = Some(self.expression_of(value)?),
                "hint" => hint = Some(self.expression_of(value)?),
                _ => return Err(unsupported(&format!("RAISE ... USING {}", name.to_uppercase()))),
            }
        }
        if format.is_empty() {
            return Err(unsupported("RAISE without a message"));
        }
        let wanted = format.replace("%%", "").matches('%').count();
        if wanted != arguments.len() {
            let which = if wanted < arguments.len() { "many" } else { "few" };
            return Err(SqlError::syntax(format!("too {which} parameters specified for RAISE")));
        }
        let raise = Raise { severity, format, arguments, sqlstate, detail, hint };
        Ok(What::Raise(Box::new(raise)))
    }
}

/// Whether it takes numbers of sequences, which have to be asked for.
fn takes_numbers(expr: &ast::Expr) -> bool {
    let found = visit_expressions(expr, |expr| match expr {
        ast::Expr::Function(call) if call.name.to_string().to_lowercase().ends_with("val") => {
            ControlFlow::Break(())
        }
        _ => ControlFlow::Continue(()),
    });
    found.is_break()
}

fn error_code(value: &ast::Expr) -> Result<SqlState, SqlError> {
    let code = match value {
        ast::Expr::Value(value) => value.value.clone().into_string(),
        _ => None,
    };
    let code = code.ok_or_else(|| unsupported("an ERRCODE that is calculated"))?;
    SqlState::from_code(&code).filter(|known| !is_of_the_server(*known)).ok_or_else(|| {
        let message = format!("unrecognized exception condition \"{code}\"");
        SqlError::new(SqlState::UNDEFINED_OBJECT, message)
            .hint("Use one of PostgreSQL's codes that this server knows, such as P0001.")
    })
}

/// The text before and behind a word that stands alone.
fn split_at_word<'t>(text: &'t str, word: &str) -> Option<(&'t str, &'t str)> {
    let lower = text.to_ascii_lowercase();
    let at = lower.find(&format!(" {word} "))?;
    Some((&text[..at], &text[at + word.len() + 2..]))
}
