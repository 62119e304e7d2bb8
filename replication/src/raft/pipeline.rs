//! Pipelines the appends of one leader to one follower.
//!
//! Requests are sent without waiting for the responses to earlier ones, so a commit costs one round
//! trip however many are in flight. A request normally uses the group's channel in the [stream that
//! all groups share](super::peer_stream). If it would exceed the channel's limit on unanswered
//! bytes, it uses a separate stream, the group's *own stream*. The route changes only when nothing
//! is in flight, which keeps the requests in order.
//!
//! A [congested](super::spares::Ranking::is_congested) follower is the exception. Further appends would
//! only queue there, so the pipeline waits for a response and then sends their entries together.
//!
//! A *commit notice* is an append without entries, which only updates the commit index.

use std::collections::VecDeque;
use std::pin::pin;

use bytes::Bytes;
use futures::future::{BoxFuture, Either, select};
use futures::{Stream, StreamExt};
use meridian_truetime::Moment;
use openraft::raft::{AppendEntriesRequest, AppendResult};

use super::commit_notice::AppendTimes;
use super::connection::{Connection, broken, received};
use super::group::Group;
use super::messages::{AppendResponse, StreamHeader};
use super::mutex::lock;
use super::peer_stream::Channel;
use super::types::{LogId, RaftTypes, RpcError};
use crate::codec::encode;
use crate::net::{Incoming, NetError, Outgoing};

/// The maximum number of appends in flight. This is enough for one entry and one commit notice per
/// millisecond at a round trip of 500 ms.
const MAX_IN_FLIGHT: usize = 1_024;

/// A congested follower gets no further append while this many entries of small appends are unacknowledged.
const CONGESTION_WINDOW: usize = 4;

/// A larger append is not timed, and does not make the next one wait for a [slot](super::spares).
const SMALL_APPEND: usize = 64 << 10;

type Request = Box<AppendEntriesRequest<RaftTypes>>;
type Answer = Result<AppendResult<RaftTypes>, RpcError>;

enum Event {
    Answer(Answer),
    /// The follower's node does not answer heartbeats.
    Silence(RpcError),
    Request(Request),
    /// A commit notice was delayed in case an append would carry the commit index instead. None
    /// came in time, so the notice must be sent.
    NoticeDue,
    End,
}

/// The two routes to a follower: a channel in the shared stream, and the group's own stream. Each
/// is opened on first use.
#[derive(Default)]
struct Routes {
    shared: Option<Channel>,
    own: Option<(Outgoing, Incoming)>,
    uses_own: bool,
}

impl Routes {
    async fn next(&mut self) -> Option<Result<Bytes, NetError>> {
        match self.uses_own {
            true => self.own.as_mut()?.1.next().await,
            false => self.shared.as_mut()?.next().await,
        }
    }
}

/// Appends on their way to one follower.
pub(super) struct Pipeline<'c, S> {
    connection: &'c Connection,
    input: Option<S>,
    routes: Routes,
    /// The unanswered requests. Each small append has the time at which it was sent, and its number of
    /// entries. Responses arrive in request order.
    in_flight: VecDeque<Option<(Moment, usize)>>,
    /// The sum of those numbers.
    unacknowledged: usize,
    /// For a spare, the timer until which no request is taken from `input`. openraft then puts all new
    /// entries into one request.
    slot: Option<BoxFuture<'static, ()>>,
    /// A request that does not fit into the channel, and is sent on the group's own stream once
    /// nothing is in flight.
    overflow: Option<Bytes>,
    appends: AppendTimes,
    /// A commit notice that is delayed because the next append may make it unnecessary, and the
    /// timer that ends the delay.
    notice: Option<(Request, BoxFuture<'static, ()>)>,
}

