//! Runs a benchmark's clients for a warm-up and a measurement window.

use std::time::Duration;

use super::{Benchmark, Ended, Record, Seat, Tally, Task, Terminal, Terminals};
use crate::client::{ClientError, Environment, Outcome};
use crate::workloads::recorder::below;

/// The first pause before another attempt, on average; each further one is twice as long.
const BACKOFF: Duration = Duration::from_millis(2);

/// No pause is longer, on average.
const LONGEST: Duration = Duration::from_millis(500);

/// Who has nothing to do looks again after so long.
const IDLE: Duration = Duration::from_millis(20);

/// What a client takes to go on where time only passes if somebody waits.
const MOMENT: Duration = Duration::from_millis(1);

/// When what happens is counted, by the environment's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// From when on.
    pub from: Duration,
    /// Until when.
    pub until: Duration,
}

/// Has one client do transactions until the window closes.
pub async fn drive(
    benchmark: &dyn Benchmark,
    terminals: &dyn Terminals,
    environment: &dyn Environment,
    seat: Seat,
    window: Window,
    tally: &Tally,
) {
    let mut client = AtWork { terminals, environment, seat, window, tally, terminal: None };
    // Not all at once.
    rest(environment, Duration::from_millis(50)).await;
    while environment.now() < window.until {
        let Some(job) = benchmark.draw(&seat, environment) else {
            environment.sleep(IDLE).await;
            continue;
        };
        environment.sleep(job.asks).await;
        let began = environment.now();
        if began >= window.until {
            return;
        }
        if let Some((ended, attempts)) = client.finish(&*job.task).await {
            tally.done(Record {
                began: job.asked.unwrap_or(began),
                ended: environment.now(),
                kind: job.kind,
                region: seat.region,
                client: seat.number,
                attempts,
                rolled_back: ended == Ended::RolledBack,
            });
        }
        // Where nothing takes any time, a client would go on at one moment for ever.
        let stands_still = environment.now() == began;
        let least = if stands_still { MOMENT } else { Duration::ZERO };
        environment.sleep(job.thinks.max(least)).await;
    }
}

/// Waits for about that long.
async fn rest(environment: &dyn Environment, mean: Duration) {
    let micros = u64::try_from(mean.as_micros()).unwrap_or(u64::MAX / 4);
    environment.sleep(Duration::from_micros(below(environment, 2 * micros + 1))).await;
}

struct AtWork<'a> {
    terminals: &'a dyn Terminals,
    environment: &'a dyn Environment,
    seat: Seat,
    window: Window,
    tally: &'a Tally,
    terminal: Option<Box<dyn Terminal>>,
}

impl AtWork<'_> {
    /// Tries a transaction until it is over, and how often it was tried; nothing if it came to nothing.
    async fn finish(&mut self, task: &dyn Task) -> Option<(Ended, u32)> {
        let (mut pause, mut attempts) = (BACKOFF, 0);
        loop {
            attempts += 1;
            let error = match self.attempt(task).await {
                Ok(ended) => return Some((ended, attempts)),
                Err(error) => error,
            };
            let now = self.environment.now();
            self.tally.failed(&error, now);
            let goes_on = match &mut self.terminal {
                Some(terminal) if error.outcome != Outcome::Unknown => {
                    terminal.execute("ROLLBACK").await.is_ok()
                }
                _ => false,
            };
            if !goes_on {
                self.terminal = None;
            }
            if error.outcome != Outcome::Retry || now >= self.window.until {
                // Who fails at once again and again would never let time pass.
                rest(self.environment, BACKOFF).await;
                return None;
            }
            rest(self.environment, pause).await;
            pause = (pause * 2).min(LONGEST);
        }
    }

    async fn attempt(&mut self, task: &dyn Task) -> Result<Ended, ClientError> {
        let terminal = match &mut self.terminal {
            Some(terminal) => terminal,
            None => match self.terminals.open(self.seat.region).await {
                Ok(open) => self.terminal.insert(open),
                // Nothing has been asked for.
                Err(error) => return Err(ClientError { outcome: Outcome::Retry, ..error }),
            },
        };
        let ended = task.attempt(&mut **terminal).await?;
        if ended == Ended::Committed && self.tally.looks_into_commits() {
            self.tally.committed(&mut **terminal, self.environment.now()).await;
        }
        Ok(ended)
    }
}
