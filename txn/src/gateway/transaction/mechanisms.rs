//! Chooses a transaction's concurrency control and atomic commit. An optimistic transaction can change
//! to locks at any time, by locking and validating what it has read.

use std::sync::atomic::Ordering;

use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;

use super::Transaction;
use super::state::{GrantedLocks, Wait};
use crate::api::{ConcurrencyMethod, LockMode, LockSavepoint, Protocol, Result, TxnError};

/// After this many failed attempts a transaction uses locks, so that it cannot starve.
const OPTIMISTIC_ATTEMPTS: u32 = 3;
/// A transaction that has read more ranges locks them, because they might not fit into its commit request.
const MAX_RANGES: usize = 4_096;

impl Transaction {
    /// Uses a protocol's concurrency control and atomic commit, instead of locks and two-phase commit. Call
    /// this after [`Self::belongs_to`], and before the first read.
    pub fn use_protocol(&self, protocol: Protocol) {
        self.state().preset = Some(protocol);
        let Some(mechanisms) = protocol.mechanisms() else { return };
        self.state().mechanisms = mechanisms;
        let failures = self.active.session.get().map_or(0, |it| it.failures());
        let is_optimistic = protocol.is_optimistic() && failures < OPTIMISTIC_ATTEMPTS;
        self.is_optimistic.store(is_optimistic, Ordering::Relaxed);
    }

    /// The protocol that was passed to [`Self::use_protocol`].
    #[must_use]
    pub fn preset(&self) -> Option<Protocol> {
        self.state().preset
    }

    /// Whether the transaction reads a snapshot that tablet leaders validate at its commit.
    #[must_use]
    pub fn is_optimistic(&self) -> bool {
        self.is_optimistic.load(Ordering::Relaxed)
    }

    /// The snapshot of an optimistic transaction, which the first call or read chooses.
    #[must_use]
    pub fn optimistic_snapshot(&self) -> Option<Timestamp> {
        self.is_optimistic().then(|| self.snapshot())?
    }

    /// The snapshot and the reads that still need validation, if the transaction is or was optimistic.
    pub(crate) fn unlocked_reads(&self) -> Option<(Timestamp, Vec<(KeyRange, LockMode)>)> {
        let state = self.state();
        let at = state
            .read
            .at
            .as_ref()
            .filter(|_| state.mechanisms.concurrency == ConcurrencyMethod::Optimistic)?;
        Some((at.at(), state.read.ranges.lock().iter().cloned().collect()))
    }

    /// Makes an optimistic transaction continue with locks.
    ///
    /// # Errors
    /// As for [`Self::get`]. Also fails with a conflict if something that it has read has changed.
    pub async fn use_locks(&self) -> Result<()> {
        self.is_optimistic.store(false, Ordering::Relaxed);
        let Some((at, reads)) = self.unlocked_reads() else { return Ok(()) };
        let locks = reads.iter().map(|(range, mode)| GrantedLocks {
            ranges: vec![range.clone()],
            mode: *mode,
            savepoint: LockSavepoint::default(),
            at,
        });
        match self.concurrency().relock(self, locks.collect()).await {
            Err(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }) => {
                return Err(TxnError::Conflict);
            }
            locked => locked?,
        }
        // An open scan may have added others.
        self.state().read.ranges.lock().retain(|it| reads.binary_search(it).is_err());
        Ok(())
    }

    pub(super) async fn limit_read_set(&self) -> Result<()> {
        let is_large = self.is_optimistic() && self.state().read.ranges.lock().len() > MAX_RANGES;
        if is_large { self.use_locks().await } else { Ok(()) }
    }

    /// Leaves the reads that the commit request has to carry. The commit takes locks in any case.
    pub(super) async fn end_optimistic_reads(&self) -> Result<()> {
        self.limit_read_set().await?;
        let was_optimistic = self.is_optimistic.swap(false, Ordering::Relaxed);
        let (is_read_only, is_large, marks_rows) = {
            let state = self.state();
            let has_spilled = !matches!(state.writes.own_writes().spilled(), Ok(None));
            let is_large = has_spilled || state.writes.size() > self.node.chunk_bytes;
            (state.writes.changes().is_empty(), is_large, state.read.marks_rows)
        };
        // A participant waits for locks until the commit expires, whatever the lock timeout.
        let has_timeout = !is_read_only && self.state().wait != Wait::Forever;
        if !was_optimistic || is_large || has_timeout || is_read_only && marks_rows {
            return self.use_locks().await;
        }
        if is_read_only {
            // It is serialized at its snapshot.
            self.state().read.ranges.lock().clear();
        }
        Ok(())
    }
}
