//! Sessions of simulated clients, each on a random running node.

use std::sync::Arc;
use std::time::Duration;

use meridian_lab::benchmarks::Terminal;
use meridian_lab::checkers::Isolation;
use meridian_lab::{Client, ClientError, Database, Reply};
use meridian_server_node::cluster::Cluster;
use meridian_truetime::{Env, EnvironmentExt};
use meridian_truetime_macros::async_impl;
use meridian_txn::Protocol;

use super::event_log::EventLog;
use super::plan::one_of;
use super::watchdog::Watchdog;
use crate::clients::in_process::InProcessSession;
use crate::common;

/// Longer than any run. Only the [`Watchdog`] ends the wait of a workload's client.
const NO_TIMEOUT: Duration = Duration::from_hours(24);
/// An operator is gone after this: a paused node would keep it longer.
const PATIENCE: Duration = Duration::from_secs(20);
/// The message of a node that has found a wrong checksum.
const DAMAGE_REFUSED: &str = "a replica holds damaged data";

/// Where clients connect: any node that runs, another one each time.
#[derive(Clone, Debug)]
pub struct RandomGateway {
    pub(super) cluster: Arc<Cluster>,
    pub(super) env: Env,
    pub(super) events: EventLog,
    /// Whether clients take their time now and then before they go on, also in the middle of a
    /// transaction.
    pub(super) pauses: bool,
    /// The largest uncertainty of any clock during the run.
    pub(super) largest_epsilon: Duration,
    /// Clients wait out the longest outage, to hear what a node says after it.
    pub(super) longest_outage: Duration,
    /// Whether the plan damages a node's files.
    pub(super) expects_damage: bool,
    /// The isolation level that the sessions of workloads request.
    pub(super) level: Option<Isolation>,
    /// The protocols among which they choose, if any.
    pub(super) protocols: Vec<Protocol>,
    pub(super) watchdog: Arc<Watchdog>,
}

/// A client's session.
struct Connection {
    node: u64,
    env: Env,
    events: EventLog,
    pauses: bool,
    expects_damage: bool,
    session: InProcessSession,
    watchdog: Arc<Watchdog>,
}

impl RandomGateway {
    /// How long to wait for what takes at most `base` when clocks are good.
    pub(super) fn patience(&self, base: Duration) -> Duration {
        common::timeout(base + self.longest_outage, self.largest_epsilon)
    }

    fn random_node(&self) -> Result<u64, ClientError> {
        let none = || ClientError::new("57P03", "no node is running");
        let numbers = self.cluster.member_numbers().into_iter();
        let running: Vec<u64> = numbers.filter(|n| self.cluster.node(*n).is_some()).collect();
        let count = u64::try_from(running.len()).ok().filter(|count| *count > 0);
        let pick = self.env.random() % count.ok_or_else(none)?;
        Ok(running[usize::try_from(pick).unwrap_or_default()])
    }

    fn open_at(&self, node: u64, timeout: Duration) -> Result<Connection, ClientError> {
        let session = InProcessSession::open(&self.cluster, node, Arc::clone(&self.env), timeout)?;
        let (env, events, pauses) = (Arc::clone(&self.env), self.events, self.pauses);
        let (expects_damage, watchdog) = (self.expects_damage, Arc::clone(&self.watchdog));
        Ok(Connection { node, env, events, pauses, expects_damage, session, watchdog })
    }

    /// Runs one statement in a session of its own, for no longer than that.
    pub(super) async fn ask(&self, sql: &str, patience: Duration) -> Result<Reply, ClientError> {
        self.ask_node(self.random_node()?, sql, patience).await
    }

    /// The same on a chosen node.
    pub(super) async fn ask_node(
        &self,
        node: u64,
        sql: &str,
        patience: Duration,
    ) -> Result<Reply, ClientError> {
        let mut connection = self.open_at(node, self.patience(PATIENCE))?;
        let asked =
            self.env.timeout(self.patience(patience), Box::pin(connection.execute(sql))).await;
        asked.unwrap_or_else(|_| Err(ClientError::new("08006", "the client timed out")))
    }
}

#[async_impl]
impl Database for RandomGateway {
    async fn connect(&self) -> Result<Box<dyn Client>, ClientError> {
        let mut connection = self.open_at(self.random_node()?, NO_TIMEOUT)?;
        if let Some(level) = self.level {
            let sql = format!("SET default_transaction_isolation = '{}'", level.sql());
            connection.execute(&sql).await?;
        }
        if !self.protocols.is_empty() {
            let name = one_of(&mut self.env.fork_rng(), &self.protocols).name();
            connection.execute(&format!("SET meridian.commit_protocol = '{name}'")).await?;
        }
        Ok(Box::new(connection))
    }
}

#[async_impl]
impl Client for Connection {
    async fn execute(&mut self, sql: &str) -> Result<Reply, ClientError> {
        if self.pauses && self.env.random().is_multiple_of(6) {
            self.env.sleep(Duration::from_micros(self.env.random() % 1_500_000)).await;
        }
        let began = self.env.moment();
        let result = self.watchdog.watch(&self.env, sql, self.session.execute(sql)).await;
        let result =
            result.unwrap_or_else(|| Err(ClientError::new("08006", "the statement hangs")));
        let (took, waits) =
            (self.env.moment().since(began), self.session.last_waits().unwrap_or_default());
        assert!(
            waits.total_ms() < took.as_secs_f64() * 1e3 + 1e-3,
            "{sql} took {took:?}, but reports {waits:?}"
        );
        self.events.log(&self.env, || {
            let outcome = match &result {
                Ok(reply) => format!("{}, {} rows", reply.tag, reply.rows.len()),
                Err(error) => error.to_string(),
            };
            format!("at {}, {:.1} ms: {sql}: {outcome}", self.node, took.as_secs_f64() * 1e3)
        });
        // To a workload XX001 means a wrong answer. A refusal to serve damage is a disk failure.
        result.map_err(|error| match self.expects_damage && error.message == DAMAGE_REFUSED {
            true => ClientError::new("58030", &error.message),
            false => error,
        })
    }
}
