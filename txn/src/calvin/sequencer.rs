//! A region's sequencer: a Raft group whose leader collects inputs, and logs them epoch by epoch.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_replication::{ProposeError, Replica, Submitted, TabletDescriptor};
use meridian_storage::TabletId;
use meridian_truetime::{Env, EnvironmentExt, Moment, Timestamp, TrueTime};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender};
use tokio::sync::oneshot;

use super::calendar::Calendar;
use super::epochs::Epochs;
use super::input::Input;
use super::input_log::{Entry, Log};
use crate::api::{TxnError, decode, encode};
use crate::failpoints;
use crate::sync::lock;

/// A leader that can't be sure of it looks again after so long.
const LOOK_AGAIN: Duration = Duration::from_millis(50);

/// What a sequencer is told.
#[derive(Debug)]
pub(super) enum Wish {
    /// Take an input in, and say when it is logged.
    Add(Box<Input>, oneshot::Sender<Result<(), TxnError>>),
    /// Close all epochs up to this one: others wait for it.
    Close(Timestamp),
    /// There is input in that epoch, somewhere.
    Saw(Timestamp),
}

/// A sequencer as one node has it.
#[derive(Debug)]
pub(super) struct Sequencer {
    /// Its group as the membership wants it. The Raft configuration follows.
    pub(super) wanted: Mutex<TabletDescriptor>,
    pub(super) replica: Replica,
    pub(super) log: Arc<Log>,
    pub(super) wishes: UnboundedSender<Wish>,
}

impl Sequencer {
    pub(super) fn wanted(&self) -> TabletDescriptor {
        lock(&self.wanted).clone()
    }
}

/// What a sequencer's leader works with.
pub(super) struct Driver {
    pub(super) place: usize,
    pub(super) env: Env,
    pub(super) clock: Arc<dyn TrueTime>,
    pub(super) calendar: Calendar,
    pub(super) sequencer: Arc<Sequencer>,
    /// Tells the other sequencers of an epoch with input.
    pub(super) others: UnboundedSender<(usize, Timestamp)>,
}

/// An input, since when it waits, and who wants to know when it is logged.
type Collected = (Input, Moment, oneshot::Sender<Result<(), TxnError>>);

impl Driver {
    fn not_leader(&self) -> TxnError {
        let replica = &self.sequencer.replica;
        TxnError::NotLeader { tablet: replica.group(), leader: replica.probable_leader() }
    }

    /// Closes epochs whenever this node leads, for as long as it lives.
    pub(super) async fn run(self, mut wishes: UnboundedReceiver<Wish>) {
        let replica = &self.sequencer.replica;
        // What was wanted of a leader that is gone, its successor has to do.
        let mut wanted = Timestamp::MIN;
        loop {
            if let Some(term) = replica.leader_term() {
                match replica.confirm().await {
                    Ok(confirmed) if confirmed == term => {
                        self.env.reach(failpoints::SEQUENCES).await;
                        let mut epochs =
                            Epochs::new(self.calendar, self.sequencer.log.head().closed);
                        epochs.saw_input(wanted);
                        if self.lead(term, &mut epochs, &mut wishes, &mut wanted).await.is_none() {
                            return;
                        }
                        for (.., tell) in epochs.rest() {
                            let _ = tell.send(Err(self.not_leader()));
                        }
                        if replica.leader_term() == Some(term) {
                            // It takes nothing while it reaches no majority.
                            self.env.sleep(LOOK_AGAIN).await;
                        }
                    }
                    _ => self.env.sleep(LOOK_AGAIN).await,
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
                wish = wishes.recv() => match wish {
                    None => return,
                    Some(Wish::Add(_, tell)) => drop(tell.send(Err(self.not_leader()))),
                    Some(Wish::Close(epoch) | Wish::Saw(epoch)) => wanted = wanted.max(epoch),
                },
            }
        }
    }

    /// Leads until the term is over; nothing if the node is.
    async fn lead(
        &self,
        term: u64,
        epochs: &mut Epochs<Collected>,
        wishes: &mut UnboundedReceiver<Wish>,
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
                wish = wishes.recv() => match wish? {
                    Wish::Add(input, tell) => {
                        let size = input.size();
                        let now = self.clock.now().middle();
                        if epochs.add((*input, self.env.moment(), tell), size, now) {
                            let _ = self.others.send((self.place, self.calendar.epoch_of(now)));
                        }
                    }
                    Wish::Close(epoch) => {
                        *wanted = epoch.max(*wanted);
                        epochs.close_through(epoch);
                    }
                    Wish::Saw(epoch) => {
                        *wanted = epoch.max(*wanted);
                        epochs.saw_input(epoch);
                    }
                },
                () = timer => {
                    // The clock may say that it is not over yet; then the next one is closed early.
                    let now = self.clock.now().middle().max(due.unwrap_or_default());
                    if !self.close(term, epochs, now).await {
                        return Some(());
                    }
                }
            }
        }
    }

    /// Logs an epoch. False if this node doesn't lead any more.
    async fn close(&self, term: u64, epochs: &mut Epochs<Collected>, now: Timestamp) -> bool {
        let Some((epoch, collected)) = epochs.close(now) else { return true };
        let over = self.env.moment();
        let waited =
            |(input, since, tell): Collected| (Input { waited: over.since(since), ..input }, tell);
        let (inputs, tells): (Vec<_>, Vec<_>) = collected.into_iter().map(waited).unzip();
        let submitted = match encode(&Entry { epoch, inputs }) {
            Ok(entry) => self.sequencer.replica.submit(term, entry.into()).await,
            Err(error) => Err(ProposeError::Unknown(error.to_string())),
        };
        let leads = !matches!(submitted, Err(ProposeError::NotLeader { .. }));
        let id = self.sequencer.replica.group();
        self.env.spawn(async move {
            let logged = logged(id, submitted).await;
            for tell in tells {
                let _ = tell.send(logged.clone());
            }
        });
        leads
    }
}

/// Whether an entry is in the log, and counts.
async fn logged(
    group: TabletId,
    submitted: Result<Submitted, ProposeError>,
) -> Result<(), TxnError> {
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
