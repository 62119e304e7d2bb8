//! Checks that no statement waits forever.
//!
//! The workloads' clients have no timeout, because one that gave up would break a deadlock that the
//! cluster has missed.

use std::pin::pin;
use std::sync::{Mutex, PoisonError};
use std::time::Duration;

use meridian_truetime::{Env, EnvironmentExt, Moment};

#[derive(Debug)]
pub(super) struct Watchdog {
    /// How long a statement may wait in a cluster without faults.
    limit: Duration,
    /// When the faults ended; `None` while they last.
    healed: Mutex<Option<Moment>>,
    hangs: Mutex<Vec<String>>,
}

impl Watchdog {
    pub fn new(limit: Duration) -> Self {
        Self { limit, healed: Mutex::new(Some(Moment::START)), hangs: Mutex::default() }
    }

    /// Runs faults, during which statements may wait for any time.
    pub async fn excuse<T>(&self, env: &Env, faults: impl Future<Output = T>) -> T {
        let set = |healed| *self.healed.lock().unwrap_or_else(PoisonError::into_inner) = healed;
        set(None);
        let result = faults.await;
        set(Some(env.moment()));
        result
    }

    /// Runs a statement. If it hangs, records that and returns `None`.
    pub async fn watch<T: Send>(
        &self,
        env: &Env,
        sql: &str,
        statement: impl Future<Output = T> + Send,
    ) -> Option<T> {
        let (mut statement, mut left) = (pin!(statement), self.limit);
        while !left.is_zero() {
            if let Ok(result) = env.timeout(left, &mut statement).await {
                return Some(result);
            }
            let healed = *self.healed.lock().unwrap_or_else(PoisonError::into_inner);
            left =
                healed.map_or(self.limit, |at| self.limit.saturating_sub(env.moment().since(at)));
        }
        let hang = format!("a statement still waits after {:?} without faults: {sql}", self.limit);
        self.hangs.lock().unwrap_or_else(PoisonError::into_inner).push(hang);
        None
    }

    /// Describes each statement that has hung.
    pub fn hangs(&self) -> Vec<String> {
        self.hangs.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

#[cfg(test)]
mod tests {
    use meridian_truetime::{CostModel, World};

    use super::*;

    #[test]
    fn only_the_wait_after_the_faults_counts() {
        World::run_virtual(1, CostModel::default(), |world| async move {
            let env: Env = world.node(1);
            let watchdog = Watchdog::new(Duration::from_secs(10));
            let sleep = |seconds| env.sleep(Duration::from_secs(seconds));
            let ((), slow, hung) = futures::join!(
                watchdog.excuse(&env, sleep(25)),
                watchdog.watch(&env, "slow", sleep(34)),
                watchdog.watch(&env, "hung", sleep(36)),
            );
            assert_eq!((slow, hung, watchdog.hangs().len()), (Some(()), None, 1));
        });
    }
}
