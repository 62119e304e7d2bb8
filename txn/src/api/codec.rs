//! The encoding of messages, log entries and records.

use serde::Serialize;
use serde::de::DeserializeOwned;

use super::error::{Result, TxnError};

pub(crate) fn encode<T: Serialize>(value: &T) -> Result<Vec<u8>> {
    // An empty vector would be reallocated five times for a typical entry.
    postcard::serialize_with_flavor(value, Vec::with_capacity(128))
        .map_err(|error| TxnError::Internal(error.to_string()))
}

pub(crate) fn decode<T: DeserializeOwned>(bytes: &[u8]) -> Result<T> {
    postcard::from_bytes(bytes).map_err(|error| TxnError::Internal(error.to_string()))
}
