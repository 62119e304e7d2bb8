//! The options of `meridian sim` that the released [`SimArgs`](super::SimArgs) cannot hold.

use clap::error::ErrorKind;
use clap::parser::ValueSource;
use clap::{ArgMatches, Args, Command, FromArgMatches};
use meridian_server_harness::simulation::Concurrency;
use meridian_server_node::options::preset;
use meridian_txn::Protocol;

use crate::concurrency_args::ConcurrencyArgs;

/// The flags of [`ConcurrencyArgs`] that override a protocol's mechanisms.
const MECHANISMS: [&str; 3] = ["timestamps", "concurrency", "commit"];

/// The protocols, the isolation level and the lock policy of simulations.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct SimOptions {
    /// Replaces [`SimArgs::protocol`](super::SimArgs::protocol).
    pub protocols: Vec<Protocol>,
    /// The isolation level and the lock policy.
    pub concurrency: Concurrency,
}

impl SimOptions {
    pub(crate) fn augment(command: Command) -> Command {
        let cluster = ConcurrencyArgs::augment_args(Command::default());
        let flags = cluster.get_arguments().filter(|it| MECHANISMS.contains(&it.get_id().as_str()));
        Concurrency::augment_args(ConcurrencyArgs::accept_presets(command).args(flags))
    }

    pub(crate) fn from_matches(matches: &ArgMatches) -> Result<Self, clap::Error> {
        let overrides = ConcurrencyArgs::from_arg_matches(matches)?;
        let mut names: Vec<_> = matches.get_raw("protocol").into_iter().flatten().collect();
        // Without `--protocol`, the flags change the default protocol, as they do for a cluster.
        if matches.value_source("protocol") == Some(ValueSource::DefaultValue)
            && MECHANISMS.iter().any(|it| matches.contains_id(it))
        {
            names.truncate(1);
        }
        let protocols =
            names.iter().map(|name| overrides.protocol(preset(&name.to_string_lossy())?));
        let protocols = protocols
            .collect::<Result<_, _>>()
            .map_err(|why| clap::Error::raw(ErrorKind::ArgumentConflict, why + "\n"))?;
        Ok(Self { protocols, concurrency: Concurrency::from_arg_matches(matches)? })
    }
}
