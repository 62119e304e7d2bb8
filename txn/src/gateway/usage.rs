//! Counts the requests and commits that a node makes for clients, for [balancing](crate::tablets::balance).

use std::sync::Mutex;
use std::time::Duration;

use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{Env, Moment};

use crate::sync::lock;
use crate::tablets::balance::demand::Usage;

/// Bounds the memory on a node that no controller asks.
const MAX_COUNTERS: usize = 10_000;

#[derive(Debug)]
pub(crate) struct UsageMeter {
    env: Env,
    usage: Mutex<Usage>,
    /// When the present period began, and the node's busy time by then.
    began: Mutex<(Moment, Duration)>,
}

impl UsageMeter {
    pub(super) fn new(env: Env) -> Self {
        let began = Mutex::new((env.moment(), env.busy_time()));
        Self { env, usage: Mutex::default(), began }
    }

    /// Counts a request to a tablet's leader, for a client that is connected to `gateway`.
    pub(super) fn count_request(&self, tablet: TabletId, gateway: NodeId) {
        let requests = &mut lock(&self.usage).requests;
        if requests.len() < MAX_COUNTERS {
            *requests.entry((tablet, gateway)).or_default() += 1;
        }
    }

    /// Counts a commit. Pairing the first tablet with each of the others is enough to connect them all.
    pub(crate) fn count_commit(&self, mut tablets: impl Iterator<Item = TabletId>) {
        let Some(first) = tablets.next() else { return };
        for other in tablets {
            let commits = &mut lock(&self.usage).commits;
            if commits.len() < MAX_COUNTERS {
                *commits.entry((first, other)).or_default() += 1;
            }
        }
    }

    /// The usage since the last call.
    pub(crate) fn take(&self) -> Usage {
        let (now, busy) = (self.env.moment(), self.env.busy_time());
        let (began, was_busy) = std::mem::replace(&mut *lock(&self.began), (now, busy));
        let counts = std::mem::take(&mut *lock(&self.usage));
        Usage { period: now.since(began), busy: busy.saturating_sub(was_busy), ..counts }
    }
}
