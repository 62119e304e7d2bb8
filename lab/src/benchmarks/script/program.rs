//! Compiles a script to a list of commands, in which conditionals are forward jumps.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use super::columns;
use super::expression::Expression;
use super::lexer::Token;
use super::reader::{Item, Reader, first_word};
use super::source::{ScriptError, Source};
use super::statement::{Context, Control, Mention, Statement, UNFINISHED_BLOCK, is_copy};
use super::value::{Value, Variables, check_name};

/// The most levels of `\if`.
const MAX_NESTING: usize = 100;

/// The limit of the lab's other durations.
const MAX_SLEEP: Duration = Duration::from_secs(7 * 24 * 3600);

#[derive(Debug)]
pub(super) struct Program {
    pub file: String,
    pub commands: Vec<Command>,
}

#[derive(Debug)]
pub(super) struct Command {
    pub line: usize,
    pub action: Action,
}

#[derive(Debug)]
pub(super) enum Action {
    Sql(Sql),
    Set { name: String, value: Expression },
    Sleep { count: Expression, unit: Duration },
    JumpUnless { condition: Expression, target: usize },
    Jump { target: usize },
}

/// Statements that are joined by `\;`.
#[derive(Debug)]
pub(super) struct Sql {
    /// Each with the variables that store its columns, if any do.
    pub statements: Vec<(Statement, Vec<String>)>,
    /// Set by `\gset`, which needs exactly one row.
    pub single_row: bool,
    /// As reports show it, on one line.
    pub text: Arc<str>,
}

impl Program {
    pub fn parse(source: &Source) -> Result<Self, ScriptError> {
        let error = |line, problem: String| ScriptError::new(&source.file, line, problem);
        let (mut reader, mut compiler) = (Reader::new(source)?, Compiler::default());
        // The SQL command directly before the current item.
        let mut previous = Vec::new();
        while let Some(item) = reader.item()? {
            match item {
                Item::Sql(statements) => {
                    let line = statements[0][0].line;
                    compiler.sql(line, &statements).map_err(|problem| error(line, problem))?;
                    previous = statements;
                }
                Item::Meta { line, name, arguments } => {
                    let done = compiler.meta(line, &name, &arguments, &previous);
                    done.map_err(|problem| error(line, problem))?;
                    previous.clear();
                }
            }
        }
        if let Some(open) = compiler.conditionals.last() {
            return Err(error(open.line, "\\if has no matching \\endif".to_owned()));
        }
        if compiler.commands.is_empty() {
            return Err(error(1, "the script has no commands".to_owned()));
        }
        let program = Self { file: source.file.clone(), commands: compiler.commands };
        match program.unfinished_block() {
            Some(line) => Err(error(line, UNFINISHED_BLOCK.to_owned())),
            None => Ok(program),
        }
    }

    /// The line of a BEGIN, if every path through the script ends inside a transaction block.
    fn unfinished_block(&self) -> Option<usize> {
        // For each command, the least open block over the paths to it; `None` is the least of all.
        let mut reached: Vec<Option<Option<usize>>> = vec![None; self.commands.len() + 1];
        reached[0] = Some(None);
        let no_variables = Variables::new();
        for (at, command) in self.commands.iter().enumerate() {
            let Some(mut block) = reached[at] else { continue };
            let successors = match &command.action {
                Action::Jump { target } => [*target; 2],
                Action::JumpUnless { target, .. } => [at + 1, *target],
                _ => [at + 1; 2],
            };
            for (statement, _) in command.statements() {
                let sql = statement.render(&no_variables);
                // A statement that comes from a variable may be a COMMIT.
                let after = Control::of(&sql).block_after(block, statement.line);
                block = after.filter(|_| !sql.starts_with(':'));
            }
            for next in successors {
                reached[next] = Some(reached[next].map_or(block, |other| other.min(block)));
            }
        }
        reached[self.commands.len()].flatten()
    }

