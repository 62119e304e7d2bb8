//! Stops the nodes of a cluster in one process when they fail, and restarts them
//! ([`recovery`]).

use std::sync::Weak;
use std::time::Duration;

use meridian_replication::{Failure, Watchdog};
use meridian_storage::NodeId;
use meridian_truetime::{Env, EnvironmentExt, mutants};
use meridian_txn::TxnError;

use super::{Cluster, ClusterError, Slot};
use crate::recovery;

/// How many failures of a node are remembered.
const HISTORY: usize = 64;

/// How long a starting cluster waits for damaged nodes.
const REBUILD: Duration = Duration::from_secs(30);

impl Slot {
    /// The state of a node that has failed or is damaged.
    pub(super) fn trouble(&self) -> Option<String> {
        let running = self.running.as_ref();
        self.recovery
            .state()
            .or_else(|| recovery::impairment(&running?.node, running?.storage.health()))
    }
}

impl Cluster {
    /// Why a node does not run although nothing has stopped it, or the damage that it runs with.
    #[must_use]
    pub fn trouble(&self, number: u64) -> Option<String> {
        self.lock().get(&number)?.trouble()
    }

    /// A node's first failures, in order.
    #[must_use]
    pub fn failures(&self, number: u64) -> Vec<Failure> {
        self.lock().get(&number).map_or_default(|slot| slot.failures.clone())
    }

    /// Waits until some node serves. Damaged nodes get time to be rebuilt, and are named if that fails.
    pub(super) async fn await_ready(&self) -> Result<(), ClusterError> {
        let give_up = self.env.moment().plus(REBUILD);
        loop {
            let mut outcome = Ok(());
            let members = self.member_numbers();
            let healthiest = members
                .iter()
                .filter_map(|it| self.node(*it))
                .min_by_key(|it| self.trouble(it.id().get()).is_some());
            if let Some(node) = healthiest {
                let Err(error) = node.ready().await else { return Ok(()) };
                outcome = Err(ClusterError::Start { node: node.id().get(), error });
            }
            let troubled: Vec<_> =
                members.iter().filter_map(|it| Some((*it, self.trouble(*it)?))).collect();
            if let Some((node, state)) = troubled.first() {
                let message =
                    state.split_once(": ").map_or(&**state, |(_, reason)| reason).to_owned();
                outcome = Err(ClusterError::Start {
                    node: *node,
                    error: TxnError::Refused { message, hint: None },
                });
            } else if members.iter().all(|it| self.failures(*it).is_empty()) {
                return outcome;
            }
            if troubled.len() == members.len() || self.env.moment() > give_up {
                return outcome;
            }
            self.env.sleep(REBUILD / 100).await;
        }
    }

    /// Stops this start of a node when it fails. `node_env` ends the watch when the node stops.
    pub(super) fn supervise(&self, node_env: &Env, start: (u64, u64), watchdog: Watchdog) {
        if mutants::is("failure-ignored") {
            return;
        }
        let (cluster, env) = (Weak::clone(&self.itself), Env::clone(&self.env));
        node_env.spawn(async move {
            let failure = watchdog.failed().await;
            env.spawn(async move {
                if let Some(cluster) = cluster.upgrade() {
                    cluster.stop_failed(start, failure).await;
                }
            });
        });
    }

    async fn stop_failed(&self, (number, incarnation): (u64, u64), failure: Failure) {
        let _one_at_a_time = self.changing.lock().await;
        let running = {
            let mut slots = self.lock();
            let slot = slots.get_mut(&number).filter(|slot| slot.incarnation == incarnation);
            slot.and_then(|slot| slot.running.take())
        };
        let Some(running) = running else { return };
        self.network.stop_node(NodeId::new(number));
        running.storage.release();
        running.env.halt();
        self.note_failure(number, failure);
        running.node.shutdown().await;
    }

    /// Records why a node does not run, and schedules its next start.
    pub(super) fn note_failure(&self, number: u64, failure: Failure) {
        let mut slots = self.lock();
        let Some(slot) = slots.get_mut(&number) else { return };
        if slot.failures.len() < HISTORY {
            slot.failures.push(failure.clone());
        }
        let Some(pause) = slot.recovery.failed(number, failure, self.env.moment()) else { return };
        let (cluster, incarnation) = (Weak::clone(&self.itself), slot.incarnation);
        let pause = self.env.sleep(pause);
        self.env.spawn(async move {
            pause.await;
            if let Some(cluster) = cluster.upgrade() {
                cluster.restart(number, incarnation).await;
            }
        });
    }

    /// Starts a failed node, unless it was started or stopped since.
    async fn restart(&self, number: u64, incarnation: u64) {
        let _one_at_a_time = self.changing.lock().await;
        let waits =
            |slot: &Slot| slot.incarnation == incarnation && slot.recovery.failure().is_some();
        let is_due = self.lock().get(&number).is_some_and(waits);
        // A start that fails schedules the next one.
        if is_due && self.start_one(number).await.is_ok() {
            self.claim(number).await;
        }
    }
}
