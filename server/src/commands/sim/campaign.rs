//! Runs many seeds, each in its own process, and sums up their reports.

use std::collections::BTreeMap;
use std::io;
use std::process::Command;
use std::time::Duration;

use clap::ValueEnum;
use meridian_server_harness::simulation::{Clocks, Concurrency, Kind, Report};
use meridian_server_node::console::say;
use meridian_txn::Protocol;

use super::{SimArgs, SimError, SimOptions};
use crate::parallel::in_parallel;

/// How much of a process that broke down is shown.
const STDERR_TAIL: usize = 4_000;

/// What there is to run.
#[derive(Clone, Debug)]
pub(super) struct Task {
    pub seed: u64,
    pub protocol: Protocol,
    pub clocks: Clocks,
    pub concurrency: Concurrency,
    pub kinds: Option<Vec<Kind>>,
    pub workloads: Option<Vec<String>>,
    pub faults: Option<Vec<usize>>,
    pub mutant: Option<&'static str>,
}

fn joined<T: ToString>(items: &[T]) -> String {
    if items.is_empty() {
        return "none".to_owned();
    }
    items.iter().map(ToString::to_string).collect::<Vec<_>>().join(",")
}

impl Task {
    /// A seed as the options have it, with the first of their protocols.
    pub fn of(args: &SimArgs, options: &SimOptions, seed: u64) -> Self {
        Self {
            seed,
            protocol: options.protocols.first().copied().unwrap_or_default(),
            clocks: args.clocks,
            concurrency: options.concurrency,
            kinds: args.kinds.clone(),
            workloads: args.workloads.clone(),
            faults: args.faults.as_ref().map(|faults| faults.0.clone()),
            mutant: None,
        }
    }

    /// Its command line.
    pub fn arguments(&self) -> Vec<String> {
        let Self { seed, protocol, clocks, kinds, workloads, faults, .. } = self;
        let mut arguments = vec![
            "sim".to_owned(),
            format!("--seed={seed}"),
            format!("--protocol={}", protocol.name()),
        ];
        arguments.extend(self.concurrency.arguments());
        if *clocks == Clocks::Beyond {
            arguments.push("--clocks=beyond".to_owned());
        }
        let name = |kind: &Kind| kind.to_possible_value().map(|value| value.get_name().to_owned());
        let names = |kinds: &Vec<Kind>| kinds.iter().filter_map(name).collect::<Vec<_>>();
        arguments.extend(kinds.as_ref().map(|kinds| format!("--kinds={}", joined(&names(kinds)))));
        arguments.extend(workloads.as_ref().map(|names| format!("--workloads={}", joined(names))));
        arguments.extend(faults.as_ref().map(|numbers| format!("--faults={}", joined(numbers))));
        arguments
    }

    /// The command that repeats it.
    pub fn command(&self) -> String {
        let mutant =
            self.mutant.map_or_else(String::new, |name| format!("MERIDIAN_MUTANT={name} "));
        format!("{mutant}meridian {}", self.arguments().join(" "))
    }

    /// Runs it in a process of its own.
    pub fn run(&self) -> io::Result<Report> {
        let mut command = Command::new(std::env::current_exe()?);
        command.args(self.arguments()).arg("--json");
        command.envs(self.mutant.map(|name| ("MERIDIAN_MUTANT", name)));
        let output = command.output()?;
        let text = String::from_utf8_lossy(&output.stdout);
        if let Some(mut report) = text.lines().find_map(|l| serde_json::from_str::<Report>(l).ok())
        {
            if report.broken {
                report.violations.push(stderr_tail(&output.stderr));
            }
            return Ok(report);
        }
        let violation = format!("{}: {}", output.status, stderr_tail(&output.stderr));
        let protocol = self.protocol.name().to_owned();
        let violations = vec![violation];
        Ok(Report { seed: self.seed, protocol, violations, broken: true, ..Report::default() })
    }
}

fn stderr_tail(stderr: &[u8]) -> String {
    let from = stderr.len().saturating_sub(STDERR_TAIL);
    String::from_utf8_lossy(&stderr[from..]).into_owned()
}

