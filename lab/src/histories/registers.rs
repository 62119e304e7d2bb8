//! The operations of a history of read-write registers.

use serde::{Deserialize, Serialize};

/// A register's name.
pub type Key = u64;

/// What is written, once to a register and never again.
pub type Value = u64;

/// What all registers have in the beginning. It is never written.
pub const INITIAL: Value = 0;

/// A part of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "lowercase")]
pub enum Step {
    /// The register gets another value.
    Write(Key, Value),
    /// It is read; what it had, if that was learned.
    Read(Key, Option<Value>),
}
