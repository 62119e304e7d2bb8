//! Table scans: from filters to key ranges, and from the tablets' leaders to batches.

mod access_path;
mod aggregate_pushdown;
pub(crate) mod context;
mod dynamic_filter;
mod index_order;
mod index_scan;
pub(crate) mod operator;
pub(crate) mod provider;
pub(crate) mod ranges;
mod read_your_writes;

pub(crate) use access_path::{ReadsAsOf, Ways};
pub(crate) use aggregate_pushdown::DividedAggregates;
pub(crate) use context::{
    HighWater, Keys, Modes, PassedFences, Reads, Reserves, ScanContext, Under,
};
pub(crate) use index_order::FirstByIndex;
pub(crate) use operator::ScanExec;
pub(crate) use provider::{TabletTable, tablet_provider};
