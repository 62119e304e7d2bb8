//! `meridian lab calibrate`: measures the service times of this machine.
//!
//! Three nodes in this process, without network latency, run several loads in turn, under two-phase
//! commit and then under Calvin. Each load yields a CPU time and counts of statements,
//! requests, rows and log writes. The service times are the least-squares fit of the relative
//! errors. The time of a small fsync is measured separately, and added to the CPU cost of a log
//! write, which includes replicating and applying it.
//!
//! All protocols share the code that executes a statement and reads rows, so Calvin takes these two
//! costs from the first fit. Its own loads could not tell them from the cost of its messages.
//!
//! # Caveats
//!
//! * Rows and statements differ, so an average of these loads is not exact for any other.
//! * Contention on mutexes and CPU caches is not modelled.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use futures::future::join_all;
use meridian_lab::benchmarks::{Terminal, Terminals};
use meridian_lab::experiments::{Load, Protocol, Settings, Span};
use meridian_server_harness::experiment::service_times::ServiceTimes;
use meridian_server_harness::experiment::testbed::{Testbed, TestbedError, failed};
use meridian_server_node::console::say;
use meridian_server_node::options::{DataPlace, duration, fresh_seed};
use meridian_truetime::{Env, EnvironmentExt, World};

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
/// Rows that are there at first.
const ROWS: u64 = 20_000;

