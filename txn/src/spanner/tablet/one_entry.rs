//! One-entry commit at a tablet's leader ([`crate::spanner::commit::carried`] has the rules).

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{EnvironmentExt, mutants};

use super::leader::Tablet;
use super::leadership::{Leadership, guard};
use super::machine::Undelivered;
use crate::api::{Mutation, TxnError, TxnId, encode};
use crate::failpoints;
use crate::gateway::Node;
use crate::gateway::rpc::Effect;
use crate::spanner::command::{Command, Extras};
use crate::spanner::commit::carried::{Carried, CommittedWrites};
use crate::spanner::commit::participant::Outcomes;
use crate::spanner::requests::Request;

/// A coordinator sends a participant its writes if it has not logged them this long after the commit.
const OVERDUE: Duration = Duration::from_secs(1);

/// What a coordinator's leader knows of the writes that it holds for other tablets.
#[derive(Debug, Default)]
pub(super) struct Deliveries {
    /// Transactions whose writes can be dropped. If the entry that says so is refused, they become overdue.
    delivered: Vec<TxnId>,
    /// Writes may have been added since [`Tablet::deliver`] last found none.
    may_hold_writes: bool,
    is_delivering: bool,
}

impl Deliveries {
    pub(super) fn take_delivered(&mut self) -> Vec<TxnId> {
        std::mem::take(&mut self.delivered)
    }

    /// The applied state holds writes for others.
    pub(super) fn holds_writes(&mut self) {
        self.may_hold_writes = true;
    }

    /// Whether [`Tablet::deliver`] has to run now.
    pub(super) fn begin(&mut self) -> bool {
        let begins = self.may_hold_writes && !self.is_delivering;
        if begins {
            (self.may_hold_writes, self.is_delivering) = (false, true);
        }
        begins
    }

    pub(super) fn is_idle(&self) -> bool {
        !self.may_hold_writes
    }
}

/// How a participant makes its vote durable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Durability {
    /// The coordinator's entry carries the writes.
    Carried,
    /// It logs them, and a link to this coordinator for the next transaction.
    Logged { link: Option<TabletId> },
}

impl Tablet {
    /// Chooses how to vote on writes that may be carried. The transaction holds their locks.
    pub(super) fn durability(
        &self,
        leadership: &Leadership,
        coordinator: TabletId,
        (schema, mutations): (&[(u64, u64)], &[Mutation]),
    ) -> Result<Durability, TxnError> {
        let inner = &self.inner;
        if coordinator >= inner.id
            || !guard(&leadership.participant).use_link(coordinator, inner.env.moment())
        {
            return Ok(Durability::Logged { link: None });
        }
        // Validation reads only the keys that are inserted.
        let inserts = mutations.iter().filter(|it| matches!(it, Mutation::Insert { .. }));
        let keys: Vec<KeyRange> = inserts.map(|it| KeyRange::point(it.key())).collect();
        let view = self.view_of(leadership, &keys)?;
        Ok(if !inner.machine.is_linked(coordinator, &view)? {
            Durability::Logged { link: Some(coordinator) }
        } else if inner.machine.accepts_unlogged((schema, mutations), &view)? {
            Durability::Carried
        } else {
            // The log reports the error, or raises the fence.
            Durability::Logged { link: None }
        })
    }

    /// Fetches and logs what linked coordinators hold for this tablet, before a new leader serves.
    pub(super) async fn recall_links(&self, term: u64) -> Result<(), TxnError> {
        let inner = &self.inner;
        let links = inner.machine.links(&inner.data.snapshot()?)?;
        if links.is_empty() || mutants::is("links-not-recalled") {
            return Ok(());
        }
        let node = &inner.node.upgrade().ok_or_else(|| self.not_leader(None))?;
        let recall = |tablet| {
            ask_unless_gone(node, tablet, Request::Recall { tablet, participant: inner.id, term })
        };
        let recalled: Vec<Vec<CommittedWrites>> =
            try_join_all(links.iter().copied().map(recall)).await?;
        let outcomes = Outcomes { unlogged: recalled.concat(), ..Outcomes::default() };
        if !outcomes.unlogged.is_empty() {
            inner.env.reach(failpoints::RECALLED).await;
        }
        let entry = encode(&Extras { outcomes, unlink: links, ..Extras::default() }.alone())?;
        let applied = async { inner.replica.submit(term, entry.into()).await?.outcome().await };
        applied.await.map(drop).map_err(|_| self.not_leader(None))
    }

