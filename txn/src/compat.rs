//! Aliases for public items that have moved or were renamed, so that code written for earlier
//! releases still compiles.

use meridian_truetime::Timestamp;

#[doc(hidden)]
pub use crate::failpoints as points;

#[doc(hidden)]
pub mod locks {
    pub use crate::api::{Age, Lock, LockEpoch as Hold, Mode, TxnId, TxnMeta as Stamp};
    pub use crate::spanner::locks::{Effect, LockTable, RequestId, WaitPolicy as Patience};
}

#[doc(hidden)]
pub mod oracle {
    pub use crate::spanner::timestamps::TabletTimestamps as Oracle;
}

#[doc(hidden)]
pub mod rest {
    pub use crate::convergence::{replicas, wait as settle};
}

#[doc(hidden)]
pub use crate::{
    CHUNK_BYTES as PIECE, LockEpoch as Hold, OnePhaseTxn as WholeTxn, TxnMeta as Stamp,
};

#[doc(hidden)]
impl oracle::Oracle {
    #[must_use]
    pub fn floor(&self) -> Timestamp {
        self.high_water_mark()
    }

    pub fn promise(&mut self, at: Timestamp) {
        self.raise_high_water_mark(at);
    }

    pub fn vote(&mut self) -> Timestamp {
        self.assign_prepare()
    }

    pub fn learn(&mut self, at: Timestamp) {
        self.record_commit(at);
    }

    pub fn absorb(&mut self, at_least: Timestamp) -> Timestamp {
        self.assign_merge(at_least)
    }

    pub fn inherited(&mut self, last_applied: Timestamp) {
        self.release_inherited(last_applied);
    }
}

pub(crate) mod failpoint_names {
    pub use crate::failpoints::{
        BEFORE_SPLIT as ALONE, DUPLICATE_COMMIT as AGAIN, LOCKS_RESTORED as TAKEN_UP,
        NEW_LEADER as LEADS, OUTCOME_RECEIVED as TOLD, PREPARE_REQUESTED as ASKED,
        REEXECUTES as REPEATS, RESTORED as COPIED, STAGES_CHUNK as KEEPS,
        STATUS_REQUESTED as INQUIRED, WOUND_REQUESTED as PRESSED,
    };
}
