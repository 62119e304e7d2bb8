//! Looks tablets up in this node's copy of the tablet map, refreshes that copy, and adds new
//! tablets.

use meridian_replication::{Generation, PlacementChange, TabletDescriptor};
use meridian_storage::{KeyRange, KeyType, Order, TabletId};
use meridian_truetime::Timestamp;

use super::Node;
use super::routing::{PATIENCE, PAUSE};
use crate::api::{Age, Mutation, ReadAt, ReadSet, ScanRequest, TxnError, decode, encode};
use crate::tablets::map::{
    DirectoryRow, SYSTEM_TABLET, abandoned_table, directory_key, directory_range, membership_key,
    new_table, table_of, table_range, tablet_counter_key,
};
use crate::tablets::placement::Current;

impl Node {
    /// The tablets that cover `range`, in the order of their keys. Asks the directory when this
    /// node's copy of it leaves a gap, for as long as there is one: a tablet that was just split off
    /// is entered a moment later.
    ///
    /// # Errors
    /// [`TxnError::NoSuchTablet`] when the table has no tablet at all, or the directory can't be
    /// read.
    pub async fn tablets(&self, range: &KeyRange) -> Result<Vec<TabletDescriptor>, TxnError> {
        let found = self.find_tablets(range).await;
        match self.tablet_map().abandoned(range) {
            Some((table, at)) => Err(TxnError::SchemaChanged { table, at }),
            None => found,
        }
    }

    /// The tablet that holds a transaction's anchor, also if its table is abandoned.
    pub(crate) async fn coordinator_of(&self, anchor: &[u8]) -> Result<TabletId, TxnError> {
        let found = self.find_tablets(&KeyRange::point(anchor)).await?;
        found.first().map(|it| it.id).ok_or(TxnError::NoSuchTablet { tablet: TabletId::new(0) })
    }

    async fn find_tablets(&self, range: &KeyRange) -> Result<Vec<TabletDescriptor>, TxnError> {
        let deadline = self.retry_deadline(PATIENCE);
        let mut pause = PAUSE.0;
        loop {
            if let Some(found) = self.tablet_map().covering(range) {
                return Ok(found);
            }
            self.refresh_directory().await?;
            if let Some(found) = self.tablet_map().covering(range) {
                return Ok(found);
            }
            let gap = TxnError::NoSuchTablet { tablet: TabletId::new(0) };
            if !self.tablet_map().touches(&table_of(range)) {
                return Err(gap);
            }
            self.pause(pause, deadline, gap).await?;
            pause = (pause * 2).min(PAUSE.1);
        }
    }

    /// Reads the directory's rows into this node's copy.
    ///
    /// # Errors
    /// When the system tablet can't be read.
    pub async fn refresh_directory(&self) -> Result<(), TxnError> {
        let rows = self.directory_rows().await?;
        self.tablet_map().learn(rows.into_iter().map(|(_, row)| row));
        Ok(())
    }

