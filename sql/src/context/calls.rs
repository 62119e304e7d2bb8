//! Serves the [requests](Request) of a running statement: its calls of routines.
//!
//! The statements of a user function run in the caller's context and transaction, one [`Frame`]
//! deeper. They never move to a newer catalog, because their callers still use the plans of the
//! current one.

use std::fmt::Debug;
use std::pin::pin;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use futures::channel::mpsc::UnboundedReceiver;
use futures::future::{BoxFuture, Either, select};
use futures::{FutureExt, StreamExt};
use meridian_sql_catalog::SequenceInfo;
use meridian_sql_types::error::not_deterministic;
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::Timestamp;
use meridian_txn::{Age, OwnWrites};

use super::StatementContext;
use super::isolation::Snapshot;
use crate::error_mapping::{is_of_the_server, txn_error};
use crate::expr::routine::{Pending, no_session};
use crate::expr::{Request, Routine, TriggerCall};
use crate::tablets::Transaction;
use crate::tablets::sequences::Caller;

/// How deep routines may call each other.
pub(super) const MAX_DEPTH: u32 = 24;
/// After this many requests, other tasks and cancellation get a turn.
const TURN: u64 = 64;

pub(super) fn too_deep() -> SqlError {
    SqlError::new(SqlState::STATEMENT_TOO_COMPLEX, "stack depth limit exceeded")
        .detail(format!("Functions and procedures can be nested {MAX_DEPTH} levels deep."))
}

/// Runs routines. The session implements it.
pub(crate) trait Host: Debug + Send + Sync {
    fn call<'a>(
        &'a self,
        context: &'a mut StatementContext,
        routine: Routine,
        arguments: Vec<ScalarValue>,
    ) -> BoxFuture<'a, Result<ScalarValue, SqlError>>;

    fn fire<'a>(
        &'a self,
        context: &'a mut StatementContext,
        call: TriggerCall,
    ) -> BoxFuture<'a, Result<ScalarValue, SqlError>>;

    /// Whether a user function may read or write tables.
    fn uses_tables(&self, context: &StatementContext, function: u64) -> Result<bool, SqlError>;
}

/// The function call that the context's statements belong to.
#[derive(Debug, Default)]
pub(super) struct Frame {
    /// 0 for the statements of a client or a procedure.
    pub(super) depth: u32,
    /// How many of those calls are triggers.
    triggers: u32,
    /// In a function that is not volatile, the writes that its caller's queries see.
    pub(super) visible_writes: Option<OwnWrites>,
    /// In such a function, the snapshot of those queries below SERIALIZABLE.
    pub(super) snapshot: Option<Timestamp>,
    /// For a portal's query, the writes from before Bind, if others have followed.
    pub(super) portal_writes: Option<OwnWrites>,
    /// Whether a calling statement writes, with plans that a schema change would invalidate.
    is_in_write: bool,
    /// The age of the calling statement's own transaction.
    age: Option<Age>,
}

/// The session's end of one [`Execution`](super::Execution).
#[derive(Debug)]
pub(crate) struct Requests {
    pending: UnboundedReceiver<Pending>,
    pub(super) start: Option<OwnWrites>,
    snapshot: Option<Snapshot>,
    /// The transaction of an autocommit statement, and its `now()`.
    autocommit: Option<(Arc<dyn Transaction>, Timestamp)>,
    /// Whether the statement only reads, so that its functions may change the schema.
    pub(crate) is_query: bool,
    has_met_function: bool,
    served: u64,
}

impl Requests {
    pub(super) fn new(
        pending: UnboundedReceiver<Pending>,
        start: Option<OwnWrites>,
        snapshot: Option<Snapshot>,
    ) -> Self {
        Self {
            pending,
            start,
            snapshot,
            autocommit: None,
            is_query: false,
            has_met_function: false,
            served: 0,
        }
    }

    /// Names the transaction of an autocommit statement. The first call of a user function turns it
    /// into an implicit block, which the statement must end.
    pub(crate) fn run_in(&mut self, txn: &Arc<dyn Transaction>, began: Timestamp) {
        self.autocommit = Some((Arc::clone(txn), began));
    }
}

/// What a statement had done at some point, so that it can start again from there.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Checkpoint {
    pub(super) writes: u64,
    pub(super) irreversible_calls: u64,
    notices: usize,
    numbers: usize,
}

