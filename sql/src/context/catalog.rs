//! The catalog as one transaction sees it.
//!
//! A transaction plans with one committed catalog, its *base*, and records every lookup. The base
//! moves forward only if those lookups have the same results in the newer catalog. If only the
//! running statement's lookups differ, and it has had no effect, it is planned again.
//!
//! [`super::catalog_proof`] shows that the lookups hold at the transaction's timestamp.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use meridian_sql_catalog::{CatalogSnapshot, Difference, ReadSet, Validity};
use meridian_sql_types::SqlError;
use meridian_truetime::{Moment, Timestamp, mutants};

use super::StatementContext;
use super::calls::Checkpoint;
use super::isolation::Level;
use crate::error_mapping::{schema_changed, txn_error};
use crate::exec::scan::{PassedFences, Reads};
use crate::tablets::catalog_cache::Loaded;

#[derive(Debug, Default)]
pub(super) struct CatalogView {
    pub(super) reads: Arc<ReadSet>,
    pub(super) fences: PassedFences,
    /// The cache may lack a change that the session has committed.
    pub(super) lacks_own_change: AtomicBool,
    state: Mutex<State>,
    /// The snapshots that were last used, as they record in `reads`.
    recording: Mutex<[Option<Arc<CatalogSnapshot>>; 2]>,
}

#[derive(Debug, Default)]
pub(super) struct State {
    /// `None` until the transaction first uses the catalog.
    base: Option<Arc<Loaded>>,
    /// The timestamp of a read-only transaction that sees the catalog of that time.
    pub(super) pinned: Option<Timestamp>,
    /// The lookups up to this position were confirmed by earlier statements.
    pub(super) confirmed: usize,
    /// Under READ COMMITTED, the lookups up to this position must hold until the commit.
    needed: usize,
    /// The client has seen two states of the catalog, so the transaction cannot commit.
    pub(super) is_doomed: bool,
    /// When the running statement began.
    pub(super) began: Option<Moment>,
    /// The base was current at some moment of the running statement.
    pub(super) is_current: bool,
    /// How the running statement reads, outside of a read-write transaction.
    pub(super) reads: Option<Reads>,
    /// The catalog that has contradicted a lookup.
    outdated_by: Option<Arc<Loaded>>,
}

/// Where a statement began, so that it can be planned again.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Attempt {
    lookups: usize,
    planned_tables: usize,
    checkpoint: Checkpoint,
    commits: u64,
    in_block: bool,
}

impl CatalogView {
    pub(super) fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// The same snapshot, which records its lookups for the transaction.
    pub(super) fn recording(&self, snapshot: &CatalogSnapshot) -> Arc<CatalogSnapshot> {
        let mut recent = self.recording.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some(known) = recent.iter().flatten().find(|it| it.version == snapshot.version) {
            return Arc::clone(known);
        }
        recent.swap(0, 1);
        Arc::clone(recent[0].insert(Arc::new(snapshot.recorded_in(&self.reads))))
    }

    /// Starts from this catalog, for a transaction that reads at `at`.
    pub(super) fn pin(&self, base: Arc<Loaded>, at: Timestamp) {
        let mut state = self.state();
        (state.base, state.pinned, state.confirmed) = (Some(base), Some(at), 0);
    }
}

impl StatementContext {
    pub(super) fn base_catalog(&self) -> Arc<Loaded> {
        Arc::clone(self.view.state().base.get_or_insert_with(|| self.catalog_cache().latest()))
    }

    /// The base with the transaction's own changes. It records no lookups.
    pub(super) fn changed_catalog(&self) -> Arc<CatalogSnapshot> {
        let version = || self.catalog_cache().new_version();
        self.catalog_changes().over(&self.base_catalog().snapshot, version)
    }

    /// The catalog, with what the session's transaction has changed.
    pub(crate) fn catalog(&self) -> Arc<CatalogSnapshot> {
        self.view.recording(&self.changed_catalog())
    }

    pub(crate) fn catalog_reads(&self) -> &ReadSet {
        &self.view.reads
    }

    /// Starts from a catalog for reading as of a timestamp.
    pub(crate) async fn pin_catalog(&self, at: Timestamp) -> Result<(), SqlError> {
        self.view.pin(self.catalog_cache().around(at).await?, at);
        Ok(())
    }

    /// Whether the transaction reads a snapshot, and so may have a catalog of the past.
    pub(super) fn is_snapshot(&self) -> bool {
        self.block_reads().is_some() || !self.deterministic && self.view.state().pinned.is_some()
    }

