//! The timestamps of snapshots, and the logical time in messages.

use meridian_truetime::Timestamp;

use crate::api::{ClockStamp, CommitProtocol, Protocol, Result};
use crate::gateway::Node;

impl Node {
    /// A timestamp for a strong read. A read at this timestamp sees every commit that was
    /// acknowledged before the call. With local timestamps, that holds only if the clocks agree.
    ///
    /// # Errors
    /// When the engine has to ask other nodes, and cannot reach them.
    pub async fn present(&self, protocol: CommitProtocol) -> Result<Timestamp> {
        let limit = self.engine.reads.uncertain_up_to().unwrap_or_default();
        Ok(self.snapshot(protocol).await?.max(limit))
    }

    /// As [`Self::present`], for a caller that handles [`UncertainReads`](crate::UncertainReads). With
    /// hybrid clocks, only this one leaves later writers without a wait.
    ///
    /// # Errors
    /// As for [`Self::present`].
    pub async fn snapshot(&self, protocol: CommitProtocol) -> Result<Timestamp> {
        self.engine.reads.snapshot(self, self.protocol_in_force(protocol)).await
    }

    /// The present as far as this node knows it without a message. If tablets have leaders, it can take
    /// the place of an earlier result of [`Self::snapshot`].
    #[must_use]
    pub fn now(&self, protocol: CommitProtocol) -> Timestamp {
        self.engine.reads.now(self, self.protocol_in_force(protocol))
    }

    /// Waits until every commit that begins afterwards gets a timestamp above `at`, on any tablet.
    pub async fn await_past(&self, at: Timestamp) {
        self.engine.reads.await_past(at).await;
    }

    /// What each request and answer of a transaction must carry to the other node's [`Self::observe`].
    #[must_use]
    pub fn stamp(&self) -> ClockStamp {
        self.engine.reads.stamp()
    }

    /// Takes in another node's [`Self::stamp`].
    pub fn observe(&self, stamp: ClockStamp) {
        self.engine.reads.observe(stamp);
    }

    /// A source of timestamps that is fixed for the cluster overrides the caller's choice.
    pub(crate) fn protocol_in_force(&self, wanted: CommitProtocol) -> CommitProtocol {
        let fixed = self.concurrency().protocol.filter(|it| it.fixed_timestamps().is_some());
        fixed.map_or(wanted, Protocol::into)
    }
}
