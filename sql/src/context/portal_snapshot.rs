//! Hides from a portal's query what its transaction has written since Bind, as PostgreSQL does.

use std::sync::Arc;

use meridian_txn::{Changes, OwnWrites};

use super::StatementContext;

/// What a session's transaction had done when a portal was bound.
#[derive(Debug)]
#[non_exhaustive]
pub struct PortalSnapshot {
    /// `None` if no read-write transaction had begun.
    writes: Option<OwnWrites>,
    write_count: u64,
    catalog_edits: u64,
}

impl StatementContext {
    pub(crate) fn portal_snapshot(&self) -> PortalSnapshot {
        PortalSnapshot {
            writes: self.block_txn().map(|txn| txn.own_writes()),
            write_count: self.checkpoint().writes,
            catalog_edits: self.catalog_edits(),
        }
    }

    /// The writes that the portal's query sees, if those are not the current ones.
    pub(crate) fn writes_seen_by(&self, portal: PortalSnapshot) -> Option<OwnWrites> {
        let has_written = self.block_txn()?.write_count() != portal.write_count;
        // After a schema change, the plan may read an index or a copy of a table that later writes have filled.
        let has_same_schema = self.catalog_edits() == portal.catalog_edits;
        (has_written && has_same_schema)
            .then(|| portal.writes.unwrap_or_else(|| Arc::new(Changes::new()).into()))
    }

    /// Gives the statement that has just begun the result of [`Self::writes_seen_by`].
    pub(crate) fn set_portal_writes(&mut self, writes: Option<OwnWrites>) {
        self.frame.portal_writes = writes;
    }

    pub(crate) fn portal_writes(&self) -> Option<&OwnWrites> {
        self.frame.portal_writes.as_ref()
    }

    fn catalog_edits(&self) -> u64 {
        self.block.as_ref().map_or(0, |block| block.catalog_edits)
    }
}
