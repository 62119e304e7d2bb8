//! One stream for the appends of all groups that a node sends to a peer.
//!
//! Each group has a numbered *channel* in the stream. A sender puts the appends that are waiting in
//! its queue into one message. Responses are batched in the same way, and no batch waits for a
//! timer. Channels have no flow control of their own. Instead, an append that would exceed a
//! [limit on unacknowledged bytes](Channel::fits) goes on a separate stream for its group, where it
//! delays no other group.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError, Weak};

use bytes::Bytes;
use futures::future::select;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{Env, EnvironmentExt};
use serde::{Deserialize, Serialize};
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::spares::Ranking;
use crate::codec::{decode, encode};
use crate::net::{Incoming, NetError, Outgoing, ServiceError, ServiceName, Transport};

/// The limit on the bytes of unacknowledged appends. An append of up to `SMALL_APPEND` bytes is
/// checked against its channel's total, and a larger append against the whole stream's total.
const UNANSWERED_BYTES: usize = 256 << 10;
const SMALL_APPEND: usize = 2 << 10;

/// A message takes no more frames once it has this many bytes.
const MESSAGE_BYTES: usize = 64 << 10;

/// A part of a message, for one channel.
#[derive(Debug, Serialize, Deserialize)]
struct Frame {
    channel: u64,
    content: Content,
}

#[derive(Debug, Serialize, Deserialize)]
enum Content {
    Open(TabletId),
    Data(Bytes),
    /// Closes the channel. A follower that closes it because of an error includes the error's text.
    Close(Option<String>),
}

/// Sends the queued frames until the queue or the stream ends.
async fn send_batches(
    mut queue: UnboundedReceiver<Frame>,
    outgoing: Outgoing,
) -> Result<(), NetError> {
    while let Some(first) = queue.recv().await {
        let (mut frames, mut size, mut next) = (Vec::new(), 0, Some(first));
        while let Some(frame) = next {
            size += if let Content::Data(data) = &frame.content { data.len() } else { 0 };
            frames.push(frame);
            next = (size < MESSAGE_BYTES).then(|| queue.try_recv().ok()).flatten();
        }
        let message = encode(&frames).map_err(|error| NetError::broken(outgoing.peer(), error))?;
        outgoing.send(message).await?;
    }
    Ok(())
}

async fn receive_batch(incoming: &mut Incoming) -> Result<Vec<Frame>, NetError> {
    let peer = incoming.peer();
    let message = incoming.next().await.ok_or_else(|| ended(peer))??;
    decode(&message).map_err(|error| NetError::broken(peer, error))
}

