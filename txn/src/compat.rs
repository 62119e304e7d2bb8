//! The paths of released versions, for modules that have moved.

#[doc(hidden)]
pub use crate::failpoints as points;

#[doc(hidden)]
pub mod locks {
    pub use crate::api::{Age, Hold, Lock, Mode, Stamp, TxnId};
    pub use crate::spanner::locks::{Effect, LockTable, Patience, RequestId};
}

#[doc(hidden)]
pub mod oracle {
    pub use crate::spanner::timestamps::TabletTimestamps as Oracle;
}

#[doc(hidden)]
pub mod rest {
    pub use crate::convergence::{replicas, wait as settle};
}
