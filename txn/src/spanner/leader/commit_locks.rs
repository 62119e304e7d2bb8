//! Takes the locks of a committing transaction.

use meridian_storage::TabletId;

use super::Leader;
use super::locks::on_wait;
use crate::api::{LockEpoch, LockPolicy, Mutation, Result, TxnMeta};
use crate::spanner::commit::two_phase::coordinator::Contention;
use crate::spanner::commit::two_phase::messages::Part;
use crate::spanner::locks::WaitPolicy;
use crate::spanner::optimistic::ReadCheck;
use crate::spanner::optimistic::leader::lock_and_validate;
use crate::spanner::tablet::state::Event;

impl Leader {
    /// Acquires the locks that a commit needs in this tablet, and validates the reads that had none.
    pub(crate) async fn lock_for_commit(
        &self,
        (txn, mut held): (TxnMeta, Option<LockEpoch>),
        writes @ (_, mutations): (&[(u64, u64)], &[Mutation]),
        reads: &ReadCheck,
        policy: WaitPolicy,
    ) -> Result<LockEpoch> {
        if !reads.is_empty() {
            held =
                Some(Box::pin(lock_and_validate(self, (txn, held), writes, reads, policy)).await?);
        }
        self.acquire(txn, held, self.write_claims(txn, mutations)?, policy).await
    }

    /// [`Self::lock_for_commit`] for a participant.
    pub(crate) async fn lock_part(&self, part: &Part) -> Result<LockEpoch> {
        let Part { txn, held, schema, mutations, reads, .. } = part;
        self.lock_for_commit((*txn, *held), (schema, mutations), reads, WaitPolicy::Wait).await
    }

    /// Acquires a transaction's write locks for two-phase commit. Under wound-wait, reports a wait to
    /// `coordinator`, which prevents deadlocks between commits.
    pub(crate) async fn lock_writes(
        &self,
        part: &Part,
        coordinator: TabletId,
    ) -> Result<LockEpoch> {
        let request = self.lock_part(part);
        if self.context.lock_policy == LockPolicy::Wait {
            return request.await;
        }
        let (txn, contention) = (part.txn.id, Contention::WaitsIn(self.context.id));
        let event = Event::Contended { coordinator, txn, contention };
        on_wait(request, || self.context.machine.report(event)).await
    }
}
