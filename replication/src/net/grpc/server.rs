//! The serving side: what the other nodes ask of this one.

use std::future::Future;
use std::io;
use std::panic::AssertUnwindSafe;
use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use futures::future::{Either, select};
use futures::stream::BoxStream;
use futures::{FutureExt, StreamExt, TryStreamExt};
use meridian_storage::NodeId;
use meridian_truetime::env::{EnvironmentExt, Work};
use tokio::net::TcpListener;
use tokio::sync::watch;

use tonic::transport::Server;
use tonic::transport::server::TcpIncoming;
use tonic::{Request, Response, Status, Streaming};

use super::calls::Answers;
use super::identity::{Beginning, Claim, NodeIdentity, check_version};
use super::peer::{KEEP_ALIVE_INTERVAL, KEEP_ALIVE_TIMEOUT};
use super::proto::mesh_server::{Mesh, MeshServer};
use super::proto::{CallRequest, CallResponse, Frame, MeetRequest, MeetResponse};
use super::{
    ANYONE, CLUSTER, CONNECTION_WINDOW, ENVELOPE, FROM, Finish, KNOWS, MAX_FRAME, PROTOCOL,
    SERVICE, STORE, TO, Traffic, WINDOW, arriving, receive, refused, status,
};
use crate::net::local::{self, Home};
use crate::net::{MAX_MESSAGE, NetError, PROTOCOL_VERSION, Service, stream};

/// How long a server that is told to stop waits for the calls that it is executing.
const SHUTDOWN_GRACE: Duration = Duration::from_secs(5);

/// A node as the others' server.
pub(super) struct MeshNode {
    pub home: Home,
    pub passport: Option<Arc<NodeIdentity>>,
    pub traffic: Arc<Traffic>,
}

/// As it is while it serves.
#[derive(Clone)]
struct Serving {
    node: Arc<MeshNode>,
    stopping: watch::Receiver<bool>,
}

impl MeshNode {
    /// Serves until `shutdown`; then what is being executed is still answered for a while.
    pub async fn serve(
        self,
        listener: TcpListener,
        shutdown: impl Future<Output = ()> + Send,
    ) -> io::Result<()> {
        let env = Arc::clone(&self.home.env);
        let tls = self.passport.as_deref().and_then(NodeIdentity::tls).cloned();
        let (stop, mut stopping) = watch::channel(false);
        let serving = Serving { node: Arc::new(self), stopping: stopping.clone() };
        let mesh = MeshServer::new(serving)
            .max_decoding_message_size(MAX_MESSAGE + ENVELOPE)
            .max_encoding_message_size(MAX_MESSAGE + ENVELOPE);
        let signal = async move {
            shutdown.await;
            stop.send_replace(true);
        };
        let server = Server::builder()
            .initial_stream_window_size(WINDOW)
            .initial_connection_window_size(CONNECTION_WINDOW)
            .max_frame_size(MAX_FRAME)
            .max_concurrent_streams(u32::MAX)
            .http2_max_pending_accept_reset_streams(Some(10_000))
            .http2_keepalive_interval(Some(KEEP_ALIVE_INTERVAL))
            .http2_keepalive_timeout(Some(KEEP_ALIVE_TIMEOUT));
        let sockets = TcpIncoming::from(listener).with_nodelay(Some(true));
        let serving = match tls {
            None => server.serve_with_incoming_shutdown(mesh, sockets, signal).left_future(),
            // tonic's own acceptor could not change its certificates.
            Some(tls) => {
                let env = Arc::clone(&env);
                let handshakes = sockets.map_ok(move |socket| {
                    tls.clone().accept(Arc::clone(&env), socket).map(Ok).boxed()
                });
                let streams = handshakes
                    .try_buffer_unordered(usize::MAX)
                    .try_filter_map(futures::future::ok)
                    .boxed();
                server.serve_with_incoming_shutdown(mesh, streams, signal).right_future()
            }
        };
        let out_of_patience = async move {
            if stopping.wait_for(|stopping| *stopping).await.is_err() {
                std::future::pending::<()>().await;
            }
            env.sleep(SHUTDOWN_GRACE).await;
        };
        match select(std::pin::pin!(serving), std::pin::pin!(out_of_patience)).await {
            Either::Left((result, _)) => result.map_err(io::Error::other),
            Either::Right(_) => Ok(()),
        }
    }

