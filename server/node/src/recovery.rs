//! How a node comes back after its storage has failed, in the demo and in a real cluster alike.
//!
//! | failure | before the next start |
//! |---|---|
//! | a full or failing disk | wait until the disk takes writes again |
//! | damaged or unreadable files | replace them, if other nodes can refill them ([`meridian_txn::rebuild`]) |
//! | any other vital task | there is no next start: it is a defect, which would happen again |

use std::sync::Weak;
use std::time::Duration;

use meridian_replication::Failure;
use meridian_replication::net::Transport;
use meridian_storage::{Disk, Health, MigrationProgress, NodeId, Storage, StorageError};
use meridian_truetime::{Env, EnvironmentExt, Moment};
use meridian_txn::Node;
use meridian_txn::rebuild::{RebuildError, rebuild};

/// The pause before a restart doubles from the first of these to the second.
const PAUSE: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(4));
/// A failure after so long without one counts as the first.
const STABLE: Duration = Duration::from_mins(1);

/// After so many refused rebuilds a damaged node starts as it is, to serve what it can.
const REBUILD_ATTEMPTS: u32 = 6;

/// After so many I/O errors on a disk that otherwise works, a file counts as damaged: it probably
/// has an unreadable sector.
const UNEXPLAINED_ERRORS: u32 = 6;
/// A migration of fewer bytes is too quick to report its progress.
const LARGE_MIGRATION: u64 = 64 << 20;

/// What is known of a node's recent failures.
#[derive(Clone, Debug, Default)]
pub(crate) struct Recovery {
    /// Why the node does not run.
    failure: Option<Failure>,
    last_failure: Option<Moment>,
    pause: Duration,
    refused_rebuilds: u32,
    /// Why the last rebuild was refused, if the refusals have gone on for some time.
    refusal: Option<String>,
    /// How many recent I/O errors there were although the disk passed its probe afterwards.
    unexplained_errors: u32,
}

impl Recovery {
    /// Notes that the node has failed or did not start. Returns how long to wait before the next
    /// start, or `None` if there should be none.
    pub(crate) fn failed(&mut self, node: u64, failure: Failure, now: Moment) -> Option<Duration> {
        let is_first = self.last_failure.replace(now).is_none_or(|last| now.since(last) > STABLE);
        self.pause = if is_first { PAUSE.0 } else { (self.pause * 2).min(PAUSE.1) };
        if is_first {
            self.unexplained_errors = 0;
        }
        let restarts = matches!(failure, Failure::Storage(_));
        if self.failure.as_ref().is_none_or(|last| last.to_string() != failure.to_string()) {
            let next = if restarts { "; it restarts as soon as it can" } else { "" };
            tracing::error!("node {node} has stopped: {failure}{next}");
        }
        self.failure = Some(failure);
        restarts.then_some(self.pause)
    }

    /// Notes that the node runs.
    pub(crate) fn started(&mut self, node: u64) {
        (self.refused_rebuilds, self.refusal) = (0, None);
        if self.failure.take().is_some() {
            tracing::warn!("node {node} runs again");
        }
    }

    pub(crate) fn failure(&self) -> Option<&Failure> {
        self.failure.as_ref()
    }

    /// The `state` in `meridian.nodes`, if the node has failed.
    pub(crate) fn state(&self) -> Option<String> {
        let refusal =
            self.refusal.as_ref().map(|why| format!("; it cannot be rebuilt yet, because {why}"));
        Some(format!("failed: {}{}", self.failure.as_ref()?, refusal.unwrap_or_default()))
    }

    /// Does what the last failure requires before the disk is opened again.
    pub(crate) async fn prepare(
        &mut self,
        env: &Env,
        disk: &dyn Disk,
        transport: &dyn Transport,
        (node, others): (NodeId, &[NodeId]),
    ) -> Result<(), StorageError> {
        let Some(Failure::Storage(error)) = &self.failure else { return Ok(()) };
        if !error.is_damage() {
            Storage::probe(disk)?;
            self.unexplained_errors += u32::from(matches!(error, StorageError::Io { .. }));
            if self.unexplained_errors < UNEXPLAINED_ERRORS {
                return Ok(());
            }
        }
        match rebuild(env, disk, transport, (node, others)).await {
            Ok(()) => {
                self.unexplained_errors = 0;
                let (node, place) = (node.get(), disk.place());
                tracing::warn!(
                    "node {node} copies its data from the other nodes; its old files are kept as \
                     *.damaged in {place}"
                );
            }
            Err(RebuildError::Storage(error)) => return Err(error),
            Err(why) => {
                self.refused_rebuilds += 1;
                // The first attempts only make the other nodes verify their data.
                self.refusal = (self.refused_rebuilds > 2).then(|| why.to_string());
                if self.refused_rebuilds < REBUILD_ATTEMPTS && !others.is_empty() {
                    return Err(error.clone());
                }
                if self.refused_rebuilds <= REBUILD_ATTEMPTS {
                    tracing::warn!("node {} cannot be rebuilt: {why}", node.get());
                }
            }
        }
        Ok(())
    }
}

/// What has gone wrong with a storage, if anything.
pub(crate) fn trouble(health: &Health) -> Option<StorageError> {
    health.failure().or_else(|| health.damage())
}

/// The `state` in `meridian.nodes` of a node that runs, but is isolated or has damaged files.
pub(crate) fn impairment(node: &Node, health: &Health) -> Option<String> {
    node.isolation().or_else(|| Some(format!("damaged: {}", health.damage()?)))
}

/// Logs when a node becomes isolated, and when that ends.
pub(crate) async fn log_isolation(node: Weak<Node>, env: Env) {
    let mut was_isolated = false;
    while let Some((id, isolation)) = node.upgrade().map(|it| (it.id().get(), it.isolation())) {
        match (std::mem::replace(&mut was_isolated, isolation.is_some()), isolation) {
            (false, Some(state)) => tracing::error!("node {id} is {state}; other nodes take over"),
            (true, None) => tracing::warn!("node {id} takes part again"),
            _ => {}
        }
        env.sleep(PAUSE.0).await;
    }
}

/// Migrates a disk of an older format, and reports the progress of a large one on stderr.
pub(crate) fn migrate(disk: &dyn Disk) -> Result<(), StorageError> {
    let mut reported = None;
    Storage::migrate(disk, |MigrationProgress { from, done, total }| {
        let percent = done * 10 / total.max(1) * 10;
        let is_new = reported.replace((from, percent)) != Some((from, percent));
        if is_new && percent == 0 {
            let (place, megabytes) = (disk.place(), total.div_ceil(1 << 20));
            eprintln!("Migrating {place} ({megabytes} MiB) from format {from} to {}.", from + 1);
        } else if is_new && total >= LARGE_MIGRATION {
            eprintln!("Migrated {percent}% of {}.", disk.place());
        }
    })
}
