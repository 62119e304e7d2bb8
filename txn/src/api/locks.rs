//! Transaction identifiers, wound-wait priorities and lock modes.

use std::collections::BTreeSet;
use std::fmt;

use meridian_storage::{KeyRange, NodeId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

/// A fencing token for a transaction's locks in one tablet. The locks can only be lost all at once.
/// Locks granted after that get a new epoch, so a request that names the old epoch reveals the
/// loss.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct LockEpoch(pub(crate) u64);

impl LockEpoch {
    /// The placeholder that Calvin's reads return, because they take no locks.
    pub(crate) const NONE: Self = Self(0);
}

/// Identifies one attempt of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TxnId {
    /// The gateway.
    pub gateway: NodeId,
    /// A number that is unique at that gateway.
    pub number: u64,
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.gateway.get(), self.number)
    }
}

/// A transaction's wound-wait priority. Smaller values are older and win. A retry keeps the value
/// of its first attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Age {
    /// When the first attempt began, by its gateway's clock.
    pub began: Timestamp,
    /// The id of the first attempt, which breaks ties.
    pub first: TxnId,
}

/// A transaction's id with its wound-wait priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct TxnMeta {
    /// The transaction.
    pub id: TxnId,
    /// The transaction's wound-wait priority.
    pub age: Age,
}

/// What a lock permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Mode {
    /// To read.
    Shared,
    /// To read with the intent to write. This mode is compatible only with `Shared`.
    Update,
    /// To write.
    Exclusive,
}

impl Mode {
    /// Whether two transactions must not hold these modes on the same key at once.
    #[must_use]
    pub fn conflicts(self, other: Self) -> bool {
        use Mode::{Shared, Update};
        !matches!((self, other), (Shared, Shared | Update) | (Update, Shared))
    }
}

/// A lock that a transaction holds or waits for.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// The transaction that holds or requests the lock.
    pub owner: TxnId,
    /// The transaction's wound-wait priority.
    pub age: Age,
    /// Whether the transaction is committing, and so cannot be wounded.
    pub pinned: bool,
    /// The locked keys.
    pub range: KeyRange,
    /// The lock's mode.
    pub mode: Mode,
    /// True if the lock was granted, false if the transaction still waits for it.
    pub held: bool,
    /// The transactions that block this lock, if it is not granted yet.
    pub waits_for: BTreeSet<TxnId>,
}
