//! What messages carry for the sources of timestamps that are shared between nodes.

use meridian_truetime::{HybridClock, Timestamp};
use serde::{Deserialize, Serialize};

/// The sender's logical time, which accompanies the requests and answers of transactions.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub enum ClockStamp {
    /// The cluster uses physical clocks only.
    #[default]
    None,
    /// The sender's hybrid clock.
    Hybrid(HybridClock),
    /// The highest timestamp that the sender knows the oracle to have issued.
    Issued(Timestamp),
}

/// Bounds the timestamps of the writes that were acknowledged before a read began.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct UncertaintyLimit {
    /// `TT.now().latest` when the read began.
    pub(crate) began: Timestamp,
    /// `began` plus the largest ε that the gateway knew of.
    pub(crate) limit: Timestamp,
}
