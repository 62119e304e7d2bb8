//! Fires triggers.
//!
//! BEFORE triggers run while a statement computes its rows. If one may use tables, the statement hands
//! each row to the transaction before it goes on, so that the trigger sees the earlier rows. AFTER
//! triggers are queued, and run when the statement has enforced its constraints and referential actions.

use std::collections::BTreeSet;
use std::sync::Arc;

use datafusion::common::ScalarValue;
use futures::future::BoxFuture;
use meridian_sql_catalog::{TableInfo, TriggerEvent};
use meridian_sql_types::error::not_deterministic;
use meridian_sql_types::{SqlError, SqlState};

use super::run::block_txn;
use super::work::Work;
use crate::bind::{BoundTable, BoundTrigger, Operation};
use crate::context::StatementContext;
use crate::error_mapping::sql_error;
use crate::expr::{Request, Row, TriggerCall, value_at};
use crate::plan::Parameters;

/// OLD and NEW. Further values may follow the table's columns.
type Versions<'r> = [Option<&'r [ScalarValue]>; 2];

/// The progress of a statement's triggers.
#[derive(Clone, Debug, Default)]
pub(crate) struct TriggerQueue {
    /// The tables and events whose BEFORE STATEMENT triggers have fired.
    begun: BTreeSet<(u64, TriggerEvent)>,
    after: Vec<TriggerCall>,
    bytes: usize,
    /// Whether the statement has met a table with triggers.
    is_used: bool,
}

impl TriggerQueue {
    pub(super) fn has_triggers(&self) -> bool {
        self.is_used
    }

    pub(super) fn expect_triggers(&mut self) {
        self.is_used = true;
    }

    /// The state for a part of the statement that follows these.
    pub(super) fn following(&self) -> Self {
        Self { begun: self.begun.clone(), after: Vec::new(), ..*self }
    }

    /// Adds a part that has [followed](Self::following).
    pub(super) fn extend(&mut self, part: Self) {
        (self.begun, self.bytes, self.is_used) = (part.begun, part.bytes, part.is_used);
        self.after.extend(part.after);
    }
}

/// Fires the triggers of one table for one operation.
#[derive(Clone, Copy)]
pub(super) struct Firing<'f> {
    work: &'f Work<'f>,
    table: &'f BoundTable,
    operation: &'f Operation,
}

impl<'f> Firing<'f> {
    /// Returns `None` if the operation fires no trigger.
    pub(super) fn new(
        work: &'f Work<'f>,
        table: &'f BoundTable,
        operation: &'f Operation,
    ) -> Option<Self> {
        table.triggers.iter().any(|it| it.is_fired_by(operation)).then_some(Self {
            work,
            table,
            operation,
        })
    }

