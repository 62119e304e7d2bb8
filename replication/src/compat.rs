//! The paths of released versions, for items that have moved.

#[doc(hidden)]
pub use crate::raft::{bootstrap_group as birth, remove_group as death};
#[doc(hidden)]
pub use crate::{applier as feed, failpoints as points};

/// Re-exported by [`crate::net::grpc`].
pub(crate) mod grpc {
    #[doc(hidden)]
    pub use crate::net::grpc::NodeIdentity as Passport;
}
