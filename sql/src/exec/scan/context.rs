//! What the scans of one statement share: their timestamp or transaction, and the session's
//! high-water mark.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use meridian_sql_catalog::TableInfo;
use meridian_truetime::Timestamp;
use meridian_txn::{OwnWrites, ReadAt, Readers, Reading, RowLock, UncertainReads, Wait};

use crate::tablets::Transaction;

/// The highest timestamp that a session has seen; its later reads are no older.
#[derive(Clone, Debug, Default)]
pub(crate) struct HighWater(Arc<AtomicU64>);

impl HighWater {
    pub(crate) fn get(&self) -> Timestamp {
        Timestamp::from_nanos(self.0.load(Ordering::Acquire))
    }

    pub(crate) fn raise(&self, to: Timestamp) {
        self.0.fetch_max(to.as_nanos(), Ordering::AcqRel);
    }
}

/// The tables whose tablets have accepted a transaction's plans, each with whether it read under locks.
#[derive(Clone, Debug, Default)]
pub(crate) struct PassedFences(Arc<Mutex<BTreeSet<(u64, bool)>>>);

impl PassedFences {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<(u64, bool)>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn passed_under_locks(&self, table: u64) -> bool {
        self.lock().contains(&(table, true))
    }

    pub(crate) fn passed_at_snapshot(&self, table: u64) -> bool {
        self.lock().contains(&(table, false))
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.lock().is_empty()
    }

    pub(crate) fn clear(&self) {
        self.lock().clear();
    }
}

/// The row locks that the scans of a statement take besides their read locks, by table.
#[derive(Clone, Debug, Default)]
pub(crate) struct Modes {
    tables: BTreeMap<u64, RowLock>,
    others: Option<RowLock>,
}

impl Modes {
    pub(crate) fn set(&mut self, table: u64, mode: RowLock) {
        let at = self.tables.entry(table).or_insert(mode);
        *at = mode.max(*at);
    }

    pub(crate) fn tables(&self) -> impl Iterator<Item = u64> {
        self.tables.keys().copied()
    }

    /// All scans take locks to write.
    pub(crate) fn for_writing(self) -> Self {
        Self { others: Some(RowLock::NoKeyUpdate), ..self }
    }

    /// The lock mode for a scan of a table or its index. A writer locks index entries in the same
    /// mode as rows.
    pub(crate) fn of(&self, table: &TableInfo) -> Option<RowLock> {
        let table = table.index.map_or(table.id, |index| index.table);
        self.tables.get(&table).copied().max(self.others)
    }
}

/// Reads in a read-write transaction.
#[derive(Clone, Debug)]
pub(crate) struct Under {
    pub(crate) txn: Arc<dyn Transaction>,
    pub(crate) modes: Modes,
    pub(crate) wait: Wait,
    /// What the transaction had written when the statement began.
    pub(crate) own: OwnWrites,
}

impl Under {
    pub(crate) fn new(txn: &Arc<dyn Transaction>, modes: Modes, wait: Wait) -> Self {
        Self { txn: Arc::clone(txn), modes, wait, own: txn.own_writes() }
    }

    /// Reads these earlier writes of the transaction instead of its current ones, if any are given.
    pub(crate) fn seeing(self, writes: Option<&OwnWrites>) -> Self {
        Self { own: writes.cloned().unwrap_or(self.own), ..self }
    }

    /// Whether the rows of that table are to be locked, whatever is read of them.
    pub(crate) fn locks_rows_of(&self, table: &TableInfo) -> bool {
        self.modes.tables.contains_key(&table.id)
    }
}

/// How the scans of a statement read.
#[derive(Clone, Debug)]
pub(crate) enum Reads {
    /// The versions of one timestamp, at the leaders.
    At(ReadAt),
    /// The versions of one timestamp, at the nearest replicas that have them.
    Stale(Timestamp),
    /// The versions of one timestamp, at the leaders, and what a transaction has written itself.
    Beside(Timestamp, Under),
    /// What is there, under locks.
    Under(Under),
}

impl Reads {
    /// The one timestamp, where it is known before.
    pub(crate) fn at(&self) -> Option<Timestamp> {
        match self {
            Self::At(ReadAt::Exact(at)) | Self::Stale(at) | Self::Beside(at, _) => Some(*at),
            Self::At(_) | Self::Under(_) => None,
        }
    }
}

/// Handed to the scans through DataFusion's task context.
#[derive(Debug)]
pub(crate) struct ScanContext {
    reads: Reads,
    pub(crate) high_water: HighWater,
    readers: Arc<Readers>,
    /// Keeps what is there at its timestamp, as soon as that is known.
    reading: OnceLock<Reading>,
    fences: PassedFences,
    pub(super) reserves: Reserves,
    pub(super) uncertain: Option<Arc<UncertainReads>>,
}

/// The tables that are [reserved](Transaction::reserve) before they are scanned.
#[derive(Clone, Debug)]
pub(crate) enum Reserves {
    /// With the snapshot of a REPEATABLE READ transaction, they must be unchanged since. A schema change
    /// checks and indexes the newest rows, but later statements read that snapshot.
    All(Option<Timestamp>),
    Only(Vec<u64>),
}

impl Reserves {
    pub(super) fn contains(&self, table: u64) -> bool {
        match self {
            Self::All(_) => true,
            Self::Only(tables) => tables.contains(&table),
        }
    }
}

impl ScanContext {
    pub(crate) fn new(
        reads: Reads,
        high_water: HighWater,
        readers: Arc<Readers>,
        fences: PassedFences,
        reserves: Reserves,
        uncertain: Option<Arc<UncertainReads>>,
    ) -> Self {
        let reading = reads.at().map_or_default(|at| readers.read_at(at).into());
        Self { reads, high_water, readers, reading, fences, reserves, uncertain }
    }

    pub(crate) fn reads(&self) -> &Reads {
        &self.reads
    }

    /// A scan's leader answered. What is read under locks the session has seen when the transaction
    /// ends.
    pub(crate) fn saw(&self, table: u64, at: Timestamp) {
        // A scan of no keys has asked no tablet.
        if at > Timestamp::MIN {
            self.fences.lock().insert((table, matches!(self.reads, Reads::Under(_))));
        }
        if let Reads::At(_) = self.reads {
            self.high_water.raise(at);
            self.reading.get_or_init(|| self.readers.read_at(at));
        }
    }
}
