//! Separate random streams, so that retries do not change which transactions are generated.

use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use async_trait::async_trait;

use crate::client::Environment;
use crate::rng::Chance;

/// An environment with the time of another one and its own random numbers.
#[derive(Debug)]
pub(super) struct Stream<'a> {
    time: &'a dyn Environment,
    chance: Mutex<Chance>,
    fixed_now: Option<Duration>,
}

impl<'a> Stream<'a> {
    pub fn new(time: &'a dyn Environment, seed: u64) -> Self {
        Self { time, chance: Mutex::new(Chance(seed)), fixed_now: None }
    }

    /// The same, with a clock that always shows `now`.
    pub fn at(self, now: Duration) -> Self {
        Self { fixed_now: Some(now), ..self }
    }
}

#[async_trait]
impl Environment for Stream<'_> {
    fn now(&self) -> Duration {
        self.fixed_now.unwrap_or_else(|| self.time.now())
    }

    async fn sleep(&self, duration: Duration) {
        self.time.sleep(duration).await;
    }

    fn random(&self) -> u64 {
        self.chance.lock().unwrap_or_else(PoisonError::into_inner).draw()
    }

    fn largest_epsilon(&self) -> Duration {
        self.time.largest_epsilon()
    }
}
