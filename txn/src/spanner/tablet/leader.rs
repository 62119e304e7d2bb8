//! A tablet's leader: reads within the lease, and proposals to the log.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, select};
use meridian_replication::{
    ConfirmError, Generation, ProposeError, Replica, Submitted, TabletDescriptor, Uncertainty,
    Watchdog,
};
use meridian_storage::{DataStore, KeyRange, NodeId, TabletId};
use meridian_truetime::{
    Env, EnvironmentExt, MAX_EPSILON, Timestamp, TrueTime, mutants, wait_until_after,
};
use tokio::sync::watch;

use super::leadership::{Leadership, guard};
use super::locking::Locks;
use super::machine::TabletMachine;
use super::read_leases::ReadLeases;
use crate::api::{CommitProtocol, Phases, ReadAt, TabletRead, TxnError, decode, encode};
use crate::failpoints;
use crate::gateway::Node;
use crate::spanner::catalog::grants::Grants;
use crate::spanner::command::{Absorb, Command, Outcome};
use crate::spanner::timestamps::TabletTimestamps;
use crate::tablets::autosplit::Standing;
use crate::tablets::autosplit::load::Meter;
use crate::waits::{Cause, Span};

/// How often a new tablet's first leader stands, and the pause between: its followers may not have
/// applied the split yet.
const STANDS: u32 = 40;
const STAND_PAUSE: Duration = Duration::from_millis(50);

/// How long one waits for a lease, and how often one looks.
const UNLEASED: Duration = Duration::from_secs(2);
const LOOK_AGAIN: Duration = Duration::from_millis(5);

/// How long a split or a merge waits for transactions that are about to commit.
const ALONE: Duration = Duration::from_secs(3);

/// How long a request waits for a new leader, which may have to wait for other tablets.
const SET_UP: Duration = Duration::from_secs(3);

/// How long a replica may take to take over.
const TRANSFER: Duration = Duration::from_secs(3);

/// How far ahead of the clock a timestamp to read at may lie: to there nothing is written any more.
const AHEAD: Duration = Duration::from_secs(10);

/// A node's replica of a tablet.
#[derive(Clone, Debug)]
pub(crate) struct Tablet {
    pub(super) inner: Arc<Inner>,
}

#[derive(Debug)]
pub(super) struct Inner {
    pub(super) id: TabletId,
    pub(super) node: Weak<Node>,
    pub(super) env: Env,
    pub(super) clock: Arc<dyn TrueTime>,
    pub(super) uncertainty: Arc<Uncertainty>,
    pub(super) data: DataStore,
    pub(super) replica: Replica,
    pub(super) machine: Arc<TabletMachine>,
    /// As the tablet was when this replica was opened: all that is known of a blank one.
    opened_as: TabletDescriptor,
    /// Promised to readers by the leader of the tablet that this one was split from, when that was
    /// on this node: the first leadership here assigns nothing at or below it.
    inherited: Timestamp,
    /// The generation as of which a leader wanted this replica.
    wanted: Mutex<Generation>,
    meter: Meter,
    /// Another tablet has taken over what this one held.
    absorbed: AtomicBool,
    /// The generation that this node is sure the directory has.
    entered: Mutex<Option<Generation>>,
    pub(super) leadership: watch::Sender<Option<Arc<Leadership>>>,
}

/// What a replica of a tablet is made of.
pub(crate) struct TabletParts {
    pub(crate) node: Weak<Node>,
    pub(crate) env: Env,
    pub(crate) clock: Arc<dyn TrueTime>,
    pub(crate) uncertainty: Arc<Uncertainty>,
    pub(crate) watchdog: Watchdog,
    pub(crate) data: DataStore,
    pub(crate) replica: Replica,
    pub(crate) machine: Arc<TabletMachine>,
    pub(crate) opened_as: TabletDescriptor,
    pub(crate) inherited: Timestamp,
    pub(crate) wanted: Generation,
}

