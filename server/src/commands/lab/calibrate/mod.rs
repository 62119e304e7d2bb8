//! `meridian lab calibrate`: measures the service times of this machine.
//!
//! Three nodes in this process, without network latency, run several loads in turn, under two-phase
//! commit and then under Calvin. Each load yields a CPU time and counts of statements,
//! requests, rows, seeks and log writes. The service times are the least-squares fit of the relative
//! errors. The time of a small fsync is measured separately, and added to the CPU cost of a log
//! write, which includes replicating and applying it.
//!
//! The costs on an idle node are then measured under two-phase commit, and apply to all protocols.
//!
//! All protocols share the code that executes a statement and reads rows, so Calvin takes these
//! costs from the first fit. Its own loads could not tell them from the cost of its messages.
//!
//! # Caveats
//!
//! * Rows and statements differ, so an average of these loads is not exact for any other.
//! * Contention on mutexes and CPU caches is not modelled.

mod fit;
mod idle;
mod loads;

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use meridian_lab::benchmarks::{Terminal, Terminals};
use meridian_lab::experiments::{Load, Protocol, Settings, Span};
use meridian_server_harness::experiment::service_times::Calibration;
use meridian_server_harness::experiment::testbed::{Testbed, TestbedError, failed};
use meridian_server_node::console::say;
use meridian_server_node::options::{DataPlace, duration, fresh_seed};
use meridian_truetime::{Env, EnvironmentExt, World};

use self::fit::{Counts, KINDS, fit_remaining};
use self::idle::IdleTimes;
use self::loads::{BUSY, Draw, ROWS, setup};

/// The options of `meridian lab calibrate`.
#[derive(Clone, Debug, Args)]
pub struct CalibrateArgs {
    /// Duration of each load
    #[arg(long, value_name = "DURATION", default_value = "4s", value_parser = duration)]
    pub duration: Duration,
    /// Folder for the nodes' disks, removed at the end
    #[arg(long, value_name = "DIR", default_value = "./meridian-calibrate")]
    pub data_dir: PathBuf,
}

