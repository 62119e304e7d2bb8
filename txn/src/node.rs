//! Assembles a node. This is the only place that chooses an engine.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_replication::admission::{Admission, Safeguards};
use meridian_replication::net::{Registry, Transport};
use meridian_replication::{Host, PlacementChange, Timing, clock_monitor};
use meridian_storage::{NodeId, Storage, WriteBatch};
use meridian_truetime::{Env, TrueTime};

use crate::api::{Member, TxnError};
use crate::calvin::{self, CalvinOptions};
use crate::gateway::Node;
use crate::gateway::roster::{Policy, Roster};
use crate::gateway::startup::NodeParts;
use crate::tablets::autosplit::SplitOptions;
use crate::tablets::membership::{Contact, Membership, NodeRecord};
use crate::tablets::placement::{default_placement, unchecked_placement};
use crate::{operation, rebuild, spanner};

/// The services that a node uses before it can run, and therefore without an [`Admission`].
const BEFORE_ADMISSION: &[&str] = &[clock_monitor::SERVICE, operation::SERVICE, rebuild::SERVICE];

/// What a node is made of.
#[derive(Debug)]
pub struct NodeOptions {
    /// Its identity.
    pub id: NodeId,
    /// All nodes of the cluster with itself, in the same order on every node. The first ones are
    /// the first replicas of the system tablet. A replicated [`Membership`] overrides this list.
    pub members: Vec<Member>,
    /// Timers, tasks, chance.
    pub env: Env,
    /// Its clock.
    pub clock: Arc<dyn TrueTime>,
    /// Its disk.
    pub storage: Storage,
    /// Its way to the others.
    pub transport: Arc<dyn Transport>,
    /// Its services.
    pub registry: Registry,
    /// Raft's timeouts.
    pub timing: Timing,
    /// How many replicas of the system tablet vote, and of other tablets where nothing else is asked
    /// for.
    pub voters: usize,
    /// What else is asked for where a table asks for nothing.
    pub placement: PlacementChange,
    /// When its tablets are split and merged by themselves.
    pub splits: SplitOptions,
    /// For how long old versions are kept, at least: [`DEFAULT_RETENTION`](crate::DEFAULT_RETENTION).
    /// Each node has its own; they should be equal.
    pub retention: Duration,
    /// Transactions write so many bytes in a tablet with one request: [`CHUNK_BYTES`](crate::CHUNK_BYTES). What is
    /// more goes ahead in pieces.
    pub piece: usize,
    /// If it is given, transactions are sequenced ([`CommitProtocol::Calvin`](crate::CommitProtocol::Calvin)). All nodes must
    /// say the same, for as long as the cluster lives.
    pub calvin: Option<CalvinOptions>,
}

/// How a node finds the cluster's current nodes, and what it does about them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct MembershipOptions {
    /// What another node has said ([`join`](crate::join), [`discover`](crate::discover)). The node
    /// uses this or its stored copy, whichever is newer, and [`NodeOptions::members`] only if it has
    /// neither.
    pub known: Option<Membership>,
    /// How to reach the nodes of [`NodeOptions::members`].
    pub contacts: BTreeMap<NodeId, Contact>,
    /// The round trips to regions, for nodes that join later.
    pub distances: BTreeMap<String, Duration>,
    /// The sequencers of a new Calvin cluster; see [`Node::start_with_sequencers`].
    pub sequencers: Option<calvin::Sequencers>,
    /// What the cluster does by itself.
    pub policy: Policy,
    /// What its peers check before they work with it. All nodes must have them, or none.
    pub safeguards: Safeguards,
}

impl Node {
    /// Starts a node: opens the replicas that its disk has, and the system tablet's if it is one of
    /// its nodes.
    ///
    /// # Errors
    /// When the disk can't be read, or holds the data of another engine.
    pub async fn start(options: NodeOptions) -> Result<Arc<Self>, TxnError> {
        Self::start_with_sequencers(options, None).await
    }

    /// The same, with the sequencers that a Calvin node without data begins with. They must be those of
    /// the cluster's other nodes.
    ///
    /// # Errors
    /// As for [`Node::start`].
    pub async fn start_with_sequencers(
        options: NodeOptions,
        sequencers: Option<calvin::Sequencers>,
    ) -> Result<Arc<Self>, TxnError> {
        Self::start_with(options, MembershipOptions { sequencers, ..Default::default() }).await
    }

