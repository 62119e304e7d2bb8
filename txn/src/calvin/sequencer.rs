//! A region's sequencer: a Raft group whose leader collects inputs, and logs them epoch by epoch.
//!
//! An *input* is a transaction or maintenance task. Logging an epoch *closes* it: this sequencer
//! adds no more inputs to it. Nodes merge all sequencers' logs by epoch, so an epoch that one
//! sequencer leaves open holds up the inputs of the others.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_replication::{ProposeError, Replica, Submitted, TabletDescriptor};
use meridian_storage::TabletId;
use meridian_truetime::{Env, EnvironmentExt, Moment, Timestamp, TrueTime};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;

use super::calendar::Calendar;
use super::closing::CloseSearch;
use super::epochs::Epochs;
use super::input::Input;
use super::input_log::{Entry, Log};
use crate::api::{Result, TxnError, decode, encode};
use crate::failpoints;
use crate::sync::lock;

/// The pause before a leader tries again to confirm its leadership.
const CONFIRM_RETRY: Duration = Duration::from_millis(50);

/// A message to a sequencer's leader task.
#[derive(Debug)]
pub(super) enum LeaderMessage {
    /// Add an input, and report when it is logged.
    Add(Box<Input>, oneshot::Sender<Result<()>>),
    /// Close all epochs up to this one, because a read or another sequencer's input waits for them.
    Close(Timestamp),
    /// Some sequencer has logged input in this epoch. This sequencer must close the epoch too, so
    /// that it does not hold up the execution of that input.
    InputLogged(Timestamp),
}

/// This node's replica of a sequencer.
#[derive(Debug)]
pub(super) struct Sequencer {
    /// The group's intended members, according to the cluster's membership. The leader changes the
    /// Raft configuration to match.
    pub(super) wanted: Mutex<TabletDescriptor>,
    pub(super) replica: Replica,
    pub(super) log: Arc<Log>,
    pub(super) inbox: UnboundedSender<LeaderMessage>,
    pub(super) close_search: CloseSearch,
}

impl Sequencer {
    pub(super) fn wanted(&self) -> TabletDescriptor {
        lock(&self.wanted).clone()
    }
}

/// The task that collects and logs a sequencer's epochs while this node is its leader.
pub(super) struct Driver {
    pub(super) index: usize,
    pub(super) env: Env,
    pub(super) clock: Arc<dyn TrueTime>,
    pub(super) calendar: Calendar,
    pub(super) sequencer: Arc<Sequencer>,
    /// The driver sends its index and an epoch here to have the other sequencers close that epoch.
    pub(super) others: UnboundedSender<(usize, Timestamp)>,
}

/// An input, its arrival time, and the channel that reports when it is logged.
type Collected = (Input, Moment, oneshot::Sender<Result<()>>);

impl Driver {
    fn not_leader(&self) -> TxnError {
        let replica = &self.sequencer.replica;
        TxnError::NotLeader { tablet: replica.group(), leader: replica.probable_leader() }
    }

    /// Runs until the node stops.
    pub(super) async fn run(self, mut inbox: UnboundedReceiver<LeaderMessage>) {
        let replica = &self.sequencer.replica;
        // The latest epoch that this sequencer was asked to close. A follower tracks it too, in
        // order to close that epoch if it becomes the leader.
        let mut wanted = Timestamp::MIN;
        loop {
            if let Some(term) = replica.leader_term() {
                match replica.confirm().await {
                    Ok(confirmed) if confirmed == term => {
                        self.env.reach(failpoints::SEQUENCES).await;
                        let mut epochs =
                            Epochs::new(self.calendar, self.sequencer.log.head().closed);
                        epochs.saw_input(wanted);
                        if self.lead(term, &mut epochs, &mut inbox, &mut wanted).await.is_none() {
                            return;
                        }
                        for (.., sender) in epochs.rest() {
                            let _ = sender.send(Err(self.not_leader()));
                        }
                        if replica.leader_term() == Some(term) {
                            // `lead` returned although this node is still the leader: Raft refused
                            // a proposal because no majority is reachable. Pause before retrying.
                            self.env.sleep(CONFIRM_RETRY).await;
                        }
                    }
                    _ => self.env.sleep(CONFIRM_RETRY).await,
                }
                continue;
            }
            tokio::select! {
                biased;
                changed = replica.leadership_changed(None) => {
                    if changed.is_none() {
                        return;
                    }
                }
                message = inbox.recv() => match message {
                    None => return,
                    Some(LeaderMessage::Add(_, sender)) => drop(sender.send(Err(self.not_leader()))),
                    Some(LeaderMessage::Close(epoch) | LeaderMessage::InputLogged(epoch)) => wanted = wanted.max(epoch),
                },
            }
        }
    }