/// A statement with its values.
type Draw = fn(u64) -> (String, Vec<String>);
/// What clients do, in which region: the first one leads.
type Does = (&'static str, usize, Draw);

fn read(n: u64) -> (String, Vec<String>) {
    ("SELECT v FROM rows WHERE k = $1".to_owned(), vec![(n % ROWS).to_string()])
}

const LOADS: [Does; 7] = [
    ("reads of a row", 0, read),
    ("reads of a remote row", 1, read),
    ("reads of 1,000 rows", 0, |n| {
        let sql = "SELECT count(v) FROM rows WHERE k >= $1 AND k < $2";
        let from = n % (ROWS - 1_000);
        (sql.to_owned(), vec![from.to_string(), (from + 1_000).to_string()])
    }),
    ("updates of a row", 0, |n| {
        ("UPDATE rows SET v = v + 1 WHERE k = $1".to_owned(), vec![(n * 7 % ROWS).to_string()])
    }),
    ("inserts of a row", 0, |n| {
        ("INSERT INTO rows VALUES ($1, 0)".to_owned(), vec![(ROWS + n).to_string()])
    }),
    ("inserts of 100 rows", 0, |n| {
        let from = 1_000_000_000 + n * 100;
        let places = (1..=100).map(|at| format!("(${at}, 0)")).collect::<Vec<_>>().join(", ");
        let values = (from..from + 100).map(|key| key.to_string());
        (format!("INSERT INTO rows VALUES {places}"), values.collect())
    }),
    ("updates of ten rows", 0, |n| {
        let sql = "UPDATE rows SET v = v + 1 WHERE k >= $1 AND k < $2";
        let from = n * 70 % (ROWS - 10);
        (sql.to_owned(), vec![from.to_string(), (from + 10).to_string()])
    }),
];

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
    let times = measure(Protocol::TwoPhase, [0.0; KINDS]).await?;
    let [statement, row_read] = [times.statement, times.row_read].map(|it| it.0.as_secs_f64());
    let calvin = measure(Protocol::Calvin, [statement, 0.0, row_read, 0.0, 0.0]).await?;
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

/// Measures one protocol. The times in `known` that are not zero are kept.
async fn measure(
    args: &CalibrateArgs,
    protocol: Protocol,
    known: Counts,
) -> Result<ServiceTimes, CalibrateError> {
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
    testbed.converge().await?;
    let env = Arc::clone(&testbed.env);
    let mut counted = Vec::new();
    let idle = watch(&world, env.sleep(args.duration)).await?.0 / args.duration.as_secs_f64();
    for (name, region, does) in LOADS {
        let began = env.moment();
        let clients =
            (0..CLIENTS).map(|client| work(&testbed, args.duration, client, (region, does)));
        let (busy, ended, counts) = watch(&world, join_all(clients)).await?;
        ended.into_iter().collect::<Result<(), _>>()?;
        let took = env.moment().since(began).as_secs_f64();
        let busy = (busy - idle * took).max(0.0);
        let [statements, requests, .., syncs] = counts;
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
    testbed.cluster.shutdown().await;
    let [statement, request, row_read, row_written, sync] = fit_remaining(&counted, &known);
    // To a tenth of a microsecond.
    let span = |seconds: f64| Span(Duration::from_secs_f64((seconds * 1e7).round() / 1e7));
    Ok(ServiceTimes {
        statement: span(statement),
        request: span(request),
        row_read: span(row_read),
        row_written: span(row_written),
        sync: Span(durable_write(&env, &args.data_dir)? + span(sync).0),
        cores: std::thread::available_parallelism().map_or(1, usize::from),
    })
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

/// What nodes have done: statements, requests, rows read, rows written, and log writes. Or what one of each takes.
type Counts = [f64; KINDS];
const KINDS: usize = 5;

#[expect(clippy::cast_precision_loss, reason = "nobody counts to 2^52")]
fn counts(world: &World) -> Counts {
    let done = world.worked();
    [done.statements, done.requests, done.rows_read, done.rows_written, done.syncs]
        .map(|count| count as f64)
}

/// For how many seconds processors were busy with this process, and what nodes did meanwhile.
async fn watch<T>(world: &World, work: impl Future<Output = T>) -> io::Result<(f64, T, Counts)> {
    let (before, busy) = (counts(world), processor_time()?);
    let output = work.await;
    let (after, busy) = (counts(world), processor_time()? - busy);
    Ok((busy, output, std::array::from_fn(|at| after[at] - before[at])))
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

/// Keeps the times in `known` that are not zero, and fits the others to the CPU time that is left.
fn fit_remaining(counted: &[(f64, Counts)], known: &Counts) -> Counts {
    let remainder = |(busy, counts): &(f64, Counts)| {
        let unknown = std::array::from_fn(|at| if known[at] > 0.0 { 0.0 } else { counts[at] });
        (busy - together(counts, known), unknown)
    };
    let fitted = explain(&counted.iter().map(remainder).collect::<Vec<_>>());
    std::array::from_fn(|at| known[at] + fitted[at])
}

/// The times that explain best for how long processors were busy; none is less than nothing.
fn explain(counted: &[(f64, Counts)]) -> Counts {
    let busy = counted.iter().filter(|(busy, _)| *busy > 0.0);
    // Each load counts alike.
    let rows: Vec<_> = busy.map(|(busy, counts)| counts.map(|count| count / busy)).collect();
    // There are few enough ways to leave some of them out.
    let all = (0..1_u32 << KINDS).map(|kept| {
        let found = least_squares(&rows, std::array::from_fn(|at| kept >> at & 1 == 1));
        let wrong = |row: &Counts| 1.0 - together(row, &found);
        (rows.iter().map(|row| wrong(row).powi(2)).sum::<f64>(), found)
    });
    let possible = all.filter(|(_, found)| found.iter().all(|time| *time >= 0.0));
    possible.min_by(|(a, _), (b, _)| a.total_cmp(b)).map_or([0.0; KINDS], |(_, found)| found)
}

/// What all of it takes.
fn together(counts: &Counts, times: &Counts) -> f64 {
    counts.iter().zip(times).map(|(count, time)| count * time).sum()
}

/// The factors with which each row adds up to 1, as nearly as possible: the normal equations, by elimination. What isn't
/// free is nothing.
fn least_squares(rows: &[Counts], free: [bool; KINDS]) -> Counts {
    let mut matrix = [[0.0; KINDS + 1]; KINDS];
    for row in rows {
        for (i, equation) in matrix.iter_mut().enumerate() {
            for (cell, count) in equation.iter_mut().zip(row.iter().chain([&1.0])) {
                *cell += row[i] * count;
            }
        }
    }
    for i in (0..KINDS).filter(|i| !free[*i]) {
        matrix.iter_mut().for_each(|equation| equation[i] = 0.0);
        matrix[i] = [0.0; KINDS + 1];
        matrix[i][i] = 1.0;
    }
    for column in 0..KINDS {
        let size = |row: &usize| matrix[*row][column].abs();
        let pivot = (column..KINDS).max_by(|a, b| size(a).total_cmp(&size(b))).unwrap_or(column);
        matrix.swap(column, pivot);
        let first = matrix[column];
        if first[column].abs() < 1e-12 {
            continue;
        }
        for row in (0..KINDS).filter(|row| *row != column) {
            let factor = matrix[row][column] / first[column];
            for (cell, above) in matrix[row].iter_mut().zip(first) {
                *cell -= factor * above;
            }
        }
    }
    std::array::from_fn(|at| {
        if matrix[at][at].abs() < 1e-12 { 0.0 } else { matrix[at][KINDS] / matrix[at][at] }
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_known_time_separates_counts_that_always_occur_together() {
        let counted = [(0.2, [1_000.0, 14_000.0, 0.0, 0.0, 0.0])];
        let [statement, request, ..] = fit_remaining(&counted, &[60e-6, 0.0, 0.0, 0.0, 0.0]);
        assert!((statement - 60e-6).abs() < 1e-9, "{statement}");
        assert!((request - 10e-6).abs() < 1e-9, "{request}");
    }

    #[test]
    fn times_are_found_from_what_they_add_up_to() {
        let times = [50e-6, 10e-6, 1e-6, 5e-6, 100e-6];
        let loads = [
            [10_000.0, 0.0, 10_000.0, 0.0, 0.0],
            [10_000.0, 10_000.0, 10_000.0, 0.0, 0.0],
            [1_000.0, 0.0, 1_000_000.0, 0.0, 0.0],
            [5_000.0, 40_000.0, 5_000.0, 5_000.0, 12_000.0],
            [500.0, 4_000.0, 0.0, 50_000.0, 1_500.0],
            [3_000.0, 3_000.0, 15_000.0, 300.0, 900.0],
        ];
        let counted = loads.map(|counts| (together(&counts, &times), counts));
        for (found, time) in explain(&counted).into_iter().zip(times) {
            assert!((found - time).abs() < time / 1e3, "{found} {time}");
        }
        // Nothing takes less than no time.
        let odd =
            [(1.0, [10_000.0, 0.0, 0.0, 0.0, 0.0]), (0.5, [10_000.0, 10_000.0, 0.0, 0.0, 0.0])];
        let found = explain(&odd);
        assert!(found.iter().all(|time| *time >= 0.0), "{found:?}");
    }
}
