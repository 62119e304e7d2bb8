//! Carries out the [calls](crate::plan::session_calls) for which a statement has stopped, and restarts it.

use std::ops::ControlFlow;
use std::sync::Arc;
use std::time::Duration;

use datafusion::common::ScalarValue::{self, Boolean, Float64, Utf8};
use datafusion::sql::sqlparser::ast;
use meridian_sql_parser::Kind;
use meridian_sql_parser::statement::copy::Source;
use meridian_sql_parser::statement::cursor::CursorStatement;
use meridian_sql_parser::walk::visit_relations;
use meridian_sql_types::{Notice, SqlError, SqlState};
use meridian_truetime::EnvironmentExt;

use super::{Session, with_writes};
use crate::context::Series;
use crate::dml::Dml;
use crate::outcome::Outcome;
use crate::plan::session_calls::{Call, Results};
use crate::plpgsql;
use crate::prepared::Prepared;
use crate::tablets::advisory_locks::Hold;

/// The longest time that a statement sleeps, in seconds.
const MAX_SLEEP: f64 = 1e9;

/// How deep functions may call each other.
const MAX_DEPTH: u32 = 24;

/// How many relations a statement reads, if it can be restarted.
fn relations_read(kind: &Kind) -> Option<usize> {
    fn count(syntax: &impl ast::Visit) -> usize {
        let mut count = 0;
        let _: ControlFlow<()> = visit_relations(syntax, |_| {
            count += 1;
            ControlFlow::Continue(())
        });
        count
    }
    let of = |statement: &ast::Statement| match Dml::of(statement) {
        _ if with_writes::are_in(statement) => None,
        Some(write) => Some(count(statement).saturating_sub(write.only_adds().into())),
        None => matches!(statement, ast::Statement::Query(_)).then(|| count(statement)),
    };
    match kind {
        Kind::Sql(statement) => of(statement),
        Kind::Cursor(own) => match own.as_ref() {
            CursorStatement::Declare(declare) => Some(count(&declare.query)),
            _ => None,
        },
        Kind::Copy(copying) if copying.to => match &copying.source {
            Source::Statement(statement) => of(statement),
            Source::Table(..) => None,
        },
        _ => None,
    }
}

impl Session {
    /// Finishes a statement whose first run has ended with an error, if it has stopped for calls.
    pub(super) async fn run_calls(
        &mut self,
        prepared: &Prepared,
        parameters: &[ScalarValue],
        series: Series,
        error: SqlError,
    ) -> Result<Outcome, SqlError> {
        let mut asked = self.context.calls().take_asked();
        let Some(relations) =
            relations_read(prepared.statement().kind()).filter(|_| !asked.is_empty())
        else {
            return Err(error);
        };
        let calls_users = asked.iter().any(|call| call.function().is_some());
        // Every run must see the same rows.
        let opens = (calls_users || relations > 0)
            && !self.context.in_block()
            && prepared.statement().as_of().is_none();
        if opens {
            self.context.open_series();
        }
        if opens && relations > 0 {
            asked.clear();
        }
        let (mut results, writes) = (Results::default(), self.writes);
        loop {
            let mut round = Vec::new();
            for call in asked {
                let result = self.carry_out(&call).await?;
                self.irreversible_calls += u64::from(call.function().is_none());
                round.push((call, result));
            }
            if relations > 0 && self.writes != writes {
                return Err(SqlError::unsupported(
                    "a function that writes is not supported in a statement that reads tables",
                )
                .hint("Call it in a statement of its own, or in a loop of a procedure."));
            }
            results.add(round);
            self.context.calls().replace(results);
            // The statements of the functions have left their own state behind.
            self.context.begin_attempt();
            let outcome = self.run_confirmed(prepared, parameters, series).await;
            asked = self.context.calls().take_asked();
            results = self.context.calls().replace(Results::default());
            if outcome.is_ok() || asked.is_empty() {
                return outcome;
            }
            if results.diverge() {
                return Err(SqlError::unsupported(
                    "a volatile argument of this function is not supported",
                )
                .hint("Compute the argument in an earlier statement."));
            }
        }
    }

    async fn carry_out(&mut self, call: &Call) -> Result<ScalarValue, SqlError> {
        if let Some(id) = call.function() {
            if self.call_depth >= MAX_DEPTH {
                return Err(SqlError::new(
                    SqlState::STATEMENT_TOO_COMPLEX,
                    "stack depth limit exceeded",
                )
                .detail(format!("Functions can be nested {MAX_DEPTH} levels deep.")));
            }
            self.call_depth += 1;
            let result = Box::pin(plpgsql::call_function(self, id, call.arguments.clone())).await;
            self.call_depth -= 1;
            return result;
        }
        let void = ScalarValue::from("");
        match (&*call.name, call.arguments.as_slice()) {
            ("set_config", [Utf8(Some(name)), Utf8(value), Boolean(local)]) => {
                if let Some(role) = value.as_ref().filter(|_| name.eq_ignore_ascii_case("role")) {
                    self.context.check_role(role).await?;
                }
                self.set_config(name, value.as_deref(), *local == Some(true))
            }
            ("set_config", _) => {
                Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "SET requires parameter name"))
            }
            ("pg_sleep", [Float64(Some(seconds))]) => {
                let duration =
                    Duration::try_from_secs_f64(seconds.clamp(0.0, MAX_SLEEP)).unwrap_or_default();
                self.context.tablets().env().sleep(duration).await;
                Ok(void)
            }
            ("pg_advisory_unlock_all", _) => {
                if let Some(own) = &self.holdings {
                    own.shared.unlock(false).await?;
                }
                Ok(void)
            }
            (name, keys) if keys.iter().any(ScalarValue::is_null) => {
                Ok(if name.contains("try") || name.contains("unlock") {
                    Boolean(None)
                } else {
                    Utf8(None)
                })
            }
            (name, keys) => {
                let lock = keys.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
                Ok(self.advisory(name, &lock).await?.map_or(void, ScalarValue::from))
            }
        }
    }

    fn set_config(
        &mut self,
        name: &str,
        value: Option<&str>,
        local: bool,
    ) -> Result<ScalarValue, SqlError> {
        let mut changed = self.context.settings().clone();
        let change = match value {
            Some(value) => changed.set_for(name, value, local)?,
            None => changed.reset(name)?,
        };
        let shown = ScalarValue::from(changed.get(name)?.1);
        if !local || self.context.in_block() {
            *self.context.settings_mut() = changed;
            self.context.settings_changed(change);
        }
        Ok(shown)
    }

    /// One of the functions on one advisory lock; its result, unless that is void.
    async fn advisory(&mut self, function: &str, lock: &str) -> Result<Option<bool>, SqlError> {
        let hold = Hold {
            exclusive: !function.ends_with("_shared"),
            for_transaction: function.contains("xact"),
        };
        let holdings = self.holdings().await?;
        holdings.has_transaction_locks |= hold.for_transaction;
        let shared = Arc::clone(&holdings.shared);
        let mut locks = shared.locks().await?;
        if function.contains("try") {
            return locks.try_lock(&shared.lease, lock, hold).await.map(Some);
        }
        if !function.contains("unlock") {
            return locks
                .lock(&shared.lease, lock, hold, self.context.settings().lock_timeout())
                .await
                .map(|()| None);
        }
        let held = locks.unlock(lock, hold);
        locks.settle(&shared.lease).await?;
        if !held {
            let kind = if hold.exclusive { "ExclusiveLock" } else { "ShareLock" };
            self.context.notice(Notice::warning(format!("you don't own a lock of type {kind}")));
        }
        Ok(Some(held))
    }
}
