//! Tests of the script workload, on a terminal that records what it is sent.

mod expressions;
mod parsing;
mod running;
mod setup;

use std::collections::VecDeque;

use async_trait::async_trait;
use futures::executor::block_on;

use super::{ScriptError, Scripts, Source};
use crate::benchmarks::{Benchmark, Crowd, Ended, Seat, Terminal};
use crate::client::{Client, ClientError, Reply};
use crate::fake::Clock;

const SEAT: Seat = Seat { region: 1, number: 3 };

/// Gives the queued answers in order, and then empty ones.
#[derive(Default)]
struct Recorder {
    sent: Vec<String>,
    answers: VecDeque<Result<Reply, ClientError>>,
}

impl Recorder {
    fn answering(answers: impl IntoIterator<Item = Result<Reply, ClientError>>) -> Self {
        Self { sent: Vec::new(), answers: answers.into_iter().collect() }
    }
}

#[async_trait]
impl Client for Recorder {
    async fn execute(&mut self, sql: &str) -> Result<Reply, ClientError> {
        self.sent.push(sql.to_owned());
        self.answers.pop_front().unwrap_or_else(|| Ok(Reply::default()))
    }
}

#[async_trait]
impl Terminal for Recorder {
    async fn run(&mut self, sql: &str, _: &[String]) -> Result<Reply, ClientError> {
        panic!("scripts do not prepare statements: {sql}")
    }

    async fn copy(&mut self, sql: &str, rows: String) -> Result<u64, ClientError> {
        self.execute(&format!("{sql} <{rows}>")).await.map(|_| 0)
    }
}

fn rows(rows: &[&[&str]]) -> Reply {
    let cell = |text: &&str| (*text != "\\N").then(|| (*text).to_owned());
    let rows = rows.iter().map(|row| row.iter().map(cell).collect()).collect();
    Reply { rows, tag: String::new() }
}

fn failure(sqlstate: &str) -> Result<Reply, ClientError> {
    Err(ClientError::new(sqlstate, "it failed"))
}

fn source(file: &str, text: &str) -> Source {
    Source { file: file.to_owned(), text: text.to_owned() }
}

fn build(
    setup: Option<&str>,
    scripts: Vec<(Source, u64)>,
    defines: &[&str],
) -> Result<Scripts, ScriptError> {
    let defines: Vec<_> = defines.iter().map(|d| super::parse_define(d).expect("valid")).collect();
    let regions = ["Paris".to_owned(), "St. John's".to_owned()];
    let crowd = Crowd { clients: 2, regions: vec![0, 1], ..Crowd::default() };
    Scripts::new(setup.map(|text| source("setup.sql", text)), scripts, &defines, &regions, crowd, 7)
}

fn script(text: &str, defines: &[&str]) -> Result<Scripts, ScriptError> {
    build(None, vec![(source("s.pgbench", text), 1)], defines)
}

/// Runs one transaction of `SEAT`.
fn transact(scripts: &Scripts, terminal: &mut Recorder) -> Result<Ended, ClientError> {
    let clock = Clock::default();
    let job = scripts.draw(&SEAT, &clock).expect("a job");
    block_on(job.task.attempt_in(terminal, &clock))
}

/// What one transaction of a script sends.
fn sent(text: &str, defines: &[&str]) -> Vec<String> {
    let mut terminal = Recorder::default();
    transact(&script(text, defines).expect("valid"), &mut terminal).expect("it runs");
    terminal.sent
}
