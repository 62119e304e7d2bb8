//! The callback with which Calvin re-executes a stored procedure.
//!
//! A procedure call first runs at its gateway. If the rows that it read have changed by its turn in
//! the global order, the nodes run it again instead of aborting it.

use std::fmt::Debug;
use std::time::Duration;

use async_trait::async_trait;
use meridian_truetime::Timestamp;

use super::data::Mutation;
use super::error::Result;

/// The result of re-executing a procedure.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Computed {
    /// Its writes, at most one per key.
    pub mutations: Vec<Mutation>,
    /// The tables that it has used, each with the version of its schema.
    pub schema: Vec<(u64, u64)>,
    /// The encoded result for the client.
    pub answer: Vec<u8>,
    /// How long this node has waited for rows of other partitions.
    pub remote: Duration,
}

/// Re-executes stored procedures. Every node runs them independently.
#[async_trait]
pub trait Procedures: Debug + Send + Sync {
    /// Runs `call`, the encoded procedure call that the gateway recorded with
    /// [`Transaction::repeats`](crate::Transaction::repeats). All reads use the timestamp `at` (see
    /// [`Node::begin_at`](crate::Node::begin_at)). The result must depend only on `call` and `at`.
    /// Returns `None` if the procedure cannot be run deterministically.
    ///
    /// # Errors
    /// [`crate::TxnError::TooOld`] if the versions that it needs were garbage collected.
    async fn run(&self, call: &[u8], at: Timestamp) -> Result<Option<Computed>>;
}
