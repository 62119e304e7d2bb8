//! The messages and records of parallel commit, and the rule that gives its outcome. [`LoggedVote`] is
//! stored, so its encoding must not change.

use std::ops::Range;
use std::time::Duration;

use meridian_storage::TabletId;
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::api::CommitProtocol;
use crate::spanner::commit::two_phase::messages::{Anchor, Part};

/// Asks a participant for its vote. It is executed at most once.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct VoteRequest {
    pub(crate) part: Part,
    pub(crate) coordinator: TabletId,
    pub(crate) anchor: Anchor,
    /// The vote that the gateway proposes. The participant narrows its timestamps.
    pub(crate) proposal: LoggedVote,
    /// Whether the vote links a written tablet to the coordinator, for later one-entry commits.
    pub(crate) links: bool,
}

/// Everything that recovery needs from a participant.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct LoggedVote {
    /// The commit timestamps that the participant and the gateway's leases allow.
    pub(crate) accepts: Range<Timestamp>,
    /// In the coordinator's vote, all participants including itself. Empty in the others.
    pub(crate) participants: Vec<TabletId>,
    pub(crate) protocol: CommitProtocol,
    /// No participant logs a vote after this time.
    pub(crate) expires: Timestamp,
}

/// A participant's answer: the timestamps of its logged vote, and how long it has waited for locks.
pub(crate) type Voted = (Range<Timestamp>, Duration);

/// The commit timestamp that the votes of all participants imply, or `None` for an abort.
pub(super) fn outcome(votes: impl IntoIterator<Item = Range<Timestamp>>) -> Option<Timestamp> {
    let common = votes.into_iter().reduce(|a, b| a.start.max(b.start)..a.end.min(b.end))?;
    (!common.is_empty()).then_some(common.start)
}
