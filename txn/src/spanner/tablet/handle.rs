//! The handle by which a node reaches its replica of a tablet, and the replica's current [`Leader`].

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_replication::{ConfirmError, Generation, Replica, TabletDescriptor};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::context::TabletContext;
use super::machine::TabletMachine;
use super::state::State;
use crate::api::{Lock, Result, TxnError, TxnId, TxnMeta};
use crate::spanner::commit::staged::in_place;
use crate::spanner::leader::Leader;
use crate::spanner::leader::admission::{Admitted, DRAIN_POLL, Draining};
use crate::sync::lock;
use crate::tablets::autosplit::TabletStats;
use crate::tablets::autosplit::load::Meter;

/// The maximum number of elections that a replica starts for a tablet that was just split off.
/// Early elections fail if the other nodes have not applied the split yet.
const CAMPAIGNS: u32 = 40;
/// The pause between two elections in `Tablet::campaign_until_led`.
const CAMPAIGN_PAUSE: Duration = Duration::from_millis(50);

/// How long a request waits for the recovery of a new leader, which may depend on other tablets.
const RECOVERY_TIMEOUT: Duration = Duration::from_secs(3);

/// How long the target of a leadership transfer has to take over.
const TRANSFER_TIMEOUT: Duration = Duration::from_secs(3);

/// A node's replica of a tablet.
#[derive(Clone, Debug)]
pub(crate) struct Tablet {
    pub(crate) context: Arc<TabletContext>,
    state: Arc<Mutex<Local>>,
}

/// The part of a replica's state that is local to this node.
#[derive(Debug)]
struct Local {
    /// The descriptor with which the replica was opened. It is used until the replica has
    /// replicated state, which may first require a Raft snapshot.
    opened_as: TabletDescriptor,
    /// See [`Tablet::wanted`].
    wanted: Generation,
    /// See [`Tablet::published`].
    published: Option<Generation>,
    leader: Option<Arc<Leader>>,
}

impl Tablet {
    /// Whether it stores rows of a load that is not committed. A split would abort that transaction.
    pub(crate) fn is_loading(&self) -> bool {
        let TabletContext { id, data, machine, .. } = &*self.context;
        let has_loader = || data.snapshot().and_then(|it| in_place::has_loader(&it, *id));
        machine.with_state(State::is_loading) == Some(true)
            || !machine.staged().is_empty() && has_loader().unwrap_or(false)
    }

    pub(crate) fn new(context: TabletContext, opened_as: TabletDescriptor) -> Self {
        let state =
            Local { opened_as, wanted: context.machine.wanted, published: None, leader: None };
        Self { context: Arc::new(context), state: Arc::new(state.into()) }
    }

    pub(crate) fn id(&self) -> TabletId {
        self.context.id
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.context.replica
    }

    pub(crate) fn machine(&self) -> &TabletMachine {
        &self.context.machine
    }

    pub(crate) fn meter(&self) -> &Meter {
        &self.context.meter
    }

    /// Records that the tablet was merged into its neighbour.
    pub(crate) fn set_absorbed(&self) {
        self.context.is_absorbed.store(true, Ordering::Release);
    }

    /// The last applied descriptor or, before the first snapshot, the one that the replica was opened with.
    pub(crate) fn descriptor(&self) -> TabletDescriptor {
        let applied = self.machine().with_state(|state| state.descriptor.clone());
        applied.unwrap_or_else(|| lock(&self.state).opened_as.clone())
    }

    /// The generation of the descriptor in a leader's latest request to open this replica.
    /// Descriptors up to that generation may not list this node yet, so they are no reason to
    /// remove the replica.
    pub(crate) fn wanted(&self) -> Generation {
        lock(&self.state).wanted
    }

    pub(crate) fn set_wanted(&self, generation: Generation) {
        lock(&self.state).wanted = generation;
    }

    /// The latest generation of the descriptor that is known to be in the cluster's tablet map.
    pub(crate) fn published(&self) -> Option<Generation> {
        lock(&self.state).published
    }

    pub(crate) fn set_published(&self, generation: Generation) {
        let published = &mut lock(&self.state).published;
        *published = (*published).max(Some(generation));
    }

    /// Replaces this replica's `Leader`, and fails the requests that are waiting in the old
    /// `Leader`.
    pub(super) fn set_leader(&self, leader: Option<Arc<Leader>>) {
        let term = leader.as_ref().map(|leader| leader.term.number);
        // Update `leader` and `serving_term` under one lock. Requests in the new `Leader` wait for
        // the previous leader's writes to become visible. If one saw the old `serving_term`, it
        // would conclude that the new term had ended, and give up.
        let mut state = lock(&self.state);
        let old = std::mem::replace(&mut state.leader, leader);
        self.context.serving_term.send_replace(term);
        drop(state);
        old.inspect(|old| old.close());
    }

    /// The leader's state, without waiting for recovery or checking that its term is still current.
    pub(crate) fn try_leader(&self) -> Option<Arc<Leader>> {
        lock(&self.state).leader.clone()
    }

    /// The leader's state for the current term. Waits while this replica is taking over or recovering.
    pub(crate) async fn leader(&self) -> Result<Arc<Leader>> {
        let context = &self.context;
        let mut changes = context.serving_term.subscribe();
        loop {
            let Some(term) = context.replica.leader_term() else {
                if context.replica.await_takeover().await {
                    continue;
                }
                return Err(context.redirect());
            };
            changes.mark_unchanged();
            if let Some(leader) = self.try_leader().filter(|it| it.term.number == term) {
                return Ok(leader);
            }
            if context.uncertainty.timeout(RECOVERY_TIMEOUT, changes.changed()).await.is_err() {
                return Err(context.unavailable("its new leader is still recovering"));
            }
        }
    }

