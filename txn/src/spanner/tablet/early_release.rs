//! The end of two-phase commit at a participant that is led by its coordinator's node.
//!
//! Such a participant does not wait for its own log. Once the decision is durable at the coordinator
//! and commit wait is over, it *releases* the transaction: the locks go, and reads see the prepared
//! writes laid over the rows. The outcome then travels with the tablet's next entry.
//!
//! ```text
//!   led elsewhere   Prepare ─ decision ─ Finish ─ unlock
//!   led here        Prepare ─ decision ─ unlock ··· the next transaction's entry
//! ```
//!
//! # Guarantees
//!
//! * An entry that depends on a released transaction's writes carries its outcome, so all replicas
//!   apply those writes first.
//! * The transaction stays in doubt until its outcome is applied. Until then its timestamp is not
//!   closed, the tablet is not split or merged, and the coordinator keeps the decision. A new leader
//!   finds it prepared, and asks.
//! * Outcomes that no entry has taken within [`LINGER`] to twice that share one of their own. So do the
//!   writes of [one-entry commits](crate::spanner::commit::carried). No client waits for that.

use std::sync::Arc;
use std::time::Duration;

use meridian_replication::{ProposeError, Submitted};
use meridian_storage::{DataSnapshot, KeyRange, TabletId, WriteBatch};
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};
use tokio::sync::oneshot;

use super::leader::Tablet;
use super::leadership::{Leadership, guard};
use crate::api::{CommitProtocol, TxnError, TxnId, encode};
use crate::failpoints;
use crate::spanner::command::{Command, Extras};
use crate::spanner::commit::carried::CommittedWrites;
use crate::spanner::commit::participant::Outcomes;
use crate::spanner::timestamp_policy;

/// How long an outcome waits at least for an entry that it can travel with.
const LINGER: Duration = Duration::from_millis(10);

/// A released transaction, and who waits to hear whether its outcome was applied.
#[derive(Debug)]
struct Waiting {
    txn: TxnId,
    at: Timestamp,
    applied: oneshot::Sender<bool>,
}

/// The transactions that were released since [`Tablet::log_lingering`] last looked; `None` while that
/// does not run.
#[derive(Debug, Default)]
pub(super) struct Lingering(Option<Vec<Waiting>>);

impl Lingering {
    fn take(&mut self) -> Vec<Waiting> {
        self.0.as_mut().map(std::mem::take).unwrap_or_default()
    }
}

impl Waiting {
    fn end(self, leadership: &Leadership, is_applied: bool) {
        match is_applied {
            true => leadership.settled(self.txn),
            false => guard(&leadership.participant).unfinished(self.txn),
        }
        let _ = self.applied.send(is_applied);
    }
}

impl Tablet {
    /// Releases a committed transaction early, and returns when its outcome is applied. Returns false
    /// if that was not possible here, so that it must be [settled](Tablet::settle) as usual.
    pub(crate) async fn release_early(
        &self,
        txn: TxnId,
        at: Timestamp,
        protocol: CommitProtocol,
    ) -> bool {
        let inner = &self.inner;
        let Some(leadership) = inner.leadership.borrow().clone() else { return false };
        let is_unlogged = guard(&leadership.participant).is_unlogged(txn);
        let writes_only_rows = || {
            guard(&leadership.participant).is_logged(txn) == Some(true)
                && inner
                    .data
                    .snapshot()
                    .is_ok_and(|it| inner.machine.writes_only_rows(txn, at, &it))
        };
        if !(is_unlogged || writes_only_rows()) || !guard(&leadership.participant).finish(txn) {
            return false;
        }
        inner.env.reach(failpoints::TOLD).await;
        if timestamp_policy::participants_wait(protocol) {
            self.wait_out(at, protocol).await;
        }
        leadership.release_early(txn, at);
        let (applied, is_applied) = oneshot::channel();
        let is_first = {
            let lingering = &mut guard(&leadership.lingering).0;
            let is_first = lingering.is_none();
            lingering.get_or_insert_default().push(Waiting { txn, at, applied });
            is_first
        };
        if is_first {
            inner.env.spawn(self.clone().log_lingering(leadership));
        }
        is_applied.await.unwrap_or(false)
    }

