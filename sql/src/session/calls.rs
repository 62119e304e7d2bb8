//! Runs the [routines](crate::expr::routine) that a session's statements call.

use std::sync::Arc;
use std::time::Duration;

use datafusion::common::ScalarValue::{self, Boolean, Float64, Int32, Int64, Utf8};
use datafusion::common::TableReference;
use futures::future::BoxFuture;
use meridian_sql_catalog::SequenceInfo;
use meridian_sql_parser::identifier::identifiers;
use meridian_sql_types::{Notice, SqlError, SqlState, Value};
use meridian_truetime::EnvironmentExt;
use meridian_txn::TableMode;
use meridian_txn::waits::{Cause, Span};

use super::backends;
use super::holdings::HoldingsSlot;
use super::nested::Nested;
use crate::activity::{Signal, WaitEvent};
use crate::context::{Host, StatementContext};
use crate::expr::{Routine, TriggerCall};
use crate::plan::Scope;
use crate::plpgsql;
use crate::tablets::advisory_locks::Hold;

/// The longest time that a statement sleeps, in seconds.
const MAX_SLEEP: f64 = 1e9;

/// The parts of a session that routines use besides its context.
#[derive(Debug)]
pub(super) struct SessionHost {
    pub(super) holdings: HoldingsSlot,
}

impl Host for SessionHost {
    fn call<'a>(
        &'a self,
        context: &'a mut StatementContext,
        routine: Routine,
        arguments: Vec<ScalarValue>,
    ) -> BoxFuture<'a, Result<ScalarValue, SqlError>> {
        match routine {
            Routine::Function { id, .. } => Box::pin(async move {
                let mut nested = Nested { context, host: self };
                plpgsql::call_function(&mut nested, id, arguments).await
            }),
            Routine::BlockingPids
            | Routine::IsBlockedBy
            | Routine::CancelBackend
            | Routine::TerminateBackend => {
                Box::pin(async move { on_backend(context, routine, &arguments).await })
            }
            _ => Box::pin(async move { self.built_in(context, routine, &arguments).await }),
        }
    }

    fn fire<'a>(
        &'a self,
        context: &'a mut StatementContext,
        call: TriggerCall,
    ) -> BoxFuture<'a, Result<ScalarValue, SqlError>> {
        Box::pin(async move { plpgsql::fire(&mut Nested { context, host: self }, call).await })
    }

    fn uses_tables(&self, context: &StatementContext, function: u64) -> Result<bool, SqlError> {
        plpgsql::uses_tables(&context.scope(), function)
    }
}

fn void() -> ScalarValue {
    ScalarValue::from("")
}

impl SessionHost {
    async fn built_in(
        &self,
        context: &mut StatementContext,
        routine: Routine,
        arguments: &[ScalarValue],
    ) -> Result<ScalarValue, SqlError> {
        use Routine::{
            CurrentSetting, Lock, NextValue, SetConfig, SetValue, Sleep, TryLock, Unlock,
        };
        match (routine, arguments) {
            (SetConfig, [Utf8(Some(name)), Utf8(value), Boolean(local)]) => {
                set_config(context, name, value.as_deref(), *local == Some(true)).await
            }
            (SetConfig, _) => {
                Err(SqlError::new(SqlState::NULL_VALUE_NOT_ALLOWED, "SET requires parameter name"))
            }
            _ if arguments.iter().any(ScalarValue::is_null) => Ok(match routine {
                NextValue | SetValue => Int64(None),
                TryLock(_) | Unlock(_) => Boolean(None),
                _ => Utf8(None),
            }),
            (NextValue, [name]) => next_value(context, name).await.map(ScalarValue::from),
            (SetValue, [name, Int64(Some(value)), is_called @ ..]) => {
                let sequence = sequence(&context.scope(), name, "w")?;
                context.lock_table(sequence.id, TableMode::RowExclusive).await?;
                context.before_irreversible_call().await?;
                let (tablets, caller) = (context.tablets().as_ref(), context.sequence_caller());
                let is_called = is_called != [Boolean(Some(false))];
                let sequence = (&*sequence, context.catalog().sequence_generation(sequence.id));
                context.numbers().set(tablets, caller, sequence, *value, is_called).await?;
                Ok(ScalarValue::from(*value))
            }
            (CurrentSetting, [Utf8(Some(name)), missing_ok @ ..]) => match context.setting(name) {
                Err(_) if missing_ok == [Boolean(Some(true))] => Ok(Utf8(None)),
                found => Ok(ScalarValue::from(found?.1)),
            },
            (Sleep, [Float64(Some(seconds))]) => {
                context.before_irreversible_call().await?;
                let duration = Duration::try_from_secs_f64(seconds.clamp(0.0, MAX_SLEEP));
                let own = context.resources().connections.get(context.backend().pid);
                let _waiting = own.map(|own| own.wait(WaitEvent::Sleep));
                context.tablets().env().sleep(duration.unwrap_or_default()).await;
                context.observer.forget();
                Ok(void())
            }
            (Routine::TriggerDepth, []) => Ok(context.trigger_depth().cast_signed().into()),
            (Routine::ClearSnapshot, []) => {
                context.observer.forget();
                Ok(void())
            }
            (Routine::ResetStatistics, []) => {
                context.require_superuser("reset pg_stat_statements")?;
                context.before_irreversible_call().await?;
                context.resources().statistics.reset();
                Ok(void())
            }
            (Routine::UnlockAll, []) => {
                context.before_irreversible_call().await?;
                if let Some(held) = self.holdings.get() {
                    held.unlock(false).await?;
                }
                Ok(void())
            }
            (Lock(hold) | TryLock(hold) | Unlock(hold), keys) => {
                context.before_irreversible_call().await?;
                let lock = keys.iter().map(ToString::to_string).collect::<Vec<_>>().join(",");
                self.advisory(context, routine, &lock, hold).await
            }
            _ => Err(SqlError::internal(format!("{routine:?} has unexpected arguments"))),
        }
    }

