//! Tablet management that is common to all engines: the membership, the tablet map, placement and
//! balancing, the policy for splits and merges, schema fences, and the timestamps that MVCC garbage
//! collection must keep.
//!
//! These modules only decide. The [gateway](crate::gateway) and the engines carry out the decisions.

pub(crate) mod autosplit;
pub(crate) mod balance;
pub(crate) mod fences;
pub(crate) mod map;
pub(crate) mod membership;
pub(crate) mod placement;
pub(crate) mod protected_timestamps;
pub(crate) mod split;
mod tombstones;
