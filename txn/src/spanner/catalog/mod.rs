//! Revocable leases on the catalog version.
//!
//! Every catalog change writes the *version row* in the system tablet. A transaction could keep its
//! catalog lookups valid by locking that row, but that would add the system tablet to every commit.
//! Instead, the leader of that tablet promises each gateway that the row will not change up to a
//! timestamp. A commit under the lease must get a timestamp no higher than that, and needs no
//! further message.
//!
//! ```text
//!   gateway   ├── lease on v1 ── commit at 70 ──┤ returns 70        ├── lease on v2 ──▶
//!   leader                          revoke ─────┘                   │
//!   DDL               lock the row ─┘            commit v2 at 71 ───┘
//! ```
//!
//! # Guarantees
//!
//! * A catalog change commits above every timestamp at which a lease was used. The lease's holder,
//!   a gateway, reports the highest such timestamp when its commits in flight are decided
//!   ([`lease`]). If the holder does not answer, the change commits above the end of that holder's
//!   lease ([`grants`]).
//! * A leader grants catalog leases only at times that its own leader lease covers. Its successor
//!   assumes that a catalog lease lasts until [`LEASE_LENGTH`] after the highest such time.
//! * While a change waits for a holder that does not answer, the other holders keep and renew their
//!   leases.
//! * A transaction normally locks the version row last ([`commit`]), so it can wait for that lock
//!   without wounding the lock's owner. Unrelated changes therefore do not abort each other, unless
//!   the wait exceeds `2 * LEASE_LENGTH`, after which wound-wait applies.
//!
//! # Caveats
//!
//! * A catalog change waits up to [`LEASE_LENGTH`] after a gateway has died or the system tablet
//!   has a new leader.
//! * If a commit under the lease is waiting for locks, it delays a catalog change until the
//!   commit's `Window` ends, which takes 200 ms plus a few round trips ([`extension`]).

pub(super) mod commit;
pub(super) mod extension;
pub(super) mod grants;
pub(super) mod holder;
mod lease;
#[cfg(test)]
mod tests;

use std::time::Duration;

use meridian_storage::NodeId;
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

/// The length of a catalog lease.
pub(super) const LEASE_LENGTH: Duration = Duration::from_secs(3);

/// Identifies a gateway process. A restarted gateway counts as a different holder. It has forgotten
/// which commits used its earlier lease, so it cannot return that lease.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct HolderId {
    pub(super) node: NodeId,
    started: Timestamp,
}

/// The range of commit timestamps at which a transaction's catalog lookups are known to be valid.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Window {
    gateway: NodeId,
    /// The exclusive lower bound.
    pub(crate) after: Timestamp,
    pub(crate) until: Timestamp,
}
