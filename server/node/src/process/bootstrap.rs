//! The handshake with the other nodes, and cluster bootstrap.

use std::collections::BTreeSet;
use std::time::Duration;

use meridian_replication::net::grpc::{MeetError, NodeIdentity, Refusal, Verdict};
use meridian_storage::NodeId;
use meridian_truetime::{Env, EnvironmentExt};

use super::StartError;
use super::config::StartConfig;
use super::peers::Peers;
use crate::console::say;

/// How long a node that is introduced to may take to answer.
pub(super) const ANSWER: Duration = Duration::from_secs(2);
/// Between two rounds of introductions while the cluster has yet to begin.
const PAUSE: Duration = Duration::from_millis(100);

/// A process that must not run as the node that it claims to be.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Refused {
    /// Another node knows better.
    #[error("this process cannot run as node {} of cluster {cluster}: {reason}", node.get())]
    Verdict {
        /// The node that it claims to be.
        node: NodeId,
        /// The cluster.
        cluster: String,
        /// What doesn't fit.
        verdict: Verdict,
        /// What the other node says.
        reason: String,
    },
    /// The list of nodes has lost one of the first voters.
    #[error(
        "node {} is missing in the list of nodes: it has a replica of the system tablet",
        node.get()
    )]
    Missing {
        /// The node.
        node: NodeId,
    },
    /// A node that lists only itself is configured for a larger cluster.
    #[error("voters = {voters} is not allowed in a new cluster of one node")]
    Alone {
        /// The configured number.
        voters: usize,
    },
}

impl Refused {
    /// What can be done about it.
    #[must_use]
    pub fn hint(&self) -> String {
        match self {
            Self::Verdict { verdict: Verdict::Cluster, .. } => {
                "Correct the cluster's name, or the addresses in the list of nodes.".into()
            }
            Self::Verdict { verdict: Verdict::Address, .. } => {
                "Correct the addresses in the list of nodes, or the key node in the other \
                 node's configuration."
                    .into()
            }
            Self::Verdict { verdict: Verdict::Voters, .. } => {
                "In a new cluster, all nodes must have the same list of nodes in the same \
                 order, and the same voters."
                    .into()
            }
            Self::Verdict { verdict: Verdict::Removed, .. } => {
                "A removed node cannot return. Join with a new id and an empty data folder.".into()
            }
            Self::Verdict { verdict: Verdict::Version, .. } => "Upgrade the older node.".into(),
            Self::Verdict { node, .. } => format!(
                "Check that its volume is mounted. \
                 If another process runs as node {0}, stop one of them. If node {0}'s folder \
                 was lost or replaced, it cannot rejoin as node {0}, because the other nodes \
                 rely on its earlier votes. Give it a new id, start it with --join, and \
                 decommission node {0}.",
                node.get()
            ),
            Self::Alone { .. } => "To add it to a running cluster, start it with --join.".into(),
            Self::Missing { .. } => "Put it back into the list at its old position.".into(),
        }
    }
}

/// Completes when another node rejects this node's identity.
pub(super) async fn exposed(passport: &NodeIdentity) -> Refused {
    let Refusal { verdict, reason } = passport.rejected().await;
    let identity = passport.identity();
    Refused::Verdict {
        node: identity.node(),
        cluster: identity.cluster().to_owned(),
        verdict,
        reason,
    }
}

/// Introduces this node to the others, and returns the cluster's first voters once they are known.
pub(super) async fn gather(peers: &Peers, env: &Env) -> Result<Vec<NodeId>, StartError> {
    let Peers { config, passport, .. } = peers;
    let identity = passport.identity();
    let proposal = config.first_voters();
    // A node that answered an earlier process may know more by now.
    let mut met = BTreeSet::from([config.id]);
    let mut told = Vec::new();
    let voters = loop {
        met.append(&mut introduce(peers).await?);
        if let Some(voters) = identity.first_voters() {
            break voters;
        }
        let missing: Vec<NodeId> =
            proposal.iter().filter(|node| !met.contains(node)).copied().collect();
        if missing.is_empty() && identity.peers().is_empty() {
            if config.voters > proposal.len() {
                return Err(Refused::Alone { voters: config.voters }.into());
            }
            identity.begin(&proposal)?;
            continue;
        }
        if missing != told {
            say(&waiting(config, &missing))?;
            told = missing;
        }
        env.sleep(PAUSE).await;
    };
    if config.voters_given && config.voters != voters.len() {
        tracing::warn!(
            "voters = {} has no effect: the cluster was created with {}",
            config.voters,
            voters.len()
        );
    }
    match voters.iter().find(|voter| config.entry(**voter).is_none()) {
        Some(&node) if peers.transport.peers().is_empty() && !identity.is_removed(node) => {
            Err(Refused::Missing { node }.into())
        }
        _ => Ok(voters),
    }
}

/// Shakes hands with all reachable nodes, and returns them.
pub(super) async fn introduce(peers: &Peers) -> Result<BTreeSet<NodeId>, Refused> {
    let Peers { config, passport, transport } = peers;
    let (peers, identity) = (transport.peers(), passport.identity());
    let is_founder = identity.first_voters().is_some_and(|voters| voters.contains(&config.id));
    let has_cluster = is_founder || !identity.peers().is_empty();
    let mut reached = BTreeSet::new();
    let meetings = peers.iter().map(|peer| transport.meet(*peer, ANSWER));
    let met = futures::future::join_all(meetings).await;
    for (peer, met) in peers.iter().zip(met) {
        match met {
            Ok(()) => {
                reached.insert(*peer);
            }
            // That node has the wrong identity. It is told so too, and the refusal is logged.
            Err(MeetError::Refused(Refusal { verdict: Verdict::Changed, .. })) => {}
            // It is logged. During an upgrade the other node's turn may be next.
            Err(MeetError::Refused(Refusal { verdict: Verdict::Version, .. })) => {}
            // It is logged. Any other node may have got the address of a member that is down.
            Err(MeetError::Refused(Refusal {
                verdict: Verdict::Address | Verdict::Cluster | Verdict::Voters,
                ..
            })) if has_cluster => {}
            // It is logged. That node corrects itself when it learns the membership.
            Err(MeetError::Refused(Refusal { verdict: Verdict::Impostor, .. }))
                if identity.is_confirmed() => {}
            Err(MeetError::Refused(Refusal { verdict, reason })) => {
                let cluster = config.cluster.clone();
                return Err(Refused::Verdict { node: config.id, cluster, verdict, reason });
            }
            Err(MeetError::Unreachable(error)) => {
                tracing::info!("the handshake with node {} failed: {error}", peer.get());
            }
        }
    }
    Ok(reached)
}

fn waiting(config: &StartConfig, missing: &[NodeId]) -> String {
    let place = |node: &NodeId| {
        let address = config.entry(*node).map_or("", |entry| entry.address.as_str());
        format!("node {} at {address}", node.get())
    };
    let missing: Vec<String> = missing.iter().map(place).collect();
    format!(
        "A new cluster starts when all its voters are reachable. Waiting for {}.",
        missing.join(", ")
    )
}
