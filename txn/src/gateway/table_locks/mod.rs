//! PostgreSQL's table locks.
//!
//! Every node has a [`queue`]. The weak modes, which queries and writes take, are compatible with
//! each other, so a session takes them only at its own node and sends no message. It takes any other
//! mode at all nodes. While one node refuses, it holds the lock at none and is queued at all.
//!
//! These locks decide who waits; no guarantee depends on them. They are kept in memory, and a node
//! that does not answer is left out.

pub(crate) mod queue;
pub(crate) mod service;
pub(super) mod shared;

use std::pin::pin;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::future::select;
use futures::stream::FuturesUnordered;
use meridian_storage::NodeId;
use meridian_truetime::EnvironmentExt;
use tokio::sync::oneshot;

use self::queue::{Claim, Ticket};
use self::service::{Answer, RENEWAL, Step};
use self::shared::SharedQueue;
use super::client_session::ClientSession;
use super::requests::Request;
use super::transaction::state::Wait;
use super::{Node, rpc, tick_after};
use crate::api::{Age, ConflictCause, Result, TableMode, TxnError};
use crate::sync::lock;
use crate::tablets::map::SYSTEM_TABLET;
use crate::waits::{Cause, Span};

/// How long a node may take to answer, beyond its wait and two round trips.
const TIMEOUT: Duration = Duration::from_secs(1);

/// The table locks of one session. Dropping it releases them.
#[derive(Debug)]
pub struct TableLocks {
    node: Weak<Node>,
    session: Arc<ClientSession>,
    /// In the order in which they were taken.
    held: Mutex<Vec<Guard>>,
    requests: AtomicU64,
}

/// Withdraws a claim when it is dropped.
#[derive(Debug)]
struct Guard {
    node: Weak<Node>,
    queue: Arc<SharedQueue>,
    claim: Claim,
    /// Dropping it ends the renewals.
    renewals: Option<oneshot::Sender<()>>,
}

impl Drop for Guard {
    fn drop(&mut self) {
        self.queue.lock().remove(&self.claim);
        self.queue.changed.notify_waiters();
        if !self.claim.mode.is_weak()
            && let Some(node) = self.node.upgrade()
        {
            tell_peers(&node, &self.claim, Step::Release);
        }
    }
}

impl TableLocks {
    /// A session's empty set of locks.
    #[must_use]
    pub fn new(node: &Node, session: &Arc<ClientSession>) -> Self {
        let (held, requests) = Default::default();
        Self { node: Weak::clone(&node.this), session: Arc::clone(session), held, requests }
    }

    /// How many locks the session holds.
    #[must_use]
    pub fn count(&self) -> usize {
        lock(&self.held).len()
    }

    /// Releases all but the first `count` locks.
    pub fn truncate(&self, count: usize) {
        lock(&self.held).truncate(count);
    }

    /// Locks the relation with an object id, and returns whether it had to wait. `age` is that of the
    /// session's transaction.
    ///
    /// # Errors
    /// [`TxnError::Locked`] if `wait` is over, and [`TxnError::Conflict`] to end a deadlock.
    pub async fn lock(
        &self,
        relation: u32,
        mode: TableMode,
        wait: Wait,
        age: Option<Age>,
    ) -> Result<bool> {
        let on_relation = |it: &Guard| (it.claim.relation == relation).then_some(it.claim.mode);
        let held: Vec<_> = lock(&self.held).iter().filter_map(on_relation).collect();
        let Some(node) = self.node.upgrade().filter(|_| !held.contains(&mode)) else {
            return Ok(false);
        };
        let (session, number) = (&self.session, self.requests.fetch_add(1, Ordering::Relaxed));
        let ticket = Ticket { requested: node.clock().now().middle(), session: session.id, number };
        let age = age.unwrap_or_else(|| session.new_age());
        let claim = Claim { ticket, relation, mode, held, process: session.process, age };
        let queue = Arc::clone(&node.table_queue);
        let mut guard = Guard { node: Weak::clone(&self.node), queue, claim, renewals: None };
        let is_granted = mode.is_weak() && guard.queue.lock().try_grant(&guard.claim, None);
        let has_waited = !is_granted && Box::pin(self.acquire(&node, &guard.claim, wait)).await?;
        if !mode.is_weak() {
            guard.renewals = Some(start_renewals(&node, guard.claim.clone()));
        }
        lock(&self.held).push(guard);
        Ok(has_waited)
    }

