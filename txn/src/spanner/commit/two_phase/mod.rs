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
//! * *Atomicity.* The first entry about a transaction in its coordinator's log is its outcome. A
//!   coordinator that is asked about an unknown transaction logs an abort before it answers.
//! * *Timestamps.* A vote is an interval of timestamps, and the commit timestamp lies in every
//!   vote. The interval starts above all timestamps that the participant has used for writes or
//!   reads. It ends with the leader's lease, because read locks are not logged and later leaders
//!   write only above the lease's end.
//! * *Visibility.* Each tablet shows a commit once its timestamp has passed on the leader's clock, so one
//!   tablet may show it before another. No reader sees a part of it, because reads wait for
//!   transactions that are in doubt or in commit wait.
//! * *Durability.* A participant logs its writes before it votes, and its next leader restores their
//!   locks. A large transaction also logs its read locks if they fit; its vote then never expires.
//! * *Schema changes.* These count as writes to a whole tablet. Reads at or above the prepare
//!   timestamp wait for the outcome, and after the commit the tablet refuses plans for the old
//!   schema.
//!
//! # If the coordinator's leader fails
//!
//! Votes are kept only in its memory. If its decision has reached the log, the next leader finds it
//! there and notifies the participants. Otherwise the participants and the gateway ask that leader,
//! which knows nothing of the transaction, and therefore logs an abort ([`decide::status`]). If the
//! commit request reaches the new leader before they ask, the participants send their votes again
//! instead.
//!
//! # Caveats
//!
//! * A coordinator decides nothing after a request has expired. It keeps a decision until all
//!   participants have acknowledged it and [`coordinator::RETENTION`] has passed since the expiry. After
//!   that it would report an abort, so a gateway does not trust such a late answer.
//! * An abort is logged only if the coordinator is asked about it, or if the decision fails validation.

pub(crate) mod coordinator;
pub(crate) mod decide;
pub(crate) mod early_release;
pub(super) mod gateway;
pub(crate) mod log;
pub(crate) mod messages;
pub(crate) mod participant;
pub(crate) mod prepare;
pub(crate) mod resolve;
#[cfg(test)]
pub(crate) mod tests;
