//! The controller: the task that manages the cluster's nodes. In each *round* it probes all
//! members, sends them the current membership, marks nodes that have long been unresponsive as
//! *away*, starts the moves of replicas and leaders, and removes decommissioned nodes.
//!
//! Two controllers may act at once while leadership changes. That is safe, because the membership
//! is changed in transactions, and a Raft group refuses a move that was planned for an earlier
//! state of the group.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Weak;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, Moment, Timestamp};

use super::decommission;
use super::requests::{Report, Request, ask_member};
use crate::api::{ReadSet, Result};
use crate::gateway::membership::{self, is_managed};
use crate::gateway::system_writes::write_system;
use crate::gateway::{Node, tablet_map};
use crate::tablets::balance::demand::Demand;
use crate::tablets::balance::{Availability, Freedom, Group, Site, plan};
use crate::tablets::map::{directory_delete, table_of};
use crate::tablets::membership::{Membership, NodeRecord, NodeState};

/// The interval between rounds while the cluster is idle.
const INTERVAL: Duration = Duration::from_secs(2);
/// The interval between rounds during moves or a decommissioning, and after a failed round.
const BUSY_INTERVAL: Duration = Duration::from_millis(250);

/// Balancing starts only when every member that is not away has been responding for this long, so
/// that restarts do not trigger moves.
const STEADY: Duration = Duration::from_secs(10);

/// Runs on every node until the node stops. Only the leader of the system tablet performs rounds.
/// Under Calvin, the leader of the first sequencer does so instead.
pub(super) async fn run(node: Weak<Node>) {
    let mut controller = Controller::default();
    loop {
        let Some(node) = node.upgrade() else { return };
        let mut changes = node.watch_membership();
        let is_busy = if is_managed(&node) && node.engine.maintenance.leads_map(&node) {
            controller.round(&node).await.unwrap_or_else(|error| {
                tracing::debug!(%error, "the cluster controller has to try again");
                true
            })
        } else {
            controller = Controller::default();
            false
        };
        let pause = node.env().tick(if is_busy { BUSY_INTERVAL } else { INTERVAL });
        drop(node);
        futures::future::select(pause, Box::pin(changes.changed())).await;
    }
}

/// What the probes have shown of a node.
#[derive(Clone, Copy, Debug)]
struct Observation {
    /// The version of the node's copy of the membership. `None` if the last probe got no answer.
    version: Option<u64>,
    /// When the node last changed between responding and not responding.
    since: Moment,
}

#[derive(Debug, Default)]
struct Controller {
    observed: BTreeMap<NodeId, Observation>,
    demand: Demand,
    /// The decommissioning nodes that had no replicas in the last round.
    emptied: BTreeSet<NodeId>,
}

type Reports = BTreeMap<NodeId, Report>;

impl Controller {
    /// Performs one round. Returns whether a move or a decommissioning is in progress.
    async fn round(&mut self, node: &Node) -> Result<bool> {
        if node.membership().version == 0 {
            membership::change(node, |_| Ok(())).await?;
        }
        let began = node.env().moment();
        let reports = self.probe(node).await;
        // Reread the tablet map and the membership after the probes, so that balancing does not
        // undo a move that a user has requested. Before such a move starts, the membership marks
        // its tablet as exempt from balancing. If a report shows the move, this later read
        // therefore sees the mark.
        node.refresh_directory().await?;
        self.note_absences(node, began).await?;
        forget_pins(node).await?;
        remove_abandoned(node, &reports).await?;
        let membership = node.membership();
        let groups = groups(&membership, &reports);
        let sites = membership.nodes.iter().map(|it| (it.id, site(it, &reports))).collect();
        let balances = node.policy.balance && self.is_steady(&membership, began);
        self.demand.update(began, reports.iter().map(|(id, it)| (*id, &it.usage)), &sites, &groups);
        self.demand.retain(|tablet| !node.tablet_map.is_gone(tablet));
        let moves = plan(&sites, &groups, &self.demand, balances);
        let is_moving = !moves.is_empty() || groups.iter().any(|group| group.target.is_some());
        let started = moves.into_iter().filter_map(|next| {
            let group = groups.iter().find(|group| group.descriptor.id == next.group)?;
            tracing::info!(?next, "starting a move");
            let started = node.engine.relocation.relocate(node, group, next);
            Some(node.env().timeout(INTERVAL + node.timing().deadline(), started))
        });
        // Ignore failures: a move that was not started is planned again in the next round.
        join_all(started.collect::<Vec<_>>()).await;
        self.remove_emptied(node, &membership, &groups, &reports).await?;
        Ok(is_moving || membership.members().any(|it| it.state == NodeState::Decommissioning))
    }

