//! OptimisticReads-write transactions at their gateway. Reads take locks where the engine has them, and writes
//! are buffered until the commit (Corbett et al., *Spanner*, OSDI 2012, section 4.2.1).
//!
//! A transaction that concerns one tablet commits with one entry of its log; one that writes to several
//! or reads elsewhere by two-phase commit (`crate::spanner::commit`); one that writes nothing asks every tablet
//! that it has read from whether its locks held. While it lasts, its gateway tells those tablets that
//! it lives; when that is silent, the locks go.
//!
//! # Caveats
//!
//! * A scan locks all of the range that it asks for.
//! * A tablet that is split, merged or led by another node takes away the locks of those that have not
//!   voted yet: they end with [`TxnError::Conflict`].

mod catalog;
mod commit;
mod leased;
pub(crate) mod locking;
mod reads;
pub(crate) mod state;
pub(super) mod validation;
mod visits;

use std::sync::{Arc, Mutex, MutexGuard};

use meridian_storage::KeyRange;
use meridian_truetime::{Moment, Timestamp};

use self::state::{State, Wait};
use super::Node;
use super::active_transactions::LockEpochs;
use super::engine::ConcurrencyControl;
use crate::api::{
    Age, Changes, CommitProtocol, OwnWrites, Savepoint, TxnError, TxnId, TxnMeta, WriteBuffer,
};
use crate::sync::lock;

/// A write buffer is spilled when it has the size of this many staged pieces: 16 MiB by default.
const SPILL_PIECES: usize = 64;

/// A read-write transaction. Dropped, it is rolled back.
#[derive(Debug)]
pub struct Transaction {
    pub(crate) node: Arc<Node>,
    pub(crate) stamp: TxnMeta,
    pub(crate) protocol: CommitProtocol,
    /// When this attempt began, by [`CommitProtocol::present`].
    pub(crate) began: Timestamp,
    /// The same by the node's timer.
    pub(crate) begun: Moment,
    state: Mutex<State>,
    pub(crate) held: Arc<LockEpochs>,
    /// The ranges that were passed to [`Transaction::reserve`]. Locked while one is reserved.
    pub(crate) announced: tokio::sync::Mutex<Vec<KeyRange>>,
}

