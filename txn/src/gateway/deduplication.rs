//! Request deduplication: an idempotency cache for requests that must not take effect twice.
//!
//! The network may deliver a request twice (`meridian_replication::net`). The duplicate of a
//! successful write would fail with a conflict. If the gateway received that failure first, it
//! would retry a write that has already committed. Such requests are therefore numbered, and a
//! duplicate gets the original's response.
//!
//! Responses are kept for a limited time. For each sender, the node remembers the highest evicted
//! number, and reports an unknown outcome for any uncached request at or below that number. A late
//! duplicate therefore never runs. The cache need not survive a restart, because the network
//! delivers a duplicate only to the process that received the original.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use meridian_truetime::{Moment, mutants};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::sync::lock;

/// How long a response stays in the cache, unless the cache fills up first.
const RETENTION: Duration = Duration::from_secs(30);

/// The maximum number of cached responses.
const CAPACITY: usize = 1 << 14;

/// Identifies a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RequestId {
    /// Identifies the sending process. A node chooses a new random value each time it starts.
    sender: u64,
    /// Increases with every request of that sender.
    number: u64,
}

/// Numbers this node's requests, and detects duplicates among those of other nodes.
#[derive(Debug)]
pub(crate) struct Deduplicator {
    sender: u64,
    next: AtomicU64,
    received: Mutex<Received>,
}

#[derive(Debug, Default)]
struct Received {
    answers: BTreeMap<RequestId, watch::Receiver<Option<Bytes>>>,
    order: VecDeque<(Moment, RequestId)>,
    /// For each sender, the highest request number whose response was evicted.
    forgotten: BTreeMap<u64, u64>,
}

/// What to do with a request.
pub(crate) enum Lookup {
    /// The request is new: execute it, and publish the response here.
    First(watch::Sender<Option<Bytes>>),
    /// The request is a duplicate: wait for the original's response. The channel closes if the
    /// original ends without a response.
    Duplicate(watch::Receiver<Option<Bytes>>),
    /// The request is not cached, and its number is at or below an evicted number of the same
    /// sender, so it may be a duplicate. It is not executed, and its outcome is reported as
    /// unknown.
    Forgotten,
}

impl Deduplicator {
    pub(crate) fn new(sender: u64) -> Self {
        Self { sender, next: AtomicU64::new(0), received: Mutex::default() }
    }

    /// The identity of this node's next request.
    pub(crate) fn next_id(&self) -> RequestId {
        RequestId { sender: self.sender, number: self.next.fetch_add(1, Ordering::Relaxed) }
    }

    pub(crate) fn begin(&self, id: RequestId, now: Moment) -> Lookup {
        let mut received = lock(&self.received);
        if let Some(answer) = received.answers.get(&id).filter(|_| !mutants::is("done-twice")) {
            return Lookup::Duplicate(answer.clone());
        }
        if received.forgotten.get(&id.sender).is_some_and(|highest| id.number <= *highest) {
            return Lookup::Forgotten;
        }
        while received.order.len() >= CAPACITY
            || received.order.front().is_some_and(|(at, _)| now.since(*at) > RETENTION)
        {
            let Some((_, old)) = received.order.pop_front() else { break };
            received.answers.remove(&old);
            let highest = received.forgotten.entry(old.sender).or_default();
            *highest = old.number.max(*highest);
        }
        let (respond, answer) = watch::channel(None);
        received.answers.insert(id, answer);
        received.order.push_back((now, id));
        Lookup::First(respond)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_gets_the_answer_of_the_original() {
        let (cache, id) = (Deduplicator::new(1), Deduplicator::new(2).next_id());
        let Lookup::First(respond) = cache.begin(id, Moment::START) else { panic!("it is new") };
        respond.send_replace(Some(Bytes::from_static(b"done")));
        let Lookup::Duplicate(answer) = cache.begin(id, Moment::START) else {
            panic!("it has begun")
        };
        assert_eq!(answer.borrow().as_deref(), Some(&b"done"[..]));
        assert!(matches!(
            cache.begin(Deduplicator::new(3).next_id(), Moment::START),
            Lookup::First(_)
        ));
    }

    #[test]
    fn a_copy_does_not_run_after_its_original_is_forgotten() {
        for (wait, others) in [(RETENTION * 2, 1), (Duration::ZERO, 2 * CAPACITY)] {
            let (cache, sender, other) =
                (Deduplicator::new(1), Deduplicator::new(2), Deduplicator::new(3));
            let (id, later) = (sender.next_id(), Moment::START.plus(wait));
            cache.begin(id, Moment::START);
            for _ in 0..others {
                assert!(matches!(cache.begin(other.next_id(), later), Lookup::First(_)));
            }
            assert!(matches!(cache.begin(id, later), Lookup::Forgotten));
            assert!(matches!(cache.begin(sender.next_id(), later), Lookup::First(_)));
            assert!(cache.received.lock().expect("unharmed").answers.len() <= CAPACITY);
        }
    }
}
