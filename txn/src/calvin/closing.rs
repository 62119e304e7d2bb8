//! Asks sequencers to *close* epochs, that is, to log that they will add no more *inputs*
//! (transactions and maintenance tasks) to them. Execution cannot pass an epoch until every
//! sequencer has closed it, and an idle sequencer closes epochs only on request.

use std::sync::{Mutex, Weak};
use std::time::Duration;

use meridian_truetime::{EnvironmentExt, Timestamp};
use tokio::sync::mpsc::UnboundedReceiver;

use super::backlog::EpochInput;
use super::events::Event;
use super::groups::{group_id, unavailable};
use super::input_log::Closed;
use super::requests::{Request, SequencerRequest, ask_sequencer};
use crate::api::Result;
use crate::gateway::rpc::{Effect, ask};
use crate::gateway::{Node, tick_after};
use crate::sync::lock;
use crate::waits::{Cause, Span};

/// The interval at which a request to close an epoch is repeated.
const RETRY_INTERVAL: Duration = Duration::from_millis(250);

/// How long a peer may take to relay a sequencer's epochs.
const RELAY_TIMEOUT: Duration = Duration::from_secs(1);

/// When a sequencer gets input after an idle period, asks the other sequencers to close the input's
/// epoch too. `waiting` yields that sequencer's index and the epoch.
pub(crate) async fn announce(node: Weak<Node>, mut waiting: UnboundedReceiver<(usize, Timestamp)>) {
    while let Some((index, epoch)) = waiting.recv().await {
        let Some(node) = node.upgrade() else { return };
        request_all(&node, epoch, Some(index));
    }
}

/// Fetches a sequencer's epochs from other nodes when execution stalls because those epochs are
/// missing. In a partial network partition, a peer may reach the sequencer's leader although this
/// node cannot.
pub(crate) async fn relay(node: Weak<Node>) {
    let (mut before, mut turn) = (None, 0);
    while let Some(node) = tick_after(RETRY_INTERVAL, &node).await {
        let calvin = node.calvin();
        let missing = *lock(&calvin.missing);
        // Act only if the same epoch was already missing in the last round.
        let Some((index, after, wanted)) = missing.filter(|_| missing == before) else {
            before = missing;
            continue;
        };
        request(&node, index, wanted);
        let others = node.roster.peers();
        let Some(other) = others.get(turn % others.len().max(1)) else { continue };
        turn += 1;
        let epochs = Request::Epochs { index, after, wanted };
        let asked = ask::<Closed>(&node, *other, group_id(index), epochs, Effect::Repeatable);
        // If the peer does not respond, the next round tries another.
        let Ok(Ok(closed)) = node.env().timeout(RELAY_TIMEOUT, Box::pin(asked)).await else {
            continue;
        };
        for (epoch, inputs) in closed.into_iter().filter(|(epoch, _)| *epoch > after) {
            let inputs = EpochInput::relayed(inputs);
            let _ = calvin.events.send(Event::Closed { sequencer: index, epoch, inputs });
        }
    }
}

/// Asks all sequencers except `but` to close their epochs up to `epoch`. Does not wait for them.
fn request_all(node: &Node, epoch: Timestamp, but: Option<usize>) {
    let sequencers = node.calvin().sequencers.len();
    for index in (0..sequencers).filter(|index| Some(*index) != but) {
        request(node, index, epoch);
    }
}

/// Asks one sequencer to close its epochs up to `epoch`. Does not wait for it. If the request is
/// lost, the task that waits for the epoch repeats it.
fn request(node: &Node, index: usize, epoch: Timestamp) {
    let Ok(sender) = node.this() else { return };
    node.env().spawn(async move { deliver(&sender, index, epoch).await });
}

/// Sends a request to the sequencer's leader. Only one request at a time searches for that leader
/// and retries; otherwise repeated requests would accumulate during an outage.
async fn deliver(node: &Node, index: usize, epoch: Timestamp) {
    let Some(sequencer) = node.calvin().sequencers.get(index) else { return };
    let search = &sequencer.close_search;
    // Waiting for the running request would cost a round trip, so try the known leader once.
    if search.is_running()
        && let Some(leader) = sequencer.replica.live_leader()
    {
        let group = group_id(index);
        let close = Request::Sequencer { group, ask: SequencerRequest::Close(epoch) };
        if ask::<Timestamp>(node, leader, group, close, Effect::Repeatable).await.is_ok() {
            return;
        }
    }
    let mut next = search.start_or_merge(epoch);
    while let Some(epoch) = next {
        let _ =
            ask_sequencer(node, index, SequencerRequest::Close(epoch), Effect::Repeatable).await;
        next = search.finish(epoch);
    }
}

