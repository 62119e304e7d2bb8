//! `meridian workload`: benchmarks on any server that speaks PostgreSQL's protocol, in real time.

mod gateways;

use std::io;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use clap::{Args, Subcommand, ValueEnum};
use futures::future::join_all;
use meridian_lab::benchmarks::smallbank::SmallBank;
use meridian_lab::benchmarks::tpcb::{ACCOUNTS, Tpcb};
use meridian_lab::benchmarks::tpcc::{
    CONDITIONS, MOST_PER_WAREHOUSE, Queue, ResponseTime, Sizes, TERMINALS, Tpcc, findings,
    procedures,
};
use meridian_lab::benchmarks::ycsb::{Distribution, Mix, THETA, Ycsb};
use meridian_lab::benchmarks::{
    Benchmark, Crowd, Latencies, Measured, Seat, Tally, Terminal, Terminals, Window, drive,
};
use meridian_lab::{ClientError, Environment, Reply};
use meridian_server_harness::clients::connector::{self, Connector};
use meridian_server_harness::clients::wire::WireDatabase;
use meridian_server_harness::clients::{NodeTime, conninfo};
use meridian_server_node::console::say;
use meridian_server_node::options::{duration, fresh_seed};
use meridian_truetime::{Env, World};
use serde::de::value::Error as ValueError;
use serde::de::{DeserializeOwned, IntoDeserializer};
use tokio_postgres::Config;

use crate::table::{right_align, table};

/// The benchmarks.
#[derive(Debug, Subcommand)]
pub enum WorkloadCommand {
    /// TPC-C: the orders of a wholesale supplier
    #[command(subcommand)]
    Tpcc(TpccCommand),
    /// TPC-B, as in pgbench: deposits at the branches of a bank
    #[command(subcommand)]
    Tpcb(SimpleCommand<TpcbSizes, NoChoice>),
    /// YCSB: reads and writes of single rows
    #[command(subcommand)]
    Ycsb(SimpleCommand<RowSizes, YcsbChoice>),
    /// Customers with a savings and a checking account
    #[command(subcommand)]
    Smallbank(SimpleCommand<RowSizes, SmallbankChoice>),
}

/// What can be done with TPC-C.
#[derive(Debug, Subcommand)]
pub enum TpccCommand {
    /// Create the tables and load them
    Init(InitArgs),
    /// Run the terminals and measure
    #[command(name = "run")]
    RunTerminals {
        /// Where, for how long, and in which form.
        #[command(flatten)]
        args: RunArgs,
        /// Number of terminals of each warehouse
        #[arg(long, value_name = "N", default_value_t = TERMINALS, conflicts_with = "no_wait",
              value_parser = clap::value_parser!(u64).range(1..=10_000))]
        terminals: u64,
    },
    /// [`Self::RunTerminals`] with the specified ten terminals, for callers of [`run`].
    #[command(skip)]
    Run(RunArgs),
    /// Check the consistency conditions
    Check(ServerArgs),
}

/// What can be done with the other benchmarks.
#[derive(Debug, Subcommand)]
pub enum SimpleCommand<S: Args, C: Args> {
    /// Create the tables and load them
    Init {
        /// How much.
        #[command(flatten)]
        sizes: S,
        /// Where to, and how.
        #[command(flatten)]
        loading: LoadingArgs,
    },
    /// Run the clients and measure
    Run {
        /// What they do.
        #[command(flatten)]
        choice: C,
        /// Where, and for how long.
        #[command(flatten)]
        measuring: MeasuringArgs,
        /// How many clients there are
        #[arg(long, value_name = "N", default_value_t = 8)]
        clients: u64,
    },
    /// Check the consistency of the tables
    Check(ServerArgs),
}

/// How large a bank is.
#[derive(Clone, Copy, Debug, Args)]
pub struct TpcbSizes {
    /// Number of branches, with 100,000 accounts each
    #[arg(long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u64).range(1..=10_000))]
    pub branches: u64,
}

impl From<TpcbSizes> for u64 {
    fn from(sizes: TpcbSizes) -> Self {
        sizes.branches
    }
}