    /// The variables that it may set.
    pub fn assigned(&self) -> impl Iterator<Item = &String> {
        self.commands.iter().flat_map(|command| {
            let set = match &command.action {
                Action::Set { name, .. } => Some(name),
                _ => None,
            };
            command.statements().iter().flat_map(|(_, stored)| stored).chain(set)
        })
    }

    pub fn has_conditionals(&self) -> bool {
        self.commands.iter().any(|command| matches!(command.action, Action::JumpUnless { .. }))
    }

    /// Checks that it reads only `known` variables.
    pub fn check_variables(&self, known: &BTreeSet<&str>) -> Result<(), ScriptError> {
        for command in &self.commands {
            let read = match &command.action {
                Action::Set { value: expression, .. }
                | Action::Sleep { count: expression, .. }
                | Action::JumpUnless { condition: expression, .. } => expression.variables(),
                Action::Sql(_) | Action::Jump { .. } => Vec::new(),
            };
            if let Some(name) = read.into_iter().find(|name| !known.contains(name)) {
                return Err(ScriptError::new(&self.file, command.line, never_set(name)));
            }
            let mentions = command.statements().iter().flat_map(|(sql, _)| &sql.mentions);
            for Mention { name, line, context } in mentions {
                if *context == Context::Plain && !known.contains(name.as_str()) {
                    return Err(ScriptError::new(&self.file, *line, never_set(name)));
                }
            }
        }
        Ok(())
    }
}

impl Command {
    fn statements(&self) -> &[(Statement, Vec<String>)] {
        match &self.action {
            Action::Sql(sql) => &sql.statements,
            _ => &[],
        }
    }
}

fn never_set(name: &str) -> String {
    format!("variable \"{name}\" is never set; use \\set or -D {name}=VALUE")
}

/// The length of a `\sleep`. As in pgbench, a fraction is dropped and a negative count is 0.
pub(super) fn sleep_length(count: Value, unit: Duration) -> Result<Duration, String> {
    let count = match count {
        Value::Double(double) => Value::Double(double.trunc()),
        other => other,
    };
    let count = u32::try_from(count.integer()?.max(0)).ok();
    let length = count.map(|count| unit * count).filter(|length| *length <= MAX_SLEEP);
    length.ok_or_else(|| format!("\\sleep is limited to 7 days and a count of {}", u32::MAX))
}

/// An `\if` whose `\endif` is still to come.
struct Conditional {
    line: usize,
    /// The jump over the current branch; `None` after `\else`.
    skip: Option<usize>,
    /// The jumps from the ends of the earlier branches.
    exits: Vec<usize>,
}

#[derive(Default)]
struct Compiler {
    commands: Vec<Command>,
    conditionals: Vec<Conditional>,
}

impl Compiler {
    fn push(&mut self, line: usize, action: Action) -> usize {
        self.commands.push(Command { line, action });
        self.commands.len() - 1
    }

    /// Points a jump at the next command to be added.
    fn land(&mut self, jump: usize) {
        let next = self.commands.len();
        if let Action::Jump { target } | Action::JumpUnless { target, .. } =
            &mut self.commands[jump].action
        {
            *target = next;
        }
    }