    async fn acquire(&self, node: &Node, claim: &Claim, wait: Wait) -> Result<bool> {
        let mut nodes = if claim.mode.is_weak() { Vec::new() } else { node.roster.peers() };
        nodes.push(node.id());
        if self.ask_all(node, &mut nodes, claim, Step::Try, wait).await? {
            return Ok(false);
        }
        let (_awaiting, _span) = (self.session.await_table(nodes.clone()), Span::of(Cause::Lock));
        let granted = async {
            while !(self.ask_all(node, &mut nodes, claim, Step::Wait, wait).await?
                && self.ask_all(node, &mut nodes, claim, Step::Try, wait).await?)
            {}
            Ok(true)
        };
        match wait {
            Wait::Forever => granted.await,
            Wait::For(Duration::ZERO) => Err(TxnError::Locked),
            Wait::For(limit) => {
                node.env().timeout(limit, granted).await.unwrap_or(Err(TxnError::Locked))
            }
        }
    }

    /// Returns whether the lock is free at all nodes. Removes those that do not answer.
    async fn ask_all(
        &self,
        node: &Node,
        nodes: &mut Vec<NodeId>,
        claim: &Claim,
        step: Step,
        wait: Wait,
    ) -> Result<bool> {
        // A request with NOWAIT is in no cycle of waits.
        let waits = !matches!(wait, Wait::For(Duration::ZERO));
        let ask = |peer| async move { (peer, ask(node, peer, claim, step).await) };
        let mut pending: FuturesUnordered<_> = nodes.iter().copied().map(ask).collect();
        let mut is_free = true;
        while let Some((peer, answer)) = pending.next().await {
            match answer {
                Some(Answer::Deadlock(cycle)) if waits => {
                    self.session.set_conflict(ConflictCause::Deadlock(cycle));
                    return Err(TxnError::Conflict);
                }
                Some(answer) => is_free &= answer == Answer::Free,
                None => nodes.retain(|it| *it != peer),
            }
        }
        Ok(is_free)
    }
}

async fn ask(node: &Node, peer: NodeId, claim: &Claim, step: Step) -> Option<Answer> {
    if peer == node.id() {
        return Some(service::serve(node, claim, step).await);
    }
    let wait = if step == Step::Wait { RENEWAL } else { Duration::ZERO };
    let limit = wait + TIMEOUT + 2 * node.roster.distance(peer)?;
    let request = Request::TableLock(claim.clone(), step);
    let asked = rpc::ask(node, peer, SYSTEM_TABLET, request, rpc::Effect::Repeatable);
    node.env().timeout(limit, Box::pin(asked)).await.ok()?.ok()
}

fn tell_peers(node: &Arc<Node>, claim: &Claim, step: Step) {
    for peer in node.roster.peers() {
        let (sender, claim) = (Arc::clone(node), claim.clone());
        node.env().spawn(async move { drop(ask(&sender, peer, &claim, step).await) });
    }
}

fn start_renewals(node: &Arc<Node>, claim: Claim) -> oneshot::Sender<()> {
    let (weak, (held, released)) = (Arc::downgrade(node), oneshot::channel());
    node.env().spawn(async move {
        let renew = async {
            while let Some(node) = tick_after(RENEWAL, &weak).await {
                tell_peers(&node, &claim, Step::Renew);
            }
        };
        select(released, pin!(renew)).await;
    });
    held
}
