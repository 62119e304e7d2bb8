//! The components of a replica, which it shares with the connections that openraft drives.

use std::sync::atomic::AtomicBool;
use std::sync::{Arc, Mutex};

use meridian_storage::TabletId;
use meridian_truetime::Env;

use super::group_lease::GroupLease;
use super::group_liveness::GroupLiveness;
use super::machine::ApplyState;
use super::node_leases::NodeLeases;
use super::spares::Spares;
use super::timing::Timing;
use super::vote_cache::VoteCache;
use crate::net::Transport;
use crate::state_machine::StateMachine;

/// A replica's shared state. The openraft instance refers to this struct, so storing the instance
/// here would create a reference cycle.
#[derive(Debug)]
pub(super) struct Group {
    pub(super) id: TabletId,
    pub(super) env: Env,
    pub(super) timing: Timing,
    pub(super) transport: Arc<dyn Transport>,
    pub(super) node_leases: Arc<NodeLeases>,
    pub(super) machine: Arc<dyn StateMachine>,
    pub(super) applied: Arc<ApplyState>,
    pub(super) lease: GroupLease,
    pub(super) liveness: GroupLiveness,
    pub(super) votes: VoteCache,
    pub(super) spares: Mutex<Spares>,
    /// Whether a failure of the openraft instance has been reported.
    pub(super) has_failed: AtomicBool,
}
