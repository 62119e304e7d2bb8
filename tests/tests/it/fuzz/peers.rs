//! The services between nodes: mutations of requests that were recorded in a running cluster. None
//! may cause a panic, and the cluster must work afterwards.
//!
//! Nodes trust each other, so a well-formed but false Raft or commit message may do harm. Services
//! that change replicated state therefore get only damage that makes a request undecodable. The
//! services of the SQL layer get any mutation.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use async_trait::async_trait;
use bytes::Bytes;
use meridian_lab::Client;
use meridian_replication::net::{Incoming, Outgoing, Service, ServiceError, ServiceName};
use meridian_server_node::cluster::Cluster;
use meridian_storage::NodeId;
use meridian_tests::virtual_cluster::{session, start_with};
use meridian_truetime::{CostModel, EnvironmentExt, World, seeds};
use meridian_txn::CommitProtocol;

use super::Random;

const SQL_SERVICES: [ServiceName; 3] = ["sql", "statement", "activity"];
const OTHER_SERVICES: [ServiceName; 8] =
    ["raft", "liveness", "tablet", "spanner", "sequencer", "safe time", "uncertainty", "calvin"];
/// The requests that each service gets.
const REQUESTS: usize = 1_500;
const PATIENCE: Duration = Duration::from_millis(500);

const WORKLOAD: [&str; 9] = [
    "SELECT count(*) FROM pg_locks",
    "INSERT INTO t SELECT max(k) + 1, 'new', 0 FROM t",
    "UPDATE t SET n = n + 1 WHERE k = 1",
    "UPDATE t SET v = upper(v) WHERE k < 8 RETURNING n",
    "SELECT * FROM t WHERE v LIKE 'a%' OR n IN (1, 2, 3, 4) ORDER BY k DESC LIMIT 3",
    "SELECT v, count(*), sum(n) FROM t GROUP BY v",
    "BEGIN",
    "SELECT * FROM t WHERE k = 2 FOR UPDATE",
    "COMMIT",
];

#[derive(Default)]
struct Recording {
    requests: Mutex<BTreeMap<ServiceName, Vec<Bytes>>>,
    /// A stream has one reader: to record its first message is to break it.
    breaks_streams: AtomicBool,
}

struct Recorder {
    name: ServiceName,
    service: Arc<dyn Service>,
    recording: Arc<Recording>,
}

impl Recorder {
    fn record(&self, request: Bytes) {
        let mut requests = self.recording.requests.lock().expect("no panic");
        requests.entry(self.name).or_default().push(request);
    }
}

#[async_trait]
impl Service for Recorder {
    async fn call(&self, from: NodeId, request: Bytes) -> Result<Bytes, ServiceError> {
        self.record(request.clone());
        self.service.call(from, request).await
    }

    async fn stream(
        &self,
        from: NodeId,
        mut incoming: Incoming,
        outgoing: Outgoing,
    ) -> Result<(), ServiceError> {
        if !self.recording.breaks_streams.load(Ordering::Relaxed) {
            return self.service.stream(from, incoming, outgoing).await;
        }
        if let Some(Ok(first)) = incoming.next().await {
            self.record(first);
        }
        Err(ServiceError::new("recorded"))
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn damaged_requests_are_refused() {
    seeds::run("fuzz::peers::damaged_requests_are_refused", 0..2, |seed| {
        let guard = seeds::Guard::watch();
        World::run_virtual(seed, CostModel::default(), |world| async move {
            let protocol = [CommitProtocol::default(), CommitProtocol::Calvin];
            let protocol = protocol[usize::from(seed % 2 == 1)];
            let cluster = start_with(world, "us-eu-3", Duration::ZERO, protocol).await;
            let (recorded, mut random) = (record(&cluster).await, Random(seed));
            let reached = SQL_SERVICES.iter().all(|name| recorded.contains_key(name));
            assert!(reached || !protocol.has_leaders(), "recorded {:?}", recorded.keys());
            for name in SQL_SERVICES.into_iter().chain(OTHER_SERVICES) {
                for _ in 0..REQUESTS {
                    let request = damaged(name, recorded.get(name), &mut random);
                    send(&cluster, name, request.clone(), &mut random).await;
                    assert_eq!(guard.panics(), 0, "{name}: {request:?}");
                }
            }
            let mut client = session(&cluster, 3);
            for sql in ["CREATE TABLE u (k int PRIMARY KEY)", "INSERT INTO u VALUES (1)"] {
                client.execute(sql).await.expect("the cluster still works");
            }
            cluster.shutdown().await;
            let counts = recorded.iter().map(|(name, all)| format!("{name} {}", all.len()));
            format!("recorded: {}", counts.collect::<Vec<_>>().join(", "))
        })
    });
}

/// The requests that each service gets during the workload.
async fn record(cluster: &Cluster) -> BTreeMap<ServiceName, Vec<Bytes>> {
    let recording = Arc::new(Recording::default());
    for node in cluster.numbers().into_iter().filter_map(|number| cluster.node(number)) {
        for name in SQL_SERVICES.into_iter().chain(OTHER_SERVICES) {
            if let Some(service) = node.registry().get(name) {
                let recorder = Recorder { name, service, recording: Arc::clone(&recording) };
                node.registry().register(name, Arc::new(recorder));
            }
        }
    }
    // The table is led where it is created, and so is remote for the workload.
    let (mut near, mut client) = (session(cluster, 1), session(cluster, 3));
    let setup = [
        "CREATE TABLE t (k int PRIMARY KEY, v text, n numeric(8, 2))",
        "INSERT INTO t SELECT k, 'a', k FROM generate_series(1, 9) AS keys (k)",
    ];
    for sql in setup {
        near.execute(sql).await.expect("a table");
    }
    for sql in WORKLOAD {
        client.execute(sql).await.unwrap_or_else(|error| panic!("{sql}: {error:?}"));
    }
    recording.breaks_streams.store(true, Ordering::Relaxed);
    for sql in WORKLOAD {
        let _ = client.execute(sql).await;
    }
    recording.breaks_streams.store(false, Ordering::Relaxed);
    std::mem::take(&mut *recording.requests.lock().expect("no panic"))
}

fn damaged(name: ServiceName, recorded: Option<&Vec<Bytes>>, random: &mut Random) -> Bytes {
    let Some(recorded) = recorded.filter(|_| random.below(8) > 0) else {
        return random.bytes(64).into();
    };
    let mut request = random.pick(recorded).to_vec();
    if SQL_SERVICES.contains(&name) {
        random.mutate(&mut request);
    } else {
        let kept = random.below(request.len().max(1));
        // Integers and lengths of any size, in a request that still ends too early.
        let filler = random.below(12).min(request.len().saturating_sub(kept + 1));
        request.truncate(kept);
        request.extend(std::iter::repeat_n(0xff, filler));
    }
    request.into()
}

/// Sends a request to some node, both as a call and on a stream. Any answer will do.
async fn send(cluster: &Cluster, name: ServiceName, request: Bytes, random: &mut Random) {
    let from = cluster.node(3).expect("it runs");
    let to = cluster.node(*random.pick(&[1, 1, 2])).expect("it runs").id();
    let _ = from.transport().call(to, name, request.clone(), PATIENCE).await;
    if let Ok((outgoing, mut incoming)) = from.transport().open(to, name).await {
        let _ = outgoing.send(request).await;
        drop(outgoing);
        let answers = async { while let Some(Ok(_)) = incoming.next().await {} };
        let _ = from.env().timeout(PATIENCE, answers).await;
    }
}
