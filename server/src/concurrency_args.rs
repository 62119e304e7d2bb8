//! The protocol's settings, `--isolation` and `--lock-policy`, for the commands that configure a cluster.

use clap::{ArgMatches, Args, Command, FromArgMatches};
use meridian_server_node::options::{
    commit_method, concurrency_method, isolation, lock_policy, preset, timestamps,
};
use meridian_txn::{
    CommitMethod, CommitProtocol, ConcurrencyMethod, ConcurrencyOptions, Isolation, LockPolicy,
    Protocol, TimestampSource,
};

#[expect(missing_docs, reason = "a doc comment would replace the command's help")]
#[derive(Clone, Copy, Debug, Default, Args)]
#[non_exhaustive]
pub struct ConcurrencyArgs {
    /// The value of `--protocol`, whose released field cannot hold every preset.
    #[arg(skip)]
    preset: Option<Protocol>,
    /// Overrides the protocol's source of timestamps: `truetime`, `local`, `hlc` or `oracle`
    #[arg(long, value_name = "NAME", value_parser = timestamps)]
    timestamps: Option<TimestampSource>,
    /// Overrides the protocol's concurrency control: `locking` or `optimistic`
    #[arg(long, value_name = "NAME", value_parser = concurrency_method)]
    concurrency: Option<ConcurrencyMethod>,
    /// Overrides the protocol's atomic commit: `2pc` or `parallel`
    #[arg(long, value_name = "NAME", value_parser = commit_method)]
    commit: Option<CommitMethod>,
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
    /// Lets a command's `--protocol` name any preset, which [`Self::from_matches`] then keeps.
    pub(crate) fn accept_presets(command: Command) -> Command {
        let parser = |name: &str| preset(name).map(CommitProtocol::from);
        command.mut_arg("protocol", |arg| arg.value_parser(parser))
    }

    pub(crate) fn from_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let names = matches.try_get_raw("protocol").ok().flatten();
        let preset = names.and_then(|mut names| Protocol::named(names.next()?.to_str()?));
        Ok(Self { preset, ..Self::from_arg_matches(matches)? })
    }

    /// The protocol that the flags select, or why it is not supported.
    pub(crate) fn protocol(self, default: Protocol) -> Result<Protocol, String> {
        self.preset.unwrap_or(default).with(self.timestamps, self.concurrency, self.commit)
    }

    /// Overrides the options whose flags were given.
    ///
    /// # Errors
    /// The reason why the combination is not supported.
    pub fn apply(self, options: &mut ConcurrencyOptions) -> Result<(), String> {
        options.protocol = Some(self.protocol(options.protocol.unwrap_or_default())?);
        options.isolation = self.isolation.unwrap_or(options.isolation);
        options.lock_policy = self.lock_policy.unwrap_or(options.lock_policy);
        Ok(())
    }
}
