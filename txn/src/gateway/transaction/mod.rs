//! Read-write transactions at their gateway. Reads take locks where the engine has them, and writes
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

mod commit;
mod leased;
pub(crate) mod validation;
pub(crate) mod visits;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use meridian_replication::TabletDescriptor;
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Env, Moment, Timestamp};

use self::validation::Read;
use self::visits::Visits;
use super::Node;
use super::reads::Request;
use super::rpc::{Effect, Rpc};
use crate::api::{
    Age, CatalogDependency, Changes, CommitPath, CommitProtocol, CommitReport, Grant, Leased,
    LockEpoch, Mode, OwnWrites, ReadAt, Row, Savepoint, ScanRequest, ScanResult, TxnError, TxnId,
    TxnLock, TxnMeta, WriteBuffer, changes_within, row_of,
};

/// How often a read looks for the tablets that cover it, after they were split or merged.
const ROUTES: u32 = 20;

/// A write buffer is spilled when it has the size of this many staged pieces: 16 MiB by default.
const SPILL_PIECES: usize = 64;

/// Longer than anybody waits.
const FOR_EVER: Duration = Duration::from_secs(u32::MAX as u64);

/// How long to wait for a lock that another transaction holds.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Wait {
    /// Until it is granted.
    #[default]
    Forever,
    /// So long; not at all, if that is zero.
    For(Duration),
}

impl Wait {
    pub(crate) fn until(self, env: &Env) -> Option<Moment> {
        match self {
            Self::Forever => None,
            Self::For(wait) => Some(env.moment().plus(wait)),
        }
    }
}

/// The tablets in which a transaction has asked for locks, and those that it was granted first. If a
/// tablet ever grants others, the first were lost.
#[derive(Debug, Default)]
pub(crate) struct Held(Mutex<BTreeMap<TabletId, Option<LockEpoch>>>);

impl Held {
    fn lock(&self) -> MutexGuard<'_, BTreeMap<TabletId, Option<LockEpoch>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn all(&self) -> BTreeSet<TabletId> {
        self.lock().keys().copied().collect()
    }

    pub(crate) fn granted(&self) -> BTreeMap<TabletId, LockEpoch> {
        let held = self.lock();
        held.iter().filter_map(|(tablet, hold)| Some((*tablet, (*hold)?))).collect()
    }
}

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
    pub(crate) held: Arc<Held>,
    /// The ranges that were passed to [`Transaction::reserve`]. Locked while one is reserved.
    pub(crate) announced: tokio::sync::Mutex<Vec<KeyRange>>,
}

#[derive(Debug)]
pub(crate) struct State {
    /// The commit timestamp lies above this: what the session, and this transaction, has seen.
    pub(crate) after: Timestamp,
    pub(crate) schema: BTreeMap<u64, u64>,
    /// The tables of `schema`, in the order of their first use.
    planned: Vec<u64>,
    /// Tables whose older versions no tablet serves any more that holds these keys.
    pub(crate) fences: BTreeMap<u64, (u64, KeyRange)>,
    pub(crate) catalog: Option<CatalogDependency>,
    /// The tablets of dropped tables that could not be locked, each with its table.
    pub(crate) abandoned: BTreeMap<TabletId, u64>,
    pub(crate) writes: WriteBuffer,
    /// What it has read, where there are no locks.
    pub(crate) read: Read,
    /// What it has read of global tables without locks.
    pub(crate) leased: BTreeMap<TabletId, Leased>,
    /// How long its commit waits for locks.
    pub(crate) wait: Wait,
    /// It has ended, or the commit was asked for.
    pub(crate) over: bool,
    /// The tablet that was asked for the commit.
    pub(crate) asked: Option<TabletId>,
    /// How long it has waited for locks.
    pub(crate) lock_wait: Duration,
    /// What came of its requests since somebody wanted to know.
    pub(crate) visits: Visits,
    pub(crate) report: CommitReport,
    pub(crate) path: CommitPath,
}

/// A request for locks in one tablet.
#[derive(Debug)]
pub struct Locking {
    env: Env,
    stamp: TxnMeta,
    mode: Mode,
    tablet: TabletId,
    held: Arc<Held>,
    began: Moment,
    until: Option<Moment>,
    snapshot: Option<Timestamp>,
}

