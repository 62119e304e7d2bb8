//! Proves that a transaction's catalog lookups hold at its timestamp.
//!
//! There are two proofs. The *catalog version* proves any lookup. *Fences* prove the lookups that a
//! table [guards](meridian_sql_catalog::Guards), and need neither a clock nor the system tablet.
//!
//! A read-write transaction is proved at its commit. Each statement is also confirmed before its
//! client sees a result or an error, so that it reflects every change that was acknowledged before.

use std::collections::BTreeSet;
use std::sync::Arc;

use futures::TryStreamExt;
use futures::future::BoxFuture;
use meridian_sql_catalog::{CatalogSnapshot, Difference, ReadSet, Validity};
use meridian_sql_types::{SqlError, SqlState};
use meridian_storage::KeyRange;
use meridian_truetime::{Timestamp, mutants};
use meridian_txn::{
    CatalogAccess, CatalogCheck, CatalogVersion, ReadAt, SYSTEM_TABLET, TxnError, changes_within,
    table_range,
};

use super::StatementContext;
use crate::error_mapping::{QueryError, Staleness, schema_changed};
use crate::exec::scan::{Modes, Reads, Under};
use crate::tablets::Transaction;
use crate::tablets::catalog_cache::{CatalogCache, Loaded};

/// Whether another catalog could not have prevented an error.
fn is_independent_of_catalog(error: &SqlError) -> bool {
    ["08", "25", "40", "53", "57", "58", "72"].contains(&&error.sqlstate.code()[..2])
        || error.sqlstate == SqlState::LOCK_NOT_AVAILABLE
}

/// What a committing transaction changes in the catalog.
#[derive(Debug)]
pub(super) struct CatalogChange {
    access: CatalogAccess,
    catalog: Arc<CatalogSnapshot>,
    /// The tables whose fences it raises.
    fenced: BTreeSet<u64>,
}

impl StatementContext {
    /// Confirms the lookups of a statement before it has an effect or shows a result.
    pub(crate) async fn confirm_catalog(&self) -> Result<(), SqlError> {
        // A statement that read no rows may have confirmed the same lookups.
        self.check_not_rewritten()?;
        let position = self.view.reads.position();
        if position == self.view.state().confirmed || self.has_only_session_lookups() {
            return Ok(());
        }
        self.check_definitions_at_snapshot()?;
        // Otherwise a commit follows, which has the last word.
        let is_final = self.block_txn().is_none();
        let at = self.statement_timestamp();
        self.confirm(at, is_final).await?;
        if at.is_none() {
            // No snapshot has recorded that the session has seen this catalog.
            self.high_water.raise(self.base_catalog().committed());
        }
        self.view.state().confirmed = position;
        Ok(())
    }

    /// Confirms the lookups of a statement that is about to act outside of its transaction, or to
    /// describe its result. It is confirmed again at its end.
    pub(crate) async fn precheck_catalog(&self) -> Result<(), SqlError> {
        self.confirm(self.block_timestamp(), false).await
    }

    /// Returns the error of a statement, or `40001` if it came from an outdated catalog.
    pub(crate) async fn confirm_error(&self, error: SqlError) -> SqlError {
        if is_independent_of_catalog(&error) {
            return error;
        }
        if let Err(outdated) = self.confirm(self.block_timestamp(), true).await {
            return outdated;
        }
        if error.sqlstate == SqlState::INSUFFICIENT_PRIVILEGE && self.reads_strong_snapshot() {
            // A revocation applies at once, although it comes after the snapshot.
            let (then, now) = (self.base_catalog(), self.catalog_cache().snapshot());
            let difference = Difference::between(&then.snapshot, &now);
            self.view.state().is_doomed |= difference.affects_privileges(&self.view.reads);
        }
        error
    }

    /// The timestamp whose catalog a read-only block uses. One that reads stale rows keeps the
    /// definitions of its first statement.
    fn block_timestamp(&self) -> Option<Timestamp> {
        let (since, state) = (self.base_catalog().committed(), self.view.state());
        state.pinned.or_else(|| match self.block_reads() {
            Some(Reads::Stale(at)) if state.confirmed > 0 => Some(at.max(since)),
            _ => None,
        })
    }

