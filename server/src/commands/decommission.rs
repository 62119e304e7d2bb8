//! `meridian node decommission`: calls `meridian.decommission` until the node is removed.

use std::io;
use std::time::Duration;

use clap::Args;
use meridian_server_harness::clients::connector::{self};
use meridian_server_node::console::say;
use meridian_server_node::options::fresh_seed;
use meridian_truetime::{Env, EnvironmentExt, World};
use tokio_postgres::error::{DbError, SqlState};

use crate::address::Address;

/// Between two calls.
const PAUSE: Duration = Duration::from_secs(1);

/// The options of `meridian node decommission`.
#[derive(Clone, Debug, Args)]
#[command(after_help = connector::HELP)]
#[non_exhaustive]
pub struct DecommissionArgs {
    /// The node to remove
    #[arg(value_name = "ID", value_parser = clap::value_parser!(i64).range(1..))]
    pub node: i64,
    /// SQL address or URL of any running node
    #[arg(long, value_name = "HOST:PORT", default_value = "127.0.0.1:5433", value_parser = crate::address::server)]
    pub connect: Address,
}

/// Why a node is not known to be removed.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum DecommissionError {
    /// There is no connection to the server, or no longer.
    #[error("{address} can't be reached: {reason}")]
    Unreachable {
        /// Where.
        address: Address,
        /// Why.
        reason: String,
    },
    /// The server has answered with an error.
    #[error("{}", .0.message())]
    Refused(Box<DbError>),
    /// The terminal or the root certificate cannot be used.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl DecommissionError {
    /// What can be done about it.
    #[must_use]
    pub fn hint(&self) -> Option<&str> {
        match self {
            Self::Unreachable { .. } => {
                Some("Repeat the command with a running node's SQL address: --connect HOST:PORT.")
            }
            Self::Refused(error) => error.hint(),
            Self::Io(_) => None,
        }
    }
}

/// Waits until the node is removed, however long its replicas take to move.
///
/// # Errors
/// If the cluster refuses, or the server cannot be reached.
pub async fn run(args: DecommissionArgs) -> Result<(), DecommissionError> {
    let (env, node): (Env, _) = (World::real(fresh_seed()).node(0), args.node);
    let unreachable =
        |reason| DecommissionError::Unreachable { address: args.connect.clone(), reason };
    let client =
        args.connect.connect(&env, "meridian node decommission").await.map_err(unreachable)?;
    let mut has_waited = false;
    loop {
        let called = client.query_one("SELECT meridian.decommission($1)", &[&node]).await;
        let error = match called.and_then(|row| row.try_get::<_, bool>(0)) {
            Ok(is_new) => {
                let already = if is_new || has_waited { "" } else { " already" };
                return Ok(say(&format!("Node {node} was{already} removed from the cluster."))?);
            }
            Err(error) => error,
        };
        let Some(error) = error.as_db_error() else {
            return Err(unreachable(connector::reason(&error)));
        };
        let passing = [SqlState::CANNOT_CONNECT_NOW, SqlState::TRANSACTION_RESOLUTION_UNKNOWN];
        if !passing.contains(error.code()) {
            return Err(DecommissionError::Refused(Box::new(error.clone())));
        }
        say(error.detail().unwrap_or(error.message()))?;
        has_waited = true;
        env.sleep(PAUSE).await;
    }
}
