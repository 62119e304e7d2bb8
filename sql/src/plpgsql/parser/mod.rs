//! Parses the text of a routine into a program.

mod control;
mod cursors;
mod declarations;
mod embedded_sql;
mod errors;
mod statements;
mod tokens;

use datafusion::sql::sqlparser::tokenizer::{Token, TokenWithSpan};
use meridian_sql_catalog::{DeclaredType, FunctionInfo, ProcedureInfo, Signature, TableInfo};
use meridian_sql_parser::statement::definition::Mode;
use meridian_sql_parser::tokens::tokenize;
use meridian_sql_types::{PgType, SqlError, SqlState};

use super::interpreter::trigger_variables;
use super::names::{Conflict, Frame};
use super::program::{Action, Kind, Program, Step, Variable, What};
use crate::bind::Unbound;
use crate::expr::result_shape::ResultShape;
use crate::plan::Scope;

/// Reads a routine's text.
///
/// # Errors
/// `42601` for what PL/pgSQL does not have, `0A000` for what Meridian lacks, `42702` for a name that is both a
/// variable's and a column's.
pub(super) fn read(
    scope: &Scope,
    routine: &ProcedureInfo,
    function: Option<&FunctionInfo>,
    table: Option<&TableInfo>,
) -> Result<Program, SqlError> {
    let tokens = tokenize(&routine.body)?;
    let is_sql = function.is_some_and(|it| it.traits.is_sql);
    let mut reader = Reader {
        scope,
        text: &routine.body,
        tokens: &tokens,
        at: 0,
        result: function.map(|it| ResultShape::of(&scope.snapshot, it)),
        has_outputs: routine.results().next().is_some(),
        parameters: 0,
        frames: vec![Frame::labeled(Some(routine.name.clone()))],
        conflict: if is_sql { Conflict::UseColumn } else { Conflict::Error },
        program: Program {
            signature: routine.signature(),
            is_read_only: function.is_some_and(|it| it.traits.volatility != 'v'),
            ..Program::default()
        },
        numbered: 0,
        depth: 0,
    };
    reader.declare(Variable::new(if is_sql { "" } else { "found" }, Kind::Of(PgType::Bool)));
    reader.declare_parameters(routine, is_sql);
    if function.is_some() && scope.snapshot.function_result(routine.id).is_trigger {
        for variable in trigger_variables(table) {
            reader.declare(variable);
        }
    }
    reader.program.steps = if is_sql { reader.sql_body()? } else { reader.body()? };
    Ok(reader.program)
}

struct Reader<'t> {
    scope: &'t Scope,
    text: &'t str,
    tokens: &'t [TokenWithSpan],
    /// The position of the next token.
    at: usize,
    /// What a function returns.
    result: Option<ResultShape>,
    has_outputs: bool,
    /// How many of the variables are parameters.
    parameters: usize,
    /// The names of this block and of those around it.
    frames: Vec<Frame>,
    conflict: Conflict,
    program: Program,
    /// How many SQL statements were read.
    numbered: u32,
    /// How deep the current statement is nested.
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
    /// Adds a variable to the innermost block.
    fn declare(&mut self, variable: Variable) -> usize {
        let place = self.program.variables.len();
        if let Some(frame) = self.frames.last_mut() {
            frame.names.insert(variable.name.clone(), place);
        }
        self.program.variables.push(variable);
        place
    }

    /// Declares the parameters. In SQL, those that are only outputs are no variables.
    fn declare_parameters(&mut self, routine: &ProcedureInfo, is_sql: bool) {
        let catalog = &self.scope.snapshot;
        // A DO block has no id.
        let signature =
            if routine.id == 0 { Signature::default() } else { catalog.signature(routine.id) };
        for (position, argument) in routine.arguments.iter().enumerate() {
            let declared = (catalog.current_type(argument.pg_type), signature.argument(position));
            let variable = Variable::declared(catalog, &argument.name, declared);
            if argument.mode != Mode::In {
                self.program.result_domains.push(variable.domain);
            }
            if argument.mode != Mode::Out && variable.domain.is_some() {
                self.program.domain_inputs.push(self.program.variables.len());
            }
            if !is_sql || argument.mode != Mode::Out {
                self.parameters = self.declare(variable);
            }
        }
        if !self.has_outputs {
            self.program.result_domains.push(signature.result.and_then(DeclaredType::id));
        }
    }

    /// Notes a statement that only the caller's session can run, and that Calvin cannot re-execute.
    fn require_session(&mut self) {
        (self.program.needs_session, self.program.may_use_any_table) = (true, true);
        self.program.operations.exclude();
    }

    fn returns_void(&self) -> bool {
        self.result
            .as_ref()
            .is_none_or(|it| !it.is_set && matches!(it.columns.as_slice(), [(_, PgType::Void)]))
    }

    /// `[#option ...] [<<label>>] block [;]`
    fn body(&mut self) -> Result<Vec<Step>, SqlError> {
        while self.takes(&Token::Sharp) {
            self.option()?;
        }
        let (line, label) = (self.line(), self.label()?);
        let what = self.block(label)?;
        let _ = self.takes(&Token::SemiColon);
        self.peek().map_or(Ok(vec![Step { line, what }]), |token| Err(near(token)))
    }

    fn option(&mut self) -> Result<(), SqlError> {
        let (option, value) = (self.name()?, self.name()?);
        self.conflict = match (option.as_str(), value.as_str()) {
            ("variable_conflict", "error") => Conflict::Error,
            ("variable_conflict", "use_variable") => Conflict::UseVariable,
            ("variable_conflict", "use_column") => Conflict::UseColumn,
            // These affect only the details of messages.
            ("print_strict_params", "on" | "off") | ("option", "dump") => self.conflict,
            _ => return Err(SqlError::syntax(format!("syntax error at or near \"{option}\""))),
        };
        Ok(())
    }

    /// The statements of a function in SQL.
    fn sql_body(&mut self) -> Result<Vec<Step>, SqlError> {
        let (line, mut actions) = (self.line(), Vec::new());
        let is_solid = |it: &TokenWithSpan| !matches!(it.token, Token::Whitespace(_) | Token::EOF);
        let statements = self.tokens.split(|it| it.token == Token::SemiColon);
        for tokens in statements.filter(|it| it.iter().any(is_solid)) {
            actions.push(self.discarded(tokens)?);
        }
        if !self.returns_void() {
            match actions.pop() {
                Some(Action::Perform(sql))
                    if Unbound::of(&sql.statement).is_none_or(|it| it.returns_rows()) =>
                {
                    actions.push(Action::SqlResult(sql));
                }
                _ => {
                    let detail = "Function's final statement must be SELECT or INSERT/UPDATE/DELETE RETURNING.";
                    let code = SqlState::INVALID_FUNCTION_DEFINITION;
                    return Err(
                        SqlError::new(code, "return type mismatch in function").detail(detail)
                    );
                }
            }
        }
        Ok(actions.into_iter().map(|it| Step { line, what: What::Action(it) }).collect())
    }
}
