//! A transaction's lock requests to tablet leaders.

use std::sync::Arc;
use std::time::Duration;

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Env, Moment, Timestamp};

use super::Transaction;
use super::state::Wait;
use crate::api::{
    Grant, LockEpoch, Mode, ReadAt, Result, Row, ScanRequest, ScanResult, TxnError, TxnLock,
    TxnMeta,
};
use crate::gateway::active_transactions::LockEpochs;
use crate::gateway::requests::Request;
use crate::gateway::rpc::{Effect, Rpc};

/// Represents [`Wait::Forever`] in requests.
const UNLIMITED_WAIT: Duration = Duration::from_secs(u32::MAX as u64);

/// A request for locks in one tablet.
#[derive(Debug)]
pub struct Locking {
    env: Env,
    meta: TxnMeta,
    mode: Mode,
    tablet: TabletId,
    held: Arc<LockEpochs>,
    began: Moment,
    until: Option<Moment>,
    snapshot: Option<Timestamp>,
}

impl Locking {
    /// The lock request to send to the tablet, with the remaining wait time.
    #[must_use]
    pub fn lock(&self) -> TxnLock {
        let held = self.held.get(self.tablet);
        let (meta, mode) = (self.meta, self.mode);
        let wait = self.until.map_or(UNLIMITED_WAIT, |until| until.since(self.env.moment()));
        TxnLock { meta, mode, held, wait, snapshot: self.snapshot }
    }

    /// The time since the first attempt of this request.
    #[must_use]
    pub fn waited(&self) -> Duration {
        self.env.moment().since(self.began)
    }

    /// Whether to repeat the request after this error: another transaction holds the locks, and the
    /// deadline has not passed.
    #[must_use]
    pub fn goes_on(&self, error: &TxnError) -> bool {
        *error == TxnError::Locked && self.until.is_none_or(|until| self.env.moment() < until)
    }
}

impl Transaction {
    /// Starts a lock request. If the engine uses locks, this also enlists the tablet: the gateway
    /// sends the tablet heartbeats for the transaction, and releases the locks there when the
    /// transaction ends. Pass the tablet's response to [`Transaction::granted`].
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if the transaction has ended.
    pub fn locking(&self, tablet: TabletId, mode: Mode, wait: Wait) -> Result<Locking> {
        if self.state().has_ended {
            return Err(TxnError::Conflict);
        }
        Ok(self.enlist(tablet, mode, wait))
    }

    /// As [`Self::locking`], but also allowed during the commit.
    pub(crate) fn enlist(&self, tablet: TabletId, mode: Mode, wait: Wait) -> Locking {
        if self.snapshot().is_none() {
            self.node.transactions.enlist(self.id(), &self.held, tablet);
        }
        self.lock_request(tablet, mode, wait)
    }

    /// Builds a lock request. Unlike `enlist`, this does not make the gateway send the tablet
    /// heartbeats for the transaction.
    pub(crate) fn lock_request(&self, tablet: TabletId, mode: Mode, wait: Wait) -> Locking {
        let env = Arc::clone(self.node.env());
        let (began, until, held) = (env.moment(), wait.until(&env), Arc::clone(&self.held));
        let snapshot = self.snapshot();
        Locking { env, meta: self.meta, mode, tablet, held, began, until, snapshot }
    }

    /// Records that a tablet has granted a lock request, and served the read at timestamp `at`.
    /// `hold` is the grant's lock epoch (fencing token).
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if the transaction has lost its earlier locks in that tablet.
    pub fn granted(&self, locking: &Locking, at: Timestamp, hold: Option<LockEpoch>) -> Result<()> {
        let hold = hold.ok_or_else(|| TxnError::Internal("a read without locks".to_owned()))?;
        self.answered(locking.tablet, locking.began);
        let mut state = self.state();
        state.after = state.after.max(at);
        if locking.snapshot.is_some() {
            return Ok(());
        }
        self.held.on_grant(locking.tablet, hold)
    }

    /// Checks that everything read so far is still current. Call this before reporting a result
    /// that depends on several tablets, such as a constraint violation.
    ///
    /// If the transaction has locks in several tablets, this asks each of them whether the locks
    /// are still held. With a single tablet no request is needed, because each read there has
    /// already checked the earlier locks. Under Calvin, reads take no locks, so this checks that
    /// the rows read are unchanged.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if a read is no longer valid. Retry the transaction.
    pub async fn check_locks(&self) -> Result<()> {
        self.concurrency().check_reads(self).await
    }
}

pub(crate) async fn ask_locked<T, R, F>(
    txn: &Transaction,
    locking: &Locking,
    request: F,
) -> Result<T>
where
    T: serde::de::DeserializeOwned + Send,
    R: Rpc,
    F: Fn(TxnLock) -> R + Send,
{
    loop {
        let waited = locking.waited();
        let request = request(locking.lock());
        match txn.ask::<(Grant, T)>(locking.tablet, request, Effect::Repeatable).await {
            Err(error) if locking.goes_on(&error) => {}
            Err(error) => return Err(txn.read_error(error)),
            Ok((((at, hold, last), answer), _)) => {
                txn.waited(waited + last);
                txn.granted(locking, at, hold)?;
                return Ok(answer);
            }
        }
    }
}

/// Fails if the transaction has lost its locks in a tablet.
pub(crate) async fn check_locks_in(txn: &Transaction, tablet: TabletId) -> Result<()> {
    let request = |lock| Request::LockedGet { tablet, lock, keys: Vec::new() };
    let locking = txn.locking(tablet, Mode::Shared, Wait::Forever)?;
    ask_locked::<Vec<Option<Row>>, _, _>(txn, &locking, request).await.map(drop)
}

/// Locks a range of one tablet exclusively, after the commit has begun.
pub(crate) async fn lock_for_commit(
    txn: &Transaction,
    tablet: TabletId,
    range: &KeyRange,
) -> Result<()> {
    let wait = txn.state().wait;
    let locking = txn.enlist(tablet, Mode::Exclusive, wait);
    let request = |lock| {
        let (range, at) = (range.clone(), ReadAt::Exact(Timestamp::MAX));
        let scan = ScanRequest { range, at, limit: 0, reverse: false };
        Request::LockedScan { tablet, lock, scan }
    };
    ask_locked::<ScanResult, _, _>(txn, &locking, request).await.map(drop)
}
