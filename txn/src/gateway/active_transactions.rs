//! Numbers a gateway's transactions, and records the tablets in which they have or await locks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, OnceLock};
use std::time::Duration;

use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{Env, Moment};

use super::client_session::ClientSession;
use crate::api::{LockEpoch, Result, TxnError, TxnId, TxnMeta};
use crate::sync::lock;

/// The tablets in which a transaction has requested locks, each with the lock epoch (fencing token)
/// that the tablet returned when it first granted the transaction a lock. `None` if the tablet has
/// granted none yet.
#[derive(Debug, Default)]
pub(crate) struct LockEpochs(Mutex<BTreeMap<TabletId, Option<LockEpoch>>>);

impl LockEpochs {
    pub(crate) fn get(&self, tablet: TabletId) -> Option<LockEpoch> {
        lock(&self.0).get(&tablet).copied().flatten()
    }

    /// Records that a tablet has granted locks. Fails if `epoch` differs from the lock epoch of the
    /// tablet's first grant, which means that the transaction has lost its earlier locks there.
    pub(super) fn on_grant(&self, tablet: TabletId, epoch: LockEpoch) -> Result<()> {
        let first = *lock(&self.0).entry(tablet).or_default().get_or_insert(epoch);
        if first == epoch { Ok(()) } else { Err(TxnError::Conflict) }
    }

    /// Records that the transaction is about to request locks in a tablet.
    pub(crate) fn enlist(&self, tablet: TabletId) {
        lock(&self.0).entry(tablet).or_default();
    }

    /// Forgets the lock epoch of lost locks, so that the tablet can grant new ones.
    pub(super) fn reset(&self, tablet: TabletId) {
        lock(&self.0).insert(tablet, None);
    }

    /// The tablets that were asked for locks, including those that have not responded.
    pub(crate) fn requested(&self) -> BTreeSet<TabletId> {
        lock(&self.0).keys().copied().collect()
    }

    pub(crate) fn granted(&self) -> BTreeMap<TabletId, LockEpoch> {
        lock(&self.0).iter().filter_map(|(tablet, epoch)| Some((*tablet, (*epoch)?))).collect()
    }
}

/// What heartbeats and the deadlock detector need to know of a transaction.
#[derive(Debug)]
pub(crate) struct Active {
    pub(super) meta: TxnMeta,
    pub(super) env: Env,
    pub(super) held: Arc<LockEpochs>,
    pub(super) session: OnceLock<Arc<ClientSession>>,
    progress: Mutex<Progress>,
}

#[derive(Debug)]
struct Progress {
    /// The requests that may be waiting for another transaction, and when each began.
    in_flight: Vec<(TabletId, Moment)>,
    last_response: Moment,
    /// False once the commit or rollback has begun.
    is_open: bool,
}

/// Lists a request as in flight until it is dropped.
#[derive(Debug)]
pub(super) struct InFlight {
    pub(super) txn: Arc<Active>,
    pub(super) tablet: TabletId,
    pub(super) began: Moment,
}

impl Drop for InFlight {
    fn drop(&mut self) {
        let Progress { in_flight, last_response, .. } = &mut *lock(&self.txn.progress);
        *last_response = self.txn.env.moment();
        if let Some(own) = in_flight.iter().position(|it| *it == (self.tablet, self.began)) {
            in_flight.swap_remove(own);
        }
    }
}

impl Active {
    pub(super) fn send_to(self: &Arc<Self>, tablet: TabletId) -> InFlight {
        let began = self.env.moment();
        lock(&self.progress).in_flight.push((tablet, began));
        InFlight { txn: Arc::clone(self), tablet, began }
    }

    pub(super) fn awaited_tablets(&self) -> BTreeSet<TabletId> {
        lock(&self.progress).in_flight.iter().map(|(tablet, _)| *tablet).collect()
    }

    /// When the oldest request in flight was first sent.
    pub(super) fn oldest_request(&self) -> Option<Moment> {
        lock(&self.progress).in_flight.iter().map(|(_, began)| *began).min()
    }

    pub(super) fn is_open(&self) -> bool {
        lock(&self.progress).is_open
    }

    /// Records that the commit or rollback begins. Returns false if one has begun before.
    pub(super) fn close(&self) -> bool {
        std::mem::take(&mut lock(&self.progress).is_open)
    }

    /// For how long the transaction has had no request in flight, and its session no statement.
    pub(super) fn idle_time(&self, now: Moment) -> Duration {
        let statement = self.session.get().and_then(|it| it.last_active(now));
        let progress = lock(&self.progress);
        let request = if progress.in_flight.is_empty() { progress.last_response } else { now };
        now.since(statement.map_or(request, |it| it.max(request)))
    }
}

#[derive(Debug)]
pub(crate) struct ActiveTransactions {
    gateway: NodeId,
    next_number: AtomicU64,
    /// Lock order: take this mutex before any inside an [`Active`].
    all: Mutex<BTreeMap<TxnId, Arc<Active>>>,
}

impl ActiveTransactions {
    pub(super) fn new(gateway: NodeId, first_number: u64) -> Self {
        Self { gateway, next_number: AtomicU64::new(first_number), all: Mutex::default() }
    }

    pub(crate) fn next_id(&self) -> TxnId {
        TxnId { gateway: self.gateway, number: self.next_number.fetch_add(1, Ordering::Relaxed) }
    }

    pub(super) fn add(&self, meta: TxnMeta, env: &Env) -> Arc<Active> {
        let progress =
            Progress { in_flight: Vec::new(), last_response: env.moment(), is_open: true }.into();
        let (held, session) = Default::default();
        let active = Arc::new(Active { meta, env: Arc::clone(env), held, session, progress });
        lock(&self.all).insert(meta.id, Arc::clone(&active));
        active
    }

    pub(super) fn get(&self, txn: TxnId) -> Option<Arc<Active>> {
        lock(&self.all).get(&txn).cloned()
    }

    pub(super) fn all(&self) -> Vec<Arc<Active>> {
        lock(&self.all).values().cloned().collect()
    }

    pub(super) fn remove(&self, txn: TxnId) {
        lock(&self.all).remove(&txn);
    }

    /// The transactions that an open one has started and waits for, such as that of `nextval`. They
    /// have inherited its age.
    pub(super) fn helpers_of(&self, txn: TxnMeta) -> Vec<TxnId> {
        let all = lock(&self.all);
        let later = all.range(txn.id..).map(|(_, it)| it.meta).filter(|it| it.id != txn.id);
        later.filter(|it| it.age.first == txn.age.first).map(|it| it.id).collect()
    }

    /// For each tablet, the transactions that may have locks in it, or have awaited its response for
    /// at least `waited`.
    pub(crate) fn by_tablet(
        &self,
        now: Moment,
        waited: Duration,
    ) -> BTreeMap<TabletId, Vec<TxnId>> {
        let mut found: BTreeMap<_, Vec<_>> = BTreeMap::new();
        for (txn, active) in lock(&self.all).iter() {
            let (mut tablets, progress) = (active.held.requested(), lock(&active.progress));
            let slow = progress.in_flight.iter().filter(|(_, began)| now.since(*began) >= waited);
            tablets.extend(slow.map(|(tablet, _)| *tablet));
            tablets.into_iter().for_each(|tablet| found.entry(tablet).or_default().push(*txn));
        }
        found
    }
}
