//! Deadlines and backoff for loops that repeat requests.

use std::sync::OnceLock;
use std::time::Duration;

use meridian_truetime::{EnvironmentExt, Moment};

use super::Node;
use crate::api::{Result, TxnError};

/// How long a gateway looks for a working leader. This is enough for several elections.
pub(crate) const RETRY_TIMEOUT: Duration = Duration::from_secs(12);

/// The first pause of exponential backoff.
pub(crate) const MIN_BACKOFF: Duration = Duration::from_millis(10);
/// The longest pause of exponential backoff.
pub(crate) const MAX_BACKOFF: Duration = Duration::from_millis(320);

/// The state of one retry loop.
pub(crate) struct Retry<'n> {
    node: &'n Node,
    began: Moment,
    timeout: Duration,
    /// Most loops succeed at once, and never need it.
    deadline: OnceLock<Moment>,
    backoff: Duration,
}

impl<'n> Retry<'n> {
    pub(crate) fn new(node: &'n Node, timeout: Duration) -> Self {
        Self {
            node,
            began: node.env().moment(),
            timeout,
            deadline: OnceLock::new(),
            backoff: MIN_BACKOFF,
        }
    }

    /// `began + timeout + 2 * allowance`. The allowance is the extra time that one request may need
    /// because of clock uncertainty and large messages.
    pub(crate) fn deadline(&self) -> Moment {
        let allowance = || self.node.uncertainty().allowance_since(self.began);
        *self.deadline.get_or_init(|| self.began.plus(self.timeout + allowance() * 2))
    }

    /// Sleeps before the next attempt. If that attempt would be past the deadline, returns `error`
    /// instead, with `NotLeader` converted to `Unavailable`.
    pub(crate) async fn pause(&self, pause: Duration, error: TxnError) -> Result<()> {
        if self.node.env().moment().plus(pause) > self.deadline() {
            let TxnError::NotLeader { tablet, .. } = error else { return Err(error) };
            return Err(TxnError::Unavailable { tablet, reason: "it has no leader".into() });
        }
        self.node.env().sleep(pause).await;
        Ok(())
    }

    /// As [`Self::pause`], with a pause that doubles with each call.
    pub(crate) async fn back_off(&mut self, error: TxnError) -> Result<()> {
        self.pause(self.backoff, error).await?;
        self.backoff = (self.backoff * 2).min(MAX_BACKOFF);
        Ok(())
    }
}
