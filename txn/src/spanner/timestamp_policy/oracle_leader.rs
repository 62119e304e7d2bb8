//! The [oracle](super::oracle) itself.

use meridian_truetime::{EnvironmentExt, Timestamp, mutants};

use super::oracle::STEP;
use crate::api::Result;
use crate::failpoints;
use crate::spanner::leader::Leader;
use crate::sync::lock;

/// At the system tablet's leader: issues a timestamp. The leader lease covers it, so the next leader
/// starts above it without a log entry.
pub(crate) async fn issue(leader: &Leader) -> Result<Timestamp> {
    let now = leader.context.clock.now();
    let at = {
        let mut last = lock(&leader.last_issued);
        let previous = if mutants::is("oracle-goes-back") { Timestamp::MIN } else { *last };
        *last = previous.plus(STEP).max(now.latest);
        *last
    };
    leader.term.reserve(at).await?;
    leader.context.env.reach(failpoints::ISSUES).await;
    Ok(at)
}
