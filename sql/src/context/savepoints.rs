//! Savepoints, and the subtransactions of PL/pgSQL's EXCEPTION blocks, which are savepoints without a name.

use meridian_sql_catalog::{CatalogChanges, Subject};
use meridian_sql_types::{SqlError, SqlState};
use meridian_truetime::mutants;
use meridian_txn::{LockSavepoint, Savepoint};

use super::StatementContext;
use super::isolation::Level;
use super::settings::Settings;
use super::transaction::{Block, Work};

/// The state of a transaction at a savepoint.
#[derive(Debug)]
pub(super) struct Point {
    /// `None` for a subtransaction.
    pub(super) name: Option<String>,
    /// `None` if nothing was written before.
    pub(super) at: Option<Savepoint>,
    locks: LockSavepoint,
    /// How many table locks and advisory locks had been taken.
    table_locks: usize,
    advisory_holds: usize,
    catalog: CatalogChanges,
    pub(super) read_only: bool,
    pub(super) settings: Settings,
    /// How many cursors had been declared.
    cursors: usize,
    constraint_modes: Vec<(Option<Subject>, bool)>,
}

/// An open subtransaction: the position of its savepoint.
#[derive(Debug)]
#[must_use]
pub(crate) struct Subtransaction(usize);

impl Block {
    /// The position of the last savepoint with this name.
    pub(super) fn find(&self, name: &str) -> Result<usize, SqlError> {
        self.savepoints.iter().rposition(|it| it.name.as_deref() == Some(name)).ok_or_else(|| {
            let message = format!("savepoint \"{name}\" does not exist");
            SqlError::new(SqlState::INVALID_SAVEPOINT_SPECIFICATION, message)
        })
    }

    /// Forgets a savepoint and all later ones, and keeps their effects.
    pub(super) fn release(&mut self, position: usize) {
        if let Some(point) = self.savepoints.drain(position..).next() {
            self.read_only = point.read_only;
        }
    }
}

impl StatementContext {
    /// Adds a savepoint to the open block.
    pub(super) fn add_savepoint(&mut self, name: Option<String>) {
        let table_locks = self.table_lock_count();
        let Some(block) = &mut self.block else { return };
        let (at, in_cluster) = match &block.work {
            Work::Writes(txn) => (Some(txn.savepoint()), txn.in_cluster()),
            Work::None | Work::Reads(..) => (None, None),
        };
        let point = Point {
            name,
            at,
            locks: in_cluster
                .map_or(LockSavepoint::FIRST, meridian_txn::Transaction::lock_savepoint),
            table_locks,
            advisory_holds: self.advisory_holds.held.len(),
            catalog: block.catalog.clone(),
            read_only: block.read_only,
            settings: self.settings.clone(),
            cursors: self.cursors.declared(),
            constraint_modes: block.deferred().modes.clone(),
        };
        block.savepoints.push(point);
    }

    /// Undoes all that has followed a savepoint, which remains.
    pub(super) fn roll_back_to(&mut self, position: usize) {
        let Some(block) = &mut self.block else { return };
        block.savepoints.truncate(position + 1);
        let Some(point) = block.savepoints.get(position) else { return };
        let (settings, cursors, at) = (point.settings.clone(), point.cursors, point.at);
        block.deferred().modes.clone_from(&point.constraint_modes);
        (block.catalog, block.read_only) = (point.catalog.clone(), point.read_only);
        match (&block.work, at) {
            (Work::Writes(txn), Some(at)) => txn.roll_back_to(at),
            (Work::Writes(_), None) if mutants::is("savepoint-forgets-reads") => {
                self.give_up_work();
            }
            (Work::Writes(_), None) => self.discard_writes(),
            (Work::None | Work::Reads(..), _) => {}
        }
        self.unlock_since_savepoint();
        self.cursors.go_back_to(cursors);
        self.restore(settings);
    }

    /// Releases the locks that were taken since the last savepoint.
    pub(super) fn unlock_since_savepoint(&mut self) {
        let point = self.block.as_ref().and_then(|block| block.savepoints.last());
        self.keep_table_locks(point.map_or(0, |it| it.table_locks));
        self.advisory_holds.keep(point.map_or(0, |it| it.advisory_holds));
        let Some((point, txn)) = point.zip(self.block_txn().and_then(|it| it.in_cluster())) else {
            return;
        };
        txn.unlock_since(point.locks);
        if self.isolation() < Level::Serializable {
            self.view.fences.clear();
        }
    }

    /// Begins a subtransaction in the block of a running routine.
    pub(crate) fn begin_subtransaction(&mut self) -> Subtransaction {
        let position = self.savepoint_count();
        self.add_savepoint(None);
        Subtransaction(position)
    }

    /// Ends a subtransaction, and undoes it unless it `succeeded`.
    #[expect(clippy::needless_pass_by_value, reason = "a subtransaction ends once")]
    pub(crate) fn end_subtransaction(&mut self, subtransaction: Subtransaction, succeeded: bool) {
        if !succeeded {
            self.roll_back_to(subtransaction.0);
        }
        if let Some(block) = self.block.as_mut().filter(|it| subtransaction.0 < it.savepoints.len())
        {
            block.release(subtransaction.0);
        }
    }

    pub(crate) fn in_subtransaction(&self) -> bool {
        self.block.as_ref().is_some_and(|block| block.savepoints.iter().any(|it| it.name.is_none()))
    }
}
