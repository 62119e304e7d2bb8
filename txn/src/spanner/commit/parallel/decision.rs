//! Makes the outcome of a parallel commit explicit, at the coordinator's leader.

use std::sync::Arc;

use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use super::messages::LoggedVote;
use super::vote::logged_vote;
use crate::api::{Result, TxnId};
use crate::failpoints;
use crate::spanner::command::Command;
use crate::spanner::commit::two_phase::messages::{Decided, Prepared};
use crate::spanner::commit::two_phase::{log, resolve};
use crate::spanner::tablet::handle::Tablet;

/// Logs a decision unless there is one, and starts to notify the participants.
pub(crate) async fn conclude(tablet: Tablet, txn: TxnId, commit: Option<Timestamp>) -> Result<()> {
    let context = Arc::clone(&tablet.context);
    context.run_detached(Box::pin(log_and_notify(tablet, txn, commit))).await
}

async fn log_and_notify(tablet: Tablet, txn: TxnId, commit: Option<Timestamp>) -> Result<()> {
    let (leader, node, id) = (tablet.leader().await?, tablet.context.node()?, tablet.id());
    let (env, data) = (&leader.context.env, &leader.context.data);
    let own = logged_vote(leader.as_ref(), txn)?.zip(log::prepared(id, txn, &data.snapshot()?)?);
    let Some((LoggedVote { participants, protocol, expires, .. }, Prepared { anchor, .. })) = own
    else {
        return Ok(());
    };
    if mutants::is("finish-before-decide") {
        let others = participants.iter().copied().filter(|it| *it != id).collect();
        resolve::notify(&node, &tablet, txn, others, commit, protocol).await;
    }
    env.reach(failpoints::AGREED).await;
    leader
        .term
        .replicate(&Command::Conclude(Decided {
            txn,
            anchor,
            commit,
            participants,
            protocol,
            expires,
        }))
        .await?;
    env.reach(failpoints::DECIDED).await;
    if let Some(decided) = log::decision(id, txn, &data.snapshot()?)? {
        leader.coordinator.with(|it| it.remember(decided.clone(), true));
        env.spawn(async move {
            resolve::notify(&node, &tablet, txn, decided.participants, decided.commit, protocol)
                .await;
        });
    }
    Ok(())
}
