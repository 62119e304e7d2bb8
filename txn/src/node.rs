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

use crate::api::{ConcurrencyOptions, Member, Protocol, Result, TimestampSource, TxnError};
use crate::calvin::{self, CalvinOptions};
use crate::gateway::Node;
use crate::gateway::roster::{Policy, Roster};
use crate::gateway::startup::NodeParts;
use crate::tablets::autosplit::SplitOptions;
use crate::tablets::membership::{Contact, Membership, NodeRecord};
use crate::tablets::placement::{default_placement, unchecked_placement};
use crate::{operation, rebuild, spanner};

/// The network services that a node needs in order to start. They bypass the [`Admission`] check,
/// which blocks other traffic with a peer until that peer is found safe to talk to.
const BEFORE_ADMISSION: &[&str] = &[clock_monitor::SERVICE, operation::SERVICE, rebuild::SERVICE];

/// The configuration and resources of a node.
#[derive(Debug)]
pub struct NodeOptions {
    /// The node's id.
    pub id: NodeId,
    /// All nodes of the cluster including this one, in the same order on every node. The system
    /// tablet starts on the first of them. Once the cluster has stored a [`Membership`] in the
    /// system tablet, that overrides this list.
    pub members: Vec<Member>,
    /// Timers, tasks and randomness.
    pub env: Env,
    /// The node's TrueTime clock.
    pub clock: Arc<dyn TrueTime>,
    /// The node's Raft logs and data.
    pub storage: Storage,
    /// The transport to other nodes.
    pub transport: Arc<dyn Transport>,
    /// The registry for the node's network services.
    pub registry: Registry,
    /// Raft's timeouts.
    pub timing: Timing,
    /// The number of voters of the system tablet, and the default for other tablets.
    pub voters: usize,
    /// The default placement of tablets, apart from the number of voters.
    pub placement: PlacementChange,
    /// The thresholds for automatic splits and merges.
    pub splits: SplitOptions,
    /// How long old versions are kept, usually [`DEFAULT_RETENTION`](crate::DEFAULT_RETENTION). All
    /// nodes should have the same value.
    pub retention: Duration,
    /// The most bytes that a transaction sends to a tablet in one request, usually
    /// [`CHUNK_BYTES`](crate::CHUNK_BYTES). Larger writes are sent in several chunks.
    pub piece: usize,
    /// If set, the node runs [`CommitProtocol::Calvin`](crate::CommitProtocol::Calvin). The value
    /// must be the same on all nodes, and cannot change.
    pub calvin: Option<CalvinOptions>,
}

/// How a node finds the cluster's current members, and how it manages them.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct MembershipOptions {
    /// A membership from [`join`](crate::join) or [`discover`](crate::discover). The node uses the
    /// newer of this membership and the one on its disk. If it has neither, it uses
    /// [`NodeOptions::members`].
    pub known: Option<Membership>,
    /// How to reach the nodes of [`NodeOptions::members`].
    pub contacts: BTreeMap<NodeId, Contact>,
    /// The round-trip time from this node to each region. It serves as the distance to a node that
    /// joins later, and so is not in `NodeOptions::members`.
    pub distances: BTreeMap<String, Duration>,
    /// The sequencers of a new Calvin cluster; see [`Node::start_with_sequencers`].
    pub sequencers: Option<calvin::Sequencers>,
    /// Whether and when replicas move automatically, off unresponsive nodes or for balance.
    pub policy: Policy,
    /// The checks that nodes apply before they accept a peer. They must be enabled on all nodes or
    /// on none.
    pub safeguards: Safeguards,
    /// The isolation levels and the lock policy.
    pub concurrency: ConcurrencyOptions,
}

impl Node {
    /// Starts a node. It opens its stored replicas, and creates a replica of the system tablet if
    /// the node is one of that tablet's initial voters.
    ///
    /// # Errors
    /// When the disk can't be read, or holds the data of another engine.
    pub async fn start(options: NodeOptions) -> Result<Arc<Self>> {
        Self::start_with_sequencers(options, None).await
    }

