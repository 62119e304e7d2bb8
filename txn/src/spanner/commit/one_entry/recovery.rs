//! Recovery for one-entry commit, in which the coordinator logs the participants' writes with its
//! decision, and the participants log them later. After a failure, this module copies such writes
//! into the participants' logs. It also removes unused *links*, a participant's records of which
//! coordinators may hold writes for it.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use futures::future::{join_all, try_join_all};
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Moment, mutants};

use super::log::{self, Undelivered};
use super::messages::{Carried, CommittedWrites};
use crate::api::{Result, TxnError, TxnId, encode};
use crate::failpoints;
use crate::gateway::Node;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::spanner::command::{Command, Extras};
use crate::spanner::commit::two_phase::participant::Outcomes;
use crate::spanner::leader::Leader;
use crate::spanner::requests::Request;
use crate::spanner::tablet::context::TabletContext;
use crate::spanner::tablet::state::is_stored;

/// If a participant is not known to have logged its writes this long after the commit timestamp,
/// the coordinator sends them to the participant.
const OVERDUE: Duration = Duration::from_secs(1);

/// Before a new leader serves, fetches and logs the tablet's writes that so far only coordinators
/// have logged.
pub(crate) async fn recall_links(context: &TabletContext, term: u64) -> Result<()> {
    let participant = context.id;
    let links = log::links(participant, &context.data.snapshot()?)?;
    if links.is_empty() || mutants::is("links-not-recalled") {
        return Ok(());
    }
    let node = &context.node()?;
    let recall =
        |tablet| ask_unless_gone(node, tablet, Request::Recall { tablet, participant, term });
    let recalled: Vec<Vec<CommittedWrites>> =
        try_join_all(links.iter().copied().map(recall)).await?;
    let outcomes = Outcomes { unlogged: recalled.concat(), ..Outcomes::default() };
    if !outcomes.unlogged.is_empty() {
        context.env.reach(failpoints::RECALLED).await;
    }
    let entry = encode(&Extras { outcomes, unlink: links, ..Extras::default() }.alone())?;
    let applied = async { context.replica.submit(term, entry.into()).await?.outcome().await };
    applied.await.map(drop).map_err(|_| context.not_leader(None))
}

/// At a coordinator: answers a participant's new leader, whose Raft term is `term`. Logs that
/// one-entry votes from the participant's earlier terms are now refused, and returns the committed
/// writes that the participant may lack.
pub(crate) async fn on_recall(
    leader: &Leader,
    participant: TabletId,
    term: u64,
) -> Result<Vec<CommittedWrites>> {
    leader.term.replicate(&Command::Recall { participant, term }).await?;
    let (id, view) = (leader.context.id, leader.context.data.snapshot()?);
    // Fail if this replica was removed meanwhile. Its data is gone, so it would wrongly report no
    // writes.
    if !is_stored(&view, id)? {
        return Err(leader.context.not_leader(None));
    }
    Ok(by_tablet(log::undelivered(id, &view)?).remove(&participant).unwrap_or_default())
}

/// Starts periodic work: sends overdue writes to participants, and removes idle links to
/// coordinators.
pub(crate) fn tick(leader: &Arc<Leader>, now: Moment) {
    let env = &leader.context.env;
    if leader.deliveries.begin_round() {
        let leader = Arc::clone(leader);
        env.spawn(
            async move { leader.deliveries.end_round(deliver(&leader).await.unwrap_or(true)) },
        );
    }
    let idle = leader.participant().unlink(now);
    if !idle.is_empty() {
        env.spawn(unlink(Arc::clone(leader), idle));
    }
}

/// Sends overdue writes to their participants, and deletes the coordinator's copies of acknowledged
/// writes. Returns whether the coordinator still holds writes for any participant.
async fn deliver(leader: &Leader) -> Result<bool> {
    let (context, node) = (&leader.context, &leader.context.node()?);
    let mut delivered = BTreeSet::from_iter(leader.deliveries.take_delivered());
    let mut overdue = log::undelivered(context.id, &context.data.snapshot()?)?;
    let now = context.clock.now().earliest;
    overdue.retain(|it| now.since(it.at) >= OVERDUE && !delivered.contains(&it.txn));
    let txns: Vec<TxnId> = overdue.iter().map(|it| it.txn).collect();
    let send =
        |(tablet, writes)| ask_unless_gone::<()>(node, tablet, Request::Deliver { tablet, writes });
    if join_all(by_tablet(overdue).into_iter().map(send)).await.iter().all(Result::is_ok) {
        delivered.extend(txns);
    }
    if !delivered.is_empty() {
        let extras = Extras { delivered: delivered.into_iter().collect(), ..Extras::default() };
        leader.term.replicate(&extras.alone()).await?;
    }
    Ok(log::holds_writes(context.id, &context.data.snapshot()?)?)
}

/// Logs the removal of the links to coordinators that have had no recent one-entry commit with this
/// tablet.
async fn unlink(leader: Arc<Leader>, idle: Vec<TabletId>) {
    let extras = Extras { unlink: idle.clone(), ..Extras::default() };
    let refused = match leader.term.replicate(&extras.alone()).await {
        Ok(_) => None,
        // The removal may still take effect, so leave the links marked as being removed. No
        // one-entry commit may rely on them.
        Err(TxnError::Unknown { .. }) => return,
        Err(_) => Some(leader.context.env.moment()),
    };
    leader.participant().unlinked(&idle, refused);
}

fn by_tablet(undelivered: Vec<Undelivered>) -> BTreeMap<TabletId, Vec<CommittedWrites>> {
    let mut writes: BTreeMap<TabletId, Vec<CommittedWrites>> = BTreeMap::new();
    for Undelivered { at, carried, .. } in undelivered {
        for Carried { tablet, mutations, .. } in carried {
            writes.entry(tablet).or_default().push(CommittedWrites { at, mutations });
        }
    }
    writes
}

/// Sends a request to a tablet's leader. Returns `T::default()` if the tablet was merged away or
/// dropped, because such a tablet has no outstanding writes.
async fn ask_unless_gone<T: serde::de::DeserializeOwned + Default + Send>(
    node: &Node,
    tablet: TabletId,
    request: Request,
) -> Result<T> {
    match Box::pin(ask_leader(node, tablet, request, Effect::Repeatable)).await {
        Err(_) if node.tablet_map.is_gone(tablet) => Ok(T::default()),
        answer => answer,
    }
}