impl Locking {
    /// What to send to the tablet.
    #[must_use]
    pub fn lock(&self) -> TxnLock {
        let held = self.held.lock().get(&self.tablet).copied().flatten();
        let (stamp, mode) = (self.stamp, self.mode);
        let wait = self.until.map_or(FOR_EVER, |until| until.since(self.env.moment()));
        TxnLock { stamp, mode, held, wait, snapshot: self.snapshot }
    }

    /// How long it has been going on: before the last time of asking, that was spent waiting.
    #[must_use]
    pub fn waited(&self) -> Duration {
        self.env.moment().since(self.began)
    }

    /// Whether to ask again after this error: another has the locks, and there is time left.
    #[must_use]
    pub fn goes_on(&self, error: &TxnError) -> bool {
        *error == TxnError::Locked && self.until.is_none_or(|until| self.env.moment() < until)
    }
}

impl Node {
    /// Who a new transaction is.
    pub(crate) fn new_stamp(&self) -> TxnMeta {
        let id = self.next_txn();
        TxnMeta { id, age: Age { began: self.clock().now().latest, first: id } }
    }

    /// Begins a transaction, as old as `age` says if it is another attempt at one that has failed.
    /// Its commit timestamp will lie above `after`.
    pub fn begin(
        self: &Arc<Self>,
        age: Option<Age>,
        protocol: CommitProtocol,
        after: Timestamp,
    ) -> Transaction {
        let mut stamp = self.new_stamp();
        stamp.age = age.unwrap_or(stamp.age);
        let state = State {
            after,
            schema: BTreeMap::new(),
            planned: Vec::new(),
            fences: BTreeMap::new(),
            catalog: None,
            abandoned: BTreeMap::new(),
            writes: WriteBuffer::default(),
            read: Read::default(),
            leased: BTreeMap::new(),
            wait: Wait::Forever,
            over: false,
            asked: None,
            lock_wait: Duration::ZERO,
            visits: Visits::default(),
            report: CommitReport::default(),
            path: CommitPath::default(),
        };
        Transaction {
            node: Arc::clone(self),
            stamp,
            protocol,
            began: protocol.present(self.clock().now()),
            begun: self.env().moment(),
            state: Mutex::new(state),
            held: Arc::default(),
            announced: tokio::sync::Mutex::default(),
        }
    }
}

impl Transaction {
    pub(crate) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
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
        if writes.size() < node.piece().saturating_mul(SPILL_PIECES)
            || !node.engine().streams_writes()
        {
            return Ok(());
        }
        writes.spill(&node.storage().data, read_limit)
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

    /// Prepares to ask for locks in a tablet; from here on it is one that this transaction concerns.
    /// What comes of it is to be told by [`Transaction::granted`].
    ///
    /// # Errors
    /// [`TxnError::Conflict`] when it is over.
    pub fn locking(&self, tablet: TabletId, mode: Mode, wait: Wait) -> Result<Locking, TxnError> {
        if self.state().over {
            return Err(TxnError::Conflict);
        }
        Ok(self.enlist(tablet, mode, wait))
    }

    /// The same when its commit has begun.
    pub(crate) fn enlist(&self, tablet: TabletId, mode: Mode, wait: Wait) -> Locking {
        if self.snapshot().is_some() {
            return self.request(tablet, mode, wait);
        }
        let mut held = self.held.lock();
        if held.is_empty() {
            self.node.transactions().insert(self.stamp.id, Arc::downgrade(&self.held));
        }
        held.entry(tablet).or_default();
        drop(held);
        self.request(tablet, mode, wait)
    }

    /// A request for the locks that a commit needs.
    pub(crate) fn last_locks(&self, tablet: TabletId, wait: Wait) -> Locking {
        self.request(tablet, Mode::Exclusive, wait)
    }

    fn request(&self, tablet: TabletId, mode: Mode, wait: Wait) -> Locking {
        let env = Arc::clone(self.node.env());
        let (began, until, held) = (env.moment(), wait.until(&env), Arc::clone(&self.held));
        let snapshot = self.snapshot();
        Locking { env, stamp: self.stamp, mode, tablet, held, began, until, snapshot }
    }