impl<'c, S> Pipeline<'c, S>
where
    S: Stream<Item = AppendEntriesRequest<RaftTypes>> + Unpin,
{
    pub(super) fn new(connection: &'c Connection, input: S) -> Self {
        Self {
            connection,
            input: Some(input),
            routes: Routes::default(),
            in_flight: VecDeque::new(),
            unacknowledged: 0,
            slot: None,
            overflow: None,
            appends: AppendTimes::default(),
            notice: None,
        }
    }

    /// Sends requests until the next response arrives, and returns that response. Returns `None`
    /// once openraft's stream of requests (`input`) has ended and nothing is left to send or
    /// receive.
    pub(super) async fn next(&mut self) -> Option<Answer> {
        if self.in_flight.is_empty()
            && let Some(message) = self.overflow.take()
            && let Err(error) = self.send_on_own_stream(message).await
        {
            return Some(Err(error));
        }
        let mut silence = self.connection.silence();
        while self.input.is_some() || !self.in_flight.is_empty() || self.notice.is_some() {
            let request = match self.event(&mut silence).await {
                Event::Answer(answer) => {
                    self.on_answer(&answer);
                    return Some(answer);
                }
                Event::Silence(error) => {
                    self.routes.shared.iter().for_each(Channel::abandon_stream);
                    return Some(Err(error));
                }
                Event::Request(request) => {
                    if let Some(matched) = self.matched(&request) {
                        return Some(Ok(Ok(Some(matched))));
                    }
                    self.unless_held_back(request)
                }
                Event::NoticeDue => self.notice.take().map(|(notice, _)| notice),
                Event::End => {
                    self.input = None;
                    self.notice.take().map(|(notice, _)| notice)
                }
            };
            let Some(request) = request else { continue };
            if self.in_flight.is_empty() {
                silence = self.connection.silence();
            }
            if let Err(error) = self.send(&request).await {
                return Some(Err(error));
            }
        }
        None
    }

    fn on_answer(&mut self, answer: &Answer) {
        let Connection { group, peers, target, .. } = self.connection;
        let sent = self.in_flight.pop_front().flatten();
        self.unacknowledged -= sent.map_or(0, |(_, entries)| entries);
        if let Ok(Ok(Some(matched))) = answer {
            lock(&group.spares).on_acknowledged(*target, matched.index);
            if let Some((sent, _)) = sent {
                lock(&peers.ranking).record(*target, group.env.moment().since(sent));
            }
        }
    }

    fn may_send(&self) -> bool {
        let Connection { peers, target, .. } = self.connection;
        self.in_flight.len() < MAX_IN_FLIGHT
            && self.overflow.is_none()
            && (self.unacknowledged < CONGESTION_WINDOW
                || !lock(&peers.ranking).is_congested(*target))
    }

    async fn event(&mut self, silence: &mut BoxFuture<'static, RpcError>) -> Event {
        let may_send = self.may_send();
        let input = self.input.as_mut().filter(|_| may_send);
        let due = self.notice.as_mut().map(|(_, due)| due);
        let slot = &mut self.slot;
        let send = async {
            if let Some(timer) = slot {
                timer.await;
                *slot = None;
            }
            match select(pin!(or_never(input.map(StreamExt::next))), pin!(or_never(due))).await {
                Either::Left((Some(request), _)) => Event::Request(Box::new(request)),
                Either::Left((None, _)) => Event::End,
                Either::Right(_) => Event::NoticeDue,
            }
        };
        let receive = async {
            match select(pin!(self.routes.next()), silence).await {
                Either::Left((answer, _)) => Event::Answer(
                    received::<AppendResponse>(answer).map(|it| it.map_err(Into::into)),
                ),
                Either::Right((error, _)) => Event::Silence(error),
            }
        };
        let receive = or_never((!self.in_flight.is_empty()).then_some(receive));
        select(pin!(receive), pin!(send)).await.factor_first().0
    }

    /// Returns the request if it should be sent now. A commit notice in a busy group may be delayed
    /// in `self.notice` instead. Any notice that was delayed earlier is dropped, because `request`
    /// also carries the commit index.
    fn unless_held_back(&mut self, request: Request) -> Option<Request> {
        let Group { env, machine, .. } = &*self.connection.group;
        self.notice = None;
        if !request.entries.is_empty() {
            self.appends.record(env.moment());
        } else if machine.followers_may_lag()
            && let Some(due) = self.appends.hold_until(env.moment())
        {
            self.notice = Some((request, env.sleep_until(due)));
            return None;
        }
        Some(request)
    }

    /// Returns the last entry of `request` that the follower already had when it voted for this
    /// leader (see [`vote_cache`](super::vote_cache)). The caller then acknowledges that entry to
    /// openraft without sending the request. `None` means that the request must be sent.
    fn matched(&self, request: &Request) -> Option<LogId> {
        let Connection { group, target, .. } = self.connection;
        let last = request.entries.last()?.log_id;
        let matched = group.votes.matched(*target, &request.vote)?;
        // Respond from the cache only when no request is in flight, so that responses stay in
        // order.
        (self.in_flight.is_empty() && request.prev_log_id < Some(matched))
            .then_some(last.min(matched))
    }

    async fn send(&mut self, request: &Request) -> Result<(), RpcError> {
        let message = encode(request).map_err(|error| broken(&error))?;
        let Connection { group, target, .. } = self.connection;
        let open = || self.connection.peers.channel(*target, group.id);
        let channel = self.routes.shared.get_or_insert_with(open);
        let fits = channel.fits(message.len());
        let uses_own = if self.in_flight.is_empty() { !fits } else { self.routes.uses_own };
        if uses_own {
            return self.send_on_own_stream(message).await;
        }
        if fits {
            let is_small = !request.entries.is_empty() && message.len() <= SMALL_APPEND;
            channel.send(message);
            self.routes.uses_own = false;
            let sent = is_small.then(|| group.env.moment());
            let entries = request.entries.len();
            self.in_flight.push_back(sent.map(|at| (at, entries)));
            self.unacknowledged += sent.map_or(0, |_| entries);
            let slot = sent
                .filter(|_| group.machine.followers_may_lag())
                .and_then(|now| lock(&group.spares).next_slot(*target, now));
            self.slot = slot.map(|slot| group.env.sleep_until(slot));
        } else {
            self.overflow = Some(message);
        }
        Ok(())
    }

    async fn send_on_own_stream(&mut self, message: Bytes) -> Result<(), RpcError> {
        let group = self.connection.group.id;
        let (outgoing, _) = match &mut self.routes.own {
            Some(own) => own,
            unopened => {
                unopened.insert(self.connection.open(&StreamHeader::Append { group }).await?)
            }
        };
        self.connection.send(outgoing, message).await?;
        self.routes.uses_own = true;
        self.in_flight.push_back(None);
        Ok(())
    }
}

async fn or_never<F: Future>(future: Option<F>) -> F::Output {
    match future {
        Some(future) => future.await,
        None => std::future::pending().await,
    }
}
