//! The interpreter, which runs each statement of a program in the session's transaction.

use std::sync::{Arc, PoisonError};

use datafusion::arrow::array::Array;
use datafusion::common::ScalarValue;
use datafusion::common::cast::as_list_array;
use datafusion::sql::sqlparser::ast;
use futures::future::BoxFuture;
use futures::{FutureExt, TryStreamExt};
use meridian_sql_catalog::ProcedureInfo;
use meridian_sql_parser::Statement;
use meridian_sql_types::assign::assign;
use meridian_sql_types::error::not_deterministic;
use meridian_sql_types::{Notice, PgType, SqlError, SqlState};
use meridian_truetime::Work;

use super::Executor;
use super::budget::Budget;
use super::program::{
    Calculation, Expression, FOUND, Kept, Kind, Over, Part, Program, Raise, Sql, Step, Use, What,
};
use crate::bind::Unbound;
use crate::error_mapping::sql_error;
use crate::outcome::Outcome;
use crate::plan::cache::{CacheKey, Pinned};
use crate::plan::scalar::{Evaluator, Scalar, ScalarSyntax};
use crate::plan::{Parameters, Scope, fields_of};
use crate::prepared::Prepared;

/// After so many steps others have a turn.
const TURN: u64 = 64;
/// The most rows that a loop goes over.
const MOST_ROWS: usize = 1_000_000;

/// What a variable holds.
#[derive(Clone, Debug)]
enum Value {
    One(ScalarValue),
    /// The columns of a record, once it has some.
    Record(Vec<(String, PgType, ScalarValue)>),
}

/// What comes after a step.
#[derive(Debug, PartialEq, Eq)]
enum Next {
    Step,
    /// The end of a loop or block, by its label or else of the innermost loop.
    End(Option<String>),
    /// Another round of a loop.
    Round(Option<String>),
    Return,
}

/// A query's columns with its rows, or how many rows a statement concerned.
struct Answer {
    columns: Vec<(String, PgType)>,
    rows: Vec<Vec<ScalarValue>>,
    count: u64,
}

pub(super) struct Run<'r> {
    procedure: &'r ProcedureInfo,
    program: &'r Program,
    values: Vec<Value>,
    /// Of the last statement.
    count: u64,
    trail: Budget,
    /// The budget from the first run, during a re-execution.
    first: Option<&'r Budget>,
}

pub(super) fn null(pg_type: PgType) -> Result<ScalarValue, SqlError> {
    ScalarValue::try_from(&pg_type.arrow_type()).map_err(|error| sql_error(&error))
}

/// A variable's type as that of a parameter, which has no length.
fn of_parameter(pg_type: PgType) -> PgType {
    match pg_type {
        PgType::Char(_) => pg_type,
        other => other.without_modifier(),
    }
}

impl<'r> Run<'r> {
    /// With the values of the arguments.
    pub(super) fn new(
        procedure: &'r ProcedureInfo,
        program: &'r Program,
        arguments: Vec<ScalarValue>,
        first: Option<&'r Budget>,
    ) -> Result<Self, SqlError> {
        let mut values = vec![Value::One(ScalarValue::Boolean(Some(false)))];
        values.extend(arguments.into_iter().map(Value::One));
        for variable in &program.variables[values.len()..] {
            values.push(match variable.kind {
                Kind::Of(pg_type) => Value::One(null(pg_type)?),
                Kind::Record => Value::Record(Vec::new()),
            });
        }
        Ok(Self { procedure, program, values, count: 0, trail: Budget::default(), first })
    }

    /// All of it; the arguments as they are then, and what it has done.
    pub(super) async fn all(
        mut self,
        executor: &mut dyn Executor,
    ) -> Result<(Vec<ScalarValue>, Budget), SqlError> {
        match self.steps(executor, &self.program.steps).await? {
            Next::End(_) | Next::Round(_) => {
                return Err(SqlError::syntax(
                    "EXIT or CONTINUE can't be used outside a loop, unless it has a label",
                ));
            }
            Next::Step | Next::Return => {}
        }
        let arguments = self.values.into_iter().skip(1).take(self.procedure.arguments.len());
        let values = arguments.filter_map(|value| match value {
            Value::One(value) => Some(value),
            Value::Record(_) => None,
        });
        Ok((values.collect(), self.trail))
    }

