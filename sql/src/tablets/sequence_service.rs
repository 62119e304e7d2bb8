//! Recalls the blocks of sequence values that other nodes have reserved, so that ALTER SEQUENCE knows
//! the last value that was used. A node that does not answer leaves a gap.

use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::join_all;
use meridian_replication::net::{Service, ServiceError, ServiceName};
use meridian_storage::NodeId;
use meridian_truetime_macros::async_impl;
use meridian_txn::Node;

use super::sequences::{Block, Sequences};
use super::serialization::{decode, encode};

pub(crate) const SEQUENCE_BLOCKS: ServiceName = "sequence-blocks";

/// How long a node may take to answer, beyond two round trips.
const TIMEOUT: Duration = Duration::from_secs(1);

/// Takes the other nodes' blocks of a sequence and generation.
pub(super) async fn recall_blocks(node: &Node, key: (u64, u64)) -> Vec<Block> {
    let members = node.current_members().to_vec();
    let recalls = members.iter().filter(|it| it.id != node.id()).map(|member| async move {
        let (request, timeout) = (encode(&key).ok()?, TIMEOUT + 2 * member.round_trip);
        let answer = node.transport().call(member.id, SEQUENCE_BLOCKS, request, timeout).await;
        decode::<Option<Block>>(&answer.ok()?).ok()?
    });
    join_all(recalls).await.into_iter().flatten().collect()
}

pub(crate) struct SequenceService(pub(crate) Arc<Sequences>);

#[async_impl]
impl Service for SequenceService {
    async fn call(&self, _: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        let key = decode(&request).map_err(ServiceError::new)?;
        encode(&self.0.give_up(key)).map_err(ServiceError::new)
    }
}
