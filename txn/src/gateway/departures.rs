//! The nodes that have announced that they are about to stop.
//!
//! Announcements expire, so a restarted node is soon used again even if it does not announce its
//! return.

use std::collections::BTreeMap;
use std::sync::Mutex;
use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::{Env, Moment};
use serde::{Deserialize, Serialize};

use crate::sync::lock;

/// The stage that a stopping node has reached.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) enum Departure {
    /// The node is transferring its leaderships, and must not get new ones.
    HandingOver,
    /// The node is about to close its connections, so it might execute a request and never respond.
    /// Gateways skip it when they search for a leader.
    Closing,
}

impl Departure {
    /// The time after which an announcement of this stage expires.
    fn lasts(self) -> Duration {
        match self {
            Self::HandingOver => Duration::from_secs(10),
            Self::Closing => Duration::from_secs(3),
        }
    }
}

#[derive(Debug)]
pub(crate) struct Departures {
    env: Env,
    /// Each node's announcement, with its expiry.
    announced: Mutex<BTreeMap<NodeId, (Departure, Moment)>>,
}

impl Departures {
    pub(super) fn new(env: Env) -> Self {
        Self { env, announced: Mutex::default() }
    }

    /// The stage that `node` last announced, unless that announcement has expired.
    pub(crate) fn get(&self, node: NodeId) -> Option<Departure> {
        let (departure, expires) = *lock(&self.announced).get(&node)?;
        (self.env.moment() < expires).then_some(departure)
    }

    /// Whether this node can transfer a Raft group's leadership to one of `successors`. Only
    /// successors that are voters and are not stopping count. There must be at least one, and
    /// together with this node they must form a majority.
    pub(crate) fn can_hand_over(&self, voters: &[NodeId], successors: &[NodeId]) -> bool {
        let stays = |it: &&NodeId| successors.contains(it) && self.get(**it).is_none();
        let staying = voters.iter().filter(stays).count();
        staying > 0 && (staying + 1) * 2 > voters.len()
    }

    /// Records an announcement. `None` means that the node has started again.
    pub(crate) fn set(&self, node: NodeId, departure: Option<Departure>) {
        let mut departures = lock(&self.announced);
        match departure {
            Some(it) => departures.insert(node, (it, self.env.moment().plus(it.lasts()))),
            None => departures.remove(&node),
        };
    }
}
