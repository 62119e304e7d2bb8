//! `--isolation` and `--lock-policy`, for the commands that configure a cluster.

use clap::Args;
use meridian_server_node::options::{isolation, lock_policy};
use meridian_txn::{ConcurrencyOptions, Isolation, LockPolicy};

#[expect(missing_docs, reason = "a doc comment would replace the command's help")]
#[derive(Clone, Copy, Debug, Default, Args)]
#[non_exhaustive]
pub struct ConcurrencyArgs {
    /// What SQL's isolation levels mean: `serializable` (the default) or `postgres`
    ///
    /// Under `serializable`, every level is serializable. Under `postgres`, the levels are
    /// PostgreSQL's, and the default level is READ COMMITTED.
    #[arg(long, value_name = "NAME", value_parser = isolation)]
    pub isolation: Option<Isolation>,
    /// How lock conflicts are resolved: `wait` (the default) or `wound_wait`
    ///
    /// Under `wait`, a transaction waits for the holder, and deadlocks are detected. Under
    /// `wound_wait`, it aborts a younger holder, as in Spanner.
    #[arg(long, value_name = "NAME", value_parser = lock_policy)]
    pub lock_policy: Option<LockPolicy>,
}

impl ConcurrencyArgs {
    /// Overrides the options whose flags were given.
    pub fn apply(self, options: &mut ConcurrencyOptions) {
        options.isolation = self.isolation.unwrap_or(options.isolation);
        options.lock_policy = self.lock_policy.unwrap_or(options.lock_policy);
    }
}
