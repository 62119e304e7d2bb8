//! The errors of transactions and of requests to tablets.

use meridian_replication::TabletDescriptor;
use meridian_replication::net::NetError;
use meridian_storage::{NodeId, StorageError, TabletId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

/// Why a request to a tablet was not carried out.
///
/// Every variant except [`TxnError::Unknown`] guarantees that the request had no effect and never
/// will.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, thiserror::Error)]
pub enum TxnError {
    /// A concurrent transaction changed the data that was read, or this one lost its locks or
    /// was deadlocked. Retry the transaction.
    #[error("conflict with a concurrent transaction")]
    Conflict,
    /// The request timed out while it waited for another transaction's locks.
    #[error("another transaction has locked the keys")]
    Locked,
    /// A row with this key exists.
    #[error("the key exists already")]
    DuplicateKey {
        /// The key.
        key: Vec<u8>,
    },
    /// The request was planned under a different schema version than the tablet has for the table.
    /// Read the catalog again and retry.
    #[error("the schema of table {table} has changed")]
    SchemaChanged {
        /// The table.
        table: u64,
        /// A timestamp at which the catalog has the new version.
        at: Timestamp,
    },
    /// The tablet does not exist. Refresh the tablet map.
    #[error("{tablet} does not exist")]
    NoSuchTablet {
        /// The tablet.
        tablet: TabletId,
    },
    /// The tablet does not cover the requested keys, because it was split or merged.
    #[error("{tablet} does not cover the keys any more")]
    Moved {
        /// The tablet.
        tablet: TabletId,
        /// The tablet's current descriptor, and that of the tablet that was last split from it.
        known: Vec<TabletDescriptor>,
    },
    /// The replica that was asked doesn't lead.
    #[error("the replica does not lead {tablet}")]
    NotLeader {
        /// The tablet.
        tablet: TabletId,
        /// The leader, if the replica knows it.
        leader: Option<NodeId>,
    },
    /// No majority could be reached in time; nothing was done.
    #[error("{tablet} is unavailable: {reason}")]
    Unavailable {
        /// The tablet.
        tablet: TabletId,
        /// Why the last attempt failed.
        reason: String,
    },
    /// The write may have been carried out, or may yet be.
    #[error("the outcome of the write is unknown: {reason}")]
    Unknown {
        /// Why there was no response.
        reason: String,
    },
    /// The write exceeds a size limit.
    #[error("the write has {size} bytes, but the limit is {limit}")]
    TooLarge {
        /// The request's size in bytes.
        size: usize,
        /// The limit in bytes.
        limit: usize,
    },
    /// The request is invalid for the cluster's current state.
    #[error("{message}")]
    Refused {
        /// The message for the user.
        message: String,
        /// A suggested remedy.
        hint: Option<String>,
    },
    /// The read timestamp is above the replica's safe time. Try another replica, or this one later.
    #[error("this replica of {tablet} can serve reads up to {safe} only")]
    TooFresh {
        /// The tablet.
        tablet: TabletId,
        /// The replica's safe time.
        safe: Timestamp,
        /// The leader, if the replica knows it.
        leader: Option<NodeId>,
    },
    /// Garbage collection may have removed versions that the read would see.
    #[error(
        "{tablet} has versions as of {horizon}, and none that are older: the timestamp is older than the retention period"
    )]
    TooOld {
        /// The tablet.
        tablet: TabletId,
        /// The oldest timestamp at which the tablet can be read.
        horizon: Timestamp,
    },
    /// Storage has failed on the node that received the request; nothing was done. Another replica
    /// may be able to serve the request, or be about to become the leader.
    #[error("a node's storage has failed: {0}")]
    Storage(String),
    /// An unexpected internal error.
    #[error("{0}")]
    Internal(String),
    /// The node that received the request found corrupt data; nothing was done.
    #[error("{0}")]
    Damaged(String),
}

/// The result of an operation of this crate.
pub(crate) type Result<T, E = TxnError> = std::result::Result<T, E>;

impl TxnError {
    pub(crate) fn in_the_future() -> Self {
        Self::refused("the read timestamp is in the future", "Read at a timestamp that has passed.")
    }

    pub(crate) fn refused(message: impl Into<String>, hint: impl Into<String>) -> Self {
        Self::Refused { message: message.into(), hint: Some(hint.into()) }
    }
}

impl From<StorageError> for TxnError {
    fn from(error: StorageError) -> Self {
        match error {
            _ if error.is_damage() => Self::Damaged(error.to_string()),
            StorageError::Io { .. }
            | StorageError::Full { .. }
            | StorageError::Stopped { .. }
            | StorageError::Closed => Self::Storage(error.to_string()),
            error => Self::Internal(error.to_string()),
        }
    }
}

/// The error for a call that certainly was not executed.
pub(crate) fn not_executed(tablet: TabletId, error: &NetError) -> TxnError {
    TxnError::Unavailable { tablet, reason: error.to_string() }
}