/// Runs tasks, so many at a time, and tells of each that has ended; no more are begun once that
/// answers false.
pub(super) fn run_all(
    tasks: &[Task],
    jobs: Option<usize>,
    mut ended: impl FnMut(&Task, Report) -> bool + Send,
) -> io::Result<()> {
    let mut result = Ok(());
    in_parallel(
        tasks.len(),
        jobs,
        |at| tasks[at].run(),
        |at, report| match report {
            Ok(report) => ended(&tasks[at], report),
            Err(error) => {
                result = Err(error);
                false
            }
        },
    );
    result
}

/// What several seeds came to.
#[derive(Debug, Default)]
struct Sum {
    seeds: usize,
    violated: Vec<String>,
    failed: bool,
    ok: usize,
    unknown: usize,
    faults: BTreeMap<String, u64>,
    reached: BTreeMap<String, u64>,
    cpu: Duration,
    /// And by which seed.
    longest: (Duration, u64),
    lasted: Duration,
}

impl Sum {
    fn add(&mut self, report: &Report, clocks: Clocks) {
        self.seeds += 1;
        self.failed |= report.has_failed(clocks);
        self.ok += report.ok;
        self.unknown += report.unknown;
        self.cpu += report.cpu;
        self.longest = self.longest.max((report.cpu, report.seed));
        self.lasted += report.lasted;
        for (name, times) in &report.faults {
            *self.faults.entry(name.clone()).or_default() += times;
        }
        for (point, times) in &report.reached {
            *self.reached.entry(point.clone()).or_default() += times;
        }
    }

    fn text(&self) -> String {
        let Self { seeds, ok, unknown, cpu, longest, lasted, .. } = self;
        #[expect(clippy::cast_precision_loss, reason = "nobody runs 2^52 seeds")]
        let mean = cpu.as_secs_f64() / (*seeds).max(1) as f64;
        let ((longest, seed), lasted) = (longest, lasted.as_secs_f64() / 3_600.0);
        let longest = longest.as_secs_f64();
        let mut text = format!(
            "{seeds} runs, {lasted:.1} virtual hours; {ok} operations, {unknown} of unknown \
             outcome; {mean:.2} s of CPU on average, {longest:.2} s at most (seed \
             {seed})\n\nInjected faults:\n"
        );
        let often = |times: u64| if times == 0 { "never".to_owned() } else { times.to_string() };
        for (name, times) in &self.faults {
            text += &format!("{:>9}  {name}\n", often(*times));
        }
        text += "\nFailpoints reached:\n";
        let points =
            meridian_txn::failpoints::ALL.iter().chain(meridian_replication::failpoints::ALL);
        for point in points {
            let times = often(self.reached.get(*point).copied().unwrap_or(0));
            text += &format!("{times:>9}  {point}\n");
        }
        text
    }
}

/// Runs the seeds that are asked for, with each protocol.
pub(super) fn run(args: &SimArgs, options: &SimOptions) -> Result<(), SimError> {
    let seeds = args.from..args.from.saturating_add(args.count);
    let tasks: Vec<Task> = seeds
        .flat_map(|seed| options.protocols.iter().map(move |protocol| (seed, *protocol)))
        .map(|(seed, protocol)| Task { protocol, ..Task::of(args, options, seed) })
        .collect();
    let mut sum = Sum::default();
    run_all(&tasks, args.jobs, |task, report| {
        sum.add(&report, args.clocks);
        if !report.violations.is_empty() {
            eprintln!("{}", report.summary());
            for violation in &report.violations {
                eprintln!("  {}", violation.trim_end().replace('\n', "\n  "));
            }
            eprintln!("To repeat it:\n    {} --replay\n", task.command());
            sum.violated.push(task.command());
        }
        if sum.seeds % 100 == 0 {
            eprintln!("{} of {}, {} with violations", sum.seeds, tasks.len(), sum.violated.len());
        }
        true
    })?;
    say(&sum.text())?;
    let violated = sum.violated.len();
    let message = format!("{violated} of {} runs have violations", sum.seeds);
    if !sum.failed {
        say(&message)?;
        return Ok(());
    }
    Err(SimError::Violated(format!("{message}:\n    {}", sum.violated.join("\n    "))))
}
