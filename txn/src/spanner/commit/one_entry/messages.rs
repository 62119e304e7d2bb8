//! The limits and the records of one-entry commit, a variant of two-phase commit in which the
//! coordinator logs the participants' writes with its decision. The records are stored, so their
//! encoding must not change.

use std::time::Duration;

use meridian_storage::TabletId;
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::api::Mutation;

/// With this many transactions in doubt, a participant falls back to logging its own writes. That
/// bounds the writes that a new leader has to fetch from coordinators.
pub(crate) const MAX_IN_DOUBT: usize = 1_000;

/// A participant removes its *link* to a coordinator after this long without a one-entry commit
/// between the two. A link records that the coordinator may hold the participant's writes.
pub(crate) const LINK_IDLE: Duration = Duration::from_secs(10);

/// The writes that a participant sends with its vote, for the coordinator to log.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Carried {
    pub(crate) tablet: TabletId,
    /// The Raft term of the participant's leader that voted.
    pub(crate) term: u64,
    pub(crate) mutations: Vec<Mutation>,
}

/// The writes of a committed transaction in one tablet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommittedWrites {
    pub(crate) at: Timestamp,
    pub(crate) mutations: Vec<Mutation>,
}
