//! The in-memory state of a tablet's leader for one Raft term.
//!
//! Each component owns one kind of state, and [`Leader`] connects them. All of it is lost with the
//! term; [`takeover`](super::tablet::takeover) rebuilds the part that was logged.
//!
//! # Lock order
//!
//! Three kinds of lock may be held across an `await`. A task takes them in this order: row locks,
//! the split latch, [`Term::log_order`]. Synchronous mutexes are never held across an `await`, and
//! are nested only like this:
//!
//! | while this is locked | these may be locked |
//! |---|---|
//! | `admission` | `locks`, `coordinator` |
//! | `catalog_leases` | `locks`, `participant`, the tablet's pending writes |
//! | `timestamps` | `participant`, `split_latch`, the tablet's pending writes, a `SharedReservation` |
//! | the tablet's read leases | the tablet's replicated state, the Raft lease |
//! | the tablet's replicated state | the node's `Ownership` of key ranges, its tablet map |

pub(super) mod admission;
mod commit_locks;
mod coordinator;
pub(super) mod locks;
pub(super) mod read_leases;
pub(super) mod split_latch;
pub(super) mod term;
mod timestamps;
pub(super) mod unlogged_outcomes;

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use meridian_storage::{DataSnapshot, KeyRange, TabletId, WriteBatch};
use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use self::admission::{Admission, Admitted, DRAIN_TIMEOUT, Draining};
use self::coordinator::CoordinatorDriver;
use self::locks::{Locks, on_wait, write_locks};
use self::split_latch::{SharedLatch, SplitLatch};
use self::term::{Proposal, Term};
use self::timestamps::Timestamps;
use self::unlogged_outcomes::UnloggedOutcomes;
use super::catalog::grants::Grants;
use super::command::{Command, Extras};
use super::commit::one_entry::deliveries::Deliveries;
use super::commit::one_entry::log::holds_writes;
use super::commit::one_entry::messages::CommittedWrites;
use super::commit::two_phase::coordinator::Contention;
use super::commit::two_phase::log;
use super::commit::two_phase::participant::{InDoubt, Outcomes, Participant};
use super::locks::{Claim, WaitPolicy};
use super::tablet::context::TabletContext;
use super::tablet::state::Event;
use crate::api::{AsMutation, Columns, LockEpoch, LockMode, Mutation, Result, TxnId, TxnMeta};
use crate::sync::lock;

/// How often [`Leader::await_outcomes`] looks at the holders.
const OUTCOME_POLL: Duration = Duration::from_millis(2);

/// The components of a tablet's leader.
#[derive(Debug)]
pub(crate) struct Leader {
    pub(crate) context: Arc<TabletContext>,
    pub(crate) term: Term,
    pub(crate) timestamps: Timestamps,
    pub(crate) locks: Locks,
    pub(crate) split_latch: SplitLatch,
    pub(crate) coordinator: CoordinatorDriver,
    pub(crate) unlogged_outcomes: UnloggedOutcomes,
    pub(crate) deliveries: Deliveries,
    /// The transactions that have retracted their early chunks. A later leader need not know them, because
    /// it refuses the lock epoch that those chunks name.
    pub(crate) retracted: Mutex<BTreeSet<TxnId>>,
    /// Used only in the system tablet, by [`super::tablet::catalog`].
    pub(crate) catalog_leases: Mutex<CatalogLeases>,
    /// Used only in the system tablet, by the [oracle](super::timestamp_policy::oracle).
    pub(crate) last_issued: Mutex<Timestamp>,
    participant: Mutex<Participant>,
    admission: Admission,
}

/// The catalog leases that the leader of the system tablet has granted. Each guarantees to a
/// gateway that the catalog will not change up to some timestamp.
#[derive(Debug)]
pub(crate) struct CatalogLeases {
    pub(crate) grants: Grants,
    /// The last transaction that locked the catalog's version row for writing, as every catalog
    /// change must.
    pub(crate) writer: Option<(TxnId, LockEpoch)>,
}

impl Leader {
    /// `prior_max` is the highest timestamp that earlier leaders may have used.
    pub(crate) fn new(context: &Arc<TabletContext>, term: u64, prior_max: Timestamp) -> Self {
        Self {
            context: Arc::clone(context),
            term: Term::new(Arc::clone(context), term),
            timestamps: Timestamps::new(Arc::clone(context), term, prior_max),
            locks: Locks::new(
                Arc::clone(&context.env),
                context.env.random(),
                context.id,
                context.lock_policy,
                Arc::clone(&context.waits),
            ),
            split_latch: SplitLatch::default(),
            coordinator: CoordinatorDriver::default(),
            unlogged_outcomes: UnloggedOutcomes::default(),
            deliveries: Deliveries::default(),
            retracted: Mutex::default(),
            catalog_leases: CatalogLeases { grants: Grants::inherited(prior_max), writer: None }
                .into(),
            last_issued: prior_max.into(),
            participant: Mutex::default(),
            admission: Admission::default(),
        }
    }

    /// Fails the requests that wait for locks or votes, at the end of the term.
    pub(crate) fn close(&self) {
        self.locks.close();
        self.coordinator.close();
    }