/// How many rows there are.
#[derive(Clone, Copy, Debug, Args)]
pub struct RowSizes {
    /// Number of rows or customers
    #[arg(long, value_name = "N", default_value_t = 100_000,
          value_parser = clap::value_parser!(u64).range(2..=1_000_000_000))]
    pub rows: u64,
}

impl From<RowSizes> for u64 {
    fn from(sizes: RowSizes) -> Self {
        sizes.rows
    }
}

/// There is nothing to choose.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct NoChoice {}

/// What clients of YCSB do.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct YcsbChoice {
    /// The mix, from `a` to `f`
    #[arg(long, value_name = "LETTER", default_value = "a", value_parser = named::<Mix>)]
    pub mix: Mix,
    /// Key distribution: `zipfian`, `latest` or `uniform` [default: that of the mix]
    #[arg(long, value_name = "NAME", value_parser = named::<Distribution>)]
    pub distribution: Option<Distribution>,
}

/// What clients of `SmallBank` do.
#[derive(Clone, Copy, Debug, Default, Args)]
pub struct SmallbankChoice {
    /// Number of customers that transactions choose from [default: all]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..))]
    pub hot: Option<u64>,
}

/// One of a few names, as experiments have them.
fn named<T: DeserializeOwned>(text: &str) -> Result<T, String> {
    T::deserialize(text.into_deserializer()).map_err(|error: ValueError| error.to_string())
}

/// How transactions are kept apart.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, ValueEnum)]
pub enum Isolation {
    /// As the specification requires; Meridian always runs at this level
    #[default]
    Serializable,
    /// PostgreSQL's default
    ReadCommitted,
}

/// Where the server is.
#[derive(Clone, Debug, Args)]
#[command(after_help = connector::HELP)]
pub struct ServerArgs {
    /// The server, or the nodes of a cluster; terminals connect to them in turn [default: the demo on port 5433]
    #[arg(long, value_name = "URL,...", value_delimiter = ',', value_parser = conninfo::parse)]
    pub url: Vec<Config>,
    /// Isolation level
    #[arg(long, value_name = "LEVEL", value_enum, default_value_t)]
    pub isolation: Isolation,
}

/// How tables are loaded.
#[derive(Clone, Debug, Args)]
pub struct LoadingArgs {
    /// Where the server is.
    #[command(flatten)]
    pub server: ServerArgs,
    /// Number of sessions that load concurrently
    #[arg(long, value_name = "N", default_value_t = 4)]
    pub sessions: usize,
    /// Drop the tables first, if they exist
    #[arg(long)]
    pub replace: bool,
}

/// How it is measured.
#[derive(Clone, Debug, Args)]
pub struct MeasuringArgs {
    /// Where the server is.
    #[command(flatten)]
    pub server: ServerArgs,
    /// Duration of the measurement
    #[arg(long, value_name = "DURATION", default_value = "1m", value_parser = duration)]
    pub duration: Duration,
    /// Warm-up time before measurement starts
    #[arg(long, value_name = "DURATION", default_value = "10s", value_parser = duration)]
    pub ramp: Duration,
    /// Print the result as JSON
    #[arg(long)]
    pub json: bool,
}

/// The options of `meridian workload tpcc init`.
#[derive(Clone, Debug, Args)]
pub struct InitArgs {
    /// Number of warehouses, of about 100 MB each
    #[arg(long, value_name = "N", default_value_t = 1,
          value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub warehouses: u64,
    /// Load only this fraction of the specified rows, for a quick test
    #[arg(long, value_name = "SHARE", default_value_t = 1.0)]
    pub scale: f64,
    /// Where to, and how.
    #[command(flatten)]
    pub loading: LoadingArgs,
}

/// The options of `meridian workload tpcc run`.
#[derive(Clone, Debug, Args)]
pub struct RunArgs {
    /// Where, and for how long.
    #[command(flatten)]
    pub measuring: MeasuringArgs,
    /// Run this many terminals in all, spread over the warehouses, without keying or think time
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u64).range(1..=100_000))]
    pub no_wait: Option<u64>,
    /// Run each transaction as one CALL of a procedure instead of separate statements
    #[arg(long)]
    pub procedures: bool,
}