    /// Runs one of the functions on one advisory lock.
    async fn advisory(
        &self,
        context: &mut StatementContext,
        routine: Routine,
        lock: &str,
        hold: Hold,
    ) -> Result<ScalarValue, SqlError> {
        let shared = self.holdings.get_or_take(context).await?;
        let (mut locks, timeout) = (shared.locks().await?, context.settings().lock_timeout());
        let is_granted = match routine {
            Routine::Lock(_) => {
                let _span = Span::of(Cause::Lock);
                locks.lock(&shared.lease, lock, hold, timeout, context.age()).await?;
                true
            }
            Routine::TryLock(_) => locks.try_lock(&shared.lease, lock, hold).await?,
            _ => {
                let held = locks.unlock(&[(lock.to_owned(), hold)]);
                locks.settle(&shared.lease).await?;
                if !held {
                    let kind = if hold.exclusive { "ExclusiveLock" } else { "ShareLock" };
                    context.notice(Notice::warning(format!("you don't own a lock of type {kind}")));
                }
                return Ok(held.into());
            }
        };
        if is_granted && hold.for_transaction {
            context.advisory_holds.held.push((lock.to_owned(), hold));
        }
        Ok(if matches!(routine, Routine::Lock(_)) { void() } else { is_granted.into() })
    }
}

/// Runs one of the functions that take a process id.
async fn on_backend(
    context: &mut StatementContext,
    routine: Routine,
    arguments: &[ScalarValue],
) -> Result<ScalarValue, SqlError> {
    let signal = if routine == Routine::CancelBackend { Signal::Cancel } else { Signal::Terminate };
    let (pid, timeout) = match (routine, arguments) {
        (Routine::BlockingPids, [Int32(pid)]) => {
            return backends::blocking_pids(context, *pid).await;
        }
        (Routine::IsBlockedBy, [Int32(Some(pid)), ScalarValue::List(others)]) => {
            return backends::is_blocked_by(context, *pid, &Value::of(others.as_ref(), 0)).await;
        }
        (_, [Int32(Some(pid))]) => (*pid, 0),
        (_, [Int32(Some(pid)), Int64(Some(timeout))]) => (*pid, *timeout),
        _ => return Ok(Boolean(None)),
    };
    let timeout = u64::try_from(timeout).map(Duration::from_millis).map_err(|_| {
        SqlError::new(SqlState::NUMERIC_VALUE_OUT_OF_RANGE, "\"timeout\" must not be negative")
    })?;
    backends::signal(context, pid, signal, timeout).await.map(ScalarValue::from)
}

async fn set_config(
    context: &mut StatementContext,
    name: &str,
    value: Option<&str>,
    local: bool,
) -> Result<ScalarValue, SqlError> {
    if let Some(role) = value.filter(|_| name.eq_ignore_ascii_case("role")) {
        context.check_role(role).await?;
    }
    context.before_irreversible_call().await?;
    let mut changed = context.settings().clone();
    let change = match value {
        Some(value) => changed.set_for(name, value, local)?,
        None => changed.reset(name)?,
    };
    let shown = ScalarValue::from(changed.get(name)?.1);
    if name.eq_ignore_ascii_case("transaction_isolation") {
        context.set_isolation(value.unwrap_or("default"))?;
    } else if !local || context.in_block() {
        *context.settings_mut() = changed;
        context.settings_changed(change);
    }
    Ok(shown)
}

async fn next_value(context: &StatementContext, name: &ScalarValue) -> Result<i64, SqlError> {
    let scope = context.scope();
    let sequence = sequence(&scope, name, "Uw")?;
    context.lock_table(sequence.id, TableMode::RowExclusive).await?;
    loop {
        match context.numbers().take(&scope.snapshot, &sequence, 1).pop() {
            Some(value) => return Ok(value),
            None => context.reserve(&sequence, 1).await?,
        }
    }
}

/// The sequence that a `regclass` or its text names, if the role has any of these privileges on it.
fn sequence(
    scope: &Scope,
    name: &ScalarValue,
    privileges: &str,
) -> Result<Arc<SequenceInfo>, SqlError> {
    let text = name.to_string();
    let parts = identifiers(&text)?;
    if let [.., schema, _] = parts.as_slice() {
        scope.require_usage(scope.schema_meant(schema))?;
    }
    if let Some(sequence) = scope.sequence_in_text(&text) {
        scope.authority.iter().try_for_each(|it| it.require_on_sequence(&sequence, privileges))?;
        return Ok(sequence);
    }
    let relation = match parts.as_slice() {
        [.., schema, name] => TableReference::partial(schema.as_str(), name.as_str()),
        _ => TableReference::bare(parts.concat()),
    };
    if text.parse::<u32>().is_err() && scope.view_named(&relation).is_none() {
        scope.resolve(&relation)?;
    }
    let message = format!("\"{}\" is not a sequence", relation.table());
    Err(SqlError::new(SqlState::WRONG_OBJECT_TYPE, message))
}
