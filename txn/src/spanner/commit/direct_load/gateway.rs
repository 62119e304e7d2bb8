//! Sends the chunks of a direct load to its tablet's leader.

use crate::api::{Mutation, Result, TxnError};
use crate::gateway::Node;
use crate::gateway::engine::LoadTarget;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::spanner::commit::staged::packed::Packed;
use crate::spanner::commit::staged::sender::check_key;
use crate::spanner::requests::Request;

/// Sends one chunk, and waits until the leader has applied it.
pub(crate) async fn send(
    node: &Node,
    target: LoadTarget,
    rows: Vec<(Vec<u8>, Vec<u8>)>,
) -> Result<()> {
    let puts: Vec<_> = rows.into_iter().map(|(key, value)| Mutation::Put { key, value }).collect();
    puts.iter().try_for_each(check_key)?;
    let request = Request::LoadChunk(target, Packed::new(&puts)?);
    drop(puts);
    match ask_leader(node, target.tablet, request, Effect::Repeatable).await {
        Err(TxnError::Moved { .. } | TxnError::NoSuchTablet { .. }) => Err(TxnError::Conflict),
        sent => sent,
    }
}
