//! Decides with which peers a node may work.
//!
//! All of a node's messages pass through its [`Admission`]. It exchanges none with a peer
//!
//! * until that peer has checked the folder's [`History`] in this run,
//! * while its clock provably disagrees with the peer's, or with half of those that it knows,
//! * while the node's own disk is stalled, or
//! * after an operator has declared the peer lost.
//!
//! To the rest of the system each of these is a network partition. A node judges only itself, so a
//! doubtful node cannot stop a healthy one.

mod filter;
mod history;

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use meridian_storage::{Completion, NodeId, Storage, completion};
use meridian_truetime::{Env, EnvironmentExt, Moment, TrueTime, mutants};
use meridian_truetime_macros::async_impl;
use serde::{Deserialize, Serialize};

pub use self::history::{History, Mark};
use self::history::{News, Runs};
use crate::clock_monitor::Span;
use crate::codec::{decode, encode, to_io};
use crate::net::{NetError, Registry, Service, ServiceError, ServiceName, Transport};

const SERVICE: ServiceName = "admission";

/// How often the tick advances while the logs change. A younger copy of the folder is not detected.
const TICK: Duration = Duration::from_millis(200);

/// How often each peer is asked when nothing changes.
const RECHECK: Duration = Duration::from_secs(1);

/// How long a peer may take to answer, which includes a sync.
const ANSWER: Duration = Duration::from_secs(2);

/// The checks that cost messages. Experiments run without them.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub enum Safeguards {
    /// Every folder and clock is trusted.
    #[default]
    Off,
    /// Peers check the folder's history.
    Folders,
    /// They also compare their clocks.
    FoldersAndClocks,
}

/// A peer's answer to the caller's [`Runs`], which are empty if the caller only asks.
#[derive(Debug, Serialize, Deserialize)]
struct Answer {
    /// The last mark that it has seen of the caller.
    mark: Option<Mark>,
    /// The id of its own run.
    run: Option<u64>,
    /// Another run answers at the caller's address.
    is_duplicate: bool,
    clock: Span,
}

#[derive(Debug, Default)]
struct State {
    history: History,
    /// The runs as far as they are durable, and may be shown.
    durable: Runs,
    has_unsaved_marks: bool,
    /// The peers that have checked the history, and whether their clocks agree with the local one.
    checked: BTreeMap<NodeId, bool>,
    /// The peers whose periodic check is under way.
    asked: BTreeSet<NodeId>,
    excluded: BTreeSet<NodeId>,
}

impl State {
    /// Whether at least half of the known clocks, including the local one, disagree with that.
    fn is_outvoted(&self) -> bool {
        let counts = |(peer, _): &(&NodeId, &bool)| !self.excluded.contains(peer);
        self.checked
            .iter()
            .filter(counts)
            .map(|(_, agrees)| if *agrees { 1 } else { -1 })
            .sum::<i32>()
            < 0
    }
}

/// One node's admission of its peers.
#[derive(Debug)]
pub struct Admission {
    node: NodeId,
    env: Env,
    clock: Arc<dyn TrueTime>,
    storage: Storage,
    transport: Arc<dyn Transport>,
    safeguards: Safeguards,
    state: Mutex<State>,
}

impl Admission {
    /// An admission that has checked nothing yet.
    #[must_use]
    pub fn new(
        node: NodeId,
        env: Env,
        clock: Arc<dyn TrueTime>,
        storage: Storage,
        transport: Arc<dyn Transport>,
        safeguards: Safeguards,
    ) -> Arc<Self> {
        Arc::new(Self { node, env, clock, storage, transport, safeguards, state: Mutex::default() })
    }