    pub(crate) fn participant(&self) -> MutexGuard<'_, Participant> {
        lock(&self.participant)
    }

    /// Acquires locks one by one, and returns the transaction's *lock epoch*, a token that is valid
    /// as long as it keeps its locks. `held` is the token from its earlier requests in this tablet.
    /// If those locks were lost, the result is a conflict.
    pub(crate) async fn acquire(
        &self,
        txn: TxnMeta,
        mut held: Option<LockEpoch>,
        wanted: Vec<Claim>,
        policy: WaitPolicy,
    ) -> Result<LockEpoch> {
        let skips_check = wanted.is_empty() && mutants::is("read-locks-unconfirmed");
        for claim in wanted {
            let request = self.locks.acquire((txn, held), claim, policy);
            held = Some(on_wait(request, || self.report_blockers()).await?);
        }
        held.filter(|it| skips_check || self.locks.holds(txn.id, *it))
            .ok_or_else(|| self.locks.loss(txn.id))
    }

    /// Precedes a request that must not wait for locks. A client learns of its commit before the
    /// participants do, so a holder that has voted may have ended. Waits while there are only such holders.
    pub(crate) async fn await_outcomes(&self, txn: TxnId, wanted: &[Claim]) {
        let env = &self.context.env;
        loop {
            let (holders, now) = (self.locks.holders(txn, wanted), env.moment());
            if holders.is_empty()
                || !holders.iter().all(|it| self.participant().expects_outcome(*it, now))
            {
                return;
            }
            env.sleep(OUTCOME_POLL).await;
        }
    }

    /// The locks that a transaction needs to commit these mutations. If it has locked a row against
    /// other writers, the stored version is stable, and only the columns that differ from it count.
    pub(crate) fn write_claims(&self, txn: TxnMeta, mutations: &[Mutation]) -> Result<Vec<Claim>> {
        let keyed = mutations.iter().map(|it| (KeyRange::point(it.key()), it));
        let (locked, unlocked): (Vec<_>, Vec<_>) =
            keyed.partition(|(key, _)| self.locks.keep_row_lock(txn, key));
        let unlocked = write_locks(unlocked.into_iter().map(|(_, mutation)| mutation));
        let mut claims: Vec<_> =
            unlocked.into_iter().map(|range| Claim::new(range, LockMode::EXCLUSIVE)).collect();
        if locked.is_empty() {
            return Ok(claims);
        }
        let (keys, locked): (Vec<_>, Vec<_>) = locked.into_iter().unzip();
        let view = self.view(&keys)?;
        for (range, mutation) in keys.into_iter().zip(locked) {
            let mut columns = Columns::ALL;
            if let Mutation::Put { key, value } = mutation
                && let Some(old) = view.get(key, Timestamp::MAX)?.and_then(|it| it.value)
            {
                columns = Columns::changed(&old, value);
            }
            claims.push(Claim::new(range, LockMode::writing(columns)));
        }
        Ok(claims)
    }

    /// Reports each undecided transaction that has begun to block an older one to its coordinator.
    /// Only wound-wait lists such transactions.
    fn report_blockers(&self) {
        for txn in self.locks.new_wound_requests() {
            let local = self.coordinator.with(|it| it.is_undecided(txn)).then_some(self.context.id);
            if let Some(coordinator) = local.or_else(|| self.participant().coordinator_of(txn)) {
                let contention = Contention::BlocksOlder;
                self.context.machine.report(Event::Contended { coordinator, txn, contention });
            }
        }
    }

    /// Aborts a commit at its gateway's request, and returns false if it is too late for that.
    pub(crate) fn cancel(&self, txn: TxnId) -> bool {
        match self.coordinator.with(|it| it.is_pending(txn)) {
            true => self.coordinator.step(|it| it.wound(txn)),
            false => self.locks.cancel(txn),
        }
    }

    /// The transactions that may write to `range` at or below `at`, and are not visible yet.
    pub(crate) fn pending_writers(&self, range: &KeyRange, at: Timestamp) -> BTreeSet<TxnId> {
        let mut writers = self.participant().blockers(range, at);
        writers.extend(self.timestamps.pending_writers(range, at));
        writers
    }

    /// Marks a transaction as in doubt. It blocks readers and splits until [`Self::mark_resolved`].
    pub(crate) fn mark_in_doubt(&self, txn: TxnId, in_doubt: InDoubt, latch: SharedLatch) {
        self.split_latch.keep_for(txn, latch);
        self.participant().mark_in_doubt(txn, in_doubt);
    }

    /// Forgets a transaction that is aborted or visible, releases its locks, and wakes waiting readers.
    pub(crate) fn mark_resolved(&self, txn: TxnId) {
        self.participant().mark_resolved(txn);
        self.split_latch.release(txn);
        self.locks.release(txn);
        self.timestamps.wake_waiters();
    }

    /// Loads the logged two-phase commit decisions into this leader's coordinator state machine.
    pub(crate) fn load_decisions(&self) -> Result<()> {
        for decided in log::all_decisions(self.context.id, &self.context.data.snapshot()?)? {
            self.coordinator.with(|it| it.remember(decided, false));
        }
        Ok(())
    }

    /// Whether the tablet is still needed to complete a transaction, and so must not be removed.
    pub(crate) fn has_unresolved(&self) -> Result<bool> {
        let is_in_doubt = self.participant().has_in_doubt();
        Ok(is_in_doubt
            || self.coordinator.with(|it| it.has_unresolved())
            || holds_writes(self.context.id, &self.context.data.snapshot()?)?)
    }

    /// A snapshot of the data. A committed transaction can release its locks before this tablet has
    /// logged the outcome, so the writes of such transactions to `ranges` are overlaid on the
    /// stored rows.
    pub(crate) fn view(&self, ranges: &[KeyRange]) -> Result<DataSnapshot> {
        // Collect the unlogged writes before taking the snapshot. In the opposite order, a write
        // that is applied between the two steps would be missed.
        let released = self.participant().released_in(ranges);
        let view = self.context.data.snapshot()?;
        if released == Outcomes::default() || mutants::is("released-writes-hidden") {
            return Ok(view);
        }
        let Outcomes { prepared, unlogged: mut writes } = released;
        for (txn, at) in prepared {
            let prepared = log::prepared(self.context.id, txn, &view)?;
            writes.extend(prepared.map(|it| CommittedWrites { at, mutations: it.mutations }));
        }
        let mut batch = WriteBatch::new();
        for CommittedWrites { at, mutations } in writes {
            mutations.into_iter().for_each(|mutation| mutation.write(at, &mut batch));
        }
        Ok(view.with(&batch))
    }

    /// Proposes a transaction's command with the timestamp `at`. Outcomes of earlier transactions
    /// that are not logged yet are piggybacked on the entry. If `link` names a coordinator, the
    /// entry also records that this coordinator may log writes on this tablet's behalf (one-entry
    /// commit).
    pub(crate) async fn propose(
        &self,
        at: Timestamp,
        command: Command,
        link: Option<TabletId>,
    ) -> Result<Proposal> {
        let outcomes = self.participant().piggyback(at, |it| command.may_depend_on(it));
        let delivered = self.deliveries.take_delivered();
        let extras = Extras { outcomes, delivered, unlink: Vec::new(), link };
        self.term.propose(&extras.before(command)).await
    }

    /// Logs the outcomes of committed transactions in a separate entry, instead of piggybacking
    /// them, and waits until the entry is applied.
    pub(crate) async fn log_outcomes(&self, outcomes: Outcomes) -> Result<()> {
        let prepared = outcomes.prepared.iter().map(|(_, at)| *at);
        let last = prepared.chain(outcomes.unlogged.iter().map(|writes| writes.at)).max();
        let in_order = self.term.log_order.lock().await;
        self.timestamps.allocator().raise_high_water_mark(last.unwrap_or(Timestamp::MIN));
        let proposal = self.term.propose(&Extras { outcomes, ..Extras::default() }.alone()).await?;
        drop(in_order);
        self.term.outcome(proposal).await.map(drop)
    }

    /// Admits a request, or returns `None` if it must wait for a transfer or a split. During
    /// `drain`, a transaction is admitted if it began before the drain, or already has locks or is
    /// being coordinated here. Once `drain` stops waiting, an early start no longer suffices.
    pub(crate) fn admit(&self, txn: TxnId, began: Timestamp) -> Option<Admitted> {
        let is_known = || self.locks.knows(txn) || self.coordinator.with(|it| it.knows(txn));
        self.admission.admit(began, is_known)
    }

    /// Stops admitting new transactions, and waits for a limited time until none has locks or votes
    /// in this tablet. Admission resumes when the returned guard is dropped.
    pub(crate) async fn drain(&self) -> Draining {
        let has_votes = |now| self.coordinator.with(|it| it.is_collecting(now, DRAIN_TIMEOUT / 2));
        let is_idle = |now, requests| requests == 0 && self.locks.is_empty() && !has_votes(now);
        let draining = self.admission.drain(&self.context, is_idle).await;
        // This leader's two-phase commit votes may have allowed commit timestamps up to the end of
        // its lease. `highest_reserved` covers those timestamps, and the next leader must start
        // above it. Wait for the clock to reach it. Otherwise the next leader would accept only
        // commit timestamps so far in the future that other participants would refuse them.
        let TabletContext { env, clock, replica, .. } = &*self.context;
        let reserved = replica.highest_reserved().since(clock.now().latest);
        if !reserved.is_zero() {
            env.sleep(reserved.min(DRAIN_TIMEOUT)).await;
        }
        draining
    }

    /// As [`Self::drain`], but waits only for the transactions that a split at `key` would abort.
    pub(crate) async fn drain_for_split(&self, key: &[u8]) -> Draining {
        // The keys of a request are not known until it has its locks, or waits for them.
        let is_idle = |_, requests| {
            requests <= self.locks.waiting() && self.locks.start_times_from(key).is_empty()
        };
        self.admission.drain(&self.context, is_idle).await
    }
}
