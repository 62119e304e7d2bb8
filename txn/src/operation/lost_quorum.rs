//! Recovery after nodes are permanently lost, and with them the majority of some Raft groups.
//!
//! In each such group, the surviving replica with the latest log becomes the only voter. The lost
//! nodes are then removed, and the [controller](super::controller) adds voters as nodes become
//! available. Writes that only the lost nodes had are gone. An interrupted recovery can be
//! repeated.

use std::collections::{BTreeMap, BTreeSet};

use futures::future::{join_all, try_join_all};
use meridian_replication::raft::LogSummary;
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use super::requests::{Request, ask_member, call};
use crate::api::{Result, TxnError};
use crate::gateway::retry::RETRY_TIMEOUT;
use crate::gateway::{Node, membership};
use crate::tablets::map::SYSTEM_TABLET;
use crate::tablets::membership::{Membership, NodeState};

/// The replica that becomes the only voter starts a Raft term this far above the highest term that
/// the survivors have reported. The gap is needed because the survivors may have raised their terms
/// since, by campaigning.
const TERM_GAP: u64 = 100;

/// A Raft group that has no majority without the lost nodes.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LostGroup {
    /// The id of the group, which replicates a tablet or a Calvin sequencer.
    pub id: TabletId,
    /// A tablet's keys; `None` for a sequencer.
    pub range: Option<KeyRange>,
    /// The node whose replica becomes the only voter, and the timestamp of its last applied write.
    /// `None` if no replica is left.
    pub survivor: Option<(NodeId, Timestamp)>,
    term: u64,
    learners: Vec<NodeId>,
}

/// One replica on a surviving node.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(super) struct Survivor {
    group: TabletId,
    node: NodeId,
    log: LogSummary,
    range: Option<KeyRange>,
    last_write: Timestamp,
}

/// Plans the recovery of one group. `None` if it still has a majority.
fn plan_group(replicas: &[Survivor], is_lost: impl Fn(NodeId) -> bool) -> Option<LostGroup> {
    let best = replicas
        .iter()
        .max_by_key(|it| (it.log.last, it.log.voters.concat().contains(&it.node)))?;
    // A replica that was rebuilt after damage (`crate::rebuild`) remembers the last log position
    // that it had acknowledged, `log.floor`, and votes for no candidate whose log is behind that
    // position. If even the best log is behind, the replica cannot count towards a majority.
    let refuses = |node| replicas.iter().any(|it| it.node == node && it.log.floor > best.log.last);
    let has_majority = |voters: &Vec<NodeId>| {
        voters.iter().filter(|it| !is_lost(**it) && !refuses(**it)).count() * 2 > voters.len()
    };
    if best.log.last.is_some() && best.log.voters.iter().all(has_majority) {
        return None;
    }
    Some(LostGroup {
        id: best.group,
        range: best.range.clone(),
        survivor: best.log.last.map(|_| (best.node, best.last_write)),
        term: replicas.iter().map(|it| it.log.term).max()? + TERM_GAP,
        learners: replicas.iter().map(|it| it.node).filter(|node| *node != best.node).collect(),
    })
}

fn unrecoverable(what: &str) -> TxnError {
    TxnError::refused(
        format!("no remaining node has {what}"),
        "Create a new cluster, and restore a dump into it.",
    )
}

/// See [`Node::plan_recovery`].
pub(super) async fn plan_recovery(node: &Node, lost: &[NodeId]) -> Result<Vec<LostGroup>> {
    check_lost(node, lost).await?;
    let mut groups: BTreeMap<TabletId, Vec<Survivor>> = BTreeMap::new();
    let asked = survivors(node, lost)
        .map(|member| ask_survivor::<Vec<Survivor>>(node, member, Request::Logs));
    for replica in try_join_all(asked).await?.into_iter().flatten() {
        groups.entry(replica.group).or_default().push(replica);
    }
    groups.retain(|id, _| !node.tablet_map.is_gone(*id));
    let membership = node.membership();
    let is_lost = |member| lost.contains(&member) || membership.is_removed(member);
    let mut plan: Vec<_> = groups.values().filter_map(|it| plan_group(it, is_lost)).collect();
    for tablet in node.known_tablets().into_iter().filter(|it| it.replicas().all(is_lost)) {
        if node.engine.maintenance.groups().is_none() && !groups.contains_key(&tablet.id) {
            plan.push(LostGroup {
                id: tablet.id,
                range: Some(tablet.range),
                survivor: None,
                term: 0,
                learners: Vec::new(),
            });
        }
    }
    match plan.iter().any(|it| it.id == SYSTEM_TABLET && it.survivor.is_none()) {
        true => Err(unrecoverable("a copy of the system tablet")),
        false => Ok(plan),
    }
}

