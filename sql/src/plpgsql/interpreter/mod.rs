//! The interpreter, which runs each statement of a program in the session's transaction.
//! This file has the flow of control.

mod cursors;
mod errors;
mod expressions;
mod loops;
mod results;
mod rows;
mod sql;
mod triggers;
mod variables;

pub(super) use results::Results;
pub(super) use sql::prepare;
pub(super) use triggers::trigger_variables;
pub(super) use variables::null;

use datafusion::common::ScalarValue;
use futures::future::BoxFuture;
use meridian_sql_catalog::FunctionInfo;
use meridian_sql_parser::statement::definition::Mode;
use meridian_sql_types::error::not_deterministic;
use meridian_sql_types::{PgType, SqlError, SqlState};

use self::variables::{Typed, Value};
use super::Executor;
use super::budget::Budget;
use super::program::{
    Action, Block, Branches, FOUND, Kind, Part, Program, Step, Target, Use, What,
};

/// After this many steps other tasks get a turn.
const TURN: u64 = 64;

/// What comes after a step.
#[derive(Debug, PartialEq, Eq)]
enum Next<'r> {
    Step,
    /// The end of a loop or block, by its label or else of the innermost loop.
    End(Option<&'r str>),
    /// Another round of a loop.
    Round(Option<&'r str>),
    Return,
}

/// One execution of a program.
pub(super) struct Run<'r> {
    program: &'r Program,
    values: Vec<Value>,
    /// `ROW_COUNT`.
    count: u64,
    /// The errors whose handlers are running.
    caught: Vec<SqlError>,
    /// What a function has returned so far.
    results: Option<Results>,
    /// The variables that are a function's output parameters.
    outputs: Vec<usize>,
    /// Whether COMMIT and ROLLBACK are allowed.
    pub(super) may_end_transaction: bool,
    trail: Budget,
    /// The budget from the first run, during a re-execution.
    pub(super) first: Option<&'r Budget>,
}

impl<'r> Run<'r> {
    /// Starts with the values of all parameters.
    pub(super) fn new(program: &'r Program, arguments: Vec<ScalarValue>) -> Result<Self, SqlError> {
        let mut values = vec![Value::One(false.into())];
        for (variable, value) in program.variables[1..].iter().zip(arguments) {
            values.push(match variable.kind {
                Kind::Row(_) => {
                    Typed::new(PgType::Record, value).fields()?.map_or(Value::NoRow, Value::Row)
                }
                _ => Value::One(value),
            });
        }
        for variable in &program.variables[values.len()..] {
            values.push(Value::initial(&variable.kind)?);
        }
        let (caught, outputs, trail) = (Vec::new(), Vec::new(), Budget::new());
        Ok(Self {
            program,
            values,
            count: 0,
            caught,
            results: None,
            outputs,
            may_end_transaction: false,
            trail,
            first: None,
        })
    }

    /// Runs a procedure with this many parameters. Returns their last values, and what it has done.
    pub(super) async fn procedure(
        mut self,
        executor: &mut dyn Executor,
        parameters: usize,
    ) -> Result<(Vec<ScalarValue>, Budget), SqlError> {
        self.body(executor).await?;
        let values = (1..=parameters).map(|variable| Ok(self.whole(variable)?.value));
        Ok((values.collect::<Result<_, SqlError>>()?, self.trail))
    }

    /// Runs a function, and adds what it returns to `results`.
    pub(super) async fn function(
        mut self,
        executor: &mut dyn Executor,
        function: &FunctionInfo,
        results: Results,
    ) -> Result<Results, SqlError> {
        let is_complete = results.shape.is_set || function.traits.is_sql;
        let outputs = (1..).zip(&function.routine.arguments).filter(|(_, it)| it.mode != Mode::In);
        (self.results, self.outputs) = (Some(results), outputs.map(|(at, _)| at).collect());
        let has_returned = self.body(executor).await?;
        if !is_complete && !self.outputs.is_empty() {
            self.return_outputs(executor)?;
        } else if !is_complete && function.returns == PgType::Void {
            self.return_value(executor, Typed::new(PgType::Void, "".into()))?;
        } else if !is_complete && !has_returned {
            let code = SqlState::FUNCTION_EXECUTED_NO_RETURN_STATEMENT;
            return Err(SqlError::new(code, "control reached end of function without RETURN"));
        }
        self.results.ok_or_else(|| SqlError::internal("a function has lost its results"))
    }