    /// Starts a node of a cluster whose nodes may have changed.
    ///
    /// # Errors
    /// As for [`Node::start`], and [`TxnError::Refused`] if the node was removed.
    pub async fn start_with(
        options: NodeOptions,
        cluster: MembershipOptions,
    ) -> Result<Arc<Self>, TxnError> {
        Self::start_boxed(options, cluster).await
    }

    /// Boxed, so that the crates that start a node do not compile all of this again.
    fn start_boxed(
        options: NodeOptions,
        cluster: MembershipOptions,
    ) -> BoxFuture<'static, Result<Arc<Self>, TxnError>> {
        Box::pin(Self::start_engine(options, cluster))
    }

    async fn start_engine(
        options: NodeOptions,
        mut cluster: MembershipOptions,
    ) -> Result<Arc<Self>, TxnError> {
        let NodeOptions {
            id,
            members,
            env,
            clock,
            storage,
            transport,
            registry,
            timing,
            voters,
            placement,
            splits,
            retention,
            piece: chunk_bytes,
            calvin: sequenced,
        } = options;
        let has_other_data = if sequenced.is_some() { spanner::has_data } else { calvin::has_data };
        if has_other_data(&storage.data.snapshot()?)? {
            return Err(another_protocol());
        }
        let (policy, safeguards, sequencers) =
            (cluster.policy, cluster.safeguards, cluster.sequencers.take());
        let partitions = sequenced.map_or(1, |options| options.partitions);
        let roster = roster(id, members, partitions, &storage, cluster)?;
        let known = roster.membership();
        if known.version > 0 && known.sequencers.is_empty() != sequenced.is_none() {
            return Err(another_protocol());
        }
        let default_placement = match known.version {
            0 => default_placement(voters, placement, roster.configured())?,
            // The stored list of nodes may be out of date, so it must not keep the node from starting.
            _ => unchecked_placement(voters, placement),
        };
        let admission = Admission::new(
            id,
            Arc::clone(&env),
            Arc::clone(&clock),
            storage.clone(),
            transport,
            safeguards,
        );
        let peers: Vec<NodeId> =
            roster.members().iter().map(|it| it.id).filter(|it| *it != id).collect();
        let admitted = admission.start(&registry, &peers, timing.deadline()).await;
        admitted.map_err(|error| TxnError::Storage(error.to_string()))?;
        let (transport, registry) = admission.filter(&registry, BEFORE_ADMISSION);
        let host = Host::new(
            id,
            Arc::clone(&env),
            Arc::clone(&clock),
            storage.clone(),
            Arc::clone(&transport),
            &registry,
            timing,
        );

        let parts = NodeParts {
            id,
            roster,
            policy,
            env,
            clock,
            storage,
            transport,
            registry,
            timing,
            host,
            admission,
            default_placement,
            chunk_bytes,
            retention,
        };
        let node = match sequenced {
            Some(options) => calvin::start(parts, (voters, sequencers), options).await?,
            None => spanner::start(parts, voters, splits).await?,
        };
        rebuild::start(&node);
        operation::start(&node);
        Ok(node)
    }
}

/// The membership that a node starts with.
fn roster(
    id: NodeId,
    members: Vec<Member>,
    partitions: usize,
    storage: &Storage,
    MembershipOptions { known, contacts, distances, .. }: MembershipOptions,
) -> Result<Roster, TxnError> {
    let contact = |node| contacts.get(&node).cloned().unwrap_or_default();
    let configured = Membership::configured(&members, partitions, contact);
    let unlisted = || NodeRecord::new(id, String::new(), contact(id), 0);
    let mut own = configured.node(id).cloned().unwrap_or_else(unlisted);
    let stored = Membership::stored(&storage.data.snapshot()?)?;
    let newest = Membership::newest(known.into_iter().chain(stored));
    let Some(membership) = newest.filter(|membership| membership.version > 0) else {
        return Ok(Roster::new(own, members, distances, configured));
    };
    membership.check_identity(id, &own.region, &own.contact)?;
    own.partition = membership.node(id).map_or(own.partition, |listed| listed.partition);
    let mut batch = WriteBatch::new();
    membership.store(&mut batch)?;
    storage.data.commit(batch)?;
    Ok(Roster::new(own, members, distances, membership))
}

fn another_protocol() -> TxnError {
    TxnError::refused(
        "the data belongs to a cluster with another commit protocol",
        "Whether a cluster uses `calvin` is fixed when it is created. Use another data folder, \
         or the protocol that it was created with.",
    )
}
