//! The open-loop driver: transactions arrive as a Poisson process, however slow the server is.

use std::collections::{BTreeMap, VecDeque};
use std::pin::pin;
use std::time::Duration;

use futures::StreamExt;
use futures::future::{Either, select};
use futures::stream::FuturesUnordered;

use super::driver::{sleep_until, until_deadline};
use super::session::Session;
use super::stream::Stream;
use super::tally::Started;
use super::{Benchmark, Job, Seat, Tally, Task, Terminals, Window};
use crate::client::Environment;
use crate::rng::Chance;

/// The most arrivals that wait for a session in one region. Further ones count as unfinished.
pub(super) const MAX_QUEUED: usize = 50_000;

/// The most overdue arrivals that are admitted before the running transactions get a turn.
const BATCH: usize = 256;

/// How many seats an arrival tries before it is skipped, if they have no work.
const SEATS_TRIED: usize = 32;

/// The load of an open loop.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Arrivals {
    /// Transactions per second over the whole cluster.
    pub rate: f64,
    /// The most sessions that a region opens. While all are busy, arrivals wait in order.
    pub max_sessions_per_region: usize,
}

/// Runs the load of the whole cluster in an open loop, from the start of the tally's warm-up until
/// the window closes. Returns when the last transaction ends, or at [`Window::deadline`].
///
/// Each arrival takes a transaction from a uniformly chosen seat, without its think times. Arrival
/// times, seats and transactions depend only on the next random number of `environment`.
///
/// # Panics
/// If the rate is not positive and finite, or no sessions are allowed.
pub async fn drive_at_rate(
    benchmark: &dyn Benchmark,
    terminals: &dyn Terminals,
    environment: &dyn Environment,
    arrivals: Arrivals,
    window: Window,
    tally: &Tally,
) {
    let Arrivals { rate, max_sessions_per_region } = arrivals;
    assert!(rate > 0.0 && rate.is_finite(), "the rate must be positive and finite, not {rate}");
    assert!(max_sessions_per_region > 0, "an open loop needs at least one session per region");
    let mut schedule = Schedule::new(benchmark, environment, rate, tally.begin_open_loop(), window);
    let mut pools =
        Pools { terminals, tally, limit: max_sessions_per_region, regions: BTreeMap::new() };
    let load = async {
        // It polls futures in the order in which they were woken, so runs are reproducible.
        let mut running = FuturesUnordered::new();
        while let Some(due) = schedule.next {
            let mut timer = pin!(sleep_until(environment, due));
            while let Either::Left((session, _)) = select(running.next(), &mut timer).await {
                let Some(session) = session else {
                    timer.await;
                    break;
                };
                running.extend(pools.release(session).map(|work| work.run(environment)));
            }
            for _ in 0..BATCH {
                let Some(due) = schedule.pop(environment.now()) else { break };
                let Some((seat, job, seed)) = schedule.draw(due) else { continue };
                let started = tally.start(job.kind, seat, job.asked.unwrap_or(due));
                let work = pools.admit(seat.region, Arrival { started, task: job.task, seed });
                running.extend(work.map(|work| work.run(environment)));
            }
        }
        while let Some(session) = running.next().await {
            running.extend(pools.release(session).map(|work| work.run(environment)));
        }
    };
    until_deadline(environment, window, load).await;
}

/// Generates the arrivals. It never reads the clock, so a late timer changes none of them.
struct Schedule<'a> {
    benchmark: &'a dyn Benchmark,
    environment: &'a dyn Environment,
    seats: Vec<Seat>,
    chance: Chance,
    rate: f64,
    origin: Duration,
    until: Duration,
    /// Seconds from `origin` to the next arrival. Gaps are summed before they are rounded.
    offset: f64,
    /// The time of the next arrival; `None` after the last.
    next: Option<Duration>,
}

impl<'a> Schedule<'a> {
    fn new(
        benchmark: &'a dyn Benchmark,
        environment: &'a dyn Environment,
        rate: f64,
        origin: Duration,
        window: Window,
    ) -> Self {
        let mut schedule = Self {
            benchmark,
            environment,
            seats: benchmark.seats(),
            chance: Chance(environment.random()),
            rate,
            origin,
            until: window.until,
            offset: 0.0,
            next: None,
        };
        if !schedule.seats.is_empty() {
            schedule.advance();
        }
        schedule
    }

    fn advance(&mut self) {
        self.offset -= (1.0 - self.chance.share()).ln() / self.rate;
        let offset = Duration::try_from_secs_f64(self.offset).unwrap_or(Duration::MAX);
        // Virtual time and latencies have a resolution of one microsecond.
        let offset = Duration::new(offset.as_secs(), offset.subsec_micros() * 1_000);
        self.next = Some(self.origin.saturating_add(offset)).filter(|next| *next < self.until);
    }

    /// Takes the time of the next arrival, if it is due at `now`.
    fn pop(&mut self, now: Duration) -> Option<Duration> {
        let due = self.next.filter(|due| *due <= now)?;
        self.advance();
        Some(due)
    }

    /// The seat and job of an arrival, and the seed for its attempts.
    fn draw(&mut self, due: Duration) -> Option<(Seat, Job, u64)> {
        let stream = Stream::new(self.environment, self.chance.draw()).at(due);
        (0..SEATS_TRIED).find_map(|_| {
            let index = usize::try_from(stream.random() % self.seats.len() as u64).ok()?;
            let job = self.benchmark.draw(&self.seats[index], &stream)?;
            Some((self.seats[index], job, stream.random()))
        })
    }
}

struct Arrival {
    started: Started,
    task: Box<dyn Task>,
    seed: u64,
}

/// An arrival that has a session.
struct Work<'a> {
    session: Session<'a>,
    arrival: Arrival,
}

impl<'a> Work<'a> {
    async fn run(self, environment: &dyn Environment) -> Session<'a> {
        let Self { mut session, arrival } = self;
        session.run(&*arrival.task, arrival.started, &Stream::new(environment, arrival.seed)).await;
        session
    }
}

/// The sessions of each region.
struct Pools<'a> {
    terminals: &'a dyn Terminals,
    tally: &'a Tally,
    limit: usize,
    regions: BTreeMap<usize, Pool<'a>>,
}

#[derive(Default)]
struct Pool<'a> {
    opened: usize,
    /// Used in turn, which spreads the load over the nodes that they are connected to.
    idle: VecDeque<Session<'a>>,
    queued: VecDeque<Arrival>,
}

impl<'a> Pools<'a> {
    /// Gives an arrival a session, or else queues it.
    fn admit(&mut self, region: usize, arrival: Arrival) -> Option<Work<'a>> {
        let pool = self.regions.entry(region).or_default();
        if let Some(session) = pool.idle.pop_front() {
            return Some(Work { session, arrival });
        }
        if pool.opened < self.limit {
            pool.opened += 1;
            let session = Session::new(self.terminals, region, self.tally);
            return Some(Work { session, arrival });
        }
        if pool.queued.len() < MAX_QUEUED {
            pool.queued.push_back(arrival);
        }
        None
    }

    /// Gives a free session to the oldest queued arrival, or else keeps it.
    fn release(&mut self, session: Session<'a>) -> Option<Work<'a>> {
        let pool = self.regions.entry(session.region()).or_default();
        let Some(arrival) = pool.queued.pop_front() else {
            pool.idle.push_back(session);
            return None;
        };
        Some(Work { session, arrival })
    }
}
