//! The chunks of a [direct load](crate::Transaction::begin_load), from the gateway to every replica.
//!
//! Unlike a [staged](super::staged) chunk, each becomes rows when its log entry is applied.

pub(crate) mod gateway;
pub(crate) mod leader;
pub(crate) mod log;
