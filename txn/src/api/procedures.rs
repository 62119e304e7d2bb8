//! The callback with which an engine re-executes a stored procedure.

use std::fmt::Debug;
use std::time::Duration;

use async_trait::async_trait;
use meridian_truetime::Timestamp;

use super::data::Mutation;
use super::error::TxnError;

/// What a procedure has come to.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Computed {
    /// At most one per key.
    pub mutations: Vec<Mutation>,
    /// The tables that it has used, each with the version of its schema.
    pub schema: Vec<(u64, u64)>,
    /// What its client is told.
    pub answer: Vec<u8>,
    /// How long this node has waited for rows of other partitions.
    pub remote: Duration,
}

/// Runs procedures, on each node for itself.
#[async_trait]
pub trait Procedures: Debug + Send + Sync {
    /// Runs what [`Transaction::repeats`](crate::Transaction::repeats) was given, where everything is read as of `at`
    /// ([`Node::begin_at`](crate::Node::begin_at)). The result depends on these two alone; there is none if it would depend on
    /// anything else.
    ///
    /// # Errors
    /// [`TxnError::TooOld`] when what it has to read isn't kept any more.
    async fn run(&self, call: &[u8], at: Timestamp) -> Result<Option<Computed>, TxnError>;
}
