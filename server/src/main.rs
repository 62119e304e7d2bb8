//! The `meridian` command.

use std::future::Future;
use std::io::{self, IsTerminal};
use std::process::ExitCode;
use std::time::Duration;

use futures::future::Either;
use meridian_server::cli::{
    Command, ConcurrencyArgs, DemoArgs, Invocation, LabCommand, NodeCommand, StartArgs, StatusArgs,
};
use meridian_server::commands::decommission::{self};
use meridian_server::commands::demo::config::DemoConfig;
use meridian_server::commands::lab::calibrate::{self, CalibrateArgs};
use meridian_server::commands::lab::check::{self, CheckArgs, CheckLevels};
use meridian_server::commands::lab::run::{self, OneArgs, SweepError};
use meridian_server::commands::lab::trace::{self, TraceError};
use meridian_server::commands::lab::{compare, list};
use meridian_server::commands::setup::{add, init};
use meridian_server::commands::sim::{self, SimArgs, SimOptions};
use meridian_server::commands::workload::{self, WorkloadCommand};
use meridian_server::commands::{demo, recover, start, status};
use meridian_server::thread_cache::CachingAllocator;
use meridian_server_node::process::config::StartConfig;
use meridian_truetime::threads;
use tokio::runtime::{Handle, Runtime};
use tracing_subscriber::EnvFilter;

/// mimalloc. With glibc's allocator, statements take a sixth more CPU time, and loading a quarter more.
#[global_allocator]
static ALLOCATOR: CachingAllocator = CachingAllocator::GLOBAL;

fn main() -> ExitCode {
    match run_command(Invocation::parse()) {
        Ok(()) => ExitCode::SUCCESS,
        Err(failure) => {
            eprintln!("error: {}", failure.message);
            if let Some(hint) = failure.hint {
                eprintln!("hint: {hint}");
            }
            ExitCode::FAILURE
        }
    }
}

fn run_command(invocation: Invocation) -> Result<(), Failure> {
    let Invocation { command, clock_offset, clients, concurrency, sim, check, .. } = invocation;
    let command = match command {
        Either::Left(command) => command,
        Either::Right(repair) => return run_node_command(recover::run(repair)),
    };
    match command {
        Command::Demo(args) => run_demo(*args, concurrency),
        Command::Init(mut args) => {
            args.concurrency = concurrency;
            init::run(&args).map_err(|error| Failure::new(error, None::<String>))
        }
        Command::Start(args) => run_start(args, clock_offset, concurrency),
        Command::Node(NodeCommand::Add(args)) => {
            add::run(&args).map_err(|error| Failure::new(error, None::<String>))
        }
        Command::Node(NodeCommand::Decommission(args)) => run_node_command(decommission::run(args)),
        Command::Status(args) => run_status(args),
        Command::Sim(args) => run_sim(&args, &sim),
        Command::Lab(LabCommand::Check(args)) => run_check(*args, check),
        Command::Lab(LabCommand::List) => {
            list::list().map_err(|error| Failure::new(error, None::<String>))
        }
        Command::Lab(LabCommand::Run(args)) => run_sweep(run::run(args)),
        Command::Lab(LabCommand::Compare(args)) => run_sweep(compare::run_with(*args, clients)),
        Command::Lab(LabCommand::Trace(args)) => {
            let mut options = meridian_txn::ConcurrencyOptions::default();
            concurrency.apply(&mut options).map_err(|why| Failure::new(why, None::<String>))?;
            run_trace(move || trace::run_with(&args, options))
        }
        Command::Lab(LabCommand::TraceCopy) => run_trace(trace::run_on_copy),
        Command::Lab(LabCommand::Calibrate(args)) => run_calibrate(args),
        Command::Lab(LabCommand::One(args)) => run_one(args),
        Command::Lab(LabCommand::OneReal(args)) => run_one_real(args),
        Command::Workload(command) => run_workload(command),
    }
}

/// What a user is told when a command ends in failure.
struct Failure {
    message: String,
    hint: Option<String>,
}

impl Failure {
    fn new(message: impl ToString, hint: Option<impl Into<String>>) -> Self {
        Self { message: message.to_string(), hint: hint.map(Into::into) }
    }
}

fn run_demo(args: DemoArgs, concurrency: ConcurrencyArgs) -> Result<(), Failure> {
    log_to_stderr(args.log.as_deref())?;
    let mut options = args.run_options();
    concurrency.apply(&mut options.concurrency).map_err(|why| Failure::new(why, None::<String>))?;
    let config = DemoConfig::from_args(args).map_err(|error| Failure::new(&error, error.hint()))?;
    serve(|computing| demo::run_with(config, options, computing))?
        .map_err(|error| Failure::new(&error, error.hint()))
}

fn run_start(
    args: StartArgs,
    clock_offset: Duration,
    concurrency: ConcurrencyArgs,
) -> Result<(), Failure> {
    let (mut config, mut options) = StartConfig::load_with_options(&args.config)
        .map_err(|error| Failure::new(error, Some("The folder examples has commented samples.")))?;
    log_to_stderr(args.log.as_deref().or(config.log.as_deref()))?;
    if let Some(http) = &args.http {
        config.http = http.address().map(ToString::to_string);
    }
    concurrency.apply(&mut options.concurrency).map_err(|why| Failure::new(why, None::<String>))?;
    (options.join, options.clock_offset) =
        (args.join.as_ref().map(ToString::to_string), clock_offset);
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    meridian_server::scheduling::disable_wakeup_preemption();
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    meridian_server::huge_pages::request_for_heap();
    serve(|computing| start::run_with(config, options, computing))?
        .map_err(|error| Failure::new(&error, error.hint()))
}

