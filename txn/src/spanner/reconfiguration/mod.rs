//! Replica reconfiguration: a tablet's leader completes splits, merges and moves, and records them
//! in the tablet map.
//!
//! A leader enters its tablet's descriptor into the directory, moves the replicas to where they
//! should be, has it absorbed where it is to be merged, and gives leadership back to the region that
//! should have it. Everything that it works
//! from is in the tablet's replicated state (the descriptor, the target that its members are on
//! their way to), so whoever leads next goes on where it stopped. It takes one step at a time, and
//! each is one that Raft keeps safe by itself; between them the tablet serves.
//!
//! A replica moves as in Raft's dissertation (Ongaro, chapter 4): the new one follows without
//! voting until it has nearly everything, then the voters change by joint consensus, then the old
//! one is no longer a member. Its node finds that in the directory and removes it.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, Weak};
use std::time::Duration;

use meridian_replication::TabletDescriptor;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::EnvironmentExt;
use tokio::sync::mpsc::UnboundedReceiver;

use self::merge::complete_merge;
use self::moves::{CATCH_UP_TIMEOUT, POLL_INTERVAL, is_caught_up, move_replicas};
use self::publish::{publish_descriptor, publish_system};
use super::command::Command;
use super::commit;
use super::requests::Request;
use super::tablet::{Event, State, Tablet, commands};
use crate::api::{ReadSet, TxnError};
use crate::gateway::Node;
use crate::gateway::system_writes::write_system;
use crate::sync::lock;
use crate::tablets::map::{DirectoryRow, SYSTEM_TABLET, directory_delete};

/// A tablet is removed this long after its table was abandoned, when all earlier commits have expired.
const ABANDONED: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Reconfigurations {
    /// The tablets for which a task is running.
    running: Mutex<BTreeSet<TabletId>>,
    /// Held while the leadership of a tablet is transferred to its preferred leader.
    handing_over: tokio::sync::Mutex<()>,
}

/// Opens tablets that were split off here, and sees to what has changed at once.
pub(crate) async fn follow_events(node: Weak<Node>, mut events: UnboundedReceiver<Event>) {
    while let Some(event) = events.recv().await {
        let Some(node) = node.upgrade() else { return };
        match event {
            Event::Split { parent, child } => {
                tracing::info!(node = %node.id(), %parent, child = %child.id, "a tablet was split");
                if let Err(error) = node.spanner().replicas.open_child(&node, parent, &child).await
                {
                    tracing::warn!(tablet = %child.id, %error, "a new tablet was not opened");
                }
            }
            Event::Absorbed(tablet) => {
                tracing::info!(node = %node.id(), %tablet, "was absorbed");
                let removing = Arc::clone(&node);
                // Not here: ending a replica may take as long as its network does.
                node.env().spawn(async move {
                    if let Err(error) = removing.spanner().replicas.remove(&removing, tablet).await
                    {
                        tracing::warn!(%tablet, %error, "could not remove its remaining data");
                    }
                });
            }
            Event::Contended { coordinator, txn, contention } => {
                let report = Request::Contended { tablet: coordinator, txn, contention };
                commit::rpc::send_detached(&node, coordinator, report);
            }
            Event::Changed(tablet) => {
                if let Ok(tablet) = node.tablet(tablet) {
                    reconfigure(&node, tablet);
                }
            }
        }
    }
}

/// Sees to a tablet, if this node leads it and nobody does yet.
pub(crate) fn reconfigure(node: &Arc<Node>, tablet: Tablet) {
    if tablet.id() == SYSTEM_TABLET {
        // Nobody could find it elsewhere before there is a replicated membership.
        if node.membership().version == 0 {
            return;
        }
        // After a crash, the replica may be ahead of the stored membership.
        let own = tablet.machine().state().map(|state| DirectoryRow::Live(state.descriptor));
        node.tablet_map.learn(own);
    }
    if tablet.replica().leader_term().is_none() {
        return;
    }
    if !lock(&node.spanner().reconfigurations.running).insert(tablet.id()) {
        return;
    }
    let (env, node) = (node.env(), Arc::clone(node));
    env.spawn(async move {
        // What changes meanwhile is seen in the next round.
        while let Some(before) = tablet.machine().state() {
            if tablet.replica().leader_term().is_none() {
                break;
            }
            if let Err(error) = step(&node, &tablet, &before).await {
                tracing::debug!(tablet = %tablet.id(), %error, "could not be reconfigured");
                break;
            }
            if tablet.machine().state().as_ref() == Some(&before) {
                break;
            }
        }
        lock(&node.spanner().reconfigurations.running).remove(&tablet.id());
    });
}