    /// Forgets all lookups, because another transaction begins.
    pub(crate) fn reset_catalog(&self) {
        self.view.reads.truncate(0);
        self.view.fences.clear();
        let mut state = self.view.state();
        *state = State { began: state.began, ..State::default() };
    }

    /// Gives a statement the newest catalog that the gateway has without asking another node.
    pub(crate) async fn begin_catalog(&self) -> Result<(), SqlError> {
        if self.deterministic {
            return Ok(());
        }
        let cache = self.catalog_cache();
        if self.view.lacks_own_change.load(Ordering::Relaxed) {
            Box::pin(cache.if_reachable(self.load_own_change(None))).await;
        }
        if let Some(version) = cache.newer_local_version() {
            // After a failure, only the statements that depend on the catalog will fail.
            let _ = Box::pin(cache.reach(version)).await;
        }
        if !self.in_block() {
            self.reset_catalog();
        } else if self.block_reads().is_none() {
            if mutants::is("lookups-forgotten") {
                self.view.reads.truncate(0);
            }
            self.advance_between_statements(cache.latest())?;
        }
        let mut state = self.view.state();
        (state.began, state.is_current) = (Some(self.tablets().env().moment()), false);
        Ok(())
    }

    /// Loads what the session has committed at `at`, or may have. A change of temporary tables has no
    /// catalog version, so nothing else would reveal it.
    pub(super) async fn load_own_change(&self, at: Option<Timestamp>) -> Result<(), SqlError> {
        match at {
            Some(at) => self.catalog_cache().including(at).await?,
            None => self.catalog_cache().refresh(self.high_water.get()).await?,
        };
        self.view.lacks_own_change.store(false, Ordering::Relaxed);
        Ok(())
    }

    pub(super) fn validity_under(&self, newer: &Arc<Loaded>) -> Validity {
        let base = self.base_catalog();
        if Arc::ptr_eq(&base, newer)
            || self.view.reads.position() == 0
            || mutants::is("catalog-change-unchecked") && !self.catalog_changes().is_empty()
        {
            return Validity::Valid;
        }
        match Difference::between(&base.snapshot, &newer.snapshot).validate(&self.view.reads) {
            // A read of the past has checked the present privileges.
            Validity::PrivilegesChanged if matches!(self.block_reads(), Some(Reads::Stale(_))) => {
                Validity::Valid
            }
            validity => validity,
        }
    }

    /// Fails with `40001` unless all lookups so far hold in another catalog.
    pub(super) fn validate_under(&self, newer: &Arc<Loaded>) -> Result<(), SqlError> {
        if self.validity_under(newer) == Validity::Valid {
            return Ok(());
        }
        self.view.state().outdated_by = Some(Arc::clone(newer));
        Err(schema_changed())
    }

    fn advance_between_statements(&self, newer: Arc<Loaded>) -> Result<(), SqlError> {
        let validity = self.validity_under(&newer);
        let mut state = self.view.state();
        match validity {
            Validity::Valid => {}
            // As in PostgreSQL, the next statement sees the new privileges and system catalogs.
            Validity::PrivilegesChanged | Validity::ListingChanged => state.is_doomed = true,
            _ => {
                state.outdated_by = Some(newer);
                return Err(schema_changed());
            }
        }
        state.base = Some(newer);
        Ok(())
    }

    /// Makes a newer catalog the base, unless a function is running. The caller must drop the
    /// snapshots that it has.
    fn advance(&self, newer: Arc<Loaded>) -> Result<(), SqlError> {
        self.validate_under(&newer)?;
        if self.frame.depth == 0 {
            self.view.state().base = Some(newer);
        }
        Ok(())
    }

    /// The catalog with everything that was committed up to `min`, or that of a pinned timestamp.
    async fn reloaded(&self, min: Timestamp) -> Result<Arc<Loaded>, SqlError> {
        let pinned = self.view.state().pinned;
        match pinned {
            _ if self.deterministic => Ok(self.base_catalog()),
            Some(at) => self.catalog_cache().as_of(at).await,
            None => self.catalog_cache().refresh(min).await,
        }
    }

    /// Reloads the catalog after a sign of a change at or before `min`. Fails with `40001` if the
    /// change affects a lookup.
    pub(crate) async fn revalidate(&self, min: Timestamp) -> Result<(), SqlError> {
        self.validate_under(&self.reloaded(min).await?)
    }

    /// Reloads the catalog and continues with it. This also finds what has no catalog version:
    /// statistics, and the temporary tables of other sessions.
    pub(crate) async fn refresh(&self, min: Timestamp) -> Result<Arc<CatalogSnapshot>, SqlError> {
        self.advance(self.reloaded(min).await?)?;
        self.view.state().is_current |= self.frame.depth == 0;
        Ok(self.catalog())
    }

