//! Sends input to this region's sequencer, and waits for its execution.

use std::time::Duration;

use futures::future::{Either, select};
use meridian_truetime::{Moment, Timestamp};
use tokio::sync::oneshot;

use super::closing;
use super::groups::unavailable;
use super::input::{Input, Task};
use super::outcomes::{Executed, Outcome};
use super::requests::{Ask, ask_sequencer};
use crate::api::{Phases, TxnError};
use crate::gateway::Node;
use crate::gateway::retry::{RETRY_TIMEOUT, Retry};
use crate::gateway::rpc::Effect;
use crate::waits::{self, Cause, Span, WaitTimes};

/// An input that isn't in an epoch by then has no effect.
const EXPIRES: Duration = Duration::from_secs(2);

/// What was sequenced and executed.
pub(crate) struct Sequenced {
    /// Its place.
    pub(crate) at: Timestamp,
    /// What took how long.
    pub(crate) phases: Phases,
    /// How many partitions took part.
    pub(crate) partitions: usize,
    /// What a procedure says that was run anew.
    pub(crate) answer: Option<Vec<u8>>,
}

/// Has something sequenced, and executed.
pub(super) async fn sequence(node: &Node, task: Task) -> Result<Sequenced, TxnError> {
    // Every region has a sequencer that must close the epoch. A refused input has no phases.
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

async fn send_to_sequencer(node: &Node, task: Task) -> Result<Sequenced, TxnError> {
    let calvin = node.calvin();
    let began = node.env().moment();
    let give_up = Retry::new(node, RETRY_TIMEOUT).deadline;
    loop {
        calvin.check()?;
        let id = node.transactions.next_id();
        // The fastest clock names the epochs, and a wrong one may have left them far ahead.
        let lifetime = EXPIRES + node.uncertainty().excess();
        let expires = calvin
            .calendar
            .epoch_of(node.clock().now().latest.max(calvin.newest_epoch()).plus(lifetime));
        let (_registration, mut outcome) = calvin.outcomes.register(id);
        let ask = Ask::Sequence(Box::new(Input {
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
        // Behind the epoch in which it expires, everybody knows what became of it.
        let over = calvin.calendar.next(expires);
        let expired = Box::pin(closing::await_executed(node, over, EXPIRES + RETRY_TIMEOUT));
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

/// What became of an input that was sent at that moment, once everybody here sees it.
async fn await_visible(
    node: &Node,
    outcome: Result<Outcome, oneshot::error::RecvError>,
    began: Moment,
) -> Result<Sequenced, TxnError> {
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