    fn triggers(self, is_before: bool, is_for_rows: bool) -> Vec<&'f BoundTrigger> {
        let is_due = |it: &&BoundTrigger| {
            (it.info.is_before, it.info.is_for_rows) == (is_before, is_for_rows)
                && it.is_fired_by(self.operation)
        };
        self.table.triggers.iter().filter(is_due).collect()
    }

    pub(super) fn has_before_triggers(self) -> bool {
        !(self.triggers(true, true).is_empty() && self.triggers(true, false).is_empty())
    }

    /// The call of a trigger, if its condition holds.
    async fn call(
        self,
        trigger: &BoundTrigger,
        versions: Versions<'_>,
    ) -> Result<Option<TriggerCall>, SqlError> {
        let table = &self.table.info;
        let (mut rows, mut both) = ([None, None], Row::new());
        for (row, version) in rows.iter_mut().zip(versions) {
            let mut values = Row::with_capacity(table.columns.len());
            for (at, column) in table.columns.iter().enumerate() {
                // A generated column has no value yet, and so no type.
                values.push(match version.map(|it| &it[at]).filter(|it| !it.is_null()) {
                    Some(value) => value.clone(),
                    None => ScalarValue::try_new_null(&column.pg_type.arrow_type())
                        .map_err(|error| sql_error(&error))?,
                });
            }
            both.extend(values.iter().filter(|_| trigger.condition.is_some()).cloned());
            values.truncate(table.shown());
            *row = version.and(Some(values));
        }
        let holds = self.work.evaluator.accepts(trigger.condition.as_ref(), &both).await?;
        Ok(holds.then(|| TriggerCall {
            trigger: Arc::clone(&trigger.info),
            table: Arc::clone(table),
            event: self.operation.event,
            rows,
        }))
    }

    /// Must precede the other methods. A statement fires these triggers once for each table and event.
    pub(super) async fn before_statement(self) -> Result<(), SqlError> {
        if self.work.scope.deterministic {
            return Err(not_deterministic());
        }
        self.work.staged().triggers.expect_triggers();
        if !self.work.staged().triggers.begun.insert((self.table.info.id, self.operation.event)) {
            return Ok(());
        }
        self.fire_for_statement(true).await
    }

    async fn fire_for_statement(self, is_before: bool) -> Result<(), SqlError> {
        for trigger in self.triggers(is_before, false) {
            if let Some(call) = self.call(trigger, [None, None]).await? {
                fire(self.work, call).await?;
            }
        }
        Ok(())
    }

    /// Lets the triggers change a new row. Returns false if one of them skips the row.
    pub(super) async fn before_row(
        self,
        old: Option<&[ScalarValue]>,
        mut new: Option<&mut Row>,
    ) -> Result<bool, SqlError> {
        for trigger in self.triggers(true, true) {
            let Some(call) =
                self.call(trigger, [old, new.as_ref().map(|it| it.as_slice())]).await?
            else {
                continue;
            };
            let ScalarValue::Struct(returned) = fire(self.work, call).await? else {
                return Ok(false);
            };
            if let Some(new) = &mut new {
                for (value, column) in new.iter_mut().zip(returned.columns()) {
                    *value = value_at(column, 0).map_err(|error| sql_error(&error))?;
                }
            }
        }
        Ok(true)
    }

    pub(super) async fn after_row(self, versions: Versions<'_>) -> Result<(), SqlError> {
        self.queue(self.triggers(false, true), versions).await
    }

    pub(super) async fn after_statement(self) -> Result<(), SqlError> {
        self.queue(self.triggers(false, false), [None, None]).await
    }

    async fn queue(
        self,
        triggers: Vec<&BoundTrigger>,
        versions: Versions<'_>,
    ) -> Result<(), SqlError> {
        for trigger in triggers {
            let Some(call) = self.call(trigger, versions).await? else { continue };
            let queue = &mut self.work.staged().triggers;
            queue.bytes += call.size();
            queue.after.push(call);
            if queue.bytes > self.work.execution.max_transaction_size {
                let error = SqlError::new(
                    SqlState::PROGRAM_LIMIT_EXCEEDED,
                    "too many rows wait for their AFTER triggers",
                );
                return Err(error.hint(
                    "Change fewer rows in one statement, or raise meridian.max_transaction_size.",
                ));
            }
        }
        Ok(())
    }
}

async fn fire(work: &Work<'_>, call: TriggerCall) -> Result<ScalarValue, SqlError> {
    work.execution.routines.ask(Request::Fire(Box::new(call))).await
}

/// Runs the queued triggers. A statement trigger that was queued several times runs at its last place.
pub(super) async fn fire_queued(work: &Work<'_>, queue: TriggerQueue) -> Result<(), SqlError> {
    let (mut calls, mut seen) = (queue.after, BTreeSet::new());
    calls.reverse();
    calls.retain(|it| it.trigger.is_for_rows || seen.insert((it.trigger.id, it.event)));
    while let Some(call) = calls.pop() {
        fire(work, call).await?;
    }
    Ok(())
}

/// Fires the BEFORE or the AFTER triggers of the tables that a TRUNCATE empties.
pub(crate) async fn fire_for_truncate(
    context: &mut StatementContext,
    tables: &[Arc<TableInfo>],
    is_before: bool,
) -> Result<(), SqlError> {
    let (scope, txn, none) = (context.scope(), block_txn(context)?, Parameters::default());
    let (execution, mut requests) = context.execution();
    let work = Work::new(&execution, &scope, &none, &txn);
    let operation = Operation { event: TriggerEvent::Truncate, columns: Vec::new() };
    let fired: BoxFuture<'_, Result<(), SqlError>> = Box::pin(async {
        for table in tables {
            let table = BoundTable::of(&scope, table)?;
            Firing { work: &work, table: &table, operation: &operation }
                .fire_for_statement(is_before)
                .await?;
        }
        Ok(())
    });
    context.serve(&mut requests, fired).await
}
