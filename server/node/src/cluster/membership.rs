//! Adds nodes to a cluster in one process, and stops the nodes that were removed from it.

use std::sync::{Arc, Weak};
use std::time::Duration;

use meridian_replication::net::Registry;
use meridian_storage::{NodeId, Storage};
use meridian_truetime::{Env, EnvironmentExt};
use meridian_txn::{
    Contact, EngineSettings, Membership, MembershipOptions, Node, NodeState, TxnError,
};

use super::{Cluster, ClusterError, Slot};
use crate::options::NodeConfig;

/// How long a removed node still runs, so that it can answer the statement that removed it.
const FAREWELL: Duration = Duration::from_secs(1);

impl Cluster {
    /// Adds a node with an empty disk in the topology's region with this index, as `--join` does, and
    /// starts it. After an error, call it again with the same arguments.
    ///
    /// # Errors
    /// [`ClusterError::Start`] if no running node could add it.
    pub async fn add_node(&self, number: u64, region: usize) -> Result<(), ClusterError> {
        if !self.lock().contains_key(&number) {
            let place = NodeConfig { number, region, port: 0 };
            let joined = Some(self.join(&place).await?);
            let slot = Slot { joined, ..Slot::new(&self.world, &self.options, place)? };
            self.lock().entry(number).or_insert(slot);
        }
        self.start_node(number).await.map(drop)
    }

    /// Asks the running nodes in turn to list a new one.
    async fn join(&self, place: &NodeConfig) -> Result<Membership, ClusterError> {
        let (id, region) = (NodeId::new(place.number), self.region_of(place));
        let env = self.world.node(place.number);
        let transport =
            self.network.add_node(id, region, Arc::clone(&env) as Env, Registry::new())?;
        let mut joined = Err(TxnError::Internal("no node is running".to_owned()));
        let running = self.running().into_iter().filter(|(number, _)| !self.is_removed(*number));
        let seeds: Vec<NodeId> = running.map(|(_, node)| node.id()).collect();
        for seed in seeds {
            let engine =
                self.calvin().map_or_else(|| EngineSettings::of(self.preset()), Into::into);
            joined =
                meridian_txn::join(&*transport, seed, region, Contact::default(), engine).await;
            if matches!(joined, Ok(_) | Err(TxnError::Refused { .. })) {
                break;
            }
        }
        self.network.stop_node(id);
        env.halt();
        joined.map_err(|error| ClusterError::Start { node: place.number, error })
    }

    /// The numbers of the nodes that were not removed.
    #[must_use]
    pub fn member_numbers(&self) -> Vec<u64> {
        self.lock().values().filter(|slot| !slot.is_removed).map(|slot| slot.place.number).collect()
    }

    /// Whether a node was decommissioned. It cannot be started then.
    #[must_use]
    pub fn is_removed(&self, number: u64) -> bool {
        self.lock().get(&number).is_some_and(|slot| slot.is_removed)
    }

    pub(super) fn check_member(&self, number: u64) -> Result<(), ClusterError> {
        if !self.is_removed(number) {
            return Ok(());
        }
        let error = TxnError::Refused { message: "it was decommissioned".to_owned(), hint: None };
        Err(ClusterError::Start { node: number, error })
    }

    /// The newest membership of any running node.
    pub(super) fn newest_membership(&self) -> Option<Arc<Membership>> {
        let all = self.running().into_iter().map(|(_, node)| node.membership());
        all.max_by_key(|membership| membership.version())
    }

    /// What a node is told at its start. Only a node that starts for the first time hears from the
    /// others; one that restarts has to find out by itself what it has missed.
    pub(super) fn membership_options(
        &self,
        place: &NodeConfig,
        storage: &Storage,
    ) -> MembershipOptions {
        let (topology, number) = (&self.options.topology, place.number);
        let stored =
            storage.data.snapshot().ok().and_then(|view| Membership::stored(&view).ok()?);
        stored.inspect(|stored| self.note_removals(stored));
        let joined = self.lock().get(&number).and_then(|slot| slot.joined.clone());
        let heard = || self.newest_membership().filter(|_| !self.was_started_before(number));
        let distance = |(there, name): (usize, &String)| {
            (name.clone(), topology.round_trip(place.region, there))
        };
        let mut options = MembershipOptions::default();
        options.known = joined.or_else(|| heard().map(Arc::unwrap_or_clone));
        options.distances = topology.regions().iter().enumerate().map(distance).collect();
        (options.policy, options.safeguards) = (self.policy, self.safeguards);
        options.concurrency = self.concurrency;
        options
    }

    /// Stops the nodes that this node learns were removed.
    pub(super) fn follow_removals(&self, node: &Node) {
        let (cluster, mut memberships) = (Weak::clone(&self.itself), node.watch_membership());
        self.note_removals(&node.membership());
        node.env().spawn(async move {
            while memberships.changed().await.is_ok() {
                let membership = Arc::clone(&memberships.borrow());
                cluster.upgrade().inspect(|cluster| cluster.note_removals(&membership));
            }
        });
    }

    fn note_removals(&self, membership: &Membership) {
        for removed in membership.nodes().iter().filter(|node| node.state == NodeState::Removed) {
            let number = removed.id.get();
            let mark = |slot: &mut Slot| !std::mem::replace(&mut slot.is_removed, true);
            if self.lock().get_mut(&number).is_some_and(mark) {
                let (cluster, pause) = (Weak::clone(&self.itself), self.env.sleep(FAREWELL));
                self.env.spawn(async move {
                    pause.await;
                    if let Some(cluster) = cluster.upgrade() {
                        // Only an unknown number fails.
                        let _ = cluster.stop_node(number).await;
                    }
                });
            }
        }
    }
}