    /// Collects inputs and closes epochs until this node loses leadership or Raft refuses a
    /// proposal with `NotLeader`. Returns `None` if the node is stopping.
    async fn lead(
        &self,
        term: u64,
        epochs: &mut Epochs<Collected>,
        inbox: &mut UnboundedReceiver<LeaderMessage>,
        wanted: &mut Timestamp,
    ) -> Option<()> {
        let replica = &self.sequencer.replica;
        loop {
            let now = self.clock.now().middle();
            let due = epochs.due(now);
            if due.is_some_and(|due| due <= now) {
                if !self.close(term, epochs, now).await {
                    return Some(());
                }
                continue;
            }
            let timer = async {
                match due {
                    Some(due) => self.env.sleep(due.since(now)).await,
                    None => std::future::pending().await,
                }
            };
            tokio::select! {
                biased;
                changed = replica.leadership_changed(Some(term)) => {
                    return changed.map(drop);
                }
                message = inbox.recv() => match message? {
                    LeaderMessage::Add(input, sender) => {
                        let size = input.size();
                        let now = self.clock.now().middle();
                        if epochs.add((*input, self.env.moment(), sender), size, now) {
                            let _ = self.others.send((self.index, self.calendar.epoch_of(now)));
                        }
                    }
                    LeaderMessage::Close(epoch) => {
                        *wanted = epoch.max(*wanted);
                        epochs.close_through(epoch);
                    }
                    LeaderMessage::InputLogged(epoch) => {
                        *wanted = epoch.max(*wanted);
                        epochs.saw_input(epoch);
                    }
                },
                () = timer => {
                    // The timer may fire before the clock reaches `due`. Close the epoch anyway.
                    let now = self.clock.now().middle().max(due.unwrap_or_default());
                    if !self.close(term, epochs, now).await {
                        return Some(());
                    }
                }
            }
        }
    }

    /// Closes the epoch that is due, if any, by proposing it to the log. Returns false if Raft
    /// refuses the proposal because this node is not the leader or cannot reach a majority.
    async fn close(&self, term: u64, epochs: &mut Epochs<Collected>, now: Timestamp) -> bool {
        let Some((epoch, collected)) = epochs.close(now) else { return true };
        let over = self.env.moment();
        let waited = |(input, since, sender): Collected| {
            (Input { waited: over.since(since), ..input }, sender)
        };
        let (inputs, senders): (Vec<_>, Vec<_>) = collected.into_iter().map(waited).unzip();
        let submitted = match encode(&Entry { epoch, inputs }) {
            Ok(entry) => self.sequencer.replica.submit(term, entry.into()).await,
            Err(error) => Err(ProposeError::Unknown(error.to_string())),
        };
        let leads = !matches!(submitted, Err(ProposeError::NotLeader { .. }));
        let id = self.sequencer.replica.group();
        self.env.spawn(async move {
            let logged = logged(id, submitted).await;
            for sender in senders {
                let _ = sender.send(logged.clone());
            }
        });
        leads
    }
}

/// Waits until a proposed epoch is applied. Fails if the proposal fails, or if the replicas ignored
/// the entry because another leader had already closed the epoch.
async fn logged(group: TabletId, submitted: Result<Submitted, ProposeError>) -> Result<()> {
    let answer = match submitted {
        Ok(submitted) => submitted.outcome().await,
        Err(error) => Err(error),
    };
    match answer {
        Ok(counts) if decode::<bool>(&counts)? => Ok(()),
        Ok(_) => {
            let reason = "its epoch was closed by another leader".to_owned();
            Err(TxnError::Unavailable { tablet: group, reason })
        }
        Err(ProposeError::NotLeader { leader }) => {
            Err(TxnError::NotLeader { tablet: group, leader })
        }
        Err(ProposeError::Unknown(reason)) => Err(TxnError::Unknown { reason }),
    }
}
