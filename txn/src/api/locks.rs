//! Transaction identifiers, wound-wait priorities and lock modes.

use std::collections::BTreeSet;
use std::fmt;

use meridian_storage::{KeyRange, NodeId};
use meridian_truetime::Timestamp;
use serde::{Deserialize, Serialize};

/// The locks that a transaction has in one tablet, from its first request there until they go, all at
/// once. This is their epoch: a request after they were lost, or a duplicate, gets a new one.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Hold(pub(crate) u64);

impl Hold {
    /// In place of locks, where there are none.
    pub(crate) const NONE: Self = Self(0);
}

/// A transaction: a number that its gateway has drawn.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
pub struct TxnId {
    /// The gateway.
    pub gateway: NodeId,
    /// Its number there.
    pub number: u64,
}

impl fmt::Display for TxnId {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.gateway.get(), self.number)
    }
}

/// How old a transaction is: the smaller, the older. A retry has the age of its first attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub struct Age {
    /// When the first attempt began, by its gateway's clock.
    pub began: Timestamp,
    /// The first attempt: no two transactions are of one age.
    pub first: TxnId,
}

/// A transaction's id with its wound-wait priority.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamp {
    /// The transaction.
    pub id: TxnId,
    /// Its age.
    pub age: Age,
}

/// What a lock permits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub enum Mode {
    /// To read.
    Shared,
    /// To read, by one that may write: no two of those.
    Update,
    /// To write.
    Exclusive,
}

impl Mode {
    /// Whether two transactions may hold such locks on one key.
    #[must_use]
    pub fn conflicts(self, other: Self) -> bool {
        use Mode::{Shared, Update};
        !matches!((self, other), (Shared, Shared | Update) | (Update, Shared))
    }
}

/// A lock, held or wanted.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Lock {
    /// By whom.
    pub owner: TxnId,
    /// How old that is.
    pub age: Age,
    /// It has promised to commit here.
    pub pinned: bool,
    /// On which keys.
    pub range: KeyRange,
    /// To do what.
    pub mode: Mode,
    /// Whether it is held.
    pub held: bool,
    /// Whom it waits for, if it isn't.
    pub waits_for: BTreeSet<TxnId>,
}
