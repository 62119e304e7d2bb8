//! The commit paths. [`gateway::choose_path`] picks one for each transaction.
//!
//! | path | when | why it exists |
//! |---|---|---|
//! | [`read_only`] | the transaction wrote nothing | its locks are checked without a log entry |
//! | [`one_phase`] | it used one tablet | one log entry is atomic, so there are no votes |
//! | [`one_entry`] | it wrote little, in tablets with the same replicas | if one node leads them, participants need not log their votes |
//! | [`parallel`] | it wrote in several tablets, and asks for this path | the client need not wait for the decision |
//! | [`two_phase`] | otherwise | the general case |
//!
//! Writes that are too large for one log entry are first sent in chunks ([`staged`]), and always
//! use two-phase commit. Each path's module has the code for the gateway and for the tablets'
//! leaders. Its `log.rs` applies the log entries, except that `tablet::apply` applies those of
//! one-phase commit. The rows of a rewritten table can bypass the commit ([`direct_load`]).

pub(super) mod direct_load;
mod entry_size;
pub(super) mod gateway;
pub(super) mod one_entry;
pub(super) mod one_phase;
pub(super) mod parallel;
pub(super) mod read_only;
pub(super) mod rpc;
pub(crate) mod staged;
pub(crate) mod two_phase;
