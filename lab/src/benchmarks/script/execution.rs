//! One execution of a script.

use std::sync::Arc;
use std::time::Duration;

use super::evaluate::Evaluator;
use super::expression::Expression;
use super::program::{Action, Program, Sql, sleep_length};
use super::random::Generator;
use super::source::located;
use super::statement::{Control, UNFINISHED_BLOCK};
use super::value::{Value, Variable, Variables};
use crate::benchmarks::{Ended, StatementSample, Terminal, Waits, add_waits};
use crate::client::{ClientError, Environment, Reply};

/// What `\sleep` does.
#[derive(Clone, Copy)]
pub(super) enum Sleep<'a> {
    In(&'a dyn Environment),
    Skip,
    /// The caller gave no environment, and skipping the pause would falsify the latency.
    Refuse,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    Database,
    Script,
    /// `\gset` did not get exactly one row.
    RowCount,
}

#[derive(Debug)]
pub(super) struct Failure {
    pub cause: Cause,
    /// With the file and line in its message.
    pub error: ClientError,
}

pub(super) struct Execution<'a> {
    program: &'a Program,
    variables: Variables,
    /// The assignments since the last call of `take_assigned`.
    assigned: Variables,
    generator: Generator,
    /// The index of the next command.
    next: usize,
    /// The line of the current command.
    line: usize,
    /// The line at which the open transaction block began.
    block: Option<usize>,
    ended: Ended,
    /// The waits of the current command.
    waits: Option<Waits>,
    pub samples: Vec<StatementSample>,
}

/// A command that takes time.
enum Wait<'a> {
    Sql(&'a Sql),
    Sleep(Duration),
}

impl<'a> Execution<'a> {
    pub fn new(program: &'a Program, variables: Variables, seed: u64) -> Self {
        Self {
            program,
            variables,
            assigned: Variables::new(),
            generator: Generator::new(seed),
            next: 0,
            line: 0,
            block: None,
            ended: Ended::Committed,
            waits: None,
            samples: Vec::new(),
        }
    }

    pub fn take_assigned(&mut self) -> Variables {
        std::mem::take(&mut self.assigned)
    }

    /// Runs the commands up to the next SQL command or `\sleep`.
    pub fn compute(&mut self) -> Result<(), Failure> {
        while let Some(command) = self.program.commands.get(self.next) {
            self.line = command.line;
            self.next =
                match &command.action {
                    Action::Sql(_) | Action::Sleep { .. } => break,
                    Action::Set { name, value } => {
                        let value = self.evaluate(value)?;
                        self.assign(name, Variable::Value(value));
                        self.next + 1
                    }
                    Action::JumpUnless { condition, target } => {
                        if self.evaluate(condition)?.is_true() { self.next + 1 } else { *target }
                    }
                    Action::Jump { target } => *target,
                };
        }
        Ok(())
    }

    /// Runs the rest of the script. After a failure the caller must roll back.
    pub async fn finish(
        &mut self,
        terminal: &mut dyn Terminal,
        sleep: Sleep<'_>,
    ) -> Result<Ended, Failure> {
        while let Some(wait) = self.next_wait()? {
            match (wait, sleep) {
                (Wait::Sql(sql), Sleep::In(environment)) => {
                    self.timed(sql, terminal, environment).await?;
                }
                (Wait::Sql(sql), _) => self.sql(sql, terminal).await?,
                (Wait::Sleep(length), Sleep::In(environment)) => environment.sleep(length).await,
                (Wait::Sleep(_), Sleep::Skip) => {}
                (Wait::Sleep(_), Sleep::Refuse) => {
                    return Err(self.fail(
                        Cause::Script,
                        "0A000",
                        "\\sleep needs Task::attempt_in",
                    ));
                }
            }
        }
        if let Some(line) = self.block {
            self.line = line;
            return Err(self.fail(Cause::Script, "25001", UNFINISHED_BLOCK));
        }
        Ok(self.ended)
    }