    /// Logs the outcomes that no other entry takes, until there are no more.
    async fn log_lingering(self, leadership: Arc<Leadership>) {
        loop {
            let due = {
                let mut lingering = guard(&leadership.lingering);
                let due = lingering.take();
                if due.is_empty() {
                    lingering.0 = None;
                    return;
                }
                due
            };
            self.inner.env.sleep(LINGER).await;
            let mut left = self.settle_applied(&leadership, due);
            if left.is_empty() {
                continue;
            }
            left.extend(guard(&leadership.lingering).take());
            let commits = left.iter().map(|waiting| (waiting.txn, waiting.at)).collect();
            let outcomes = guard(&leadership.participant).outcomes(commits);
            let is_applied = self.log_outcomes(&leadership, outcomes).await.is_ok();
            left.into_iter().for_each(|waiting| waiting.end(&leadership, is_applied));
        }
    }

    /// Ends the wait of the prepared transactions whose outcome is applied, as of the index that a closed
    /// timestamp would name. Returns the others.
    fn settle_applied(&self, leadership: &Leadership, mut due: Vec<Waiting>) -> Vec<Waiting> {
        let inner = &self.inner;
        let is_published = |view: &DataSnapshot| {
            inner.replica.applied_in(view).is_ok_and(|index| inner.replica.applied() >= index)
        };
        let Some(view) = inner.data.snapshot().ok().filter(is_published) else { return due };
        let is_applied = |Waiting { txn, .. }: &mut Waiting| {
            !guard(&leadership.participant).is_unlogged(*txn)
                && inner.machine.prepared_one(*txn, &view).is_ok_and(|it| it.is_none())
        };
        due.extract_if(.., is_applied).for_each(|waiting| waiting.end(leadership, true));
        due
    }

    /// Logs outcomes in an entry of their own, and waits until it is applied.
    pub(super) async fn log_outcomes(
        &self,
        leadership: &Leadership,
        outcomes: Outcomes,
    ) -> Result<(), TxnError> {
        let prepared = outcomes.prepared.iter().map(|(_, at)| *at);
        let last = prepared.chain(outcomes.unlogged.iter().map(|writes| writes.at)).max();
        let entry = encode(&Extras { outcomes, ..Extras::default() }.alone())?.into();
        let submitted = {
            let _in_order = leadership.log_order.lock().await;
            leadership.allocator().promise(last.unwrap_or(Timestamp::MIN));
            self.inner.replica.submit(leadership.term, entry).await
        };
        self.answered(leadership, submitted).await.map(drop)
    }

    /// A view in which these ranges have the writes of released transactions.
    pub(super) fn view_of(
        &self,
        leadership: &Leadership,
        ranges: &[KeyRange],
    ) -> Result<DataSnapshot, TxnError> {
        // Before the snapshot: a transaction that is no longer listed is in it.
        let released = guard(&leadership.participant).released_in(ranges);
        let view = self.inner.data.snapshot()?;
        if released == Outcomes::default() || mutants::is("released-writes-hidden") {
            return Ok(view);
        }
        let Outcomes { prepared, unlogged: mut writes } = released;
        for (txn, at) in prepared {
            let prepared = self.inner.machine.prepared_one(txn, &view)?;
            writes.extend(prepared.map(|it| CommittedWrites { at, mutations: it.mutations }));
        }
        let mut batch = WriteBatch::new();
        for CommittedWrites { at, mutations } in writes {
            mutations.into_iter().for_each(|mutation| mutation.write(at, &mut batch));
        }
        Ok(view.with(&batch))
    }

    /// Hands a transaction's command to the log, behind the outcomes of released transactions and a new
    /// link, if any. It took the timestamp `at` while it held its locks.
    pub(super) async fn submit(
        &self,
        leadership: &Leadership,
        at: Timestamp,
        command: Command,
        link: Option<TabletId>,
    ) -> Result<Result<Submitted, ProposeError>, TxnError> {
        let outcomes = guard(&leadership.participant).piggyback(at, |it| command.may_depend_on(it));
        let delivered = guard(&leadership.deliveries).take_delivered();
        let extras = Extras { outcomes, delivered, unlink: Vec::new(), link };
        let entry = encode(&extras.before(command))?.into();
        Ok(self.inner.replica.submit(leadership.term, entry).await)
    }
}