    /// A tablet has granted locks, and answered what it had then.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] when those that it granted before are lost.
    pub fn granted(
        &self,
        locking: &Locking,
        at: Timestamp,
        hold: Option<LockEpoch>,
    ) -> Result<(), TxnError> {
        let hold = hold.ok_or_else(|| TxnError::Internal("a read without locks".to_owned()))?;
        self.answered(locking.tablet, locking.began);
        let mut state = self.state();
        state.after = state.after.max(at);
        if locking.snapshot.is_some() {
            return Ok(());
        }
        let first = *self.held.lock().entry(locking.tablet).or_default().get_or_insert(hold);
        if first == hold { Ok(()) } else { Err(TxnError::Conflict) }
    }

    /// Asks a tablet for something under locks.
    async fn ask_locked<T, F>(
        &self,
        tablet: TabletId,
        mode: Mode,
        wait: Wait,
        request: F,
    ) -> Result<T, TxnError>
    where
        T: serde::de::DeserializeOwned + Send,
        F: Fn(TxnLock) -> Request + Send,
    {
        self.ask_under(&self.locking(tablet, mode, wait)?, request).await
    }

    pub(crate) async fn ask_under<T, R, F>(
        &self,
        locking: &Locking,
        request: F,
    ) -> Result<T, TxnError>
    where
        T: serde::de::DeserializeOwned + Send,
        R: Rpc,
        F: Fn(TxnLock) -> R + Send,
    {
        loop {
            let waited = locking.waited();
            let request = request(locking.lock());
            match self.ask::<(Grant, T)>(locking.tablet, request, Effect::Repeatable).await {
                Err(error) if locking.goes_on(&error) => {}
                Err(error) => return Err(self.read_error(error)),
                Ok((((at, hold, last), answer), _)) => {
                    self.waited(waited + last);
                    self.granted(locking, at, hold)?;
                    return Ok(answer);
                }
            }
        }
    }

    /// Fails if the transaction has lost its locks in a tablet.
    pub(crate) async fn check_locks_in(&self, tablet: TabletId) -> Result<(), TxnError> {
        let request = |lock| Request::LockedGet { tablet, lock, keys: Vec::new() };
        let rows =
            self.ask_locked::<Vec<Option<Row>>, _>(tablet, Mode::Shared, Wait::Forever, request);
        rows.await.map(drop)
    }

    /// Locks a range of one tablet exclusively, after the commit has begun.
    pub(crate) async fn lock_for_commit(
        &self,
        tablet: TabletId,
        range: &KeyRange,
    ) -> Result<(), TxnError> {
        let locking = self.enlist(tablet, Mode::Exclusive, self.state().wait);
        let request = |lock| {
            let (range, at) = (range.clone(), ReadAt::Exact(Timestamp::MAX));
            let scan = ScanRequest { range, at, limit: 0, reverse: false };
            Request::LockedScan { tablet, lock, scan }
        };
        self.ask_under::<ScanResult, _, _>(&locking, request).await.map(drop)
    }

    /// Makes sure that all that it has read is so still, by asking for its locks: who is about to conclude
    /// something for good from what several tablets said does that first. What one tablet has said needs
    /// none of it, for every answer depends on the locks there. Where there are no locks, the sequencers are asked.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] when it has lost locks: begin anew.
    pub async fn check_locks(&self) -> Result<(), TxnError> {
        self.node.engine().check_reads(self).await
    }

