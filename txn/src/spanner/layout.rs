//! The gateway's side of tablet splits, merges and moves.
//!
//! Each change is a command in the tablet's own log. The tablet's leader carries out any further
//! steps ([`super::reconfiguration`]); the gateway waits for them here.

use meridian_replication::{PlacementChange, TabletDescriptor};
use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::Timestamp;
use meridian_truetime_macros::async_impl;

use super::requests::Request;
use crate::api::{Result, TxnError};
use crate::gateway::admin::{self, MOVE_TIMEOUT};
use crate::gateway::engine::Layout;
use crate::gateway::retry::{MAX_BACKOFF, MIN_BACKOFF, RETRY_TIMEOUT, Retry};
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::{Effect, ask};
use crate::gateway::tablet_map::tablet_of;
use crate::gateway::{Node, membership};
use crate::tablets::placement::Target;

pub(super) struct TabletLayout;

#[async_impl]
impl Layout for TabletLayout {
    fn plans_tablets(&self) -> bool {
        true
    }

    async fn ensure_tablet(&self, node: &Node, descriptor: &TabletDescriptor) -> Result<()> {
        let others = descriptor.replicas().filter(|other| *other != descriptor.preferred_leader);
        let opened = others.map(|other| ask_to_open(node, other, descriptor));
        for result in futures::future::join_all(opened).await {
            if let Err(error) = result {
                tracing::warn!(tablet = %descriptor.id, %error, "a replica was not opened yet");
            }
        }
        let lead = Request::Ensure { descriptor: descriptor.clone(), lead: true };
        let leader = descriptor.preferred_leader;
        if let Err(error) = ask::<()>(node, leader, descriptor.id, lead, Effect::Repeatable).await {
            tracing::warn!(tablet = %descriptor.id, %error, "the leader was not opened yet");
        }
        let known = node.tablet_map.get(descriptor.id).is_some();
        if !known {
            node.refresh_directory().await?;
        }
        let confirm = Request::Confirm { tablet: descriptor.id };
        ask_leader(node, descriptor.id, confirm, Effect::Repeatable).await
    }

    async fn split(
        &self,
        node: &Node,
        tablet: &TabletDescriptor,
        key: &[u8],
        sticky: bool,
    ) -> Result<TabletId> {
        let is_done = |descriptor: &TabletDescriptor| {
            descriptor.range.start == key && descriptor.sticky >= sticky
        };
        if !is_done(tablet) {
            let child = node.new_tablet_id().await?;
            command_at(node, key, |descriptor| {
                let tablet = descriptor.id;
                let split = || Request::Split { tablet, key: key.to_vec(), child, sticky };
                Ok((!is_done(descriptor)).then(split))
            })
            .await?;
        }
        await_split(node, key).await
    }

    async fn merge(
        &self,
        node: &Node,
        neighbours: (TabletId, TabletId),
        boundary: Vec<u8>,
        retry: Retry<'_>,
    ) -> Result<TabletId> {
        let (tablet, right) = neighbours;
        loop {
            let freeze = Request::Freeze { tablet: right, into: tablet, unchanged: None };
            match ask_leader::<Timestamp>(node, right, freeze, Effect::Repeatable).await {
                // The right tablet's leader completes the merge, and may already have done so.
                Ok(_) | Err(TxnError::NoSuchTablet { .. } | TxnError::Unknown { .. }) => {}
                Err(error @ TxnError::Unavailable { .. }) => {
                    retry.pause(MAX_BACKOFF, error).await?;
                }
                Err(error) => return Err(error),
            }
            node.refresh_directory().await?;
            match node.tablet_map.absorber(right) {
                Some(Some(into)) if into == tablet => return Ok(tablet),
                Some(_) => {
                    return Err(TxnError::refused(
                        format!("{right}, the neighbour of {tablet}, is gone"),
                        "It was merged into another tablet or dropped meanwhile.",
                    ));
                }
                None => {}
            }
            let now = admin::look_up(node, tablet).await?;
            if now.range.end.as_ref().is_some_and(|now| *now < boundary) {
                return Err(TxnError::refused(
                    format!("{right} is no longer a neighbour of {tablet}"),
                    "One of the two was split meanwhile.",
                ));
            }
            let late = TxnError::Unavailable { tablet, reason: "it is still being merged".into() };
            retry.pause(MAX_BACKOFF / 4, late).await?;
        }
    }

    async fn place(
        &self,
        node: &Node,
        range: &KeyRange,
        change: PlacementChange,
    ) -> Result<Vec<TabletId>> {
        let mut placed = Vec::new();
        let mut next = Some(range.start.clone());
        while let Some(key) = next.filter(|key| range.contains(key)) {
            let descriptor = command_at(node, &key, |descriptor| {
                let (placement, preferred_leader, target) =
                    admin::plan_placement(node, descriptor, &change)?;
                let tablet = descriptor.id;
                Ok(Some(Request::Place { tablet, placement, preferred_leader, target }))
            })
            .await?;
            placed.push(descriptor.id);
            next = descriptor.range.end;
        }
        Ok(placed)
    }

