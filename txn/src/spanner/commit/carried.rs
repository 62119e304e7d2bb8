//! One-entry commit: the coordinator's log entry *carries* the writes of the other tablets.
//!
//! A participant that is led by the coordinator's node validates its writes in memory, and sends them
//! with its vote instead of logging them. The transaction is durable with the coordinator's entry. The
//! participant logs the writes later, with those of other transactions, and the coordinator then
//! drops its copy.
//!
//! ```text
//!   participant   lock, validate ─ vote ─┐                 ┌─ unlock ··· log the writes of many
//!   coordinator   lock ──────────────────┴─ DecideForAll ──┴─ answer ··· drop the copies
//! ```
//!
//! # Guarantees
//!
//! * A participant votes so only while its log has a *link* to the coordinator.
//! * A new leader *recalls* its links before it serves. Each linked coordinator logs that it refuses
//!   the votes of earlier terms, and returns the writes that it holds, which the new leader logs.
//! * A link leads to a tablet with a lower id, so recalls never wait for each other in a cycle.
//! * A coordinator is not merged away or removed while it holds writes. They stay with it in a split.
//! * Logging the same writes again changes nothing. Those at or below the garbage collection horizon
//!   are skipped, and the horizon never passes writes that are not logged yet.
//!
//! # Caveats
//!
//! A linked tablet cannot change its leader while the coordinator is unavailable. Both have the same
//! replicas when the link is made, and a link is removed when it has not been used for [`LINK_IDLE`].

use std::time::Duration;

use meridian_storage::TabletId;
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::api::Mutation;

/// A transaction that writes more bytes uses two-phase commit.
pub(crate) const MOST_BYTES: usize = 16 << 10;

/// A tablet with more transactions in doubt logs its votes. This bounds the answer to a recall.
pub(crate) const MOST_IN_DOUBT: usize = 1_000;

/// How long links outlast their last use.
pub(crate) const LINK_IDLE: Duration = Duration::from_secs(10);

/// The writes of a participant, as they come with its vote.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Carried {
    pub(crate) tablet: TabletId,
    /// The term of the leader that voted.
    pub(crate) term: u64,
    pub(crate) mutations: Vec<Mutation>,
}

/// The writes of a committed transaction in one tablet.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct CommittedWrites {
    pub(crate) at: Timestamp,
    pub(crate) mutations: Vec<Mutation>,
}
