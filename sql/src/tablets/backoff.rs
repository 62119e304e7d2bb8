//! Exponential backoff between retries after conflicts.

use std::sync::Arc;
use std::time::Duration;

use meridian_truetime::{Env, EnvironmentExt, Moment};

use super::Tablets;

/// For how long, and so often at least: what takes long itself has its chance, too.
const PATIENCE: Duration = Duration::from_secs(10);
const ATTEMPTS: u32 = 3;
/// The first pause, and the longest.
const PAUSE: (Duration, Duration) = (Duration::from_millis(1), Duration::from_millis(200));

/// The pauses between attempts.
#[derive(Debug)]
pub(crate) struct Backoff {
    env: Env,
    deadline: Moment,
    pause: Duration,
    attempts: u32,
}

impl Backoff {
    pub(crate) fn new(tablets: &dyn Tablets) -> Self {
        let env = tablets.env();
        // Competing transactions hold their locks during commit wait.
        let deadline = env.moment().plus(PATIENCE + tablets.clock_margin() * 4);
        Self { env: Arc::clone(env), deadline, pause: PAUSE.0, attempts: 1 }
    }

    /// Waits a while; false if it has been long enough.
    pub(crate) async fn pause(&mut self) -> bool {
        if self.attempts >= ATTEMPTS && self.env.moment().plus(self.pause) > self.deadline {
            return false;
        }
        self.attempts += 1;
        // A random part keeps two statements from meeting again and again.
        let jitter = u32::try_from(self.env.random() % 1_000).unwrap_or(0);
        self.env.sleep(self.pause / 2 + self.pause * jitter / 1_000).await;
        self.pause = (self.pause * 2).min(PAUSE.1);
        true
    }
}
