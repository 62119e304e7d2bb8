//! Node identities, and the check of a peer's identity.
//!
//! Every request carries the sender's cluster, node and store, and the store by which the sender
//! knows the receiver. The receiver refuses a mismatch before any service sees the request:
//!
//! | mismatch | verdict | remedy |
//! |---|---|---|
//! | another cluster | `Cluster` | the sender stops, if its cluster has not started |
//! | the request is for another node | `Address` | correct the list of nodes |
//! | the sender was decommissioned | `Removed` | the sender stops |
//! | the sender is known here by another store | `Impostor` | the sender stops, unless the membership has confirmed its store |
//! | the sender knows this node by another store | `Changed` | this node stops, if its cluster has not started |
//! | another protocol version | `Version` | upgrade the older node |
//! | other initial voters, during bootstrap | `Voters` | make the lists of nodes agree |
//!
//! A new peer is recorded on disk before anything else is exchanged. Two nodes that do not know
//! each other start with a handshake (a *meeting*), which also spreads the cluster's initial
//! voters.
//!
//! Without [TLS](NodeTls) this guards against mistakes, not attacks. A copy of a folder is the
//! same store; the [admission](crate::admission) notices if it is outdated.

use std::collections::BTreeSet;
use std::fmt;
use std::sync::{Arc, Mutex, PoisonError};

use meridian_storage::{Identity, NodeId, StoreId};
use tokio::sync::watch;

use super::tls::NodeTls;
use crate::net::{NetError, PROTOCOL_VERSION};

/// How many different complaints are logged.
const MAX_COMPLAINTS: usize = 100;

/// Why a node won't talk to another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// They are of different clusters.
    Cluster,
    /// The address leads to another node.
    Address,
    /// The asked node knows the asking one by another store.
    Impostor,
    /// The asking node knows the asked one by another store.
    Changed,
    /// They disagree on the first voters of a cluster that is about to begin.
    Voters,
    /// They speak different versions of the protocol between nodes.
    Version,
    /// The asking node was removed from the cluster.
    Removed,
}

impl Verdict {
    const ALL: [Self; 7] = [
        Self::Cluster,
        Self::Address,
        Self::Impostor,
        Self::Changed,
        Self::Voters,
        Self::Version,
        Self::Removed,
    ];

    pub(super) const fn name(self) -> &'static str {
        match self {
            Self::Cluster => "cluster",
            Self::Address => "address",
            Self::Impostor => "impostor",
            Self::Changed => "changed",
            Self::Voters => "voters",
            Self::Version => "version",
            Self::Removed => "removed",
        }
    }

    pub(super) fn from_name(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|verdict| verdict.name() == name)
    }
}

/// A refusal to talk.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{reason}")]
pub struct Refusal {
    /// What doesn't fit.
    pub verdict: Verdict,
    /// For people; names both nodes.
    pub reason: String,
}

/// Refuses a peer that speaks another version. Version 1 did not name its version.
pub(super) fn check_version(own: NodeId, peer: NodeId, theirs: Option<u32>) -> Result<(), Refusal> {
    match theirs.unwrap_or(1) {
        PROTOCOL_VERSION => Ok(()),
        theirs => {
            let reason = format!(
                "node {} speaks protocol version {theirs} and node {} speaks version \
                 {PROTOCOL_VERSION}; all nodes must run the same release of Meridian",
                peer.get(),
                own.get()
            );
            Err(Refusal { verdict: Verdict::Version, reason })
        }
    }
}

/// Why two nodes didn't meet.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum MeetError {
    /// The other one can't be reached at present.
    #[error(transparent)]
    Unreachable(#[from] NetError),
    /// One of the two won't talk to the other.
    #[error(transparent)]
    Refused(#[from] Refusal),
}

/// What a request says of its sender and its receiver.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Claim {
    pub cluster: String,
    pub from: NodeId,
    pub store: StoreId,
    pub to: NodeId,
    /// The store by which the sender knows the receiver.
    pub knows: Option<StoreId>,
}

/// How a cluster began or would begin.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Beginning {
    pub voters: Vec<NodeId>,
    /// Whether it has.
    pub done: bool,
}

/// A node's identity and its memory of the others, as its transport uses them.
pub struct NodeIdentity {
    identity: Arc<Identity>,
    /// The first voters, if the cluster has yet to begin.
    proposal: Vec<NodeId>,
    exposed: watch::Sender<Option<Refusal>>,
    /// What was complained about, so that it is logged once.
    complaints: Mutex<BTreeSet<String>>,
    tls: Option<NodeTls>,
}

impl fmt::Debug for NodeIdentity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("NodeIdentity").field("identity", &self.identity).finish_non_exhaustive()
    }
}

impl NodeIdentity {
    /// The identity of a node that would create a new cluster with the voters `proposal`.
    #[must_use]
    pub fn new(identity: Arc<Identity>, proposal: Vec<NodeId>) -> Self {
        let exposed = watch::Sender::new(None);
        Self { identity, proposal, exposed, complaints: Mutex::default(), tls: None }
    }

    /// The same identity, which the node proves with a certificate and requires its peers to prove.
    #[must_use]
    pub fn with_tls(self, tls: Option<NodeTls>) -> Self {
        Self { tls, ..self }
    }

    pub(super) fn tls(&self) -> Option<&NodeTls> {
        self.tls.as_ref()
    }

    /// The identity that it was issued for.
    #[must_use]
    pub fn identity(&self) -> &Identity {
        &self.identity
    }

    /// Completes when a peer knows this node by another store, with the reason: then this is not
    /// the node that it claims to be, and it must stop.
    pub async fn exposed(&self) -> String {
        self.rejected().await.reason
    }

