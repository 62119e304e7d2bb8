//! A client's session as concurrency control sees it: whether it is idle, which advisory locks it
//! holds or awaits, how uncertain its snapshot is, and why its last transaction was aborted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use meridian_storage::{KeyRange, NodeId};
use meridian_truetime::{Env, Moment, Timestamp, TrueTime};

use super::deadlock::registry::{Blockers, WaitRegistry};
use super::deadlock::search::{Party, Resource};
use crate::api::{
    AdvisoryLock, Age, ConflictCause, SessionId, TxnError, TxnId, TxnMeta, UncertaintyLimit,
};
use crate::sync::lock;

/// The sessions of one gateway.
#[derive(Debug, Default)]
pub(super) struct Sessions(Mutex<BTreeMap<SessionId, Weak<ClientSession>>>);

impl Sessions {
    pub(super) fn open(
        self: &Arc<Self>,
        id: SessionId,
        process: i32,
        env: Env,
        clock: Arc<dyn TrueTime>,
        waits: Arc<WaitRegistry>,
    ) -> Arc<ClientSession> {
        let (sessions, state) = (Arc::clone(self), Mutex::default());
        let session = Arc::new(ClientSession { id, process, env, clock, waits, sessions, state });
        lock(&self.0).insert(id, Arc::downgrade(&session));
        session
    }

    pub(super) fn get(&self, id: SessionId) -> Option<Arc<ClientSession>> {
        lock(&self.0).get(&id)?.upgrade()
    }

    pub(super) fn all(&self) -> Vec<Arc<ClientSession>> {
        lock(&self.0).values().filter_map(Weak::upgrade).collect()
    }

    /// The sessions whose advisory locks conflict with `wanted`.
    pub(super) fn holders(&self, wanted: &AdvisoryLock) -> Vec<SessionId> {
        let all = self.all();
        let conflicts = |session: &&Arc<ClientSession>| {
            lock(&session.state).held.get(&wanted.key).is_some_and(|it| it.conflicts(wanted))
        };
        all.iter().filter(conflicts).map(|session| session.id).collect()
    }
}

/// A client's session, to which [transactions belong](crate::Transaction::belongs_to).
#[derive(Debug)]
pub struct ClientSession {
    pub(super) id: SessionId,
    pub(super) process: i32,
    env: Env,
    clock: Arc<dyn TrueTime>,
    waits: Arc<WaitRegistry>,
    sessions: Arc<Sessions>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    /// How many statements are running. They can be nested.
    running: usize,
    last_statement: Option<Moment>,
    transaction: Option<TxnId>,
    held: BTreeMap<String, AdvisoryLock>,
    awaited: Option<AdvisoryLock>,
    /// The nodes at which it waits for a table lock.
    queued_at: Vec<NodeId>,
    conflict: Option<ConflictCause>,
    /// How many attempts have preceded `transaction`.
    failures: u32,
    /// Whether one of them has lost its locks during its commit, for example by waiting too long.
    has_lost_locks: bool,
    uncertain_reads: Option<Arc<UncertainReads>>,
    restart_at: Option<Timestamp>,
}

/// The uncertainty limit of one snapshot, and the ranges that were read at it.
#[derive(Debug)]
pub struct UncertainReads {
    pub(super) limit: UncertaintyLimit,
    /// Stands for a reader that has no transaction.
    pub(super) reader: TxnMeta,
    pub(super) session: Weak<ClientSession>,
    /// Whether a change of a locked row since the snapshot is an error, as under REPEATABLE READ.
    pub(super) is_repeatable: bool,
    pub(super) ranges: Mutex<Vec<KeyRange>>,
    /// The timestamp to which the snapshot was last moved.
    pub(super) moved_to: Mutex<Timestamp>,
}

/// Marks a session as running a statement until it is dropped.
#[derive(Debug)]
#[must_use]
pub struct Busy(Arc<ClientSession>);

impl Drop for Busy {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        state.running -= 1;
        state.last_statement = Some(self.0.env.moment());
    }
}

/// Ends the wait for an advisory or table lock when it is dropped.
pub(super) struct Awaiting<'s>(&'s ClientSession);

impl Drop for Awaiting<'_> {
    fn drop(&mut self) {
        let mut state = lock(&self.0.state);
        (state.awaited, state.queued_at) = (None, Vec::new());
    }
}

impl ClientSession {
    /// Records that a statement begins.
    pub fn busy(self: &Arc<Self>) -> Busy {
        lock(&self.state).running += 1;
        Busy(Arc::clone(self))
    }

    /// When the session last ran a statement.
    pub(super) fn last_active(&self, now: Moment) -> Option<Moment> {
        let state = lock(&self.state);
        if state.running > 0 { Some(now) } else { state.last_statement }
    }

