//! The ids of sessions, and their advisory locks.

use meridian_storage::NodeId;
use serde::{Deserialize, Serialize};

/// An advisory lock in one mode.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[non_exhaustive]
pub struct AdvisoryLock {
    /// The id of its database.
    pub database: u64,
    /// Its key, or its two keys with a comma between them.
    pub key: String,
    /// Whether it excludes all other holders.
    pub is_exclusive: bool,
}

impl AdvisoryLock {
    /// The lock with these fields.
    #[must_use]
    pub fn new(database: u64, key: &str, is_exclusive: bool) -> Self {
        Self { database, key: key.to_owned(), is_exclusive }
    }

    /// Whether two sessions cannot hold these locks at once.
    #[must_use]
    pub fn conflicts(&self, other: &Self) -> bool {
        (self.database, &self.key) == (other.database, &other.key)
            && (self.is_exclusive || other.is_exclusive)
    }
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct SessionId {
    pub(crate) gateway: NodeId,
    pub(crate) number: u64,
}
