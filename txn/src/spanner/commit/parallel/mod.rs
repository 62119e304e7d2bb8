//! Parallel commit: the client waits for one round of replication instead of two.
//!
//! | step | where | file |
//! |---|---|---|
//! | propose a timestamp, collect the votes, and answer the client | gateway | [`gateway`] |
//! | lock, and log the writes with a vote | all participants | [`vote`] |
//! | log the outcome, and notify the participants | coordinator | [`decision`] |
//! | without the gateway, find the outcome from the logs | coordinator | [`recovery`] |
//!
//! A transaction is *implicitly committed* once all votes are logged and have a timestamp in common.
//! [`messages::outcome`] is the only rule, so the gateway and recovery agree. Without such a timestamp, the
//! gateway renews the votes and waits for a logged decision. Prepare records, decision
//! records and the second phase are those of [two-phase commit](super::two_phase).
//!
//! # Guarantees
//!
//! * An abort needs votes without a common timestamp, or a participant that will never vote: its only
//!   request has failed without effect, or it has logged a refusal.
//! * No participant applies a commit before the decision is logged. It would delete its vote, and
//!   recovery would take that for a refusal.

pub(crate) mod decision;
pub(super) mod gateway;
pub(crate) mod log;
pub(crate) mod messages;
pub(crate) mod recovery;
pub(crate) mod vote;
