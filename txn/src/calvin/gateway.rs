//! Sends an input (a transaction or maintenance task) to this region's sequencer, or to the nearest
//! one if the region has none, and waits until this node has executed the input.

use std::time::Duration;

use futures::future::{Either, select};
use meridian_truetime::{Moment, Timestamp};
use tokio::sync::oneshot;

use super::closing;
use super::groups::unavailable;
use super::input::{Input, Task};
use super::outcomes::{Executed, Outcome};
use super::requests::{SequencerRequest, ask_sequencer};
use crate::api::{Phases, Result, TxnError};
use crate::gateway::Node;
use crate::gateway::retry::{RETRY_TIMEOUT, Retry};
use crate::gateway::rpc::Effect;
use crate::waits::{self, Cause, Span, WaitTimes};

/// An input has no effect unless it is sequenced within this time.
const INPUT_LIFETIME: Duration = Duration::from_secs(2);

/// The result of an input that was executed successfully.
pub(crate) struct Sequenced {
    /// The input's position in the order, which is its commit timestamp.
    pub(crate) at: Timestamp,
    pub(crate) phases: Phases,
    /// How many partitions took part.
    pub(crate) partitions: usize,
    /// If the input is a stored procedure call that ran again because its reads had changed: the
    /// new result.
    pub(crate) answer: Option<Vec<u8>>,
}

/// Submits a task to the sequencer, and waits until it is executed.
pub(super) async fn sequence(node: &Node, task: Task) -> Result<Sequenced> {
    // Record this wait in the statement's wait statistics. It is a cross-region wait if there are
    // several regions, because each region's sequencer must close the epoch. On success, the wait
    // is broken down by phase below. On failure, all of it counts as replication.
    let region = &node.roster.own().region;
    let span = Span::replication(node.current_members().iter().any(|it| it.region != *region));
    let sequenced = waits::ignore(send_to_sequencer(node, task)).await?;
    let Phases { epoch, replicate, schedule, remote, .. } = sequenced.phases;
    span.end_with(
        WaitTimes::default()
            .with(Cause::Epoch, epoch)
            .with(Cause::Replication, replicate)
            .with(Cause::Lock, schedule)
            .with(Cause::Network, remote),
    );
    Ok(sequenced)
}

async fn send_to_sequencer(node: &Node, task: Task) -> Result<Sequenced> {
    let calvin = node.calvin();
    let began = node.env().moment();
    let give_up = Retry::new(node, RETRY_TIMEOUT).deadline();
    loop {
        calvin.check()?;
        let id = node.transactions.next_id();
        // Epochs follow the fastest clock in the cluster, so the newest epoch may be far ahead of
        // this node's clock. Start the input's lifetime at whichever is later.
        let lifetime = INPUT_LIFETIME + node.uncertainty().excess();
        let expires = calvin
            .calendar
            .epoch_of(node.clock().now().latest.max(calvin.newest_epoch()).plus(lifetime));
        let (_registration, mut outcome) = calvin.outcomes.register(id);
        let ask = SequencerRequest::Sequence(Box::new(Input {
            id,
            expires,
            waited: Duration::ZERO,
            task: task.clone(),
        }));
        let asked = Box::pin(ask_sequencer(node, calvin.home, ask, Effect::Once));
        match select(&mut outcome, asked).await {
            Either::Left((outcome, _)) => return await_visible(node, outcome, began).await,
            Either::Right((Ok(_) | Err(TxnError::Unknown { .. }), _)) => {}
            Either::Right((Err(error), _)) => return Err(error),
        }
        // Wait for the outcome, or until this node has executed the whole epoch `expires`. Nodes
        // refuse the input in any later epoch. If it has no outcome by then, it can never take
        // effect, and is safe to submit again.
        let over = calvin.calendar.next(expires);
        let expired = Box::pin(closing::await_executed(node, over, INPUT_LIFETIME + RETRY_TIMEOUT));
        match select(&mut outcome, expired).await {
            Either::Left((outcome, _)) => return await_visible(node, outcome, began).await,
            Either::Right((passed, _)) => {
                if !calvin.outcomes.cancel(id) {
                    return await_visible(node, outcome.await, began).await;
                }
                passed.map_err(|error| TxnError::Unknown { reason: error.to_string() })?;
            }
        }
        if node.env().moment() > give_up {
            return Err(unavailable("the region's sequencer accepts no transactions"));
        }
    }
}

/// Waits until an executed input is visible to reads on this node, and computes the durations of
/// its phases.
async fn await_visible(
    node: &Node,
    outcome: Result<Outcome, oneshot::error::RecvError>,
    began: Moment,
) -> Result<Sequenced> {
    let stopped = || TxnError::Unknown { reason: "the node has stopped".to_owned() };
    let Executed { at, epoch, ordered, held, remote, partitions, answer } =
        outcome.map_err(|_| stopped())??;
    let mut visible = node.calvin().visible.subscribe();
    visible.wait_for(|visible| *visible >= at).await.map_err(|_| stopped())?;
    let phases = Phases {
        epoch,
        replicate: ordered.since(began).saturating_sub(epoch),
        schedule: node.env().moment().since(ordered).saturating_sub(held),
        remote,
        execute: held.saturating_sub(remote),
        ..Phases::default()
    };
    Ok(Sequenced { at, phases, partitions, answer })
}
