//! Timestamps from an oracle, which is the system tablet's leader.
//!
//! Invariant: a commit is shown only once everything that the oracle issues later is above its timestamp.

use std::sync::{Arc, Mutex};
use std::time::Duration;

use meridian_truetime::{Env, Timestamp, TrueTime, mutants, wait_until_after};
use meridian_truetime_macros::async_impl;

use super::TimestampPolicy;
use crate::api::{ClockStamp, Result};
use crate::gateway::Node;
use crate::gateway::routing::ask_leader;
use crate::gateway::rpc::Effect;
use crate::spanner::requests::Request;
use crate::sync::lock;
use crate::tablets::map::SYSTEM_TABLET;

/// The least distance between two issued timestamps. Tablets use the nanoseconds between them to order
/// their writes.
pub(super) const STEP: Duration = Duration::from_micros(1);

/// What one node knows of the oracle.
#[derive(Debug)]
pub(super) struct OracleClient {
    env: Env,
    clock: Arc<dyn TrueTime>,
    /// The highest issued timestamp that this node has heard of.
    issued: Mutex<Timestamp>,
}

impl OracleClient {
    pub(super) fn new(env: Env, clock: Arc<dyn TrueTime>) -> Self {
        Self { env, clock, issued: Mutex::default() }
    }

    fn issued(&self) -> Timestamp {
        *lock(&self.issued)
    }
}

#[async_impl]
impl TimestampPolicy for OracleClient {
    fn now(&self) -> Timestamp {
        self.issued().max(self.clock.now().earliest)
    }

    async fn synchronize(&self, node: &Node) -> Result<Timestamp> {
        if mutants::is("oracle-timestamp-cached") && !self.clock.after(self.issued()) {
            return Ok(self.issued());
        }
        let at = ask_leader(node, SYSTEM_TABLET, Request::Timestamp, Effect::Repeatable).await?;
        self.observe(ClockStamp::Issued(at));
        Ok(at)
    }

    /// A timestamp that has not come from the oracle, but from a lease or an internal write, needs commit wait.
    async fn wait(&self, at: Timestamp) {
        if at >= self.issued().plus(STEP) && !mutants::is("commit-above-oracle") {
            wait_until_after(&*self.env, &*self.clock, at).await;
        }
    }

    fn stamp(&self) -> ClockStamp {
        ClockStamp::Issued(self.issued())
    }

    fn observe(&self, stamp: ClockStamp) {
        if let ClockStamp::Issued(at) = stamp {
            let mut issued = lock(&self.issued);
            *issued = at.max(*issued);
        }
    }
}
