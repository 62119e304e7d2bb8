//! `meridian lab check`: tests the consistency of a running database.
//!
//! It runs the simulator's workloads over the wire and in real time, on Meridian or any other
//! server that speaks PostgreSQL's protocol. The user may stop nodes and cut links meanwhile. It
//! detects anomalies of PostgreSQL at READ COMMITTED within seconds.

use std::io;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::{Arg, ArgMatches, Args, Command, ValueEnum};
use futures::future::join_all;
use meridian_lab::checkers::{self, Isolation, Level, Order};
use meridian_lab::workloads::recorder::Pace;
use meridian_lab::workloads::trial::{Trial, Verdict, save};
use meridian_lab::workloads::{self, bank};
use meridian_lab::{ClientError, Database, Environment};
use meridian_server_harness::clients::connector::{self, Connector};
use meridian_server_harness::clients::wire::WireDatabase;
use meridian_server_harness::clients::{ClientTime, NodeTime};
use meridian_server_node::console::say;
use meridian_server_node::options::{duration, fresh_seed};
use meridian_truetime::{Env, World};

use crate::address::Address;
use crate::table::table;

/// The serializable promises. [`CheckLevels`] has the weaker ones.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Promise {
    /// Equivalent to some serial order
    Serializable,
    /// Serializable in an order that agrees with each session's: Meridian with `two_phase`
    Session,
    /// Serializable in an order that agrees with real time: Meridian with `commit_wait`
    #[default]
    Strict,
}

impl From<Promise> for Level {
    fn from(promise: Promise) -> Self {
        match promise {
            Promise::Serializable => Self::Serializable,
            Promise::Session => Self::StrongSession,
            Promise::Strict => Self::StrictSerializable,
        }
    }
}

/// The options of `meridian lab check`.
#[derive(Clone, Debug, Args)]
#[command(after_help = connector::HELP)]
pub struct CheckArgs {
    /// Servers that sessions connect to in turn: the nodes of a cluster, or another database
    #[arg(long, value_name = "HOST:PORT,...", default_value = "127.0.0.1:5433",
          value_delimiter = ',', value_parser = crate::address::server)]
    pub connect: Vec<Address>,
    /// User name
    #[arg(long, value_name = "NAME", env = "PGUSER", default_value = "meridian")]
    pub user: String,
    /// Database name
    #[arg(long, value_name = "NAME", default_value = "meridian")]
    pub database: String,
    /// Workloads to run concurrently [default: all that hold under the promise, except constraints,
    /// definitions and dependencies]
    #[arg(long, value_name = "NAME,...", value_delimiter = ',')]
    pub workloads: Option<Vec<String>>,
    /// Number of clients of each workload
    #[arg(long, value_name = "N", default_value_t = 3)]
    pub clients: u32,
    /// Duration of the run
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub duration: Duration,
    /// Isolation level to check
    #[arg(long, value_name = "LEVEL", value_enum, default_value_t)]
    pub promise: Promise,
    /// Drop the workloads' tables first, if an earlier run has left them
    #[arg(long)]
    pub replace: bool,
    /// Write the clients' histories into this folder: JSON lines, and EDN where Jepsen has the
    /// workload
    #[arg(long, value_name = "DIR")]
    pub histories: Option<PathBuf>,
}

/// The isolation levels of a check. They extend [`CheckArgs`], whose released fields cannot grow.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct CheckLevels {
    /// Replaces [`CheckArgs::promise`].
    pub promise: Option<checkers::Promise>,
    /// The level that sessions request, if not the server's default.
    pub sessions: Option<Isolation>,
}

impl CheckLevels {
    /// Adds `--level` to the command, and lets `--promise` take every promise.
    pub(crate) fn augment(command: Command) -> Command {
        let order = |text: &str| {
            text.parse().map(|promise: checkers::Promise| match promise.order {
                Order::None => Promise::Serializable,
                Order::Session => Promise::Session,
                _ => Promise::Strict,
            })
        };
        let promise = "What to check: read-committed, snapshot or serializable, with the order none, \
                       session, per-key or real-time. `session` (Meridian with two_phase) and `strict` are \
                       short for serializable:session and serializable:real-time";
        let level = "Level that the sessions request: read-committed, repeatable-read or \
                     serializable [default: the server's]";
        let level = Arg::new("level").long("level").value_name("LEVEL").help(level);
        command
            .mut_arg("promise", |it| {
                it.value_name("LEVEL[:ORDER]").value_parser(order).help(promise)
            })
            .arg(level.value_parser(str::parse::<Isolation>))
    }

    pub(crate) fn from_matches(matches: &ArgMatches) -> Self {
        let promise =
            matches.get_raw("promise").and_then(|mut it| it.next()?.to_str()?.parse().ok());
        Self { promise, sessions: matches.get_one("level").copied() }
    }
}

/// Why there is no good verdict.
#[derive(Debug, thiserror::Error)]
pub enum CheckError {
    /// Something was violated.
    #[error("{0} violations")]
    Violated(usize),
    /// There is no such workload.
    #[error("there is no workload {0:?}; there are {all}", all = workloads::all().join(", "))]
    Workload(String),
    /// The tables can't be created, or not be read in the end.
    #[error("{what}: {error}")]
    Statement {
        /// What was tried.
        what: String,
        /// What the server says.
        error: ClientError,
    },
    /// The terminal or a file doesn't work.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl CheckError {
    /// What can be done about it.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Statement { error, .. } if error.sqlstate == "42P07" => {
                Some("An earlier run may have left it; --replace drops it, with all its rows.")
            }
            _ => None,
        }
    }
}