    /// The directory's rows, each with its version. Also refreshes the membership.
    pub(crate) async fn directory_rows(&self) -> Result<Vec<(Timestamp, DirectoryRow)>, TxnError> {
        let mut range = KeyRange { start: membership_key(), ..directory_range() };
        let mut rows = Vec::new();
        let mut at = self.engine().map_read(self);
        loop {
            let scan = ScanRequest { range: range.clone(), at, limit: u64::MAX, reverse: false };
            let page = self.scan(SYSTEM_TABLET, scan).await?;
            for row in &page.rows {
                if row.key == membership_key() {
                    self.adopt(decode(&row.value)?)?;
                } else if let Some(table) = abandoned_table(&row.key) {
                    self.tablet_map().abandon(table, row.ts);
                } else {
                    rows.push((row.ts, DirectoryRow::decode(&row.value)?));
                }
            }
            let Some(last) = page.rows.last().filter(|_| page.more) else {
                return Ok(rows);
            };
            range.start.clone_from(&last.key);
            range.start.push(0);
            at = ReadAt::Exact(page.at);
        }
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
        let placement = self.default_placement().with(change);
        let current = Current { voters: &[], read_only: &[], preferred_leader: self.id() };
        let (target, preferred_leader) = self.allocate(&placement, current)?;
        let mut descriptor = TabletDescriptor {
            id,
            generation: Generation::FIRST,
            range,
            sticky: false,
            root_key,
            voters: target.voters,
            read_only: target.read_only,
            preferred_leader,
            placement,
        };
        self.engine().locate(&mut descriptor);
        Ok(descriptor)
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
        self.take_tablet_id(waiter, |id| id, |_| Ok(None)).await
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
        let planned = |id| {
            let range = table_range(new_table(id));
            self.new_tablet(id, range, root_key.clone(), change.clone())
        };
        let plans = self.engine().plans_tablets();
        let id = self.take_tablet_id(
            waiter,
            |id| id,
            |id| {
                if !plans {
                    // There is nothing to open: the transaction's own row makes the tablet.
                    return Ok(None);
                }
                let (descriptor, since) = (planned(id)?, self.clock().now().latest);
                let row = DirectoryRow::Planned { descriptor, since };
                Ok(Some(Mutation::Put { key: directory_key(id), value: encode(&row)? }))
            },
        );
        let descriptor = planned(id.await?)?;
        self.tablet_map().learn([DirectoryRow::Live(descriptor.clone())]);
        self.ensure_tablet(&descriptor).await?;
        Ok(descriptor)
    }

    /// Takes a tablet id, together with another change: the one that `choose` makes of the least that is free.
    pub(crate) async fn take_tablet_id(
        &self,
        waiter: Option<Age>,
        choose: impl Fn(TabletId) -> TabletId + Send + Sync,
        with: impl Fn(TabletId) -> Result<Option<Mutation>, TxnError> + Send + Sync,
    ) -> Result<TabletId, TxnError> {
        let deadline = self.retry_deadline(PATIENCE);
        let key = tablet_counter_key();
        let mut pause = PAUSE.0;
        loop {
            let (at, rows) =
                self.get(SYSTEM_TABLET, vec![key.clone()], ReadAt::Unconfirmed).await?;
            let row = rows.into_iter().next().flatten();
            let next = match &row {
                Some(row) => decode::<u64>(&row.value)?,
                None => SYSTEM_TABLET.get() + 1,
            };
            let next = choose(TabletId::new(next)).get();
            let seen = (key.clone(), row.map(|row| row.ts));
            let reads = ReadSet { at, keys: vec![seen], ranges: Vec::new() };
            let mut changes = vec![Mutation::Put { key: key.clone(), value: encode(&(next + 1))? }];
            changes.extend(with(TabletId::new(next))?);
            match self.write_system_for(waiter, reads, changes).await {
                Ok(_) => return Ok(TabletId::new(next)),
                // An id that was perhaps taken is lost.
                Err(error @ (TxnError::Conflict | TxnError::Unknown { .. })) => {
                    self.pause(pause, deadline, error).await?;
                    pause = (pause * 2).min(PAUSE.1);
                }
                Err(error) => return Err(error),
            }
        }
    }

    /// Whether the table that `key` is of has no tablets any more.
    pub(crate) async fn is_dropped(&self, key: &[u8]) -> bool {
        let table = table_of(&KeyRange::point(key));
        self.refresh_directory().await.is_ok() && !self.tablet_map().touches(&table)
    }

    /// The one tablet that holds `key`.
    pub(crate) async fn tablet_of(&self, key: &[u8]) -> Result<TabletDescriptor, TxnError> {
        let found = self.tablets(&KeyRange::point(key)).await?;
        found.into_iter().next().ok_or(TxnError::NoSuchTablet { tablet: TabletId::new(0) })
    }
}
