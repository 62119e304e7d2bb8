//! TrueTime with commit wait (Corbett et al., *Spanner*, OSDI 2012, section 4.1.2).
//!
//! ```text
//!   earliest ├────── true time ──────┤ latest = s              the commit is requested
//!                                    earliest ├──────────┤     2ε later, s has passed on every clock
//! ```
//!
//! A transaction that begins after the acknowledgement reads a `latest` above `s` on any node, so it
//! commits above `s`. That holds only while every clock's error is within its ε. The wait overlaps with
//! replication, so a commit takes the longer of the two.

use std::sync::Arc;

use meridian_truetime::{Env, Timestamp, TrueTime, mutants, wait_until_after};
use meridian_truetime_macros::async_impl;

use super::TimestampPolicy;

#[derive(Debug)]
pub(super) struct CommitWait {
    pub(super) env: Env,
    pub(super) clock: Arc<dyn TrueTime>,
}

#[async_impl]
impl TimestampPolicy for CommitWait {
    fn now(&self) -> Timestamp {
        self.clock.now().latest
    }

    async fn wait(&self, at: Timestamp) {
        if !mutants::is("no-commit-wait") {
            wait_until_after(&*self.env, &*self.clock, at).await;
        }
    }
}
