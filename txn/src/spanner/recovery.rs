//! Transaction heartbeats and recovery. A gateway tells tablets that its transactions are alive; a
//! leader resolves the transactions that are in doubt in its tablets.

use std::collections::BTreeMap;
use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::future::{BoxFuture, join_all};
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp};

use super::commit::coordinator::Contention;
use super::commit::participant::Question;
use super::commit::{Anchor, Ballot, Decided, Fate};
use super::requests::Request;
use super::tablet::Tablet;
use crate::api::{CommitProtocol, TxnError, TxnId};
use crate::gateway::Node;
use crate::gateway::rpc::Effect;

/// How often tablets hear that a transaction lives.
const ALIVE: Duration = Duration::from_millis(500);

/// How often a node looks after the transactions of the tablets that it leads, while there are some
/// and while there are none.
const LOOK: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(1));

/// The participants that have acknowledged an outcome.
pub(super) struct Told {
    pub(super) all: bool,
    /// The participants that this node leads, and that have applied it.
    pub(super) here: Vec<TabletId>,
}

impl Node {
    pub(super) fn send_vote(
        &self,
        coordinator: TabletId,
        txn: TxnId,
        by: TabletId,
        ballot: Ballot,
    ) -> BoxFuture<'_, Result<(), TxnError>> {
        let request = Request::Vote { tablet: coordinator, txn, by, ballot };
        Box::pin(self.ask_leader(coordinator, request, Effect::Repeatable))
    }

    /// Sends a report to a coordinator, without waiting.
    pub(super) fn report_contention(
        self: &Arc<Self>,
        coordinator: TabletId,
        txn: TxnId,
        contention: Contention,
    ) {
        let node = Arc::clone(self);
        self.env().spawn(async move {
            let request = Request::Contended { tablet: coordinator, txn, contention };
            let _ = node.ask_leader::<()>(coordinator, request, Effect::Repeatable).await;
        });
    }

    /// Tells participants the outcome of a transaction.
    pub(super) fn tell_outcome(
        &self,
        txn: TxnId,
        participants: Vec<TabletId>,
        commit: Option<Timestamp>,
        protocol: CommitProtocol,
    ) -> BoxFuture<'_, Told> {
        Box::pin(async move {
            let tell = participants.into_iter().map(|tablet| async move {
                if let (Some(at), Ok(here)) = (commit, self.tablet(tablet))
                    && here.release_early(txn, at, protocol).await
                {
                    return (true, Some(tablet));
                }
                let request = Request::Finish { tablet, txn, commit, protocol };
                let told = self.ask_leader::<()>(tablet, request, Effect::Repeatable).await;
                // What is gone had nothing prepared when it went.
                (told.is_ok() || self.tablet_map().is_gone(tablet), None)
            });
            let told = join_all(tell).await;
            let here = told.iter().filter_map(|(_, here)| *here).collect();
            Told { all: told.iter().all(|(is_told, _)| *is_told), here }
        })
    }

    /// The outcome of a transaction, from the tablet that holds its anchor by now.
    pub(super) async fn outcome_of(&self, txn: TxnId, anchor: &Anchor) -> Result<Fate, TxnError> {
        let tablet = self.coordinator_of(anchor).await?;
        let request = Request::Inquire { tablet, txn, anchor: anchor.clone() };
        self.ask_leader(tablet, request, Effect::Repeatable).await
    }
}

/// Tells tablets that the transactions of this node live that have locks there.
pub(crate) async fn keep_alive(node: Weak<Node>) {
    loop {
        let Some(pause) = node.upgrade().map(|node| node.env().sleep(ALIVE)) else { return };
        pause.await;
        let Some(node) = node.upgrade() else { return };
        let mut by_tablet: BTreeMap<TabletId, Vec<TxnId>> = BTreeMap::new();
        for (txn, held) in node.transactions().iter() {
            let tablets = held.upgrade().map(|held| held.all()).unwrap_or_default();
            tablets.into_iter().for_each(|tablet| by_tablet.entry(tablet).or_default().push(*txn));
        }
        for (tablet, txns) in by_tablet {
            let telling = Arc::clone(&node);
            node.env().spawn(async move {
                let request = Request::Alive { tablet, txns };
                let _ = telling.ask_leader::<()>(tablet, request, Effect::Repeatable).await;
            });
        }
    }
}

/// Asks a coordinator about a transaction that is in doubt in a tablet here.
async fn ask(node: &Node, tablet: &Tablet, question: Question) {
    match question {
        Question::Press(txn, coordinator) => {
            let press = Request::Press { tablet: coordinator, txn };
            let _ = node.ask_leader::<()>(coordinator, press, Effect::Repeatable).await;
        }
        Question::Outcome(txn, anchor) => {
            let commit = match node.outcome_of(txn, &anchor).await {
                Ok(Fate::Committed(at)) => Some(at),
                Ok(Fate::Aborted) => None,
                Ok(Fate::Pending) => {
                    // Its vote may have been told to an earlier leader.
                    if let (Some(vote), Ok(at)) =
                        (tablet.vote_of(txn), node.coordinator_of(&anchor).await)
                    {
                        let _ = node.send_vote(at, txn, tablet.id(), (vote, None)).await;
                    }
                    return;
                }
                // A table's tablets end only when all know what they had decided.
                Err(TxnError::NoSuchTablet { .. }) if node.is_dropped(&anchor).await => None,
                Err(_) => return,
            };
            // Under which protocol isn't asked: to wait is always right.
            let _ = tablet.settle(txn, commit, CommitProtocol::CommitWait).await;
        }
    }
}

/// Looks after the transactions of the tablets that are led here, for as long as the node lives.
pub(crate) async fn resolve_transactions(node: Weak<Node>) {
    let mut pause = LOOK.1;
    loop {
        let Some(pausing) = node.upgrade().map(|node| node.env().sleep(pause)) else { return };
        pausing.await;
        let Some(node) = node.upgrade() else { return };
        pause = LOOK.1;
        for tablet in node.open_tablets() {
            let Some(chores) = tablet.look_after() else { continue };
            pause = LOOK.0;
            for question in chores.questions {
                let (node, tablet) = (Arc::clone(&node), tablet.clone());
                node.env().clone().spawn(async move { ask(&node, &tablet, question).await });
            }
            for Decided { txn, commit, participants, protocol, .. } in chores.tell {
                let (telling, tablet) = (Arc::clone(&node), tablet.clone());
                node.env().spawn(async move {
                    let told = telling.tell_outcome(txn, participants, commit, protocol).await;
                    tablet.told(txn, told.all);
                });
            }
            if !chores.discard.is_empty() {
                let tablet = tablet.clone();
                node.env().spawn(async move {
                    let _ = tablet.discard(chores.discard).await;
                });
            }
            if !chores.forget.is_empty() {
                let tablet = tablet.clone();
                node.env().spawn(async move {
                    let _ = tablet.forget(chores.forget).await;
                });
            }
        }
    }
}
