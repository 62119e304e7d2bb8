//! Routines: the functions that only a session can run, because they wait or change its state.
//!
//! In a plan, a routine is a marker function that DataFusion never evaluates. A running statement
//! sends each call to its session through [`Routines`], and waits for the result.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use datafusion::arrow::datatypes::{DataType, FieldRef};
use datafusion::common::tree_node::{TreeNode, TreeNodeRecursion};
use datafusion::common::{Result, ScalarValue};
use datafusion::logical_expr::{
    ColumnarValue, Expr, LogicalPlan, ReturnFieldArgs, ScalarFunctionArgs, ScalarUDF,
    ScalarUDFImpl, Signature, TypeSignature, Volatility,
};
use futures::channel::{mpsc, oneshot};
use meridian_sql_catalog::{CatalogSnapshot, FunctionInfo, SequenceInfo};
use meridian_sql_types::PgType::{Bool, Float8, Int4, Int8, Text, Unknown, Void};
use meridian_sql_types::error::external;
use meridian_sql_types::{BaseType, PgType, SqlError};

use super::TriggerCall;
use super::result_shape::{ListCall, ResultShape};
use crate::tablets::advisory_locks::Hold;
use crate::tree::Tree;

/// The start of the names under which user functions are planned; the id follows.
pub(crate) const USER_FUNCTION: &str = "meridian_function_";
/// The name of `current_setting` in a statement that may change settings while it runs.
pub(crate) const CURRENT_SETTING: &str = "meridian_current_setting";

/// A function that the session runs.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub(crate) enum Routine {
    Function { id: u64, volatile: bool },
    NextValue,
    SetValue,
    SetConfig,
    CurrentSetting,
    Sleep,
    Lock(Hold),
    TryLock(Hold),
    Unlock(Hold),
    UnlockAll,
    ResetStatistics,
    BlockingPids,
    IsBlockedBy,
    CancelBackend,
    TerminateBackend,
    ClearSnapshot,
    TriggerDepth,
}

/// The parameter lists of a built-in routine. `Unknown` accepts any type.
type Overloads = &'static [&'static [PgType]];

impl Routine {
    /// The built-in routine of this name, with its parameter lists and its result type.
    pub(crate) fn built_in(name: &str) -> Option<(Self, Overloads, PgType)> {
        const KEYS: Overloads = &[&[Int8], &[Int4, Int4]];
        let exclusive = name.strip_suffix("_shared").unwrap_or(name);
        let hold = Hold { exclusive: exclusive == name, for_transaction: name.contains("_xact_") };
        Some(match (name, exclusive) {
            ("nextval", _) => (Self::NextValue, &[&[Unknown]], Int8),
            ("setval", _) => (Self::SetValue, &[&[Unknown, Int8], &[Unknown, Int8, Bool]], Int8),
            ("set_config", _) => (Self::SetConfig, &[&[Text, Text, Bool]], Text),
            (CURRENT_SETTING, _) => (Self::CurrentSetting, &[&[Text], &[Text, Bool]], Text),
            ("pg_sleep", _) => (Self::Sleep, &[&[Float8]], Void),
            ("pg_stat_statements_reset", _) => (Self::ResetStatistics, &[&[]], Void),
            ("pg_blocking_pids", _) => {
                (Self::BlockingPids, &[&[Int4]], PgType::Array(BaseType::Int4))
            }
            ("pg_isolation_test_session_is_blocked", _) => {
                (Self::IsBlockedBy, &[&[Int4, PgType::Array(BaseType::Int4)]], Bool)
            }
            ("pg_cancel_backend", _) => (Self::CancelBackend, &[&[Int4]], Bool),
            ("pg_terminate_backend", _) => {
                (Self::TerminateBackend, &[&[Int4], &[Int4, Int8]], Bool)
            }
            ("pg_stat_clear_snapshot", _) => (Self::ClearSnapshot, &[&[]], Void),
            ("pg_trigger_depth", _) => (Self::TriggerDepth, &[&[]], Int4),
            ("pg_advisory_unlock_all", _) => (Self::UnlockAll, &[&[]], Void),
            (_, "pg_advisory_lock" | "pg_advisory_xact_lock") => (Self::Lock(hold), KEYS, Void),
            (_, "pg_try_advisory_lock" | "pg_try_advisory_xact_lock") => {
                (Self::TryLock(hold), KEYS, Bool)
            }
            (_, "pg_advisory_unlock") => (Self::Unlock(hold), KEYS, Bool),
            _ => return None,
        })
    }

    pub(crate) fn of_function(function: &FunctionInfo) -> Self {
        Self::Function { id: function.routine.id, volatile: function.traits.volatility == 'v' }
    }

    /// The marker function of the routine that is planned under this name.
    pub(crate) fn marker(catalog: &CatalogSnapshot, name: &str) -> Option<Arc<ScalarUDF>> {
        let (routine, returns) = match name.strip_prefix(USER_FUNCTION) {
            Some(rest) => {
                let (id, call) = match rest.split_once('_') {
                    Some((id, call)) => (id, Some(ListCall::parse(catalog, call)?)),
                    None => (rest, None),
                };
                let function = catalog.function_by_id(id.parse().ok()?)?;
                let shape =
                    ResultShape::of(catalog, function).called_as(&call.clone().unwrap_or_default());
                (Self::of_function(function), shape.field(name, call.as_ref()))
            }
            None => Self::built_in(name).map(|(it, _, returns)| (it, returns.field(name, true)))?,
        };
        // The optimizer neither folds, merges nor moves a volatile call.
        let arguments = vec![TypeSignature::Nullary, TypeSignature::VariadicAny];
        let signature = Signature::one_of(arguments, Volatility::Volatile);
        let (name, returns) = (name.to_owned(), Arc::new(returns));
        Some(Arc::new(ScalarUDF::from(Marker { name, routine, returns, signature })))
    }