/// Why a benchmark has no result.
#[derive(Debug, thiserror::Error)]
pub enum WorkloadError {
    /// The server refuses something.
    #[error("{what}: {error}")]
    Statement {
        /// What was tried.
        what: String,
        /// What the server says.
        error: ClientError,
    },
    /// There are no tables, or they are empty.
    #[error("the tables are empty or partially loaded")]
    Empty,
    /// The data contradicts itself.
    #[error("{0} conditions are violated")]
    Violated(usize),
    /// The terminal doesn't work.
    #[error(transparent)]
    Io(#[from] io::Error),
}

impl WorkloadError {
    /// What can be done about it.
    #[must_use]
    pub fn hint(&self) -> Option<&'static str> {
        match self {
            Self::Empty => Some("`meridian workload NAME init` loads them"),
            Self::Statement { error, .. } if error.sqlstate == "42P07" => {
                Some("--replace drops the tables, with all their rows")
            }
            Self::Statement { error, .. } if error.sqlstate == "42P01" => {
                Some("`meridian workload NAME init` creates the tables")
            }
            _ => None,
        }
    }
}

fn failed(what: &str) -> impl Fn(ClientError) -> WorkloadError {
    move |error| WorkloadError::Statement { what: what.to_owned(), error }
}

/// Runs a command.
///
/// # Errors
/// [`WorkloadError`].
pub async fn run(command: WorkloadCommand) -> Result<(), WorkloadError> {
    let env: Env = World::real(fresh_seed()).node(0);
    let env = &env;
    match command {
        WorkloadCommand::Tpcc(TpccCommand::Init(args)) => {
            let InitArgs { warehouses, scale, loading } = args;
            let make = |regions: usize| tpcc(warehouses, Sizes::scaled(scale), regions);
            init(env, &loading, make).await
        }
        WorkloadCommand::Tpcc(TpccCommand::RunTerminals { args, terminals }) => {
            run_tpcc(env, args, terminals).await
        }
        WorkloadCommand::Tpcc(TpccCommand::Run(args)) => run_tpcc(env, args, TERMINALS).await,
        WorkloadCommand::Tpcc(TpccCommand::Check(args)) => check_tpcc(env, args).await,
        WorkloadCommand::Tpcb(command) => simple(env, command, "pgbench_branches", tpcb).await,
        WorkloadCommand::Ycsb(command) => simple(env, command, "usertable", ycsb).await,
        WorkloadCommand::Smallbank(command) => simple(env, command, "accounts", smallbank).await,
    }
}

fn tpcb(branches: u64, _: NoChoice, crowd: Crowd) -> Box<dyn Benchmark> {
    Box::new(Tpcb { branches, accounts: ACCOUNTS, partitions: 1, crowd })
}

fn ycsb(rows: u64, choice: YcsbChoice, crowd: Crowd) -> Box<dyn Benchmark> {
    Box::new(Ycsb::new(choice.mix, (choice.distribution, THETA), (rows, 1), crowd))
}

fn smallbank(customers: u64, choice: SmallbankChoice, crowd: Crowd) -> Box<dyn Benchmark> {
    Box::new(SmallBank { customers, hot: choice.hot, partitions: 1, crowd })
}

/// Runs a command of a benchmark whose clients all do the same. The rows of a table tell how large it is.
async fn simple<S: Args + Into<u64>, C: Args + Default>(
    env: &Env,
    command: SimpleCommand<S, C>,
    table: &str,
    make: impl Fn(u64, C, Crowd) -> Box<dyn Benchmark>,
) -> Result<(), WorkloadError> {
    let size = format!("SELECT count(*) FROM {table}");
    match command {
        SimpleCommand::Init { sizes, loading } => {
            init(env, &loading, |_| make(sizes.into(), C::default(), Crowd::default())).await
        }
        SimpleCommand::Run { choice, measuring, clients } => {
            let mut first = open(env, &measuring.server).await?;
            let crowd = Crowd { clients, regions: vec![0], think: Duration::ZERO };
            let benchmark = make(some(&mut *first, &size).await?, choice, crowd);
            let measured = measure(
                env,
                database(env, &measuring.server)?,
                &measuring,
                &*benchmark,
                &benchmark.seats(),
            )
            .await;
            tell(&measuring, benchmark.kinds(), &measured, &[], || {
                report(&measured, benchmark.kinds(), |_| None) + &total(&measured)
            })
        }
        SimpleCommand::Check(args) => {
            let mut first = open(env, &args).await?;
            let size = some(&mut *first, &size).await?;
            let benchmark = make(size, C::default(), Crowd::default());
            let found = benchmark.violations(&mut *first).await.map_err(failed("a look"))?;
            found.iter().try_for_each(|violation| say(violation))?;
            if !found.is_empty() {
                return Err(WorkloadError::Violated(found.len()));
            }
            Ok(say("the tables are consistent")?)
        }
    }
}

