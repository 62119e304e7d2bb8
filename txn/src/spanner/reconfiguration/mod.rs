//! Replica reconfiguration: a tablet's leader [publishes](publish) its descriptor, completes a
//! [`merge`], [`moves`] replicas, and transfers leadership to the preferred leader. Splits take
//! only one log entry, and are in `tablet/commands.rs`.
//!
//! All pending work is recorded in the tablet's replicated state, so a new leader continues where
//! the last one stopped. The leader takes one step at a time, and each step is safe by itself.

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
use crate::api::{ReadSet, Result, TxnError};
use crate::gateway::Node;
use crate::gateway::system_writes::write_system;
use crate::sync::lock;
use crate::tablets::map::{DirectoryRow, SYSTEM_TABLET, directory_delete};

/// A table is *abandoned* if it was dropped while one of its tablets was unavailable. That tablet
/// missed the DROP, and is removed this long after it. By then, any commit that began before the
/// DROP has passed its deadline.
const ABANDONED: Duration = Duration::from_secs(30);

#[derive(Debug, Default)]
pub(super) struct Reconfigurations {
    /// The tablets for which a reconfiguration task is running.
    running: Mutex<BTreeSet<TabletId>>,
    /// Held while the leadership of a tablet is transferred to its preferred leader.
    handing_over: tokio::sync::Mutex<()>,
}

/// Handles the events of this node's replicas, such as splits and merges that they have applied.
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
                tracing::info!(node = %node.id(), %tablet, "a tablet was merged away");
                let removing = Arc::clone(&node);
                // Use a separate task, because closing a replica may wait for the network.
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
                    reconfigure(&node, &tablet);
                }
            }
        }
    }
}

/// Starts a task that completes a tablet's pending changes, if this node leads the tablet and no
/// such task is running.
pub(crate) fn reconfigure(node: &Arc<Node>, tablet: &Tablet) {
    if tablet.id() == SYSTEM_TABLET {
        // The system tablet's location is recorded in the cluster membership, so the tablet cannot
        // move before the first version of the membership is replicated.
        if node.membership().version == 0 {
            return;
        }
        // The cached tablet map takes the system tablet's descriptor from the stored membership.
        // After a crash, the local replica may have a newer descriptor, so give that to the map
        // too.
        let own = tablet.machine().state().map(|state| DirectoryRow::Live(state.descriptor));
        node.tablet_map.learn(own);
    }
    if is_settled(node, tablet) || tablet.replica().leader_term().is_none() {
        return;
    }
    if !lock(&node.spanner().reconfigurations.running).insert(tablet.id()) {
        return;
    }
    let (env, node, tablet) = (node.env(), Arc::clone(node), tablet.clone());
    env.spawn(async move {
        // Repeat until a step leaves the tablet's state unchanged.
        while let Some(before) = tablet.machine().state() {
            if tablet.replica().leader_term().is_none() {
                break;
            }
            if let Err(error) = step(&node, &tablet, &before).await {
                tracing::debug!(tablet = %tablet.id(), %error, "could not reconfigure a tablet");
                break;
            }
            if tablet.machine().state().as_ref() == Some(&before) {
                break;
            }
        }
        lock(&node.spanner().reconfigurations.running).remove(&tablet.id());
    });
}

/// Whether [`step`] would find nothing to do.
fn is_settled(node: &Node, tablet: &Tablet) -> bool {
    let Some(published) = tablet.published() else { return false };
    let is_settled = |state: &State| {
        published >= state.descriptor.generation
            && state.descriptor.preferred_leader == node.id()
            && !state.joint
            && state.target.is_none()
            && state.frozen.is_none()
            && state.dropped().is_none()
            && node.tablet_map.abandoned(&state.descriptor.range).is_none()
    };
    tablet.machine().with_state(is_settled) == Some(true)
}

async fn step(node: &Arc<Node>, tablet: &Tablet, state: &State) -> Result<()> {
    if state.retired {
        return Ok(());
    }
    let abandoned = node.tablet_map.abandoned(&state.descriptor.range);
    let delay = ABANDONED + node.uncertainty().allowance();
    if state.dropped().is_some_and(|since| since <= node.readers().horizon())
        || abandoned.is_some_and(|(_, since)| node.clock().after(since.plus(delay)))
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

/// Retires (permanently stops) a tablet of a dropped table. It is called once snapshots from before
/// the DROP can no longer be read, or once the `ABANDONED` delay has passed. First waits until all
/// participants have acknowledged the commits that the tablet coordinated. Then marks the tablet as
/// gone in the tablet map, which makes the nodes remove their replicas.
async fn retire_dropped(node: &Arc<Node>, tablet: &Tablet, state: &State) -> Result<()> {
    let id = state.descriptor.id;
    let give_up = node.env().moment().plus(CATCH_UP_TIMEOUT);
    while tablet.leader().await?.has_unresolved()? {
        if node.env().moment() > give_up {
            let reason = "its commits are not all acknowledged".to_owned();
            return Err(TxnError::Unavailable { tablet: id, reason });
        }
        node.env().sleep(POLL_INTERVAL).await;
    }
    write_system(node, ReadSet::default(), vec![directory_delete(id)?]).await?;
    tracing::info!(tablet = %id, "retiring the tablet of a dropped table");
    commands::run(tablet, Command::Retire).await?;
    node.tablet_map.learn([DirectoryRow::Gone { tablet: id, into: None }]);
    Ok(())
}

/// The pause between two leadership transfers. Hundreds of simultaneous elections could overload
/// the receiving node until it appears to have failed.
const HANDOVER_INTERVAL: Duration = Duration::from_millis(10);

/// The delay before an automatic transfer, so that a manual transfer of the same tablet goes first.
const HANDOVER_DELAY: Duration = Duration::from_millis(500);

/// Transfers leadership to the preferred leader, or else to a voter in the placement's leader
/// region. The successor must have been reachable for a while, and have nearly the whole log.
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
            tracing::info!(tablet = %tablet.id(), to = %candidate, "transferring leadership");
            let drained = tablet.drain().await;
            // `drain` waited for running transactions to finish. Check again that `candidate` has
            // not announced its shutdown.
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
