//! A client's session as concurrency control sees it: whether it is idle, which advisory locks it
//! holds or awaits, and why its last transaction was aborted.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, Weak};

use meridian_storage::NodeId;
use meridian_truetime::{Env, Moment};
use serde::{Deserialize, Serialize};

use super::Node;
use super::deadlock::registry::Blockers;
use super::deadlock::search::{Party, Resource};
use super::transaction::new_meta;
use crate::api::{Age, ConflictCause, TxnError, TxnId};
use crate::sync::lock;

/// An advisory lock in one mode.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AdvisoryLock {
    /// The id of its database.
    pub database: u64,
    /// Its key, or its two keys with a comma between them.
    pub key: String,
    /// Whether it excludes all other holders.
    pub is_exclusive: bool,
}

impl AdvisoryLock {
    /// The lock with these fields.
    #[must_use]
    pub fn new(database: u64, key: &str, is_exclusive: bool) -> Self {
        Self { database, key: key.to_owned(), is_exclusive }
    }

    /// Whether two sessions cannot hold these locks at once.
    #[must_use]
    pub fn conflicts(&self, other: &Self) -> bool {
        (self.database, &self.key) == (other.database, &other.key)
            && (self.is_exclusive || other.is_exclusive)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SessionId {
    pub(crate) gateway: NodeId,
    pub(crate) number: u64,
}

/// The sessions of one gateway.
#[derive(Debug, Default)]
pub(super) struct Sessions(Mutex<BTreeMap<SessionId, Weak<ClientSession>>>);

impl Sessions {
    pub(super) fn get(&self, id: SessionId) -> Option<Arc<ClientSession>> {
        lock(&self.0).get(&id)?.upgrade()
    }

    /// The sessions whose advisory locks conflict with `wanted`.
    pub(super) fn holders(&self, wanted: &AdvisoryLock) -> Vec<SessionId> {
        let all: Vec<_> = lock(&self.0).values().filter_map(Weak::upgrade).collect();
        let conflicts = |session: &&Arc<ClientSession>| {
            lock(&session.state).held.get(&wanted.key).is_some_and(|it| it.conflicts(wanted))
        };
        all.iter().filter(conflicts).map(|session| session.id).collect()
    }
}

/// A client's session, to which [transactions belong](super::transaction::Transaction::belongs_to).
#[derive(Debug)]
pub struct ClientSession {
    pub(super) id: SessionId,
    pub(super) process: i32,
    env: Env,
    node: Weak<Node>,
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
    conflict: Option<ConflictCause>,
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

/// Ends the wait for an advisory lock when it is dropped.
struct Awaiting<'s>(&'s ClientSession);

impl Drop for Awaiting<'_> {
    fn drop(&mut self) {
        lock(&self.0.state).awaited = None;
    }
}

impl Node {
    /// Registers a session. Descriptions of deadlocks name it by its `process` id.
    #[must_use]
    pub fn open_session(&self, process: i32) -> Arc<ClientSession> {
        let TxnId { gateway, number } = self.transactions.next_id();
        let session = Arc::new(ClientSession {
            id: SessionId { gateway, number },
            process,
            env: Arc::clone(self.env()),
            node: Weak::clone(&self.this),
            sessions: Arc::clone(&self.sessions),
            state: Mutex::default(),
        });
        lock(&self.sessions.0).insert(session.id, Arc::downgrade(&session));
        session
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

    pub(super) fn set_transaction(&self, txn: TxnId) {
        let mut state = lock(&self.state);
        (state.transaction, state.conflict) = (Some(txn), None);
    }

    /// Takes the cause of the latest transaction's conflict, if one is known.
    #[must_use]
    pub fn take_conflict(&self) -> Option<ConflictCause> {
        lock(&self.state).conflict.take()
    }

    pub(super) fn set_conflict(&self, cause: ConflictCause) {
        lock(&self.state).conflict = Some(cause);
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

    /// Reports that the session waits for an advisory lock, until the future is dropped. Returns if
    /// the session must give up to end a deadlock. `age` is that of its transaction.
    pub async fn deadlock(&self, wanted: AdvisoryLock, age: Option<Age>) -> TxnError {
        let Some(node) = self.node.upgrade() else { return std::future::pending().await };
        lock(&self.state).awaited = Some(wanted.clone());
        let _awaiting = Awaiting(self);
        let waiter = (Party::Session(self.id), age.unwrap_or_else(|| new_meta(&node).age));
        let (resource, id) = (Resource::Advisory(wanted.key.clone()), self.id);
        let holders = move || Blockers::holders([Party::Holders(wanted.clone(), id)]);
        let waiting = node.waits.register(waiter, resource, self.env.moment(), holders);
        self.set_conflict(waiting.deadlock().await);
        TxnError::Conflict
    }
}

impl Drop for ClientSession {
    fn drop(&mut self) {
        lock(&self.sessions.0).remove(&self.id);
    }
}
