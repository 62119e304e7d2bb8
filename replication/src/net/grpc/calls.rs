//! Carries many calls on one gRPC stream.
//!
//! A gRPC call of its own costs headers, an HTTP/2 stream and two tasks at each end, which is more than
//! most requests cost to execute. On a standing stream, the messages that are waiting also share one write.
//! Large answers are sent in pieces, so that small ones can pass them.

use std::collections::btree_map::{BTreeMap, Entry};
use std::pin::Pin;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, ready};

use bytes::{Bytes, BytesMut};
use futures::future::{AbortHandle, abortable};
use futures::stream::{self, BoxStream};
use futures::{FutureExt, Stream, StreamExt};
use meridian_storage::NodeId;
use meridian_truetime::env::{Env, EnvironmentExt};
use tokio::sync::{mpsc, oneshot};
use tonic::metadata::MetadataMap;
use tonic::transport::Channel;
use tonic::{Extensions, Request, Status};

use super::proto::mesh_client::MeshClient;
use super::proto::{CallRequest, CallResponse, Failure};
use super::{OUTCOME, VERDICT, status};
use crate::net::{NetError, ServiceName};

/// The size of a piece of an answer, and how many pieces may wait for the network.
const PIECE: usize = 64 << 10;
const QUEUED: usize = 8;

/// The caller's end of a stream. Dropping it cancels the stream.
pub(super) struct CallStream {
    to: NodeId,
    state: Arc<Mutex<State>>,
    reader: AbortHandle,
}

struct State {
    /// The numbers of the calls to send. `None` once the stream has ended.
    queue: Option<mpsc::UnboundedSender<u64>>,
    last_number: u64,
    waiting: BTreeMap<u64, Call>,
}

struct Call {
    unsent: Option<CallRequest>,
    /// The pieces of the answer so far.
    pieces: BytesMut,
    done: oneshot::Sender<Result<Bytes, Status>>,
}

fn lock(state: &Mutex<State>) -> MutexGuard<'_, State> {
    state.lock().unwrap_or_else(PoisonError::into_inner)
}

impl CallStream {
    /// Opens a stream without waiting for the peer. If it refuses the stream, all calls fail with its reason.
    pub fn open(env: &Env, client: MeshClient<Channel>, to: NodeId, signed: MetadataMap) -> Self {
        let (queue, numbers) = mpsc::unbounded_channel();
        let state = State { queue: Some(queue), last_number: 0, waiting: BTreeMap::new() };
        let state = Arc::new(Mutex::new(state));
        let body = Requests { numbers, state: Arc::clone(&state) };
        let request = Request::from_parts(signed, Extensions::default(), body);
        let mut reader = Reader { state: Arc::clone(&state), error: None };
        let (task, reader) = abortable(async move { reader.run(client, request).await });
        env.spawn(task.map(drop));
        Self { to, state, reader }
    }

    pub fn is_open(&self) -> bool {
        lock(&self.state).queue.is_some()
    }

    pub async fn call(&self, service: ServiceName, payload: Bytes) -> Result<Bytes, Status> {
        let (done, answer) = oneshot::channel();
        let _waiting = {
            let State { queue, last_number, waiting } = &mut *lock(&self.state);
            let Some(queue) = queue else {
                return Err(status(&NetError::unreachable(self.to, "the connection has closed")));
            };
            *last_number += 1;
            let number = *last_number;
            let unsent = Some(CallRequest { number, service: service.to_owned(), payload });
            waiting.insert(number, Call { unsent, pieces: BytesMut::new(), done });
            // If the request cannot be sent, the reader reports why.
            let _ = queue.send(number);
            Waiting { state: &self.state, number }
        };
        answer.await.unwrap_or_else(|_| Err(Status::aborted("the connection has closed")))
    }
}

impl Drop for CallStream {
    fn drop(&mut self) {
        self.reader.abort();
    }
}

/// The body of a stream: the requests whose callers are still waiting.
struct Requests {
    numbers: mpsc::UnboundedReceiver<u64>,
    state: Arc<Mutex<State>>,
}

