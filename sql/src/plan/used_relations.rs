//! Collects the table locks that a statement needs, while its names are resolved.

use std::collections::BTreeMap;
use std::sync::{Mutex, PoisonError};

use meridian_txn::{FIRST_USER_TABLE, TableMode};

use super::Scope;

/// The strongest mode for each table, view and sequence.
#[derive(Debug, Default)]
pub(crate) struct UsedRelations(Mutex<BTreeMap<u64, TableMode>>);

impl UsedRelations {
    pub(crate) fn take(&self) -> BTreeMap<u64, TableMode> {
        std::mem::take(&mut self.0.lock().unwrap_or_else(PoisonError::into_inner))
    }
}

impl Scope {
    pub(crate) fn uses(&self, relation: u64, mode: TableMode) {
        let Some(used) = self.used.as_ref().filter(|_| relation >= FIRST_USER_TABLE) else {
            return;
        };
        let mut modes = used.0.lock().unwrap_or_else(PoisonError::into_inner);
        modes.entry(relation).and_modify(|it| *it = mode.max(*it)).or_insert(mode);
    }
}
