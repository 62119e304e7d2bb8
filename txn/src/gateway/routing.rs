//! Request routing: finding the leader of a tablet, or a node with a copy of it, with retries.

use std::time::Duration;

use meridian_replication::TabletDescriptor;
use meridian_storage::{NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, Moment};
use serde::de::DeserializeOwned;

use super::Node;
use super::departures::Departure;
use super::engine::Route;
use super::rpc::{Effect, Rpc};
use super::search::Search;
use crate::api::TxnError;
use crate::tablets::map::{DirectoryRow, SYSTEM_TABLET};

/// How long a gateway looks for a leader that serves: several elections.
pub(crate) const PATIENCE: Duration = Duration::from_secs(12);

/// The first pause after every replica was asked in vain, and the longest.
pub(crate) const PAUSE: (Duration, Duration) =
    (Duration::from_millis(10), Duration::from_millis(320));

impl Node {
    pub(crate) async fn ask_leader<T: DeserializeOwned + Send>(
        &self,
        tablet: TabletId,
        request: impl Rpc,
        effect: Effect,
    ) -> Result<T, TxnError> {
        self.at_leader(tablet, |node| self.ask(node, tablet, request.clone(), effect)).await
    }

    /// Finds the leader of a tablet and makes `attempt` there. What certainly wasn't done
    /// ([`TxnError::NotLeader`], [`TxnError::TooFresh`], [`TxnError::Unavailable`],
    /// [`TxnError::Storage`], a replica that isn't there) is attempted again elsewhere, for several elections; any other error ends it.
    ///
    /// # Errors
    /// The attempt's last error.
    pub async fn at_leader<T, F, A>(&self, tablet: TabletId, mut attempt: A) -> Result<T, TxnError>
    where
        F: Future<Output = Result<T, TxnError>> + Send,
        A: FnMut(NodeId) -> F + Send,
    {
        if let Route::Copies(holders) = self.engine().route(tablet) {
            return self.at_copies(&holders, attempt).await;
        }
        let deadline = self.retry_deadline(PATIENCE);
        let mut search = Search::new(self.replicas_of(tablet).await?, self.leader_hint(tablet));
        loop {
            let node = search.node();
            let outcome = match self.departure(node) {
                Some(Departure::Closing) => {
                    Err(TxnError::Unavailable { tablet, reason: format!("{node} is stopping") })
                }
                _ => attempt(node).await,
            };
            let error = match outcome {
                Ok(done) => {
                    self.set_leader_hint(tablet, node);
                    return Ok(done);
                }
                Err(TxnError::Unknown { reason }) => {
                    // It doesn't answer: the next request begins elsewhere.
                    search.next();
                    self.set_leader_hint(tablet, search.node());
                    return Err(TxnError::Unknown { reason });
                }
                Err(TxnError::Moved { tablet, known }) => {
                    self.tablet_map().learn(known.iter().cloned().map(DirectoryRow::Live));
                    return Err(TxnError::Moved { tablet, known });
                }
                Err(error) => error,
            };
            let pause = match &error {
                TxnError::NotLeader { leader, .. } | TxnError::TooFresh { leader, .. } => {
                    search.redirected(*leader)
                }
                TxnError::Unavailable { .. } | TxnError::Storage(_) => search.next(),
                TxnError::NoSuchTablet { .. } => {
                    // The replica may not be opened yet, or the tablet may be gone.
                    search.replicas = self.replicas_of_refreshed(tablet).await?.voters;
                    search.next();
                    Some(search.next_round())
                }
                _ => return Err(error),
            };
            if let Some(pause) = pause {
                self.pause(pause, deadline, error).await?;
                // The replicas may have moved off nodes that no longer answer.
                if let Some(descriptor) = self.known_replicas(tablet) {
                    search.replicas = descriptor.voters;
                }
            }
        }
    }

    /// Makes an attempt at these nodes, which all have the same, until one succeeds.
    pub(crate) async fn at_copies<T, F, A>(
        &self,
        nodes: &[NodeId],
        mut attempt: A,
    ) -> Result<T, TxnError>
    where
        F: Future<Output = Result<T, TxnError>> + Send,
        A: FnMut(NodeId) -> F + Send,
    {
        let deadline = self.retry_deadline(PATIENCE);
        loop {
            let mut failed = TxnError::Internal("no node has the tablet".to_owned());
            for node in nodes {
                match attempt(*node).await {
                    Err(
                        error @ (TxnError::Unavailable { .. }
                        | TxnError::Unknown { .. }
                        | TxnError::Storage(_)
                        | TxnError::Damaged(_)),
                    ) => failed = error,
                    Err(TxnError::Moved { tablet, known }) => {
                        // Another request may have refreshed the map since this one was routed, so a
                        // map that agrees with the answer counts like one that changes now.
                        let map = self.tablet_map();
                        let before = map.get(tablet);
                        Box::pin(self.refresh_directory()).await?;
                        let has_taken_over = |other: &TabletDescriptor| {
                            other.id != tablet
                                && map.get(other.id).is_some_and(|it| it.range == other.range)
                        };
                        if before.is_none()
                            || map.get(tablet) != before
                            || known.iter().any(has_taken_over)
                        {
                            return Err(TxnError::Moved { tablet, known });
                        }
                        // Others may still have what this one has removed.
                        failed = TxnError::Moved { tablet, known };
                    }
                    outcome => return outcome,
                }
            }
            self.pause(PAUSE.0, deadline, failed).await?;
        }
    }

    /// When a loop that repeats requests gives up: after `patience`, plus the time that two
    /// requests may lose to the clocks' uncertainty.
    pub(crate) fn retry_deadline(&self, patience: Duration) -> Moment {
        self.env().moment().plus(patience + self.uncertainty().allowance() * 2)
    }

    pub(crate) async fn pause(
        &self,
        pause: Duration,
        deadline: Moment,
        error: TxnError,
    ) -> Result<(), TxnError> {
        if self.env().moment().plus(pause) > deadline {
            return Err(match error {
                TxnError::NotLeader { tablet, .. } => {
                    TxnError::Unavailable { tablet, reason: "it has no leader".into() }
                }
                error => error,
            });
        }
        self.env().sleep(pause).await;
        Ok(())
    }

    /// A tablet or group as this node knows it, without asking another.
    fn known_replicas(&self, tablet: TabletId) -> Option<TabletDescriptor> {
        match self.engine().route(tablet) {
            Route::Group(group) => Some(*group),
            Route::Leader | Route::Copies(_) => self.tablet_map().get(tablet),
        }
    }

    pub(super) async fn replicas_of(&self, tablet: TabletId) -> Result<TabletDescriptor, TxnError> {
        match self.tablet_map().get(tablet) {
            Some(descriptor) => Ok(descriptor),
            None => self.replicas_of_refreshed(tablet).await,
        }
    }

    async fn replicas_of_refreshed(&self, tablet: TabletId) -> Result<TabletDescriptor, TxnError> {
        if let Route::Group(group) = self.engine().route(tablet) {
            return Ok(*group);
        }
        if tablet != SYSTEM_TABLET {
            Box::pin(self.refresh_directory()).await?;
        }
        self.tablet_map().get(tablet).ok_or(TxnError::NoSuchTablet { tablet })
    }
}
