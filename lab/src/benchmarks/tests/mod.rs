//! The drivers, against a fake server in virtual time.

mod closed_loop;
mod open_loop;

use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use futures::FutureExt;
use futures::future::join_all;

use super::{
    Arrivals, Benchmark, Done, Ended, Job, Measured, Phases, Seat, Tally, Task, Terminal,
    Terminals, Window, drive, drive_at_rate,
};
use crate::client::{Client, ClientError, Environment, Reply};
use crate::commit;
use crate::fake::VirtualTime;

const KINDS: [&str; 2] = ["write", "read"];
const WINDOW: Window = Window { from: Duration::from_secs(2), until: Duration::from_secs(12) };

fn ms(millis: u64) -> Duration {
    Duration::from_millis(millis)
}

fn total(measured: &Measured, field: impl Fn(&Done) -> u64) -> u64 {
    measured.done.iter().map(field).sum()
}

/// How the server answers a statement.
enum Answer {
    After(Duration),
    Error(&'static str),
    Never,
}

/// Chooses the answer from the statement, its number in the session (from 1) and the time.
type Behavior = Arc<dyn Fn(&str, u64, Duration) -> Answer + Send + Sync>;

/// A server, and a benchmark with one client in each of two regions.
struct Fixture {
    time: Arc<VirtualTime>,
    behavior: Behavior,
    /// How long `SHOW meridian.last_commit` takes.
    show: Duration,
    /// Whether its answer has `number` and `retries`.
    numbered: bool,
    think: Duration,
    sessions: AtomicU64,
    /// The time, seat and random number of each draw.
    drawn: Mutex<Vec<(Duration, u64, u64)>>,
    /// Each job that exists holds a reference.
    jobs: Arc<()>,
    most_jobs: AtomicU64,
}

impl Fixture {
    fn new(behavior: impl Fn(&str, u64, Duration) -> Answer + Send + Sync + 'static) -> Self {
        Self {
            time: Arc::new(VirtualTime::new(1)),
            behavior: Arc::new(behavior),
            show: Duration::ZERO,
            numbered: true,
            think: Duration::ZERO,
            sessions: AtomicU64::new(0),
            drawn: Mutex::default(),
            jobs: Arc::default(),
            most_jobs: AtomicU64::new(0),
        }
    }

    fn taking(latency: Duration) -> Self {
        Self::new(move |_, _, _| Answer::After(latency))
    }

    fn closed(&self) -> Measured {
        let tally = Tally::new(Duration::ZERO, WINDOW, true).with_records();
        let client = |seat| drive(self, self, &*self.time, seat, WINDOW, &tally).boxed();
        self.time.run(join_all(self.seats().into_iter().map(client)));
        tally.measured()
    }

    fn open(&self, rate: f64, max_sessions_per_region: usize) -> Measured {
        let tally = Tally::new(Duration::ZERO, WINDOW, true).with_records();
        let arrivals = Arrivals { rate, max_sessions_per_region };
        self.time.run(drive_at_rate(self, self, &*self.time, arrivals, WINDOW, &tally).boxed());
        tally.measured()
    }

    fn drawn(&self) -> Vec<(Duration, u64, u64)> {
        self.drawn.lock().expect("no panics").clone()
    }

    fn drawn_in_window(&self) -> u64 {
        self.drawn().iter().filter(|(at, ..)| WINDOW.contains(*at)).count() as u64
    }
}

struct Statement {
    sql: &'static str,
    _job: Arc<()>,
}

#[async_trait]
impl Task for Statement {
    async fn attempt(&self, _: &mut dyn Terminal) -> Result<Ended, ClientError> {
        panic!("the drivers call attempt_in");
    }

    async fn attempt_in(
        &self,
        terminal: &mut dyn Terminal,
        environment: &dyn Environment,
    ) -> Result<Ended, ClientError> {
        // This must not change later jobs.
        environment.random();
        terminal.execute(self.sql).await.map(|_| Ended::Committed)
    }
}

#[async_trait]
impl Benchmark for Fixture {
    fn kinds(&self) -> &'static [&'static str] {
        &KINDS
    }

    fn seats(&self) -> Vec<Seat> {
        vec![Seat { region: 0, number: 0 }, Seat { region: 1, number: 1 }]
    }

    fn tables(&self) -> Vec<&'static str> {
        Vec::new()
    }

    fn schema(&self) -> Vec<String> {
        Vec::new()
    }

    fn placement(&self, _: &[String]) -> Vec<String> {
        Vec::new()
    }

    fn parts(&self) -> u64 {
        0
    }

    async fn load(&self, _: u64, _: &mut dyn Terminal) -> Result<(), ClientError> {
        Ok(())
    }

    fn draw(&self, seat: &Seat, environment: &dyn Environment) -> Option<Job> {
        let number = environment.random();
        self.drawn.lock().expect("no panics").push((environment.now(), seat.number, number));
        self.most_jobs.fetch_max(Arc::strong_count(&self.jobs) as u64, Ordering::Relaxed);
        let kind = usize::from(number.is_multiple_of(2));
        let statement = Statement { sql: KINDS[kind], _job: Arc::clone(&self.jobs) };
        Some(Job::new(kind, self.think, statement))
    }
}

#[async_trait]
impl Terminals for Fixture {
    async fn open(&self, region: usize) -> Result<Box<dyn Terminal>, ClientError> {
        self.sessions.fetch_add(1, Ordering::Relaxed);
        Ok(Box::new(Connection {
            time: Arc::clone(&self.time),
            behavior: Arc::clone(&self.behavior),
            show: self.show,
            numbered: self.numbered,
            prepare_ms: [10.0, 30.0][region],
            statements: 0,
            commits: 0,
        }))
    }
}

struct Connection {
    time: Arc<VirtualTime>,
    behavior: Behavior,
    show: Duration,
    numbered: bool,
    prepare_ms: f64,
    statements: u64,
    commits: u64,
}

impl Connection {
    fn last_commit(&self) -> String {
        if self.commits == 0 {
            return String::new();
        }
        let phases = Phases { prepare_ms: self.prepare_ms, ..Phases::default() };
        let mut report = serde_json::to_value(phases).expect("numbers");
        if self.numbered {
            report["number"] = self.commits.into();
            report["retries"] = 2.into();
        } else {
            report["timestamp"] = self.commits.to_string().into();
        }
        report.to_string()
    }
}

#[async_trait]
impl Client for Connection {
    async fn execute(&mut self, sql: &str) -> Result<Reply, ClientError> {
        if sql == commit::ASK {
            self.time.sleep(self.show).await;
            return Ok(Reply { rows: vec![vec![Some(self.last_commit())]], tag: "SHOW".into() });
        }
        if sql != "ROLLBACK" {
            self.statements += 1;
            match (self.behavior)(sql, self.statements, self.time.now()) {
                Answer::After(latency) => self.time.sleep(latency).await,
                Answer::Error(sqlstate) => return Err(ClientError::new(sqlstate, "refused")),
                Answer::Never => std::future::pending().await,
            }
            self.commits += u64::from(sql == "write");
        }
        Ok(Reply::default())
    }
}

#[async_trait]
impl Terminal for Connection {
    async fn run(&mut self, sql: &str, _: &[String]) -> Result<Reply, ClientError> {
        self.execute(sql).await
    }

    async fn copy(&mut self, _: &str, _: String) -> Result<u64, ClientError> {
        panic!("nothing is loaded");
    }
}