    /// Begins a run, and has it checked by the peers that answer within `patience`.
    ///
    /// # Errors
    /// When the folder must be rebuilt or cannot be written. The storage's health has the cause.
    pub async fn start(
        self: &Arc<Self>,
        registry: &Registry,
        peers: &[NodeId],
        patience: Duration,
    ) -> io::Result<()> {
        if self.safeguards == Safeguards::Off {
            return Ok(());
        }
        let mut history = History::read(&self.storage.logs)?;
        let owner = *history.owner.get_or_insert(self.node);
        let foreign = (owner != self.node).then(|| format!("it belongs to node {}", owner.get()));
        let defect = history.defect.clone().or(foreign);
        history.runs.begin(self.env.random());
        self.state().history = history;
        if let Some(defect) = defect {
            self.condemn(defect).await;
        } else {
            self.publish().await?;
            registry.register(SERVICE, Arc::new(AdmissionService(Arc::downgrade(self))));
            // An outdated folder must not show its run to a peer that would accept it, and then refuse the
            // current folder. So all peers are asked first.
            let asked = peers.iter().map(|peer| async move {
                self.consult(*peer, &Runs::default(), patience).await.ok().map(|_| *peer)
            });
            let answering = join_all(asked).await;
            join_all(answering.into_iter().flatten().map(|peer| self.admit(peer, ANSWER))).await;
        }
        self.storage.health().failure().map_or(Ok(()), |failure| Err(to_io(failure)))
    }

    /// Advances the history and repeats the checks, until `peers` returns `None`.
    pub async fn maintain(self: Arc<Self>, peers: impl Fn() -> Option<Vec<NodeId>> + Send) {
        if self.safeguards == Safeguards::Off {
            return;
        }
        let (mut changes, mut recheck) = (0, Moment::START);
        while let Some(peers) = peers() {
            let count = self.storage.logs.change_count();
            let has_changed = std::mem::replace(&mut changes, count) != count;
            if has_changed {
                self.state().history.runs.tick();
            }
            let must_save = std::mem::take(&mut self.state().has_unsaved_marks) || has_changed;
            if must_save && self.publish().await.is_err() {
                return;
            }
            if has_changed || self.env.moment() >= recheck {
                recheck = self.env.moment().plus(RECHECK);
                // The clocks of removed nodes no longer count.
                self.state().checked.retain(|peer, agrees| *agrees || peers.contains(peer));
                peers.into_iter().for_each(|peer| self.check_in_background(peer));
            }
            self.env.tick(TICK).await;
        }
    }

    /// Why the node works with none of its peers, if it knows a reason.
    #[must_use]
    pub fn isolation(&self) -> Option<String> {
        if let Some(time) = self.stall() {
            return Some(format!("stalled: its disk has not answered for {} s", time.as_secs()));
        }
        self.state().is_outvoted().then(|| {
            "isolated: its clock disagrees with half of the nodes that have answered".to_owned()
        })
    }

    /// Exchanges no more messages with these nodes in this run.
    pub fn exclude(&self, nodes: &[NodeId]) {
        self.state().excluded.extend(nodes);
    }

    /// Whether a node runs at a peer's address. Without safeguards, this is not known.
    pub async fn is_running(&self, peer: NodeId) -> bool {
        self.safeguards != Safeguards::Off
            && self.ask(peer, &Runs::default(), ANSWER / 2).await.is_ok()
    }

    /// The last mark that was seen of a peer.
    #[must_use]
    pub fn mark_of(&self, peer: NodeId) -> Option<Mark> {
        self.state().history.mark_of(peer)
    }

