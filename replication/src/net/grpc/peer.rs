//! The connections to the other nodes.
//!
//! A connection is made by a task of the node, whoever needs it first: its own tasks then live on
//! the node's threads, even when it was a query's thread that asked. Everybody who needs it
//! meanwhile waits for the same attempt, and if that fails they all learn it at once. There is no
//! back-off: the next one who needs the peer tries again, so that a peer which has just come back
//! is found at once.
//!
//! The attempt has succeeded when the peer has answered a greeting, if there is one: the system
//! accepts connections also for a process that hangs.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_storage::NodeId;
use meridian_truetime::env::{Env, EnvironmentExt};
use tokio::sync::watch;
use tonic::transport::{Channel, ClientTlsConfig, Endpoint};

use super::calls::CallStream;
use super::identity::{MeetError, NodeIdentity};
use super::proto::mesh_client::MeshClient;
use super::tls::is_tls_failure;
use super::{ANYONE, CONNECTION_WINDOW, ENVELOPE, MAX_FRAME, NodeTls, WINDOW};
use crate::net::traffic_class::TrafficClass;
use crate::net::{MAX_MESSAGE, NetError};

const CONNECT_TIMEOUT: Duration = Duration::from_secs(2);

/// The flow-control window for the answers of a stream that many calls share.
const SHARED_WINDOW: u32 = 32 * WINDOW;

/// An idle peer is pinged this often, and given up if it doesn't answer in time: after some five
/// seconds in all.
pub(super) const KEEP_ALIVE_INTERVAL: Duration = Duration::from_secs(2);
pub(super) const KEEP_ALIVE_TIMEOUT: Duration = Duration::from_secs(3);

pub(super) type Client = MeshClient<Channel>;

/// An attempt to connect: nothing while it lasts, then the connection or why there is none.
type Attempt = watch::Receiver<Option<Result<(Client, SharedCalls), MeetError>>>;

/// The stream for the calls on a connection, once there has been a call.
type SharedCalls = Arc<Mutex<Option<Arc<CallStream>>>>;

/// What is said first on a connection.
pub(super) type Greeting = BoxFuture<'static, Result<(), MeetError>>;

/// Where the other nodes are, and the connections to them.
#[derive(Default)]
pub(super) struct Peers(Mutex<BTreeMap<NodeId, Peer>>);

struct Peer {
    address: String,
    attempts: BTreeMap<TrafficClass, Attempt>,
    /// The version of the certificates with which they were made.
    certificates: u64,
}

/// A connection, as long as it is the one in use.
pub(super) struct Connected {
    pub client: Client,
    calls: SharedCalls,
    attempt: Attempt,
}

impl Connected {
    /// The connection's stream for calls, which is opened if there is none or it has ended.
    pub fn calls(
        &self,
        open: impl FnOnce() -> Result<CallStream, NetError>,
    ) -> Result<Arc<CallStream>, NetError> {
        let mut calls = self.calls.lock().unwrap_or_else(PoisonError::into_inner);
        match calls.as_ref().filter(|calls| calls.is_open()) {
            Some(calls) => Ok(Arc::clone(calls)),
            None => Ok(Arc::clone(calls.insert(Arc::new(open()?)))),
        }
    }
}

impl Peers {
    pub fn new(addresses: BTreeMap<NodeId, String>) -> Self {
        let peer =
            |(id, address)| (id, Peer { address, attempts: BTreeMap::new(), certificates: 0 });
        Self(Mutex::new(addresses.into_iter().map(peer).collect()))
    }

    pub fn set_address(&self, node: NodeId, address: String) {
        let mut peers = self.lock();
        if peers.get(&node).is_none_or(|peer| peer.address != address) {
            peers.insert(node, Peer { address, attempts: BTreeMap::new(), certificates: 0 });
        }
    }

    pub fn forget(&self, node: NodeId) {
        self.lock().remove(&node);
    }

    pub fn address(&self, node: NodeId) -> Option<String> {
        Some(self.lock().get(&node)?.address.clone())
    }

    pub fn ids(&self) -> Vec<NodeId> {
        self.lock().keys().copied().collect()
    }

    /// Whether it is known where `to` is.
    pub fn check(&self, to: NodeId) -> Result<(), NetError> {
        if self.lock().contains_key(&to) { Ok(()) } else { Err(unknown(to)) }
    }

