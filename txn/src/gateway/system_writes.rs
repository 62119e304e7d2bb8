//! Conditional writes to the system tablet, each as a transaction of its own.

use meridian_truetime::Timestamp;

use super::Node;
use crate::api::{Age, Mutation, ReadSet, Result, TxnError, WriteRequest};
use crate::tablets::map::SYSTEM_TABLET;

fn request(reads: ReadSet, mutations: Vec<Mutation>) -> WriteRequest {
    let (schema, after) = (Vec::new(), Timestamp::MIN);
    WriteRequest { tablet: SYSTEM_TABLET, schema, reads, mutations, after, txn: None }
}

/// Writes to the system tablet, and returns the commit timestamp. Fails with `TxnError::Conflict`
/// if a row in `reads` has changed since it was read.
pub(crate) async fn write_system(
    node: &Node,
    reads: ReadSet,
    mutations: Vec<Mutation>,
) -> Result<Timestamp> {
    write_system_for(node, None, reads, mutations).await
}

/// As [`write_system`], for a transaction that holds locks while it waits for this write. The write
/// inherits `waiter`, that transaction's wound-wait priority, to avoid a deadlock.
pub(super) async fn write_system_for(
    node: &Node,
    waiter: Option<Age>,
    reads: ReadSet,
    mutations: Vec<Mutation>,
) -> Result<Timestamp> {
    let written = node.engine.commits.write(node, request(reads, mutations), waiter).await;
    written.map_err(|error| match error {
        // `Locked` would tell the client that its own lock timeout expired. This timeout is
        // internal, so report `Unavailable`.
        TxnError::Locked => TxnError::Unavailable {
            tablet: SYSTEM_TABLET,
            reason: "other changes of the cluster keep it locked".to_owned(),
        },
        error => error,
    })
}

/// As [`write_system`], but fails instead of waiting for a lock.
pub(super) async fn try_write_system(
    node: &Node,
    reads: ReadSet,
    mutations: Vec<Mutation>,
) -> Result<Timestamp> {
    node.engine.commits.try_write(node, request(reads, mutations)).await
}
