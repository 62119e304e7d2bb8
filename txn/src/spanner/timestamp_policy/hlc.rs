//! Timestamps from hybrid logical clocks.
//!
//! Invariant: a commit is shown only once some node's hybrid clock has reached its timestamp. That is at
//! most the largest ε ahead of the true time, which bounds the
//! [uncertainty of a read](crate::gateway::uncertain_reads).

use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_truetime::{Env, EnvironmentExt, HybridClock, Timestamp, TrueTime, mutants};
use meridian_truetime_macros::async_impl;

use super::TimestampPolicy;
use crate::api::ClockStamp;
use crate::sync::lock;

/// A tablet adds nanoseconds to order its writes. A timestamp that is ahead by less than this counts as
/// a logical step of the clock.
const LOGICAL_STEPS: Duration = Duration::from_micros(1);

#[derive(Debug)]
pub(super) struct Hlc {
    env: Env,
    physical: Arc<dyn TrueTime>,
    clock: Mutex<HybridClock>,
}

impl Hlc {
    pub(super) fn new(env: Env, physical: Arc<dyn TrueTime>) -> Self {
        Self { env, physical, clock: Mutex::default() }
    }

    fn tick(&self) -> (Timestamp, HybridClock) {
        let (now, mut clock) = (self.physical.now(), lock(&self.clock));
        (clock.tick(now), *clock)
    }
}

#[async_impl]
impl TimestampPolicy for Hlc {
    fn now(&self) -> Timestamp {
        self.tick().0
    }

    /// Waits only if a lease or an internal write has pushed the timestamp beyond all clocks.
    async fn wait(&self, at: Timestamp) {
        while at.since(self.now()) >= LOGICAL_STEPS {
            self.env.sleep(at.since(self.physical.now().middle())).await;
        }
        lock(&self.clock).raise(at);
    }

    fn lead(&self) -> Option<Duration> {
        if mutants::is("limit-is-one-epsilon") {
            return Some(Duration::ZERO);
        }
        Some(self.tick().1.largest_epsilon() + LOGICAL_STEPS)
    }

    fn stamp(&self) -> ClockStamp {
        ClockStamp::Hybrid(self.tick().1)
    }

    fn observe(&self, stamp: ClockStamp) {
        if let ClockStamp::Hybrid(other) = stamp {
            let now = self.physical.now();
            lock(&self.clock).receive(other, now);
        }
    }
}