    /// [`Self::leader`] for a request that takes locks. It fails during a leadership transfer, which
    /// would drop the locks, and while the leader cannot commit because it lacks a quorum.
    pub(crate) async fn stable_leader(&self) -> Result<Arc<Leader>> {
        let leader = self.leader().await?;
        if let Some(to) = self.replica().transfer_target(leader.term.number) {
            return Err(self.context.not_leader(Some(to)));
        }
        if self.replica().is_isolated() {
            return Err(self.context.unavailable("its leader reaches no majority"));
        }
        Ok(leader)
    }

    /// [`Self::stable_leader`], but a new transaction waits while the leader is *draining*: letting
    /// its running transactions finish before a leadership transfer or an automatic split.
    pub(crate) async fn admit(&self, txn: TxnMeta) -> Result<(Arc<Leader>, Admitted)> {
        loop {
            let leader = self.stable_leader().await?;
            if let Some(admitted) = leader.admit(txn.id, txn.age.began) {
                return Ok((leader, admitted));
            }
            self.context.env.sleep(DRAIN_POLL).await;
        }
    }

    /// [`Self::leader`] for a two-phase commit vote sent to this tablet as coordinator. If the
    /// leader is draining (see `drain`) and does not know `txn` yet, the vote waits. The
    /// transaction's commit request will go to the next leader, so the vote must go there too.
    pub(crate) async fn admit_vote(&self, txn: TxnId) -> Result<(Arc<Leader>, Admitted)> {
        loop {
            let leader = self.leader().await?;
            if let Some(admitted) = leader.admit(txn, Timestamp::MAX) {
                return Ok((leader, admitted));
            }
            self.context.env.sleep(DRAIN_POLL).await;
        }
    }

    /// Lets the running transactions finish before a leadership transfer. New transactions wait
    /// while the returned guard exists. Returns `None` if this replica is not serving as the
    /// leader.
    pub(crate) async fn drain(&self) -> Option<Draining> {
        Some(self.leader().await.ok()?.drain().await)
    }

    /// On the leader, the highest timestamp of any write or read so far. Later writes get higher
    /// ones.
    pub(crate) fn high_water_mark(&self) -> Option<Timestamp> {
        self.try_leader().map(|leader| leader.timestamps.allocator().high_water_mark())
    }

    /// The granted and requested locks. A follower has none.
    pub(crate) fn locks(&self) -> Vec<Lock> {
        self.try_leader().map_or_default(|leader| leader.locks.all())
    }

    /// Confirms with a majority that this replica is the leader.
    pub(crate) async fn confirm(&self) -> Result<()> {
        self.leader().await?;
        let _span = self.context.majority_span();
        self.replica().confirm().await.map(drop).map_err(|error| match error {
            ConfirmError::NotLeader { leader } => self.context.not_leader(leader),
            ConfirmError::Unavailable(reason) => self.context.unavailable(reason),
        })
    }

    /// The current descriptor, and the tablets that were merged into this one.
    pub(crate) async fn describe(&self) -> Result<(TabletDescriptor, BTreeSet<TabletId>)> {
        self.confirm().await?;
        match self.machine().state() {
            Some(state) if !state.retired => Ok((state.descriptor, state.absorbed)),
            _ => Err(TxnError::NoSuchTablet { tablet: self.id() }),
        }
    }

    /// Whether a node's replica is a member of the group, or is about to become one.
    pub(crate) async fn wants(&self, on: NodeId) -> Result<bool> {
        let (descriptor, _) = self.describe().await?;
        let target = self.machine().state().and_then(|state| state.target);
        let is_target =
            target.is_some_and(|it| it.voters.contains(&on) || it.read_only.contains(&on));
        let replicates = self.replica().status().matched.contains_key(&on);
        Ok(is_target || replicates || descriptor.replicas().any(|member| member == on))
    }

    /// The current descriptor, with the tablet's size and load.
    pub(crate) async fn measure(&self) -> Result<(TabletDescriptor, TabletStats)> {
        let (descriptor, _) = self.describe().await?;
        let unmeasured = || self.context.unavailable("it was not measured yet");
        Ok((descriptor, self.meter().stats().ok_or_else(unmeasured)?))
    }

    /// Starts elections until the group has a leader, for at most two seconds.
    pub(crate) async fn campaign_until_led(&self) {
        for _ in 0..CAMPAIGNS {
            if self.replica().leader().is_some() {
                return;
            }
            self.replica().campaign().await;
            self.context.env.sleep(CAMPAIGN_PAUSE).await;
        }
    }

    /// Transfers leadership to the replica on `to`, and waits until this replica follows it.
    pub(crate) async fn transfer(&self, to: NodeId) -> Result<()> {
        self.leader().await?;
        let TabletContext { replica, env, .. } = &*self.context;
        if to == replica.node() {
            return Ok(());
        }
        let deadline = env.moment().plus(TRANSFER_TIMEOUT);
        replica.transfer_leader(to).await;
        while replica.leader() != Some(to) {
            if env.moment() > deadline {
                return Err(self.context.unavailable(format!("{to} did not take over")));
            }
            env.sleep(CAMPAIGN_PAUSE / 5).await;
        }
        Ok(())
    }
}
