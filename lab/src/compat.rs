//! The paths of released versions, for modules that have moved, and conversions of released types.

use crate::experiments::{Preset, Protocol};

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
    histories as history,
};

impl From<Protocol> for Preset {
    fn from(protocol: Protocol) -> Self {
        match protocol {
            Protocol::CommitWait => Self::CommitWait,
            Protocol::TwoPhase => Self::TwoPhase,
            Protocol::Calvin => Self::Calvin,
        }
    }
}

/// Keeps only the engine, and whether commits wait.
impl From<Preset> for Protocol {
    fn from(preset: Preset) -> Self {
        match preset.mechanisms() {
            Some(["truetime", ..]) => Self::CommitWait,
            Some(_) => Self::TwoPhase,
            None => Self::Calvin,
        }
    }
}

#[doc(hidden)]
pub mod report {
    pub use crate::reports::*;

    /// The released columns, which are the first of [`crate::reports::COLUMNS`]. The length is part
    /// of the constant's type.
    pub const COLUMNS: [(&str, usize); 32] =
        *crate::reports::COLUMNS.first_chunk().expect("columns are only appended");
}
