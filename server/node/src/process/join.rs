//! How a node that has no membership on its disk gets one.
//!
//! A node that is new to a running cluster has a member add it. That is the node at the `--join`
//! address, or any node of its file. Only the first voters of a new cluster start without asking.

use std::time::Duration;

use meridian_replication::net::grpc::{MeetError, Refusal, Verdict};
use meridian_storage::NodeId;
use meridian_truetime::{Env, EnvironmentExt};
use meridian_txn::{EngineSettings, Membership, Protocol, TxnError};

use super::StartError;
use super::bootstrap::{ANSWER, Refused, introduce};
use super::peers::Peers;
use crate::console::say;

/// Between two attempts.
const PAUSE: Duration = Duration::from_millis(200);

/// After so many failed attempts the terminal is told why the node waits.
const QUIET_ATTEMPTS: u32 = 10;

/// Pauses between attempts, and explains a long wait once.
pub(super) struct Waiting<'a> {
    env: &'a Env,
    attempts: u32,
}

impl<'a> Waiting<'a> {
    pub fn new(env: &'a Env) -> Self {
        Self { env, attempts: 0 }
    }

    pub async fn pause(&mut self, reason: &str) -> Result<(), StartError> {
        self.attempts = self.attempts.saturating_add(1);
        if self.attempts == QUIET_ATTEMPTS {
            say(&format!("Waiting to join the cluster: {reason}."))?;
        }
        self.env.sleep(PAUSE).await;
        Ok(())
    }
}

/// Shakes hands with the node at an address, once that belongs to a running cluster.
pub(super) async fn meet_seed(peers: &Peers, address: &str, env: &Env) -> Result<(), StartError> {
    let Peers { config, passport, transport } = peers;
    let refused = |verdict, reason| {
        let (node, cluster) = (config.id, config.cluster.clone());
        StartError::Refused(Refused::Verdict { node, cluster, verdict, reason })
    };
    let mut waiting = Waiting::new(env);
    loop {
        let met = match transport.identify(address, ANSWER).await {
            Ok(seed) if seed == config.id => {
                let reason = format!("the node at {address} has the same id");
                return Err(refused(Verdict::Address, reason));
            }
            Ok(seed) => {
                transport.set_address(seed, address.to_owned());
                // From here on, this node never creates a cluster of its own.
                passport.identity().set_peer(seed, address)?;
                transport.meet(seed, ANSWER).await
            }
            Err(error) => Err(error),
        };
        let reason = match met {
            Ok(()) if passport.identity().first_voters().is_some() => return Ok(()),
            Ok(()) | Err(MeetError::Refused(Refusal { verdict: Verdict::Voters, .. })) => {
                format!("the cluster of the node at {address} has not started yet")
            }
            Err(MeetError::Refused(Refusal { verdict, reason })) => {
                return Err(refused(verdict, reason));
            }
            Err(MeetError::Unreachable(error)) => {
                tracing::info!("could not reach {address}: {error}");
                format!("no node answers at {address}")
            }
        };
        waiting.pause(&reason).await?;
    }
}

/// The membership to start with. `None` if the node's file describes the cluster.
pub(super) async fn obtain_membership(
    peers: &Peers,
    protocol: Protocol,
    first_voters: &[NodeId],
    env: &Env,
) -> Result<Option<Membership>, StartError> {
    let Peers { config, transport, .. } = peers;
    let lists_founders = first_voters.iter().all(|voter| config.entry(*voter).is_some());
    let region = config.own().map_or("", |own| &own.region);
    let mut waiting = Waiting::new(env);
    loop {
        let Some((seed, membership)) = meridian_txn::discover(transport, &transport.peers()).await
        else {
            if lists_founders && first_voters.contains(&config.id) {
                return Ok(None);
            }
            waiting.pause("none of its nodes answers").await?;
            continue;
        };
        let is_listed = membership.node(config.id).is_some();
        if membership.version() == 0 && is_listed && lists_founders {
            return Ok(None);
        }
        // Any member may have met another process with this id.
        peers.refuse_removed(&membership)?;
        peers.learn(&membership)?;
        introduce(peers).await?;
        if membership.version() > 0 && is_listed {
            return Ok(Some(membership));
        }
        let engine = config.calvin().map_or_else(|| EngineSettings::of(protocol), Into::into);
        match meridian_txn::join(transport, seed, region, peers.own_contact(), engine).await {
            Ok(membership) => return Ok(Some(membership)),
            Err(error @ TxnError::Refused { .. }) => {
                return Err(StartError::Start { node: config.id, error });
            }
            Err(error) => waiting.pause(&error.to_string()).await?,
        }
    }
}