    /// Asks all members for their status and the Raft groups that they lead, and sends the
    /// membership to those that may lack it.
    async fn probe(&mut self, node: &Node) -> Reports {
        let membership = node.membership();
        let asked = membership.members().map(|member| {
            let version = self.observed.get(&member.id).and_then(|seen| seen.version);
            let newer = (version < Some(membership.version)).then(|| (*membership).clone());
            async move {
                let report = ask_member::<Report>(node, member.id, &Request::Probe(newer)).await;
                (member.id, report.ok())
            }
        });
        let answers = join_all(asked.collect::<Vec<_>>()).await;
        let now = node.env().moment();
        for (id, report) in &answers {
            let version = report.as_ref().map(|report| report.version);
            let same = self.observed.get(id).filter(|it| it.version.is_some() == version.is_some());
            let since = same.map_or(now, |seen| seen.since);
            self.observed.insert(*id, Observation { version, since });
        }
        answers.into_iter().filter_map(|(id, report)| Some((id, report?))).collect()
    }

    /// Records which nodes are away, and which have returned.
    async fn note_absences(&self, node: &Node, now: Moment) -> Result<()> {
        for member in node.membership().members() {
            let Some(seen) = self.observed.get(&member.id) else { continue };
            let is_late = node.policy.replace_after.is_some_and(|it| now.since(seen.since) > it);
            let is_away = seen.version.is_none() && (member.is_away || is_late);
            if is_away == member.is_away {
                continue;
            }
            membership::change(node, |membership| {
                membership.node_mut(member.id).into_iter().for_each(|it| it.is_away = is_away);
                Ok(())
            })
            .await?;
            let number = member.id.get();
            match is_away {
                true => tracing::warn!("node {number} is away; its replicas go to other nodes"),
                false => tracing::warn!("node {number} has returned"),
            }
        }
        Ok(())
    }

    fn is_steady(&self, membership: &Membership, now: Moment) -> bool {
        let is_steady = |it: &Observation| it.version.is_some() && now.since(it.since) >= STEADY;
        membership
            .members()
            .all(|member| member.is_away || self.observed.get(&member.id).is_some_and(is_steady))
    }

    /// Removes the decommissioning nodes that had no replicas in two rounds in a row. The second
    /// round sees tablets that were split off or created during the first.
    async fn remove_emptied(
        &mut self,
        node: &Node,
        membership: &Membership,
        groups: &[Group],
        reports: &Reports,
    ) -> Result<()> {
        let leaving = membership.members().filter(|it| it.state == NodeState::Decommissioning);
        let emptied = leaving
            .filter(|it| is_empty(node, it.id, groups) && is_dispensable(it, membership, reports));
        let before = std::mem::replace(&mut self.emptied, emptied.map(|it| it.id).collect());
        for id in before.intersection(&self.emptied) {
            membership::change(node, |membership| {
                let leaving =
                    membership.node_mut(*id).filter(|it| it.state == NodeState::Decommissioning);
                leaving.into_iter().for_each(|it| it.state = NodeState::Removed);
                Ok(())
            })
            .await?;
            if !node.membership().is_removed(*id) {
                // The node's decommissioning was canceled in the meantime.
                continue;
            }
            tracing::warn!("node {} was removed from the cluster", id.get());
            if reports.contains_key(id) {
                // The node will not be probed again, so notify it now. If this fails, it learns of
                // its removal from its peers.
                let notice = Request::Probe(Some(Membership::clone(&node.membership())));
                let _ = ask_member::<Report>(node, *id, &notice).await;
            }
        }
        Ok(())
    }
}