    fn sql(&mut self, line: usize, statements: &[Vec<Token<'_>>]) -> Result<(), String> {
        if statements.iter().any(|s| is_copy(s, "from", "stdin") || is_copy(s, "to", "stdout")) {
            return Err("COPY from or to the client is not supported in a script".to_owned());
        }
        let statements: Vec<_> =
            statements.iter().map(|tokens| (Statement::new(tokens), Vec::new())).collect();
        let texts: Vec<_> = statements.iter().map(|(it, _)| it.render(&Variables::new())).collect();
        let text = texts.join("; ").split_whitespace().collect::<Vec<_>>().join(" ").into();
        self.push(line, Action::Sql(Sql { statements, single_row: false, text }));
        Ok(())
    }

    fn meta(
        &mut self,
        line: usize,
        name: &str,
        arguments: &str,
        previous: &[Vec<Token<'_>>],
    ) -> Result<(), String> {
        let action = match name {
            "set" => {
                let (name, value) = first_word(arguments);
                if value.is_empty() {
                    return Err("\\set needs a variable name and an expression".to_owned());
                }
                check_name(name)?;
                Action::Set { name: name.to_owned(), value: Expression::parse(value)? }
            }
            "sleep" => sleep(arguments)?,
            "gset" | "aset" => return self.store(name, arguments, previous),
            "if" | "elif" | "else" | "endif" => return self.conditional(line, name, arguments),
            "shell" | "setshell" => {
                return Err(format!("\\{name} is not supported: a run depends only on its seed"));
            }
            "startpipeline" | "endpipeline" => {
                return Err(format!("\\{name} is not supported; join statements with \\; instead"));
            }
            _ => return Err(format!("unknown command \\{name}")),
        };
        self.push(line, action);
        Ok(())
    }

    /// Attaches `\gset` or `\aset` to the SQL command before it.
    fn store(&mut self, name: &str, prefix: &str, query: &[Vec<Token<'_>>]) -> Result<(), String> {
        let last = self.commands.last_mut().filter(|_| !query.is_empty());
        let Some(Command { action: Action::Sql(sql), .. }) = last else {
            return Err(format!("\\{name} must follow a SQL command"));
        };
        if !first_word(prefix).1.is_empty() {
            return Err(format!("\\{name} takes at most one argument, a prefix"));
        }
        sql.single_row = name == "gset";
        let first = if sql.single_row { query.len() - 1 } else { 0 };
        for (tokens, (_, stored)) in query.iter().zip(&mut sql.statements).skip(first) {
            let columns =
                columns::names(tokens).map_err(|problem| format!("\\{name}: {problem}"))?;
            if columns.is_empty() && sql.single_row {
                return Err("\\gset must follow a statement that returns a row".to_owned());
            }
            *stored = columns.iter().map(|column| format!("{prefix}{column}")).collect();
            stored.iter().try_for_each(|variable| check_name(variable))?;
        }
        Ok(())
    }

    fn conditional(&mut self, line: usize, name: &str, arguments: &str) -> Result<(), String> {
        let mut open = match name {
            "if" if self.conditionals.len() == MAX_NESTING => {
                return Err(format!("\\if is nested more than {MAX_NESTING} levels deep"));
            }
            "if" => Conditional { line, skip: None, exits: Vec::new() },
            _ => self.conditionals.pop().ok_or_else(|| format!("\\{name} has no matching \\if"))?,
        };
        if matches!(name, "else" | "endif") && !arguments.is_empty() {
            return Err(format!("\\{name} takes no argument"));
        }
        if name == "endif" {
            open.exits.into_iter().chain(open.skip).for_each(|jump| self.land(jump));
            return Ok(());
        }
        if name != "if" {
            let skip = open.skip.take().ok_or_else(|| format!("\\{name} cannot follow \\else"))?;
            open.exits.push(self.push(line, Action::Jump { target: 0 }));
            self.land(skip);
        }
        if name != "else" {
            let condition = Expression::parse(arguments)?;
            open.skip = Some(self.push(line, Action::JumpUnless { condition, target: 0 }));
        }
        self.conditionals.push(open);
        Ok(())
    }
}

fn sleep(arguments: &str) -> Result<Action, String> {
    let usage = || "expected \\sleep, a whole number or a :variable, and us, ms or s".to_owned();
    let (count, unit) = match arguments.starts_with(':') {
        true => first_word(arguments),
        false => arguments.split_at(arguments.bytes().take_while(u8::is_ascii_digit).count()),
    };
    let unit = match unit.trim_ascii().to_ascii_lowercase().as_str() {
        "us" => Duration::from_micros(1),
        "ms" => Duration::from_millis(1),
        "s" | "" => Duration::from_secs(1),
        _ => return Err(usage()),
    };
    let count = Expression::parse(count).map_err(|_| usage())?;
    match count {
        Expression::Constant(constant) => drop(sleep_length(constant, unit)?),
        Expression::Variable(_) => {}
        Expression::Call { .. } => return Err(usage()),
    }
    Ok(Action::Sleep { count, unit })
}