fn tpcc(warehouses: u64, sizes: Sizes, regions: usize) -> Box<dyn Benchmark> {
    Box::new(Tpcc {
        warehouses,
        sizes,
        waits: false,
        terminals: TERMINALS,
        remote: 0.01,
        regions,
        interleaved: regions > 0,
        queue: Queue::default(),
        procedures: false,
    })
}

fn database(env: &Env, args: &ServerArgs) -> io::Result<WireDatabase> {
    let default = conninfo::parse(gateways::DEFAULT_URL).ok().filter(|_| args.url.is_empty());
    let servers = args.url.iter().chain(&default).map(|server| {
        let mut server = server.clone();
        if args.isolation == Isolation::Serializable {
            let given = server.get_options().unwrap_or_default();
            server.options(format!("-c default_transaction_isolation=serializable {given}"));
        }
        server.application_name("meridian workload");
        server
    });
    Ok(WireDatabase::new(Arc::clone(env), servers.collect())
        .with_connector(Connector::from_environment()?))
}

async fn open(env: &Env, args: &ServerArgs) -> Result<Box<dyn Terminal>, WorkloadError> {
    database(env, args)?.open(0).await.map_err(failed("no session"))
}

/// The regions of Meridian's nodes; none of another server.
async fn regions(terminal: &mut dyn Terminal) -> Result<Vec<String>, WorkloadError> {
    match terminal.execute("SELECT region FROM meridian.nodes ORDER BY node").await {
        Ok(Reply { rows, .. }) => Ok(rows.into_iter().flatten().flatten().collect()),
        Err(error) if ["3F000", "42P01"].contains(&error.sqlstate.as_str()) => Ok(Vec::new()),
        Err(error) => Err(failed("the nodes")(error)),
    }
}

/// Creates a benchmark's tables; it is told how many regions there are, none on another server than Meridian.
async fn init(
    env: &Env,
    args: &LoadingArgs,
    make: impl FnOnce(usize) -> Box<dyn Benchmark>,
) -> Result<(), WorkloadError> {
    let database = database(env, &args.server)?;
    let mut first = database.open(0).await.map_err(failed("no session"))?;
    let regions = regions(&mut *first).await?;
    let benchmark = make(regions.len());
    for table in benchmark.tables().iter().filter(|_| args.replace) {
        let drop = format!("DROP TABLE IF EXISTS {table}");
        first.execute(&drop).await.map_err(failed(&drop))?;
    }
    let placement = if regions.is_empty() { Vec::new() } else { benchmark.placement(&regions) };
    for sql in benchmark.schema().iter().chain(&placement) {
        first.execute(sql).await.map_err(failed(sql))?;
    }
    let time = NodeTime(Arc::clone(env));
    let (began, next, done) = (time.now(), AtomicU64::new(0), AtomicU64::new(0));
    let load = |session: usize| {
        let (database, benchmark, next, done, time) = (&database, &benchmark, &next, &done, &time);
        async move {
            let mut terminal = database.open(session).await?;
            loop {
                let part = next.fetch_add(1, Ordering::Relaxed);
                if part >= benchmark.parts() {
                    return Ok(());
                }
                benchmark.load(part, &mut *terminal).await?;
                let done = done.fetch_add(1, Ordering::Relaxed) + 1;
                let took = (time.now() - began).as_secs_f64();
                eprintln!("{done} of {} parts are loaded, {took:.0} s", benchmark.parts());
            }
        }
    };
    for loaded in join_all((0..args.sessions.max(1)).map(load)).await {
        loaded.map_err(failed("loading"))?;
    }
    first.execute("ANALYZE").await.map_err(failed("ANALYZE"))?;
    Ok(())
}

