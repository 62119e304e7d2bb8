//! Transactions that are too large for one entry of a log, while everything happens that a seed can think of.
//!
//! Each writes all keys of the table, in several tablets and many pieces, with a number of its own. So whoever
//! reads the table at one timestamp finds one number everywhere; and in the end it is that of the last commit,
//! or of one whose outcome nobody knows. Some clients give up in the middle: what they were told is canceled
//! is never seen, and nothing of it is left.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex};
use std::time::Duration;

use futures::future::BoxFuture;
use meridian_storage::TabletId;
use meridian_truetime::{Env, EnvironmentExt, Timestamp, seeds};
use meridian_txn::{
    Age, CommitProtocol, Mode, Node, SplitOptions, Transaction, TxnError, Wait, failpoints,
    table_range,
};
use rand::RngExt;
use rand::rngs::StdRng;

use crate::chaos::{NODES, gateway, under_faults, with_enough_work};
use crate::checks::settle;
use crate::cluster::{Cluster, Setup, TABLE, key, run, run_setup};
use crate::kv::{scan, scan_at};

pub const KEYS: u64 = 40;
const WRITERS: u64 = 3;

/// Smaller than two changes.
pub const CHUNK_BYTES: usize = 40;

/// The number of rows that their transaction replaces before it commits.
const REPLACED: u64 = u64::MAX;

#[derive(Debug, Default)]
struct Known {
    /// The last one begun.
    last: u64,
    acknowledged: Vec<(Timestamp, u64)>,
    unknown: BTreeSet<u64>,
    canceled: BTreeSet<u64>,
    reads: u64,
}

impl Known {
    fn check(&mut self, rows: &[(u64, u64)]) {
        let numbers: BTreeSet<u64> = rows.iter().map(|(_, number)| *number).collect();
        assert!(numbers.len() <= 1, "parts of several: {rows:?}");
        assert!(rows.is_empty() || rows.len() as u64 == KEYS, "a part: {rows:?}");
        assert!(numbers.is_disjoint(&self.canceled), "it was canceled: {numbers:?}");
        assert!(!numbers.contains(&REPLACED), "they were replaced: {rows:?}");
        self.reads += 1;
    }
}

type Shared = Arc<Mutex<Known>>;

pub fn write_all(txn: &Transaction, number: u64) {
    (0..KEYS).for_each(|k| txn.put(key(k), number.to_be_bytes().to_vec()));
}

/// Makes the transaction spill, by deleting a long key that follows `key(k)`.
pub fn spill_after(txn: &Transaction, k: u64) {
    txn.delete([key(k), vec![1; CHUNK_BYTES * 64]].concat());
    txn.spill(usize::MAX).expect("spilled");
    assert_eq!(txn.size(), 0, "nothing stays in memory");
}

/// Writes as a bulk load does, whose chunks are sent before the commit. Some of them become outdated.
async fn load(txn: &Transaction, env: &Env, rng: &mut StdRng, number: u64) -> Result<(), TxnError> {
    txn.lock(&table_range(TABLE), Wait::Forever).await?;
    let is_replaced = rng.random_bool(0.4);
    write_all(txn, if is_replaced { REPLACED } else { number });
    spill_after(txn, KEYS);
    env.sleep(Duration::from_millis(rng.random_range(0..300))).await;
    if is_replaced {
        if rng.random_bool(0.5) {
            txn.discard_writes();
        }
        write_all(txn, number);
    }
    spill_after(txn, KEYS + 1);
    Ok(())
}

fn begin(node: &Arc<Node>, age: &mut Option<Age>, number: u64) -> Transaction {
    let txn = node.begin(*age, CommitProtocol::CommitWait, Timestamp::MIN);
    age.get_or_insert(txn.age());
    write_all(&txn, number);
    if number.is_multiple_of(3) {
        // These deletions only make it large enough to spill.
        (KEYS..KEYS * 5).for_each(|k| txn.delete(key(k)));
        txn.spill(usize::MAX).expect("spilled");
        assert_eq!(txn.size(), 0, "nothing stays in memory");
        (KEYS..KEYS * 5).for_each(|k| txn.discard(key(k)));
    }
    txn
}