/// Removes each tablet that has lost its Raft majority and belongs to an *abandoned* table: a table
/// that was dropped while one of its tablets was unavailable. A voter counts as lost if its node
/// does not respond and is removed or being decommissioned.
///
/// Removing a tablet aborts any transaction that the tablet was coordinating. A tablet is therefore
/// removed only if no such transaction remains, or if the operator has forcibly removed the lost
/// nodes.
async fn remove_abandoned(node: &Node, reports: &Reports) -> Result<()> {
    let (map, membership) = (&node.tablet_map, node.membership());
    for tablet in map.all().iter() {
        let Some((_, since)) = map.abandoned(&tablet.range) else { continue };
        let lacks_majority = |lost: &[NodeState]| {
            let is_lost = |id: &&NodeId| {
                !reports.contains_key(id)
                    && membership.state_of(**id).is_some_and(|it| lost.contains(&it))
            };
            tablet.voters.iter().filter(is_lost).count() * 2 >= tablet.voters.len()
        };
        if lacks_majority(&[NodeState::Removed])
            || lacks_majority(&[NodeState::Removed, NodeState::Decommissioning])
                && have_ended(node, reports, since).await?
        {
            write_system(node, ReadSet::default(), vec![directory_delete(tablet.id)?]).await?;
        }
    }
    Ok(())
}

/// Whether all transactions that began no later than the timestamp `before` have released their
/// locks in the tables that still exist. Returns false if a tablet of such a table has no leader in
/// `reports`, because that tablet's locks are unknown.
async fn have_ended(node: &Node, reports: &Reports, before: Timestamp) -> Result<bool> {
    let led: BTreeSet<TabletId> =
        reports.values().flat_map(|it| &it.groups).map(|it| it.descriptor.id).collect();
    let map = &node.tablet_map;
    let locks = try_join_all(reports.keys().map(|id| node.locks_of(*id))).await?;
    Ok(map.all().iter().all(|it| led.contains(&it.id) || map.abandoned(&it.range).is_some())
        && locks.iter().flatten().all(|held| held.lock.age.began > before))
}

/// Removes the exemptions from balancing for tables that no longer exist.
async fn forget_pins(node: &Node) -> Result<()> {
    let mut unused = node.membership().pinned.clone();
    unused.retain(|range| !node.tablet_map.touches(&table_of(range)));
    for range in unused {
        // A table that was just created may be missing from the cached tablet map, so confirm that
        // the table was dropped.
        if tablet_map::is_dropped(node, &range.start).await {
            membership::set_pinned(node, &range, false).await?;
        }
    }
    Ok(())
}

fn site(node: &NodeRecord, reports: &Reports) -> Site {
    let availability = match reports.get(&node.id) {
        _ if node.state != NodeState::Active => Availability::Leaving,
        _ if node.is_away => Availability::Away,
        Some(report) if !report.is_stopping => Availability::Up,
        _ => Availability::Silent,
    };
    Site { region: node.region.clone(), availability }
}

/// The Raft groups in `reports`. If two nodes claim to lead a group, the report with the higher
/// descriptor generation is used.
fn groups(membership: &Membership, reports: &Reports) -> Vec<Group> {
    let mut all: Vec<&Group> = reports.values().flat_map(|report| &report.groups).collect();
    all.sort_by_key(|group| group.descriptor.generation);
    let newest: BTreeMap<TabletId, &Group> =
        all.into_iter().map(|group| (group.descriptor.id, group)).collect();
    let with_pin = |group: &Group| match group.freedom {
        Freedom::Balanced if membership.is_pinned(&group.descriptor.range) => {
            Group { freedom: Freedom::Pinned, ..group.clone() }
        }
        _ => group.clone(),
    };
    newest.into_values().map(with_pin).collect()
}

/// Whether no Raft group has a replica on node `id`. For a group that no leader has reported, this
/// uses the locally known descriptor.
fn is_empty(node: &Node, id: NodeId, reported: &[Group]) -> bool {
    let led: BTreeSet<TabletId> = reported.iter().map(|group| group.descriptor.id).collect();
    let mut unled =
        decommission::all_groups(node).into_iter().filter(|group| !led.contains(&group.id));
    !reported.iter().any(|group| group.involves(id))
        && !unled.any(|group| group.replicas().any(|replica| replica == id))
}

/// Whether a decommissioning node can be removed. All responding nodes must have the current
/// membership. At least one active node of the leaving node's partition must respond, and each one
/// that responds must have all of the partition's rows. A partition is the share of the data that a
/// Calvin node stores. Without Calvin, all nodes count as one partition.
fn is_dispensable(leaving: &NodeRecord, membership: &Membership, reports: &Reports) -> bool {
    let heirs = membership
        .members()
        .filter(|node| node.state == NodeState::Active && node.partition == leaving.partition);
    let heirs: Vec<&Report> = heirs.filter_map(|node| reports.get(&node.id)).collect();
    reports.values().all(|report| report.version >= membership.version)
        && !heirs.is_empty()
        && heirs.iter().all(|report| report.has_caught_up)
}