/// One number.
async fn number(terminal: &mut dyn Terminal, sql: &str) -> Result<u64, WorkloadError> {
    let reply = terminal.execute(sql).await.map_err(failed(sql))?;
    let numbers = reply.numbers::<u64, 1>().map_err(failed(sql))?;
    Ok(numbers.first().map_or(0, |[number]| *number))
}

/// The same, which must be more than nothing.
async fn some(terminal: &mut dyn Terminal, sql: &str) -> Result<u64, WorkloadError> {
    match number(terminal, sql).await? {
        0 => Err(WorkloadError::Empty),
        number => Ok(number),
    }
}

/// Has clients at work.
async fn measure(
    env: &Env,
    database: WireDatabase,
    args: &MeasuringArgs,
    benchmark: &dyn Benchmark,
    seats: &[Seat],
) -> Measured {
    let time = NodeTime(Arc::clone(env));
    let began = time.now();
    let window = Window { from: began + args.ramp, until: began + args.ramp + args.duration };
    let tally = Tally::new(began, window, false);
    eprintln!("{} clients, {:?} ...", seats.len(), args.duration);
    let clients =
        seats.iter().map(|seat| drive(benchmark, &database, &time, *seat, window, &tally));
    join_all(clients).await;
    tally.measured()
}

/// Prints the measurement, and the benchmark's findings about it.
fn tell(
    args: &MeasuringArgs,
    names: &[&str],
    measured: &Measured,
    findings: &[String],
    text: impl FnOnce() -> String,
) -> Result<(), WorkloadError> {
    if !args.json {
        for finding in findings {
            say(&format!("warning: {finding}"))?;
        }
        return Ok(say(&text())?);
    }
    let all = measured.latencies(None, None);
    let at = |share| all.quantile(share).map(|time| time.as_secs_f64() * 1e3);
    let rate = |(kind, name): (usize, &&str)| {
        ((*name).to_owned(), (measured.throughput(Some(kind), None) * 60.0).into())
    };
    let per_minute: serde_json::Map<String, serde_json::Value> =
        names.iter().enumerate().map(rate).collect();
    let json = serde_json::json!({
        "per_second": measured.throughput(None, None),
        "per_minute": per_minute,
        "p50_ms": at(0.5),
        "p99_ms": at(0.99),
        "findings": findings,
        "measured": measured,
    });
    Ok(say(&json.to_string())?)
}

async fn run_tpcc(env: &Env, args: RunArgs, terminals: u64) -> Result<(), WorkloadError> {
    let measuring = &args.measuring;
    let mut first = open(env, &measuring.server).await?;
    let warehouses = some(&mut *first, "SELECT count(*) FROM warehouse").await?;
    let items = some(&mut *first, "SELECT count(*) FROM item").await?;
    let customers = "SELECT count(*) FROM customer WHERE c_w_id = 1 AND c_d_id = 1";
    let customers = some(&mut *first, customers).await?;
    if args.procedures {
        // The tables may have been loaded by a version that has other procedures.
        for sql in procedures() {
            first.execute(&sql).await.map_err(failed("creating the procedures"))?;
        }
    }
    let url = gateways::choose(&measuring.server.url, &mut *first, warehouses).await;
    let server = ServerArgs { url, ..measuring.server };
    let terminals = args.no_wait.map_or(terminals, |clients| clients.div_ceil(warehouses));
    let tpcc = Tpcc {
        warehouses,
        sizes: Sizes { items, customers },
        waits: args.no_wait.is_none(),
        terminals,
        remote: 0.01,
        regions: server.url.len(),
        interleaved: false,
        queue: Queue::default(),
        procedures: args.procedures,
    };
    let mut seats = tpcc.seats();
    if let Some(clients) = args.no_wait {
        // Spread over the warehouses.
        let chosen = (0..clients).map(|client| {
            let (warehouse, terminal) = (client % warehouses, client / warehouses);
            usize::try_from(warehouse * terminals + terminal).unwrap_or_default()
        });
        seats = chosen.map(|at| seats[at]).collect();
    }
    let measured = measure(env, database(env, &server)?, measuring, &tpcc, &seats).await;
    tell(measuring, tpcc.kinds(), &measured, &findings(&measured, tpcc.waits), || {
        let limits = |kind: usize| Some(ResponseTime::of(&measured, kind, tpcc.waits));
        report(&measured, tpcc.kinds(), limits) + &per_minute(&measured, &tpcc)
    })
}

