//! A node's replica of a tablet: its replicated state machine, its reads, and its changes of leader.
//! Commits are in [`super::commit`], and the state of one term is in [`super::leader`].

pub(super) mod apply;
pub(super) mod catalog;
pub(super) mod commands;
pub(super) mod context;
pub(super) mod handle;
pub(super) mod machine;
pub(super) mod reads;
pub(super) mod state;
pub(super) mod takeover;
mod uncertain_versions;

pub(crate) use handle::Tablet;
pub(crate) use machine::TabletMachine;
pub(crate) use state::{
    Event, Frozen, State, creation, is_stored, removal, stored_tablets, wanted_record,
};