    /// Runs all steps, and returns whether they have ended with RETURN.
    async fn body(&mut self, executor: &mut dyn Executor) -> Result<bool, SqlError> {
        let _running = executor.context().enter_routine()?;
        for &input in &self.program.domain_inputs {
            self.check_domain(
                executor,
                self.program.variables[input].domain,
                &self.whole(input)?.value,
            )?;
        }
        match self.steps(executor, &self.program.steps).await? {
            Next::End(_) | Next::Round(_) => Err(SqlError::syntax(
                "EXIT or CONTINUE can't be used outside a loop, unless it has a label",
            )),
            next => Ok(next == Next::Return),
        }
    }

    fn steps<'a>(
        &'a mut self,
        executor: &'a mut dyn Executor,
        steps: &'r [Step],
    ) -> BoxFuture<'a, Result<Next<'r>, SqlError>> {
        Box::pin(async move {
            for step in steps {
                self.count_step().await?;
                let next = self.step(executor, &step.what).await.map_err(|mut error| {
                    let (name, line, kind) = (&self.program.signature, step.line, step.what.name());
                    error.context.get_or_insert_with(|| {
                        format!("PL/pgSQL function {name} line {line} at {kind}")
                    });
                    error.position = None;
                    error
                })?;
                if next != Next::Step {
                    return Ok(next);
                }
            }
            Ok(Next::Step)
        })
    }

    /// Counts a step or a loop iteration, and yields now and then so that other tasks and
    /// cancellation can run. A re-execution cannot be canceled.
    async fn count_step(&mut self) -> Result<(), SqlError> {
        self.trail.steps += 1;
        if self.trail.steps.is_multiple_of(TURN) {
            tokio::task::yield_now().await;
        }
        self.first.map_or(Ok(()), |first| first.admit_steps(self.trail.steps))
    }

    /// See [`Budget::is_from_release`].
    fn replays_release(&self) -> bool {
        self.first.is_some_and(Budget::is_from_release)
    }

    /// Precedes what the released versions refused, so that a call from their log still has no effect.
    fn require_current_rules(&self) -> Result<(), SqlError> {
        if self.replays_release() { Err(not_deterministic()) } else { Ok(()) }
    }

    async fn step(
        &mut self,
        executor: &mut dyn Executor,
        what: &'r What,
    ) -> Result<Next<'r>, SqlError> {
        match what {
            What::Action(action) => self.act(executor, action).await.map(|()| Next::Step),
            What::Block(block) => self.block(executor, block).await,
            What::If(branches) => {
                let steps = self.branch(executor, branches).await?;
                self.steps(executor, steps.unwrap_or_default()).await
            }
            What::Case(subject, branches) => {
                if let Some((variable, value)) = subject {
                    let value = self.evaluate(executor, value).await?;
                    self.values[*variable] = Value::Row(vec![("value".to_owned(), value)]);
                }
                let steps = self.branch(executor, branches).await?.ok_or_else(|| {
                    SqlError::new(SqlState::CASE_NOT_FOUND, "case not found")
                        .hint("CASE statement is missing ELSE part.")
                })?;
                self.steps(executor, steps).await
            }
            What::Loop(label, over, steps) => {
                self.repeat(executor, label.as_deref(), over, steps).await
            }
            What::Leave { label, again, when } => Ok(match when {
                Some(when) if !self.holds(executor, when).await? => Next::Step,
                _ if *again => Next::Round(label.as_deref()),
                _ => Next::End(label.as_deref()),
            }),
            What::Return(None) => Ok(Next::Return),
            What::Return(Some(value)) => {
                self.return_next(executor, value).await.map(|()| Next::Return)
            }
        }
    }

    async fn block(
        &mut self,
        executor: &mut dyn Executor,
        block: &'r Block,
    ) -> Result<Next<'r>, SqlError> {
        self.steps(executor, &block.declarations).await?;
        let next = match &block.exceptions {
            Some(exceptions) => self.guarded(executor, &block.steps, exceptions).await?,
            None => self.steps(executor, &block.steps).await?,
        };
        let is_left = block.label.is_some() && next == Next::End(block.label.as_deref());
        Ok(if is_left { Next::Step } else { next })
    }

    /// The steps of the first condition that holds, or of ELSE.
    async fn branch(
        &mut self,
        executor: &mut dyn Executor,
        branches: &'r Branches,
    ) -> Result<Option<&'r [Step]>, SqlError> {
        for (when, steps) in &branches.cases {
            if self.holds(executor, when).await? {
                return Ok(Some(steps));
            }
        }
        Ok(branches.otherwise.as_deref())
    }

    /// Each action has a box of its own, so that the frequent ones stay small.
    fn act<'a>(
        &'a mut self,
        executor: &'a mut dyn Executor,
        action: &'r Action,
    ) -> BoxFuture<'a, Result<(), SqlError>> {
        let done = |result| Box::pin(std::future::ready(result));
        match action {
            Action::Declare(variable, None) => done(self.reset(executor, *variable)),
            Action::Declare(variable, Some(value)) => Box::pin(async move {
                self.assign(executor, &Target { variable: *variable, field: None }, value).await
            }),
            Action::Assign(target, value) => Box::pin(self.assign(executor, target, value)),
            Action::AssignElement(variable, parts) => {
                Box::pin(self.assign_element(executor, *variable, parts))
            }
            Action::Sql(query, into) => Box::pin(self.statement(executor, query, into.as_ref())),
            Action::Perform(sql) => Box::pin(self.perform(executor, sql)),
            Action::Call(call, uses) => Box::pin(self.call(executor, call, uses)),
            Action::ReturnNext(Some(value)) => Box::pin(self.return_next(executor, value)),
            Action::ReturnNext(None) => done(self.return_outputs(executor)),
            Action::ReturnQuery(query) => Box::pin(self.return_query(executor, query)),
            Action::SqlResult(sql) => Box::pin(self.sql_result(executor, sql)),
            Action::Raise(raise) => Box::pin(self.raise(executor, raise)),
            Action::Reraise => done(Err(self
                .handled("RAISE without parameters")
                .map_or_else(|it| it, Clone::clone))),
            Action::Assert(condition, message) => {
                Box::pin(self.assert(executor, condition, message.as_deref()))
            }
            Action::Diagnostics(items) => done(self.diagnostics(executor, items)),
            Action::OpenBound(cursor, arguments) => {
                Box::pin(self.open_bound(executor, *cursor, arguments))
            }
            Action::OpenFor(cursor, scroll, query) => {
                Box::pin(self.open_for(executor, *cursor, *scroll, query))
            }
            Action::Fetch(cursor, movement, targets) => {
                Box::pin(self.fetch(executor, *cursor, movement, targets))
            }
            Action::Close(cursor) => done(
                self.cursor_name(*cursor).and_then(|it| executor.context().cursors().close(&it)),
            ),
            Action::EndTransaction { commit, chain } => {
                Box::pin(self.end_transaction(executor, *commit, *chain))
            }
        }
    }

    fn set_found(&mut self, found: bool) {
        self.values[FOUND] = Value::One(found.into());
    }

    /// Sets `ROW_COUNT` and FOUND.
    fn set_count(&mut self, count: u64) {
        self.count = count;
        self.set_found(count > 0);
    }

    fn whole(&self, variable: usize) -> Result<Typed, SqlError> {
        self.read(&Use { variable, part: Part::All })
    }
}