/// Why there are no service times.
#[derive(Debug, thiserror::Error)]
pub enum CalibrateError {
    /// The cluster or a statement fails.
    #[error("{0}")]
    Stage(String),
    /// The folder is there.
    #[error("{} already exists", .0.display())]
    Taken(PathBuf),
    /// Something doesn't work here.
    #[error("could not measure CPU or disk time: {0}")]
    Io(#[from] io::Error),
}

impl From<TestbedError> for CalibrateError {
    fn from(error: TestbedError) -> Self {
        Self::Stage(error.to_string())
    }
}

/// The number of clients.
const CLIENTS: u64 = 4;

/// Measures, and prints a file of service times.
///
/// # Errors
/// [`CalibrateError`].
pub async fn run(args: CalibrateArgs) -> Result<(), CalibrateError> {
    if args.data_dir.exists() {
        return Err(CalibrateError::Taken(args.data_dir));
    }
    let measure = async |protocol: Protocol, shared| {
        eprintln!("{}:", protocol.name());
        let measured = measure(&args, protocol, shared).await;
        // The folder may not exist.
        let _ = fs::remove_dir_all(&args.data_dir);
        measured
    };
    // The other presets differ from it in timers and in the numbers of requests and log writes.
    let times = measure(Protocol::TwoPhase, None).await?;
    let calvin = measure(Protocol::Calvin, Some(times)).await?;
    let now = World::real(0).true_time().to_string();
    let day = now.get(..10).unwrap_or_default();
    say(&format!(
        "# Service times of Meridian {}, commit {}, measured by `meridian lab calibrate` on \
         {day}.\n{times}\n\n[calvin]\n{calvin}",
        env!("CARGO_PKG_VERSION"),
        env!("MERIDIAN_COMMIT"),
    ))?;
    Ok(())
}

/// Measures one protocol. The idle costs and those of executing statements are taken from `shared`, if there is one.
async fn measure(
    args: &CalibrateArgs,
    protocol: Protocol,
    shared: Option<Calibration>,
) -> Result<Calibration, CalibrateError> {
    let settings = Settings {
        topology: "local".to_owned(),
        epsilon: Span::default(),
        protocol,
        workload: Load { name: "rows".to_owned(), hot: Some(ROWS), ..Load::default() },
        ..Settings::default()
    };
    let world = World::real(fresh_seed());
    let place = DataPlace::Folder(args.data_dir.clone());
    let testbed = Testbed::build(world.clone(), &settings, place).await?;
    testbed.load().await?;
    let mut terminal = testbed.terminals().open(0).await.map_err(failed("no session"))?;
    for sql in setup() {
        terminal.execute(&sql).await.map_err(failed(&sql))?;
    }
    drop(terminal);
    testbed.converge().await?;
    let env = Arc::clone(&testbed.env);
    let mut counted = Vec::new();
    let idle = watch(&world, env.sleep(args.duration)).await?.0 / args.duration.as_secs_f64();
    for (name, region, does) in BUSY {
        let began = env.moment();
        let clients =
            (0..CLIENTS).map(|client| work(&testbed, args.duration, client, (region, does)));
        let (busy, ended, counts) = watch(&world, join_all(clients)).await?;
        ended.into_iter().collect::<Result<(), _>>()?;
        let took = env.moment().since(began).as_secs_f64();
        let busy = (busy - idle * took).max(0.0);
        let [statements, requests, .., syncs, _] = counts;
        let each = statements.max(1.0);
        eprintln!(
            "{name}: {:.0} per second, {:.0} us of CPU time each; {:.1} requests, {:.1} log \
             writes",
            statements / took,
            busy * 1e6 / each,
            requests / each,
            syncs / each,
        );
        counted.push((busy, counts));
    }
    let known = shared.map_or([0.0; KINDS], |it| {
        let none = Span::default();
        [it.statement, none, it.row_read, none, none, it.seek].map(|time| time.0.as_secs_f64())
    });
    let fitted = fit_remaining(&counted, &known);
    let idle_times = match shared {
        Some(_) => None,
        // Its four kinds of transactions each get the time of a load.
        None => Some(IdleTimes::measure(&testbed, &world, 4 * args.duration, &fitted).await?),
    };
    testbed.cluster.shutdown().await;
    let mut times = shared.unwrap_or_default();
    [times.statement, times.request, times.row_read, times.row_written, times.sync, times.seek] =
        fitted.map(span);
    times.sync.0 += durable_write(&env, &args.data_dir)?;
    times.cores = std::thread::available_parallelism().map_or(1, usize::from);
    if let Some(idle_times) = idle_times {
        idle_times.complete(&mut times);
    }
    Ok(times)
}

/// One client does its statement again and again.
async fn work(
    testbed: &Testbed<'_>,
    lasts: Duration,
    client: u64,
    (region, does): (usize, Draw),
) -> Result<(), TestbedError> {
    let (env, terminals) = (&testbed.env, testbed.terminals());
    let mut terminal: Box<dyn Terminal> =
        terminals.open(region).await.map_err(failed("no session"))?;
    let until = env.moment().plus(lasts);
    for turn in 0.. {
        if env.moment() > until {
            break;
        }
        let (sql, values) = does(turn * CLIENTS + client);
        match terminal.run(&sql, &values).await {
            Ok(_) => {}
            Err(error) if error.outcome == meridian_lab::Outcome::Retry => {}
            Err(error) => return Err(failed(&sql)(error)),
        }
    }
    Ok(())
}

/// Rounds to a tenth of a microsecond.
fn span(seconds: f64) -> Span {
    Span(Duration::from_secs_f64((seconds * 1e7).round() / 1e7))
}

fn counts_since(world: &World, before: &Counts) -> Counts {
    let after = counts(world);
    std::array::from_fn(|at| after[at] - before[at])
}

#[expect(clippy::cast_precision_loss, reason = "nobody counts to 2^52")]
fn counts(world: &World) -> Counts {
    let done = world.worked();
    [done.statements, done.requests, done.rows_read, done.rows_written, done.syncs, world.seeks()]
        .map(|count| count as f64)
}

/// For how many seconds processors were busy with this process, and what nodes did meanwhile.
async fn watch<T>(world: &World, work: impl Future<Output = T>) -> io::Result<(f64, T, Counts)> {
    let (before, busy) = (counts(world), processor_time()?);
    let output = work.await;
    Ok((processor_time()? - busy, output, counts_since(world, &before)))
}

/// Seconds of processor time that this process has used, to a hundredth.
fn processor_time() -> io::Result<f64> {
    let text = fs::read_to_string("/proc/self/stat")?;
    // The program's name may have spaces in it, and ends with the last parenthesis.
    let numbers = text.rsplit(')').next().unwrap_or_default().split_whitespace();
    let ticks = numbers.skip(11).take(2).map(|ticks| ticks.parse::<f64>().unwrap_or_default());
    // Linux tells of a hundred ticks in a second to all programs.
    Ok(ticks.sum::<f64>() / 100.0)
}

/// The median time of making 4 KiB durable.
fn durable_write(env: &Env, folder: &Path) -> io::Result<Duration> {
    let mut file = File::create(folder.join("sync"))?;
    let mut took = Vec::new();
    for _ in 0..200 {
        let began = env.moment();
        file.write_all(&[0; 4_096])?;
        file.sync_data()?;
        took.push(env.moment().since(began));
    }
    took.sort_unstable();
    Ok(Duration::from_micros(u64::try_from(took[100].as_micros()).unwrap_or_default()))
}
