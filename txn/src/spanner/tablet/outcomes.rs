//! Resolves transactions at a tablet's leader: applies, reports and forgets the outcomes of
//! two-phase commit.

use std::sync::Arc;

use bytes::Bytes;
use meridian_replication::Uncertainty;
use meridian_truetime::{EnvironmentExt, MAX_EPSILON, Timestamp, mutants};

use super::leader::Tablet;
use super::leadership::{Leadership, guard};
use crate::api::{CommitProtocol, TxnError, TxnId, encode};
use crate::failpoints;
use crate::spanner::command::Command;
use crate::spanner::commit::coordinator::LATE;
use crate::spanner::commit::{Anchor, Decided, Fate};
use crate::spanner::timestamp_policy;
use crate::spanner::timestamps::TabletTimestamps;

/// So many pieces that were sent ahead are written between two looks at what else there is.
const AT_ONCE: u64 = 16;

impl Tablet {
    /// What the log says became of a transaction, if it is remembered: told when it is visible, for
    /// whoever hears of it may tell a client.
    pub(super) async fn decided(
        &self,
        leadership: &Leadership,
        txn: TxnId,
    ) -> Result<Option<Option<Timestamp>>, TxnError> {
        let inner = &self.inner;
        let Some(decided) = inner.machine.outcome(txn, &inner.data.snapshot()?)? else {
            return Ok(None);
        };
        let at = decided.commit.unwrap_or(Timestamp::MIN);
        if self.wait(leadership, |allocator| allocator.visible() >= at).await {
            Ok(Some(decided.commit))
        } else {
            Err(self.not_leader(inner.replica.probable_leader()))
        }
    }

    /// The outcome of a transaction that is, or may have been, coordinated here. If nothing is known
    /// of it, it is aborted before that is said.
    pub(crate) async fn inquire(&self, txn: TxnId, anchor: Anchor) -> Result<Fate, TxnError> {
        let inner = &self.inner;
        let leadership = self.leadership().await?;
        if guard(&leadership.coordinator).is_pending(txn) {
            return Ok(Fate::Pending);
        }
        inner.env.reach(failpoints::INQUIRED).await;
        if mutants::is("outcome-forgotten") {
            return Ok(Fate::Aborted);
        }
        let commit = match self.decided(&leadership, txn).await? {
            Some(commit) => commit,
            None => {
                // The abort must outlast the request to commit, whose expiry depends on the
                // gateway's clock and allowance. Neither is known here, so assume the largest.
                let longest = LATE + 2 * MAX_EPSILON + Uncertainty::MAX_ALLOWANCE;
                let expires = inner.clock.now().latest.plus(longest);
                let participants = Vec::new();
                let protocol = CommitProtocol::default();
                let decided =
                    Decided { txn, anchor, commit: None, participants, protocol, expires };
                let (schema, mutations, rest) = Default::default();
                let memory = decided.clone();
                let decide = Command::Decide { decided, schema, mutations, rest };
                match self.log(&leadership, &decide).await {
                    // It was committed just now; whoever did that sees to it.
                    Ok(at) => Some(at),
                    Err(TxnError::Conflict) => {
                        inner.env.note(failpoints::ABORTED);
                        guard(&leadership.coordinator).remember(memory, false);
                        None
                    }
                    Err(error) => return Err(error),
                }
            }
        };
        Ok(commit.map_or(Fate::Aborted, Fate::Committed))
    }

    /// The outcome of a transaction that has voted here, or was about to. Returns when it is applied;
    /// its locks go when it is visible.
    pub(crate) async fn settle(
        &self,
        txn: TxnId,
        commit: Option<Timestamp>,
        protocol: CommitProtocol,
    ) -> Result<(), TxnError> {
        let inner = &self.inner;
        let leadership = self.leadership().await?;
        inner.env.reach(failpoints::TOLD).await;
        let logged = guard(&leadership.participant).is_logged(txn);
        let Some(logged) = logged else {
            // Another leader may know of it, unless this one still leads for certain.
            self.take(&leadership, Timestamp::MIN).await?;
            leadership.locks.release(txn);
            return Ok(());
        };
        let first = guard(&leadership.participant).finish(txn);
        if !first {
            // Somebody is at it. What they write is visible a little later than it is there.
            let over =
                |_: &TabletTimestamps| guard(&leadership.participant).is_logged(txn).is_none();
            if self.wait(&leadership, over).await {
                return Ok(());
            }
            return Err(self.not_leader(inner.replica.probable_leader()));
        }
        let tablet = self.clone();
        self.to_the_end(async move {
            if let Err(error) = tablet.log_outcome(&leadership, txn, commit, logged).await {
                guard(&leadership.participant).unfinished(txn);
                return Err(error);
            }
            let Some(at) = commit else {
                leadership.settled(txn);
                return Ok(());
            };
            if logged {
                leadership.allocator().learn(at);
            }
            if !timestamp_policy::participants_wait(protocol) {
                leadership.settled(txn);
                return Ok(());
            }
            let env = Arc::clone(&tablet.inner.env);
            env.spawn(async move {
                // As long as its coordinator does.
                tablet.wait_out(at, protocol).await;
                leadership.settled(txn);
            });
            Ok(())
        })
        .await
    }

    /// Logs an outcome, and waits until all that follows from it is applied: an entry for each piece that was
    /// sent ahead.
    async fn log_outcome(
        &self,
        leadership: &Leadership,
        txn: TxnId,
        commit: Option<Timestamp>,
        logged: bool,
    ) -> Result<(), TxnError> {
        let inner = &self.inner;
        if guard(&leadership.participant).is_unlogged(txn) {
            let Some(at) = commit else { return Ok(()) };
            let outcomes = guard(&leadership.participant).outcomes(vec![(txn, at)]);
            return self.log_outcomes(leadership, outcomes).await;
        }
        let finish: Bytes = encode(&Command::Finish { txn, commit })?.into();
        loop {
            let pieces = commit.map_or(0, |_| inner.machine.pieces_left(txn));
            let mut submitted = Vec::new();
            {
                let _in_order = leadership.log_order.lock().await;
                // What is logged from here on comes later.
                leadership.allocator().promise(commit.unwrap_or(Timestamp::MIN));
                let entries = if logged { pieces.clamp(1, AT_ONCE) } else { 0 };
                for _ in 0..entries {
                    let finish = Bytes::clone(&finish);
                    submitted.push(inner.replica.submit(leadership.term, finish).await);
                }
            }
            for submitted in submitted {
                self.answered(leadership, submitted).await?;
            }
            if pieces <= AT_ONCE {
                return Ok(());
            }
        }
    }

    /// Everybody was told of these outcomes, or not.
    pub(crate) fn told(&self, txn: TxnId, all: bool) {
        let leadership = self.inner.leadership.borrow().clone();
        if let Some(leadership) = leadership {
            guard(&leadership.coordinator).told(txn, all);
        }
    }

    /// Forgets outcomes that nobody asks for any more.
    pub(crate) async fn forget(&self, txns: Vec<TxnId>) -> Result<(), TxnError> {
        let leadership = self.leadership().await?;
        self.log(&leadership, &Command::Forget { txns: txns.clone() }).await?;
        guard(&leadership.coordinator).forgotten(&txns);
        Ok(())
    }
}
