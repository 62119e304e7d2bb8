//! The isolation level and the lock policy of a simulation.

use meridian_lab::checkers::Isolation as Level;
use meridian_server_node::options::{isolation, lock_policy};
use meridian_txn::{ConcurrencyOptions, Isolation, LockPolicy};
use rand::rngs::StdRng;
use rand::{RngExt, SeedableRng};

use super::plan::one_of;

/// Distinguishes the random sequence of these choices.
const STREAM: u64 = 0x6c6f_636b_7300_0000;

// The options of `meridian sim` for concurrency control.
#[expect(missing_docs, reason = "a doc comment would replace the command's help")]
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, clap::Args)]
#[non_exhaustive]
pub struct Concurrency {
    /// What the cluster's isolation levels mean: serializable or postgres [default: postgres with
    /// --level, else serializable]
    #[arg(long, value_name = "NAME", value_parser = isolation)]
    pub isolation: Option<Isolation>,
    /// The clients' level: read-committed, repeatable-read or serializable [default: chosen by the
    /// seed under postgres]
    #[arg(long, value_name = "LEVEL")]
    pub level: Option<Level>,
    /// `wait` or `wound_wait` [default: `wound_wait` in one seed of four]
    #[arg(long, value_name = "NAME", value_parser = lock_policy)]
    pub lock_policy: Option<LockPolicy>,
}

impl Concurrency {
    /// These options on a command line.
    #[must_use]
    pub fn arguments(self) -> Vec<String> {
        let arguments = [
            self.isolation.map(|it| format!("--isolation={}", it.name())),
            self.level.map(|it| format!("--level={}", it.sql().replace(' ', "-"))),
            self.lock_policy.map(|it| format!("--lock-policy={}", it.name())),
        ];
        arguments.into_iter().flatten().collect()
    }

    /// The cluster's options, and the level that clients request. The seed chooses what is not given.
    pub(super) fn draw(self, seed: u64) -> (ConcurrencyOptions, Option<Level>) {
        let rng = &mut StdRng::seed_from_u64(seed ^ STREAM);
        let policy = if rng.random_ratio(1, 4) { LockPolicy::WoundWait } else { LockPolicy::Wait };
        let mut options = ConcurrencyOptions::default();
        options.lock_policy = self.lock_policy.unwrap_or(policy);
        options.isolation =
            self.isolation.or(self.level.map(|_| Isolation::Postgres)).unwrap_or_default();
        let level = (options.isolation == Isolation::Postgres).then(|| one_of(rng, Level::ALL));
        (options, self.level.or(level))
    }

    /// The workloads whose invariants hold at a seed's level.
    #[must_use]
    pub fn workloads(self, seed: u64) -> Vec<&'static str> {
        meridian_lab::workloads::holding_at(self.draw(seed).1.unwrap_or(Level::Serializable))
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use super::*;

    #[test]
    fn seeds_vary_what_is_not_given() {
        let variants = |given: Concurrency| {
            let drawn = (0..100).map(|seed| given.draw(seed));
            drawn.map(|(it, level)| (it.lock_policy.name(), level)).collect::<BTreeSet<_>>().len()
        };
        let postgres =
            Concurrency { isolation: Some(Isolation::Postgres), ..Concurrency::default() };
        let (level, lock_policy) = (Some(Level::Snapshot), Some(LockPolicy::Wait));
        let fixed = Concurrency { isolation: None, level, lock_policy };
        assert_eq!([Concurrency::default(), postgres, fixed].map(variants), [2, 6, 1]);
        assert_eq!(fixed.draw(0).0.isolation, Isolation::Postgres);
        assert_eq!(fixed.arguments(), ["--level=repeatable-read", "--lock-policy=wait"]);
    }
}