impl StatementContext {
    /// Runs the work of an execution, and answers its requests meanwhile.
    pub(crate) async fn serve<T>(
        &mut self,
        requests: &mut Requests,
        work: impl Future<Output = T>,
    ) -> T {
        let mut work = pin!(work);
        loop {
            let (request, reply) = match select(work.as_mut(), requests.pending.next()).await {
                Either::Left((result, _)) => return result,
                Either::Right((Some(pending), _)) => pending,
                Either::Right((None, work)) => return work.await,
            };
            let precedes_write = matches!(request, Request::ConfirmCatalog);
            // The work goes on, because one of its scans may hold something that the call needs.
            match select(Box::pin(self.answer(requests, request)), work.as_mut()).await {
                Either::Left((answer, _)) => {
                    // A task that wakes itself is queued again, which wakes a second thread. This poll
                    // replaces the work's waker with one that does nothing, until the loop polls it again.
                    if precedes_write && let Some(result) = work.as_mut().now_or_never() {
                        return result;
                    }
                    drop(reply.send(answer));
                }
                Either::Right((result, unneeded)) => {
                    // A function that is interrupted would leave half of its writes.
                    drop(unneeded.await);
                    return result;
                }
            }
        }
    }

    async fn answer(
        &mut self,
        requests: &mut Requests,
        request: Request,
    ) -> Result<ScalarValue, SqlError> {
        requests.served += 1;
        if requests.served.is_multiple_of(TURN) {
            tokio::task::yield_now().await;
        }
        self.frame.age = requests.autocommit.as_ref().map(|(txn, _)| txn.age());
        let host = self.host.clone().ok_or_else(no_session);
        match request {
            Request::ConfirmCatalog => self.confirm_catalog().await.map(|()| ScalarValue::Null),
            Request::Reserve { sequence, count } => {
                self.reserve(&sequence, count).await.map(|()| ScalarValue::Null)
            }
            Request::UsesTables(function) => {
                self.before_function(requests).await?;
                host?.uses_tables(self, function).map(ScalarValue::from)
            }
            Request::Call(routine @ Routine::Function { volatile, .. }, arguments) => {
                let (host, frame) = (host?, self.enter_function(requests, volatile).await?);
                let caller = (std::mem::replace(&mut self.frame, frame), self.watch.take());
                let result = host.call(self, routine, arguments).await;
                (self.frame, self.watch) = caller;
                result
            }
            Request::Fire(call) => {
                let catalog = self.catalog();
                let volatile = catalog
                    .function_by_id(call.trigger.function)
                    .is_none_or(|it| it.traits.volatility == 'v');
                let (host, mut frame) = (host?, self.enter_function(requests, volatile).await?);
                frame.triggers += 1;
                let caller = (std::mem::replace(&mut self.frame, frame), self.watch.take());
                let result = host.fire(self, *call).await;
                (self.frame, self.watch) = caller;
                result
            }
            Request::Call(routine, arguments) => {
                if routine == Routine::SetConfig {
                    self.open_own_block(requests);
                }
                host?.call(self, routine, arguments).await
            }
        }
    }

    /// Lets the first function of a statement start from current definitions, if the statement can
    /// still be planned again.
    async fn before_function(&mut self, requests: &mut Requests) -> Result<(), SqlError> {
        if std::mem::replace(&mut requests.has_met_function, true) || self.frame.depth > 0 {
            return Ok(());
        }
        self.precheck_catalog().await?;
        if self.has_had_effect(self.statement_began) {
            Ok(())
        } else {
            self.require_latest_catalog()
        }
    }

    /// Opens the transaction block that a function runs in, and returns its frame.
    async fn enter_function(
        &mut self,
        requests: &mut Requests,
        is_volatile: bool,
    ) -> Result<Frame, SqlError> {
        if self.frame.depth >= MAX_DEPTH {
            return Err(too_deep());
        }
        self.before_function(requests).await?;
        self.open_own_block(requests);
        self.open_series();
        self.use_block().await?;
        self.function_calls += 1;
        let visible_writes = requests.start.clone().filter(|_| !is_volatile);
        if let Some(Snapshot { at, is_repeatable: true }) = requests.snapshot {
            self.keep_snapshot(at);
        }
        let snapshot = requests.snapshot.filter(|_| !is_volatile).map(|it| it.at);
        let is_in_write = self.frame.is_in_write || !requests.is_query;
        Ok(Frame {
            depth: self.frame.depth + 1,
            triggers: self.frame.triggers,
            visible_writes,
            snapshot,
            portal_writes: None,
            is_in_write,
            age: None,
        })
    }

