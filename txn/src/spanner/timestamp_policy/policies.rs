//! Chooses the timestamp policy of a transaction.

use std::sync::Arc;

use meridian_truetime::{Env, Timestamp, TrueTime};

use super::{TimestampPolicy, commit_wait, hlc, local, oracle};
use crate::api::{CommitProtocol, TimestampSource};

/// The policies of one node. Internal writes always use commit wait.
#[derive(Debug)]
pub(crate) struct Policies {
    commit_wait: commit_wait::CommitWait,
    /// The cluster's only policy without commit wait.
    pub(crate) other: Box<dyn TimestampPolicy>,
    /// Whether all transactions use `other`.
    is_cluster_wide: bool,
}

impl Policies {
    pub(crate) fn new(
        fixed: Option<TimestampSource>,
        env: &Env,
        clock: &Arc<dyn TrueTime>,
    ) -> Self {
        let commit_wait =
            commit_wait::CommitWait { env: Arc::clone(env), clock: Arc::clone(clock) };
        let (env, clock) = (Arc::clone(env), Arc::clone(clock));
        let other: Box<dyn TimestampPolicy> = match fixed {
            Some(TimestampSource::Hlc) => Box::new(hlc::Hlc::new(env, clock)),
            Some(TimestampSource::Oracle) => Box::new(oracle::OracleClient::new(env, clock)),
            _ => Box::new(local::Local { env, clock }),
        };
        Self { commit_wait, other, is_cluster_wide: fixed.is_some() }
    }

    /// The policy that a request or a log entry names.
    pub(crate) fn of(&self, protocol: CommitProtocol) -> &dyn TimestampPolicy {
        if protocol == CommitProtocol::TwoPhase { &*self.other } else { &self.commit_wait }
    }

    /// A bound on the commits that were acknowledged before now, if a snapshot could lie below them.
    pub(crate) fn uncertain_up_to(&self) -> Option<Timestamp> {
        self.other.lead().map(|lead| self.commit_wait.now().plus(lead))
    }

    /// Waits until no node can choose a timestamp at or below `at`. Without commit wait, a timestamp
    /// can lie ε behind the true time.
    pub(crate) async fn await_past(&self, at: Timestamp) {
        let lag = self.other.lead().unwrap_or_else(|| self.commit_wait.clock.now().epsilon());
        self.commit_wait.wait(at.plus(lag)).await;
    }

    /// Waits until no node can miss a change of the catalog. Catalog leases end by TrueTime, and a
    /// snapshot does not check whether its catalog is uncertain.
    pub(crate) async fn await_catalog_change(&self, at: Timestamp) {
        if self.is_cluster_wide {
            self.commit_wait.wait(at.plus(self.other.lead().unwrap_or_default())).await;
        }
    }
}
