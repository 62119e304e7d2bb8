//! Clients that use the nearest region that answers, as behind a load balancer with health checks.
//!
//! A region is down once it refuses a connection, or leaves an empty statement unanswered. Its open statements then
//! fail with an unknown outcome. Between transactions, sessions return to a nearer region that answers again.

use std::collections::BTreeMap;
use std::ops::Range;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures::future::{Either, join_all, select};
use meridian_lab::benchmarks::{Retries, RetryCause, Terminal, Terminals, Waits};
use meridian_lab::{Client, ClientError, Reply, commit};
use meridian_truetime::{Env, EnvironmentExt, Moment};
use meridian_truetime_macros::async_impl;
use tokio::sync::watch;

/// The pause between two health checks, and how long one may take beyond its round trips.
const CHECK_INTERVAL: Duration = Duration::from_millis(500);
const CHECK_TIMEOUT: Duration = Duration::from_secs(1);

/// The way from the clients of one region to the nodes of the same or another one.
#[derive(Debug)]
pub(crate) struct Route {
    env: Env,
    region: usize,
    /// Added to each statement. It is zero on a real network.
    round_trip: Duration,
    /// When nothing arrives.
    cuts: Vec<Range<Moment>>,
    is_down: watch::Sender<bool>,
}

fn no_answer() -> ClientError {
    ClientError::new("08006", "the region does not answer")
}

fn is_unreachable(error: &ClientError) -> bool {
    ["08", "57P"].iter().any(|class| error.sqlstate.starts_with(class))
}

impl Route {
    pub(crate) fn new(
        env: &Env,
        region: usize,
        round_trip: Duration,
        cuts: Vec<Range<Moment>>,
    ) -> Self {
        Self { env: Arc::clone(env), region, round_trip, cuts, is_down: watch::Sender::new(false) }
    }

    fn is_down(&self) -> bool {
        *self.is_down.borrow()
    }

    async fn one_way(&self) {
        while let Some(cut) = self.cuts.iter().find(|it| it.contains(&self.env.moment())) {
            self.env.sleep_until(cut.end).await;
        }
        if !self.round_trip.is_zero() {
            self.env.sleep(self.round_trip / 2).await;
        }
    }

    async fn exchange<T>(&self, request: impl Future<Output = T>) -> T {
        self.one_way().await;
        let answer = request.await;
        self.one_way().await;
        answer
    }

    async fn unless_down<T>(
        &self,
        request: impl Future<Output = Result<T, ClientError>>,
    ) -> Result<T, ClientError> {
        let mut changes = self.is_down.subscribe();
        match select(pin!(request), pin!(changes.wait_for(|it| *it))).await {
            Either::Left((answer, _)) => answer,
            Either::Right(_) => Err(no_answer()),
        }
    }

    /// A connection takes a round trip for TCP, and one for the session.
    async fn connect(&self, terminals: &dyn Terminals) -> Result<Box<dyn Terminal>, ClientError> {
        self.exchange(self.exchange(terminals.open(self.region))).await
    }

    /// Runs a health check. Returns its session, if that can be used again.
    async fn check(
        &self,
        terminals: &dyn Terminals,
        session: Option<Box<dyn Terminal>>,
    ) -> Option<Box<dyn Terminal>> {
        let check = async {
            let mut session = match session {
                Some(session) => session,
                None => self.connect(terminals).await?,
            };
            self.exchange(session.execute("")).await.map(|_| session)
        };
        let answer = self.env.timeout(CHECK_TIMEOUT + 3 * self.round_trip, Box::pin(check)).await;
        let answer = answer.unwrap_or_else(|_| Err(no_answer()));
        self.is_down.send_replace(answer.as_ref().is_err_and(is_unreachable));
        answer.ok()
    }
}

pub(crate) struct Failover<'a> {
    pub(crate) terminals: &'a dyn Terminals,
    /// For each region with clients, its routes with the nearest first.
    pub(crate) routes: BTreeMap<usize, Arc<[Route]>>,
}

impl Failover<'_> {
    /// Checks the routes that are in use and the nearer ones, until the future is dropped.
    pub(crate) async fn check_health(&self) {
        let all =
            self.routes.values().flat_map(|routes| (0..routes.len()).map(move |at| (routes, at)));
        let checks = all.map(|(routes, at)| async move {
            let mut session = None;
            loop {
                session = match routes[at].is_down() || routes[..at].iter().all(Route::is_down) {
                    true => routes[at].check(self.terminals, session).await,
                    false => None,
                };
                routes[at].env.sleep(CHECK_INTERVAL).await;
            }
        });
        join_all(checks).await;
    }
}

#[async_impl]
impl Terminals for Failover<'_> {
    async fn open(&self, region: usize) -> Result<Box<dyn Terminal>, ClientError> {
        let routes = self.routes.get(&region).ok_or_else(no_answer)?;
        for (at, route) in routes.iter().enumerate() {
            if route.is_down() {
                continue;
            }
            match route.unless_down(route.connect(self.terminals)).await {
                Err(error) if is_unreachable(&error) => _ = route.is_down.send_replace(true),
                opened => {
                    return Ok(Box::new(Routed {
                        session: opened?,
                        routes: Arc::clone(routes),
                        at,
                    }));
                }
            }
        }
        Err(ClientError::new("57P03", "no region answers"))
    }
}

/// A session over one of its region's routes.
struct Routed {
    session: Box<dyn Terminal>,
    routes: Arc<[Route]>,
    at: usize,
}

#[async_impl]
impl Client for Routed {
    async fn execute(&mut self, sql: &str) -> Result<Reply, ClientError> {
        let (route, request) = (&self.routes[self.at], self.session.execute(sql));
        // The lab's own question must not slow the client down.
        if sql == commit::ASK {
            return route.unless_down(request).await;
        }
        route.unless_down(route.exchange(request)).await
    }
}

#[async_impl]
impl Terminal for Routed {
    async fn run(&mut self, sql: &str, values: &[String]) -> Result<Reply, ClientError> {
        let route = &self.routes[self.at];
        route.unless_down(route.exchange(self.session.run(sql, values))).await
    }

    async fn copy(&mut self, sql: &str, rows: String) -> Result<u64, ClientError> {
        let route = &self.routes[self.at];
        route.unless_down(route.exchange(self.session.copy(sql, rows))).await
    }

    fn last_cause(&self) -> Option<RetryCause> {
        self.session.last_cause()
    }

    fn unreported_retries(&self) -> Retries {
        self.session.unreported_retries()
    }

    fn last_waits(&self) -> Option<Waits> {
        let (mut waits, round_trip) = (self.session.last_waits()?, self.routes[self.at].round_trip);
        waits.network_ms += round_trip.as_secs_f64() * 1e3;
        waits.cross_region_round_trips += f64::from(!round_trip.is_zero());
        Some(waits)
    }

    fn should_reconnect(&self) -> bool {
        self.routes.iter().position(|it| !it.is_down()) != Some(self.at)
    }
}
