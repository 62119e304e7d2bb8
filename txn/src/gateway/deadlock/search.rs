//! One search for deadlocks, as a pure state machine: it takes the [`Report`]s of nodes, and says
//! which nodes to ask next and which waits to end.
//!
//! Reports describe different moments, so their edges need not have existed together. A cycle counts
//! only after each of its edges was reported again, in answer to a later question.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet, VecDeque};

use meridian_storage::{NodeId, TabletId};
use serde::{Deserialize, Serialize};

use crate::api::{AdvisoryLock, Age, SessionId, TableMode, TxnId};
use crate::gateway::table_locks::queue::Ticket;

/// A vertex of the wait-for graph.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Party {
    Txn(TxnId),
    Session(SessionId),
    /// The sessions whose advisory locks conflict with the one that this session wants.
    Holders(AdvisoryLock, SessionId),
}

/// What a request waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum Resource {
    Lock(TabletId),
    /// The outcome of a prepared write, which a snapshot read needs.
    Commit(TabletId),
    Advisory(String),
    /// A lock on the relation with this object id.
    Table(u32, TableMode, Ticket),
}

/// A blocked request.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Request {
    /// Identifies the request at its node.
    pub(crate) id: u64,
    pub(crate) age: Age,
    pub(crate) resource: Resource,
    /// Whether the lock is free, and the request only waits for its turn.
    pub(crate) is_queued: bool,
}

/// `from` cannot continue before `to` does.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Edge {
    pub(crate) from: Party,
    pub(crate) to: Party,
    /// The node that knows of the edge.
    pub(crate) node: NodeId,
    /// `None` if the edge only connects the parts of one client, or an advisory lock with a holder.
    pub(crate) request: Option<Request>,
}

impl Edge {
    /// Whether this is the same wait as an earlier edge. A transaction sends a lock request again
    /// every few seconds, which gives it a new id.
    fn continues(&self, earlier: &Self) -> bool {
        let is_resent = match (&self.request, &earlier.request) {
            (Some(new), Some(old)) if !matches!(new.resource, Resource::Advisory(_)) => {
                new.resource == old.resource && new.is_queued == old.is_queued
            }
            _ => false,
        };
        (&self.from, &self.to) == (&earlier.from, &earlier.to)
            && (is_resent || self.request == earlier.request)
    }
}

/// What one node knows of some parties, and of all parties that they wait for there.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Report {
    pub(crate) covered: BTreeSet<Party>,
    pub(crate) edges: Vec<Edge>,
    /// The nodes that may know further edges from a party.
    pub(crate) referrals: Vec<(NodeId, Party)>,
    /// The transactions that an older one may wound, because their clients are idle.
    pub(crate) idle: Vec<(TxnId, Age)>,
    pub(crate) processes: Vec<(Party, i32)>,
}

/// A question for a node's [`Report`] on some parties.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Probe {
    pub(crate) node: NodeId,
    pub(crate) parties: Vec<Party>,
    /// The request whose cycle the answer is to confirm.
    confirms: Option<u64>,
}

/// How a blocked request ends its wait.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// It fails. The text describes the cycle.
    Abort(String),
    /// It takes the lock ahead of its turn.
    Overtake,
    /// It takes the locks of this transaction.
    Wound(TxnId),
}

#[derive(Debug, PartialEq, Eq)]
pub(crate) enum Effect {
    Ask(Probe),
    /// Deliver a verdict to the request with this id, at the searching node.
    Resolve(u64, Verdict),
}

#[derive(Debug)]
struct Suspect {
    cycle: Vec<Edge>,
    unconfirmed: BTreeSet<NodeId>,
}

/// A search that ends only the waits at its own node. Every node with a wait runs searches.
#[derive(Debug)]
pub(crate) struct Search {
    node: NodeId,
    edges: BTreeMap<Party, Vec<Edge>>,
    asked: BTreeSet<(NodeId, Party)>,
    processes: BTreeMap<Party, i32>,
    suspects: BTreeMap<u64, Suspect>,
}

impl Search {
    /// Returns the search, and its first probe.
    pub(crate) fn start(node: NodeId, waiters: Vec<Party>) -> (Self, Probe) {
        let (edges, asked, processes, suspects) = Default::default();
        let first = Probe { node, parties: waiters, confirms: None };
        (Self { node, edges, asked, processes, suspects }, first)
    }

    pub(crate) fn on_report(&mut self, probe: &Probe, mut report: Report) -> Vec<Effect> {
        self.processes.extend(std::mem::take(&mut report.processes));
        if let Some(request) = probe.confirms {
            return Vec::from_iter(self.confirm(request, probe.node, &report.edges));
        }
        for party in report.covered {
            if let Some(known) = self.edges.get_mut(&party) {
                known.retain(|edge| edge.node != probe.node);
            }
            self.asked.insert((probe.node, party));
        }
        for edge in report.edges {
            self.edges.entry(edge.from.clone()).or_default().push(edge);
        }
        report.referrals.retain(|referral| self.asked.insert(referral.clone()));
        let mut effects = probes(report.referrals, None);
        for (txn, age) in report.idle {
            let blocked = self.own_waits().filter(|(edge, _)| edge.to == Party::Txn(txn));
            let older = blocked.filter(|(_, request)| request.age < age);
            effects.extend(older.map(|(_, it)| Effect::Resolve(it.id, Verdict::Wound(txn))));
        }
        for (request, cycle) in self.new_cycles() {
            effects
                .extend(probes(cycle.iter().map(|it| (it.node, it.from.clone())), Some(request)));
            let unconfirmed = cycle.iter().map(|edge| edge.node).collect();
            self.suspects.insert(request, Suspect { cycle, unconfirmed });
        }
        effects
    }

