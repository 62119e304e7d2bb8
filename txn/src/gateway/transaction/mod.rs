//! Read-write transactions at their gateway. Reads take locks or are validated, and writes are
//! buffered until the commit (Corbett et al., *Spanner*, OSDI 2012, section 4.2.1).
//!
//! While a transaction runs, its gateway sends heartbeats to the tablets in which the transaction
//! has locks. If the heartbeats stop, the tablets release the locks.
//!
//! A scan locks the whole range that it asks for. A transaction that has not yet voted in two-phase
//! commit loses its locks if the leader changes, or if a split or merge moves a locked key to
//! another tablet. It then fails with [`TxnError::Conflict`], unless it can [`restore`] them.
//!
//! If the leader changes after the vote, the new leader normally restores only the write locks. The
//! reads stay valid: the commit timestamp must lie within the old leader's leader lease, and later
//! leaders write only at timestamps after the end of that lease. A large transaction also writes
//! its read locks to the Raft log, unless they are too large. A new leader then restores the read
//! locks too.

mod catalog;
mod commit;
pub(crate) mod direct_load;
pub(crate) mod early_chunks;
mod key_locks;
mod leased;
pub(crate) mod locking;
mod mechanisms;
mod reads;
mod restore;
mod row_locks;
pub(crate) mod state;
pub(super) mod validation;
mod visits;

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex, MutexGuard};

use meridian_storage::KeyRange;
use meridian_truetime::{Moment, Timestamp};

use self::state::{State, Wait};
use super::Node;
use super::active_transactions::{Active, LockEpochs};
use super::client_session::ClientSession;
use super::engine::ConcurrencyControl;
use crate::api::{
    Age, Changes, CommitProtocol, OwnWrites, Result, Savepoint, TxnError, TxnId, TxnMeta,
    WriteBuffer,
};
use crate::sync::lock;

/// A write buffer is spilled to disk when it reaches `SPILL_CHUNKS * Node::chunk_bytes` bytes,
/// which is 16 MiB by default. `chunk_bytes` is the size of the chunks in which a large commit
/// sends its writes.
const SPILL_CHUNKS: usize = 64;

/// A bulk load first spills at this many chunks, because only spilled writes are sent before the commit.
const LOAD_SPILL_CHUNKS: usize = 8;

/// A read-write transaction. Dropping it rolls it back.
#[derive(Debug)]
pub struct Transaction {
    pub(crate) node: Arc<Node>,
    pub(crate) meta: TxnMeta,
    pub(crate) protocol: CommitProtocol,
    /// When this attempt of the transaction began, by its source of timestamps.
    pub(crate) began: Timestamp,
    /// When this attempt began, by the node's monotonic timer.
    pub(crate) begun: Moment,
    is_optimistic: AtomicBool,
    state: Mutex<State>,
    pub(crate) held: Arc<LockEpochs>,
    active: Arc<Active>,
    /// The attempt that continues a commit whose locks were lost.
    successor: Mutex<Option<Arc<Self>>>,
    /// Under Calvin: the ranges whose writers this transaction has asked to delay during a long
    /// read ([`Transaction::reserve`]). The mutex serializes the calls of that method.
    pub(crate) announced: tokio::sync::Mutex<Vec<KeyRange>>,
}

impl Transaction {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// The transaction's identity.
    #[must_use]
    pub fn id(&self) -> TxnId {
        self.meta.id
    }

    /// Makes this the current transaction of a session.
    pub fn belongs_to(&self, session: &Arc<ClientSession>) {
        self.active.session.get_or_init(|| Arc::clone(session)).set_transaction(self.meta);
    }

    /// The transaction's priority in conflicts, which a retry should reuse.
    #[must_use]
    pub fn age(&self) -> Age {
        self.meta.age
    }

    /// A timestamp at or above every commit that the transaction has seen.
    #[must_use]
    pub fn seen(&self) -> Timestamp {
        self.state().after
    }

    /// Records the schema version of a table that a statement was planned under.
    ///
    /// # Errors
    /// [`TxnError::SchemaChanged`] if an earlier statement used another version.
    pub fn planned_under(&self, table: u64, version: u64) -> Result<()> {
        let mut state = self.state();
        let at = state.after;
        match state.schema.get(&table) {
            Some(before) if *before == version => {}
            Some(_) => return Err(TxnError::SchemaChanged { table, at }),
            None => {
                state.schema.insert(table, version);
                state.planned.push(table);
            }
        }
        Ok(())
    }

    /// Forgets the recorded schema version of a table, so that the commit does not check it. The
    /// transaction must not have used any result of a statement that was planned under that
    /// version.
    pub fn not_planned(&self, table: u64) {
        self.state().schema.remove(&table);
    }

    /// The number of tables with a recorded schema version.
    #[must_use]
    pub fn planned_tables(&self) -> usize {
        self.state().planned.len()
    }

    /// Forgets the schema versions of all but the first `count` recorded tables. Call this before
    /// replanning a statement that has had no effect. `count` is the value of `planned_tables` from
    /// before the statement.
    pub fn forget_plans_after(&self, count: usize) {
        let State { schema, planned, .. } = &mut *self.state();
        for table in planned.drain(count.min(planned.len())..) {
            schema.remove(&table);
        }
    }

    /// Records that the commit gives a table a new schema version, which the transaction's own
    /// writes already use.
    pub fn alters(&self, table: u64, version: u64) {
        let mut state = self.state();
        state.schema.insert(table, version);
        state.read.raised.insert(table, version);
    }