    /// Runs a function, and returns its result if it has come to a RETURN.
    pub(super) async fn result(
        mut self,
        executor: &mut dyn Executor,
    ) -> Result<Option<ScalarValue>, SqlError> {
        let next = self.steps(executor, &self.program.steps).await?;
        Ok(match self.values.swap_remove(1 + self.procedure.arguments.len()) {
            Value::One(value) if next == Next::Return => Some(value),
            _ => None,
        })
    }

    fn steps<'a>(
        &'a mut self,
        executor: &'a mut dyn Executor,
        steps: &'r [Step],
    ) -> BoxFuture<'a, Result<Next, SqlError>> {
        async move {
            for step in steps {
                self.count_step().await?;
                let next = self.step(executor, &step.what).await.map_err(|mut error| {
                    let (name, line) = (self.procedure.signature(), step.line);
                    let kind = match &step.what {
                        What::Sql(..) | What::Perform(_) => "SQL statement",
                        What::Raise(_) => "RAISE",
                        What::Assign(..) => "assignment",
                        What::If(..) => "IF",
                        What::Loop(..) => "loop",
                        _ => "statement block",
                    };
                    let context = format!("PL/pgSQL function {name} line {line} at {kind}");
                    error.context.get_or_insert(context);
                    error.position = None;
                    error
                })?;
                if next != Next::Step {
                    return Ok(next);
                }
            }
            Ok(Next::Step)
        }
        .boxed()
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

    async fn step(
        &mut self,
        executor: &mut dyn Executor,
        what: &'r What,
    ) -> Result<Next, SqlError> {
        match what {
            What::Declare(variable, value) => match (value, self.program.variables[*variable].kind)
            {
                (Some(value), _) => self.assign(executor, *variable, value).await?,
                (None, Kind::Of(pg_type)) => self.values[*variable] = Value::One(null(pg_type)?),
                (None, Kind::Record) => self.values[*variable] = Value::Record(Vec::new()),
            },
            What::Assign(variable, value) => self.assign(executor, *variable, value).await?,
            What::Sql(sql, into) => {
                let answer = self.answer(executor, sql, if into.is_some() { 2 } else { 0 }).await?;
                self.note(answer.count.max(answer.rows.len() as u64));
                if let Some((targets, strict)) = into {
                    let writes = Unbound::of(&sql.statement).is_some_and(|it| !it.is_select());
                    if answer.rows.len() > 1 && (*strict || writes) {
                        let message = "query returned more than one row";
                        return Err(SqlError::new(SqlState::TOO_MANY_ROWS, message)
                            .hint("Make sure the query returns a single row, or use LIMIT 1."));
                    }
                    if answer.rows.is_empty() && *strict {
                        let message = "query returned no rows";
                        return Err(SqlError::new(SqlState::NO_DATA_FOUND, message));
                    }
                    self.take(executor, targets, &answer.columns, answer.rows.into_iter().next())?;
                }
            }
            What::Perform(sql) => {
                let answer = self.answer(executor, sql, MOST_ROWS).await?;
                self.note(answer.rows.len() as u64);
            }
            What::If(cases, otherwise) => {
                for (when, steps) in cases {
                    if self.holds(executor, when).await? {
                        return self.steps(executor, steps).await;
                    }
                }
                return self.steps(executor, otherwise).await;
            }
            What::Loop(label, over, steps) => {
                return self.repeat(executor, label.as_deref(), over, steps).await;
            }
            What::Leave { label, again, when } => {
                let leaves = match when {
                    Some(when) => self.holds(executor, when).await?,
                    None => true,
                };
                return Ok(match (leaves, again) {
                    (false, _) => Next::Step,
                    (true, true) => Next::Round(label.clone()),
                    (true, false) => Next::End(label.clone()),
                });
            }
            What::Raise(raise) => self.raise(executor, raise).await?,
            What::Block(label, steps) => {
                return Ok(match self.steps(executor, steps).await? {
                    Next::End(Some(end)) if label.as_ref() == Some(&end) => Next::Step,
                    next => next,
                });
            }
            What::Count(variable) => {
                let count = ScalarValue::Int64(i64::try_from(self.count).ok());
                self.set(executor, *variable, count, PgType::Int8)?;
            }
            What::Return => return Ok(Next::Return),
        }
        Ok(Next::Step)
    }

    /// One round of a loop; what comes after the loop, if this was the last.
    async fn round(
        &mut self,
        executor: &mut dyn Executor,
        label: Option<&str>,
        steps: &'r [Step],
    ) -> Result<Option<Next>, SqlError> {
        self.count_step().await?;
        let own = |meant: &Option<String>| meant.is_none() || meant.as_deref() == label;
        Ok(match self.steps(executor, steps).await? {
            Next::Step => None,
            Next::Round(meant) if own(&meant) => None,
            Next::End(meant) if own(&meant) => Some(Next::Step),
            next => Some(next),
        })
    }

    async fn repeat(
        &mut self,
        executor: &mut dyn Executor,
        label: Option<&str>,
        over: &'r Over,
        steps: &'r [Step],
    ) -> Result<Next, SqlError> {
        match over {
            Over::Ever => loop {
                if let Some(next) = self.round(executor, label, steps).await? {
                    return Ok(next);
                }
            },
            Over::While(when) => {
                while self.holds(executor, when).await? {
                    if let Some(next) = self.round(executor, label, steps).await? {
                        return Ok(next);
                    }
                }
            }
            Over::Range { variable, bounds, by, down } => {
                let [from, to] = bounds.as_ref();
                let (from, to) =
                    (self.bound(executor, from).await?, self.bound(executor, to).await?);
                let by = match by {
                    Some(by) => self.bound(executor, by).await?,
                    None => 1,
                };
                if by <= 0 {
                    let message = "BY value of FOR loop must be greater than zero";
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
                let (mut at, mut found) = (from, false);
                while if *down { at >= to } else { at <= to } {
                    found = true;
                    self.values[*variable] = Value::One(ScalarValue::Int32(i32::try_from(at).ok()));
                    if let Some(next) = self.round(executor, label, steps).await? {
                        self.note(1);
                        return Ok(next);
                    }
                    at += if *down { -by } else { by };
                }
                self.note(u64::from(found));
            }
            Over::Query(targets, sql) => {
                let answer = self.answer(executor, sql, MOST_ROWS).await?;
                let found = !answer.rows.is_empty();
                for row in answer.rows {
                    self.take(executor, targets, &answer.columns, Some(row))?;
                    if let Some(next) = self.round(executor, label, steps).await? {
                        self.note(1);
                        return Ok(next);
                    }
                }
                self.note(u64::from(found));
            }
            Over::Array(target, array) => {
                let (elements, pg_type) = self.elements(executor, array).await?;
                let found = !elements.is_empty();
                for element in elements {
                    self.set(executor, *target, element, pg_type)?;
                    if let Some(next) = self.round(executor, label, steps).await? {
                        self.note(1);
                        return Ok(next);
                    }
                }
                self.note(u64::from(found));
            }
        }
        Ok(Next::Step)
    }

    async fn elements(
        &mut self,
        executor: &mut dyn Executor,
        array: &'r Expression,
    ) -> Result<(Vec<ScalarValue>, PgType), SqlError> {
        let arrays = array.uses.iter().find_map(|own| match self.typed(own) {
            Ok((pg_type @ PgType::Array(_), _)) => Some(pg_type),
            _ => None,
        });
        let Some(pg_type) = arrays else {
            return Err(SqlError::unsupported("FOREACH over anything but a variable's array"));
        };
        let value = self.evaluate(executor, array, pg_type).await?;
        if value.is_null() {
            let message = "FOREACH expression must not be null";
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        let value = value.to_array().map_err(|error| sql_error(&error))?;
        let list = as_list_array(&value).map_err(|error| sql_error(&error))?.value(0);
        let elements = (0..list.len()).map(|place| ScalarValue::try_from_array(&list, place));
        let elements = elements.collect::<Result<_, _>>().map_err(|error| sql_error(&error))?;
        Ok((elements, pg_type.base().plain()))
    }

    async fn bound(
        &mut self,
        executor: &mut dyn Executor,
        of: &'r Expression,
    ) -> Result<i64, SqlError> {
        match self.evaluate(executor, of, PgType::Int4).await? {
            ScalarValue::Int32(Some(value)) => Ok(value.into()),
            _ => Err(SqlError::new(
                SqlState::NULL_VALUE_NOT_ALLOWED,
                "a bound of FOR loop cannot be null",
            )),
        }
    }

    async fn raise(
        &mut self,
        executor: &mut dyn Executor,
        raise: &'r Raise,
    ) -> Result<(), SqlError> {
        let mut arguments = Vec::new();
        for argument in &raise.arguments {
            arguments.push(self.text(executor, argument).await?.unwrap_or("<NULL>".to_owned()));
        }
        let (mut message, mut arguments) = (String::new(), arguments.into_iter());
        let mut rest = raise.format.chars().peekable();
        while let Some(next) = rest.next() {
            match next {
                '%' if rest.next_if_eq(&'%').is_some() => message.push('%'),
                '%' => message.push_str(&arguments.next().unwrap_or_default()),
                other => message.push(other),
            }
        }
        let detail = match &raise.detail {
            Some(detail) => self.text(executor, detail).await?,
            None => None,
        };
        let hint = match &raise.hint {
            Some(hint) => self.text(executor, hint).await?,
            None => None,
        };
        if let Some(severity) = raise.severity {
            // Unless one asks for it, a client isn't told.
            if !["DEBUG", "LOG"].contains(&severity) {
                executor.context_mut().notice(Notice {
                    severity,
                    detail,
                    ..Notice::new(raise.sqlstate, message)
                });
            }
            return Ok(());
        }
        let mut error = SqlError::new(raise.sqlstate, message);
        (error.detail, error.hint) = (detail, hint);
        Err(error)
    }

    async fn text(
        &mut self,
        executor: &mut dyn Executor,
        expression: &'r Expression,
    ) -> Result<Option<String>, SqlError> {
        match self.evaluate(executor, expression, PgType::Text).await? {
            ScalarValue::Utf8(text) => Ok(text),
            other => Ok(Some(other.to_string())),
        }
    }

    async fn holds(
        &mut self,
        executor: &mut dyn Executor,
        when: &'r Expression,
    ) -> Result<bool, SqlError> {
        let value = self.evaluate(executor, when, PgType::Bool).await?;
        Ok(value == ScalarValue::Boolean(Some(true)))
    }

    fn note(&mut self, count: u64) {
        self.count = count;
        self.values[FOUND] = Value::One(ScalarValue::Boolean(Some(count > 0)));
    }

    async fn assign(
        &mut self,
        executor: &mut dyn Executor,
        variable: usize,
        value: &'r Expression,
    ) -> Result<(), SqlError> {
        let Kind::Of(pg_type) = self.program.variables[variable].kind else {
            return Err(SqlError::unsupported("assigning to a record is not supported")
                .hint("Use SELECT ... INTO."));
        };
        let value = self.evaluate(executor, value, pg_type).await?;
        self.set(executor, variable, value, pg_type)
    }

    fn admit(&self, value: &ScalarValue) -> Result<(), SqlError> {
        self.first.map_or(Ok(()), |_| Budget::admit_value(value))
    }

    /// Gives a variable a value of that type.
    fn set(
        &mut self,
        executor: &dyn Executor,
        variable: usize,
        value: ScalarValue,
        of: PgType,
    ) -> Result<(), SqlError> {
        self.admit(&value)?;
        let own = &self.program.variables[variable];
        let Kind::Of(pg_type) = own.kind else {
            self.values[variable] = Value::Record(vec![("value".to_owned(), of, value)]);
            return Ok(());
        };
        let value = match of == pg_type {
            true => value,
            false => assign(&value, of, pg_type, &own.name, &executor.context().format())?,
        };
        if own.not_null && value.is_null() {
            let message = format!(
                "null value cannot be assigned to variable \"{}\" declared NOT NULL",
                own.name
            );
            return Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, message));
        }
        self.values[variable] = Value::One(value);
        Ok(())
    }

    /// Gives variables what a row holds; NULL, if there is none.
    fn take(
        &mut self,
        executor: &dyn Executor,
        targets: &[usize],
        columns: &[(String, PgType)],
        row: Option<Vec<ScalarValue>>,
    ) -> Result<(), SqlError> {
        if let [record] = targets
            && self.program.variables[*record].kind == Kind::Record
        {
            let row = match row {
                Some(row) => row,
                None => columns.iter().map(|(_, of)| null(*of)).collect::<Result<_, _>>()?,
            };
            row.iter().try_for_each(|value| self.admit(value))?;
            let columns =
                columns.iter().zip(row).map(|((name, of), value)| (name.clone(), *of, value));
            self.values[*record] = Value::Record(columns.collect());
            return Ok(());
        }
        let mut given = columns.iter().map(|(_, of)| *of).zip(row.into_iter().flatten());
        for target in targets {
            match given.next() {
                Some((of, value)) => self.set(executor, *target, value, of)?,
                None => self.set(executor, *target, ScalarValue::Null, PgType::Unknown)?,
            }
        }
        Ok(())
    }

    fn typed(&self, own: &Use) -> Result<(PgType, ScalarValue), SqlError> {
        let variable = &self.program.variables[own.variable];
        match (&self.values[own.variable], variable.kind, &own.part) {
            (Value::One(value), Kind::Of(pg_type), Part::All) => {
                Ok((of_parameter(pg_type), value.clone()))
            }
            (Value::One(array), Kind::Of(pg_type), Part::Element(index)) => {
                let of = pg_type.base().plain();
                Ok((of, self.element(array, *index)?.map_or_else(|| null(of), Ok)?))
            }
            (Value::Record(columns), _, Part::Field(field)) => {
                if columns.is_empty() {
                    let message = format!("record \"{}\" is not assigned yet", variable.name);
                    return Err(SqlError::new(SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE, message));
                }
                let column = columns.iter().find(|(name, ..)| name == field);
                column.map(|(_, of, value)| (of_parameter(*of), value.clone())).ok_or_else(|| {
                    let message = format!("record \"{}\" has no field \"{field}\"", variable.name);
                    SqlError::new(SqlState::UNDEFINED_COLUMN, message)
                })
            }
            _ => Err(SqlError::unsupported(format!(
                "the record \"{}\" as one value is not supported",
                variable.name
            ))),
        }
    }

    /// An array's element, counted from 1, if it has that.
    fn element(&self, array: &ScalarValue, index: usize) -> Result<Option<ScalarValue>, SqlError> {
        let Value::One(ScalarValue::Int32(Some(index))) = &self.values[index] else {
            return Ok(None);
        };
        let (ScalarValue::List(list), Ok(index)) = (array, usize::try_from(*index)) else {
            return Ok(None);
        };
        if list.is_null(0) || index == 0 || index > list.value(0).len() {
            return Ok(None);
        }
        let element = ScalarValue::try_from_array(&list.value(0), index - 1);
        element.map(Some).map_err(|error| sql_error(&error))
    }

    pub(super) fn parameters(&self, uses: &[Use]) -> Result<Parameters, SqlError> {
        let typed: Result<Vec<_>, _> = uses.iter().map(|own| self.typed(own)).collect();
        let (types, values) = typed?.into_iter().unzip();
        Ok(Parameters { types, values })
    }

    async fn evaluate(
        &mut self,
        executor: &mut dyn Executor,
        expression: &'r Expression,
        pg_type: PgType,
    ) -> Result<ScalarValue, SqlError> {
        let (statement, kept) = match &expression.of {
            Calculation::Alone(expr, text, bound) => {
                let parameters = self.parameters(&expression.uses)?;
                return calculate(
                    &executor.context().scope(),
                    (expr, text, bound),
                    &parameters,
                    pg_type,
                )
                .await;
            }
            Calculation::Query(statement, kept) => (statement, kept),
        };
        let mut answer = self.run(executor, (statement, &expression.uses, kept), 2).await?;
        let Some((_, of)) = answer.columns.first() else { return null(pg_type) };
        let Some(value) = answer.rows.pop().and_then(|row| row.into_iter().next()) else {
            return null(pg_type);
        };
        assign(&value, *of, pg_type, "value", &executor.context().format())
    }

    async fn answer(
        &mut self,
        executor: &mut dyn Executor,
        sql: &'r Sql,
        most: usize,
    ) -> Result<Answer, SqlError> {
        self.run(executor, (&sql.statement, &sql.uses, &sql.kept), most).await
    }

    /// Runs a statement, and takes so many rows of what it answers.
    async fn run(
        &mut self,
        executor: &mut dyn Executor,
        (statement, uses, kept): (&Arc<ast::Statement>, &[Use], &Kept),
        most: usize,
    ) -> Result<Answer, SqlError> {
        self.first.map_or(Ok(()), |first| first.admit_statement(kept.number))?;
        self.trail.statements.insert(kept.number);
        let Parameters { types, values } = self.parameters(uses)?;
        executor.context().tablets().env().work(Work::Statement).await;
        let prepared = prepare(executor, statement, types, kept).await?;
        let outcome = executor.execute(&prepared, values).await?;
        let (columns, mut batches) = match outcome {
            Outcome::Rows { columns, batches, .. } => (columns, batches),
            Outcome::Done { tag } => {
                let count = tag.rsplit(' ').next().and_then(|count| count.parse().ok());
                let (columns, rows) = (Vec::new(), Vec::new());
                return Ok(Answer { columns, rows, count: count.unwrap_or(0) });
            }
            _ => return Err(SqlError::internal("a statement that a procedure can't have")),
        };
        let columns = columns.iter().map(|column| (column.name.clone(), column.pg_type)).collect();
        let (ordered, cut) = match statement.as_ref() {
            ast::Statement::Query(query) => {
                (query.order_by.is_some(), query.limit_clause.is_some())
            }
            // More than one row is refused.
            _ => (true, false),
        };
        let mut rows = Vec::new();
        'all: while let Some(batch) = batches.try_next().await? {
            for row in 0..batch.num_rows() {
                if rows.len() >= most {
                    break 'all;
                }
                let values = batch.columns().iter().map(|of| ScalarValue::try_from_array(of, row));
                rows.push(values.collect::<Result<_, _>>().map_err(|error| sql_error(&error))?);
            }
        }
        if !ordered && (cut || rows.len() > 1) && self.first.is_some() {
            return Err(not_deterministic());
        }
        if most == MOST_ROWS && rows.len() >= most {
            let message =
                format!("a loop in a procedure cannot process more than {MOST_ROWS} rows");
            return Err(SqlError::new(SqlState::PROGRAM_LIMIT_EXCEEDED, message));
        }
        Ok(Answer { columns, rows, count: 0 })
    }
}

