//! A leader's access to its Raft log and its leader lease. Proposals and lease checks fail once the
//! leader's term has ended.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use meridian_replication::{ProposeError, Submitted};
use meridian_truetime::{EnvironmentExt, Timestamp};

use crate::api::{Result, TxnError, decode, encode};
use crate::spanner::command::{Command, Outcome};
use crate::spanner::tablet::context::TabletContext;

/// How long `Term::reserve` waits for the leader lease, plus a margin for clock uncertainty.
const LEASE_TIMEOUT: Duration = Duration::from_secs(2);
/// How often `Term::reserve` checks the leader lease while it waits.
const LEASE_POLL: Duration = Duration::from_millis(5);

/// A command that was handed to Raft, which may have refused it already.
pub(crate) type Proposal = Result<Submitted, ProposeError>;

/// One Raft term in which this replica is the leader.
#[derive(Debug)]
pub(crate) struct Term {
    context: Arc<TabletContext>,
    pub(crate) number: u64,
    /// Held from the choice of a timestamp until its entry is proposed, so that the timestamps that
    /// this leader assigns appear in the log in order. A commit timestamp that another tablet chose
    /// as coordinator may appear out of order.
    pub(crate) log_order: tokio::sync::Mutex<()>,
}

impl Term {
    pub(super) fn new(context: Arc<TabletContext>, number: u64) -> Self {
        Self { context, number, log_order: tokio::sync::Mutex::default() }
    }

    /// Ensures that the leader lease covers both the present and `at`, so that later leaders assign
    /// only timestamps above `at` (Spanner, section 4.1.2). Waits briefly for a renewal if needed.
    /// Returns the leader lease's expiry.
    pub(crate) async fn reserve(&self, at: Timestamp) -> Result<Timestamp> {
        let context @ TabletContext { replica, env, .. } = &*self.context;
        let mut began = None;
        loop {
            if let Some(expiry) = replica.reserve(self.number, at) {
                return Ok(expiry);
            }
            if replica.leader_term() != Some(self.number) {
                return Err(context.redirect());
            }
            if let Some(to) = replica.transfer_target(self.number) {
                return Err(context.not_leader(Some(to)));
            }
            let now = env.moment();
            if now.since(*began.get_or_insert(now)) > LEASE_TIMEOUT + context.uncertainty.margin() {
                return Err(
                    context.unavailable("its leader has no lease, or none that lasts so long")
                );
            }
            env.sleep(LEASE_POLL).await;
        }
    }

    /// Appends a command to the log, without waiting for its replication.
    pub(crate) async fn propose(&self, command: &Command) -> Result<Proposal> {
        Ok(self.context.replica.submit(self.number, encode(command)?.into()).await)
    }

    /// Proposes a command, and waits until it is applied.
    pub(crate) async fn replicate(&self, command: &Command) -> Outcome {
        self.outcome(self.propose(command).await?).await
    }

    /// Waits until a proposal is applied. An error may come from Raft or from the state machine.
    pub(crate) async fn outcome(&self, proposal: Proposal) -> Outcome {
        self.applied(proposal).await?
    }

    /// Waits until a proposal is applied. The outer error comes from Raft, the inner from the state machine.
    pub(crate) async fn applied(&self, proposal: Proposal) -> Result<Outcome> {
        let submitted = proposal.map_err(|error| self.translate(error))?;
        let _span = self.context.majority_span();
        decode(&submitted.outcome().await.map_err(|error| self.translate(error))?)
    }

    fn translate(&self, error: ProposeError) -> TxnError {
        let context = &self.context;
        let reason = match error {
            ProposeError::NotLeader { leader } => return context.not_leader(leader),
            ProposeError::Unknown(reason) => reason,
        };
        // Raft reports an unknown outcome for proposals that are pending when the replica stops. If
        // it stopped because the tablet was dropped or merged away, the outcome is known: entries
        // are applied in order, so a pending one came after the drop or merge, and had no effect.
        let is_closed = context.machine.state().is_some_and(|state| state.retired)
            || context.is_absorbed.load(Ordering::Acquire);
        if is_closed && *context.serving_term.borrow() == Some(self.number) {
            return TxnError::NoSuchTablet { tablet: context.id };
        }
        TxnError::Unknown { reason }
    }
}
