//! Transactions over lists, without SQL, while everything happens that a seed can think of. The lab draws
//! them, as it does for SQL ([`meridian_lab::workloads::list_append`]), and finds out whether they could have run one
//! after the other.

use std::sync::Arc;
use std::time::Duration;

use async_trait::async_trait;
use futures::future::BoxFuture;
use meridian_lab::checkers::Level;
use meridian_lab::histories::Status;
use meridian_lab::workloads::list_append::{Element, LISTS, ListAppend, Step};
use meridian_lab::workloads::recorder::{Failure, Recorder, Workload};
use meridian_lab::{ClientError, Environment, Outcome};
use meridian_truetime::{Env, EnvironmentExt, Moment, Timestamp, seeds};
use meridian_txn::{CommitProtocol, Mode, Node, ReadAt, TxnError, Wait};
use rand::RngExt;

use crate::bank::setup;
use crate::chaos::{NODES, gateway, under_faults, with_enough_work};
use crate::cluster::{Cluster, Setup, key, run_setup};
use crate::kv::read_at;

const CLIENTS: u64 = 5;
const SLOTS: u64 = 8;

/// A client's time and chance.
#[derive(Debug)]
struct Time {
    env: Env,
    began: Moment,
}

#[async_trait]
impl Environment for Time {
    fn now(&self) -> Duration {
        self.env.moment().since(self.began)
    }

    async fn sleep(&self, duration: Duration) {
        self.env.sleep(duration).await;
    }

    fn random(&self) -> u64 {
        self.env.random()
    }
}

/// A list's key: those of a slot lie together, and tablets are split between slots.
fn list(number: u64) -> Vec<u8> {
    let mut key = key(number / LISTS * 7 + 1);
    key.extend((number % LISTS).to_be_bytes());
    key
}

fn elements(row: &[u8]) -> Vec<Element> {
    row.chunks(8).map(|one| Element::from_be_bytes(one.try_into().expect("eight bytes"))).collect()
}

/// Whoever only reads may do so at one timestamp, without locks.
async fn carry_out(
    node: &Arc<Node>,
    steps: &mut [Step],
    protocol: CommitProtocol,
    locks: bool,
) -> Result<(), TxnError> {
    let writes = steps.iter().any(|step| matches!(step, Step::Append(..)));
    if !writes && !locks {
        let at = ReadAt::Exact(node.present(protocol).await?);
        for step in steps {
            if let Step::Read(key, found) = step {
                let row = read_at(node, list(*key), at).await?;
                *found = Some(row.map_or_else(Vec::new, |row| elements(&row)));
            }
        }
        return Ok(());
    }
    let txn = node.begin(None, protocol, Timestamp::MIN);
    for step in steps {
        let (key, mode) = match step {
            Step::Append(key, _) => (list(*key), Mode::Update),
            Step::Read(key, _) => (list(*key), Mode::Shared),
        };
        let rows = txn.get(vec![key.clone()], mode, Wait::Forever).await?;
        let mut row = rows.into_iter().flatten().next().map_or_else(Vec::new, |row| row.value);
        match step {
            Step::Append(_, element) => {
                row.extend(element.to_be_bytes());
                txn.put(key, row);
            }
            Step::Read(_, found) => *found = Some(elements(&row)),
        }
    }
    txn.commit().await.map(drop)
}

fn failure(error: Option<TxnError>) -> Failure {
    let error = match error {
        None => ClientError::new("08006", "its gateway is gone"),
        Some(TxnError::Unknown { .. }) => ClientError::new("08007", "unknown"),
        Some(error) => {
            assert!(!matches!(error, TxnError::Internal(_)), "{error}");
            ClientError::new("40001", &error.to_string())
        }
    };
    let unknown = error.outcome == Outcome::Unknown;
    Failure { status: if unknown { Status::Unknown } else { Status::Failed }, error }
}

async fn client(
    cluster: Arc<Cluster>,
    time: Time,
    until: Duration,
    protocol: CommitProtocol,
    (lists, recorder): (Arc<ListAppend>, Arc<Recorder<Vec<Step>>>),
) {
    let mut rng = time.env.fork_rng();
    let mut process = recorder.process();
    while time.now() < until {
        time.sleep(Duration::from_millis(rng.random_range(0..80))).await;
        let Some(node) = gateway(&cluster, &mut rng) else { continue };
        let mut steps = lists.draw(&time);
        let invoked = time.now();
        let attempt = carry_out(&node, &mut steps, protocol, rng.random_bool(0.3));
        // With its gateway gone, an answer never comes.
        let ended = time.env.timeout(Duration::from_secs(40), attempt).await;
        let result = match ended {
            Ok(ended) => ended.map_err(|error| failure(Some(error))),
            Err(_) => Err(failure(None)),
        };
        if recorder.record(process, (invoked, time.now()), (steps, result)) == Status::Unknown {
            process = recorder.process();
        }
    }
}

/// How many transactions have happened, and the trace.
fn history((setup, protocol): (Setup, CommitProtocol), seconds: u64) -> (usize, u64) {
    let seed = setup.seed;
    run_setup(setup, |cluster| async move {
        cluster.create_tablet(seed % NODES + 1).await;
        let env: Env = cluster.world.node(10_000);
        let (began, until) = (env.moment(), Duration::from_secs(seconds));
        let lists = Arc::new(ListAppend::new(1, SLOTS, 12));
        let recorder = Arc::new(Recorder::default());
        let mut clients: Vec<BoxFuture<'static, ()>> = Vec::new();
        for number in 0..CLIENTS {
            let shared = (Arc::clone(&lists), Arc::clone(&recorder));
            let time = Time { env: cluster.world.node(10_001 + number), began };
            clients.push(Box::pin(client(Arc::clone(&cluster), time, until, protocol, shared)));
        }
        under_faults(&cluster, &env, (until, Duration::from_millis(2_500)), seed, clients).await;
        let (mut everything, invoked) = (lists.everything(), env.moment().since(began));
        let looked = carry_out(&cluster.node(1), &mut everything, protocol, false).await;
        looked.expect("the cluster serves");
        let times = (invoked, env.moment().since(began));
        recorder.record(recorder.process(), times, (everything, Ok(())));
        let history = recorder.history();
        // Where commits don't wait, clocks that disagree decide what a snapshot shows.
        let level = match protocol {
            CommitProtocol::CommitWait | CommitProtocol::Calvin => Level::StrictSerializable,
            CommitProtocol::TwoPhase => Level::Serializable,
        };
        let wrong = lists.judge(&history, level);
        assert!(wrong.is_empty(), "{}", wrong.join("\n\n"));
        let happened = history.iter().filter(|operation| operation.status == Status::Ok);
        (happened.count(), cluster.network.trace_hash())
    })
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn transactions_without_sql_have_an_order() {
    seeds::run("lists::transactions_without_sql_have_an_order", 0..2, |seed| {
        with_enough_work(20, |seconds| {
            let (happened, hash) = history(setup(seed), seconds);
            (happened > 10, format!("{happened} transactions, trace {hash:016x}"))
        })
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn sequenced_transactions_have_an_order() {
    seeds::run("lists::sequenced_transactions_have_an_order", 0..2, |seed| {
        let epoch =
            Some(Duration::from_millis([5, 20, 50][usize::try_from(seed % 3).expect("small")]));
        with_enough_work(20, |seconds| {
            let setup = Setup { epoch, ..setup(seed).0 };
            let (happened, hash) = history((setup, CommitProtocol::Calvin), seconds);
            (happened > 10, format!("{happened} transactions, trace {hash:016x}"))
        })
    });
}
