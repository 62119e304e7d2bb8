//! The demo's cluster with the status that the page shows: the workload and the statements that were run.

use std::collections::VecDeque;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use axum::http::StatusCode;
use futures::future::BoxFuture;
use meridian_lab::{Client, ClientError};
use meridian_server_harness::clients::in_process::InProcessSession;
use meridian_server_node::cluster::Cluster;
use meridian_server_node::monitoring::LocalNodes;
use meridian_truetime::{Env, EnvironmentExt};
use meridian_txn::Protocol;
use serde::{Serialize, Serializer};

use crate::error::HttpError;
use crate::login::{User, gateway};

/// How many statements the log keeps.
const LOG_LENGTH: usize = 60;
/// How long a statement may take. At the largest ε, CREATE TABLE takes 40 s.
const TIMEOUT: Duration = Duration::from_mins(1);

#[derive(Debug)]
pub(super) struct DemoContext {
    pub cluster: Arc<Cluster>,
    pub env: Env,
    status: Mutex<Status>,
}

#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Status {
    /// The commit protocol of the workload's sessions.
    #[serde(serialize_with = "protocol_name")]
    pub(super) protocol: Protocol,
    pub(super) workload: Option<&'static str>,
    /// Whether the workload's tables are ready.
    pub(super) is_running: bool,
    /// The last error of a client, other than a conflict, until the next success.
    pub(super) error: Option<String>,
    /// The nodes at which the first and the second row of a pair are inserted.
    pub(super) pair_nodes: Option<[u64; 2]>,
    pub(super) pairs: Vec<PairCounts>,
    /// The newest statement is last.
    log: VecDeque<Executed>,
}

/// The results of the workload `pairs` under one protocol, since the clocks were last changed.
#[derive(Clone, Debug, Default, Serialize)]
pub(super) struct PairCounts {
    pub protocol: &'static str,
    pub pairs: u64,
    pub reversed: u64,
    /// Reversed pairs of which a reader saw only the second row.
    pub seen: u64,
    /// For the last pairs, the second timestamp minus the first.
    pub gaps_ms: VecDeque<f64>,
}

/// A statement that the console has run.
#[derive(Clone, Debug, Default, Serialize)]
pub(crate) struct Executed {
    sql: String,
    notices: Vec<String>,
    pub(super) error: Option<String>,
}

#[expect(clippy::trivially_copy_pass_by_ref, reason = "serde passes a reference")]
fn protocol_name<S: Serializer>(protocol: &Protocol, to: S) -> Result<S::Ok, S::Error> {
    to.serialize_str(protocol.name())
}

impl Status {
    pub(super) fn reset_workload(&mut self, workload: Option<&'static str>) {
        (self.workload, self.is_running, self.error) = (workload, false, None);
    }
}

impl DemoContext {
    pub fn new(cluster: Arc<Cluster>, env: Env) -> Self {
        let status = Status { protocol: cluster.preset(), ..Status::default() };
        Self { cluster, env, status: Mutex::new(status) }
    }

    pub fn status(&self) -> MutexGuard<'_, Status> {
        self.status.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a statement to the log.
    pub fn log(&self, sql: impl Into<String>, error: Option<&ClientError>) {
        let error = error.map(ToString::to_string);
        self.append(Executed { sql: sql.into(), notices: Vec::new(), error });
    }

    fn append(&self, executed: Executed) {
        let log = &mut self.status().log;
        if log.len() == LOG_LENGTH {
            log.pop_front();
        }
        log.push_back(executed);
    }

    /// Runs and logs a control's statement, at another node than the one that it `stops`.
    pub fn execute(
        &self,
        sql: String,
        stops: Option<u64>,
    ) -> BoxFuture<'_, Result<Executed, HttpError>> {
        Box::pin(async move {
            let engine = gateway(&*self.cluster, stops).ok_or_else(|| {
                let message = match stops {
                    Some(_) => {
                        "the last running node is not stopped, because no node could start it again"
                    }
                    None => "no node is running; restart the demo",
                };
                HttpError::new(StatusCode::CONFLICT, message)
            })?;
            let session = User::UNRESTRICTED.session(engine).await;
            let mut session =
                session.map_err(|error| HttpError::unavailable(error.message.clone()))?;
            let error = match self.env.timeout(TIMEOUT, session.execute(&sql)).await {
                Ok(result) => result.err().map(|error| error.to_string()),
                Err(_) => Some("the statement timed out".to_owned()),
            };
            let notices = session.take_notices().into_iter();
            let notices = notices.map(|it| format!("{}: {}", it.severity, it.message)).collect();
            let executed = Executed { sql, notices, error };
            self.append(executed.clone());
            Ok(executed)
        })
    }

    /// The numbers of the nodes that serve. Nodes that are cut off come last.
    pub fn running_nodes(&self) -> Vec<u64> {
        let mut nodes = self.cluster.local_nodes();
        nodes.sort_by_key(|node| node.is_cut_off);
        nodes.into_iter().filter(|node| node.serving.is_some()).map(|node| node.number).collect()
    }

    /// A workload's session at a node.
    pub async fn session(
        &self,
        node: u64,
        protocol: Protocol,
    ) -> Result<InProcessSession, ClientError> {
        let mut session =
            InProcessSession::open(&self.cluster, node, Arc::clone(&self.env), TIMEOUT)?;
        session.execute(&set_protocol(protocol)).await?;
        Ok(session)
    }

    /// A workload's session at the running node with this index, modulo their number.
    pub async fn session_at_index(&self, index: usize) -> Result<InProcessSession, ClientError> {
        let node = self.running_nodes().into_iter().cycle().nth(index).unwrap_or_default();
        let protocol = self.status().protocol;
        self.session(node, protocol).await
    }
}

pub(super) fn set_protocol(protocol: Protocol) -> String {
    format!("SET meridian.commit_protocol = '{}'", protocol.name())
}
