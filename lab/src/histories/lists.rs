//! The operations of a list-append history.

use serde::{Deserialize, Serialize};

/// A list's name.
pub type Key = u64;

/// What is appended, once to a list and never again.
pub type Element = u64;

/// A part of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// An element is added to the end of a list.
    Append(Key, Element),
    /// The whole list is read; what it was, if that was learned. A list that isn't there is empty.
    Read(Key, Option<Vec<Element>>),
}

impl Step {
    pub(crate) fn key(&self) -> Key {
        match self {
            Self::Append(key, _) | Self::Read(key, _) => *key,
        }
    }
}
