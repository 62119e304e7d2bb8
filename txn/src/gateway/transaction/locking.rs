//! A transaction's lock requests to tablet leaders.

use std::sync::atomic::{AtomicU32, Ordering};
use std::time::Duration;

use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{Moment, Timestamp};

use super::state::{GrantedLocks, Restorable, Wait};
use super::{Transaction, restore};
use crate::api::{
    ConflictCause, Grant, LockEpoch, LockMode, LockSavepoint, Mode, ReadAt, Result, Row,
    ScanRequest, ScanResult, TxnError, TxnLock,
};
use crate::gateway::active_transactions::InFlight;
use crate::gateway::requests::Request;
use crate::gateway::rpc::{Effect, Rpc};

/// Represents [`Wait::Forever`] in requests.
const UNLIMITED_WAIT: Duration = Duration::from_secs(u32::MAX as u64);

/// A request for locks in one tablet.
#[derive(Debug)]
pub struct Locking {
    request: InFlight,
    mode: LockMode,
    pub(crate) savepoint: LockSavepoint,
    until: Option<Moment>,
    snapshot: Option<Timestamp>,
    /// The ranges to lock again after a loss, if the transaction restores its locks.
    ranges: Option<Vec<KeyRange>>,
    losses: AtomicU32,
}

impl Locking {
    /// The lock request to send to the tablet, with the remaining wait time.
    #[must_use]
    pub fn lock(&self) -> TxnLock {
        let InFlight { txn, tablet, .. } = &self.request;
        TxnLock {
            meta: txn.meta,
            mode: self.mode,
            savepoint: self.savepoint,
            is_restorable: self.ranges.is_some(),
            needs_row: false,
            held: txn.held.get(*tablet),
            wait: self.until.map_or(UNLIMITED_WAIT, |until| until.since(self.now())),
            snapshot: self.snapshot,
            uncertainty: None,
        }
    }

    /// Names the ranges that the request locks. A transaction with
    /// [relaxed isolation](Transaction::relax_isolation) must do so before [`Transaction::granted`].
    pub fn cover(&mut self, ranges: impl IntoIterator<Item = KeyRange>) {
        if let Some(own) = &mut self.ranges {
            own.extend(ranges);
        }
    }

    /// Whether a grant means that locks are held. Otherwise the request reads a snapshot.
    pub(super) fn takes_locks(&self) -> bool {
        self.snapshot.is_none()
    }

    fn now(&self) -> Moment {
        self.request.txn.env.moment()
    }

    /// The time since the first attempt of this request.
    #[must_use]
    pub fn waited(&self) -> Duration {
        self.now().since(self.request.began)
    }

    /// Whether to repeat the request after this error: another transaction holds the locks, and the
    /// deadline has not passed.
    #[must_use]
    pub fn goes_on(&self, error: &TxnError) -> bool {
        *error == TxnError::Locked && self.until.is_none_or(|until| self.now() < until)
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
        self.request_locks(tablet, mode.into(), wait)
    }

    /// As [`Self::locking`], in any mode.
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if the transaction has ended.
    pub fn request_locks(&self, tablet: TabletId, mode: LockMode, wait: Wait) -> Result<Locking> {
        if !self.active.is_open() {
            return Err(TxnError::Conflict);
        }
        self.state().read.marks_rows |= mode.row.is_some();
        Ok(self.enlist(tablet, mode, wait))
    }

    /// Starts a read at `at` without locks. It may wait for a commit that in turn waits for this
    /// transaction, so the deadlock detector must know of it. `None` if the transaction has no locks,
    /// and can use an ordinary snapshot read.
    #[must_use]
    pub fn request_snapshot(&self, tablet: TabletId, at: Timestamp) -> Option<Locking> {
        let request = || self.lock_request(tablet, LockMode::NONE, Wait::Forever);
        (!self.held.requested().is_empty()).then(|| Locking { snapshot: Some(at), ..request() })
    }

    /// As [`Self::locking`], but also allowed during the commit.
    pub(crate) fn enlist(
        &self,
        tablet: TabletId,
        mode: impl Into<LockMode>,
        wait: Wait,
    ) -> Locking {
        if self.snapshot().is_none() {
            self.held.enlist(tablet);
        }
        self.lock_request(tablet, mode, wait)
    }

    /// Builds a lock request. Unlike `enlist`, this leaves the release of the locks to the commit.
    pub(crate) fn lock_request(
        &self,
        tablet: TabletId,
        mode: impl Into<LockMode>,
        wait: Wait,
    ) -> Locking {
        let (snapshot, state) = (self.snapshot(), self.state());
        Locking {
            request: self.active.send_to(tablet),
            mode: mode.into(),
            savepoint: if self.active.is_open() {
                state.savepoint
            } else {
                LockSavepoint::default()
            },
            until: wait.until(self.node.env()),
            snapshot,
            ranges: state.is_restorable().then(Vec::new),
            losses: AtomicU32::default(),
        }
    }

