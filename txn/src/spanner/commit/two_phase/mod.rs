//! Two-phase commit across tablets (Corbett et al., *Spanner*, OSDI 2012, section 4.2.1).
//!
//! | step | where | file |
//! |---|---|---|
//! | choose a written tablet as the coordinator, and contact all tablets at once | gateway | [`gateway`] |
//! | lock, log the writes, and send a vote to the coordinator | participants | [`prepare`] |
//! | choose the commit timestamp, log the decision, and perform commit wait | coordinator | [`decide`] |
//! | log the outcome and release the locks | participants | [`resolve`], [`early_release`] |
//!
//! These files drive the pure state machines [`coordinator`] and [`participant`]. [`log`] applies the
//! entries on every replica, and [`crate::spanner::recovery`] completes commits after a failure.
//!
//! # Guarantees
//!
//! * *Atomicity.* The first decision for a transaction in its coordinator's log is final. A
//!   coordinator that is asked about an unknown transaction logs an abort before it answers.
//! * *Timestamps.* A vote is an interval of timestamps, and the commit timestamp lies in every
//!   vote. The interval starts above all timestamps that the participant has used for writes or
//!   reads. It ends with the leader's lease, because read locks are not logged and later leaders
//!   write only above the lease's end. [`renewal`] extends it after a long wait.
//! * *Visibility.* Under commit wait, each tablet shows a commit once the commit timestamp has
//!   passed on its leader's clock, so one tablet may show it before another. No reader sees a
//!   partial commit, because reads wait for transactions that are in doubt or in commit wait. Plain
//!   2PC can show a commit before its timestamp has passed: participants do not wait, and the
//!   coordinator ignores clock uncertainty (see `timestamp_policy`).
//! * *Durability.* A participant logs its writes before it votes, and its next leader restores the
//!   write locks. The exception is one-entry commit (`one_entry`), where the coordinator logs those
//!   writes with its decision. For a transaction with staged writes, a participant also logs the
//!   read locks if they fit; the vote that it sends then has no expiry.
//! * *Schema changes.* These count as writes to a whole tablet. Reads at or above the prepare
//!   timestamp wait for the outcome, and after the commit the tablet refuses plans for the old
//!   schema.
//!
//! # If the coordinator's leader fails
//!
//! The coordinator does not log the votes that it collects, so they are lost with its leader.
//!
//! * If the decision has reached the log, the new leader finds it and notifies the participants.
//! * If there is no decision, the participants and the gateway ask the new leader for the outcome.
//!   It knows nothing of the transaction, and therefore logs an abort ([`decide::status`]).
//! * If the commit request reaches the new leader before such a query, the commit continues, and
//!   the participants send their votes again. It still aborts if it was a one-entry commit, or if
//!   the transaction held locks at the failed leader, because those are lost.
//!
//! # Caveats
//!
//! * After a commit request has expired, the coordinator can still abort, but refuses to commit.
//! * A coordinator keeps a decision until [`coordinator::RETENTION`] after the request's expiry,
//!   and keeps a commit until all participants have acknowledged it. Once the record is deleted,
//!   the coordinator reports even a commit as aborted, so a gateway does not trust such a late
//!   answer.
//! * An abort is logged only if the coordinator is asked about it, or if the decision fails validation.

pub(crate) mod coordinator;
pub(crate) mod decide;
pub(crate) mod early_release;
pub(super) mod gateway;
pub(crate) mod log;
pub(crate) mod messages;
pub(crate) mod participant;
pub(crate) mod prepare;
pub(crate) mod renewal;
pub(crate) mod resolve;
#[cfg(test)]
pub(crate) mod tests;