/// The value of an expression without subqueries and routines.
async fn calculate(
    scope: &Scope,
    (expr, text, bound): (&ast::Expr, &Arc<str>, &Pinned<Scalar>),
    parameters: &Parameters,
    pg_type: PgType,
) -> Result<ScalarValue, SqlError> {
    let evaluator = Evaluator::new(scope, parameters, &Arc::default());
    if let ast::Expr::Value(_) = expr {
        return evaluator.argument(expr, pg_type).await;
    }
    let key = CacheKey::new(scope, Arc::clone(text), parameters.planned_types());
    let scalar = bound.get(scope, key, || {
        Scalar::new(scope, ScalarSyntax::alone(expr), &fields_of(&parameters.planned_types()))
    })?;
    assign(
        &evaluator.evaluate(&scalar, &[]).await?,
        scalar.pg_type,
        pg_type,
        "value",
        &scope.format,
    )
}

/// The statement with the types that its parameters have this time.
pub(super) async fn prepare(
    executor: &dyn Executor,
    statement: &Arc<ast::Statement>,
    types: Vec<PgType>,
    kept: &Kept,
) -> Result<Prepared, SqlError> {
    let lock = || kept.prepared.lock().unwrap_or_else(PoisonError::into_inner);
    if let Some((known, prepared)) = lock().as_ref()
        && *known == types
    {
        return Ok(prepared.clone());
    }
    let statement = Statement::of(Arc::clone(statement));
    let given: Vec<_> = types.iter().copied().map(Some).collect();
    let prepared = executor.prepare(&statement, &given).await?;
    *lock() = Some((types, prepared.clone()));
    Ok(prepared)
}