    /// The same with the verdict, which is [`Verdict::Removed`] if the node was decommissioned.
    pub async fn rejected(&self) -> Refusal {
        let mut exposed = self.exposed.subscribe();
        loop {
            let reason = exposed.borrow_and_update().clone();
            if let Some(reason) = reason {
                return reason;
            }
            if exposed.changed().await.is_err() {
                return std::future::pending().await;
            }
        }
    }

    pub(super) fn expose(&self, verdict: Verdict, reason: &str) {
        self.exposed.send_if_modified(|exposed| {
            let first = exposed.is_none();
            if first {
                *exposed = Some(Refusal { verdict, reason: reason.to_owned() });
            }
            first
        });
    }

    pub(super) fn claim(&self, to: NodeId) -> Claim {
        Claim {
            cluster: self.identity.cluster().to_owned(),
            from: self.identity.node(),
            store: self.identity.store(),
            to,
            knows: self.identity.store_of(to),
        }
    }

    pub(super) fn beginning(&self) -> Beginning {
        match self.identity.first_voters() {
            Some(voters) => Beginning { voters, done: true },
            None => Beginning { voters: self.proposal.clone(), done: false },
        }
    }

    /// Judges the sender of a request, and remembers it if it is new.
    pub(super) fn admit(&self, claim: &Claim) -> Result<(), Refusal> {
        let judged = self.judge(claim);
        if let Err(refusal) = &judged {
            self.complain(&refusal.reason);
        }
        judged
    }

    fn judge(&self, claim: &Claim) -> Result<(), Refusal> {
        let refuse = |verdict, reason| Err(Refusal { verdict, reason });
        let identity = &*self.identity;
        let (me, you) = (identity.node().get(), claim.from.get());
        if claim.cluster != identity.cluster() {
            let reason = format!(
                "node {me} at this address belongs to cluster {}, not to {}",
                identity.cluster(),
                claim.cluster
            );
            return refuse(Verdict::Cluster, reason);
        }
        if claim.to != identity.node() {
            let reason = format!("node {me} is at this address, not node {}", claim.to.get());
            return refuse(Verdict::Address, reason);
        }
        // This comes first: the sender must not heed the verdicts below from a node that it does not know.
        if let Some(expected) = claim.knows.filter(|expected| *expected != identity.store()) {
            let reason = format!(
                "node {you} knows node {me} with the store {expected}, but the called node has \
                 the store {}",
                identity.store()
            );
            if identity.first_voters().is_none() {
                self.expose(Verdict::Impostor, &reason);
            }
            return refuse(Verdict::Changed, reason);
        }
        if identity.is_removed(claim.from) {
            return refuse(Verdict::Removed, format!("node {you} was removed from the cluster"));
        }
        let known = if claim.from == identity.node() {
            Some(identity.store())
        } else {
            identity.store_of(claim.from)
        };
        if let Some(known) = known.filter(|known| *known != claim.store) {
            let reason = format!(
                "node {me} knows node {you} with the store {known}, but the caller has the \
                 store {}",
                claim.store
            );
            return refuse(Verdict::Impostor, reason);
        }
        self.remember(claim.from, claim.store)
    }

    /// Remembers a node that introduced itself.
    pub(super) fn remember(&self, node: NodeId, store: StoreId) -> Result<(), Refusal> {
        let verdict = Verdict::Changed;
        match self.identity.meet(node, store) {
            Ok(known) if known == store => Ok(()),
            Ok(known) => {
                let reason =
                    format!("node {} had the store {known}, but now has {store}", node.get());
                Err(Refusal { verdict, reason })
            }
            Err(error) => {
                let reason = format!("node {} can't be remembered: {error}", node.get());
                Err(Refusal { verdict, reason })
            }
        }
    }

    /// Compares how the cluster began as seen from here and from `node`, and learns of it.
    pub(super) fn agree(&self, node: NodeId, theirs: &Beginning) -> Result<(), Refusal> {
        let ours = self.beginning();
        let list = |nodes: &[NodeId]| {
            let list: Vec<String> = nodes.iter().map(|node| node.get().to_string()).collect();
            list.join(", ")
        };
        let [mine, yours] = [list(&ours.voters), list(&theirs.voters)];
        let (me, you) = (self.identity.node().get(), node.get());
        match (ours.done, theirs.done) {
            (true, true) if ours.voters != theirs.voters => {
                let reason = format!(
                    "nodes {me} and {you} belong to different clusters, both called {}: one began \
                     with the voters {mine}, the other with {yours}",
                    self.identity.cluster()
                );
                Err(Refusal { verdict: Verdict::Cluster, reason })
            }
            (false, false) if ours.voters != theirs.voters => {
                let reason = format!(
                    "a new cluster would begin with the voters {mine} in node {me}'s configuration, \
                     and with {yours} in node {you}'s"
                );
                Err(Refusal { verdict: Verdict::Voters, reason })
            }
            (false, true) => self.identity.begin(&theirs.voters).map_err(|error| Refusal {
                verdict: Verdict::Voters,
                reason: format!("could not record the cluster's initial voters: {error}"),
            }),
            _ => Ok(()),
        }
    }

    /// Logs what is wrong with a peer, once.
    pub(super) fn complain(&self, reason: &str) {
        let mut complaints = self.complaints.lock().unwrap_or_else(PoisonError::into_inner);
        if complaints.len() < MAX_COMPLAINTS && complaints.insert(reason.to_owned()) {
            tracing::warn!("{reason}");
        }
    }
}