fn run_status(args: StatusArgs) -> Result<(), Failure> {
    log_to_stderr(None)?;
    let runtime = runtime("status")?;
    let done = runtime.block_on(status::run(args));
    threads::shut_down(runtime);
    done.map_err(|error| Failure::new(&error, error.hint()))
}

fn run_node_command(
    command: impl Future<Output = Result<(), decommission::DecommissionError>>,
) -> Result<(), Failure> {
    log_to_stderr(None)?;
    let runtime = runtime("node")?;
    let done = runtime.block_on(command);
    threads::shut_down(runtime);
    done.map_err(|error| Failure::new(&error, error.hint()))
}

fn run_sim(args: &SimArgs, options: &SimOptions) -> Result<(), Failure> {
    log_if_asked()?;
    sim::run_with(args, options).map_err(|error| Failure::new(error, None::<String>))
}

fn run_check(args: CheckArgs, levels: CheckLevels) -> Result<(), Failure> {
    log_to_stderr(None)?;
    let runtime = runtime("lab")?;
    let done = runtime.block_on(check::run_with(args, levels));
    threads::shut_down(runtime);
    done.map_err(|error| Failure::new(&error, error.hint()))
}

fn run_sweep(sweep: impl Future<Output = Result<(), SweepError>>) -> Result<(), Failure> {
    log_to_stderr(None)?;
    let runtime = runtime("lab")?;
    runtime.block_on(sweep).map_err(|error| Failure::new(&error, error.hint()))
}

fn run_workload(command: WorkloadCommand) -> Result<(), Failure> {
    log_to_stderr(None)?;
    let runtime = runtime("lab")?;
    let done = runtime.block_on(workload::run(command));
    threads::shut_down(runtime);
    done.map_err(|error| Failure::new(&error, error.hint()))
}

fn run_trace(
    trace: impl FnOnce() -> Result<(), TraceError> + Send + 'static,
) -> Result<(), Failure> {
    log_if_asked()?;
    let tracing = std::thread::Builder::new()
        .stack_size(meridian_sql::STACK)
        // What is drawn for maps comes from the seed.
        .spawn(trace)
        .map_err(|error| Failure::new(error, None::<String>))?;
    let traced = tracing.join().unwrap_or_else(|panic| std::panic::resume_unwind(panic));
    traced.map_err(|error| Failure::new(error, None::<String>))
}

fn run_calibrate(args: CalibrateArgs) -> Result<(), Failure> {
    log_to_stderr(None)?;
    let runtime = runtime("node")?;
    let done = runtime.block_on(calibrate::run(args));
    threads::shut_down(runtime);
    done.map_err(|error| Failure::new(error, None::<String>))
}

fn run_one(args: OneArgs) -> Result<(), Failure> {
    log_if_asked()?;
    run::one(args).map_err(|error| Failure::new(error, None::<String>))
}

fn run_one_real(args: OneArgs) -> Result<(), Failure> {
    log_if_asked()?;
    let runtime = runtime("node")?;
    let done = runtime.block_on(run::one_real(args));
    threads::shut_down(runtime);
    done.map_err(|error| Failure::new(error, None::<String>))
}

/// Runs a server to its end.
fn serve<T, F: Future<Output = T>>(run: impl FnOnce(Handle) -> F) -> Result<T, Failure> {
    #[cfg(all(target_os = "linux", target_env = "gnu"))]
    meridian_server::huge_pages::request_for_code();
    // What queries compute keeps nothing else waiting: neither heartbeats nor other sessions.
    let computing = runtime("query")?;
    let runtime = threads::runtime("node", meridian_sql::STACK)
        .map_err(|error| Failure::new(error, None::<String>))?;
    let result = runtime.block_on(run(computing.handle().clone()));
    // What still runs has had its chance.
    threads::shut_down(runtime);
    threads::shut_down(computing);
    Ok(result)
}

/// So many tasks can wait for a disk or compute beside those that occupy the cores.
const SPARE_WORKERS: usize = 6;

fn runtime(name: &str) -> Result<Runtime, Failure> {
    let cores = std::thread::available_parallelism().map_or(1, usize::from);
    tokio::runtime::Builder::new_multi_thread()
        .worker_threads(cores + SPARE_WORKERS)
        .thread_name(name)
        .thread_stack_size(meridian_sql::STACK)
        .enable_all()
        .build()
        .map_err(|error| Failure::new(error, None::<String>))
}

/// What nodes warn of in a simulation is no news: faults are what it is about.
fn log_if_asked() -> Result<(), Failure> {
    log_to_stderr(std::env::var_os("RUST_LOG").is_none().then_some("off"))
}

/// Structured logs on stderr: what `--log` says, else `RUST_LOG`, else warnings.
fn log_to_stderr(filter: Option<&str>) -> Result<(), Failure> {
    let variable = std::env::var("RUST_LOG").ok();
    let filter = filter.or(variable.as_deref()).filter(|filter| !filter.trim().is_empty());
    let hint = Some("filters look like info or warn,meridian_sql=debug");
    let filter = EnvFilter::try_new(filter.unwrap_or("warn,openraft=off"))
        .map_err(|error| Failure::new(format_args!("invalid log filter: {error}"), hint))?;
    tracing_subscriber::fmt()
        .with_env_filter(filter)
        .with_writer(io::stderr)
        .with_ansi(io::stderr().is_terminal())
        .try_init()
        .map_err(|error| Failure::new(error, hint))
}
