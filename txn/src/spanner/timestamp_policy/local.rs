//! Timestamps from each node's own clock, whose uncertainty is ignored.

use std::sync::Arc;
use std::time::Duration;

use meridian_truetime::{Env, EnvironmentExt, Timestamp, TrueTime};
use meridian_truetime_macros::async_impl;

use super::TimestampPolicy;

#[derive(Debug)]
pub(super) struct Local {
    pub(super) env: Env,
    pub(super) clock: Arc<dyn TrueTime>,
}

#[async_impl]
impl TimestampPolicy for Local {
    fn now(&self) -> Timestamp {
        self.clock.now().middle()
    }

    /// Normally this does not wait. A new leader's timestamps can be ahead of its clock, though, and
    /// readers would miss such a commit until their clocks reached it.
    async fn wait(&self, at: Timestamp) {
        loop {
            match at.since(self.now()) {
                Duration::ZERO => return,
                ahead => self.env.sleep(ahead).await,
            }
        }
    }

    fn participants_wait(&self) -> bool {
        false
    }
}
