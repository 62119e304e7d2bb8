//! Optimistic concurrency control (Kung and Robinson, TODS 1981).
//!
//! A transaction reads one snapshot without locks. Its commit sends each tablet the ranges that were
//! read there. The leader locks them, and checks that they have not changed since the snapshot. From
//! then on the transaction is like one that has locked its reads, so it can take any commit path.

pub(super) mod gateway;
pub(super) mod leader;

use meridian_storage::KeyRange;
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

use crate::api::LockMode;

/// What a transaction has read in one tablet without locks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct ReadCheck {
    snapshot: Timestamp,
    ranges: Vec<(KeyRange, LockMode)>,
}

impl ReadCheck {
    pub(crate) fn is_empty(&self) -> bool {
        self.ranges.is_empty()
    }
}
