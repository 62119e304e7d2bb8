//! One-phase commit: a transaction in a single tablet is one entry of that tablet's log. Every replica
//! [validates and applies](crate::spanner::tablet::apply) the entry.

pub(super) mod gateway;
pub(crate) mod leader;