/// See [`Node::recover_quorum`].
pub(super) async fn recover_quorum(node: &Node, lost: &[NodeId]) -> Result<Vec<LostGroup>> {
    let plan = node.plan_recovery(lost).await?;
    let exclude = |member| ask_survivor::<()>(node, member, Request::Exclude(lost.to_vec()));
    try_join_all(survivors(node, lost).map(exclude)).await?;
    for LostGroup { id: group, survivor, term, learners, .. } in plan.clone() {
        if let Some((member, _)) = survivor {
            tracing::warn!(
                "{group} has lost its majority, and continues from node {}",
                member.get()
            );
            ask_survivor::<()>(node, member, Request::Force { group, term, learners }).await?;
        }
    }
    membership::change(node, |membership| {
        let nodes = membership.nodes.iter_mut().filter(|it| lost.contains(&it.id));
        nodes.for_each(|member| member.state = NodeState::Removed);
        Ok(())
    })
    .await?;
    Ok(plan)
}

fn survivors(node: &Node, lost: &[NodeId]) -> impl Iterator<Item = NodeId> {
    node.roster.peers().into_iter().chain([node.id()]).filter(|member| !lost.contains(member))
}

async fn ask_survivor<T: serde::de::DeserializeOwned>(
    node: &Node,
    member: NodeId,
    request: Request,
) -> Result<T> {
    call(&**node.transport(), member, &request, RETRY_TIMEOUT).await
}

/// Checks that no node in `lost` responds, and that all others do.
async fn check_lost(node: &Node, lost: &[NodeId]) -> Result<()> {
    let nodes: Vec<NodeId> = survivors(node, &[]).collect();
    let answers =
        join_all(nodes.iter().map(|it| ask_member::<Membership>(node, *it, &Request::Get))).await;
    let mut running = BTreeSet::new();
    for (member, answer) in nodes.into_iter().zip(answers) {
        if let Ok(membership) = answer {
            membership::adopt(node, membership)?;
            running.insert(member);
        }
    }
    let membership = node.membership();
    let refuse = |member: NodeId, problem, hint| {
        Err(TxnError::refused(format!("node {} {problem}", member.get()), hint))
    };
    if let Some(member) = lost.iter().find(|member| membership.node(**member).is_none()) {
        return refuse(*member, "does not exist", "meridian.nodes shows the nodes.");
    }
    if let Some(member) = lost.iter().find(|member| running.contains(member)) {
        return refuse(*member, "is running", "To remove a running node, decommission it.");
    }
    if let Some(member) = survivors(node, lost).find(|member| !running.contains(member)) {
        let hint = "Start it. If it is gone or waits to be rebuilt, name it among the lost nodes.";
        return refuse(member, "does not answer", hint);
    }
    let survives = |partition| {
        membership.members().any(|it| it.partition == partition && running.contains(&it.id))
    };
    match membership.members().find(|member| !survives(member.partition)) {
        Some(member) => Err(unrecoverable(&format!("the rows of partition {}", member.partition))),
        None => Ok(()),
    }
}

/// Describes each of this node's replicas and its log, for the node that plans the recovery.
pub(super) async fn surviving_logs(node: &Node) -> Result<Vec<Survivor>> {
    let tablets: BTreeMap<_, _> =
        node.replicas()?.into_iter().map(|it| (it.descriptor.id, it)).collect();
    let mut all = Vec::new();
    for replica in node.host.replicas() {
        let (group, Ok(log)) = (replica.group(), replica.log_summary().await) else { continue };
        let range = tablets.get(&group).map(|it| it.descriptor.range.clone());
        // A Calvin sequencer's group is not a tablet, and has no `last_write`. Use the system
        // tablet's: under Calvin, all tablets of a node report the same timestamp.
        let last_write = tablets
            .get(&group)
            .or(tablets.get(&SYSTEM_TABLET))
            .map_or(Timestamp::MIN, |it| it.last_write);
        all.push(Survivor { group, node: node.id(), log, range, last_write });
    }
    Ok(all)
}

pub(super) async fn force(
    node: &Node,
    tablet: TabletId,
    term: u64,
    learners: &[NodeId],
) -> Result<()> {
    let replica = node.host.replica(tablet).ok_or(TxnError::NoSuchTablet { tablet })?;
    let forced = replica.force_sole_voter(term, learners).await;
    forced.map_err(|error| TxnError::Unavailable { tablet, reason: error.to_string() })
}
