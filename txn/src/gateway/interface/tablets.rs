//! Looking up, creating and changing tablets.

use meridian_replication::{PlacementChange, TabletDescriptor};
use meridian_storage::{KeyRange, KeyType, NodeId, Order, TabletId};

use crate::api::{Age, Result, TxnError};
use crate::gateway::{Node, admin, tablet_map};
use crate::tablets::map::directory_delete;

impl Node {
    /// The tablets that cover `range`, in key order. While the cached tablet map has a gap there,
    /// as it does just after a split, this refreshes the map and waits.
    ///
    /// # Errors
    /// [`TxnError::NoSuchTablet`] if the table has no tablets; another error if the tablet map
    /// cannot be read.
    pub async fn tablets(&self, range: &KeyRange) -> Result<Vec<TabletDescriptor>> {
        let found = tablet_map::find_tablets(self, range).await;
        match self.tablet_map.abandoned(range) {
            Some((table, at)) => Err(TxnError::SchemaChanged { table, at }),
            None => found,
        }
    }

    /// Refreshes this node's cached tablet map from the system tablet.
    ///
    /// # Errors
    /// When the system tablet can't be read.
    pub async fn refresh_directory(&self) -> Result<()> {
        self.tablet_map.learn_scanned(tablet_map::read_rows(self).await?);
        Ok(())
    }

    /// Allocates an unused tablet id.
    ///
    /// # Errors
    /// When the system tablet can't be written.
    pub async fn new_tablet_id(&self) -> Result<TabletId> {
        self.new_tablet_id_for(None).await
    }

    /// As [`Self::new_tablet_id`], with the wound-wait priority of the calling transaction. Without
    /// that priority, a caller that holds locks could deadlock with a transaction that has locked
    /// the id counter.
    ///
    /// # Errors
    /// When the system tablet can't be written.
    pub async fn new_tablet_id_for(&self, waiter: Option<Age>) -> Result<TabletId> {
        tablet_map::take_tablet_id(self, waiter, |id| id, |_| Ok(None)).await
    }

    /// As [`Self::new_tablet_id_for`], for an object that never gets a tablet, such as a view. The id gets a
    /// tombstone in the tablet map at once, because refreshes of the map cannot skip ids without a row.
    ///
    /// # Errors
    /// When the system tablet can't be written.
    pub async fn new_object_id(&self, waiter: Option<Age>) -> Result<TabletId> {
        // Calvin would treat the write as a change of tablets, which delays other transactions.
        let is_listed = self.engine.layout.plans_tablets();
        let tombstone = |id| is_listed.then(|| directory_delete(id)).transpose();
        tablet_map::take_tablet_id(self, waiter, |id| id, tombstone).await
    }

    /// Creates and opens the first tablet of a new root table (one that is not interleaved in
    /// another). [`new_table`](crate::new_table) derives the table's id from the tablet's id. The
    /// tablet is provisional. To keep it, the calling transaction must lock the tablet's row in the
    /// tablet map ([`directory_key`]), overwrite the row with [`directory_put`], and commit.
    /// Otherwise a background task removes the tablet.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when the nodes can't satisfy the placement.
    ///
    /// [`directory_key`]: crate::directory_key
    /// [`directory_put`]: crate::directory_put
    pub async fn plan_tablet(
        &self,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor> {
        self.plan_tablet_for(None, root_key, change).await
    }

    /// Builds the descriptor of a new tablet from the default placement with `change` applied. This
    /// node is the preferred leader, unless the placement requires another region.
    ///
    /// # Errors
    /// [`TxnError::Refused`] if the nodes cannot satisfy the placement.
    pub fn new_tablet(
        &self,
        id: TabletId,
        range: KeyRange,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor> {
        tablet_map::new_tablet(self, id, range, root_key, change)
    }

    /// As [`Self::plan_tablet`], with the wound-wait priority of the calling transaction.
    /// [`Self::new_tablet_id_for`] explains why the priority is needed.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when the nodes can't satisfy the placement.
    pub async fn plan_tablet_for(
        &self,
        waiter: Option<Age>,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor> {
        tablet_map::plan_tablet(self, waiter, root_key, change).await
    }

    /// Opens the replicas of a new tablet that the tablet map already lists, and waits until the
    /// tablet has a leader.
    ///
    /// # Errors
    /// If no majority could be opened in time. The nodes will still find the tablet in the map, and
    /// open it later.
    pub async fn ensure_tablet(&self, descriptor: &TabletDescriptor) -> Result<()> {
        self.engine.layout.ensure_tablet(self, descriptor).await
    }

    /// Splits a tablet before `key`, waits until the tablet that begins at `key` has a leader, and
    /// returns that tablet. The boundary is marked as a manual split, even if it existed before.
    /// Automatic merges keep such a boundary; only [`Node::merge`] removes it.
    ///
    /// # Errors
    /// [`TxnError::Refused`] if the split would separate a root row from its interleaved rows.
    pub async fn split(&self, key: Vec<u8>) -> Result<TabletId> {
        admin::split(self, key, true).await
    }

    /// Makes `node` the preferred leader of a tablet, transfers leadership to it, and waits until
    /// it leads.
    ///
    /// # Errors
    /// [`TxnError::Refused`] if the node is no voter, or the placement requires another region;
    /// [`TxnError::Unavailable`] if the transfer times out.
    pub async fn transfer_leader(&self, tablet: TabletId, node: NodeId) -> Result<()> {
        let descriptor = admin::look_up(self, tablet).await?;
        self.engine.layout.transfer_leader(self, descriptor, node).await
    }

    /// Moves a tablet's replica to node `to`, and waits until the move is complete. Calvin stores a
    /// tablet on all nodes of one partition, so there the whole tablet moves to the partition of
    /// `to`, and gets a new id.
    ///
    /// # Errors
    /// [`TxnError::Refused`] if `from` has no replica, `to` already has one, or the placement
    /// excludes `to`.
    pub async fn move_replica(&self, tablet: TabletId, from: NodeId, to: NodeId) -> Result<()> {
        self.engine.layout.move_replica(self, tablet, from, to).await
    }

    /// Merges a tablet with its right neighbour in the same root table, and returns the merged
    /// tablet.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when it has no such neighbour.
    pub async fn merge(&self, tablet: TabletId) -> Result<TabletId> {
        admin::merge(self, tablet).await
    }

    /// Splits at both ends of a range, and changes the placement of the tablets in between. Returns
    /// the ids of those tablets once they have recorded the new placement; their replicas move
    /// afterwards. Calvin splits, but ignores the placement.
    ///
    /// # Errors
    /// [`TxnError::Refused`] if the nodes cannot satisfy the placement. Nothing is changed then.
    pub async fn place(&self, range: &KeyRange, change: PlacementChange) -> Result<Vec<TabletId>> {
        admin::place(self, range, change).await
    }
}