impl Stream for Requests {
    type Item = CallRequest;

    fn poll_next(mut self: Pin<&mut Self>, task: &mut Context<'_>) -> Poll<Option<CallRequest>> {
        while let Some(number) = ready!(self.numbers.poll_recv(task)) {
            if let Some(call) = lock(&self.state).waiting.get_mut(&number) {
                return Poll::Ready(call.unsent.take());
            }
        }
        Poll::Ready(None)
    }
}

/// Forgets a call whose caller gives up.
struct Waiting<'s> {
    state: &'s Mutex<State>,
    number: u64,
}

impl Drop for Waiting<'_> {
    fn drop(&mut self) {
        lock(self.state).waiting.remove(&self.number);
    }
}

/// Hands the answers to their callers. Dropping it closes the stream, and fails the calls that are left.
struct Reader {
    state: Arc<Mutex<State>>,
    error: Option<Status>,
}

impl Reader {
    async fn run(&mut self, mut client: MeshClient<Channel>, request: Request<Requests>) {
        let read = async {
            let mut responses = client.calls(request).await?.into_inner();
            while let Some(response) = responses.message().await? {
                self.deliver(response);
            }
            Ok(())
        };
        self.error = read.await.err();
    }

    fn deliver(&self, CallResponse { number, payload, continues, failure }: CallResponse) {
        let mut state = lock(&self.state);
        let Entry::Occupied(mut call) = state.waiting.entry(number) else { return };
        if continues || !call.get().pieces.is_empty() {
            call.get_mut().pieces.extend_from_slice(&payload);
        }
        if !continues {
            let Call { pieces, done, .. } = call.remove();
            let answer = if pieces.is_empty() { payload } else { pieces.freeze() };
            let _ = done.send(failure.map_or(Ok(answer), |failure| Err(failure.into())));
        }
    }
}

impl Drop for Reader {
    fn drop(&mut self) {
        let state = &mut *lock(&self.state);
        state.queue = None;
        for call in std::mem::take(&mut state.waiting).into_values() {
            if let Some(error) = &self.error {
                let _ = call.done.send(Err(error.clone()));
            }
        }
    }
}

/// The server's end of a stream. The stream ends when the last clone is dropped.
#[derive(Clone)]
pub(super) struct Answers(mpsc::Sender<CallResponse>);

impl Answers {
    /// Also returns the body of the stream's response.
    pub fn new() -> (Self, BoxStream<'static, Result<CallResponse, Status>>) {
        let (sender, mut queue) = mpsc::channel(QUEUED);
        (Self(sender), stream::poll_fn(move |task| queue.poll_recv(task)).map(Ok).boxed())
    }

    /// Gives up this handle. The result returns another one while the stream has not ended.
    pub fn downgrade(self) -> impl Fn() -> Option<Self> + Send {
        let weak = self.0.downgrade();
        move || weak.upgrade().map(Self)
    }

    pub async fn send(&self, number: u64, answer: Result<Bytes, Status>) {
        let (mut rest, mut failure) = match answer {
            Ok(answer) => (answer, None),
            Err(status) => (Bytes::new(), Some(Failure::from(&status))),
        };
        loop {
            let payload = rest.split_to(rest.len().min(PIECE));
            let continues = !rest.is_empty();
            let piece = CallResponse { number, payload, continues, failure: failure.take() };
            if self.0.send(piece).await.is_err() || !continues {
                return;
            }
        }
    }
}

impl From<&Status> for Failure {
    fn from(status: &Status) -> Self {
        let text = |key| Some(status.metadata().get(key)?.to_str().ok()?.to_owned());
        Self { reason: status.message().to_owned(), outcome: text(OUTCOME), verdict: text(VERDICT) }
    }
}

impl From<Failure> for Status {
    fn from(Failure { reason, outcome, verdict }: Failure) -> Self {
        let mut status = Self::aborted(reason);
        for (key, text) in [(OUTCOME, outcome), (VERDICT, verdict)] {
            if let Some(value) = text.and_then(|text| text.parse().ok()) {
                status.metadata_mut().insert(key, value);
            }
        }
        status
    }
}
