//! Request deduplication: an idempotency cache for requests that must not take effect twice.
//!
//! A network may deliver a request twice (`meridian_replication::net`). A write that was carried out
//! would conflict with its copy, and if the copy's answer came first, the gateway would take the
//! write for undone and do it again. So such requests are numbered, and a copy gets the answer of
//! the original.
//!
//! Answers are kept only for a while. For each sender the node also keeps the highest number that
//! it has forgotten, and refuses anything up to it with an unknown outcome. A late copy therefore
//! never runs, however late it is. Nothing needs to be on disk, because a copy reaches only the
//! process that received the original.

use std::collections::{BTreeMap, VecDeque};
use std::sync::Mutex;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use meridian_truetime::{Moment, mutants};
use serde::{Deserialize, Serialize};
use tokio::sync::watch;

use crate::sync::lock;

/// How long an answer is kept.
const LASTS: Duration = Duration::from_secs(30);

/// How many answers are kept.
const MOST: usize = 1 << 14;

/// Identifies a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct RequestId {
    /// Drawn at random whenever a node starts.
    sender: u64,
    /// Increases with every request of that sender.
    number: u64,
}

/// Numbers a node's own requests and recognizes copies of others'.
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
    /// The highest forgotten number of each sender.
    forgotten: BTreeMap<u64, u64>,
}

/// What to do with a request.
pub(crate) enum Turn {
    /// Carry it out and publish the answer.
    First(watch::Sender<Option<Bytes>>),
    /// Wait for the answer; it never comes if the original has none.
    Copy(watch::Receiver<Option<Bytes>>),
    /// It may have been carried out before. Do nothing, and report an unknown outcome.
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

    pub(crate) fn begin(&self, id: RequestId, now: Moment) -> Turn {
        let mut received = lock(&self.received);
        if let Some(answer) = received.answers.get(&id).filter(|_| !mutants::is("done-twice")) {
            return Turn::Copy(answer.clone());
        }
        if received.forgotten.get(&id.sender).is_some_and(|highest| id.number <= *highest) {
            return Turn::Forgotten;
        }
        while received.order.len() >= MOST
            || received.order.front().is_some_and(|(at, _)| now.since(*at) > LASTS)
        {
            let Some((_, old)) = received.order.pop_front() else { break };
            received.answers.remove(&old);
            let highest = received.forgotten.entry(old.sender).or_default();
            *highest = old.number.max(*highest);
        }
        let (tell, answer) = watch::channel(None);
        received.answers.insert(id, answer);
        received.order.push_back((now, id));
        Turn::First(tell)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_copy_gets_the_answer_of_the_original() {
        let (once, id) = (Deduplicator::new(1), Deduplicator::new(2).next_id());
        let Turn::First(tell) = once.begin(id, Moment::START) else { panic!("it is new") };
        tell.send_replace(Some(Bytes::from_static(b"done")));
        let Turn::Copy(answer) = once.begin(id, Moment::START) else { panic!("it has begun") };
        assert_eq!(answer.borrow().as_deref(), Some(&b"done"[..]));
        assert!(matches!(
            once.begin(Deduplicator::new(3).next_id(), Moment::START),
            Turn::First(_)
        ));
    }

    #[test]
    fn a_copy_does_not_run_after_its_original_is_forgotten() {
        for (wait, others) in [(LASTS * 2, 1), (Duration::ZERO, 2 * MOST)] {
            let (once, sender, other) =
                (Deduplicator::new(1), Deduplicator::new(2), Deduplicator::new(3));
            let (id, later) = (sender.next_id(), Moment::START.plus(wait));
            once.begin(id, Moment::START);
            for _ in 0..others {
                assert!(matches!(once.begin(other.next_id(), later), Turn::First(_)));
            }
            assert!(matches!(once.begin(id, later), Turn::Forgotten));
            assert!(matches!(once.begin(sender.next_id(), later), Turn::First(_)));
            assert!(once.received.lock().expect("unharmed").answers.len() <= MOST);
        }
    }
}