impl Tablet {
    /// Starts watching who leads, and serves whenever it is this replica.
    pub(crate) fn start(parts: TabletParts) -> Self {
        let TabletParts {
            node,
            watchdog,
            env,
            clock,
            uncertainty,
            data,
            replica,
            machine,
            opened_as,
            inherited,
            wanted,
        } = parts;
        let id = replica.group();
        let leadership = watch::Sender::new(None);
        let inner = Arc::new(Inner {
            id,
            node,
            env,
            clock,
            uncertainty,
            data,
            replica,
            machine,
            opened_as,
            inherited,
            wanted: Mutex::new(wanted),
            meter: Meter::default(),
            absorbed: AtomicBool::default(),
            entered: Mutex::default(),
            leadership,
        });
        let tablet = Self { inner };
        let follower = tablet.clone();
        let follow = async move { follower.follow_leadership().await };
        tablet.inner.env.spawn(watchdog.vital("the leadership of a tablet", follow));
        tablet
    }

    pub(crate) fn id(&self) -> TabletId {
        self.inner.id
    }

    pub(crate) fn replica(&self) -> &Replica {
        &self.inner.replica
    }

    pub(crate) fn machine(&self) -> &TabletMachine {
        &self.inner.machine
    }

    /// Another tablet has taken over what this one held; its replica is about to end.
    pub(crate) fn set_absorbed(&self) {
        self.inner.absorbed.store(true, Ordering::Release);
    }

    /// Counts the requests that are served here.
    pub(crate) fn meter(&self) -> &Meter {
        &self.inner.meter
    }

    /// The tablet's descriptor as this replica has it, or as it was told.
    pub(crate) fn descriptor(&self) -> TabletDescriptor {
        self.inner.machine.state().map_or_else(|| self.inner.opened_as.clone(), |s| s.descriptor)
    }

    /// The highest timestamp that was assigned or promised here, while this replica leads.
    pub(crate) fn floor(&self) -> Option<Timestamp> {
        let leadership = self.inner.leadership.borrow().clone();
        leadership.map(|leadership| leadership.allocator().floor())
    }

