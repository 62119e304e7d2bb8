//! Isolation levels, and the snapshots that statements read below SERIALIZABLE.

use std::sync::{Arc, Mutex, PoisonError};

use meridian_sql_catalog::Validity;
use meridian_sql_types::SqlError;
use meridian_truetime::{Timestamp, mutants};
use meridian_txn::{ReadAt, Reading};

use super::StatementContext;
use super::transaction::Work;
use crate::error_mapping::schema_changed;
use crate::exec::scan::Reads;
use crate::tablets::Transaction;
use crate::tablets::catalog_cache::Loaded;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Level {
    /// Behaves like READ COMMITTED.
    ReadUncommitted,
    ReadCommitted,
    RepeatableRead,
    Serializable,
}

impl Level {
    pub(crate) const fn name(self) -> &'static str {
        match self {
            Self::ReadUncommitted => "read uncommitted",
            Self::ReadCommitted => "read committed",
            Self::RepeatableRead => "repeatable read",
            Self::Serializable => "serializable",
        }
    }

    pub(super) fn named(name: &str) -> Self {
        let weaker = [Self::ReadUncommitted, Self::ReadCommitted, Self::RepeatableRead];
        weaker.into_iter().find(|it| it.name() == name).unwrap_or(Self::Serializable)
    }
}

/// The timestamp at which a statement reads without locks.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Snapshot {
    pub(crate) at: Timestamp,
    /// Whether locking a row that has changed since is an error, as under REPEATABLE READ.
    pub(crate) is_repeatable: bool,
}

/// The snapshot of a REPEATABLE READ transaction.
#[derive(Debug)]
pub(super) struct TransactionSnapshot {
    reading: Reading,
    /// The newest known catalog that is not newer than the snapshot.
    catalog: Mutex<Arc<Loaded>>,
}

impl StatementContext {
    /// The level of the open transaction, or of an autocommit statement.
    pub(crate) fn isolation(&self) -> Level {
        self.block.as_ref().map_or_else(|| self.settings.isolation(None), |block| block.isolation)
    }

    /// The name and value of a setting, as `current_setting` returns it.
    pub(crate) fn setting(&self, name: &str) -> Result<(&str, &str), SqlError> {
        let (name, value) = self.settings.get(name)?;
        Ok((name, if name == "transaction_isolation" { self.isolation().name() } else { value }))
    }

    /// Prepares a new transaction for the client's statements.
    pub(crate) async fn apply_isolation(&self, txn: &dyn Transaction) {
        let Some(txn) = txn.in_cluster() else { return };
        txn.use_protocol(self.settings.preset());
        if txn.is_optimistic() {
            txn.commit_after(self.base_catalog().committed());
        }
        if self.isolation() < Level::Serializable {
            txn.relax_isolation();
        }
        if txn.age().first != txn.id() {
            txn.await_turn().await;
        }
    }

    /// The snapshot of a statement that begins now. `None` if it locks what it reads.
    pub(super) fn statement_snapshot(&self) -> Option<Snapshot> {
        let level = Some(self.isolation())
            .filter(|it| *it < Level::Serializable && !self.reads_under_locks)?;
        let is_repeatable = level == Level::RepeatableRead;
        let mut at = self.new_snapshot();
        if is_repeatable || mutants::is("statement-snapshot-reused") {
            at = self.keep_snapshot(at);
        }
        Some(Snapshot { at, is_repeatable })
    }

    /// Replaces the transaction's snapshot by a later one, at which its reads have the same results.
    pub(super) fn move_snapshot(&mut self, at: Timestamp) {
        let (reading, catalog) = (self.tablets().readers().read_at(at), self.base_catalog());
        let Some(block) = &mut self.block else { return };
        if let Some(snapshot) = block.snapshot.get_mut() {
            snapshot.reading = reading;
        } else {
            block.work = Work::Reads(Reads::At(ReadAt::Exact(at)), reading);
            self.view.pin(catalog, at);
        }
    }

    /// Makes `at` the snapshot of the open transaction unless it has one, and returns its snapshot.
    pub(super) fn keep_snapshot(&self, at: Timestamp) -> Timestamp {
        let first = || TransactionSnapshot {
            reading: self.tablets().readers().read_at(at),
            catalog: self.base_catalog().into(),
        };
        let block = self.block.as_ref().filter(|_| self.block_txn().is_some());
        block.map_or(at, |block| block.snapshot.get_or_init(first).reading.at())
    }

    pub(super) fn transaction_snapshot(&self) -> Option<Timestamp> {
        Some(self.block.as_ref()?.snapshot.get()?.reading.at())
    }

    /// Fails if the transaction uses a definition that has changed since its snapshot. The rows of the
    /// snapshot might lack an index or violate a constraint that its plans rely on.
    pub(super) fn check_definitions_at_snapshot(&self) -> Result<(), SqlError> {
        let Some(snapshot) = self.block.as_ref().and_then(|it| it.snapshot.get()) else {
            return Ok(());
        };
        let mut then = snapshot.catalog.lock().unwrap_or_else(PoisonError::into_inner);
        if self.base_catalog().committed() <= snapshot.reading.at() {
            *then = self.base_catalog();
        }
        match self.validity_under(&then) {
            Validity::Valid | Validity::PrivilegesChanged | Validity::ListingChanged => Ok(()),
            _ => Err(schema_changed()),
        }
    }
}