    fn own_waits(&self) -> impl Iterator<Item = (&Edge, &Request)> {
        let own = self.edges.values().flatten().filter(|edge| edge.node == self.node);
        own.filter_map(|edge| Some((edge, edge.request.as_ref()?)))
    }

    /// For each of this node's requests that has to give way, a cycle that begins with it.
    fn new_cycles(&self) -> BTreeMap<u64, Vec<Edge>> {
        let blockers: BTreeSet<_> = self.edges.values().flatten().map(|edge| &edge.to).collect();
        let waits = self.own_waits().filter(|(edge, _)| blockers.contains(&edge.from));
        let waits: BTreeMap<_, _> = waits.map(|(edge, it)| (it.id, (&edge.from, it))).collect();
        let new = waits.into_iter().filter(|(id, _)| !self.suspects.contains_key(id));
        new.filter_map(|(id, (waiter, it))| Some((id, self.cycle_through(waiter, it)?))).collect()
    }

    /// The shortest cycle that `request` has to break. The oldest queued request breaks a cycle,
    /// because that aborts nothing. Of a cycle without queued requests, the youngest gives up.
    fn cycle_through(&self, waiter: &Party, request: &Request) -> Option<Vec<Edge>> {
        let may_follow = |edge: &&Edge| match &edge.request {
            own if edge.from == *waiter => edge.node == self.node && own.as_ref() == Some(request),
            Some(other) if !request.is_queued => !other.is_queued && other.age <= request.age,
            Some(other) => !other.is_queued || other.age >= request.age,
            None => true,
        };
        let (mut reached_by, mut next) = (BTreeMap::new(), VecDeque::from([waiter]));
        while !reached_by.contains_key(waiter) {
            for edge in self.edges.get(next.pop_front()?).into_iter().flatten().filter(may_follow) {
                if let Entry::Vacant(entry) = reached_by.entry(&edge.to) {
                    entry.insert(edge);
                    next.push_back(&edge.to);
                }
            }
        }
        let earlier = |edge: &&Edge| (edge.from != *waiter).then(|| reached_by[&edge.from]);
        let mut cycle: Vec<_> =
            std::iter::successors(Some(reached_by[waiter]), earlier).cloned().collect();
        cycle.reverse();
        Some(cycle)
    }

    fn confirm(&mut self, request: u64, node: NodeId, current: &[Edge]) -> Option<Effect> {
        let Suspect { cycle, unconfirmed } = self.suspects.get_mut(&request)?;
        for edge in cycle.iter_mut().filter(|edge| edge.node == node) {
            *edge = current.iter().find(|it| it.continues(edge))?.clone();
        }
        if !(unconfirmed.remove(&node) && unconfirmed.is_empty()) {
            return None;
        }
        let request = cycle[0].request.as_ref()?;
        let verdict = match request.is_queued {
            true => Verdict::Overtake,
            false => Verdict::Abort(describe(cycle, &self.processes)),
        };
        Some(Effect::Resolve(request.id, verdict))
    }
}

fn probes(all: impl IntoIterator<Item = (NodeId, Party)>, confirms: Option<u64>) -> Vec<Effect> {
    let mut by_node: BTreeMap<NodeId, Vec<Party>> = BTreeMap::new();
    for (node, party) in all {
        by_node.entry(node).or_default().push(party);
    }
    by_node
        .into_iter()
        .map(|(node, parties)| Effect::Ask(Probe { node, parties, confirms }))
        .collect()
}

fn describe(cycle: &[Edge], processes: &BTreeMap<Party, i32>) -> String {
    let name = |party: &Party| match (processes.get(party), party) {
        (Some(process), _) => format!("process {process}"),
        (None, Party::Txn(txn)) => format!("transaction {txn}"),
        (None, Party::Session(id) | Party::Holders(_, id)) => {
            format!("a session of node {}", id.gateway.get())
        }
    };
    let wait = |it: &Edge| Some((name(&it.from), it.request.as_ref()?.resource.clone()));
    describe_cycle(&cycle.iter().filter_map(wait).collect::<Vec<_>>())
}

/// One line for each waiter of a cycle, with what it waits for.
pub(crate) fn describe_cycle(waits: &[(String, Resource)]) -> String {
    let waits = waits.iter().cloned();
    let lines =
        waits.clone().zip(waits.cycle().skip(1)).map(|((mut waiter, resource), (next, _))| {
            waiter[..1].make_ascii_uppercase();
            let resource = match resource {
                Resource::Lock(tablet) => format!("a lock in tablet {}", tablet.get()),
                Resource::Commit(tablet) => format!("a commit in tablet {}", tablet.get()),
                Resource::Table(relation, mode, _) => {
                    format!("{} on relation {relation}", mode.name())
                }
                Resource::Advisory(key) => format!("advisory lock {key}"),
            };
            format!("{waiter} waits for {resource}; blocked by {next}.")
        });
    lines.collect::<Vec<_>>().join("\n")
}