/// The largest uncertainty that the server's clocks declare; zero if it is not Meridian.
async fn largest_epsilon(database: &WireDatabase) -> Duration {
    let millis = async {
        let mut client = database.connect().await.ok()?;
        let reply = client.execute("SELECT max(epsilon_ms) FROM meridian.clocks").await.ok()?;
        reply.rows.first()?.first()?.as_ref()?.parse::<f64>().ok()
    };
    Duration::try_from_secs_f64(millis.await.unwrap_or_default() / 1e3).unwrap_or_default()
}

/// Runs the workloads and judges what came of them.
///
/// # Errors
/// [`CheckError`].
pub async fn run(args: CheckArgs) -> Result<(), CheckError> {
    run_with(args, CheckLevels::default()).await
}

/// [`run`] at any isolation level.
///
/// # Errors
/// [`CheckError`].
pub async fn run_with(args: CheckArgs, levels: CheckLevels) -> Result<(), CheckError> {
    let promise = levels.promise.unwrap_or_else(|| Level::from(args.promise).into());
    let seed = fresh_seed();
    let env: Env = World::real(seed).node(0);
    let time = NodeTime(Arc::clone(&env));
    let servers = args.connect.iter().map(|address| {
        let mut server = address.config();
        server.user(server.get_user().unwrap_or(&args.user).to_owned());
        server
            .dbname(server.get_dbname().unwrap_or(&args.database).to_owned())
            .application_name("meridian lab");
        if let Some(level) = levels.sessions {
            let (given, level) =
                (server.get_options().unwrap_or_default(), level.sql().replace(' ', "\\ "));
            server.options(format!("{given} -c default_transaction_isolation={level}").trim());
        }
        server
    });
    let database =
        WireDatabase::new(env, servers.collect()).with_connector(Connector::from_environment()?);
    let time = ClientTime { time, largest_epsilon: largest_epsilon(&database).await };
    let names = args.workloads.clone().unwrap_or_else(|| {
        let holding = workloads::holding_at(promise.isolation);
        workloads::defaults()
            .into_iter()
            .filter(|it| holding.contains(it))
            .map(Into::into)
            .collect()
    });
    let trial = |name: &String| {
        workloads::named(name, seed).ok_or_else(|| CheckError::Workload(name.clone()))
    };
    let trials: Vec<Arc<dyn Trial>> = names.iter().map(trial).collect::<Result<_, _>>()?;
    for trial in &trials {
        prepare(&database, &**trial, args.replace).await?;
    }
    if args.replace {
        // Reads of the past must not reach the tables of the earlier run.
        time.sleep(bank::LOOKS_BACK + 4 * time.largest_epsilon).await;
    }
    eprintln!("{} for {:?} ...", names.join(", "), args.duration);
    let until = time.now() + args.duration;
    let pace = Pace { until, think: Duration::from_millis(20), stay: 12 };
    let clients = trials.iter().flat_map(|trial| (0..args.clients).map(move |_| trial));
    join_all(clients.map(|trial| trial.client(&database, &time, pace))).await;
    let mut summary = table();
    summary.set_header(["workload", "ok", "failed", "unknown", "violations", "permitted"]);
    let mut violated = 0;
    for trial in &trials {
        let ended = trial.finish(&database, &time).await;
        ended.map_err(|error| CheckError::Statement { what: trial.name().to_owned(), error })?;
        if let Some(folder) = &args.histories {
            save(&**trial, folder, trial.name())?;
        }
        let (Verdict { ok, failed, unknown, violations, .. }, permitted) = trial.check(promise);
        for violation in &violations {
            say(&format!("{}: {violation}\n", trial.name()))?;
        }
        violated += violations.len();
        let counts = [ok, failed, unknown, violations.len()].map(|count| count.to_string());
        summary
            .add_row([&[trial.name().to_owned()][..], &counts, &[permitted.to_string()]].concat());
    }
    say(&summary.to_string())?;
    if violated == 0 { Ok(()) } else { Err(CheckError::Violated(violated)) }
}

/// Creates a workload's tables, in several tablets where the server has such things.
async fn prepare(
    database: &WireDatabase,
    trial: &dyn Trial,
    replace: bool,
) -> Result<(), CheckError> {
    let failed = |what: &str, error| CheckError::Statement { what: what.to_owned(), error };
    let mut client = database.connect().await.map_err(|error| failed("no session", error))?;
    let schema = trial.schema();
    let tables = schema.iter().rev().filter_map(|sql| sql.strip_prefix("CREATE TABLE "));
    for table in tables.filter(|_| replace) {
        let name = table.split(' ').next().unwrap_or_default();
        let drop = format!("DROP TABLE IF EXISTS {name}");
        client.execute(&drop).await.map_err(|error| failed(&drop, error))?;
    }
    for sql in schema {
        client.execute(&sql).await.map_err(|error| failed(&sql, error))?;
    }
    for (table, key) in trial.splits() {
        let split = client.execute(&format!("SELECT meridian.split('{table}', {key})")).await;
        // Not every server is Meridian.
        if split.is_err_and(|error| ["3F000", "42883"].contains(&error.sqlstate.as_str())) {
            break;
        }
    }
    Ok(())
}