    /// Records that the commit gives a table a new schema version. After the commit, the tablets in
    /// `range` refuse requests that were planned under older versions. A `version` of `u64::MAX`
    /// drops the table. The caller must have locked the whole range ([`Transaction::lock_to_alter`]).
    /// If the table has tablets of its own, `range` must lie within them: commits check no others.
    pub fn fences(&self, table: u64, version: u64, range: KeyRange) {
        let mut state = self.state();
        state.schema.remove(&table);
        state.read.raised.insert(table, version);
        state.fences.insert(table, (version, range));
    }

    /// Sets how long the commit may wait for its write locks.
    pub fn set_wait(&self, wait: Wait) {
        self.state().wait = wait;
    }

    /// A snapshot of the buffered writes, without those that were [spilled](Self::spill).
    #[must_use]
    pub fn changes(&self) -> Arc<Changes> {
        Arc::clone(self.state().writes.changes())
    }

    /// A snapshot of all buffered writes.
    #[must_use]
    pub fn own_writes(&self) -> OwnWrites {
        self.state().writes.own_writes()
    }

    /// Moves the buffered writes to disk if they are large, and if the engine can commit them from
    /// there. A later read of the transaction's own writes fails if it would load more than
    /// `read_limit` bytes back into memory.
    ///
    /// # Errors
    /// When the disk fails. The transaction can then only be rolled back.
    pub fn spill(&self, read_limit: usize) -> Result<()> {
        let (node, mut state) = (&self.node, self.state());
        let begins_load = state.early.is_only_loading() && state.writes.spilled_bytes() == 0;
        let chunks = if begins_load { LOAD_SPILL_CHUNKS } else { SPILL_CHUNKS };
        if state.writes.size() >= node.chunk_bytes.saturating_mul(chunks)
            && node.engine.commits.streams_writes()
        {
            state.writes.spill(&node.storage.data, read_limit)?;
        }
        drop(state);
        node.engine.commits.on_spill(self);
        Ok(())
    }

    /// The approximate memory use of the buffered writes in bytes.
    #[must_use]
    pub fn size(&self) -> usize {
        self.state().writes.memory()
    }

    /// Creates a savepoint.
    pub fn savepoint(&self) -> Savepoint {
        self.state().writes.savepoint()
    }

    /// Undoes the writes since a savepoint. The locks are kept.
    pub fn roll_back_to(&self, savepoint: Savepoint) {
        self.state().writes_to_undo().roll_back(savepoint);
    }

    /// Undoes all changes and invalidates all savepoints. The locks and the read set are kept.
    pub fn discard_writes(&self) {
        *self.state().writes_to_undo() = WriteBuffer::default();
    }

    /// The number of row changes since the transaction began or discarded its writes.
    #[must_use]
    pub fn write_count(&self) -> u64 {
        self.state().writes.count()
    }

    /// Whether the transaction has recorded a schema version for a table, which its commit will
    /// check.
    #[must_use]
    pub fn is_planned(&self, table: u64) -> bool {
        self.state().schema.contains_key(&table)
    }

    /// Adds a row. If the key exists when the transaction commits, the commit fails with
    /// [`TxnError::DuplicateKey`].
    ///
    /// # Errors
    /// [`TxnError::DuplicateKey`] if this transaction has written such a row already.
    pub fn insert(&self, key: Vec<u8>, value: Vec<u8>) -> Result<()> {
        self.state().writes_to(&key).insert(key, value)
    }

    /// Adds rows, as [`Self::insert`] does. It is faster for a bulk load whose keys ascend.
    ///
    /// # Errors
    /// As for [`Self::insert`]. The rows before the duplicate are added.
    pub fn insert_all(&self, rows: Vec<(Vec<u8>, Vec<u8>)>) -> Result<()> {
        let mut state = self.state();
        state.early.on_writes(&rows);
        state.writes.insert_all(rows)
    }

    /// Adds or replaces a row.
    pub fn put(&self, key: Vec<u8>, value: Vec<u8>) {
        self.state().writes_to(&key).put(key, value);
    }

    /// Removes a row, if it exists.
    pub fn delete(&self, key: Vec<u8>) {
        self.state().writes_to(&key).delete(key);
    }

    /// Removes the buffered write of a key.
    pub fn discard(&self, key: Vec<u8>) {
        self.state().writes_to(&key).discard(key);
    }

    /// The concurrency control of this transaction.
    pub(super) fn concurrency(&self) -> &dyn ConcurrencyControl {
        let engine = &self.node.engine;
        engine
            .optimistic
            .as_deref()
            .filter(|_| self.is_optimistic())
            .unwrap_or(&*engine.concurrency)
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.roll_back();
        self.node.transactions.remove(self.id());
    }
}

/// The id and wound-wait priority for a new transaction.
pub(crate) fn new_meta(node: &Node) -> TxnMeta {
    let id = node.transactions.next_id();
    TxnMeta { id, age: Age { began: node.clock().now().latest, first: id } }
}

/// See [`Node::begin`].
pub(super) fn begin(
    node: &Arc<Node>,
    age: Option<Age>,
    protocol: CommitProtocol,
    after: Timestamp,
) -> Transaction {
    let mut meta = new_meta(node);
    meta.age = age.unwrap_or(meta.age);
    let active = node.transactions.add(meta, node.env());
    let state = State { after, ..State::default() };
    Transaction {
        node: Arc::clone(node),
        meta,
        protocol: node.protocol_in_force(protocol),
        began: node.now(protocol),
        begun: node.env().moment(),
        is_optimistic: AtomicBool::default(),
        state: Mutex::new(state),
        held: Arc::clone(&active.held),
        active,
        successor: Mutex::default(),
        announced: tokio::sync::Mutex::default(),
    }
}