    /// Whom a request is from, if this node is willing to talk to it.
    fn admit<T>(&self, request: &Request<T>) -> Result<NodeId, Status> {
        let metadata = request.metadata();
        let text = |key| metadata.get(key).and_then(|value| value.to_str().ok());
        let node = |key| text(key).and_then(|text| text.parse().ok()).map(NodeId::new);
        let missing = || Status::invalid_argument("the request is not from a Meridian node");
        let (from, to) = node(FROM).zip(node(TO)).ok_or_else(missing)?;
        self.authenticate(request, from, to)?;
        let version = text(PROTOCOL).and_then(|text| text.parse().ok());
        if let Err(refusal) = check_version(self.home.id, from, version) {
            self.passport.iter().for_each(|passport| passport.complain(&refusal.reason));
            return Err(refused(to, &refusal));
        }
        let Some(passport) = &self.passport else {
            if to != self.home.id {
                let reason = format!("its address leads to node {}", self.home.id);
                return Err(status(&NetError::unreachable(to, reason)));
            }
            return Ok(from);
        };
        let store = |key| text(key).and_then(|text| text.parse().ok());
        let cluster = text(CLUSTER).unwrap_or("none").to_owned();
        let knows = store(KNOWS);
        let store = store(STORE).ok_or_else(missing)?;
        let claim = Claim { cluster, from, store, to, knows };
        passport.admit(&claim).map_err(|refusal| refused(to, &refusal))?;
        Ok(from)
    }

    /// Under TLS, refuses a request whose certificate was not issued for its sender.
    fn authenticate<T>(
        &self,
        request: &Request<T>,
        from: NodeId,
        to: NodeId,
    ) -> Result<(), Status> {
        let Some((passport, tls)) = self.passport.as_ref().and_then(|own| Some((own, own.tls()?)))
        else {
            return Ok(());
        };
        if request.peer_certs().is_some_and(|chain| tls.authenticates(&chain, from)) {
            return Ok(());
        }
        let reason = format!(
            "the caller's certificate was not issued for node {} by a trusted CA",
            from.get()
        );
        passport.complain(&reason);
        Err(status(&NetError::unreachable(to, reason)))
    }

    /// Whom a request is from, and the service that it is for.
    fn addressed<T>(&self, request: &Request<T>) -> Result<(NodeId, Arc<dyn Service>), Status> {
        let from = self.admit(request)?;
        let name = request.metadata().get(SERVICE).and_then(|name| name.to_str().ok());
        let name = name.ok_or_else(|| Status::invalid_argument("no service is named"))?;
        let service = self.home.service(name, from).map_err(|error| status(&error))?;
        Ok((from, service))
    }

    /// Executes a request. The caller is admitted again, because it may have been removed from the cluster
    /// since it opened its stream.
    async fn execute(&self, caller: &Request<()>, request: CallRequest) -> Result<Bytes, Status> {
        let (from, here) = (self.admit(caller)?, self.home.id);
        let service = self.home.service(&request.service, from).map_err(|error| status(&error))?;
        self.home.env.work(Work::Request).await;
        let executed = AssertUnwindSafe(local::execute(&*service, here, from, request.payload));
        let answer = executed.catch_unwind().await.unwrap_or_else(|_| Err(local::gave_up(here)));
        let answer = answer.map_err(|error| status(&error))?;
        self.traffic.count(from, answer.len());
        Ok(answer)
    }
}

impl Serving {
    /// Executes each request of a stream in a task. Once the server is stopping, it refuses new requests
    /// until the last of those tasks has answered.
    async fn serve_calls(
        mut self,
        caller: Request<()>,
        mut requests: Streaming<CallRequest>,
        answers: Answers,
    ) {
        let caller = Arc::new(caller);
        // The only change is to true.
        let mut stop = std::pin::pin!(self.stopping.changed());
        while let Either::Right((Some(Ok(request)), _)) =
            select(stop.as_mut(), requests.next()).await
        {
            let (node, caller) = (Arc::clone(&self.node), Arc::clone(&caller));
            let answers = answers.clone();
            self.node.home.env.spawn(async move {
                answers.send(request.number, node.execute(&caller, request).await).await;
            });
        }
        let answers = answers.downgrade();
        while let Some(Ok(request)) = requests.next().await
            && let Some(answers) = answers()
        {
            let refusal = NetError::unreachable(self.node.home.id, "the node is stopping");
            answers.send(request.number, Err(status(&refusal))).await;
        }
    }
}