    /// The generation as of which a leader wanted this replica, for all that this node knows: what
    /// descriptors up to it say of the replica is history.
    pub(crate) fn wanted(&self) -> Generation {
        *self.inner.wanted.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_wanted(&self, generation: Generation) {
        *self.inner.wanted.lock().unwrap_or_else(PoisonError::into_inner) = generation;
    }

    /// The generation that the directory certainly has.
    pub(crate) fn entered(&self) -> Option<Generation> {
        *self.inner.entered.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) fn set_entered(&self, generation: Generation) {
        let mut entered = self.inner.entered.lock().unwrap_or_else(PoisonError::into_inner);
        *entered = (*entered).max(Some(generation));
    }

    pub(super) fn not_leader(&self, leader: Option<NodeId>) -> TxnError {
        TxnError::NotLeader { tablet: self.inner.id, leader }
    }

    fn unconfirmed(&self, error: ConfirmError) -> TxnError {
        match error {
            ConfirmError::NotLeader { leader } => self.not_leader(leader),
            ConfirmError::Unavailable(reason) => {
                TxnError::Unavailable { tablet: self.inner.id, reason }
            }
        }
    }

    /// Sets up an allocator at the beginning of each term that this replica leads, once everything of
    /// earlier terms is applied, and takes it down at the end.
    async fn follow_leadership(&self) {
        let inner = &self.inner;
        let mut seen = None;
        while let Some(leads) = inner.replica.leadership_changed(seen).await {
            seen = leads;
            if let Some(over) = inner.leadership.send_replace(None) {
                over.close();
            }
            let Some(term) = leads else { continue };
            let began = loop {
                match self.begin(term).await {
                    Some(above) => break Some(above),
                    None if inner.replica.leads() != seen => break None,
                    None => inner.env.sleep(Duration::from_millis(50)).await,
                }
            };
            let Some(above) = began else { continue };
            inner.env.reach(failpoints::LEADS).await;
            let last_write = inner.machine.last_write();
            let ahead = last_write.since(inner.clock.now().latest);
            if ahead > AHEAD + inner.uncertainty.margin() {
                tracing::error!(
                    "tablet {} is blocked by a timestamp {} s in the future; see docs/recovery.md",
                    inner.id.get(),
                    ahead.as_secs() + 1
                );
            }
            let mut allocator = TabletTimestamps::new(last_write, inner.clock.now().earliest);
            allocator.promise(above.max(inner.inherited));
            let locks = Locks::new(Env::clone(&inner.env), inner.env.random());
            let leadership = Arc::new(Leadership::new(term, allocator, last_write, locks));
            guard(&leadership.catalog_leases).grants = Grants::inherited(above);
            if inner.machine.is_global() {
                *guard(&leadership.read_leases) = ReadLeases::inherited(above);
            }
            if let Err(error) = self.take_up(&leadership) {
                tracing::error!(tablet = %inner.id, %error, "could not recover prepared transactions");
                continue;
            }
            inner.leadership.send_replace(Some(Arc::clone(&leadership)));
            tracing::info!(tablet = %inner.id, term, "leads");
            inner.machine.notify();
            let (env, clock) = (Arc::clone(&inner.env), Arc::clone(&inner.clock));
            inner.env.spawn(async move {
                wait_until_after(&*env, &*clock, last_write).await;
                leadership.allocator().inherited(last_write);
                leadership.release(last_write);
            });
        }
    }

    /// Applies all that was committed before a term. Returns the timestamp that its leader has to stay
    /// above, or `None` if it failed or the term ended.
    async fn begin(&self, term: u64) -> Option<Timestamp> {
        let replica = &self.inner.replica;
        let above = replica.begin(term).await.ok()?;
        let ended = std::pin::pin!(replica.leadership_changed(Some(term)));
        match select(Box::pin(self.recall_links(term)), ended).await {
            Either::Left((recalled, _)) => recalled.ok().map(|()| above),
            Either::Right(_) => None,
        }
    }

    /// The leadership of the present term; waits while it is being set up.
    pub(super) async fn leadership(&self) -> Result<Arc<Leadership>, TxnError> {
        let mut changes = self.inner.leadership.subscribe();
        loop {
            let Some(term) = self.inner.replica.leads() else {
                if self.inner.replica.handed_over().await {
                    continue;
                }
                return Err(self.not_leader(self.inner.replica.probable_leader()));
            };
            let current = changes.borrow_and_update().clone();
            if let Some(leadership) = current.filter(|leadership| leadership.term == term) {
                return Ok(leadership);
            }
            match self.inner.uncertainty.timeout(SET_UP, changes.changed()).await {
                Ok(Ok(())) => {}
                Ok(Err(_)) => return Err(self.not_leader(None)),
                Err(_) => {
                    let reason = "its new leader is still recovering".to_owned();
                    return Err(TxnError::Unavailable { tablet: self.inner.id, reason });
                }
            }
        }
    }

    /// The same for what takes locks: not while leadership is being handed over, for they would end
    /// with it, nor while nothing could be committed.
    pub(super) async fn lasting_leadership(&self) -> Result<Arc<Leadership>, TxnError> {
        let leadership = self.leadership().await?;
        let replica = &self.inner.replica;
        if let Some(to) = replica.hands_over(leadership.term) {
            return Err(self.not_leader(Some(to)));
        }
        if replica.is_isolated() {
            let reason = "its leader reaches no majority".to_owned();
            return Err(TxnError::Unavailable { tablet: self.inner.id, reason });
        }
        Ok(leadership)
    }

    /// Waits until `ready` holds, looking again whenever writes were released. False when the
    /// leadership ended before: what was pending then is never released.
    pub(super) async fn wait(
        &self,
        leadership: &Leadership,
        mut ready: impl FnMut(&TabletTimestamps) -> bool + Send,
    ) -> bool {
        let mut released = leadership.released.subscribe();
        let mut leaderships = self.inner.leadership.subscribe();
        loop {
            if ready(&leadership.allocator()) {
                return true;
            }
            let current = leaderships.borrow_and_update().as_ref().map(|current| current.term);
            if current != Some(leadership.term) {
                return false;
            }
            let _span = Span::of(Cause::Lock);
            let release = std::pin::pin!(released.changed());
            let change = std::pin::pin!(leaderships.changed());
            select(release, change).await;
        }
    }

    /// Opens a view of `range`.
    pub(crate) async fn read(&self, at: ReadAt, range: &KeyRange) -> Result<TabletRead, TxnError> {
        let inner = &self.inner;
        let leadership = self.leadership().await?;
        inner.machine.check(range)?;
        inner.meter.count(|| range.clone());
        let exact = matches!(at, ReadAt::Exact(_));
        let least = match at {
            ReadAt::Exact(at) | ReadAt::Strong { began: at, .. } => at,
            ReadAt::Unconfirmed => Timestamp::MIN,
        };
        // A strong read has its gateway's time, whose ε may have risen before this node has heard.
        let margin = if exact { inner.uncertainty.margin() } else { 4 * MAX_EPSILON };
        if least > inner.clock.now().latest.plus(AHEAD + margin) {
            return Err(TxnError::in_the_future());
        }
        if let ReadAt::Strong { began, .. } = at {
            let before = {
                let mut allocator = leadership.allocator();
                if !mutants::is("read-raises-no-floor") {
                    allocator.promise(began);
                }
                leadership.unseen(range, began)
            };
            let gone = |_: &TabletTimestamps| before.is_disjoint(&leadership.unseen(range, began));
            if !before.is_empty() && !self.wait(&leadership, gone).await {
                return Err(self.not_leader(inner.replica.probable_leader()));
            }
        }
        // The last write to an idle tablet may be below the horizon.
        let horizon = inner.machine.horizon();
        let at = {
            let mut allocator = leadership.allocator();
            match at {
                ReadAt::Strong { min, .. } => allocator.strong_read(min.max(horizon)),
                ReadAt::Unconfirmed => allocator.strong_read(horizon),
                ReadAt::Exact(at) => {
                    if !mutants::is("read-raises-no-floor") {
                        allocator.promise(at);
                    }
                    at
                }
            }
        };
        self.take(&leadership, at.max(least)).await?;
        let known = |allocator: &TabletTimestamps| {
            !allocator.must_wait(at) && leadership.in_doubt(range, at).is_empty()
        };
        if !self.wait(&leadership, known).await {
            return Err(self.not_leader(inner.replica.probable_leader()));
        }
        let snapshot = self.view_of(&leadership, std::slice::from_ref(range))?;
        inner.env.reach(failpoints::READS).await;
        // Part of the range may have been split off meanwhile, and what is written there since then
        // is no business of this tablet's timestamps. (What was promised before the split is
        // inherited by the new tablet.)
        inner.machine.check(range)?;
        match inner.machine.check_horizon(at) {
            // The read was delayed after its timestamp was chosen. The gateway asks again.
            Err(_) if !exact => return Err(self.not_leader(inner.replica.probable_leader())),
            checked => checked?,
        }
        inner.machine.check_dropped(at)?;
        Ok(TabletRead { at, hold: None, lock_wait: Duration::ZERO, snapshot })
    }

    /// Takes a timestamp within the lease of a leadership; the lease's end. Waits a little where
    /// there is none.
    pub(super) async fn take(
        &self,
        leadership: &Leadership,
        at: Timestamp,
    ) -> Result<Timestamp, TxnError> {
        let Inner { replica, env, uncertainty, .. } = &*self.inner;
        let began = env.moment();
        loop {
            if let Some(end) = replica.take(leadership.term, at) {
                return Ok(end);
            }
            if replica.leads() != Some(leadership.term) {
                return Err(self.not_leader(replica.probable_leader()));
            }
            if let Some(to) = replica.hands_over(leadership.term) {
                return Err(self.not_leader(Some(to)));
            }
            if env.moment().since(began) > UNLEASED + uncertainty.margin() {
                let reason = "its leader has no lease, or none that lasts so long".to_owned();
                return Err(TxnError::Unavailable { tablet: self.inner.id, reason });
            }
            env.sleep(LOOK_AGAIN).await;
        }
    }

    /// Whether this replica leads and a majority agrees.
    pub(crate) async fn confirm(&self) -> Result<(), TxnError> {
        self.leadership().await?;
        let _span = self.majority_span();
        self.inner.replica.confirm().await.map(drop).map_err(|error| self.unconfirmed(error))
    }

    /// The present descriptor, and the tablets that were absorbed.
    pub(crate) async fn describe(
        &self,
    ) -> Result<(TabletDescriptor, BTreeSet<TabletId>), TxnError> {
        self.confirm().await?;
        match self.inner.machine.state() {
            Some(state) if !state.retired => Ok((state.descriptor, state.absorbed)),
            _ => Err(TxnError::NoSuchTablet { tablet: self.inner.id }),
        }
    }

    /// Whether a node's replica is a member, or is to be one.
    pub(crate) async fn wants(&self, on: NodeId) -> Result<bool, TxnError> {
        let (descriptor, _) = self.describe().await?;
        let target = self.inner.machine.state().and_then(|state| state.target);
        let is_target = target
            .is_some_and(|target| target.voters.iter().chain(&target.read_only).any(|n| *n == on));
        let replicates = self.inner.replica.status().matched.contains_key(&on);
        Ok(is_target || replicates || descriptor.replicas().any(|member| member == on))
    }

    /// The present descriptor, and how large and how hot the tablet is.
    pub(crate) async fn measured(&self) -> Result<(TabletDescriptor, Standing), TxnError> {
        let (descriptor, _) = self.describe().await?;
        match self.inner.meter.standing() {
            Some(standing) => Ok((descriptor, standing)),
            None => Err(TxnError::Unavailable {
                tablet: self.inner.id,
                reason: "it was not measured yet".to_owned(),
            }),
        }
    }

    /// Stands for election until some replica leads, or long enough.
    pub(crate) async fn stand_until_led(&self) {
        let inner = &self.inner;
        for _ in 0..STANDS {
            if inner.replica.leader().is_some() {
                return;
            }
            inner.replica.stand().await;
            inner.env.sleep(STAND_PAUSE).await;
        }
    }

    /// Hands leadership to the replica on `to`, and waits until this one follows it.
    pub(crate) async fn transfer(&self, to: NodeId) -> Result<(), TxnError> {
        self.leadership().await?;
        let replica = &self.inner.replica;
        if to == replica.node() {
            return Ok(());
        }
        let give_up = self.inner.env.moment().plus(TRANSFER);
        replica.transfer_leader(to).await;
        while replica.leader() != Some(to) {
            if self.inner.env.moment() > give_up {
                let reason = format!("{to} did not take over");
                return Err(TxnError::Unavailable { tablet: self.inner.id, reason });
            }
            self.inner.env.sleep(STAND_PAUSE / 5).await;
        }
        Ok(())
    }

    /// Takes in the right neighbour, which is frozen and whose rows are staged here.
    pub(crate) async fn absorb(&self, absorb: Absorb) -> Outcome {
        let tablet = self.clone();
        self.to_the_end(async move { tablet.absorb_through(absorb).await }).await
    }

    async fn absorb_through(&self, mut absorb: Absorb) -> Outcome {
        let inner = &self.inner;
        let leadership = self.leadership().await?;
        let (at, submitted) = {
            let _in_order = leadership.log_order.lock().await;
            // Writes at or below the new horizon would be taken for duplicates.
            if guard(&leadership.participant).has_unlogged_up_to(absorb.horizon) {
                let reason = "old transactions are in doubt in it".to_owned();
                return Err(TxnError::Unavailable { tablet: inner.id, reason });
            }
            let at_least = inner.clock.now().latest.max(absorb.at.next());
            let at = leadership.allocator().absorb(at_least);
            if let Err(error) = self.take(&leadership, at).await {
                leadership.release(at);
                return Err(error);
            }
            absorb.at = at;
            let submitted = match encode(&Command::Absorb(absorb)) {
                Ok(command) => inner.replica.submit(leadership.term, command.into()).await,
                Err(error) => {
                    leadership.release(at);
                    return Err(error);
                }
            };
            (at, submitted)
        };
        let (protocol, mut phases) = (CommitProtocol::CommitWait, Phases::default());
        let outcome = self.finish(&leadership, at, submitted, protocol, &mut phases).await;
        self.recollect(&leadership)?;
        if outcome.is_ok() {
            inner.env.reach(failpoints::MERGED).await;
        }
        outcome
    }

    /// What becomes of a command that was logged in `term` and not answered. A leader answers what it
    /// applies, in the log's order. So if it was still the leader when the replica ended because the
    /// tablet was retired or absorbed, the command comes after what had kept others out before that,
    /// and does nothing.
    pub(super) fn unanswered(&self, term: u64, reason: String) -> TxnError {
        let inner = &self.inner;
        let leads = inner.leadership.borrow().as_ref().map(|leadership| leadership.term);
        let retired = inner.machine.state().is_some_and(|state| state.retired);
        if leads == Some(term) && (retired || inner.absorbed.load(Ordering::Acquire)) {
            return TxnError::NoSuchTablet { tablet: inner.id };
        }
        TxnError::Unknown { reason }
    }

    /// Logs a command that writes no row.
    pub(crate) async fn command(&self, command: Command) -> Outcome {
        let leadership = self.leadership().await?;
        if !matches!(
            command,
            Command::Split { .. } | Command::Freeze { .. } | Command::Place { .. }
        ) {
            return self.log(&leadership, &command).await;
        }
        let tablet = self.clone();
        self.to_the_end(async move {
            let _no_leases = tablet.end_read_leases(&leadership).await?;
            match command {
                Command::Place { .. } => tablet.log(&leadership, &command).await,
                _ => tablet.command_alone(&leadership, &command).await,
            }
        })
        .await
    }

    /// Whoever is about to commit goes first, and nobody begins to; who has locks on what goes away
    /// must begin anew.
    async fn command_alone(&self, leadership: &Leadership, command: &Command) -> Outcome {
        let alone = Box::pin(leadership.gate.write());
        let Ok(_alone) = self.inner.uncertainty.timeout(ALONE, alone).await else {
            let reason = "transactions are prepared in it".to_owned();
            return Err(TxnError::Unavailable { tablet: self.inner.id, reason });
        };
        self.inner.env.reach(failpoints::ALONE).await;
        let outcome = self.log(leadership, command).await;
        if mutants::is("locks-survive-split") {
            return outcome;
        }
        let state = self.inner.machine.state();
        let left = state.filter(|state| state.frozen.is_none()).map(|state| state.descriptor.range);
        let nothing = KeyRange { start: Vec::new(), end: Some(Vec::new()) };
        let end = left.as_ref().and_then(|left| left.end.clone());
        leadership.locks.shrink(&left.unwrap_or(nothing));
        if matches!(command, Command::Split { key, .. } if end.as_ref() == Some(key)) {
            self.inner.env.reach(failpoints::SPLIT).await;
        }
        outcome
    }

    /// Logs a command.
    pub(super) async fn log(&self, leadership: &Leadership, command: &Command) -> Outcome {
        let command = encode(command)?;
        let submitted = self.inner.replica.submit(leadership.term, command.into()).await;
        self.answered(leadership, submitted).await
    }

    /// Waits until an entry is applied, and returns its encoded outcome.
    pub(super) async fn replicated(
        &self,
        submitted: Result<Submitted, ProposeError>,
    ) -> Result<Bytes, ProposeError> {
        let (submitted, _span) = (submitted?, self.majority_span());
        submitted.outcome().await
    }

    fn majority_span(&self) -> Option<Span> {
        let node = self.inner.node.upgrade()?;
        self.inner.machine.with_voters(|voters| node.majority_span(voters))
    }

    /// Waits until a command is applied.
    pub(super) async fn answered(
        &self,
        leadership: &Leadership,
        submitted: Result<Submitted, ProposeError>,
    ) -> Outcome {
        match self.replicated(submitted).await {
            Ok(answer) => decode::<Outcome>(&answer)?,
            Err(ProposeError::NotLeader { leader }) => Err(self.not_leader(leader)),
            Err(ProposeError::Unknown(reason)) => Err(self.unanswered(leadership.term, reason)),
        }
    }
}
