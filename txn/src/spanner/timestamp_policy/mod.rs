//! The sources of timestamps. A policy decides the timestamp of a snapshot, the least commit timestamp
//! `s`, and when a commit may be shown to readers and acknowledged.
//!
//! | policy | `s` is at least | shown when |
//! |---|---|---|
//! | [`commit_wait`] | `TT.now().latest` | `s` has certainly passed |
//! | [`local`] | the middle of the clock's interval | the leader's clock has reached `s` |
//! | [`hlc`] | the hybrid clock | the hybrid clock has reached `s` |
//! | [`oracle`] | a timestamp from the oracle | the oracle can issue only higher ones |

mod commit_wait;
mod hlc;
mod local;
pub(super) mod oracle;

use std::fmt::Debug;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use meridian_truetime::{Env, Timestamp, TrueTime};

use crate::api::{ClockStamp, CommitProtocol, Result, TimestampSource};
use crate::gateway::Node;

/// One source of timestamps on one node.
#[async_trait]
pub(crate) trait TimestampPolicy: Debug + Send + Sync {
    /// The timestamp of a snapshot, and the least one of a commit. To respect earlier transactions, the
    /// gateway must call [`Self::synchronize`] first.
    fn now(&self) -> Timestamp;

    /// Asks another node for the time, if the policy needs that. A commit must lie above the result.
    async fn synchronize(&self, _node: &Node) -> Result<Timestamp> {
        Ok(Timestamp::MIN)
    }

    /// Waits until a commit at `at` may be shown and acknowledged.
    async fn wait(&self, at: Timestamp);

    /// Whether the participants of a commit must wait too, and not only its coordinator.
    fn participants_wait(&self) -> bool {
        true
    }

    /// If acknowledged commits can lie above [`Self::now`]: how far ahead of the true time they can be.
    fn lead(&self) -> Option<Duration> {
        None
    }

    /// What this node adds to a message.
    fn stamp(&self) -> ClockStamp {
        ClockStamp::None
    }

    /// Takes in what another node has added to a message.
    fn observe(&self, _stamp: ClockStamp) {}
}

/// The policies of one node. Internal writes always use commit wait.
#[derive(Debug)]
pub(crate) struct Policies {
    commit_wait: commit_wait::CommitWait,
    /// The cluster's only policy without commit wait.
    pub(crate) other: Box<dyn TimestampPolicy>,
}

impl Policies {
    pub(super) fn new(
        fixed: Option<TimestampSource>,
        env: &Env,
        clock: &Arc<dyn TrueTime>,
    ) -> Self {
        let commit_wait =
            commit_wait::CommitWait { env: Arc::clone(env), clock: Arc::clone(clock) };
        let (env, clock) = (Arc::clone(env), Arc::clone(clock));
        let other: Box<dyn TimestampPolicy> = match fixed {
            Some(TimestampSource::Hlc) => Box::new(hlc::Hlc::new(env, clock)),
            Some(TimestampSource::Oracle) => Box::new(oracle::OracleClient::new(env, clock)),
            _ => Box::new(local::Local { env, clock }),
        };
        Self { commit_wait, other }
    }

    /// The policy that a request or a log entry names.
    pub(crate) fn of(&self, protocol: CommitProtocol) -> &dyn TimestampPolicy {
        if protocol == CommitProtocol::TwoPhase { &*self.other } else { &self.commit_wait }
    }

    /// A bound on the commits that were acknowledged before now, if a snapshot could lie below them.
    pub(crate) fn uncertain_up_to(&self) -> Option<Timestamp> {
        self.other.lead().map(|lead| self.commit_wait.now().plus(lead))
    }

    /// Waits until the snapshots of all nodes lie above an acknowledged commit.
    pub(crate) async fn await_everywhere(&self, at: Timestamp) {
        if let Some(lead) = self.other.lead() {
            self.commit_wait.wait(at.plus(lead)).await;
        }
    }
}
