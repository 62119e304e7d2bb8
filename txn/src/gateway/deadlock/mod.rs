//! Distributed deadlock detection, for schema changes and for row, table and advisory locks.
//!
//! A request that has to wait enters its node's [`registry`]. The node looks for a cycle among its
//! own waits at once. While a wait lasts longer than [`PROBE_INTERVAL`], the node also runs
//! [searches](search) that follow the wait-for edges to other nodes: a transaction's id names its
//! gateway, which knows where the transaction has requests in flight.
//!
//! Nothing is stored, and searches repeat, so a lost message or a change of leaders only delays
//! detection.

pub(crate) mod registry;
pub(crate) mod search;
#[cfg(test)]
mod tests;

use std::sync::{Arc, Weak};
use std::time::Duration;

use futures::StreamExt;
use futures::future::join;
use futures::stream::FuturesUnordered;
use meridian_truetime::{EnvironmentExt, mutants};
use tokio::sync::oneshot;

use self::search::{Edge, Effect, Party, Probe, Report, Search};
use super::requests::Request;
use super::{Node, rpc, tick_after};
use crate::api::{Isolation, TxnId};
use crate::tablets::map::SYSTEM_TABLET;

/// The shortest time between two searches within a node.
const LOCAL_INTERVAL: Duration = Duration::from_millis(2);
/// How long a request waits before other nodes are asked, and the time between such searches.
const PROBE_INTERVAL: Duration = Duration::from_millis(100);
/// How long an unfinished search delays the next one. It may be waiting for a node that is down.
const SEARCH_OVERLAP: Duration = Duration::from_millis(200);
/// Under [`Isolation::Serializable`], an older transaction wounds one that has been idle this long.
/// Otherwise a program that drives both from one thread would hang.
const IDLE_LIMIT: Duration = Duration::from_secs(1);

/// Searches for deadlocks while any request waits at this node.
pub(super) async fn run(node: Weak<Node>) {
    let Some(waits) = node.upgrade().map(|it| Arc::clone(&it.waits)) else { return };
    if mutants::is("deadlock-undetected") {
        return;
    }
    let has_waits = tokio::sync::Notify::new();
    let locally = async {
        while tick_after(LOCAL_INTERVAL, &node).await.is_some() {
            waits.added.notified().await;
            has_waits.notify_one();
            let Some(node) = node.upgrade() else { return };
            search(&node, waits.waiters(|_| true), false).await;
        }
    };
    let across_nodes = async {
        while let Some(node) = tick_after(PROBE_INTERVAL, &node).await {
            search_across_nodes(node).await;
            if waits.is_empty() {
                has_waits.notified().await;
            }
        }
    };
    join(locally, across_nodes).await;
}

async fn search_across_nodes(node: Arc<Node>) {
    let (env, now) = (Arc::clone(node.env()), node.env().moment());
    let waiters = node.waits.waiters(|since| now.since(since) >= PROBE_INTERVAL);
    if waiters.is_empty() {
        return;
    }
    let (running, finished) = oneshot::channel::<()>();
    env.spawn(async move {
        search(&node, waiters, true).await;
        drop(running);
    });
    let _ = env.timeout(SEARCH_OVERLAP, finished).await;
}

async fn search(node: &Node, waiters: Vec<Party>, asks_peers: bool) {
    let ask = |probe: Probe| async move {
        let parties = probe.parties.clone();
        if probe.node == node.id() {
            return (probe, Ok(report(node, parties)));
        }
        let request = Request::Waits(parties);
        let asked = rpc::ask(node, probe.node, SYSTEM_TABLET, request, rpc::Effect::Repeatable);
        (probe, Box::pin(asked).await)
    };
    let (mut search, first) = Search::start(node.id(), waiters);
    let mut pending = FuturesUnordered::from_iter([ask(first)]);
    while let Some((probe, answer)) = pending.next().await {
        for effect in search.on_report(&probe, answer.unwrap_or_default()) {
            match effect {
                Effect::Ask(next) if asks_peers || next.node == node.id() => {
                    pending.push(ask(next));
                }
                Effect::Ask(_) => {}
                Effect::Resolve(request, verdict) => node.waits.resolve(request, verdict),
            }
        }
    }
}

/// Answers a probe.
pub(super) fn report(node: &Node, mut parties: Vec<Party>) -> Report {
    let mut report = Report::default();
    while let Some(party) = parties.pop() {
        if !report.covered.insert(party.clone()) {
            continue;
        }
        let mut edges = node.waits.edges_from(&party, node.id());
        let link = |to| Edge { from: party.clone(), to, node: node.id(), request: None };
        edges.extend(inspect(node, &party, &mut report).into_iter().map(link));
        parties.extend(edges.iter().map(|edge| edge.to.clone()));
        report.edges.extend(edges);
    }
    report
}

/// Adds a party's referrals to a report, and returns the parties at this gateway that it depends on
/// without a request.
fn inspect(node: &Node, party: &Party, report: &mut Report) -> Vec<Party> {
    match party {
        Party::Txn(txn) => {
            report.referrals.push((txn.gateway, party.clone()));
            inspect_transaction(node, *txn, report)
        }
        Party::Session(id) => {
            report.referrals.push((id.gateway, party.clone()));
            let Some(session) = node.sessions.get(*id) else { return Vec::new() };
            report.referrals.extend(session.queued_at().into_iter().map(|it| (it, party.clone())));
            report.processes.push((party.clone(), session.process));
            let running = session.transaction().filter(|_| !session.is_waiting());
            Vec::from_iter(running.map(Party::Txn))
        }
        Party::Holders(wanted, waiter) => {
            report.referrals.extend(node.roster.peers().into_iter().map(|it| (it, party.clone())));
            let others = node.sessions.holders(wanted).into_iter().filter(|it| it != waiter);
            others.map(Party::Session).collect()
        }
    }
}

fn inspect_transaction(node: &Node, txn: TxnId, report: &mut Report) -> Vec<Party> {
    let Some(active) = node.transactions.get(txn) else { return Vec::new() };
    for tablet in active.awaited_tablets() {
        // The hint is outdated if the request has found a new leader, so ask all voters.
        let voters = node.tablet_map.get(tablet).into_iter().flat_map(|it| it.voters);
        let nodes = voters.chain(node.leader_hint(tablet));
        report.referrals.extend(nodes.map(|it| (it, Party::Txn(txn))));
    }
    let session = active.session.get();
    report.processes.extend(session.map(|it| (Party::Txn(txn), it.process)));
    if !active.is_open() {
        return Vec::new();
    }
    if node.concurrency().isolation == Isolation::Serializable
        && active.idle_time(node.env().moment()) >= IDLE_LIMIT
    {
        report.idle.push((txn, active.meta.age));
    }
    let waiting = session.filter(|it| it.is_waiting()).map(|it| Party::Session(it.id));
    node.transactions.helpers_of(active.meta).into_iter().map(Party::Txn).chain(waiting).collect()
}
