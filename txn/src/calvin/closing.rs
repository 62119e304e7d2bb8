//! Gets epochs closed. Execution cannot pass an epoch until every sequencer has closed it, and an idle
//! sequencer closes epochs only on request.

use std::sync::Weak;
use std::time::Duration;

use meridian_truetime::{EnvironmentExt, Timestamp};
use tokio::sync::mpsc::UnboundedReceiver;

use super::backlog::EpochInput;
use super::events::Event;
use super::groups::{group_id, unavailable};
use super::input_log::Closed;
use super::requests::{Ask, Request, ask_sequencer};
use crate::api::TxnError;
use crate::gateway::rpc::{Effect, ask};
use crate::gateway::{Node, tick_after};
use crate::waits::{Cause, Span};

/// Whoever waits for epochs to be closed asks again after so long.
const ASK_AGAIN: Duration = Duration::from_millis(250);

/// How long another node may take to pass on what a sequencer has closed.
const RELAYED: Duration = Duration::from_secs(1);

/// Tells the other sequencers of epochs with input in one.
pub(crate) async fn spread(node: Weak<Node>, mut waiting: UnboundedReceiver<(usize, Timestamp)>) {
    while let Some((place, epoch)) = waiting.recv().await {
        let Some(node) = node.upgrade() else { return };
        request_all(&node, epoch, Some(place));
    }
}

/// Gets from other nodes what this one can't hear of from a sequencer's leader, and has epochs closed for them: two nodes
/// that can't hear each other may both be heard by a third.
pub(crate) async fn relay(node: Weak<Node>) {
    let (mut before, mut turn) = (None, 0);
    while let Some(node) = tick_after(ASK_AGAIN, &node).await {
        let calvin = node.calvin();
        let missing = calvin.missing();
        // It may be on its way.
        let Some((place, after, wanted)) = missing.filter(|_| missing == before) else {
            before = missing;
            continue;
        };
        request(&node, place, wanted);
        let others = node.roster.peers();
        let Some(other) = others.get(turn % others.len().max(1)) else { continue };
        turn += 1;
        let epochs = Request::Epochs { place, after, wanted };
        let asked = ask::<Closed>(&node, *other, group_id(place), epochs, Effect::Repeatable);
        // Who can't be heard is not waited for.
        let Ok(Ok(closed)) = node.env().timeout(RELAYED, Box::pin(asked)).await else { continue };
        for (epoch, inputs) in closed.into_iter().filter(|(epoch, _)| *epoch > after) {
            let inputs = EpochInput::relayed(inputs);
            let _ = calvin.events.send(Event::Closed { sequencer: place, epoch, inputs });
        }
    }
}

/// Has all sequencers but one close their epochs up to this one, without waiting for that.
fn request_all(node: &Node, epoch: Timestamp, but: Option<usize>) {
    let sequencers = node.calvin().sequencers.len();
    for place in (0..sequencers).filter(|place| Some(*place) != but) {
        request(node, place, epoch);
    }
}

fn request(node: &Node, place: usize, epoch: Timestamp) {
    let Ok(sender) = node.this() else { return };
    node.env().spawn(async move {
        // If it isn't heard, who needs it will ask again.
        let _ = ask_sequencer(&sender, place, Ask::Close(epoch), Effect::Repeatable).await;
    });
}

/// What a sequencer has closed behind an epoch, as far as this node knows. If that isn't as much as is wanted, it asks in
/// the other's place.
pub(super) fn closed_after(
    node: &Node,
    place: usize,
    after: Timestamp,
    wanted: Timestamp,
) -> Result<Closed, TxnError> {
    let calvin = node.calvin();
    let Some(sequencer) = calvin.sequencers.get(place) else { return Ok(Vec::new()) };
    let closed = sequencer.log.closed_after(&calvin.data, after)?;
    if closed.last().is_none_or(|(epoch, _)| *epoch < wanted) {
        request(node, place, wanted);
    }
    Ok(closed)
}

/// Waits until everything up to a timestamp is executed here, and nothing more can come; has epochs closed for that.
pub(super) async fn await_executed(
    node: &Node,
    at: Timestamp,
    patience: Duration,
) -> Result<(), TxnError> {
    let calvin = node.calvin();
    let (mut since, mut strides) = (node.env().moment(), calvin.progress().strides);
    // If the epochs are ahead of the clock, they tell when the time has come.
    let due = since.plus(at.since(calvin.newest_epoch()));
    while calvin.visible() < at {
        calvin.check()?;
        let is_ordered = {
            let progress = calvin.progress();
            if progress.strides != strides {
                (since, strides) = (node.env().moment(), progress.strides);
            }
            at < progress.frontier
        };
        if node.env().moment().since(since) > patience + node.uncertainty().allowance() {
            return Err(unavailable("a sequencer is not closing epochs"));
        }
        // An epoch that isn't over yet is closed by itself, if anything is in it.
        let ahead = at.since(node.clock().now().middle()).min(due.since(node.env().moment()));
        if ahead.is_zero() && !is_ordered {
            request_all(node, at, None);
            let _ = calvin.events.send(Event::Wanted(at));
        }
        let _span = Span::of(Cause::Replication);
        let pause = if ahead.is_zero() { ASK_AGAIN } else { ahead.min(ASK_AGAIN) };
        let mut visible = calvin.visible.subscribe();
        let shown = Box::pin(visible.wait_for(|visible| *visible >= at));
        let _ = node.env().timeout(pause, shown).await;
    }
    Ok(())
}
