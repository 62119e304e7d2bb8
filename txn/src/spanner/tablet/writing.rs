//! One-phase commit: a transaction in a single tablet is one entry of its log.

use std::future::Future;

use meridian_replication::{ProposeError, Submitted};
use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};
use tokio::sync::oneshot;

use super::commit::patience;
use super::leader::{Inner, Tablet};
use super::leadership::Leadership;
use super::staging::MAX_ENTRY_BYTES;
use crate::api::{
    CommitProtocol, Committed, Hold, Phases, TxnError, TxnId, WholeTxn, WriteRequest, decode,
};
use crate::failpoints;
use crate::spanner::command::{Command, Outcome};
use crate::spanner::commit::participant::Writes;
use crate::spanner::timestamp_policy;
use crate::waits::{self, Cause, Span};

fn stopped() -> TxnError {
    TxnError::Unknown { reason: "the leader has stopped".into() }
}

impl Tablet {
    /// Validates and carries out a write; answers when it is visible. It is refused if its timestamp
    /// would be above `latest`.
    ///
    /// The write goes on when the caller stops waiting: what was handed to the log can't be called
    /// back.
    pub(crate) async fn write(
        &self,
        request: WriteRequest,
        latest: Timestamp,
    ) -> Result<Committed, TxnError> {
        let size = request.size();
        if size > MAX_ENTRY_BYTES {
            return Err(TxnError::TooLarge { size, limit: MAX_ENTRY_BYTES });
        }
        let tablet = self.clone();
        self.to_the_end(async move { tablet.write_through(request, latest).await }).await
    }

    /// Goes on with `work` when whoever asked for it stops waiting: what was begun has to be ended.
    pub(super) async fn to_the_end<T: Send + 'static>(
        &self,
        work: impl Future<Output = Result<T, TxnError>> + Send + 'static,
    ) -> Result<T, TxnError> {
        let (done, outcome) = oneshot::channel();
        self.inner.env.spawn(waits::inherit(async move {
            let _ = done.send(work.await);
        }));
        outcome.await.unwrap_or_else(|_| Err(stopped()))
    }

    async fn write_through(
        &self,
        request: WriteRequest,
        latest: Timestamp,
    ) -> Result<Committed, TxnError> {
        let inner = &self.inner;
        let began = inner.env.moment();

        let Some(txn) = request.txn else {
            return Err(TxnError::Internal("a write of no transaction".to_owned()));
        };
        let WholeTxn { stamp, held, protocol, wait } = txn;
        let (leadership, _admitted) = self.admitting_leadership(stamp.id, stamp.age.began).await?;
        self.meter().count(|| request.span());
        let reads = &request.reads;
        let keys = reads.keys.iter().map(|(key, _)| KeyRange::point(key.clone()));
        let shared = keys.chain(reads.ranges.iter().cloned()).collect();
        let mutations = &request.mutations;
        let asked = inner.env.moment();
        let locks = self.lock_all(&leadership, stamp, held, shared, mutations, patience(wait));
        let outcome = match self.patiently(wait, locks).await {
            // The gateway may ask again, or else it releases them.
            Err(TxnError::Locked) => return Err(TxnError::Locked),
            Ok(hold) => {
                let (locks, replicate) = (inner.env.moment().since(asked), asked.since(began));
                let phases = Phases { locks, replicate, ..Phases::default() };
                self.write_locked(
                    &leadership,
                    (stamp.id, hold, protocol),
                    (request, latest),
                    phases,
                )
                .await
            }
            Err(error) => Err(error),
        };
        leadership.locks.release(stamp.id);
        outcome
    }

    /// Writes what a transaction has all locks for.
    async fn write_locked(
        &self,
        leadership: &Leadership,
        (txn, hold, protocol): (TxnId, Hold, CommitProtocol),
        (request, latest): (WriteRequest, Timestamp),
        mut phases: Phases,
    ) -> Result<Committed, TxnError> {
        let inner = &self.inner;
        let began = inner.env.moment();
        let _open = leadership.gate.read().await;
        if !leadership.locks.pin(txn, hold) {
            return Err(TxnError::Conflict);
        }
        let after = request.after.next();
        let writes = Writes::of(&request.mutations, None, false);
        inner.env.reach(failpoints::WRITES).await;
        let (at, epsilon, submitted) = {
            let _in_order = leadership.log_order.lock().await;
            let now = inner.clock.now();
            let at =
                leadership.assign(timestamp_policy::lowest(protocol, now).max(after), txn, writes);
            if at > latest {
                leadership.release(at);
                return Err(TxnError::Conflict);
            }
            if let Err(error) = self.take(leadership, at).await {
                leadership.release(at);
                return Err(error);
            }
            let write = Command::Write { at, request };
            let submitted = match self.submit(leadership, at, write, None).await {
                Ok(submitted) => submitted,
                Err(error) => {
                    leadership.release(at);
                    return Err(error);
                }
            };
            (at, now.epsilon(), submitted)
        };
        phases.replicate += inner.env.moment().since(began);
        let at = self.finish(leadership, at, submitted, protocol, &mut phases).await?;
        let (epsilon, lock_wait) = (Some(epsilon), phases.locks);
        Ok(Committed { epsilon, lock_wait, phases, ..Committed::before(at) })
    }

    /// Waits until what was logged at `at` is applied and visible; the outcome.
    pub(super) async fn finish(
        &self,
        leadership: &Leadership,
        at: Timestamp,
        submitted: Result<Submitted, ProposeError>,
        protocol: CommitProtocol,
        phases: &mut Phases,
    ) -> Outcome {
        let inner = &self.inner;
        let began = inner.env.moment();
        let outcome = match self.replicated(submitted).await {
            Ok(answer) => decode::<Outcome>(&answer)?,
            Err(ProposeError::NotLeader { leader }) => {
                leadership.release(at);
                return Err(self.not_leader(leader));
            }
            // It may be applied yet: this leadership never shows anything from here on. The term is
            // over or the replica has stopped.
            Err(ProposeError::Unknown(reason)) => {
                return Err(self.unanswered(leadership.term, reason));
            }
        };
        let applied = inner.env.moment();
        phases.replicate += applied.since(began);
        inner.env.reach(failpoints::WRITTEN).await;
        if mutants::is("visible-early") {
            leadership.release(at);
        }
        let _span = Span::of(Cause::CommitWait);
        if outcome.is_ok() {
            self.wait_out(at, protocol).await;
        }
        leadership.release(at);
        // A committed write stays committed when the leadership ends: the next leader shows nothing
        // before its timestamp has passed.
        self.wait(leadership, |allocator| allocator.visible() >= at).await;
        phases.wait = inner.env.moment().since(applied);
        outcome
    }

    /// Waits until a commit at this timestamp may be shown.
    pub(super) async fn wait_out(&self, at: Timestamp, protocol: CommitProtocol) {
        let Inner { env, clock, .. } = &*self.inner;
        timestamp_policy::wait(protocol, at, env, &**clock).await;
    }
}
