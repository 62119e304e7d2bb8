//! `meridian node recover` and `meridian node recommission`, which call their SQL functions.

use clap::{Args, Subcommand};
use meridian_server_harness::clients::connector;
use meridian_server_node::console::say;
use meridian_server_node::options::fresh_seed;
use meridian_truetime::{Env, World};
use tokio_postgres::Client;
use tokio_postgres::error::SqlState;

use super::decommission::DecommissionError;
use crate::address::{Address, server};

/// The subcommands of `meridian node` that repair a cluster or a mistake.
#[derive(Debug, Subcommand)]
#[non_exhaustive]
pub enum RepairCommand {
    /// Cancel the decommissioning of a node
    Recommission(RecommissionArgs),
    /// Continue without lost nodes that had the majority of some tablets; this can lose writes
    Recover(RecoverArgs),
}

/// The options of `meridian node recommission`.
#[derive(Debug, Args)]
#[command(after_help = connector::HELP)]
pub struct RecommissionArgs {
    /// The node to keep
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i64).range(1..))]
    node: i64,
    /// SQL address or URL of any running node
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5433", value_parser = server)]
    connect: Address,
}

/// The options of `meridian node recover`.
#[derive(Debug, Args)]
#[command(after_help = connector::HELP)]
pub struct RecoverArgs {
    /// The nodes that will never run again
    #[arg(long, value_name = "ID,...", value_delimiter = ',', required = true)]
    lost: Vec<u64>,
    /// Remove them. Without this, the command only shows what may be lost
    #[arg(long)]
    accept_data_loss: bool,
    /// SQL address or URL of any running node
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5433", value_parser = server)]
    connect: Address,
}

/// Runs one of the commands.
///
/// # Errors
/// If the cluster refuses, or the server cannot be reached.
pub async fn run(command: RepairCommand) -> Result<(), DecommissionError> {
    let env: Env = World::real(fresh_seed()).node(0);
    let (RepairCommand::Recommission(RecommissionArgs { connect, .. })
    | RepairCommand::Recover(RecoverArgs { connect, .. })) = &command;
    let client = connect.connect(&env, "meridian node").await;
    let client = client
        .map_err(|reason| DecommissionError::Unreachable { address: connect.clone(), reason })?;
    match &command {
        RepairCommand::Recover(args) => recover(&client, args).await,
        RepairCommand::Recommission(RecommissionArgs { node, .. }) => {
            let row = client.query_one("SELECT meridian.recommission($1)", &[node]).await;
            let was_leaving =
                row.and_then(|row| row.try_get(0)).map_err(|error| failed(connect, &error))?;
            let outcome =
                if was_leaving { "stays in the cluster" } else { "was not being decommissioned" };
            Ok(say(&format!("Node {node} {outcome}."))?)
        }
    }
}

async fn recover(client: &Client, args: &RecoverArgs) -> Result<(), DecommissionError> {
    let lost: Vec<String> = args.lost.iter().map(ToString::to_string).collect();
    let call = async |accepts: bool| {
        let called =
            client.execute("SELECT meridian.recover_quorum($1, $2)", &[&lost, &accepts]).await;
        called.map(drop).map_err(|error| failed(&args.connect, &error))
    };
    match call(false).await {
        Err(DecommissionError::Refused(plan))
            if *plan.code() == SqlState::OBJECT_NOT_IN_PREREQUISITE_STATE =>
        {
            say(plan.detail().unwrap_or_default())?;
        }
        other => return other,
    }
    if !args.accept_data_loss {
        return Ok(say(
            "\nNothing was changed. If these nodes will never run again, add --accept-data-loss.",
        )?);
    }
    call(true).await?;
    Ok(say(&format!(
        "\nRemoved from the cluster: {}. Add new nodes, and check the tables.",
        lost.join(", ")
    ))?)
}

fn failed(address: &Address, error: &tokio_postgres::Error) -> DecommissionError {
    match error.as_db_error() {
        Some(error) => DecommissionError::Refused(Box::new(error.clone())),
        None => DecommissionError::Unreachable {
            address: address.clone(),
            reason: connector::reason(error),
        },
    }
}