    /// The routine that a function is the marker of.
    pub(crate) fn of(function: &ScalarUDF) -> Option<Self> {
        function.inner().downcast_ref::<Marker>().map(|marker| marker.routine)
    }

    /// The routine that the root of an expression calls.
    pub(crate) fn called_by(expr: &Expr) -> Option<Self> {
        let Expr::ScalarFunction(call) = expr else { return None };
        Self::of(&call.func)
    }

    /// Whether an expression calls a routine outside of its subqueries.
    pub(crate) fn is_in(expr: &Expr) -> bool {
        expr.any_node(|expr| Ok(Self::called_by(expr).is_some())).unwrap_or(true)
    }

    /// The distinct routines that a plan calls, in its subqueries too.
    pub(crate) fn all_in(plan: &LogicalPlan) -> Vec<Self> {
        let mut distinct = Vec::new();
        for routine in Self::calls_in(plan) {
            if !distinct.contains(&routine) {
                distinct.push(routine);
            }
        }
        distinct
    }

    /// The routine of each call in a plan and its subqueries.
    pub(crate) fn calls_in(plan: &LogicalPlan) -> Vec<Self> {
        let mut found = Vec::new();
        let mut note = |expr: &Expr| {
            found.extend(Self::called_by(expr));
            Ok(TreeNodeRecursion::Continue)
        };
        // The closure never fails.
        let _ = plan.apply_with_subqueries(|node| node.apply_expressions(|it| it.apply(&mut note)));
        found
    }

    pub(crate) fn is_function(self) -> bool {
        matches!(self, Self::Function { .. })
    }

    /// Whether one of these routines may write before another one reads, which must not see that.
    pub(crate) fn mix_volatility(all: &[Self]) -> bool {
        all.iter().any(|it| it.is_stable())
            && all.iter().any(|it| it.is_function() && !it.is_stable())
    }

    /// Whether equal arguments give equal results within a statement, without any other effect.
    pub(crate) fn is_stable(self) -> bool {
        matches!(self, Self::Function { volatile: false, .. })
    }
}

#[derive(Debug, PartialEq, Eq, Hash)]
struct Marker {
    name: String,
    routine: Routine,
    returns: FieldRef,
    signature: Signature,
}

impl ScalarUDFImpl for Marker {
    fn name(&self) -> &str {
        &self.name
    }

    fn signature(&self) -> &Signature {
        &self.signature
    }

    fn return_type(&self, _: &[DataType]) -> Result<DataType> {
        Ok(self.returns.data_type().clone())
    }

    fn return_field_from_args(&self, _: ReturnFieldArgs<'_>) -> Result<FieldRef> {
        Ok(Arc::clone(&self.returns))
    }

    fn invoke_with_args(&self, _: ScalarFunctionArgs) -> Result<ColumnarValue> {
        Err(external(no_session()))
    }
}

/// The error for a routine in a place that cannot wait for the session.
pub(crate) fn no_session() -> SqlError {
    SqlError::unsupported(
        "user functions, nextval, setval, set_config, pg_sleep and advisory locks are not supported here",
    )
}

/// What a running statement asks of its session.
#[derive(Debug)]
pub(crate) enum Request {
    Call(Routine, Vec<ScalarValue>),
    /// Runs a trigger's function. The answer is the row that it returns, or NULL.
    Fire(Box<TriggerCall>),
    /// Reserves at least `count` more values of a sequence.
    Reserve {
        sequence: Arc<SequenceInfo>,
        count: u64,
    },
    /// Whether a user function may read or write tables.
    UsesTables(u64),
    /// Confirms the statement's catalog lookups, because it is about to write.
    ConfirmCatalog,
}

/// A request, and where its answer goes.
pub(crate) type Pending = (Request, oneshot::Sender<Result<ScalarValue, SqlError>>);

/// A running statement's connection to its session. The default has none, and refuses all requests.
#[derive(Debug, Default)]
pub(crate) struct Routines {
    sender: Option<mpsc::UnboundedSender<Pending>>,
    needs_block: AtomicBool,
}

impl Routines {
    /// A connection, and the session's end of it.
    pub(crate) fn connected() -> (Self, mpsc::UnboundedReceiver<Pending>) {
        let (sender, receiver) = mpsc::unbounded();
        (Self { sender: Some(sender), ..Self::default() }, receiver)
    }

    /// Whether a user function or `set_config` was called, whose effects end with a transaction block.
    pub(crate) fn needs_block(&self) -> bool {
        self.needs_block.load(Ordering::Relaxed)
    }

    pub(crate) async fn ask(&self, request: Request) -> Result<ScalarValue, SqlError> {
        let (reply, answer) = oneshot::channel();
        if matches!(
            request,
            Request::Fire(_) | Request::Call(Routine::Function { .. } | Routine::SetConfig, _)
        ) {
            self.needs_block.store(true, Ordering::Relaxed);
        }
        let sender = self.sender.as_ref().ok_or_else(no_session)?;
        sender.unbounded_send((request, reply)).map_err(|_| no_session())?;
        answer.await.map_err(|_| no_session())?
    }
}