    /// The timestamp at which the statement has read, unless that is the present.
    fn statement_timestamp(&self) -> Option<Timestamp> {
        let (since, state) = (self.base_catalog().committed(), self.view.state());
        match &state.reads {
            _ if state.pinned.is_some() => state.pinned,
            Some(Reads::At(ReadAt::Strong { began, .. })) if !self.view.fences.is_empty() => {
                Some(self.high_water.get().max(*began).max(since))
            }
            Some(reads) => Some(reads.at()?.max(since)),
            None => None,
        }
    }

    /// Confirms all lookups at a timestamp, or at the present. Unless the answer `is_final`, the
    /// present under Calvin is what this node has executed.
    async fn confirm(&self, at: Option<Timestamp>, is_final: bool) -> Result<(), SqlError> {
        if self.deterministic
            || self.view.reads.position() == 0
            || mutants::is("catalog-unconfirmed")
        {
            return Ok(());
        }
        let needs_sequencers = is_final && !self.has_leaders();
        let known = match at {
            Some(at) => self.tablets().catalog_version_at(at),
            None if needs_sequencers => None,
            None => self.tablets().recent_catalog_version(false),
        };
        let (base, fences) = (self.base_catalog(), &self.view.fences);
        if known.is_some() && known == base.version
            || at.is_some_and(|at| base.covers(at))
            || at.is_none() && self.view.state().is_current && fences.is_empty()
        {
            return Ok(());
        }
        let missing = self.missing_fences(&base, |table| {
            fences.passed_under_locks(table) && !needs_sequencers
                || fences.passed_at_snapshot(table) && self.block_txn().is_none()
        });
        if missing.as_ref().is_some_and(BTreeSet::is_empty) {
            return Ok(());
        }
        self.confirm_remotely((known, at), missing.filter(|_| self.has_leaders())).await
    }