    fn stall(&self) -> Option<Duration> {
        self.storage.health().stall().filter(|_| !mutants::is("stall-ignored"))
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Whether messages may pass; `None` if the peer has to be asked first.
    fn verdict(&self, peer: NodeId) -> Option<Result<(), NetError>> {
        if peer == self.node {
            return Some(Ok(()));
        }
        let state = self.state();
        let reason = if self.stall().is_some() {
            "the local disk is stalled"
        } else if state.history.defect.is_some() {
            "the local data folder is outdated"
        } else if state.excluded.contains(&peer) {
            "it was declared lost"
        } else if self.safeguards == Safeguards::Off
            || *state.checked.get(&peer)? && !state.is_outvoted()
        {
            return Some(Ok(()));
        } else {
            "the clocks disagree"
        };
        Some(Err(NetError::unreachable(peer, reason)))
    }

    async fn admit(&self, peer: NodeId, deadline: Duration) -> Result<(), NetError> {
        loop {
            if let Some(verdict) = self.verdict(peer) {
                return verdict;
            }
            let checked = Box::pin(self.check(peer, deadline.min(ANSWER))).await;
            checked.map_err(|error| match error {
                NetError::Unreachable { .. } => error,
                NetError::NoSuchService { .. } => NetError::unreachable(peer, "it is not running"),
                error => NetError::unreachable(peer, error),
            })?;
        }
    }

    fn check_in_background(self: &Arc<Self>, peer: NodeId) {
        if self.state().asked.insert(peer) {
            let this = Arc::clone(self);
            self.env.spawn(async move {
                // The last verdict stands until the peer answers.
                let _ = this.check(peer, ANSWER).await;
                this.state().asked.remove(&peer);
            });
        }
    }

    async fn ask(&self, peer: NodeId, runs: &Runs, deadline: Duration) -> Result<Answer, NetError> {
        let malformed = |error| NetError::broken(peer, error);
        decode(
            &self.transport.call(peer, SERVICE, encode(runs).map_err(malformed)?, deadline).await?,
        )
        .map_err(malformed)
    }

    /// Judges the folder by a peer's answer, and returns the peer's clock.
    async fn consult(
        &self,
        peer: NodeId,
        runs: &Runs,
        deadline: Duration,
    ) -> Result<Span, NetError> {
        let Answer { mark, is_duplicate, clock, .. } = self.ask(peer, runs, deadline).await?;
        let is_outdated = mark.is_some_and(|mark| !self.state().history.runs.includes(mark));
        if is_duplicate {
            self.condemn("it is a copy of a running node's".to_owned()).await;
        } else if is_outdated && !mutants::is("folder-history-ignored") {
            self.condemn(format!(
                "node {} has seen a later state of it, so it is empty or an old copy",
                peer.get()
            ))
            .await;
        }
        Ok(clock)
    }

    /// Shows a peer the runs, and judges the folder and the clock by its answer.
    async fn check(&self, peer: NodeId, deadline: Duration) -> Result<(), NetError> {
        let (runs, before) = (self.state().durable.clone(), self.clock.now());
        let clock = self.consult(peer, &runs, deadline).await?;
        let agrees = self.safeguards != Safeguards::FoldersAndClocks
            || clock.overlaps(before, self.clock.now())
            || mutants::is("clocks-unchecked-at-start");
        if self.state().checked.insert(peer, agrees).unwrap_or(true) && !agrees {
            let (own, peer) = (self.node.get(), peer.get());
            tracing::warn!("node {own} does not work with node {peer} while their clocks disagree");
        }
        Ok(())
    }

    /// Stops the node. The defect is stored, so that a start without the witness is refused too.
    async fn condemn(&self, defect: String) {
        self.state().history.defect = Some(defect.clone());
        if let Ok(saved) = self.save() {
            // If the disk fails, the node stops for that reason.
            let _ = saved.await;
        }
        self.storage.health().report_unusable("the data folder", &defect);
    }

    fn save(&self) -> io::Result<Completion> {
        // Submitted under the lock, so that an older record never replaces a newer one.
        let (state, (done, saved)) = (self.state(), completion());
        self.storage.logs.put_node_record(encode(&state.history)?, done);
        Ok(saved)
    }

    /// Makes the runs durable, and shows them from then on.
    async fn publish(&self) -> io::Result<()> {
        let runs = self.state().history.runs.clone();
        self.save()?.await.map_err(to_io)?;
        self.state().durable = runs;
        Ok(())
    }
}

/// Holds the admission weakly, because the registry outlives a node that has stopped.
struct AdmissionService(std::sync::Weak<Admission>);

#[async_impl]
impl Service for AdmissionService {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let own = self.0.upgrade().ok_or_else(|| ServiceError::new("the node has stopped"))?;
        let runs: Runs = decode(&request).map_err(ServiceError::new)?;
        let is_duplicate = own.mark_of(from).is_some_and(|mark| runs.restart_after(mark))
            && own
                .ask(from, &Runs::default(), ANSWER / 2)
                .await
                .is_ok_and(|it| it.run != runs.current());
        let news =
            if is_duplicate { News::Nothing } else { own.state().history.observe(from, &runs) };
        match news {
            News::Run => own.save().map_err(ServiceError::new)?.await.map_err(ServiceError::new)?,
            News::Tick => own.state().has_unsaved_marks = true,
            News::Nothing => {}
        }
        let run = own.state().durable.current();
        let answer =
            Answer { mark: own.mark_of(from), run, is_duplicate, clock: own.clock.now().into() };
        encode(&answer).map_err(ServiceError::new)
    }
}