async fn write(cluster: Arc<Cluster>, env: Env, until: Duration, known: Shared) {
    let mut rng: StdRng = env.fork_rng();
    let began = env.moment();
    while env.moment().since(began) < until {
        env.sleep(Duration::from_millis(rng.random_range(0..200))).await;
        let mut age = None;
        for _ in 0..4 {
            let Some(node) = gateway(&cluster, &mut rng) else { break };
            let number = {
                let mut known = known.lock().expect("no panics");
                known.last += 1;
                known.last
            };
            let txn = begin(&node, &mut age, number);
            if rng.random_bool(0.3) {
                txn.relax_isolation();
            }
            if rng.random_bool(0.4) {
                let loaded = load(&txn, &env, &mut rng, number);
                if !matches!(env.timeout(Duration::from_secs(20), loaded).await, Ok(Ok(()))) {
                    continue;
                }
            } else if rng.random_bool(0.5) {
                let keys = vec![key(rng.random_range(0..KEYS))];
                let read = txn.get(keys, Mode::Shared, Wait::Forever);
                if !matches!(env.timeout(Duration::from_secs(20), read).await, Ok(Ok(_))) {
                    continue;
                }
            }
            let patience = if rng.random_bool(0.2) { 500 } else { 60_000 };
            let patience = Duration::from_millis(rng.random_range(patience / 2..patience));
            let begins = cluster.world.true_time();
            let ended = env.timeout(patience, Box::pin(txn.commit())).await;
            let ends = cluster.world.true_time();
            let canceled = match ended {
                Err(_) => matches!(env.timeout(patience, txn.cancel()).await, Ok(true)),
                Ok(_) => false,
            };
            let mut known = known.lock().expect("no panics");
            match ended {
                Ok(Ok(at)) => {
                    assert!(at >= begins && at < ends, "{at} is not in {begins} to {ends}");
                    known.acknowledged.push((at, number));
                    break;
                }
                Err(_) if canceled => drop(known.canceled.insert(number)),
                Err(_) | Ok(Err(TxnError::Unknown { .. })) => {
                    known.unknown.insert(number);
                    break;
                }
                Ok(Err(error)) => {
                    assert!(!matches!(error, TxnError::Internal(_)), "{error}");
                    known.canceled.insert(number);
                }
            }
        }
    }
}

async fn look(cluster: Arc<Cluster>, env: Env, until: Duration, known: Shared) {
    let mut rng: StdRng = env.fork_rng();
    let began = env.moment();
    while env.moment().since(began) < until {
        env.sleep(Duration::from_millis(rng.random_range(0..300))).await;
        let Some(node) = gateway(&cluster, &mut rng) else { continue };
        if let Ok(Ok(rows)) = env.timeout(Duration::from_secs(20), scan(&node)).await {
            known.lock().expect("no panics").check(&rows);
        }
    }
}