    /// Asks the system tablet. If that does not answer, the `missing` fences will do.
    fn confirm_remotely(
        &self,
        (known, at): (Option<CatalogVersion>, Option<Timestamp>),
        missing: Option<BTreeSet<u64>>,
    ) -> BoxFuture<'_, Result<(), SqlError>> {
        Box::pin(async move {
            let (cache, tablets) = (self.catalog_cache(), self.tablets());
            let began = self.view.state().began.unwrap_or_else(|| tablets.env().moment());
            let load = async {
                match (at, known) {
                    (Some(at), _) => cache.at(at, began).await,
                    (None, Some(version)) => cache.reach(version).await,
                    (None, None) => cache.present(began).await,
                }
            };
            let Some(tables) = missing else { return self.validate_under(&load.await?) };
            if let Some(catalog) = cache.if_reachable(load).await {
                return self.validate_under(&catalog);
            }
            let reads = self.view.state().reads.clone().or_else(|| self.block_reads());
            let reads = match (self.block_txn(), reads, at) {
                (Some(txn), ..) => {
                    Reads::Under(Under::new(txn, Modes::default(), self.lock_wait()))
                }
                (None, Some(Reads::Stale(at)), _) => Reads::Stale(at),
                (None, _, at) => Reads::At(ReadAt::Exact(at.unwrap_or(tablets.now().latest))),
            };
            self.pass_fences(tables, reads).await
        })
    }

    fn missing_fences(&self, base: &Loaded, passed: impl Fn(u64) -> bool) -> Option<BTreeSet<u64>> {
        // A superuser keeps working while the system tablet is unreachable.
        let is_superuser = base.snapshot.created_role(&self.user).is_some_and(|it| it.is_superuser);
        base.guards().missing(&self.view.reads, is_superuser.then_some(&self.user), passed)
    }

    /// Reads an unused key of each table, which its tablet refuses if the table has changed.
    async fn pass_fences(&self, tables: BTreeSet<u64>, reads: Reads) -> Result<(), SqlError> {
        let base = self.base_catalog();
        for table in tables.into_iter().filter_map(|id| base.snapshot.table_by_id(id)) {
            let nothing = (KeyRange::point(table_range(table.root).start), Vec::new(), None);
            let read = async {
                let mut batches = self.scan_table(table, nothing, reads.clone()).await?;
                batches.try_next().await.map_err(QueryError::from)
            };
            if let Err(QueryError { sql, staleness }) = read.await {
                if let Staleness::Certain(at) = staleness {
                    self.revalidate(at).await?;
                }
                return Err(sql);
            }
        }
        Ok(())
    }

    /// The tables that guard something that the transaction has changed, and whose fences it does
    /// not raise yet.
    pub(crate) fn unfenced_guards(&self) -> BTreeSet<u64> {
        let (base, changed) = (self.base_catalog(), self.changed_catalog());
        &base.guards().of_change(&Difference::between(&base.snapshot, &changed)) - &self.fenced()
    }

    fn fenced(&self) -> BTreeSet<u64> {
        let changed = self.catalog_changes().new_versions();
        changed.filter_map(|(table, _, range)| range.map(|_| table)).collect()
    }

    /// What the transaction changes for other sessions.
    pub(super) fn catalog_change(&self) -> Option<CatalogChange> {
        if self.catalog_changes().is_empty() {
            return None;
        }
        let (base, catalog, fenced) = (self.base_catalog(), self.changed_catalog(), self.fenced());
        let mut difference = Difference::between(&base.snapshot, &catalog);
        fenced.iter().for_each(|table| difference.add_object(*table));
        difference.record_in(&self.view.reads);
        let access = match (difference.is_shared(), difference.may_restrict()) {
            (false, _) => CatalogAccess::Read,
            (true, false) => CatalogAccess::Change,
            (true, true) => CatalogAccess::ChangePrivileges,
        };
        Some(CatalogChange { access, catalog, fenced })
    }

    /// Makes a transaction commit only at a timestamp at which its lookups hold.
    pub(super) async fn prove_at_commit(
        &self,
        txn: &Arc<dyn Transaction>,
        change: Option<CatalogChange>,
    ) -> Result<(), SqlError> {
        let base = self.base_catalog();
        txn.commit_after(base.committed());
        if change.is_none() {
            if self.has_only_session_lookups() || mutants::is("catalog-unconfirmed") {
                return Ok(());
            }
            let writes = txn.changes();
            let is_written = |table| {
                let range = base.snapshot.table_by_id(table).map(|table| table_range(table.root));
                range.is_some_and(|range| changes_within(&writes, &range).next().is_some())
            };
            let passed = |table| {
                txn.is_planned(table)
                    && (self.view.fences.passed_under_locks(table) || is_written(table))
            };
            match self.missing_fences(&base, passed) {
                Some(tables) if tables.is_empty() => return Ok(()),
                Some(tables) if !self.catalog_cache().is_reachable() => {
                    let reads = Reads::Under(Under::new(txn, Modes::default(), self.lock_wait()));
                    return Box::pin(self.pass_fences(tables, reads)).await;
                }
                _ => {}
            }
        }
        let version = match base.version {
            Some(version) => version,
            None => {
                let loaded = Box::pin(self.catalog_cache().refresh(Timestamp::MIN)).await?;
                self.validate_under(&loaded)?;
                loaded.version.ok_or_else(schema_changed)?
            }
        };
        let access = change.as_ref().map_or(CatalogAccess::Read, |change| change.access);
        let (cache, reads) = (Arc::clone(self.catalog_cache()), Arc::clone(&self.view.reads));
        txn.depend_on_catalog(
            version,
            access,
            Arc::new(Revalidation { cache, base, reads, change }),
        );
        Ok(())
    }
}

/// Checks a committing transaction against the changes that have committed since its base.
#[derive(Debug)]
struct Revalidation {
    cache: Arc<CatalogCache>,
    base: Arc<Loaded>,
    reads: Arc<ReadSet>,
    change: Option<CatalogChange>,
}

impl Revalidation {
    fn holds_in(&self, newer: &Loaded) -> bool {
        let base = &self.base.snapshot;
        // A new table may guard what the transaction changes.
        let fences_all = |change: &CatalogChange| {
            let guards = newer.guards().of_change(&Difference::between(base, &change.catalog));
            guards.is_subset(&change.fenced)
        };
        Difference::between(base, &newer.snapshot).validate(&self.reads) == Validity::Valid
            && self.change.as_ref().is_none_or(fences_all)
            || self.change.is_some() && mutants::is("catalog-change-unchecked")
    }
}

impl CatalogCheck for Revalidation {
    fn revalidate(
        &self,
        version: CatalogVersion,
    ) -> BoxFuture<'_, Result<CatalogVersion, TxnError>> {
        Box::pin(async move {
            let newer = self.cache.reach(version).await.map_err(|error| TxnError::Unavailable {
                tablet: SYSTEM_TABLET,
                reason: error.message.clone(),
            })?;
            let changed = TxnError::SchemaChanged { table: 0, at: version.since() };
            newer.version.filter(|_| self.holds_in(&newer)).ok_or(changed)
        })
    }
}