    fn next_wait(&mut self) -> Result<Option<Wait<'a>>, Failure> {
        self.compute()?;
        let action = self.program.commands.get(self.next).map(|command| &command.action);
        self.next += 1;
        Ok(match action {
            Some(Action::Sql(sql)) => Some(Wait::Sql(sql)),
            Some(Action::Sleep { count, unit }) => {
                let length = sleep_length(self.evaluate(count)?, *unit);
                Some(Wait::Sleep(length.map_err(|problem| self.invalid(&problem))?))
            }
            _ => None,
        })
    }

    async fn timed(
        &mut self,
        sql: &Sql,
        terminal: &mut dyn Terminal,
        environment: &dyn Environment,
    ) -> Result<(), Failure> {
        let (began, line) = (environment.now(), self.line);
        let result = self.sql(sql, terminal).await;
        self.samples.push(StatementSample {
            command: self.next - 1,
            line,
            text: Arc::clone(&sql.text),
            took: environment.now().saturating_sub(began),
            waits: self.waits.take(),
            has_failed: result.is_err(),
        });
        result
    }

    async fn sql(&mut self, sql: &Sql, terminal: &mut dyn Terminal) -> Result<(), Failure> {
        let texts: Vec<_> = sql.statements.iter().map(|(s, _)| s.render(&self.variables)).collect();
        let last = texts.len() - 1;
        if sql.statements[..last].iter().any(|(_, stored)| !stored.is_empty()) {
            return self.one_by_one(sql, &texts, terminal).await;
        }
        let reply = self.send(&texts.join("; "), terminal).await?;
        for ((statement, _), text) in sql.statements.iter().zip(&texts) {
            self.track(Control::of(text), statement.line);
        }
        self.store(&sql.statements[last].1, reply, sql.single_row)
    }

    /// A client gets only the last result of a message, so `\aset` sends its statements separately.
    /// An explicit block replaces the implicit transaction that one message would have been.
    async fn one_by_one(
        &mut self,
        sql: &Sql,
        texts: &[String],
        terminal: &mut dyn Terminal,
    ) -> Result<(), Failure> {
        let mut implicit = false;
        for ((statement, stored), text) in sql.statements.iter().zip(texts) {
            self.line = statement.line;
            let control = Control::of(text);
            if control != Control::None {
                implicit = false;
            } else if self.block.is_none() && !implicit {
                self.send("BEGIN", terminal).await?;
                implicit = true;
            }
            let reply = self.send(text, terminal).await?;
            self.track(control, statement.line);
            self.store(stored, reply, false)?;
        }
        if implicit {
            self.send("COMMIT", terminal).await?;
        }
        Ok(())
    }

    async fn send(&mut self, sql: &str, terminal: &mut dyn Terminal) -> Result<Reply, Failure> {
        let reply = terminal.execute(sql).await;
        add_waits(&mut self.waits, terminal.last_waits());
        reply.map_err(|error| Failure {
            cause: Cause::Database,
            error: located(error, &self.program.file, self.line),
        })
    }

    fn track(&mut self, control: Control, line: usize) {
        self.block = control.block_after(self.block, line);
        self.ended = match control {
            Control::Rollback { .. } => Ended::RolledBack,
            _ => Ended::Committed,
        };
    }

    /// Stores the last row of a reply in the variables `names`.
    fn store(&mut self, names: &[String], mut reply: Reply, single: bool) -> Result<(), Failure> {
        if single && reply.rows.len() != 1 {
            let problem = format!("\\gset expected one row, but got {}", reply.rows.len());
            return Err(self.fail(Cause::RowCount, "21000", &problem));
        }
        let Some(row) = reply.rows.pop().filter(|_| !names.is_empty()) else { return Ok(()) };
        if row.len() != names.len() {
            let (expected, got) = (names.len(), row.len());
            return Err(self.invalid(&format!("expected {expected} columns, but got {got}")));
        }
        for (name, cell) in names.iter().zip(row) {
            self.assign(name, cell.map_or(Variable::Value(Value::Null), Variable::Text));
        }
        Ok(())
    }

    fn assign(&mut self, name: &str, variable: Variable) {
        self.assigned.insert(name.to_owned(), variable.clone());
        self.variables.insert(name.to_owned(), variable);
    }

    fn evaluate(&mut self, expression: &Expression) -> Result<Value, Failure> {
        let mut evaluator =
            Evaluator { variables: &self.variables, generator: &mut self.generator };
        evaluator.evaluate(expression).map_err(|problem| self.invalid(&problem))
    }

    fn invalid(&self, problem: &str) -> Failure {
        self.fail(Cause::Script, "22000", problem)
    }

    fn fail(&self, cause: Cause, sqlstate: &str, problem: &str) -> Failure {
        let error = located(ClientError::new(sqlstate, problem), &self.program.file, self.line);
        Failure { cause, error }
    }
}
