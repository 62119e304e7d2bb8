//! Time and randomness for workloads.

use std::sync::Arc;
use std::time::Duration;

use meridian_lab::Environment;
use meridian_truetime::{Env, EnvironmentExt, Moment};
use meridian_truetime_macros::async_impl;

/// A node's time and chance, for a workload.
#[derive(Clone, Debug)]
pub struct NodeTime(pub Env);

#[async_impl]
impl Environment for NodeTime {
    fn now(&self) -> Duration {
        self.0.moment().since(Moment::START)
    }

    async fn sleep(&self, duration: Duration) {
        Arc::clone(&self.0).sleep(duration).await;
    }

    fn random(&self) -> u64 {
        self.0.random()
    }
}

/// A client's time and randomness, where the largest clock uncertainty is known.
#[derive(Debug)]
pub struct ClientTime {
    /// The client's environment.
    pub time: NodeTime,
    /// The largest ε of any node.
    pub largest_epsilon: Duration,
}

#[async_impl]
impl Environment for ClientTime {
    fn now(&self) -> Duration {
        self.time.now()
    }

    async fn sleep(&self, duration: Duration) {
        self.time.sleep(duration).await;
    }

    fn random(&self) -> u64 {
        self.time.random()
    }

    fn largest_epsilon(&self) -> Duration {
        self.largest_epsilon.max(self.time.largest_epsilon())
    }
}