    /// As [`Self::refresh`], but during an outage it continues with the catalog that the node has.
    pub(crate) async fn refresh_for_diagnosis(&self) -> Result<Arc<CatalogSnapshot>, SqlError> {
        if !self.deterministic && self.view.state().pinned.is_none() {
            self.advance(self.catalog_cache().for_diagnosis().await)?;
        }
        Ok(self.catalog())
    }

    /// Continues with the present catalog, for a statement that `changes` it or acts outside of its
    /// transaction.
    pub(crate) async fn sync_catalog(&self, changes: bool) -> Result<(), SqlError> {
        if self.block_reads().is_some() {
            return Ok(());
        }
        let tablets = self.tablets();
        let version = match tablets.recent_catalog_version(false) {
            _ if changes && self.catalog_changes().is_empty() => {
                tablets.prepare_catalog_change().await
            }
            Some(version) => Ok(version),
            None => tablets.catalog_version(tablets.env().moment()).await,
        };
        let version = version.map_err(|error| txn_error(&error))?;
        self.advance(self.catalog_cache().reach(version).await?)?;
        self.view.state().is_current = self.has_leaders() && self.frame.depth == 0;
        Ok(())
    }

    /// Ends the attempt if this node has a newer catalog, so that the next attempt uses that.
    pub(super) fn require_latest_catalog(&self) -> Result<(), SqlError> {
        let latest = self.catalog_cache().latest();
        if self.deterministic || self.is_snapshot() || Arc::ptr_eq(&latest, &self.base_catalog()) {
            return Ok(());
        }
        self.view.state().outdated_by = Some(latest);
        Err(schema_changed())
    }

    /// Whether a newer catalog has ended the attempt, which [`Self::replan`] handles.
    pub(crate) fn is_catalog_outdated(&self) -> bool {
        self.view.state().outdated_by.is_some()
    }

    pub(crate) fn begin_attempt(&self) -> Attempt {
        {
            let mut state = self.view.state();
            (state.outdated_by, state.reads) = (None, None);
        }
        let txn = self.block_txn();
        Attempt {
            lookups: self.view.reads.position(),
            planned_tables: txn.map_or(0, |txn| txn.planned_tables()),
            checkpoint: self.checkpoint(),
            commits: self.commits,
            in_block: self.in_block(),
        }
    }

    /// Ends a successful attempt. Under READ COMMITTED, a statement that has only read its snapshot
    /// does not keep the transaction from using newer definitions later.
    pub(crate) fn end_attempt(&self, attempt: Attempt) {
        let Some(txn) = self.block_txn().filter(|_| self.isolation() <= Level::ReadCommitted)
        else {
            return;
        };
        if (txn.write_count(), txn.planned_tables())
            == (attempt.checkpoint.writes, attempt.planned_tables)
        {
            let lookups = self.view.state().needed;
            self.forget_lookups(Attempt { lookups, ..attempt });
        } else {
            self.view.state().needed = self.view.reads.position();
        }
    }

    /// Forgets the lookups of an attempt whose result is not used.
    pub(crate) fn forget_lookups(&self, attempt: Attempt) {
        self.view.reads.truncate(attempt.lookups);
        let mut state = self.view.state();
        state.confirmed = state.confirmed.min(attempt.lookups);
    }

    /// [`Self::replan`] for an attempt that has only looked at the catalog.
    pub(crate) fn replan_lookups(&self, attempt: Attempt) -> bool {
        let Some(newer) = self.view.state().outdated_by.take() else { return false };
        self.forget_lookups(attempt);
        self.advance_between_statements(newer).is_ok()
    }

    /// Prepares another attempt, if a newer catalog has ended this one and it can be undone.
    pub(crate) fn replan(&mut self, attempt: Attempt) -> bool {
        let Checkpoint { writes, irreversible_calls, .. } = attempt.checkpoint;
        if self.view.state().outdated_by.is_none()
            || (self.commits, self.irreversible_calls) != (attempt.commits, irreversible_calls)
        {
            return false;
        }
        if attempt.in_block {
            let txn = self.block_txn().cloned();
            let has_written = txn.as_ref().is_some_and(|txn| txn.write_count() != writes);
            if has_written && writes > 0 || !self.replan_lookups(attempt) {
                return false;
            }
            if has_written {
                self.discard_writes();
            }
            txn.inspect(|txn| txn.forget_plans_after(attempt.planned_tables));
        } else {
            if self.in_block() {
                self.roll_back();
            }
            self.reset_catalog();
        }
        self.rewind(attempt.checkpoint);
        self.statement_began = self.checkpoint();
        true
    }
}
