//! Tablet management that is common to all engines: the tablet map, placement, the policy for splits
//! and merges, schema fences, and the timestamps that MVCC garbage collection must keep.
//!
//! These modules only decide. The [gateway](crate::gateway) and the engines carry out the decisions.

pub(crate) mod autosplit;
pub(crate) mod fences;
pub(crate) mod map;
pub(crate) mod placement;
pub(crate) mod protected_timestamps;
pub(crate) mod split;
