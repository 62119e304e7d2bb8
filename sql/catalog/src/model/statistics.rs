//! The statistics that ANALYZE collects. They affect plans, never results.

use std::collections::BTreeMap;
use std::sync::Arc;

/// How many rows a table had when it was counted, and how many different values its columns.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Statistics {
    /// The rows.
    pub rows: u64,
    /// The different values, about, by the columns' ids; of columns that keys begin with or hold.
    pub distinct: BTreeMap<u32, u64>,
}

/// Those of all tables that were counted, by their ids.
pub(crate) type Counted = BTreeMap<u64, Arc<Statistics>>;
