//! The measurement window, and the closed-loop driver.

use std::pin::pin;
use std::time::Duration;

use futures::future::select;

use super::session::{BACKOFF, Session, sleep_about};
use super::stream::Stream;
use super::{Benchmark, Seat, Tally, Terminals};
use crate::client::Environment;

/// The mean delay of a client's start, so that clients do not all start at once.
const STAGGER: Duration = Duration::from_millis(50);

/// A client without work asks for some again after this time.
const IDLE: Duration = Duration::from_millis(20);

/// The least pause after a transaction that took no time. Without it, virtual time would stop.
const MOMENT: Duration = Duration::from_millis(1);

/// The bounds of the time that open transactions get after the window closes.
const SHORTEST_DRAIN: Duration = Duration::from_secs(10);
const LONGEST_DRAIN: Duration = Duration::from_secs(60);

/// The measurement interval, by the environment's time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Window {
    /// Its start, inclusive.
    pub from: Duration,
    /// Its end, exclusive.
    pub until: Duration,
}

impl Window {
    /// When the drivers abandon the transactions that are still open. They get as long again as the
    /// window lasts, but at least 10 and at most 60 seconds.
    #[must_use]
    pub fn deadline(&self) -> Duration {
        self.until.saturating_add(self.length().clamp(SHORTEST_DRAIN, LONGEST_DRAIN))
    }

    pub(super) fn length(&self) -> Duration {
        self.until.saturating_sub(self.from)
    }

    pub(super) fn contains(&self, time: Duration) -> bool {
        (self.from..self.until).contains(&time)
    }
}

/// Runs one client in a closed loop. It starts transactions until the window closes, and returns
/// when its last one ends, or at [`Window::deadline`].
pub async fn drive(
    benchmark: &dyn Benchmark,
    terminals: &dyn Terminals,
    environment: &dyn Environment,
    seat: Seat,
    window: Window,
    tally: &Tally,
) {
    let pause = |time: Duration| {
        sleep_until(environment, environment.now().saturating_add(time).min(window.until))
    };
    let client = async {
        let attempts = Stream::new(environment, environment.random());
        let mut session = Session::new(terminals, seat.region, tally);
        sleep_about(&attempts, STAGGER).await;
        while environment.now() < window.until {
            let Some(job) = benchmark.draw(&seat, environment) else {
                pause(IDLE).await;
                continue;
            };
            pause(job.asks).await;
            let began = environment.now();
            if began >= window.until {
                return;
            }
            let started = tally.start(job.kind, seat, job.asked.unwrap_or(began));
            if !session.run(&*job.task, started, &attempts).await {
                sleep_about(&attempts, BACKOFF).await;
            }
            let least = if environment.now() == began { MOMENT } else { Duration::ZERO };
            pause(job.thinks.max(least)).await;
        }
    };
    until_deadline(environment, window, client).await;
}

/// Runs `work` until it ends or the window's deadline passes.
pub(super) async fn until_deadline(
    environment: &dyn Environment,
    window: Window,
    work: impl Future<Output = ()>,
) {
    select(pin!(work), pin!(sleep_until(environment, window.deadline()))).await;
}

pub(super) async fn sleep_until(environment: &dyn Environment, time: Duration) {
    environment.sleep(time.saturating_sub(environment.now())).await;
}
