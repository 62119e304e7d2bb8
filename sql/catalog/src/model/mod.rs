//! The schema model. It is immutable: a change makes a new [`TableInfo`](table::TableInfo) with a
//! higher schema version, in a new snapshot.

pub(crate) mod access;
pub(crate) mod authority;
pub(crate) mod comment;
pub(crate) mod composite;
pub(crate) mod declarations;
mod definitions;
pub(crate) mod difference;
pub(crate) mod document;
pub(crate) mod extension;
pub(crate) mod guards;
pub(crate) mod procedure;
pub(crate) mod property;
pub(crate) mod read_set;
pub(crate) mod role;
pub(crate) mod schema;
pub(crate) mod sequence;
pub(crate) mod snapshot;
pub(crate) mod statistics;
pub(crate) mod table;
pub(crate) mod trigger;
pub(crate) mod user_type;
pub(crate) mod verifier;
pub(crate) mod view;