impl Transaction {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        lock(&self.state)
    }

    /// The transaction's identity.
    #[must_use]
    pub fn id(&self) -> TxnId {
        self.stamp.id
    }

    /// How old it is; for another attempt.
    #[must_use]
    pub fn age(&self) -> Age {
        self.stamp.age
    }

    /// Everything that it has seen was committed up to here.
    #[must_use]
    pub fn seen(&self) -> Timestamp {
        self.state().after
    }

    /// It was planned under this version of a table's schema.
    ///
    /// # Errors
    /// [`TxnError::SchemaChanged`] if an earlier part of it was planned under another.
    pub fn planned_under(&self, table: u64, version: u64) -> Result<(), TxnError> {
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

    /// Forgets the schema version of a table. The transaction must have used nothing that was
    /// planned under it.
    pub fn not_planned(&self, table: u64) {
        self.state().schema.remove(&table);
    }

    /// How many tables it has recorded a schema version for.
    #[must_use]
    pub fn planned_tables(&self) -> usize {
        self.state().planned.len()
    }

    /// Forgets the schema versions of all but the first `count` tables, because the statement that
    /// recorded them has had no effect and is planned again.
    pub fn forget_plans_after(&self, count: usize) {
        let State { schema, planned, .. } = &mut *self.state();
        for table in planned.drain(count.min(planned.len())..) {
            schema.remove(&table);
        }
    }

    /// Its commit gives a table this version of the schema: what it writes itself is planned under it.
    pub fn alters(&self, table: u64, version: u64) {
        let mut state = self.state();
        state.schema.insert(table, version);
        state.read.raised.insert(table, version);
    }

    /// Its commit gives a table this version of the schema, and from then on the tablets that hold keys
    /// of `range` serve and take nothing that was planned under an older one; `u64::MAX` ends the table.
    /// All of the range must be locked ([`Transaction::lock`]).
    pub fn fences(&self, table: u64, version: u64, range: KeyRange) {
        let mut state = self.state();
        state.schema.remove(&table);
        state.read.raised.insert(table, version);
        state.fences.insert(table, (version, range));
    }

    /// How long its commit waits for the locks that it hasn't got yet.
    pub fn set_wait(&self, wait: Wait) {
        self.state().wait = wait;
    }

    /// Its changes so far, except those that were [spilled](Self::spill); later ones are not seen there.
    #[must_use]
    pub fn changes(&self) -> Arc<Changes> {
        Arc::clone(self.state().writes.changes())
    }

    /// All its changes so far; later ones are not seen there.
    #[must_use]
    pub fn own_writes(&self) -> OwnWrites {
        self.state().writes.own_writes()
    }

    /// Moves its changes from memory to disk if they are many, and if the engine can commit them from
    /// there. One read may bring back `read_limit` bytes of them.
    ///
    /// # Errors
    /// When the disk fails. The transaction can then only be rolled back.
    pub fn spill(&self, read_limit: usize) -> Result<(), TxnError> {
        let (node, writes) = (&self.node, &mut self.state().writes);
        if writes.size() < node.chunk_bytes.saturating_mul(SPILL_PIECES)
            || !node.engine.commits.streams_writes()
        {
            return Ok(());
        }
        writes.spill(&node.storage.data, read_limit)
    }

    /// About how many bytes its changes take in memory.
    #[must_use]
    pub fn size(&self) -> usize {
        self.state().writes.memory()
    }

    /// A place to go back to.
    pub fn savepoint(&self) -> Savepoint {
        self.state().writes.savepoint()
    }

    /// Takes back all changes since; its locks stay.
    pub fn roll_back_to(&self, savepoint: Savepoint) {
        self.state().writes.roll_back(savepoint);
    }

    /// Undoes all changes and invalidates all savepoints. Its locks and its read set stay.
    pub fn discard_writes(&self) {
        self.state().writes = WriteBuffer::default();
    }

    /// How often it has changed a row since it began or discarded its writes.
    #[must_use]
    pub fn write_count(&self) -> u64 {
        self.state().writes.count()
    }

    /// Whether it has recorded a schema version for a table, which its commit will check.
    #[must_use]
    pub fn is_planned(&self, table: u64) -> bool {
        self.state().schema.contains_key(&table)
    }

    /// Adds a row. If the key exists when the transaction commits, that fails with
    /// [`TxnError::DuplicateKey`].
    ///
    /// # Errors
    /// [`TxnError::DuplicateKey`] if this transaction has written such a row already.
    pub fn insert(&self, key: Vec<u8>, value: Vec<u8>) -> Result<(), TxnError> {
        self.state().writes.insert(key, value)
    }

    /// Adds or replaces a row.
    pub fn put(&self, key: Vec<u8>, value: Vec<u8>) {
        self.state().writes.put(key, value);
    }

    /// Removes a row, if it exists.
    pub fn delete(&self, key: Vec<u8>) {
        self.state().writes.delete(key);
    }

    /// Takes back what it has written there so far.
    pub fn discard(&self, key: Vec<u8>) {
        self.state().writes.discard(key);
    }

    /// The concurrency control of this transaction.
    pub(super) fn concurrency(&self) -> &dyn ConcurrencyControl {
        &*self.node.engine.concurrency
    }
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.roll_back();
        self.node.transactions.remove(self.id());
    }
}

/// Who a new transaction is.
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
    let mut stamp = new_meta(node);
    stamp.age = age.unwrap_or(stamp.age);
    let state = State { after, ..State::default() };
    Transaction {
        node: Arc::clone(node),
        stamp,
        protocol,
        began: protocol.present(node.clock().now()),
        begun: node.env().moment(),
        state: Mutex::new(state),
        held: Arc::default(),
        announced: tokio::sync::Mutex::default(),
    }
}
