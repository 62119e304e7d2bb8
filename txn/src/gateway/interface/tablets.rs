//! Looking up, creating and changing tablets.

use meridian_replication::{PlacementChange, TabletDescriptor};
use meridian_storage::{KeyRange, KeyType, NodeId, Order, TabletId};

use crate::api::{Age, TxnError};
use crate::gateway::{Node, admin, tablet_map};

impl Node {
    /// The tablets that cover `range`, in the order of their keys. Asks the directory when this
    /// node's copy of it leaves a gap, for as long as there is one: a tablet that was just split off
    /// is entered a moment later.
    ///
    /// # Errors
    /// [`TxnError::NoSuchTablet`] when the table has no tablet at all, or the directory can't be
    /// read.
    pub async fn tablets(&self, range: &KeyRange) -> Result<Vec<TabletDescriptor>, TxnError> {
        let found = tablet_map::find_tablets(self, range).await;
        match self.tablet_map.abandoned(range) {
            Some((table, at)) => Err(TxnError::SchemaChanged { table, at }),
            None => found,
        }
    }

    /// Reads the directory's rows into this node's copy.
    ///
    /// # Errors
    /// When the system tablet can't be read.
    pub async fn refresh_directory(&self) -> Result<(), TxnError> {
        let rows = tablet_map::read_rows(self).await?;
        self.tablet_map.learn(rows.into_iter().map(|(_, row)| row));
        Ok(())
    }

    /// Takes a tablet id that was never used.
    ///
    /// # Errors
    /// When the system tablet can't be written.
    pub async fn new_tablet_id(&self) -> Result<TabletId, TxnError> {
        self.new_tablet_id_for(None).await
    }

    /// As [`Self::new_tablet_id`], for a transaction of this age. Without its age, a transaction
    /// that holds locks can deadlock with one that locks a span of the system tablet.
    ///
    /// # Errors
    /// When the system tablet can't be written.
    pub async fn new_tablet_id_for(&self, waiter: Option<Age>) -> Result<TabletId, TxnError> {
        tablet_map::take_tablet_id(self, waiter, |id| id, |_| Ok(None)).await
    }

    /// Makes the first tablet of a new root table, whose id is [`new_table`] of the tablet's; it serves
    /// when this returns. It goes away by itself unless a transaction that has locked its row
    /// ([`directory_key`]) makes that a live one ([`directory_put`]).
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
    ) -> Result<TabletDescriptor, TxnError> {
        self.plan_tablet_for(None, root_key, change).await
    }

    /// A new tablet: where its replicas go follows from the cluster's default placement with a
    /// change made to it, and from this node, which leads unless the placement says otherwise.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when the nodes can't satisfy it.
    pub fn new_tablet(
        &self,
        id: TabletId,
        range: KeyRange,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor, TxnError> {
        tablet_map::new_tablet(self, id, range, root_key, change)
    }

    /// As [`Self::plan_tablet`], for a transaction of this age (see [`Self::new_tablet_id_for`]).
    ///
    /// # Errors
    /// [`TxnError::Refused`] when the nodes can't satisfy the placement.
    pub async fn plan_tablet_for(
        &self,
        waiter: Option<Age>,
        root_key: Vec<(KeyType, Order)>,
        change: PlacementChange,
    ) -> Result<TabletDescriptor, TxnError> {
        tablet_map::plan_tablet(self, waiter, root_key, change).await
    }

    /// Opens the replicas of a new tablet that the directory has, and waits until it serves.
    ///
    /// # Errors
    /// When no majority of its replicas could be opened in time. The nodes find the tablet in the
    /// directory and open it later by themselves.
    pub async fn ensure_tablet(&self, descriptor: &TabletDescriptor) -> Result<(), TxnError> {
        self.engine.layout.ensure_tablet(self, descriptor).await
    }

    /// Splits the tablet that holds `key` in front of it, where a directory must begin; the new
    /// tablet that begins there, which serves when this returns. What is split here stays so until
    /// [`Node::merge`]; that goes for a tablet that begins there already, too.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when no directory can begin there.
    pub async fn split(&self, key: Vec<u8>) -> Result<TabletId, TxnError> {
        admin::split(self, key, true).await
    }

    /// Hands a tablet's leadership to the replica on `node`, and returns when that leads. It keeps
    /// it from then on, as far as it can.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when no voter is there, or the placement wants another region to lead;
    /// [`TxnError::Unavailable`] when it doesn't take over in time.
    pub async fn transfer_leader(&self, tablet: TabletId, node: NodeId) -> Result<(), TxnError> {
        let descriptor = admin::look_up(self, tablet).await?;
        self.engine.layout.transfer_leader(self, descriptor, node).await
    }

    /// Moves a tablet's replica from one node to another, and returns when it is there. Where input is
    /// sequenced, it moves into that node's partition in all regions, and gets a new id.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when there is none to be moved, or one is there already, or the
    /// placement forbids the new place.
    pub async fn move_replica(
        &self,
        tablet: TabletId,
        from: NodeId,
        to: NodeId,
    ) -> Result<(), TxnError> {
        self.engine.layout.move_replica(self, tablet, from, to).await
    }

    /// Merges a tablet with its right neighbour of the same root table; the tablet that is left.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when it has no such neighbour.
    pub async fn merge(&self, tablet: TabletId) -> Result<TabletId, TxnError> {
        admin::merge(self, tablet).await
    }

    /// Changes where the replicas of a range's tablets should be, after splitting at the range's
    /// ends. Returns when every tablet knows; the replicas move then.
    ///
    /// # Errors
    /// [`TxnError::Refused`] when the nodes can't satisfy it; nothing is changed then.
    pub async fn place(
        &self,
        range: &KeyRange,
        change: PlacementChange,
    ) -> Result<Vec<TabletId>, TxnError> {
        admin::place(self, range, change).await
    }
}
