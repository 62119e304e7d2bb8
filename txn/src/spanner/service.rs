//! Dispatches the [requests](Request) to a node's tablets, from other nodes and from its own gateway.

use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;
use meridian_storage::TabletId;
use meridian_truetime::EnvironmentExt;

use super::command::Command;
use super::commit::two_phase::participant::Outcomes;
use super::commit::two_phase::{decide, prepare, renewal, resolve};
use super::commit::{direct_load, one_entry, one_phase, parallel, read_only, staged};
use super::leader::Leader;
use super::relock;
use super::requests::{CatalogRequest, Request};
use super::tablet::{catalog, commands};
use super::timestamp_policy::oracle_leader;
use crate::api::{Committed, Result, TxnError};
use crate::failpoints;
use crate::gateway::Node;
use crate::gateway::rpc::{Rpc, answer};
use crate::tablets::map::SYSTEM_TABLET;

impl Rpc for Request {
    const SERVICE: &'static str = "spanner";

    fn serve(self, node: &Node) -> BoxFuture<'_, Bytes> {
        // `Err` is encoded identically for every `Result<T>`, so the caller can decode this
        // `Result<()>` as the response type that it expects.
        Box::pin(async { serve(node, self).await.unwrap_or_else(|error| answer::<()>(Err(error))) })
    }
}

async fn leader(node: &Node, tablet: TabletId) -> Result<Arc<Leader>> {
    node.tablet(tablet)?.leader().await
}

/// Serves the requests of transactions. Other requests go to `serve_catalog` or
/// `serve_administration`.
async fn serve(node: &Node, request: Request) -> Result<Bytes> {
    // Put the time of the response in `answered`, so that the gateway can compute how long the
    // response took to arrive.
    let committed = |it| answer(Ok(Committed { answered: node.clock().now().middle(), ..it }));
    Ok(match request {
        Request::Write(write, latest, reads) => committed(
            one_phase::leader::commit(&node.tablet(write.tablet)?, write, latest, reads).await?,
        ),
        Request::Prepare(request) => answer(prepare::start(node.this()?, request).await),
        Request::Commit(request) => committed(decide::start(node.this()?, request).await?),
        Request::Vote { tablet, txn, by, ballot } => {
            let (leader, _admitted) = node.tablet(tablet)?.admit_vote(txn).await?;
            leader.coordinator.step(|it| it.on_vote(txn, by, ballot, node.env().moment()));
            answer(Ok(()))
        }
        Request::Resolve { tablet, txn, commit, protocol } => {
            answer(resolve::resolve(&node.tablet(tablet)?, txn, commit, protocol).await)
        }
        Request::CheckStatus { tablet, txn, anchor } => {
            answer(decide::status(&*leader(node, tablet).await?, txn, anchor).await)
        }
        Request::Wound { tablet, txn } => {
            leader(node, tablet).await?.coordinator.step(|it| it.wound(txn));
            node.env().note(failpoints::WOUND_REQUESTED);
            answer(Ok(()))
        }
        Request::Contended { tablet, txn, contention } => {
            let leader = leader(node, tablet).await?;
            leader.coordinator.step(|it| it.on_contention(txn, contention, node.env().moment()));
            answer(Ok(()))
        }
        Request::Cancel { tablet, txn } => answer(Ok(leader(node, tablet).await?.cancel(txn))),
        Request::CheckPrepare { tablet, txn } => {
            answer(Ok(prepare::is_known(&*leader(node, tablet).await?, txn)))
        }
        Request::Release { tablet, txn, held, at } => {
            answer(read_only::release(&*leader(node, tablet).await?, txn, held, at).await)
        }
        Request::Heartbeat { tablet, txns } => {
            leader(node, tablet).await?.locks.on_heartbeat(node.env().moment(), &txns);
            answer(Ok(()))
        }
        Request::StageChunk(chunk) => {
            answer(staged::leader::stage(&node.tablet(chunk.tablet)?, chunk).await)
        }
        Request::LoadChunk(target, chunk) => answer(
            direct_load::leader::replicate(&node.tablet(target.tablet)?, target, chunk).await,
        ),
        Request::RetractChunks { tablet, txn } => {
            answer(staged::leader::retract(&node.tablet(tablet)?, txn).await)
        }
        Request::Recall { tablet, participant, term } => {
            let leader = leader(node, tablet).await?;
            answer(one_entry::recovery::on_recall(&leader, participant, term).await)
        }
        Request::Deliver { tablet, writes } => {
            let outcomes = Outcomes { unlogged: writes, ..Outcomes::default() };
            answer(leader(node, tablet).await?.log_outcomes(outcomes).await)
        }
        Request::PauseReadLeases { tablet } => {
            let leader = leader(node, tablet).await?;
            answer(Ok(leader.timestamps.read_leases.pause(node.clock().now().latest)))
        }
        Request::Relock { tablet, lock, leased, schema } => {
            answer(relock::serve(node, tablet, lock, leased, &schema).await)
        }
        Request::Lock { tablet, lock, ranges } => {
            let read = node.open_locked(tablet, lock, ranges).await?;
            answer(Ok((read.grant(), ())))
        }
        Request::LockWrites { tablet, lock, mutations } => {
            answer(one_phase::leader::lock_writes(&node.tablet(tablet)?, lock, &mutations).await)
        }
        Request::Unlock { tablet, txn, savepoints, keeps_reads } => {
            leader(node, tablet).await?.locks.unlock(txn, &savepoints, keeps_reads);
            answer(Ok(()))
        }
        Request::Timestamp => {
            answer(oracle_leader::issue(&*leader(node, SYSTEM_TABLET).await?).await)
        }
        Request::LogVote(request) => answer(parallel::vote::start(node, request).await),
        Request::RenewVote { tablet, txn, at } => {
            answer(renewal::renew(&*leader(node, tablet).await?, txn, at).await)
        }
        Request::Conclude { tablet, txn, commit } => {
            answer(parallel::decision::conclude(node.tablet(tablet)?, txn, commit).await)
        }
        Request::QueryVote { tablet, txn, expires } => answer(
            parallel::recovery::query_vote(&*leader(node, tablet).await?, txn, expires).await,
        ),
        Request::Catalog(request) => Box::pin(serve_catalog(node, request)).await?,
        other => Box::pin(serve_administration(node, other)).await?,
    })
}

