//! `meridian start`: one node of a real cluster, with its console if one is configured.

use meridian_server_console::{Collector, Console, HttpListener};
use meridian_server_node::process::config::StartConfig;
use meridian_server_node::process::{self, Monitored, RunOptions, StartError};
use tokio::runtime::Handle;

/// Runs a node until it is told to stop. `join` is the address of a member that is to add it.
///
/// # Errors
/// If it cannot start, or must stop.
pub async fn run(
    config: StartConfig,
    join: Option<String>,
    computing: Handle,
) -> Result<(), StartError> {
    let mut options = RunOptions::default();
    options.join = join;
    run_with(config, options, computing).await
}

/// The same with all options.
///
/// # Errors
/// If it cannot start, or must stop.
pub async fn run_with(
    config: StartConfig,
    options: RunOptions,
    computing: Handle,
) -> Result<(), StartError> {
    let Some(address) = config.http.clone() else {
        return process::run_with(config, options, computing, |_| None).await;
    };
    let listener = HttpListener::bind(&address).await;
    let listener = listener.map_err(|error| StartError::Listen {
        address: address.clone(),
        whom: "the console",
        error,
    })?;
    if config.security.is_none() && !listener.is_loopback() {
        eprintln!(
            "WARNING: anyone who can reach {address} can see this cluster's tablets, locked keys and metrics."
        );
    }
    let own = config.own().into_iter().flat_map(|own| [Some(&own.address), own.sql.as_ref()]);
    let listener = own.flatten().fold(listener, |listener, address| listener.also_named(address));
    let number = config.id.get();
    let protocol = options.concurrency.protocol.unwrap_or(config.protocol.into());
    process::run_with(config, options, computing, |monitored| {
        let Monitored { world, nodes, security, stopping, .. } = monitored;
        let collector = Collector::install_for(&world, &[number], protocol);
        Some(Console::of_node(&world, collector, nodes, security).start(listener, stopping))
    })
    .await
}
