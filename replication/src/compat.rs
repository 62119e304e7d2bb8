//! The paths of released versions, for items that have moved or were renamed.

use meridian_storage::NodeId;
use meridian_truetime::{Timestamp, TtInterval};

use crate::raft::lease::{Binding, PriorLeases, Promise, Promises, ReceivedPromises, Tenure};
use crate::raft::{ConfirmError, Host, Replica};

#[doc(hidden)]
pub use crate::raft::{bootstrap_group as birth, remove_group as death};
#[doc(hidden)]
pub use crate::{applier as feed, failpoints as points};

/// Re-exported by [`crate::net::grpc`].
pub(crate) mod grpc {
    #[doc(hidden)]
    pub use crate::net::grpc::NodeIdentity as Passport;
}

/// Re-exported by [`crate::raft::lease`].
pub(crate) mod lease {
    #[doc(hidden)]
    pub use crate::raft::lease::{
        Binding as Bond, PriorLeases as Parting, Promise as Help, ReceivedPromises as Promised,
    };
}

#[doc(hidden)]
impl Binding {
    #[must_use]
    pub fn to(&self) -> Option<(NodeId, u64)> {
        self.leader()
    }

    pub fn part(
        &mut self,
        promises: &mut Promises,
        candidate: NodeId,
        epoch: Option<u64>,
    ) -> PriorLeases {
        self.withdraw(promises, candidate, epoch)
    }
}

#[doc(hidden)]
impl ReceivedPromises {
    pub fn promised(&mut self, by: NodeId, epoch: u64, help: Promise) {
        self.record(by, epoch, help);
    }
}

#[doc(hidden)]
impl Tenure {
    pub fn take(&mut self, now: TtInterval, term: u64, at: Timestamp, end: Timestamp) -> bool {
        self.reserve(now, term, at, end)
    }

    #[must_use]
    pub fn taken(&self) -> Timestamp {
        self.highest_reserved()
    }

    pub fn cease(&mut self, term: Option<u64>) -> Timestamp {
        self.relinquish(term)
    }

    #[must_use]
    pub fn ceased(&self) -> u64 {
        self.relinquish_count()
    }
}

#[doc(hidden)]
impl Host {
    pub fn alone<T>(&self, change: impl FnOnce() -> T) -> T {
        self.with_apply_paused(change)
    }
}

#[doc(hidden)]
impl Replica {
    #[must_use]
    pub fn leads(&self) -> Option<u64> {
        self.leader_term()
    }

    pub async fn begin(&self, term: u64) -> Result<Timestamp, ConfirmError> {
        self.start_term(term).await
    }

    #[must_use]
    pub fn take(&self, term: u64, at: Timestamp) -> Option<Timestamp> {
        self.reserve(term, at)
    }

    #[must_use]
    pub fn taken(&self) -> Timestamp {
        self.highest_reserved()
    }

    #[must_use]
    pub fn hands_over(&self, term: u64) -> Option<NodeId> {
        self.transfer_target(term)
    }

    pub async fn handed_over(&self) -> bool {
        self.await_takeover().await
    }

    pub async fn announce(&self) {
        self.send_heartbeat().await;
    }

    pub async fn stand(&self) {
        self.campaign().await;
    }

    #[must_use]
    pub fn is_steady(&self, member: NodeId) -> bool {
        self.is_stable(member)
    }

    #[must_use]
    pub fn hears(&self, member: NodeId) -> bool {
        self.is_reachable(member)
    }
}
