//! Checks that writes resume in time after a fault, and that the acknowledged ones stay.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use futures::future::join_all;
use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::{ReadSet, SYSTEM_TABLET, TxnError, WriteRequest};
use tokio::sync::oneshot;

use super::abandoned_locks;
use super::run::Simulation;
use crate::common::{running_nodes, user_tablets};

/// Writes must resume within this time, if no clock has a larger uncertainty than the next.
const RESUME: Duration = Duration::from_secs(15);
const SMALL_EPSILON: Duration = Duration::from_millis(50);

/// How long the advisory locks of a dead session last.
const SESSION_LEASE: Duration = Duration::from_secs(30);

/// A client tries another gateway after this time.
const ATTEMPT: Duration = Duration::from_secs(3);
const PAUSE: Duration = Duration::from_millis(200);

/// Requires that every tablet commits a write in time, through any gateway but `except`.
pub(super) async fn check(sim: &Simulation, except: Option<u64>, since: &str) {
    if sim.database.largest_epsilon > SMALL_EPSILON {
        return;
    }
    let tablets = user_tablets(&sim.cluster).into_iter();
    let starts = tablets.map(|(id, replicas)| (id, replicas[0].descriptor.range.start.clone()));
    let checks = starts.chain([(SYSTEM_TABLET, Vec::new())]).map(|(tablet, start)| async move {
        if let Err(last) = write_in_time(sim, except, tablet, &start).await {
            for lock in running_nodes(&sim.cluster).iter().flat_map(|node| node.locks()) {
                sim.events.log(&sim.env, || format!("{lock:?}"));
            }
            sim.violation(format!("{tablet} takes no write within {RESUME:?} {since}: {last}"));
        }
    });
    join_all(checks).await;
}

/// Tries to write for [`RESUME`], or returns the last error. The time starts again after an attempt that
/// has waited for a dead session's advisory lock, but only while that session's lease can last.
async fn write_in_time(
    sim: &Simulation,
    except: Option<u64>,
    tablet: TabletId,
    start: &[u8],
) -> Result<(), String> {
    let lease_end = sim.env.moment().plus(SESSION_LEASE);
    let mut last = String::new();
    loop {
        let attempts = async {
            while let Err(error) = attempt(sim, except, empty_write(tablet, start)).await {
                last = error;
                let nodes = running_nodes(&sim.cluster);
                if sim.env.moment() < lease_end && abandoned_locks::block(&nodes, tablet) {
                    return false;
                }
                sim.env.sleep(PAUSE).await;
            }
            true
        };
        let outcome = sim.env.timeout(RESUME, Box::pin(attempts)).await;
        match outcome {
            Ok(true) => return Ok(()),
            Ok(false) => {
                sim.events.log(&sim.env, || format!("{tablet} waits for a dead session's lease"));
                sim.env.sleep(PAUSE).await;
            }
            Err(_) => return Err(last),
        }
    }
}

async fn attempt(sim: &Simulation, except: Option<u64>, write: WriteRequest) -> Result<(), String> {
    let mut gateways = running_nodes(&sim.cluster);
    gateways.retain(|node| Some(node.id().get()) != except);
    let pick = usize::try_from(sim.env.random() % gateways.len().max(1) as u64).unwrap_or_default();
    let (node, (answer, answered)) =
        (gateways.get(pick).ok_or("no node is running")?, oneshot::channel());
    let gateway = Arc::clone(node);
    node.env().spawn(async move { drop(answer.send(gateway.write(write).await)) });
    match sim.env.timeout(ATTEMPT, answered).await {
        // The tablet may have been merged or dropped.
        Ok(Ok(Ok(_) | Err(TxnError::NoSuchTablet { .. } | TxnError::SchemaChanged { .. }))) => {
            Ok(())
        }
        Ok(Ok(Err(error))) => Err(error.to_string()),
        _ => Err(format!("{} does not answer", node.id())),
    }
}

/// A write that locks an unused key, and gets a timestamp and a log entry, but disturbs no workload.
fn empty_write(tablet: TabletId, start: &[u8]) -> WriteRequest {
    let reads = ReadSet { keys: vec![([start, &[0; 3]].concat(), None)], ..ReadSet::default() };
    WriteRequest {
        tablet,
        schema: Vec::new(),
        reads,
        mutations: Vec::new(),
        after: Timestamp::MIN,
        txn: None,
    }
}

/// A table into which incidents write at chosen moments.
#[derive(Debug, Default)]
pub(super) struct Ledger {
    next: AtomicU64,
    acknowledged: Mutex<BTreeSet<String>>,
}

impl Ledger {
    pub const SCHEMA: &str = "CREATE TABLE incident_ledger (k bigint PRIMARY KEY, filler text)";

    /// Tries to insert rows through a node, one at a time.
    pub async fn write(&self, sim: &Simulation, node: u64, rows: usize) {
        for _ in 0..rows {
            let key = self.next.fetch_add(1, Ordering::Relaxed);
            let sql = format!("INSERT INTO incident_ledger VALUES ({key}, repeat('x', 300))");
            match sim.database.ask_node(node, &sql, ATTEMPT).await {
                Ok(_) => drop(
                    self.acknowledged
                        .lock()
                        .unwrap_or_else(PoisonError::into_inner)
                        .insert(key.to_string()),
                ),
                Err(_) => sim.env.sleep(PAUSE).await,
            }
        }
    }

    /// Requires every acknowledged row.
    pub async fn check(&self, sim: &Simulation) {
        let reply = sim.database.ask("SELECT k FROM incident_ledger", RESUME).await;
        let Some(reply) = sim.expect("the ledger is read", reply) else { return };
        let found: BTreeSet<String> = reply.rows.into_iter().flatten().flatten().collect();
        let lost = &*self.acknowledged.lock().unwrap_or_else(PoisonError::into_inner) - &found;
        if !lost.is_empty() {
            sim.violation(format!("acknowledged rows are lost: {lost:?}"));
        }
    }
}
