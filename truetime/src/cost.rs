//! What work costs in virtual time, beyond the prices of a [`CostModel`].

use std::time::Duration;

use crate::env::CostModel;
use crate::moment::Moment;
use crate::timestamp::nanos;

/// A node counts as busy for the share of about this time in which it worked.
const WINDOW: Duration = Duration::from_millis(100);

/// The most that idleness adds to one piece of work. The caches are warm after that time.
const WARM_UP: Duration = Duration::from_millis(10);

/// What work costs in virtual time. By default it is free.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct WorkCosts {
    /// The costs on a busy node.
    pub prices: CostModel,
    /// Finding the start of another key range within one read.
    pub seek: Duration,
    /// How much longer work takes on an idle node, whose threads sleep and whose caches are cold. It
    /// delays the work without occupying a core or the disk, and falls to zero as the node becomes busy.
    /// Its `cores` are ignored.
    pub idle: CostModel,
    /// The same for a seek.
    pub idle_seek: Duration,
}

/// How much of the recent past a node has spent on the kinds of work that have an idle cost.
#[derive(Debug)]
pub(crate) struct Activity {
    /// Nanoseconds of [`WINDOW`], as of `at`.
    busy: u128,
    at: Moment,
}

impl Activity {
    pub(crate) const IDLE: Self = Self { busy: 0, at: Moment::START };

    /// Records work that takes `price` on a busy node and `extra` more on an idle one. Returns the part of
    /// `extra` that it takes now.
    pub(crate) fn record(&mut self, now: Moment, price: Duration, extra: Duration) -> Duration {
        let [window, passed, price, extra] =
            [WINDOW, now.since(self.at), price, extra.min(WARM_UP)].map(|it| u128::from(nanos(it)));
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
        let idle = CostModel { statement: micros(400), ..CostModel::default() };
        let costs = WorkCosts { prices, seek: micros(3), idle, ..WorkCosts::default() };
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

    #[test]
    fn rows_seeks_and_log_writes_are_slower_on_an_idle_node() {
        let micros = Duration::from_micros;
        let prices =
            CostModel { row_written: micros(10), sync: micros(500), ..CostModel::default() };
        let idle = CostModel { row_written: micros(20), sync: micros(700), ..CostModel::default() };
        let costs = WorkCosts { prices, seek: micros(3), idle, idle_seek: micros(4) };
        World::run_virtual_with(Timestamp::MIN, 1, costs, |world| async move {
            let time = async |work: futures::future::BoxFuture<'static, ()>| {
                let began = world.moment();
                work.await;
                world.moment().since(began)
            };
            assert_eq!(time(world.node(1).work(Work::Write(10))).await, micros(300));
            assert_eq!(time(world.node(2).seek(10)).await, micros(70));
            let large = time(world.node(3).work(Work::Write(100_000))).await;
            assert_eq!(large, Duration::from_secs(1) + WARM_UP);
            // A follower runs no statements, but its log writes make it busy.
            let follower = world.node(4);
            assert_eq!(time(follower.work(Work::Sync)).await, micros(1_200));
            for _ in 0..1_000 {
                follower.work(Work::Sync).await;
            }
            assert!(time(follower.work(Work::Sync)).await < micros(520));
        });
    }
}