    async fn transfer_leader(
        &self,
        node: &Node,
        descriptor: TabletDescriptor,
        to: NodeId,
    ) -> Result<()> {
        let tablet = descriptor.id;
        if !descriptor.voters.contains(&to) {
            return Err(TxnError::refused(
                format!("{tablet} has no voting replica on {to}"),
                "meridian.tablets shows where its replicas are.",
            ));
        }
        let region = node.member(to).map(|member| member.region);
        let wanted = descriptor.placement.leader_region.as_deref();
        if wanted.is_some() && wanted != region.as_deref() {
            return Err(TxnError::refused(
                format!("{tablet} is to be led in {}", wanted.unwrap_or_default()),
                "Change its placement with meridian.place.",
            ));
        }
        membership::set_pinned(node, &descriptor.range, true).await?;
        let prefer = Request::Prefer { tablet, leader: to };
        ask_leader::<Timestamp>(node, tablet, prefer, Effect::Repeatable).await?;
        let transfer = Request::Transfer { tablet, to };
        ask_leader::<()>(node, tablet, transfer, Effect::Repeatable).await?;
        node.hints.set_leader(tablet, to);
        ask_leader::<()>(node, tablet, Request::Confirm { tablet }, Effect::Repeatable).await
    }

    async fn move_replica(
        &self,
        node: &Node,
        tablet: TabletId,
        from: NodeId,
        to: NodeId,
    ) -> Result<()> {
        let retry = Retry::new(node, MOVE_TIMEOUT);
        loop {
            let descriptor = admin::look_up(node, tablet).await?;
            let target = admin::plan_move(node, &descriptor, from, to)?;
            membership::set_pinned(node, &descriptor.range, true).await?;
            let leads = descriptor.preferred_leader;
            let preferred_leader = if leads == from { to } else { leads };
            let generation = descriptor.generation;
            let wanted = target.clone();
            let change = Request::Move { tablet, generation, preferred_leader, target };
            match ask_leader::<Timestamp>(node, tablet, change, Effect::Repeatable).await {
                Ok(_) => return await_move(node, tablet, &wanted).await,
                // Another change is in progress or has just finished, so plan the move again.
                Err(error @ (TxnError::Moved { .. } | TxnError::Unavailable { .. })) => {
                    retry.pause(MAX_BACKOFF, error).await?;
                }
                Err(error) => return Err(error),
            }
        }
    }
}

/// Sends a request to the tablet that contains `key`, following splits and merges, and returns that
/// tablet's descriptor. `request` builds the request, or returns `None` if nothing needs to be
/// sent.
async fn command_at<F>(node: &Node, key: &[u8], mut request: F) -> Result<TabletDescriptor>
where
    F: FnMut(&TabletDescriptor) -> Result<Option<Request>> + Send,
{
    let retry = Retry::new(node, RETRY_TIMEOUT);
    loop {
        let descriptor = tablet_of(node, key).await?;
        let Some(request) = request(&descriptor)? else { return Ok(descriptor) };
        match ask_leader::<Timestamp>(node, descriptor.id, request, Effect::Repeatable).await {
            Ok(_) => return Ok(descriptor),
            // The tablet was split or merged, so look up the key again. If its table was dropped,
            // the next lookup fails.
            Err(error @ (TxnError::Moved { .. } | TxnError::NoSuchTablet { .. })) => {
                retry.pause(MIN_BACKOFF, error).await?;
            }
            Err(error) => return Err(error),
        }
    }
}

/// Waits until a tablet begins at `key` and has a leader. Returns that tablet's id.
async fn await_split(node: &Node, key: &[u8]) -> Result<TabletId> {
    let retry = Retry::new(node, RETRY_TIMEOUT);
    loop {
        let descriptor = tablet_of(node, key).await?;
        if descriptor.range.start == key {
            let confirm = Request::Confirm { tablet: descriptor.id };
            match ask_leader::<()>(node, descriptor.id, confirm, Effect::Repeatable).await {
                Ok(()) => return Ok(descriptor.id),
                Err(TxnError::NoSuchTablet { .. }) => {}
                Err(error) => return Err(error),
            }
        }
        // The cached tablet map is older than the split, so refresh it.
        node.refresh_directory().await?;
        let late =
            TxnError::Unavailable { tablet: descriptor.id, reason: "it is not listed".into() };
        retry.pause(MIN_BACKOFF, late).await?;
    }
}

/// Waits until a tablet's replicas are on the nodes of `target`.
async fn await_move(node: &Node, tablet: TabletId, target: &Target) -> Result<()> {
    let retry = Retry::new(node, MOVE_TIMEOUT);
    loop {
        let now = admin::look_up(node, tablet).await?;
        if target.is_met_by(&now) {
            return Ok(());
        }
        let late = TxnError::Unavailable {
            tablet,
            reason: "its replicas are still being moved".to_owned(),
        };
        retry.pause(MAX_BACKOFF, late).await?;
    }
}

/// Asks a node to open its replica of a tablet.
pub(super) async fn ask_to_open(
    node: &Node,
    peer: NodeId,
    descriptor: &TabletDescriptor,
) -> Result<()> {
    let request = Request::Ensure { descriptor: descriptor.clone(), lead: false };
    ask(node, peer, descriptor.id, request, Effect::Repeatable).await
}