    /// The session's latest transaction, which may have ended.
    #[must_use]
    pub fn transaction(&self) -> Option<TxnId> {
        lock(&self.state).transaction
    }

    pub(super) fn set_transaction(&self, TxnMeta { id, age }: TxnMeta) {
        let mut state = lock(&self.state);
        state.failures = if age.first == id { 0 } else { state.failures.saturating_add(1) };
        state.has_lost_locks &= state.failures > 0;
        (state.transaction, state.conflict) = (Some(id), None);
    }

    pub(super) fn failures(&self) -> u32 {
        lock(&self.state).failures
    }

    /// The uncertainty of the session's current snapshot.
    #[must_use]
    pub fn uncertain_reads(&self) -> Option<Arc<UncertainReads>> {
        lock(&self.state).uncertain_reads.clone()
    }

    /// Replaces or ends [`Self::uncertain_reads`].
    pub fn set_uncertain_reads(&self, reads: Option<Arc<UncertainReads>>) {
        lock(&self.state).uncertain_reads = reads;
    }

    pub(super) fn request_restart(&self, reads: &Arc<UncertainReads>, at: Timestamp) {
        let mut state = lock(&self.state);
        state.uncertain_reads = Some(Arc::clone(reads));
        state.restart_at = state.restart_at.max(Some(at));
        state.conflict = Some(ConflictCause::Uncertainty);
    }

    /// The least timestamp of the next snapshot, if a read has met an uncertain version.
    #[must_use]
    pub fn restart_at(&self) -> Option<Timestamp> {
        lock(&self.state).restart_at
    }

    /// Takes [`Self::restart_at`].
    pub fn take_restart(&self) -> Option<Timestamp> {
        lock(&self.state).restart_at.take()
    }

    /// Takes the cause of the latest transaction's conflict, if one is known.
    #[must_use]
    pub fn take_conflict(&self) -> Option<ConflictCause> {
        lock(&self.state).conflict.take()
    }

    pub(super) fn set_conflict(&self, cause: ConflictCause) {
        lock(&self.state).conflict = Some(cause);
    }

    pub(super) fn set_lost_locks(&self) {
        lock(&self.state).has_lost_locks = true;
    }

    pub(super) fn has_lost_locks(&self) -> bool {
        lock(&self.state).has_lost_locks
    }

    /// Records how the session holds the advisory lock with this key, if at all.
    pub fn set_advisory_lock(&self, key: &str, held: Option<AdvisoryLock>) {
        let all = &mut lock(&self.state).held;
        match held {
            Some(held) => all.insert(key.to_owned(), held),
            None => all.remove(key),
        };
    }

    /// The advisory locks that the session holds.
    #[must_use]
    pub fn advisory_locks(&self) -> Vec<AdvisoryLock> {
        lock(&self.state).held.values().cloned().collect()
    }

    /// The advisory lock that the session waits for.
    #[must_use]
    pub fn awaited_lock(&self) -> Option<AdvisoryLock> {
        lock(&self.state).awaited.clone()
    }

    /// Records that the session waits for a table lock at these nodes.
    pub(super) fn await_table(&self, nodes: Vec<NodeId>) -> Awaiting<'_> {
        lock(&self.state).queued_at = nodes;
        Awaiting(self)
    }

    pub(super) fn queued_at(&self) -> Vec<NodeId> {
        lock(&self.state).queued_at.clone()
    }

    /// Whether the session waits for an advisory or table lock.
    pub(super) fn is_waiting(&self) -> bool {
        let state = lock(&self.state);
        state.awaited.is_some() || !state.queued_at.is_empty()
    }

    /// The age of a request that belongs to no transaction.
    pub(super) fn new_age(&self) -> Age {
        let first = TxnId { gateway: self.id.gateway, number: self.id.number };
        Age { began: self.clock.now().latest, first }
    }

    /// Reports that the session waits for an advisory lock, until the future is dropped. Returns if
    /// the session must give up to end a deadlock. `age` is that of its transaction.
    pub async fn deadlock(&self, wanted: AdvisoryLock, age: Option<Age>) -> TxnError {
        lock(&self.state).awaited = Some(wanted.clone());
        let _awaiting = Awaiting(self);
        let waiter = (Party::Session(self.id), age.unwrap_or_else(|| self.new_age()));
        let (resource, id) = (Resource::Advisory(wanted.key.clone()), self.id);
        let holders = move || Blockers::holders([Party::Holders(wanted.clone(), id)]);
        let waiting = self.waits.register(waiter, resource, self.env.moment(), holders);
        self.set_conflict(waiting.deadlock().await);
        TxnError::Conflict
    }
}

impl Drop for ClientSession {
    fn drop(&mut self) {
        lock(&self.sessions.0).remove(&self.id);
    }
}
