//! Keeps a node without data from starting with a protocol that its cluster cannot use.
//!
//! It needs the agreement of a majority of the first voters, or of one node that already serves. Any
//! two majorities overlap, so all nodes that start agree. Later, a node's data fixes its protocol.

use futures::future::join_all;
use meridian_storage::NodeId;
use meridian_truetime::Env;
use meridian_txn::{Protocol, TxnError};

use super::StartError;
use super::bootstrap::ANSWER;
use super::info::{NodeProtocol, Question, ask};
use super::join::Waiting;
use super::peers::Peers;

/// Waits for that agreement. Fails if it is lacking and a node disagrees.
pub(super) async fn confirm_protocol(
    peers: &Peers,
    own: Protocol,
    first_voters: &[NodeId],
    env: &Env,
) -> Result<(), StartError> {
    let Peers { config, transport, .. } = peers;
    let mut waiting = Waiting::new(env);
    loop {
        let asked = transport.peers().into_iter().map(|peer| async move {
            Some((
                peer,
                ask::<NodeProtocol>(transport, peer, Question::Protocol, ANSWER).await.ok()?,
            ))
        });
        let answers = join_all(asked).await.into_iter().flatten();
        let (agreeing, others): (Vec<_>, Vec<_>) =
            answers.partition(|(_, it)| it.protocol.can_switch_to(own));
        let agrees = |id: NodeId| id == config.id || agreeing.iter().any(|(peer, _)| *peer == id);
        let votes = first_voters.iter().filter(|voter| agrees(**voter)).count();
        let is_overruled = others.iter().any(|(_, it)| it.is_serving);
        let has_majority = 2 * votes > first_voters.len() && !is_overruled;
        if has_majority || agreeing.iter().any(|(_, it)| it.is_serving) {
            return Ok(());
        }
        if let Some((peer, other)) = others.first() {
            let (own, peer, other) = (own.name(), peer.get(), other.protocol.name());
            let error = TxnError::Refused {
                message: format!("its protocol {own} is incompatible with {other} on node {peer}"),
                hint: Some("Give all nodes the same protocol.".to_owned()),
            };
            return Err(StartError::Start { node: config.id, error });
        }
        waiting.pause("too few nodes have confirmed its protocol").await?;
    }
}
