//! Sessions on an in-process cluster. Each is served by a task of its node, and ends with the node.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use futures::future::{Either, select};
use meridian_lab::benchmarks::{Retries, RetryCause, Terminal, Terminals, Waits};
use meridian_lab::{Client, ClientError, Database, Reply, commit};
use meridian_server_node::cluster::Cluster;
use meridian_sql::{RetryCounter, SessionParameters};
use meridian_truetime::env::Work;
use meridian_truetime::{Env, EnvironmentExt};
use meridian_truetime_macros::async_impl;
use tokio::sync::{mpsc, oneshot};

use super::copied;
use super::session::SessionClient;

enum Ask {
    Text(String),
    Prepared(String, Vec<String>),
    Copy(String, String),
}

type Answer = oneshot::Sender<(Result<Reply, ClientError>, Option<Waits>, Option<RetryCause>)>;

/// A client's end of a session. It holds nothing of the node's.
#[derive(Debug)]
pub struct InProcessSession {
    env: Env,
    /// For so long the client waits for an answer: a paused node would keep it longer.
    patience: Duration,
    /// None after the session has ended.
    asks: Option<mpsc::UnboundedSender<(Ask, Answer)>>,
    waits: Option<Waits>,
    last_cause: Option<RetryCause>,
    retries: RetryCounter,
}

impl InProcessSession {
    /// Opens a session at a node. `env` is the client's own.
    ///
    /// # Errors
    /// `57P03` if the node does not run.
    pub fn open(
        cluster: &Cluster,
        node: u64,
        env: Env,
        patience: Duration,
    ) -> Result<Self, ClientError> {
        let found = cluster.engine(node).zip(cluster.env(node));
        let (engine, home) = found
            .ok_or_else(|| ClientError::new("57P03", &format!("node {node} is not running")))?;
        let session = engine.session(SessionParameters::default());
        let session =
            session.map_err(|error| ClientError::new(error.sqlstate.code(), &error.message))?;
        let retries = session.retry_counter();
        let (asks, next) = mpsc::unbounded_channel();
        home.spawn(serve(Arc::clone(&home), SessionClient::new(session), next));
        Ok(Self { env, patience, asks: Some(asks), waits: None, last_cause: None, retries })
    }

    async fn ask(&mut self, ask: Ask) -> Result<Reply, ClientError> {
        let gone = |why: &str| ClientError::new("08006", why);
        self.waits = None;
        let (answer, hear) = oneshot::channel();
        let sent = self.asks.as_ref().map(|open| open.send((ask, answer)));
        let result = match sent {
            Some(Ok(())) => match self.env.timeout(self.patience, hear).await {
                Ok(Ok((result, waits, cause))) => {
                    (self.waits, self.last_cause) = (waits, cause);
                    result
                }
                Ok(Err(_)) => Err(gone("the node is gone")),
                Err(_) => Err(gone("the client timed out")),
            },
            _ => Err(gone("the session has ended")),
        };
        if result.as_ref().is_err_and(|error| error.sqlstate == "08006") {
            self.asks = None;
        }
        result
    }
}

#[async_impl]
impl Client for InProcessSession {
    async fn execute(&mut self, sql: &str) -> Result<Reply, ClientError> {
        self.ask(Ask::Text(sql.to_owned())).await
    }
}

#[async_impl]
impl Terminal for InProcessSession {
    async fn run(&mut self, sql: &str, values: &[String]) -> Result<Reply, ClientError> {
        self.ask(Ask::Prepared(sql.to_owned(), values.to_vec())).await
    }

    async fn copy(&mut self, sql: &str, rows: String) -> Result<u64, ClientError> {
        self.ask(Ask::Copy(sql.to_owned(), rows)).await.map(|reply| copied(&reply.tag))
    }

    fn last_cause(&self) -> Option<RetryCause> {
        self.last_cause
    }

    fn unreported_retries(&self) -> Retries {
        self.retries
            .by_cause()
            .map(|(name, count)| (RetryCause::named(name), count.into()))
            .collect()
    }

    fn last_waits(&self) -> Option<Waits> {
        self.waits
    }
}

/// What a node's server does for a session: one statement after the other, until the client goes away.
async fn serve(
    home: Env,
    mut client: SessionClient,
    mut next: mpsc::UnboundedReceiver<(Ask, Answer)>,
) {
    while let Some((ask, mut answer)) = next.recv().await {
        // What the lab wants to know isn't the clients' work.
        if !matches!(&ask, Ask::Text(sql) if sql == commit::ASK) {
            home.work(Work::Statement).await;
        }
        let result = {
            let gone = std::pin::pin!(answer.closed());
            let does = std::pin::pin!(async {
                match ask {
                    Ask::Text(sql) => client.execute(&sql).await,
                    Ask::Prepared(sql, values) => client.run(&sql, &values).await,
                    Ask::Copy(sql, rows) => {
                        let tag = |count| format!("COPY {count}");
                        let copied = client.copy(&sql, rows).await;
                        copied.map(|count| Reply { rows: Vec::new(), tag: tag(count) })
                    }
                }
            });
            match select(gone, does).await {
                Either::Left(_) => return,
                Either::Right((result, _)) => result,
            }
        };
        let _ = answer.send((result, client.last_waits(), client.last_cause()));
    }
}

/// Sessions in each region of a cluster, at its nodes in turn.
#[derive(Debug)]
pub struct RegionalTerminals {
    /// The cluster that serves the sessions.
    pub cluster: Arc<Cluster>,
    /// How many regions there are; node `n` is in the `(n - 1) % regions`th.
    pub regions: usize,
    /// The clients' time and randomness.
    pub env: Env,
    /// How long a client waits for an answer.
    pub patience: Duration,
    /// Counts sessions, to spread them over the nodes of a region.
    pub next: AtomicUsize,
}

/// In all regions in turn.
#[async_impl]
impl Database for RegionalTerminals {
    async fn connect(&self) -> Result<Box<dyn Client>, ClientError> {
        let numbers = self.cluster.numbers();
        let turn = self.next.fetch_add(1, Ordering::Relaxed) % numbers.len().max(1);
        let node = numbers.get(turn).copied().unwrap_or_default();
        Ok(Box::new(InProcessSession::open(
            &self.cluster,
            node,
            Arc::clone(&self.env),
            self.patience,
        )?))
    }
}

#[async_impl]
impl Terminals for RegionalTerminals {
    async fn open(&self, region: usize) -> Result<Box<dyn Terminal>, ClientError> {
        let nodes = self.cluster.numbers().into_iter();
        let here: Vec<u64> = nodes.skip(region).step_by(self.regions.max(1)).collect();
        let turn = self.next.fetch_add(1, Ordering::Relaxed) % here.len().max(1);
        let node = here.get(turn).copied().unwrap_or_default();
        Ok(Box::new(InProcessSession::open(
            &self.cluster,
            node,
            Arc::clone(&self.env),
            self.patience,
        )?))
    }
}
