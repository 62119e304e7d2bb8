//! Traces one transaction on a virtual copy of the demo, with `meridian lab trace-copy`.

use std::io::{self, Write};
use std::process::{Command, Stdio};

use axum::http::StatusCode;
use meridian_server_harness::experiment::cluster_copy::ClusterCopy;
use meridian_server_node::cluster::Cluster;
use meridian_txn::Protocol;
use serde::Deserialize;
use serde_json::Value;
use tokio::sync::oneshot;

use crate::error::HttpError;

const MAX_PARTICIPANTS: u64 = 9;

/// The body of `POST /api/trace`.
#[derive(Debug, Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct TraceRequest {
    /// The number of tablets into which the transaction inserts a row.
    participants: u64,
    /// The client's region.
    region: String,
}

impl TraceRequest {
    pub(super) fn copy_of(
        &self,
        cluster: &Cluster,
        protocol: Protocol,
    ) -> Result<ClusterCopy, HttpError> {
        if !(1..=MAX_PARTICIPANTS).contains(&self.participants) {
            return Err(HttpError::invalid(format!(
                "participants must be 1 to {MAX_PARTICIPANTS}"
            )));
        }
        let options = cluster.options();
        let regions = options.topology.regions();
        let node = options.nodes.iter().find(|node| regions.get(node.region) == Some(&self.region));
        let node = node.ok_or_else(|| {
            HttpError::invalid(format!("there is no node in a region {:?}", self.region))
        })?;
        Ok(ClusterCopy::with_preset(cluster, protocol, self.participants, node.region))
    }
}

/// Keeps `permit` until the child has ended, even if the client goes away.
pub(super) async fn in_child_process(
    copy: ClusterCopy,
    permit: impl Send + 'static,
) -> Result<Value, HttpError> {
    let failed = |error: io::Error| {
        HttpError::new(StatusCode::INTERNAL_SERVER_ERROR, format!("the trace failed: {error}"))
    };
    let (answer, traced) = oneshot::channel();
    let waiting = std::thread::Builder::new().name("trace".to_owned()).spawn(move || {
        let _ = answer.send(run_child(&copy));
        drop(permit);
    });
    waiting.map_err(failed)?;
    traced.await.map_err(io::Error::other).flatten().map_err(failed)
}

fn run_child(copy: &ClusterCopy) -> io::Result<Value> {
    let mut child = Command::new(std::env::current_exe()?)
        .args(["lab", "trace-copy"])
        .env_remove("RUST_LOG")
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()?;
    if let Some(mut input) = child.stdin.take() {
        // If the child has ended already, its stderr says why.
        let _ = input.write_all(&serde_json::to_vec(copy)?);
    }
    let output = child.wait_with_output()?;
    if !output.status.success() {
        let message = String::from_utf8_lossy(&output.stderr);
        return Err(io::Error::other(message.trim().trim_start_matches("error: ").to_owned()));
    }
    Ok(serde_json::from_slice(&output.stdout)?)
}