#[async_trait]
impl Mesh for Serving {
    async fn meet(&self, request: Request<MeetRequest>) -> Result<Response<MeetResponse>, Status> {
        let node = self.node.home.id.get();
        if request.metadata().get(TO).is_some_and(|to| *to == ANYONE.get().to_string()) {
            // Under TLS the handshake has shown that the caller is a node of this cluster.
            return Ok(Response::new(MeetResponse { node, ..MeetResponse::default() }));
        }
        let from = self.node.admit(&request)?;
        let Some(passport) = &self.node.passport else {
            return Err(Status::unimplemented("this node has no identity"));
        };
        let MeetRequest { voters, done } = request.into_inner();
        let theirs = Beginning { voters: voters.into_iter().map(NodeId::new).collect(), done };
        passport.agree(from, &theirs).map_err(|refusal| refused(self.node.home.id, &refusal))?;
        let Beginning { voters, done } = passport.beginning();
        Ok(Response::new(MeetResponse {
            store: passport.identity().store().to_string(),
            voters: voters.into_iter().map(NodeId::get).collect(),
            done,
            protocol: Some(PROTOCOL_VERSION),
            node,
        }))
    }

    type CallsStream = BoxStream<'static, Result<CallResponse, Status>>;

    async fn calls(
        &self,
        request: Request<Streaming<CallRequest>>,
    ) -> Result<Response<Self::CallsStream>, Status> {
        self.node.admit(&request)?;
        let (metadata, extensions, requests) = request.into_parts();
        let caller = Request::from_parts(metadata, extensions, ());
        let (answers, responses) = Answers::new();
        self.node.home.env.spawn(self.clone().serve_calls(caller, requests, answers));
        Ok(Response::new(responses))
    }

    type StreamStream = BoxStream<'static, Result<Frame, Status>>;

    async fn stream(
        &self,
        request: Request<Streaming<Frame>>,
    ) -> Result<Response<Self::StreamStream>, Status> {
        let (from, service) = self.node.addressed(&request)?;
        let (outgoing, outlet, last_word) = stream::outgoing(from);
        let (inlet, incoming) = stream::incoming(from);
        // What is added to the latency, the opener adds.
        let mut frames = arriving(request.into_inner(), &self.node.home.env, Duration::ZERO);
        self.node.home.env.spawn(async move {
            match receive(&mut frames, &inlet).await {
                Ok(Finish::Ended) => {}
                // The service doesn't want it, but the opener may go on sending.
                Ok(Finish::ReaderGone) => while let Some(Ok(_)) = frames.next().await {},
                Err(status) => {
                    inlet.put(Err(NetError::broken(from, status.message())));
                }
            }
        });
        let here = self.node.home.id;
        self.node.home.serve(service, from, (incoming, outgoing), last_word);
        let answers = futures::stream::unfold(
            (outlet, self.stopping.clone(), Arc::clone(&self.node.traffic)),
            move |(mut outlet, mut stopping, traffic)| async move {
                let item = {
                    let answer = std::pin::pin!(outlet.next());
                    let stop = std::pin::pin!(stopping.wait_for(|stopping| *stopping));
                    match select(answer, stop).await {
                        Either::Left((item, _)) => item?,
                        Either::Right(_) => Err(NetError::broken(here, "the node is stopping")),
                    }
                };
                let frame = item.map(|frame| {
                    traffic.count(from, frame.bytes.len());
                    Frame { payload: frame.bytes }
                });
                Some((frame.map_err(|error| status(&error)), (outlet, stopping, traffic)))
            },
        );
        Ok(Response::new(Box::pin(answers)))
    }
}
