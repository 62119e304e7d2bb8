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
pub(super) mod oracle_leader;
pub(super) mod policies;

use std::fmt::Debug;
use std::time::Duration;

use async_trait::async_trait;
use meridian_truetime::Timestamp;

use crate::api::{ClockStamp, Result};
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