/// The request to close an epoch that is searching for one sequencer's leader. Holds the latest
/// wanted epoch, or `None` if no search is running. Closing an epoch closes all earlier ones, so
/// the latest can stand for all merged requests.
#[derive(Debug, Default)]
pub(super) struct CloseSearch(Mutex<Option<Timestamp>>);

impl CloseSearch {
    fn is_running(&self) -> bool {
        lock(&self.0).is_some()
    }

    /// Returns `epoch` if the caller must send it. If a search is running, leaves `epoch` to that
    /// search and returns `None`.
    fn start_or_merge(&self, epoch: Timestamp) -> Option<Timestamp> {
        let mut wanted = lock(&self.0);
        let starts = wanted.is_none();
        *wanted = wanted.max(Some(epoch));
        starts.then_some(epoch)
    }

    /// Ends the search, unless a later epoch than `sent` was merged into it. In that case, returns
    /// that epoch for the caller to send next.
    fn finish(&self, sent: Timestamp) -> Option<Timestamp> {
        let mut wanted = lock(&self.0);
        *wanted = wanted.filter(|wanted| *wanted > sent);
        *wanted
    }
}

/// Returns a sequencer's epochs later than the timestamp `after`, for a peer that cannot reach that
/// sequencer's leader. If `wanted` is not closed yet, asks the leader to close it.
pub(super) fn closed_after(
    node: &Node,
    index: usize,
    after: Timestamp,
    wanted: Timestamp,
) -> Result<Closed> {
    let calvin = node.calvin();
    let Some(sequencer) = calvin.sequencers.get(index) else { return Ok(Vec::new()) };
    let closed = sequencer.log.closed_after(&calvin.data, after)?;
    if closed.last().is_none_or(|(epoch, _)| *epoch < wanted) {
        request(node, index, wanted);
    }
    Ok(closed)
}

/// Waits until this node has executed all inputs up to `at`. If necessary, asks the sequencers to
/// close their epochs up to `at`.
pub(super) async fn await_executed(node: &Node, at: Timestamp, timeout: Duration) -> Result<()> {
    let calvin = node.calvin();
    let (mut since, mut large_steps) = (node.env().moment(), calvin.progress().large_steps);
    // The loop asks to close the epoch of `at` only once that time has come, by the local clock or
    // by `due`, whichever is first. `due` is when `at` comes if the newest closed epoch is taken as
    // the present. It helps when another node's fast clock has put the epochs ahead of ours.
    let due = since.plus(at.since(calvin.newest_epoch()));
    while calvin.visible() < at {
        calvin.check()?;
        let is_ordered = {
            let progress = calvin.progress();
            if progress.large_steps != large_steps {
                (since, large_steps) = (node.env().moment(), progress.large_steps);
            }
            at < progress.frontier
        };
        if node.env().moment().since(since) > timeout + node.uncertainty().allowance() {
            return Err(unavailable("a sequencer is not closing epochs"));
        }
        // Do not ask to close an epoch that is still in the future.
        let ahead = at.since(node.clock().now().middle()).min(due.since(node.env().moment()));
        if ahead.is_zero() && !is_ordered {
            request_all(node, at, None);
            let _ = calvin.events.send(Event::Wanted(at));
        }
        let _span = Span::of(Cause::Replication);
        let pause = if ahead.is_zero() { RETRY_INTERVAL } else { ahead.min(RETRY_INTERVAL) };
        let mut visible = calvin.visible.subscribe();
        let shown = Box::pin(visible.wait_for(|visible| *visible >= at));
        let _ = node.env().timeout(pause, shown).await;
    }
    Ok(())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_search_sends_the_latest_merged_epoch_before_it_ends() {
        let (search, at) = (CloseSearch::default(), Timestamp::from_micros);
        assert_eq!(search.start_or_merge(at(20)), Some(at(20)));
        for epoch in [10, 40, 30] {
            assert_eq!(search.start_or_merge(at(epoch)), None);
        }
        assert_eq!(search.finish(at(20)), Some(at(40)));
        assert!(search.is_running());
        assert_eq!(search.finish(at(40)), None);
        // The request may have been lost, so the same epoch starts a new search.
        assert_eq!(search.start_or_merge(at(40)), Some(at(40)));
    }
}
