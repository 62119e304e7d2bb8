//! The end of two-phase commit at a participant that is led by its coordinator's node.
//!
//! Such a participant does not wait for its own log. Once the decision is durable at the coordinator
//! and commit wait is over, it *releases* the transaction: the locks go, and reads see the prepared
//! writes laid over the rows. The outcome then travels with the tablet's next entry.
//!
//! ```text
//!   led elsewhere   Prepare ─ decision ─ Finish ─ unlock
//!   led here        Prepare ─ decision ─ unlock ··· FinishThen(the next transaction's entry)
//! ```
//!
//! # Guarantees
//!
//! * An entry that depends on a released transaction's writes carries its outcome, so all replicas
//!   apply those writes first.
//! * The transaction stays in doubt until its outcome is applied. Until then its timestamp is not
//!   closed, the tablet is not split or merged, and the coordinator keeps the decision. A new leader
//!   finds it prepared, and asks.
//! * If no entry follows within [`LINGER`] to twice that, the outcome gets one of its own. No client
//!   waits for that.

use std::time::Duration;

use futures::future::join;
use meridian_replication::{ProposeError, Submitted};
use meridian_storage::{DataSnapshot, KeyRange, WriteBatch};
use meridian_truetime::{EnvironmentExt, Moment, Timestamp, mutants};

use super::leader::Tablet;
use super::leadership::{Leadership, guard};
use crate::api::{CommitProtocol, TxnError, TxnId, encode};
use crate::failpoints;
use crate::spanner::command::Command;
use crate::spanner::timestamp_policy;

/// How long an outcome waits at least for an entry that carries it.
const LINGER: Duration = Duration::from_millis(10);

/// The end of a wait that begins now. It is a multiple of [`LINGER`], so that many share one wakeup.
fn end_of_linger(now: Moment) -> Moment {
    let period = u64::try_from(LINGER.as_nanos()).unwrap_or(u64::MAX);
    Moment::from_nanos((now.as_nanos().div_ceil(period) + 1) * period)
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
        if guard(&leadership.participant).is_logged(txn) != Some(true)
            || !inner
                .data
                .snapshot()
                .is_ok_and(|view| inner.machine.writes_only_rows(txn, at, &view))
            || !guard(&leadership.participant).finish(txn)
        {
            return false;
        }
        let released = async {
            inner.env.reach(failpoints::TOLD).await;
            if timestamp_policy::participants_wait(protocol) {
                self.wait_out(at, protocol).await;
            }
            leadership.release_early(txn, at);
        };
        let logged = async {
            inner.env.sleep_until(end_of_linger(inner.env.moment())).await;
            if self.has_applied_outcome(txn)? {
                return Ok(());
            }
            self.log_outcome(&leadership, txn, Some(at), true).await
        };
        let ((), logged) = join(released, logged).await;
        match logged {
            Ok(()) => leadership.settled(txn),
            Err(_) => guard(&leadership.participant).unfinished(txn),
        }
        logged.is_ok()
    }

    /// Whether a transaction is no longer prepared, as of the index that a closed timestamp would name.
    fn has_applied_outcome(&self, txn: TxnId) -> Result<bool, TxnError> {
        let inner = &self.inner;
        let view = inner.data.snapshot()?;
        let is_published = |index| inner.replica.applied() >= index;
        Ok(inner.machine.prepared_one(txn, &view)?.is_none()
            && inner.replica.applied_in(&view).is_ok_and(is_published))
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
        if released.is_empty() || mutants::is("released-writes-hidden") {
            return Ok(view);
        }
        let mut batch = WriteBatch::new();
        for (txn, at) in released {
            let prepared = self.inner.machine.prepared_one(txn, &view)?;
            let mutations = prepared.into_iter().flat_map(|prepared| prepared.mutations);
            mutations.for_each(|mutation| mutation.write(at, &mut batch));
        }
        Ok(view.with(&batch))
    }

    /// Hands a transaction's command to the log, behind the outcomes of released transactions. It
    /// took the timestamp `at` while it held its locks.
    pub(super) async fn submit(
        &self,
        leadership: &Leadership,
        at: Timestamp,
        command: Command,
    ) -> Result<Result<Submitted, ProposeError>, TxnError> {
        let committed = guard(&leadership.participant).carry(at, |it| command.may_depend_on(it));
        let command = match committed.is_empty() {
            true => command,
            false => Command::FinishThen { committed, then: Box::new(command) },
        };
        let entry = encode(&command)?.into();
        drop(command);
        Ok(self.inner.replica.submit(leadership.term, entry).await)
    }
}
