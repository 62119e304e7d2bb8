//! What work costs in virtual time, beyond the prices of a [`CostModel`].

use std::time::Duration;

use crate::env::CostModel;
use crate::moment::Moment;
use crate::timestamp::nanos;

/// A node counts as busy for the share of about this time in which it ran statements.
const WINDOW: Duration = Duration::from_millis(100);

/// What work costs in virtual time. By default it is free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkCosts {
    /// The costs on a busy node.
    pub prices: CostModel,
    /// Finding the start of another key range within one read.
    pub seek: Duration,
    /// How much longer a statement takes on an idle node, whose threads sleep and whose caches are cold. It
    /// delays the statement without occupying a core, and falls to zero as the node becomes busy.
    pub idle_statement: Duration,
}

/// How much of the recent past a node has spent on statements.
#[derive(Debug)]
pub(crate) struct Activity {
    /// Nanoseconds of [`WINDOW`], as of `at`.
    busy: u128,
    at: Moment,
}

impl Activity {
    pub(crate) const IDLE: Self = Self { busy: 0, at: Moment::START };

    /// Records a statement, and returns its part of [`WorkCosts::idle_statement`].
    pub(crate) fn statement(&mut self, now: Moment, costs: &WorkCosts) -> Duration {
        let [window, passed, price, extra] =
            [WINDOW, now.since(self.at), costs.prices.statement, costs.idle_statement]
                .map(|it| u128::from(nanos(it)));
        // Integers give the same result on all machines, which an exponential decay might not.
        let busy = self.busy * window / (window + passed);
        (self.busy, self.at) = ((busy + price + extra).min(window), now);
        Duration::from_nanos(u64::try_from(extra * (window - busy) / window).unwrap_or(u64::MAX))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{Environment, EnvironmentExt, Timestamp, Work, World};

    #[test]
    fn statements_are_slower_on_an_idle_node_than_on_a_busy_one() {
        let micros = Duration::from_micros;
        let prices = CostModel { statement: micros(50), ..CostModel::default() };
        let costs = WorkCosts { prices, seek: micros(3), idle_statement: micros(400) };
        World::run_virtual_with(Timestamp::MIN, 1, costs, |world| async move {
            let env = world.node(1);
            let time = async |work| {
                let began = env.moment();
                match work {
                    Some(work) => env.work(work).await,
                    None => env.seek(10).await,
                }
                env.moment().since(began)
            };
            assert_eq!(time(Some(Work::Statement)).await, micros(450));
            assert_eq!(time(None).await, micros(30));
            assert_eq!(env.busy_time() * 2, micros(80));
            for _ in 0..2_000 {
                env.work(Work::Statement).await;
            }
            assert!(time(Some(Work::Statement)).await < micros(55));
            env.sleep(Duration::from_secs(10)).await;
            assert!(time(Some(Work::Statement)).await > micros(440));
        });
    }
}
