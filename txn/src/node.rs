//! Assembles a node. This is the only place that chooses an engine.

use std::sync::Arc;
use std::time::Duration;

use meridian_replication::net::{Registry, Transport};
use meridian_replication::{Host, PlacementChange, Timing};
use meridian_storage::{NodeId, Storage};
use meridian_truetime::{Env, TrueTime};

use crate::api::{Member, TxnError};
use crate::calvin::CalvinOptions;
use crate::gateway::{Node, NodeParts};
use crate::tablets::autosplit::SplitOptions;
use crate::tablets::placement::default_placement;
use crate::{calvin, rebuild, spanner};

/// What a node is made of.
#[derive(Debug)]
pub struct NodeOptions {
    /// Its identity.
    pub id: NodeId,
    /// All nodes of the cluster with itself, in the same order on every node. The first ones are
    /// the replicas of the system tablet.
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
    /// Transactions write so many bytes in a tablet with one request: [`PIECE`](crate::PIECE). What is
    /// more goes ahead in pieces.
    pub piece: usize,
    /// If it is given, transactions are sequenced ([`CommitProtocol::Calvin`](crate::CommitProtocol::Calvin)). All nodes must
    /// say the same, for as long as the cluster lives.
    pub calvin: Option<CalvinOptions>,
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
            piece,
            calvin: sequenced,
        } = options;
        let default_placement = default_placement(voters, placement, &members)?;
        let host = Host::new(
            id,
            Arc::clone(&env),
            Arc::clone(&clock),
            storage.clone(),
            Arc::clone(&transport),
            &registry,
            timing,
        );
        let has_other_data = if sequenced.is_some() { spanner::has_data } else { calvin::has_data };
        if has_other_data(&storage.data.snapshot()?)? {
            return Err(another_protocol());
        }
        let parts = NodeParts {
            id,
            members,
            env,
            clock,
            storage,
            transport,
            registry,
            timing,
            host,
            default_placement,
            piece,
            retention,
        };
        let node = match sequenced {
            Some(options) => calvin::start(parts, (voters, sequencers), options).await?,
            None => spanner::start(parts, voters, splits).await?,
        };
        rebuild::start(&node);
        Ok(node)
    }
}

fn another_protocol() -> TxnError {
    TxnError::refused(
        "the data belongs to a cluster with another commit protocol",
        "Whether a cluster uses `calvin` is fixed when it is created. Use another data folder, \
         or the protocol that it was created with.",
    )
}
