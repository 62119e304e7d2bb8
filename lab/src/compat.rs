//! The paths of released versions, for modules that have moved.

#[doc(hidden)]
pub use crate::experiments::outcome;
#[doc(hidden)]
pub use crate::workloads::{
    bank, counters, families, index, inserts, list_append, mixed, recorder as record, registers,
    sets, snapshots, tables, timestamps, trial, write_skew,
};
#[doc(hidden)]
pub use crate::{
    benchmarks as bench, benchmarks as loads, checkers as check, experiments as experiment,
    histories as history, reports as report,
};