    /// Reads rows by their keys, its own changes included; nobody else writes them until it ends. With
    /// [`Mode::Update`] for those that it is about to change.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] when it has lost its locks: begin anew.
    pub async fn get(
        &self,
        keys: Vec<Vec<u8>>,
        mode: Mode,
        wait: Wait,
    ) -> Result<Vec<Option<Row>>, TxnError> {
        let mut found: BTreeMap<Vec<u8>, Option<Row>> = BTreeMap::new();
        let own = self.own_writes();
        self.reads(keys.iter().map(|key| KeyRange::point(key.clone())));
        for key in &keys {
            if let Some(mutation) = own.get(key)? {
                found.insert(key.clone(), row_of(&mutation));
            }
        }
        for _ in 0..ROUTES {
            let mut by_tablet: BTreeMap<TabletId, Vec<Vec<u8>>> = BTreeMap::new();
            let mut previous: Option<TabletDescriptor> = None;
            for key in keys.iter().filter(|key| !found.contains_key(*key)) {
                let tablet = match &previous {
                    Some(tablet) if tablet.range.contains(key) => tablet,
                    _ => previous.insert(self.node.tablet_of(key).await?),
                };
                by_tablet.entry(tablet.id).or_default().push(key.clone());
            }
            if by_tablet.is_empty() {
                self.check_leased_reads().await?;
                return Ok(keys.iter().map(|key| found.get(key).cloned().flatten()).collect());
            }
            let reads = by_tablet.into_iter().map(|(tablet, keys)| async move {
                if mode == Mode::Shared
                    && let Some(rows) = self.get_leased(tablet, &keys).await
                {
                    return Ok((keys, rows));
                }
                let request = |lock| Request::LockedGet { tablet, lock, keys: keys.clone() };
                let rows: Vec<Option<Row>> = self.ask_locked(tablet, mode, wait, request).await?;
                Ok((keys, rows))
            });
            for read in join_all(reads).await {
                match read {
                    Ok((keys, rows)) => found.extend(keys.into_iter().zip(rows)),
                    Err(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }) => {
                        self.node.refresh_directory().await?;
                    }
                    Err(error) => return Err(error),
                }
            }
        }
        if self.state().read.is_fixed {
            // Other nodes, which have found them, don't take it for a conflict.
            let reason = "its tablets keep changing".to_owned();
            return Err(TxnError::Unavailable { tablet: TabletId::new(0), reason });
        }
        Err(TxnError::Conflict)
    }

    /// Reads the rows of a range in the order of their keys, its own changes included; nobody else
    /// writes there until it ends.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] when it has lost its locks: begin anew.
    pub async fn scan(
        &self,
        range: KeyRange,
        mode: Mode,
        wait: Wait,
    ) -> Result<Vec<Row>, TxnError> {
        let own = self.own_writes().within(std::slice::from_ref(&range))?;
        let mut rows = self.read_range(&range, mode, wait, u64::MAX).await?;
        for (key, mutation) in changes_within(&own, &range) {
            match row_of(mutation) {
                Some(row) => drop(rows.insert(key.clone(), row)),
                None => drop(rows.remove(key)),
            }
        }
        Ok(rows.into_values().collect())
    }

    /// Keeps everybody else out of a range until it ends.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] when it has lost its locks: begin anew.
    pub async fn lock(&self, range: &KeyRange, wait: Wait) -> Result<(), TxnError> {
        self.read_range(range, Mode::Exclusive, wait, 0).await.map(drop)
    }

    /// Locks all of a range; of each of its tablets, the first rows, without its own changes.
    async fn read_range(
        &self,
        range: &KeyRange,
        mode: Mode,
        wait: Wait,
        limit: u64,
    ) -> Result<BTreeMap<Vec<u8>, Row>, TxnError> {
        if limit > 0 {
            self.reads([range.clone()]);
        }
        let mut rows: BTreeMap<Vec<u8>, Row> = BTreeMap::new();
        let mut rest = range.clone();
        let mut attempts = 0;
        while !rest.is_empty() {
            let tablets = self.node.tablets(&rest).await?;
            let Some(first) = tablets.first() else { break };
            let (tablet, part) = (first.id, rest.intersect(&first.range));
            let request = |lock| {
                let read = ReadAt::Exact(Timestamp::MAX);
                let scan = ScanRequest { range: part.clone(), at: read, limit, reverse: false };
                Request::LockedScan { tablet, lock, scan }
            };
            let page: ScanResult = match self.ask_locked(tablet, mode, wait, request).await {
                Ok(page) => page,
                Err(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. })
                    if attempts < ROUTES =>
                {
                    attempts += 1;
                    self.node.refresh_directory().await?;
                    continue;
                }
                Err(error) => return Err(error),
            };
            let last = page.rows.last().map(|row| row.key.clone());
            rows.extend(page.rows.into_iter().map(|row| (row.key.clone(), row)));
            rest.start = match (page.more, last, part.end) {
                (true, Some(last), _) => [&last[..], &[0]].concat(),
                (_, _, Some(end)) => end,
                (_, _, None) => break,
            };
        }
        Ok(rows)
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
}

impl Drop for Transaction {
    fn drop(&mut self) {
        self.roll_back();
        self.node.transactions().remove(&self.stamp.id);
    }
}