/// Clients run for `until`, with up to `pause` between two faults.
fn history(seed: u64, until: Duration, pause: Duration) -> (u64, Known) {
    let by_hand =
        SplitOptions { split_size: None, merge_after: None, ..SplitOptions::virtual_time() };
    let setup = Setup {
        seed,
        topology: ["us-eu-3", "metro-3"][usize::try_from(seed % 2).expect("small")],
        nodes: NODES,
        epsilon: Duration::from_millis([0, 2, 30][usize::try_from(seed % 3).expect("small")]),
        skewed: true,
        log_keep: seed.is_multiple_of(2).then_some(40),
        splits: by_hand,
        piece: CHUNK_BYTES,
        ..Setup::default()
    };
    run_setup(setup, |cluster| async move {
        cluster.create_tablet(seed % NODES + 1).await;
        let node = cluster.node(1);
        node.refresh_directory().await.expect("read");
        node.split(key(KEYS / 2)).await.expect("split");
        // A node cannot start again while a handle to it remains.
        drop(node);
        let env: Env = cluster.world.node(10_000);
        let known = Shared::default();
        let mut clients: Vec<BoxFuture<'static, ()>> = Vec::new();
        for client in 0..WRITERS + 2 {
            let (cluster, known) = (Arc::clone(&cluster), Arc::clone(&known));
            let env: Env = cluster.world.node(10_001 + client);
            clients.push(if client < WRITERS {
                Box::pin(write(cluster, env, until, known))
            } else {
                Box::pin(look(cluster, env, until, known))
            });
        }
        under_faults(&cluster, &env, (until, pause), seed, clients).await;
        let rows = scan(&cluster.node(1)).await.expect("the cluster serves");
        let mut known = std::mem::take(&mut *known.lock().expect("no panics"));
        known.check(&rows);
        let last = known.acknowledged.iter().max().map(|(_, number)| *number);
        let found = rows.first().map(|(_, number)| *number);
        assert!(
            found == last || found.is_some_and(|found| known.unknown.contains(&found)),
            "{found:?}, not {last:?}: {known:?}"
        );
        if let Some((at, number)) = known.acknowledged.iter().min() {
            for (at, is_committed) in [(at.prev(), false), (*at, true)] {
                let rows = scan_at(&cluster.node(1), at).await.expect("the cluster serves");
                let count = rows.iter().filter(|row| row.1 == *number).count() as u64;
                assert_eq!(count, if is_committed { KEYS } else { 0 }, "at {at}: {rows:?}");
            }
        }
        (cluster.network.trace_hash(), known)
    })
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn large_transactions_are_there_whole_or_not_at_all() {
    seeds::run("large::large_transactions_are_there_whole_or_not_at_all", 0..2, |seed| {
        with_enough_work(20, |seconds| {
            let (hash, known) =
                history(seed, Duration::from_secs(seconds), Duration::from_millis(2_500));
            let (committed, reads) = (known.acknowledged.len(), known.reads);
            let (unknown, canceled) = (known.unknown.len(), known.canceled.len());
            let summary = format!(
                "{committed} committed, {canceled} not, {unknown} unknown, {reads} reads, \
                 trace {hash:016x}"
            );
            (committed > 3 && reads > 3, summary)
        })
    });
}

/// Until the first commit the tablets are empty, so they store the chunks in place.
#[test]
#[ignore = "long: .ci/full runs it"]
fn first_loads_are_atomic_under_frequent_faults() {
    seeds::run("large::first_loads_are_atomic_under_frequent_faults", 0..2, |seed| {
        let short =
            |round| history(seed * 8 + round, Duration::from_secs(2), Duration::from_millis(300));
        let committed = (0..8).filter(|round| !short(*round).1.acknowledged.is_empty()).count();
        format!("{committed} of 8 tables were loaded")
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_leader_that_comes_in_the_middle_goes_on_or_refuses() {
    for pause in (0..60).map(|step| Duration::from_millis(step * 7)) {
        run(3, "metro-3", Duration::from_millis(1), |cluster| async move {
            cluster.create_tablet(1).await;
            let node = cluster.node(2);
            node.refresh_directory().await.expect("read");
            let txn = begin(&node, &mut None, 7);
            let other = Arc::clone(&node);
            let env: Env = cluster.world.node(10_000);
            env.clone().spawn(async move {
                env.sleep(pause).await;
                let to = meridian_storage::NodeId::new(3);
                let _ = other.transfer_leader(TabletId::new(2), to).await;
            });
            let committed = txn.commit().await;
            let rows = scan(&node).await.expect("serves").len() as u64;
            match committed {
                Ok(_) => assert_eq!(rows, KEYS, "after {pause:?}"),
                Err(TxnError::Conflict) => assert_eq!(rows, 0, "after {pause:?}"),
                Err(error) => panic!("after {pause:?}: {error}"),
            }
            settle(&cluster).await;
        });
    }
}

/// Locks two tablets, calls `write`, spills, calls `change`, and commits. Returns the numbers
/// of chunks that were sent before and during the commit, and the sum of the rows.
fn chunks_of_a_load(write: fn(&Transaction), change: fn(&Transaction)) -> [u64; 3] {
    run_setup(Setup { piece: CHUNK_BYTES, ..Setup::default() }, |cluster| async move {
        cluster.create_tablet(1).await;
        let node = cluster.node(2);
        node.refresh_directory().await.expect("read");
        node.split(key(KEYS / 2)).await.expect("split");
        let chunks = || cluster.world.reached().get(failpoints::STAGES_CHUNK).copied().unwrap_or(0);
        let txn = node.begin(None, CommitProtocol::CommitWait, Timestamp::MIN);
        txn.lock(&table_range(TABLE), Wait::Forever).await.expect("locked");
        write(&txn);
        spill_after(&txn, KEYS);
        node.env().sleep(Duration::from_secs(1)).await;
        let early = chunks();
        change(&txn);
        txn.commit().await.expect("committed");
        settle(&cluster).await;
        let rows = scan(&node).await.expect("serves");
        [early, chunks() - early, rows.iter().map(|(_, number)| number).sum()]
    })
}

fn ones(txn: &Transaction) {
    write_all(txn, 1);
}

#[test]
fn an_unsorted_load_is_staged_once_at_its_commit() {
    let descending = |txn: &Transaction| {
        (0..KEYS).rev().for_each(|k| txn.put(key(k), 1_u64.to_be_bytes().into()));
    };
    assert_eq!(chunks_of_a_load(descending, |_| {}), [0, 21, KEYS]);
}

#[test]
fn a_load_is_staged_before_its_commit() {
    assert_eq!(chunks_of_a_load(ones, |_| {}), [21, 0, KEYS]);
    assert_eq!(
        chunks_of_a_load(ones, |txn| txn.put(key(KEYS + 1), 5_u64.to_be_bytes().into())),
        [21, 1, KEYS + 5]
    );
}

#[test]
fn a_tablet_whose_early_chunks_are_outdated_gets_all_its_writes_again() {
    assert_eq!(
        chunks_of_a_load(ones, |txn| txn.put(key(3), 5_u64.to_be_bytes().into())),
        [21, 10, KEYS + 4]
    );
    assert_eq!(chunks_of_a_load(ones, |txn| txn.discard(key(0))), [21, 10, KEYS - 1]);
    assert_eq!(chunks_of_a_load(ones, Transaction::discard_writes), [21, 0, 0]);
}
