//! One-entry commit: the coordinator's log entry *carries* the writes of the other tablets.
//!
//! This is a variant of [two-phase commit](super::two_phase), whose code it shares. A participant
//! that is led by the coordinator's node validates its writes in memory, and sends them with its
//! vote instead of logging them. The transaction is durable with the coordinator's entry. The
//! participant logs the writes later, with those of other transactions, and the coordinator then
//! drops its copy of the writes.
//!
//! ```text
//!   participant   lock, validate ─ vote ─┐                 ┌─ unlock ··· log the writes of many
//!   coordinator   lock ──────────────────┴─ DecideForAll ──┴─ answer ··· drop the copies
//! ```
//!
//! # Guarantees
//!
//! * A participant skips its prepare entry only while its log has a *link* to the coordinator: a
//!   record that this coordinator may hold writes for the participant.
//! * Before a participant's new leader serves, it sends a *recall* request to each linked
//!   coordinator. The coordinator logs that it refuses the votes of the participant's earlier
//!   terms, and returns the writes that it holds for the participant. The new leader logs them.
//! * A participant links only to coordinators with a lower tablet id, so recalls never wait for
//!   each other in a cycle.
//! * A coordinator is not merged away or removed while it holds participants' writes. If it splits,
//!   the writes stay in the original tablet.
//! * Logging the same writes again changes nothing. Writes at or below the garbage collection
//!   horizon are skipped, and the horizon never passes writes that the participant has not logged.
//!
//! # Caveats
//!
//! A linked tablet's new leader cannot serve while the coordinator is unavailable. Both tablets
//! have the same replicas when the link is made, and a link is removed when it has not been used
//! for [`messages::LINK_IDLE`].

pub(crate) mod deliveries;
pub(super) mod gateway;
pub(super) mod leader;
pub(crate) mod log;
pub(crate) mod messages;
pub(crate) mod recent_links;
pub(crate) mod recovery;