async fn step(node: &Arc<Node>, tablet: &Tablet, state: &State) -> Result<(), TxnError> {
    if state.retired {
        return Ok(());
    }
    let abandoned = node.tablet_map.abandoned(&state.descriptor.range);
    let settled = ABANDONED + node.uncertainty().allowance();
    if state.dropped().is_some_and(|since| since <= node.readers().horizon())
        || abandoned.is_some_and(|(_, since)| node.clock().after(since.plus(settled)))
    {
        return retire_dropped(node, tablet, state).await;
    }
    if tablet.id() == SYSTEM_TABLET {
        publish_system(node, &state.descriptor).await?;
    } else {
        publish_descriptor(node, tablet, state).await?;
    }
    if let Some(frozen) = state.frozen {
        return complete_merge(node, tablet, state, frozen).await;
    }
    if state.joint || state.target.is_some() {
        return move_replicas(node, tablet, state).await;
    }
    hand_over(node, tablet, &state.descriptor).await;
    Ok(())
}

/// Ends a tablet whose table was dropped, now that nobody reads as of before that (`crate::tablets::protected_timestamps`), once
/// everybody knows what it has decided. The nodes find in the directory that it is gone, and remove their
/// replicas.
async fn retire_dropped(node: &Arc<Node>, tablet: &Tablet, state: &State) -> Result<(), TxnError> {
    let id = state.descriptor.id;
    let give_up = node.env().moment().plus(CATCH_UP_TIMEOUT);
    while tablet.leader().await?.has_unresolved()? {
        if node.env().moment() > give_up {
            let reason = "others have yet to hear what it has decided".to_owned();
            return Err(TxnError::Unavailable { tablet: id, reason });
        }
        node.env().sleep(POLL_INTERVAL).await;
    }
    write_system(node, ReadSet::default(), vec![directory_delete(id)?]).await?;
    tracing::info!(tablet = %id, "its table was dropped");
    commands::run(tablet, Command::Retire).await?;
    node.tablet_map.learn([DirectoryRow::Gone { tablet: id, into: None }]);
    Ok(())
}

/// Between two tablets whose leadership a node hands over: with hundreds at once, who gets it would fall silent
/// again under so many elections, and they would all begin anew.
const HANDOVER_INTERVAL: Duration = Duration::from_millis(10);

/// Who says by hand where a tablet is to be led hands it over, too, and goes first.
const HANDOVER_DELAY: Duration = Duration::from_millis(500);

/// Hands leadership to a replica that should have it rather than this one, if its node has been there for a while and
/// it has nearly the whole log: the preferred one, or another in the leader's region.
async fn hand_over(node: &Node, tablet: &Tablet, descriptor: &TabletDescriptor) {
    let here = node.id();
    if descriptor.preferred_leader == here {
        return;
    }
    let region = descriptor.placement.leader_region.as_deref();
    let in_region =
        |id: &NodeId| node.member(*id).is_some_and(|it| Some(it.region.as_str()) == region);
    node.env().sleep(HANDOVER_DELAY).await;
    let _one_after_the_other = node.spanner().reconfigurations.handing_over.lock().await;
    let preferred = [descriptor.preferred_leader].into_iter();
    let others = descriptor.voters.iter().copied().filter(in_region);
    for candidate in preferred.chain(others) {
        if candidate == here {
            return;
        }
        let may_lead =
            descriptor.voters.contains(&candidate) && node.departures.get(candidate).is_none();
        if may_lead && tablet.replica().is_stable(candidate) && is_caught_up(tablet, candidate) {
            tracing::info!(tablet = %tablet.id(), to = %candidate, "hands over leadership");
            let drained = tablet.drain().await;
            // The node may have begun to stop while the transactions ended.
            if node.departures.get(candidate).is_none() {
                tablet.replica().transfer_leader(candidate).await;
            }
            drop(drained);
            node.env().sleep(HANDOVER_INTERVAL).await;
            return;
        }
    }
}

mod merge;
pub(super) mod moves;
mod publish;
