//! Raises and handles errors.

use datafusion::common::ScalarValue;
use futures::future::BoxFuture;
use meridian_sql_types::{Notice, PgType, SqlError, SqlState};

use super::variables::{Typed, Value};
use super::{Next, Run};
use crate::error_mapping::is_of_the_server;
use crate::plpgsql::Executor;
use crate::plpgsql::conditions::error_code;
use crate::plpgsql::program::{
    Diagnostic, ErrorField, Exceptions, Expression, Raise, Step, Target,
};

impl<'r> Run<'r> {
    /// Runs the steps of a block in a subtransaction, and a handler after that is rolled back.
    pub(super) fn guarded<'a>(
        &'a mut self,
        executor: &'a mut dyn Executor,
        steps: &'r [Step],
        Exceptions { variables, handlers }: &'r Exceptions,
    ) -> BoxFuture<'a, Result<Next<'r>, SqlError>> {
        Box::pin(async move {
            let subtransaction = executor.context_mut().begin_subtransaction();
            let error = match self.steps(executor, steps).await {
                // The end of the statement undoes everything.
                Err(error) if !executor.context().is_recoverable(&error) => return Err(error),
                done => {
                    executor.context_mut().end_subtransaction(subtransaction, done.is_ok());
                    let Err(error) = done else { return done };
                    error
                }
            };
            let handler = handlers
                .iter()
                .find(|(conditions, _)| conditions.iter().any(|it| it.matches(error.sqlstate)));
            let Some((_, steps)) = handler else { return Err(error) };
            self.values[variables[0]] = Value::One(error.sqlstate.code().into());
            self.values[variables[1]] = Value::One(error.message.as_str().into());
            self.caught.push(error);
            let done = self.steps(executor, steps).await;
            self.caught.pop();
            done
        })
    }

    /// The error that is being handled, which `statement` needs.
    pub(super) fn handled(&self, statement: &str) -> Result<&SqlError, SqlError> {
        self.caught.last().ok_or_else(|| {
            let message = format!("{statement} cannot be used outside an exception handler");
            SqlError::new(SqlState::STACKED_DIAGNOSTICS_WITHOUT_HANDLER, message)
        })
    }

    pub(super) fn diagnostics(
        &mut self,
        executor: &dyn Executor,
        items: &[(Target, Diagnostic)],
    ) -> Result<(), SqlError> {
        for (target, item) in items {
            let value = match item {
                Diagnostic::RowCount => {
                    Typed::new(PgType::Int8, ScalarValue::Int64(i64::try_from(self.count).ok()))
                }
                Diagnostic::Stacked(field) => {
                    let mut error = self.handled("GET STACKED DIAGNOSTICS")?.clone();
                    let text = match field {
                        ErrorField::Code => error.sqlstate.code().to_owned(),
                        ErrorField::Message => error.message.clone(),
                        other => optional_field(&mut error, *other)
                            .and_then(Option::take)
                            .unwrap_or_default(),
                    };
                    Typed::new(PgType::Text, text.into())
                }
            };
            self.set(executor, target, value)?;
        }
        Ok(())
    }

    pub(super) async fn assert(
        &mut self,
        executor: &mut dyn Executor,
        condition: &'r Expression,
        message: Option<&'r Expression>,
    ) -> Result<(), SqlError> {
        if !executor.context().settings().is_on("plpgsql.check_asserts")
            || self.holds(executor, condition).await?
        {
            return Ok(());
        }
        let message = match message {
            Some(message) => self.text(executor, message).await?,
            None => None,
        };
        Err(SqlError::new(
            SqlState::ASSERT_FAILURE,
            message.as_deref().unwrap_or("assertion failed"),
        ))
    }

    pub(super) async fn raise(
        &mut self,
        executor: &mut dyn Executor,
        raise: &'r Raise,
    ) -> Result<(), SqlError> {
        let mut error = self.raised(executor, raise).await?;
        match raise.severity {
            // A client does not get these unless it asks for them.
            Some("DEBUG" | "LOG") => Ok(()),
            Some(severity) => {
                let notice = Notice::new(error.sqlstate, std::mem::take(&mut error.message));
                executor.context_mut().raise_notice(Notice {
                    severity,
                    detail: error.detail.take(),
                    ..notice
                })
            }
            // Nodes act on these codes, for example by retrying a re-execution.
            None if is_of_the_server(error.sqlstate) => Err(SqlError::unsupported(format!(
                "raising the server's own SQLSTATE {} is not supported",
                error.sqlstate
            ))),
            None => {
                executor.context_mut().note_raised(&error);
                Err(error)
            }
        }
    }

    /// The error or notice that a RAISE describes.
    async fn raised(
        &mut self,
        executor: &mut dyn Executor,
        raise: &'r Raise,
    ) -> Result<SqlError, SqlError> {
        let (mut condition, mut message) = (raise.condition.clone(), None);
        if let Some(format) = &raise.format {
            let mut arguments = Vec::new();
            for argument in &raise.arguments {
                arguments.push(
                    self.text(executor, argument).await?.unwrap_or_else(|| "<NULL>".to_owned()),
                );
            }
            message = Some(formatted(format, arguments));
        }
        let mut error = SqlError::new(SqlState::RAISE_EXCEPTION, "");
        for (field, value) in &raise.options {
            // PostgreSQL refuses NULL, but released procedures may pass it.
            let Some(text) = self.text(executor, value).await? else { continue };
            let is_repeated = match field {
                ErrorField::Code => condition.replace((error_code(&text)?, text)).is_some(),
                ErrorField::Message => message.replace(text).is_some(),
                other => {
                    optional_field(&mut error, *other).and_then(|it| it.replace(text)).is_some()
                }
            };
            if is_repeated {
                return Err(SqlError::syntax("RAISE option already specified"));
            }
        }
        error.sqlstate = match (&condition, raise.severity) {
            (Some((code, _)), _) if *code != SqlState::SUCCESSFUL_COMPLETION => *code,
            (_, None) => SqlState::RAISE_EXCEPTION,
            (_, Some("WARNING")) => SqlState::WARNING,
            _ => SqlState::SUCCESSFUL_COMPLETION,
        };
        error.message = message
            .or(condition.map(|(_, name)| name))
            .unwrap_or_else(|| error.sqlstate.to_string());
        Ok(error)
    }
}

fn optional_field(error: &mut SqlError, field: ErrorField) -> Option<&mut Option<String>> {
    Some(match field {
        ErrorField::Detail => &mut error.detail,
        ErrorField::Hint => &mut error.hint,
        ErrorField::Context => &mut error.context,
        ErrorField::Schema => &mut error.schema,
        ErrorField::Table => &mut error.table,
        ErrorField::Column => &mut error.column,
        ErrorField::Constraint => &mut error.constraint,
        ErrorField::Code | ErrorField::Message | ErrorField::DataType => return None,
    })
}

/// Puts the arguments in place of each `%`.
fn formatted(format: &str, arguments: Vec<String>) -> String {
    let (mut message, mut arguments) = (String::new(), arguments.into_iter());
    let mut rest = format.chars().peekable();
    while let Some(next) = rest.next() {
        match next {
            '%' if rest.next_if_eq(&'%').is_some() => message.push('%'),
            '%' => message.push_str(&arguments.next().unwrap_or_default()),
            other => message.push(other),
        }
    }
    message
}