    /// The connection to a node for a class of traffic; a new one is greeted first.
    pub async fn connect(
        &self,
        env: &Env,
        passport: Option<&Arc<NodeIdentity>>,
        (to, class): (NodeId, TrafficClass),
        greet: impl FnOnce(Client) -> Greeting + Send + 'static,
    ) -> Result<Connected, MeetError> {
        let mut attempt = {
            let mut peers = self.lock();
            let peer = peers.get_mut(&to).ok_or_else(|| unknown(to))?;
            let certificates = passport.and_then(|own| own.tls()).map_or(0, NodeTls::version);
            if std::mem::replace(&mut peer.certificates, certificates) != certificates {
                peer.attempts.clear();
            }
            let failed = |attempt: &Attempt| matches!(&*attempt.borrow(), Some(Err(_)));
            match peer.attempts.get(&class).filter(|attempt| !failed(attempt)) {
                Some(attempt) => attempt.clone(),
                None => {
                    let attempt =
                        begin(env, passport.cloned(), (to, class), peer.address.clone(), greet);
                    peer.attempts.insert(class, attempt.clone());
                    attempt
                }
            }
        };
        let result = loop {
            let result = attempt.borrow_and_update().clone();
            if let Some(result) = result {
                break result;
            }
            if attempt.changed().await.is_err() {
                break Err(NetError::unreachable(to, "this node has stopped").into());
            }
        };
        result.map(|(client, calls)| Connected { client, calls, attempt })
    }

    /// The connection has failed: whoever comes next makes another.
    pub fn lost(&self, to: NodeId, connected: &Connected) {
        if let Some(peer) = self.lock().get_mut(&to) {
            peer.attempts.retain(|_, attempt| !attempt.same_channel(&connected.attempt));
        }
    }

    fn lock(&self) -> MutexGuard<'_, BTreeMap<NodeId, Peer>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

fn unknown(to: NodeId) -> NetError {
    NetError::unreachable(to, "its address is not known")
}

fn begin(
    env: &Env,
    passport: Option<Arc<NodeIdentity>>,
    (to, class): (NodeId, TrafficClass),
    address: String,
    greet: impl FnOnce(Client) -> Greeting + Send + 'static,
) -> Attempt {
    let (tell, attempt) = watch::channel(None);
    env.spawn(async move {
        let greeted = async {
            let client = dial(passport.as_deref(), (to, class), &address).await?;
            greet(client.clone()).await.map(|()| (client, SharedCalls::default()))
        };
        tell.send_replace(Some(greeted.await));
    });
    attempt
}

/// Opens a connection to a node, or to [`ANYONE`] at an address.
pub(super) async fn dial(
    passport: Option<&NodeIdentity>,
    (to, class): (NodeId, TrafficClass),
    address: &str,
) -> Result<Client, NetError> {
    let tls =
        passport.and_then(NodeIdentity::tls).map(|tls| tls.client((to != ANYONE).then_some(to)));
    let endpoint = endpoint(address, tls).map_err(|error| {
        NetError::unreachable(to, format!("bad address {address:?}: {}", innermost(&error)))
    })?;
    let window = if class == TrafficClass::Bulk { WINDOW } else { SHARED_WINDOW };
    let channel = endpoint.initial_stream_window_size(window).connect().await.map_err(|error| {
        let reason = innermost(&error);
        if let Some(passport) = passport.filter(|_| is_tls_failure(&error)) {
            passport.complain(&format!("the TLS handshake with {address} failed: {reason}"));
        }
        NetError::unreachable(to, reason)
    })?;
    Ok(MeshClient::new(channel)
        .max_decoding_message_size(MAX_MESSAGE + ENVELOPE)
        .max_encoding_message_size(MAX_MESSAGE + ENVELOPE))
}

fn endpoint(
    address: &str,
    tls: Option<ClientTlsConfig>,
) -> Result<Endpoint, tonic::transport::Error> {
    let endpoint = match tls {
        Some(tls) => Endpoint::from_shared(format!("https://{address}"))?.tls_config(tls)?,
        None => Endpoint::from_shared(format!("http://{address}"))?,
    };
    Ok(endpoint
        .connect_timeout(CONNECT_TIMEOUT)
        .tcp_nodelay(true)
        .initial_connection_window_size(CONNECTION_WINDOW)
        .max_frame_size(MAX_FRAME)
        .http2_keep_alive_interval(KEEP_ALIVE_INTERVAL)
        .keep_alive_timeout(KEEP_ALIVE_TIMEOUT)
        .keep_alive_while_idle(true))
}

/// The first cause of an error: "Connection refused" rather than "transport error".
fn innermost(error: &dyn std::error::Error) -> String {
    let mut error = error;
    while let Some(cause) = error.source() {
        error = cause;
    }
    error.to_string()
}
