//! What a node knows without asking another, for diagnosis during an outage. It may be outdated.

use meridian_replication::TabletDescriptor;
use meridian_storage::{Direction, KeyRange};

use super::Node;
use crate::api::{Row, TxnError};
use crate::tablets::map::{DirectoryRow, directory_range};

impl Node {
    /// The committed rows that this node's replicas have applied in a range; none without a replica.
    ///
    /// # Errors
    /// When the data cannot be read.
    pub fn local_rows(&self, range: &KeyRange) -> Result<Vec<Row>, TxnError> {
        let (view, at) = (self.storage().data.snapshot()?, self.clock().now().earliest);
        let rows = view.scan(range, at, Direction::Forward)?;
        Ok(rows
            .map(|row| row.map(|it| Row { key: it.key, ts: it.ts, value: it.value }))
            .collect::<Result<_, _>>()?)
    }

    /// All tablets, from the cached tablet map and the local replica of the system tablet.
    #[must_use]
    pub fn known_tablets(&self) -> Vec<TabletDescriptor> {
        // If the data cannot be read, the node's state says so.
        let rows = self.local_rows(&directory_range()).unwrap_or_default();
        let mut all = self
            .tablet_map()
            .with(rows.iter().filter_map(|row| DirectoryRow::decode(&row.value).ok()));
        all.iter_mut().for_each(|tablet| self.engine().locate(tablet));
        all
    }

    /// Why the node works with none of its peers, if it knows a reason.
    #[must_use]
    pub fn isolation(&self) -> Option<String> {
        self.admission().isolation()
    }
}
