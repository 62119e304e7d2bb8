//! Runs [bound](crate::bind) writes: INSERT, UPDATE, DELETE and COPY FROM.
//!
//! A statement runs in the session's transaction, or in its own ([`run`](mod@run)). Its source
//! reads under locks, with update locks on the target table, or locks single rows below
//! SERIALIZABLE. [`actions`] turns the source's rows into new rows, which a [`writer`] checks and
//! hands to the transaction.
//!
//! In a block, an insert checks at once that its key is new. An autocommit statement leaves that to
//! the commit, which saves a round trip.

mod actions;
mod changes;
mod copy_from;
mod deferred;
mod foreign_keys;
mod interleave;
mod key_map;
mod referential_actions;
mod run;
mod triggers;
mod upsert;
mod violations;
mod work;
mod writer;

pub(crate) use copy_from::{CopyProgress, copy, try_lock_copied};
pub(crate) use deferred::check_deferred;
pub(crate) use run::{count, run};
pub(crate) use triggers::fire_for_truncate;
pub(crate) use writer::limit_memory;