    /// Refuses the votes of a participant's earlier leaders, and returns the writes that it may lack.
    pub(crate) async fn recall(
        &self,
        participant: TabletId,
        term: u64,
    ) -> Result<Vec<CommittedWrites>, TxnError> {
        self.command(Command::Recall { participant, term }).await?;
        let view = self.inner.data.snapshot()?;
        // A replica that was removed meanwhile has no records, whatever the tablet holds.
        if !super::is_stored(&view, self.inner.id)? {
            return Err(self.not_leader(None));
        }
        let undelivered = self.inner.machine.undelivered(&view)?;
        Ok(by_tablet(undelivered).remove(&participant).unwrap_or_default())
    }

    /// Logs writes that a coordinator still holds for this tablet.
    pub(crate) async fn accept(&self, unlogged: Vec<CommittedWrites>) -> Result<(), TxnError> {
        let leadership = self.leadership().await?;
        self.log_outcomes(&leadership, Outcomes { unlogged, ..Outcomes::default() }).await
    }

    /// All tablets have logged the writes that a transaction's entry carried.
    pub(crate) fn delivered(&self, txn: TxnId) {
        if let Some(leadership) = self.inner.leadership.borrow().as_ref() {
            guard(&leadership.deliveries).delivered.push(txn);
        }
    }

    /// Drops the writes that were delivered, and sends those that are overdue.
    pub(super) async fn deliver(&self, leadership: &Leadership) {
        let is_done = self.try_to_deliver(leadership).await.unwrap_or(false);
        let mut deliveries = guard(&leadership.deliveries);
        deliveries.is_delivering = false;
        deliveries.may_hold_writes |= !is_done;
    }

    /// Returns whether no writes are left.
    async fn try_to_deliver(&self, leadership: &Leadership) -> Result<bool, TxnError> {
        let inner = &self.inner;
        let node = &inner.node.upgrade().ok_or_else(|| self.not_leader(None))?;
        let mut delivered: BTreeSet<TxnId> =
            guard(&leadership.deliveries).take_delivered().into_iter().collect();
        let mut overdue = inner.machine.undelivered(&inner.data.snapshot()?)?;
        let now = inner.clock.now().earliest;
        overdue.retain(|it| now.since(it.at) >= OVERDUE && !delivered.contains(&it.txn));
        let txns: Vec<TxnId> = overdue.iter().map(|it| it.txn).collect();
        let send = |(tablet, writes)| {
            ask_unless_gone::<()>(node, tablet, Request::Deliver { tablet, writes })
        };
        if join_all(by_tablet(overdue).into_iter().map(send)).await.iter().all(Result::is_ok) {
            delivered.extend(txns);
        }
        if !delivered.is_empty() {
            let extras = Extras { delivered: delivered.into_iter().collect(), ..Extras::default() };
            self.log(leadership, &extras.alone()).await?;
        }
        Ok(!inner.machine.carries(&inner.data.snapshot()?)?)
    }

    /// Removes links that have not been used for a while.
    pub(super) async fn unlink(&self, leadership: &Leadership, idle: Vec<TabletId>) {
        let extras = Extras { unlink: idle.clone(), ..Extras::default() };
        let refused = match self.log(leadership, &extras.alone()).await {
            Ok(_) => None,
            // The entry may be applied yet, so the links stay unusable.
            Err(TxnError::Unknown { .. }) => return,
            Err(_) => Some(self.inner.env.moment()),
        };
        guard(&leadership.participant).unlinked(&idle, refused);
    }
}

fn by_tablet(undelivered: Vec<Undelivered>) -> BTreeMap<TabletId, Vec<CommittedWrites>> {
    let mut writes: BTreeMap<TabletId, Vec<CommittedWrites>> = BTreeMap::new();
    for Undelivered { at, carried, .. } in undelivered {
        for Carried { tablet, mutations, .. } in carried {
            writes.entry(tablet).or_default().push(CommittedWrites { at, mutations });
        }
    }
    writes
}

/// Asks a tablet's leader. A tablet that was merged away or dropped neither holds nor lacks any writes.
async fn ask_unless_gone<T: serde::de::DeserializeOwned + Default + Send>(
    node: &Node,
    tablet: TabletId,
    request: Request,
) -> Result<T, TxnError> {
    match Box::pin(node.ask_leader(tablet, request, Effect::Repeatable)).await {
        Err(_) if node.tablet_map().is_gone(tablet) => Ok(T::default()),
        answer => answer,
    }
}
