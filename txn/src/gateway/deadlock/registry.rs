//! The requests that are blocked at one node.

use std::collections::BTreeMap;
use std::fmt;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};

use meridian_storage::NodeId;
use meridian_truetime::Moment;
use tokio::sync::{Notify, mpsc};

use super::search::{Edge, Party, Request, Resource, Verdict};
use crate::api::{Age, ConflictCause};
use crate::sync::lock;

/// Those that a request waits for at present.
#[derive(Debug, Default)]
pub(crate) struct Blockers {
    pub(crate) parties: Vec<Party>,
    /// See [`Request::is_queued`].
    pub(crate) is_queued: bool,
}

impl Blockers {
    pub(crate) fn holders(parties: impl IntoIterator<Item = Party>) -> Self {
        Self { parties: parties.into_iter().collect(), is_queued: false }
    }
}

struct Blocked {
    age: Age,
    resource: Resource,
    since: Moment,
    blockers: Box<dyn Fn() -> Blockers + Send + Sync>,
    verdicts: mpsc::UnboundedSender<Verdict>,
}

#[derive(Default)]
pub(crate) struct WaitRegistry {
    /// By waiter and request id. No other mutex is taken while this one is held.
    blocked: Mutex<BTreeMap<(Party, u64), Arc<Blocked>>>,
    next_id: AtomicU64,
    pub(super) added: Notify,
}

impl fmt::Debug for WaitRegistry {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("WaitRegistry").finish_non_exhaustive()
    }
}

/// Keeps a request in the registry until it is dropped.
pub(crate) struct Registration<'r> {
    registry: &'r WaitRegistry,
    key: (Party, u64),
    verdicts: mpsc::UnboundedReceiver<Verdict>,
}

impl Registration<'_> {
    pub(crate) async fn verdict(&mut self) -> Verdict {
        match self.verdicts.recv().await {
            Some(verdict) => verdict,
            None => std::future::pending().await,
        }
    }

    /// Waits until the request has to fail. For requests that can neither overtake nor wound.
    pub(crate) async fn deadlock(mut self) -> ConflictCause {
        loop {
            if let Verdict::Abort(cycle) = self.verdict().await {
                return ConflictCause::Deadlock(cycle);
            }
        }
    }
}

impl Drop for Registration<'_> {
    fn drop(&mut self) {
        let _removed = lock(&self.registry.blocked).remove(&self.key);
    }
}

impl WaitRegistry {
    pub(crate) fn register(
        &self,
        (waiter, age): (Party, Age),
        resource: Resource,
        since: Moment,
        blockers: impl Fn() -> Blockers + Send + Sync + 'static,
    ) -> Registration<'_> {
        let key = (waiter, self.next_id.fetch_add(1, Ordering::Relaxed));
        let ((sender, verdicts), blockers) = (mpsc::unbounded_channel(), Box::new(blockers));
        let blocked = Blocked { age, resource, since, blockers, verdicts: sender };
        lock(&self.blocked).insert(key.clone(), Arc::new(blocked));
        self.added.notify_one();
        Registration { registry: self, key, verdicts }
    }

    pub(super) fn is_empty(&self) -> bool {
        lock(&self.blocked).is_empty()
    }

    /// The parties with a request that began to wait at a selected time.
    pub(crate) fn waiters(&self, select: impl Fn(Moment) -> bool) -> Vec<Party> {
        let all = lock(&self.blocked);
        all.iter().filter(|(_, it)| select(it.since)).map(|((party, _), _)| party.clone()).collect()
    }

    /// When the oldest of a party's requests began to wait.
    pub(crate) fn since(&self, waiter: &Party) -> Option<Moment> {
        let own = (waiter.clone(), 0)..=(waiter.clone(), u64::MAX);
        lock(&self.blocked).range(own).map(|(_, it)| it.since).min()
    }

    pub(crate) fn edges_from(&self, waiter: &Party, node: NodeId) -> Vec<Edge> {
        let own = (waiter.clone(), 0)..=(waiter.clone(), u64::MAX);
        let own: Vec<_> =
            lock(&self.blocked).range(own).map(|((_, id), it)| (*id, Arc::clone(it))).collect();
        let edges = own.into_iter().flat_map(|(id, blocked)| {
            let Blockers { parties, is_queued } = (blocked.blockers)();
            let request = Some(Request {
                id,
                age: blocked.age,
                resource: blocked.resource.clone(),
                is_queued,
            });
            let edge = move |to| Edge { from: waiter.clone(), to, node, request: request.clone() };
            parties.into_iter().map(edge)
        });
        edges.collect()
    }

    /// Delivers a verdict, unless the request has stopped waiting.
    pub(super) fn resolve(&self, request: u64, verdict: Verdict) {
        if let Some((_, blocked)) = lock(&self.blocked).iter().find(|((_, id), _)| *id == request) {
            let _ = blocked.verdicts.send(verdict);
        }
    }
}
