//! Runs loops.

use futures::future::BoxFuture;
use meridian_sql_types::{SqlError, SqlState};

use super::rows::Rows;
use super::variables::{Typed, Value};
use super::{Next, Run};
use crate::plpgsql::Executor;
use crate::plpgsql::program::{Expression, Over, Part, Step, Target};

/// What a running loop still has to go over.
enum Remaining<'r> {
    /// Rounds for as long as a condition holds, if there is one.
    Rounds(Option<&'r Expression>),
    Integers {
        variable: usize,
        next: i64,
        last: i64,
        step: i64,
    },
    Rows(&'r [Target], Box<Rows>),
    Elements(&'r Target, std::vec::IntoIter<Typed>),
}

impl<'r> Run<'r> {
    pub(super) fn repeat<'a>(
        &'a mut self,
        executor: &'a mut dyn Executor,
        label: Option<&'r str>,
        over: &'r Over,
        steps: &'r [Step],
    ) -> BoxFuture<'a, Result<Next<'r>, SqlError>> {
        Box::pin(async move {
            let (mut remaining, mut found, mut after) =
                (self.begin_loop(executor, over).await?, false, Next::Step);
            while self.advance(executor, &mut remaining).await? {
                found = true;
                self.count_step().await?;
                let is_own = |meant: Option<&str>| meant.is_none() || meant == label;
                match self.steps(executor, steps).await? {
                    Next::Step => {}
                    Next::Round(meant) if is_own(meant) => {}
                    Next::End(meant) if is_own(meant) => break,
                    next => {
                        after = next;
                        break;
                    }
                }
            }
            match remaining {
                Remaining::Rounds(_) => return Ok(after),
                _ if self.replays_release() => self.count = found.into(),
                Remaining::Rows(targets, rows) if !found => {
                    self.set_row(executor, targets, rows.nulls()?)?;
                }
                _ => {}
            }
            self.set_found(found);
            Ok(after)
        })
    }

    async fn begin_loop(
        &mut self,
        executor: &mut dyn Executor,
        over: &'r Over,
    ) -> Result<Remaining<'r>, SqlError> {
        let (targets, rows) = match over {
            Over::Ever => return Ok(Remaining::Rounds(None)),
            Over::While(condition) => return Ok(Remaining::Rounds(Some(condition))),
            Over::Range { variable, bounds, by, down } => {
                let next = self
                    .integer(executor, &bounds[0], "lower bound of FOR loop cannot be null")
                    .await?
                    .into();
                let last = self
                    .integer(executor, &bounds[1], "upper bound of FOR loop cannot be null")
                    .await?
                    .into();
                let by = match by {
                    Some(by) => self
                        .integer(executor, by, "BY value of FOR loop cannot be null")
                        .await?
                        .into(),
                    None => 1_i64,
                };
                if by <= 0 {
                    let message = "BY value of FOR loop must be greater than zero";
                    return Err(SqlError::new(SqlState::INVALID_PARAMETER_VALUE, message));
                }
                return Ok(Remaining::Integers {
                    variable: *variable,
                    next,
                    last,
                    step: if *down { -by } else { by },
                });
            }
            Over::Array(target, array) => {
                let array = match self.part_of_array(array, Part::Values)? {
                    Some(values) => values,
                    None => self.evaluate(executor, array).await?,
                };
                return Ok(Remaining::Elements(target, elements(&array)?.into_iter()));
            }
            Over::Query(targets, query) => (targets.as_slice(), self.start(executor, query).await?),
            Over::Cursor(target, cursor, arguments) => (
                std::slice::from_ref(target),
                self.start_bound(executor, *cursor, arguments).await?.0,
            ),
        };
        let mut rows = Box::new(rows.of_query()?);
        rows.hold(executor.context()).await?;
        Ok(Remaining::Rows(targets, rows))
    }

    /// Sets the variable of a loop over integers.
    pub(in crate::plpgsql) fn set_counter(&mut self, variable: usize, value: i64) {
        self.values[variable] = Value::One(i32::try_from(value).ok().into());
    }

    /// Sets the variables for the next round, and returns whether there is one.
    async fn advance(
        &mut self,
        executor: &mut dyn Executor,
        remaining: &mut Remaining<'r>,
    ) -> Result<bool, SqlError> {
        match remaining {
            Remaining::Rounds(None) => {}
            Remaining::Rounds(Some(condition)) => return self.holds(executor, condition).await,
            Remaining::Integers { next, last, step, .. } if (*last - *next) * step.signum() < 0 => {
                return Ok(false);
            }
            Remaining::Integers { variable, next, step, .. } => {
                self.set_counter(*variable, *next);
                *next += *step;
            }
            Remaining::Rows(targets, rows) => {
                let Some(row) = rows.next().await? else { return Ok(false) };
                self.set_row(executor, targets, row)?;
            }
            Remaining::Elements(target, elements) => {
                let Some(element) = elements.next() else { return Ok(false) };
                self.set(executor, target, element)?;
            }
        }
        Ok(true)
    }
}

/// What FOREACH goes over.
fn elements(array: &Typed) -> Result<Vec<Typed>, SqlError> {
    if array.value.is_null() {
        return Err(SqlError::new(
            SqlState::NULL_VALUE_NOT_ALLOWED,
            "FOREACH expression must not be null",
        ));
    }
    if !array.pg_type.is_array() {
        let message = format!(
            "FOREACH expression must yield an array, not type {}",
            array.pg_type.display_name()
        );
        return Err(SqlError::new(SqlState::DATATYPE_MISMATCH, message));
    }
    Ok(array
        .elements()?
        .into_iter()
        .map(|it| Typed::new(array.pg_type.base().plain(), it))
        .collect())
}
