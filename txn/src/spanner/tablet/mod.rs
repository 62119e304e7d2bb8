//! A node's replica of a tablet: the replicated state machine and, on the leader, what serves it.

mod catalog;
mod commit;
mod contention;
mod drain;
mod early_release;
mod follower;
mod leader;
mod leadership;
mod locking;
mod machine;
mod one_entry;
mod outcomes;
mod read_leases;
mod staging;
mod state;
mod writing;

pub(crate) use commit::{Decision, write_locks};
pub(crate) use leader::{Tablet, TabletParts};
pub(crate) use machine::TabletMachine;
pub(crate) use state::{
    Event, Frozen, State, Unchanged, creation, is_stored, removal, stored_tablets, wanted_record,
};