fn ended(peer: NodeId) -> NetError {
    NetError::broken(peer, "the stream was closed")
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// A node's streams to its peers. A stream closes when its last channel is dropped.
#[derive(Debug)]
pub(crate) struct PeerStreams {
    env: Env,
    transport: Arc<dyn Transport>,
    /// The service to which streams are opened, and the first message of each stream.
    opening: (ServiceName, Bytes),
    open: Mutex<BTreeMap<NodeId, Weak<PeerStream>>>,
    pub(super) ranking: Arc<Mutex<Ranking>>,
}

#[derive(Debug)]
struct PeerStream {
    peer: NodeId,
    queue: UnboundedSender<Frame>,
    channels: Mutex<Channels>,
    unanswered_bytes: AtomicUsize,
}

#[derive(Debug, Default)]
struct Channels {
    last: u64,
    answers: BTreeMap<u64, UnboundedSender<Result<Bytes, NetError>>>,
    /// Whether the stream has failed or timed out, so that new channels must use another.
    is_abandoned: bool,
}

/// A leader's end of a channel. Dropping it closes the channel.
#[derive(Debug)]
pub(super) struct Channel {
    number: u64,
    stream: Arc<PeerStream>,
    answers: UnboundedReceiver<Result<Bytes, NetError>>,
    /// The sizes of the unanswered appends, and their sum.
    unanswered: (VecDeque<usize>, usize),
}

impl PeerStreams {
    pub(super) fn new(
        env: Env,
        transport: Arc<dyn Transport>,
        opening: (ServiceName, Bytes),
    ) -> Self {
        Self { env, transport, opening, open: Mutex::default(), ranking: Arc::default() }
    }

    /// Opens a channel to a group's replica on `peer`. A connection failure is reported when a
    /// response is read.
    pub(super) fn channel(&self, peer: NodeId, group: TabletId) -> Channel {
        let mut open = lock(&self.open);
        if let Some(channel) = open.get(&peer).and_then(|stream| stream.upgrade()?.channel(group)) {
            return channel;
        }
        let (queue, frames) = unbounded_channel();
        let (channels, unanswered_bytes) = Default::default();
        let stream = Arc::new(PeerStream { peer, queue, channels, unanswered_bytes });
        let weak = Arc::downgrade(&stream);
        open.insert(peer, Weak::clone(&weak));
        let channel = stream.channel(group).expect("a new stream takes channels");
        let (transport, opening) = (Arc::clone(&self.transport), self.opening.clone());
        self.env.spawn(async move {
            let outcome = run(&*transport, (peer, opening), frames, &weak).await;
            if let (Err(error), Some(stream)) = (outcome, weak.upgrade()) {
                stream.fail(&error);
            }
        });
        channel
    }
}

/// Drives a leader's end of a stream.
async fn run(
    transport: &dyn Transport,
    (peer, (service, opening)): (NodeId, (ServiceName, Bytes)),
    frames: UnboundedReceiver<Frame>,
    stream: &Weak<PeerStream>,
) -> Result<(), NetError> {
    let (outgoing, mut incoming) = transport.open(peer, service).await?;
    outgoing.send(opening).await?;
    let receive = async {
        loop {
            let frames = receive_batch(&mut incoming).await?;
            let Some(stream) = stream.upgrade() else { return Ok(()) };
            stream.dispatch(frames);
        }
    };
    select(pin!(receive), pin!(send_batches(frames, outgoing))).await.factor_first().0
}

impl PeerStream {
    fn channel(self: Arc<Self>, group: TabletId) -> Option<Channel> {
        let (sender, answers) = unbounded_channel();
        let number = {
            let mut channels = lock(&self.channels);
            if channels.is_abandoned {
                return None;
            }
            channels.last += 1;
            let number = channels.last;
            channels.answers.insert(number, sender);
            number
        };
        let channel = Channel { number, stream: self, answers, unanswered: Default::default() };
        channel.queue(Content::Open(group));
        Some(channel)
    }

    fn dispatch(&self, frames: Vec<Frame>) {
        let channels = lock(&self.channels);
        for Frame { channel, content } in frames {
            let answer = match content {
                Content::Data(answer) => Ok(answer),
                Content::Close(Some(reason)) => {
                    Err(NetError::Remote { from: self.peer, error: ServiceError::new(reason) })
                }
                Content::Close(None) | Content::Open(_) => Err(ended(self.peer)),
            };
            if let Some(answers) = channels.answers.get(&channel) {
                let _ = answers.send(answer);
            }
        }
    }

    fn fail(&self, error: &NetError) {
        let mut channels = lock(&self.channels);
        channels.is_abandoned = true;
        for answers in std::mem::take(&mut channels.answers).into_values() {
            let _ = answers.send(Err(error.clone()));
        }
    }
}

impl Channel {
    fn queue(&self, content: Content) {
        // If the stream has ended, reading the next response reports the error.
        let _ = self.stream.queue.send(Frame { channel: self.number, content });
    }

    /// Whether an append of `size` bytes can use the shared stream without exceeding
    /// `UNANSWERED_BYTES`. If not, the caller sends the append on a separate stream for its group.
    pub(super) fn fits(&self, size: usize) -> bool {
        let all = || self.stream.unanswered_bytes.load(Ordering::Relaxed);
        size + if size <= SMALL_APPEND { self.unanswered.1 } else { all() } <= UNANSWERED_BYTES
    }

    pub(super) fn send(&mut self, append: Bytes) {
        self.unanswered.0.push_back(append.len());
        self.unanswered.1 += append.len();
        self.stream.unanswered_bytes.fetch_add(append.len(), Ordering::Relaxed);
        self.queue(Content::Data(append));
    }

    /// Waits for the response to the oldest unacknowledged append. Like [`Incoming::next`], returns
    /// an error if the stream has failed, and `None` when no more responses can arrive.
    pub(super) async fn next(&mut self) -> Option<Result<Bytes, NetError>> {
        let answer = self.answers.recv().await;
        let size = self.unanswered.0.pop_front().unwrap_or(0);
        self.unanswered.1 -= size;
        self.stream.unanswered_bytes.fetch_sub(size, Ordering::Relaxed);
        answer
    }

    /// Makes later channels use a new stream, because the current stream may be stuck.
    pub(super) fn abandon_stream(&self) {
        lock(&self.stream.channels).is_abandoned = true;
    }
}

impl Drop for Channel {
    fn drop(&mut self) {
        lock(&self.stream.channels).answers.remove(&self.number);
        self.stream.unanswered_bytes.fetch_sub(self.unanswered.1, Ordering::Relaxed);
        self.queue(Content::Close(None));
    }
}

/// A follower's end of a channel.
#[derive(Debug)]
pub(super) struct Answers {
    channel: u64,
    queue: UnboundedSender<Frame>,
}

impl Answers {
    pub(super) fn send(&self, answer: Bytes) {
        let _ = self.queue.send(Frame { channel: self.channel, content: Content::Data(answer) });
    }

    pub(super) fn close(self, outcome: Result<(), ServiceError>) {
        let content = Content::Close(outcome.err().map(|error| error.to_string()));
        let _ = self.queue.send(Frame { channel: self.channel, content });
    }
}

/// Drives a follower's end of a stream. `accept` starts serving a new channel.
pub(super) async fn serve(
    mut incoming: Incoming,
    outgoing: Outgoing,
    accept: impl Fn(TabletId, UnboundedReceiver<Bytes>, Answers) + Send + Sync,
) -> Result<(), NetError> {
    let (queue, frames) = unbounded_channel();
    let receive = async {
        let mut channels: BTreeMap<u64, UnboundedSender<Bytes>> = BTreeMap::new();
        loop {
            for Frame { channel, content } in receive_batch(&mut incoming).await? {
                match content {
                    Content::Open(group) => {
                        let (sender, appends) = unbounded_channel();
                        channels.insert(channel, sender);
                        accept(group, appends, Answers { channel, queue: queue.clone() });
                    }
                    Content::Data(append) => drop(channels.get(&channel).map(|it| it.send(append))),
                    Content::Close(_) => drop(channels.remove(&channel)),
                }
            }
        }
    };
    select(pin!(receive), pin!(send_batches(frames, outgoing))).await.factor_first().0
}

#[cfg(test)]
mod tests {
    use async_trait::async_trait;
    use meridian_truetime::{CostModel, World};

    use super::*;
    use crate::net::{Registry, Service, SimulatedNetwork, Topology};

    /// A fake follower that echoes every append, but closes the channel of tablet 0 with an error.
    struct Echo(Env);

    #[async_trait]
    impl Service for Echo {
        async fn call(&self, _: NodeId, _: Bytes) -> Result<Bytes, ServiceError> {
            Err(ServiceError::new("no calls"))
        }

        async fn stream(
            &self,
            _: NodeId,
            mut incoming: Incoming,
            outgoing: Outgoing,
        ) -> Result<(), ServiceError> {
            incoming.next().await;
            let accept =
                |group: TabletId, mut appends: UnboundedReceiver<Bytes>, answers: Answers| {
                    self.0.spawn(async move {
                        if group.get() == 0 {
                            return answers.close(Err(ServiceError::new("no replica")));
                        }
                        while let Some(append) = appends.recv().await {
                            answers.send(append);
                        }
                    });
                };
            serve(incoming, outgoing, accept).await.map_err(ServiceError::new)
        }
    }

    #[test]
    fn appends_of_many_groups_share_a_message_and_fail_separately() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let network = SimulatedNetwork::new(&world, Topology::load("one-region").unwrap());
            let region = Topology::load("one-region").unwrap().regions()[0].clone();
            let join = |number| {
                let (env, registry): (Env, _) = (world.node(number), Registry::new());
                registry.register("echo", Arc::new(Echo(Arc::clone(&env))));
                network.add_node(NodeId::new(number), &region, env, registry).unwrap()
            };
            let (transport, _peer) = (join(1), join(2));
            let streams = PeerStreams::new(world.node(1), transport, ("echo", Bytes::new()));
            let open = |group| streams.channel(NodeId::new(2), TabletId::new(group));
            let mut channels: Vec<Channel> = (0..50).map(open).collect();
            let refused = channels.remove(0).next().await;
            assert!(matches!(refused, Some(Err(NetError::Remote { .. }))), "{refused:?}");

            let sent = || network.links().iter().map(|link| link.messages).sum::<u64>();
            let before = sent();
            for (number, channel) in (0_u8..).zip(&mut channels) {
                channel.send(vec![number].into());
                channel.send(vec![number, 1].into());
            }
            for (number, channel) in (0_u8..).zip(&mut channels) {
                assert_eq!(channel.next().await, Some(Ok(vec![number].into())));
                assert_eq!(channel.next().await, Some(Ok(vec![number, 1].into())));
            }
            assert!(sent() - before <= 4, "{} messages for 98 appends", sent() - before);

            channels[0].send(vec![0; UNANSWERED_BYTES].into());
            let fits = |channel: &Channel| [1, SMALL_APPEND + 1].map(|size| channel.fits(size));
            assert_eq!([fits(&channels[0]), fits(&channels[1])], [[false; 2], [true, false]]);
            channels[0].next().await;
            assert_eq!(fits(&channels[0]), [true; 2]);
        });
    }
}