async fn serve_catalog(node: &Node, request: CatalogRequest) -> Result<Bytes> {
    let (own, system) = (&node.spanner().catalog, node.tablet(SYSTEM_TABLET));
    Ok(match request {
        CatalogRequest::Ping { holder, revokes } => answer(own.answer(node, holder, revokes).await),
        CatalogRequest::Extend { txn, lower_bound } => answer(own.extend(txn, lower_bound).await),
        CatalogRequest::Renew { holder, waits } => {
            answer(catalog::renew_lease(&system?, holder, waits).await)
        }
        CatalogRequest::AwaitSilent { from } => {
            answer(catalog::await_silent_holders(&system?, node, from).await)
        }
        CatalogRequest::Lock { lock, writes, may_queue } => {
            answer(catalog::lock_version(&system?, node, lock, writes, may_queue).await)
        }
    })
}

/// Serves the requests that describe or change a tablet itself.
async fn serve_administration(node: &Node, request: Request) -> Result<Bytes> {
    let run = |tablet, command| async move { commands::run(&node.tablet(tablet)?, command).await };
    Ok(match request {
        Request::Ensure { descriptor, lead } => {
            answer(node.spanner().replicas.open_detached(node.this()?, descriptor, lead).await)
        }
        Request::Confirm { tablet } => answer(node.tablet(tablet)?.confirm().await),
        Request::Describe { tablet } => answer(node.tablet(tablet)?.describe().await),
        Request::Wants { tablet, on } => answer(node.tablet(tablet)?.wants(on).await),
        Request::Measure { tablet } => answer(node.tablet(tablet)?.measure().await),
        Request::Transfer { tablet, to } => answer(node.tablet(tablet)?.transfer(to).await),
        Request::Prefer { tablet, leader } => answer(run(tablet, Command::Prefer { leader }).await),
        Request::Split { tablet, key, child, sticky } => {
            answer(run(tablet, Command::Split { key, child, sticky }).await)
        }
        Request::Place { tablet, placement, preferred_leader, target } => {
            answer(run(tablet, Command::Place { placement, preferred_leader, target }).await)
        }
        Request::Move { tablet, generation, preferred_leader, target } => {
            answer(run(tablet, Command::Move { generation, preferred_leader, target }).await)
        }
        Request::Relocate { tablet, generation, preferred_leader, target } => {
            answer(run(tablet, Command::Relocate { generation, preferred_leader, target }).await)
        }
        Request::Freeze { tablet, into, unchanged } => {
            answer(run(tablet, Command::Freeze { into, unchanged }).await)
        }
        Request::Stage { tablet, content, part, versions } => {
            answer(run(tablet, Command::Stage { content, part, versions }).await)
        }
        Request::Absorb { tablet, absorb } => {
            let tablet = node.tablet(tablet)?;
            answer(tablet.context.run_detached(commands::absorb(tablet.clone(), absorb)).await)
        }
        other => return Err(TxnError::Internal(format!("unexpected request: {other:?}"))),
    })
}