fn millis(latencies: &Latencies, share: f64) -> String {
    latencies
        .quantile(share)
        .map_or_else(String::new, |time| format!("{:.1}", time.as_secs_f64() * 1e3))
}

/// Each kind of transaction, and what went wrong.
fn report(
    measured: &Measured,
    names: &[&str],
    limits: impl Fn(usize) -> Option<ResponseTime>,
) -> String {
    let mut kinds = table();
    let limited = limits(0).is_some();
    let mut header = vec![
        "transaction",
        "count",
        "per second",
        "p50 (ms)",
        "p90 (ms)",
        "p95 (ms)",
        "p99 (ms)",
        "max (ms)",
    ];
    header.extend(limited.then_some("limit"));
    kinds.set_header(header);
    for (kind, name) in names.iter().enumerate() {
        let latencies = measured.latencies(Some(kind), None);
        let times = [0.5, 0.9, 0.95, 0.99, 1.0].map(|share| millis(&latencies, share));
        let mut row = vec![
            (*name).to_owned(),
            latencies.count().to_string(),
            format!("{:.1}", measured.throughput(Some(kind), None)),
        ];
        row.extend(times);
        if let Some(response) = limits(kind) {
            let verdict = match response.p90 {
                None => "no samples",
                Some(_) if response.is_kept() => "kept",
                Some(_) => "EXCEEDED",
            };
            row.push(format!("{:?}: {verdict}", response.limit));
        }
        kinds.add_row(row);
    }
    right_align(&mut kinds, 1..8);
    let mut text = format!("{kinds}\n\n");
    for (error, times) in &measured.failures {
        text += &format!("{times} attempts failed: {error}\n");
    }
    text
}

/// All transactions together.
fn total(measured: &Measured) -> String {
    format!(
        "{:.1} transactions per second, {} retried",
        measured.throughput(None, None),
        measured.retries
    )
}

/// New orders per minute, in the shape of CockroachDB's `workload run tpcc`.
fn per_minute(measured: &Measured, tpcc: &Tpcc) -> String {
    let orders = measured.latencies(Some(0), None);
    let per_minute = measured.throughput(Some(0), None) * 60.0;
    #[expect(clippy::cast_precision_loss, reason = "there are few")]
    let most = MOST_PER_WAREHOUSE * (tpcc.warehouses * tpcc.terminals) as f64 / TERMINALS as f64;
    let efficiency = match tpcc.waits {
        true => format!("{:.1}%", per_minute / most * 100.0),
        false => "n/a".to_owned(),
    };
    let average = orders.mean().map_or(0.0, |mean| mean.as_secs_f64() * 1e3);
    let [p50, p90, p95, p99, most] =
        [0.5, 0.9, 0.95, 0.99, 1.0].map(|share| millis(&orders, share));
    let names =
        "\n_elapsed_______tpmC____efc__avg(ms)__p50(ms)__p90(ms)__p95(ms)__p99(ms)_pMax(ms)\n";
    format!(
        "{names}{:>7.1}s {per_minute:>10.1} {efficiency:>6} {average:>8.1} {p50:>8} {p90:>8} {p95:>8} {p99:>8} {most:>8}",
        measured.window.as_secs_f64()
    )
}

async fn check_tpcc(env: &Env, args: ServerArgs) -> Result<(), WorkloadError> {
    let mut client = open(env, &args).await?;
    let warehouses = some(&mut *client, "SELECT count(*) FROM warehouse").await?;
    let mut violated = 0;
    for condition in &CONDITIONS {
        let what = format!("condition {}", condition.number);
        let found = condition.violations(&mut *client, warehouses).await;
        let found = found.map_err(failed(&what))?;
        let verdict = if found.is_empty() { "holds" } else { "is VIOLATED" };
        say(&format!("{what}, {}: {verdict}", condition.says))?;
        for row in &found {
            say(&format!("    {row}"))?;
        }
        violated += usize::from(!found.is_empty());
    }
    if violated == 0 { Ok(()) } else { Err(WorkloadError::Violated(violated)) }
}