    /// As [`Node::start`], and chooses the sequencers of a new Calvin cluster. All nodes must pass
    /// the same value. A node that has data keeps its stored sequencers.
    ///
    /// # Errors
    /// As for [`Node::start`].
    pub async fn start_with_sequencers(
        options: NodeOptions,
        sequencers: Option<calvin::Sequencers>,
    ) -> Result<Arc<Self>> {
        Self::start_with(options, MembershipOptions { sequencers, ..Default::default() }).await
    }

    /// As `Node::start`, for a cluster whose members may have changed since it was created.
    ///
    /// # Errors
    /// As for [`Node::start`], and [`TxnError::Refused`] if the node was removed.
    pub async fn start_with(options: NodeOptions, cluster: MembershipOptions) -> Result<Arc<Self>> {
        Self::start_boxed(options, cluster).await
    }

    /// Boxes the future of `start_engine`, so that each crate that starts a node does not compile
    /// the startup code again.
    fn start_boxed(
        options: NodeOptions,
        cluster: MembershipOptions,
    ) -> BoxFuture<'static, Result<Arc<Self>>> {
        Box::pin(Self::start_engine(options, cluster))
    }

    async fn start_engine(
        options: NodeOptions,
        mut cluster: MembershipOptions,
    ) -> Result<Arc<Self>> {
        let NodeOptions { id, members, env, clock, storage, transport, registry, .. } = options;
        let NodeOptions { timing, voters, placement, splits, calvin: sequenced, .. } = options;
        let has_other_data = if sequenced.is_some() { spanner::has_data } else { calvin::has_data };
        if has_other_data(&storage.data.snapshot()?)? {
            return Err(another_protocol(None));
        }
        let (policy, safeguards, sequencers) =
            (cluster.policy, cluster.safeguards, cluster.sequencers.take());
        let concurrency = cluster.concurrency;
        fix_timestamps(&storage, concurrency.protocol.and_then(Protocol::fixed_timestamps))?;
        let partitions = sequenced.map_or(1, |options| options.partitions);
        let roster = roster(id, members, partitions, &storage, cluster)?;
        let known = roster.membership();
        if known.version > 0 && known.sequencers.is_empty() != sequenced.is_none() {
            return Err(another_protocol(None));
        }
        let default_placement = match known.version {
            0 => default_placement(voters, placement, roster.configured())?,
            // The stored list of nodes may be out of date, so do not check the placement against
            // it: a failed check would keep the node from starting.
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
        let admitted = admission.start(&registry, &roster.peers(), timing.deadline()).await;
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
            concurrency,
            env,
            clock,
            storage,
            transport,
            registry,
            timing,
            host,
            admission,
            default_placement,
            chunk_bytes: options.piece,
            retention: options.retention,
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
) -> Result<Roster> {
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

/// Records the source of timestamps that all transactions of the cluster use, or checks it against the data.
fn fix_timestamps(storage: &Storage, wanted: Option<TimestampSource>) -> Result<()> {
    const RECORD: &[u8] = b"timestamps";
    let (view, wanted) = (storage.data.snapshot()?, wanted.map(|it| it.name().as_bytes()));
    match (view.record(RECORD)?, wanted) {
        (stored, _) if stored.as_deref() == wanted => Ok(()),
        (None, Some(wanted)) if !spanner::has_data(&view)? => {
            let mut batch = WriteBatch::new();
            batch.put_record(RECORD.to_vec(), wanted.to_vec());
            storage.data.commit(batch)?;
            Ok(())
        }
        (stored, _) => Err(another_protocol(stored.as_deref())),
    }
}

/// `name` is the cluster's protocol if it has its own source of timestamps.
fn another_protocol(name: Option<&[u8]>) -> TxnError {
    let remedy = match name {
        Some(name) => format!("--protocol {}", String::from_utf8_lossy(name)),
        None => "the protocol that it was created with".to_owned(),
    };
    TxnError::refused(
        format!(
            "the data belongs to a cluster with another commit protocol; use {remedy}, or another data folder"
        ),
        "Whether a cluster uses `calvin`, `hlc` or `oracle` is fixed when it is created.",
    )
}
