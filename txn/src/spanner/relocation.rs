//! Moves tablets for the placement controller (`operation::controller`), the task that decides
//! which nodes store and lead each tablet. Also transfers the leadership of a node's tablets to
//! other nodes, its *successors*, before the node shuts down.

use futures::future::join_all;
use meridian_storage::NodeId;
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_truetime_macros::async_impl;

use super::reconfiguration::moves::is_caught_up;
use super::requests::Request;
use super::tablet::{State, Tablet};
use crate::api::Result;
use crate::gateway::Node;
use crate::gateway::engine::Relocation;
use crate::gateway::retry::MIN_BACKOFF;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::tablets::balance::{Freedom, Group, Move};
use crate::tablets::map::SYSTEM_TABLET;
use crate::tablets::membership::EngineSettings;
use crate::tablets::placement::Target;

/// The maximum number of concurrent leadership transfers from a node that is shutting down.
const AT_ONCE: usize = 128;

pub(super) struct TabletRelocation(pub(super) EngineSettings);

#[async_impl]
impl Relocation for TabletRelocation {
    fn settings(&self) -> EngineSettings {
        self.0.clone()
    }

    fn led_groups(&self, node: &Node) -> Vec<Group> {
        let group = |state: &State| Group {
            target: state
                .target
                .clone()
                .or_else(|| state.joint.then(|| Target::of(&state.descriptor))),
            freedom: match state.descriptor.id {
                SYSTEM_TABLET => Freedom::Corrected,
                // A move would cost a bulk load its locks.
                _ if state.is_loading() || !state.staged.is_empty() => Freedom::Pinned,
                _ => Freedom::Balanced,
            },
            descriptor: state.descriptor.clone(),
        };
        let live =
            |it: &Tablet| it.machine().with_state(|state| (!state.retired).then(|| group(state)));
        led_tablets(node).iter().filter_map(live).flatten().collect()
    }

    async fn relocate(&self, node: &Node, group: &Group, next: Move) -> Result<()> {
        let Move { group: tablet, preferred_leader, target } = next;
        let generation = group.descriptor.generation;
        let request = Request::Relocate { tablet, generation, preferred_leader, target };
        ask_leader::<Timestamp>(node, tablet, request, Effect::Repeatable).await.map(drop)
    }

    async fn hand_over(&self, node: &Node, successors: &[NodeId]) {
        let has_successor = |tablet: &Tablet| {
            node.departures.can_hand_over(&tablet.descriptor().voters, successors)
        };
        // Repeat, because a split or an election may make this node a leader again meanwhile.
        loop {
            let led: Vec<Tablet> = led_tablets(node).into_iter().filter(has_successor).collect();
            if led.is_empty() {
                return;
            }
            for tablets in led.chunks(AT_ONCE) {
                join_all(tablets.iter().map(|tablet| hand_over(node, tablet, successors))).await;
            }
            node.env().sleep(MIN_BACKOFF).await;
        }
    }
}

fn led_tablets(node: &Node) -> Vec<Tablet> {
    node.open_tablets()
        .values()
        .filter(|it| it.replica().leader_term().is_some())
        .cloned()
        .collect()
}

/// Transfers one tablet's leadership to a successor that has nearly all of its log. The preferred
/// leader ranks first, then the nodes in the placement's leader region, then the nearest.
async fn hand_over(node: &Node, tablet: &Tablet, successors: &[NodeId]) {
    let descriptor = tablet.descriptor();
    let region = descriptor.placement.leader_region.as_ref();
    let is_ready = |to: &NodeId| {
        successors.contains(to) && node.departures.get(*to).is_none() && is_caught_up(tablet, *to)
    };
    let rank = |to: &NodeId| {
        let member = node.member(*to);
        let is_elsewhere = member.as_ref().map(|member| &member.region) != region;
        // Break ties so that the tablets are spread over equally good successors.
        let turn = (descriptor.id.get() + to.get()) % successors.len().max(1) as u64;
        (*to != descriptor.preferred_leader, is_elsewhere, member.map(|it| it.round_trip), turn)
    };
    let Some(to) = descriptor.voters.iter().copied().filter(is_ready).min_by_key(rank) else {
        return;
    };
    let _drained = tablet.drain().await;
    if let Err(error) = tablet.transfer(to).await {
        tracing::debug!(tablet = %descriptor.id, %error, "leadership was not handed over");
    }
}