    /// Refuses a schema change below a write, which would go on without a new index or constraint.
    pub(crate) fn check_may_define(&self) -> Result<(), SqlError> {
        if !self.frame.is_in_write {
            return Ok(());
        }
        let message =
            "a schema change in a function that a writing statement calls is not supported";
        Err(SqlError::unsupported(message).hint("Call the function from a SELECT."))
    }

    /// Turns the transaction of an autocommit write into an implicit block.
    fn open_own_block(&mut self, requests: &Requests) {
        if let (None, Some((txn, began))) = (&self.block, &requests.autocommit) {
            self.block = Some(self.block_of(Arc::clone(txn), *began));
        }
    }

    /// Ends the block that a function has made of an autocommit statement's transaction, if it has.
    pub(crate) fn leave_own_block(&mut self) {
        if let Some(block) = self.block.take() {
            self.end_settings(Err(block.settings));
        }
    }

    /// Precedes a call whose effect a rollback does not undo. Its statement is never run again.
    pub(crate) async fn before_irreversible_call(&mut self) -> Result<(), SqlError> {
        if self.deterministic {
            return Err(not_deterministic());
        }
        self.precheck_catalog().await?;
        self.irreversible_calls += 1;
        Ok(())
    }

    /// Reserves at least `count` more values of a sequence for this node.
    pub(crate) async fn reserve(
        &self,
        sequence: &SequenceInfo,
        count: u64,
    ) -> Result<(), SqlError> {
        if self.deterministic {
            return Err(not_deterministic());
        }
        // A change of a sequence cannot be undone.
        self.precheck_catalog().await?;
        let generation = self.catalog().sequence_generation(sequence.id);
        let (tablets, caller) = (self.tablets().as_ref(), self.sequence_caller());
        self.resources.sequences.reserve(tablets, caller, (sequence, generation), count).await
    }

    /// `pg_trigger_depth()`.
    pub(crate) fn trigger_depth(&self) -> u32 {
        self.frame.triggers
    }

    /// How often the session has called user functions.
    pub(crate) fn function_calls(&self) -> u64 {
        self.function_calls
    }

    pub(crate) fn sequence_caller(&self) -> Caller {
        Caller { protocol: self.settings.protocol(), wait: self.lock_wait(), age: self.age() }
    }

    /// The age of the transaction that waits while a routine runs.
    pub(crate) fn age(&self) -> Option<Age> {
        self.block_txn().map(|txn| txn.age()).or(self.frame.age)
    }

    pub(crate) fn checkpoint(&self) -> Checkpoint {
        Checkpoint {
            writes: self.block_txn().map_or(0, |txn| txn.write_count()),
            irreversible_calls: self.irreversible_calls,
            notices: self.notices.len(),
            numbers: self.numbers.position(),
        }
    }

    /// Whether the open block has written since then, or an irreversible call was made.
    fn has_had_effect(&self, since: Checkpoint) -> bool {
        let now = self.checkpoint();
        (now.writes, now.irreversible_calls) != (since.writes, since.irreversible_calls)
    }

    /// Returns the error of a routine, or `40001` if what it has read may not have held together.
    /// Under Calvin it has read a snapshot, which may be older than the call.
    pub(crate) async fn confirm_against_locks(&self, error: SqlError) -> SqlError {
        let may_be_stale = !self.resources.protocol.has_leaders()
            && error.sqlstate != SqlState::SERIALIZATION_FAILURE
            && !is_of_the_server(error.sqlstate);
        let Some(txn) = self.block_txn().filter(|_| may_be_stale) else { return error };
        txn.check_locks().await.map_or_else(|stale| txn_error(&stale), |()| error)
    }

    /// Prepares to repeat what followed a checkpoint, unless it has had an effect that remains.
    pub(crate) fn restart(&mut self, from: Checkpoint) -> bool {
        if self.has_had_effect(from) {
            return false;
        }
        self.rewind(from);
        true
    }

    /// Takes back the notices since a checkpoint, and lets the statement use its sequence values again.
    pub(super) fn rewind(&mut self, to: Checkpoint) {
        self.notices.truncate(to.notices);
        self.numbers.give_back(to.numbers);
    }
}
