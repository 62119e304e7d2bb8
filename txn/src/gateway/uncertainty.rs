//! Announces a large clock uncertainty to the other nodes, which lengthen their leader leases and
//! request timeouts to allow for it ([`Uncertainty`]).

use std::sync::{Arc, Weak};
use std::time::Duration;

use bytes::Bytes;
use meridian_replication::Uncertainty;
use meridian_replication::net::{Service, ServiceError};
use meridian_replication::uncertainty::Announcement;
use meridian_storage::NodeId;
use meridian_truetime::{EnvironmentExt, Moment};
use meridian_truetime_macros::async_impl;

use super::Node;
use crate::api::{decode, encode};

/// The name of the service.
const SERVICE: &str = "uncertainty";

/// How often a node checks whether its uncertainty has changed.
const CHECK: Duration = Duration::from_millis(250);

/// How often a node repeats its announcement, for peers that have missed it or have restarted.
const REPEAT: Duration = Duration::from_secs(1);

/// Starts sending and receiving announcements.
pub(crate) fn start(node: &Arc<Node>) {
    let service = UncertaintyService(Arc::clone(node.uncertainty()));
    node.registry().register(SERVICE, Arc::new(service));
    node.spawn_vital("the uncertainty announcer", announce(Arc::downgrade(node)));
}

/// Periodically tells the peers if this node needs longer timeouts than usual, because of a large
/// clock uncertainty or large messages in transit.
async fn announce(node: Weak<Node>) {
    let (mut announced, mut repeat_at) = (None, Moment::START);
    loop {
        let Some(node) = node.upgrade() else { return };
        let now = node.env().moment();
        if let Some(announcement) = node.uncertainty().announcement()
            && (announced != Some(announcement) || now >= repeat_at)
        {
            (announced, repeat_at) = (Some(announcement), now.plus(REPEAT));
            broadcast(&node, announcement);
        }
        let pause = node.env().tick(CHECK);
        drop(node);
        pause.await;
    }
}

fn broadcast(node: &Node, announcement: Announcement) {
    let Ok(message) = encode(&announcement).map(Bytes::from) else { return };
    for peer in node.roster.peers() {
        let (transport, message) = (Arc::clone(node.transport()), message.clone());
        let deadline = node.timing().deadline();
        node.env().spawn(async move {
            // Ignore a failure, because the next announcement replaces a lost one.
            let _ = transport.call(peer, SERVICE, message, deadline).await;
        });
    }
}

/// Receives the announcements of other nodes.
#[derive(Debug)]
struct UncertaintyService(Arc<Uncertainty>);

#[async_impl]
impl Service for UncertaintyService {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        self.0.hear(from, decode(&request).map_err(ServiceError::new)?);
        Ok(Bytes::new())
    }
}