    /// Handles the failure of a lock request. `Ok` means that the caller must send it again.
    ///
    /// # Errors
    /// The error that the request ends with.
    pub fn retry_after(&self, locking: &Locking, error: TxnError) -> Result<()> {
        if locking.goes_on(&error) || error == TxnError::Conflict && self.survives_loss(locking) {
            return Ok(());
        }
        Err(self.read_error(error))
    }

    /// Records that a tablet has dropped the transaction's locks, if they can be restored.
    fn survives_loss(&self, locking: &Locking) -> bool {
        let mut state = self.state();
        let survives = state.is_restorable()
            && self.active.is_open()
            && locking.losses.fetch_add(1, Ordering::Relaxed) < restore::ATTEMPTS;
        if let Some(restorable) = state.restorable.as_mut().filter(|_| survives) {
            restorable.losses += 1;
            self.held.reset(locking.request.tablet);
        }
        survives
    }

    /// Reports the cause of a conflict to the transaction's session, and returns the error.
    #[must_use]
    pub fn conflict(&self, cause: ConflictCause) -> TxnError {
        self.state().has_conflict = true;
        // A serializable victim would keep its read locks after ROLLBACK TO, and block the others.
        if matches!(cause, ConflictCause::Deadlock(_)) && self.state().restorable.is_none() {
            self.roll_back();
        }
        if let Some(session) = self.active.session.get() {
            session.set_conflict(cause);
        }
        TxnError::Conflict
    }

    /// Creates a savepoint for [`Self::unlock_since`].
    pub fn lock_savepoint(&self) -> LockSavepoint {
        let savepoint = &mut self.state().savepoint;
        savepoint.0 += 1;
        *savepoint
    }

    /// Starts to release the locks that were taken since a savepoint, whose writes the caller
    /// undoes. A serializable transaction keeps them as read locks, because it has seen those rows.
    pub fn unlock_since(&self, first: LockSavepoint) {
        let end = self.lock_savepoint();
        self.state().early.on_undo();
        self.state().locked_keys.clear();
        let forget = |it: &mut Restorable| it.locks.retain(|it| it.savepoint < first);
        let keeps_reads = self.state().restorable.as_mut().map(forget).is_none();
        self.concurrency().unlock(self, first..end, keeps_reads);
    }

    /// Records that a tablet has granted a lock request, and served the read at timestamp `at`.
    /// `hold` is the grant's lock epoch (fencing token).
    ///
    /// # Errors
    /// [`TxnError::Conflict`] if the transaction has lost its earlier locks in that tablet.
    pub fn granted(&self, locking: &Locking, at: Timestamp, hold: Option<LockEpoch>) -> Result<()> {
        let Locking { request, mode, savepoint, .. } = locking;
        self.answered(request.tablet, request.began);
        let mut state = self.state();
        state.after = state.after.max(at);
        if locking.snapshot.is_some() {
            return Ok(());
        }
        let hold = hold.ok_or_else(|| TxnError::Internal("a read without locks".to_owned()))?;
        let ranges = locking.ranges.clone().filter(|it| !it.is_empty());
        if let Some((restorable, ranges)) = state.restorable.as_mut().zip(ranges) {
            restorable.protection.get_or_insert_with(|| self.node.readers().read_at(at));
            restorable.locks.push(GrantedLocks { ranges, mode: *mode, savepoint: *savepoint, at });
        }
        drop(state);
        self.held.on_grant(request.tablet, hold).or_else(|lost| self.retry_after(locking, lost))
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
        if self.state().is_restorable() {
            return self.restore_locks().await;
        }
        self.concurrency().check_reads(self).await
    }
}

/// Sends a request until its locks are granted, and records them.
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
    let ((at, epoch, _), answer) = ask_until_granted(txn, locking, request).await?;
    txn.granted(locking, at, epoch)?;
    Ok(answer)
}

/// As [`ask_locked`], but records only the time spent waiting.
pub(crate) async fn ask_until_granted<T, R, F>(
    txn: &Transaction,
    locking: &Locking,
    request: F,
) -> Result<(Grant, T)>
where
    T: serde::de::DeserializeOwned + Send,
    R: Rpc,
    F: Fn(TxnLock) -> R + Send,
{
    loop {
        let waited = locking.waited();
        let request = request(locking.lock());
        match txn.ask::<(Grant, T)>(locking.request.tablet, request, Effect::Repeatable).await {
            Err(error) => txn.retry_after(locking, error)?,
            Ok(((grant @ (.., last), answer), _)) => {
                txn.waited(waited + last);
                return Ok((grant, answer));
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
