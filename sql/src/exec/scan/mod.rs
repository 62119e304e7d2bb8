//! Table scans: from filters to key ranges, and from the tablets' leaders to batches.

mod access_path;
mod aggregate_pushdown;
mod computed_index;
pub(crate) mod context;
mod dynamic_filter;
mod extremes;
mod index_order;
mod index_scan;
mod join_bounds;
pub(crate) mod operator;
pub(crate) mod point;
pub(crate) mod provider;
pub(crate) mod ranges;
mod read_your_writes;
mod row_order;
pub(crate) mod sequences;

pub(crate) use access_path::{ReadsAsOf, Ways};
pub(crate) use aggregate_pushdown::DividedAggregates;
pub(crate) use computed_index::ComputedIndex;
pub(crate) use context::{HighWater, Modes, PassedFences, Reads, Reserves, ScanContext, Under};
pub(crate) use index_order::FirstByIndex;
pub(crate) use join_bounds::JoinBounds;
pub(crate) use operator::ScanExec;
pub(crate) use provider::{TabletTable, tablet_provider};
