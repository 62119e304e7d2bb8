//! Transactions that are put into one order before they are executed.

use std::sync::Arc;
use std::time::Duration;

use futures::future::{TryFutureExt, join, join_all};
use meridian_storage::{KeyRange, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::{
    CommitProtocol, Mode, Node, ReadAt, Transaction, TxnError, Wait, convergence, failpoints,
};

use crate::cluster::{Cluster, Setup, key, run_setup};
use crate::epochs;

const EPOCH: Duration = Duration::from_millis(10);

fn setup(topology: &'static str) -> Setup {
    Setup { topology, epoch: Some(EPOCH), ..Setup::default() }
}

fn begin(node: &Arc<Node>) -> Transaction {
    node.begin(None, CommitProtocol::Calvin, Timestamp::MIN)
}

async fn put(node: &Arc<Node>, number: u64, value: &str) -> Result<Timestamp, TxnError> {
    let txn = begin(node);
    txn.put(key(number), value.as_bytes().to_vec());
    txn.commit().await
}

/// All that a new transaction on a node finds.
async fn all(node: &Arc<Node>) -> Vec<String> {
    node.present(CommitProtocol::Calvin).await.expect("all sequencers answer");
    let txn = begin(node);
    let range = KeyRange::new(key(0), Some(key(100)));
    let rows = txn.scan(range, Mode::Shared, Wait::Forever).await.expect("readable");
    rows.into_iter().map(|row| String::from_utf8(row.value).expect("text")).collect()
}

async fn equal(cluster: &Cluster) {
    let nodes: Vec<_> = cluster.running().into_iter().map(|node| cluster.node(node)).collect();
    convergence::wait(&nodes, Duration::from_secs(30)).await.expect("all have the same");
}

#[test]
fn what_is_acknowledged_is_seen_everywhere() {
    run_setup(setup("us-eu-3"), |cluster| async move {
        cluster.create_tablet(1).await;
        for node in 1..=3 {
            put(&cluster.node(node), node, &format!("from {node}")).await.expect("committed");
            for reader in 1..=3 {
                assert_eq!(all(&cluster.node(reader)).await.len() as u64, node);
            }
        }
        equal(&cluster).await;
    });
}

#[test]
fn a_range_is_measured_after_a_query_could_not_divide_it() {
    run_setup(setup("metro-3"), |cluster| async move {
        cluster.create_tablet(1).await;
        let (node, range) = (cluster.node(1), KeyRange::new(key(0), Some(key(100))));
        for number in 0..40 {
            put(&node, number, &"x".repeat(100_000)).await.expect("committed");
        }
        let points = || cluster.snapshot(1).split_points(&range, 2, 1 << 20).len();
        assert_eq!(points(), 0);
        node.env().sleep(Duration::from_secs(5)).await;
        assert_eq!(points(), 1);
    });
}

#[test]
fn what_was_read_must_be_so_still() {
    run_setup(setup("metro-3"), |cluster| async move {
        cluster.create_tablet(1).await;
        let (here, there) = (cluster.node(1), cluster.node(2));
        put(&here, 1, "old").await.expect("committed");
        // Write skew: each reads what the other writes.
        let [a, b] = [&here, &there].map(begin);
        let both = vec![key(1), key(2)];
        a.get(both.clone(), Mode::Shared, Wait::Forever).await.expect("read");
        there.present(CommitProtocol::Calvin).await.expect("answered");
        b.get(both, Mode::Shared, Wait::Forever).await.expect("read");
        a.put(key(1), b"a".to_vec());
        b.put(key(2), b"b".to_vec());
        let ended = join(a.commit(), b.commit()).await;
        let ended = [ended.0, ended.1];
        assert_eq!(ended.iter().filter(|end| end.is_ok()).count(), 1, "{ended:?}");
        assert!(ended.contains(&Err(TxnError::Conflict)), "{ended:?}");
        // A phantom: the range was empty.
        let late = begin(&here);
        let range = KeyRange::new(key(50), Some(key(60)));
        let none = late.scan(range, Mode::Shared, Wait::Forever).await.expect("read");
        assert_eq!(none, []);
        put(&there, 55, "new").await.expect("committed");
        late.put(key(1), b"late".to_vec());
        assert_eq!(late.commit().await, Err(TxnError::Conflict));
        // Two that add the same row, blindly.
        let [a, b] = [&here, &there].map(begin);
        a.insert(key(9), b"a".to_vec()).expect("new");
        b.insert(key(9), b"b".to_vec()).expect("new");
        let ended = join(a.commit(), b.commit()).await;
        let exists = Err(TxnError::DuplicateKey { key: key(9) });
        assert!((ended.0 == exists) != (ended.1 == exists), "{ended:?}");
        equal(&cluster).await;
    });
}

#[test]
fn a_node_that_was_away_executes_what_it_has_missed() {
    run_setup(setup("metro-3"), |cluster| async move {
        cluster.create_tablet(1).await;
        put(&cluster.node(3), 1, "before").await.expect("committed");
        cluster.crash(3, 7).await;
        for number in 2..30 {
            put(&cluster.node(number % 2 + 1), number, "meanwhile").await.expect("committed");
        }
        cluster.restart(3).await;
        assert_eq!(all(&cluster.node(3)).await.len(), 29);
        put(&cluster.node(3), 30, "after").await.expect("committed");
        cluster.node(1).env().sleep(Duration::from_secs(5)).await;
        equal(&cluster).await;
        // All at once.
        for node in 1..=3 {
            cluster.crash(node, node).await;
        }
        for node in 1..=3 {
            cluster.restart(node).await;
        }
        assert_eq!(all(&cluster.node(2)).await.len(), 30);
        equal(&cluster).await;
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_node_that_was_away_for_long_or_has_lost_its_disk_begins_with_a_copy() {
    let (retention, log_keep) = (Duration::from_secs(20), Some(50));
    // Three vote; the fourth has a copy only.
    run_setup(Setup { nodes: 4, log_keep, retention, ..setup("metro-3") }, |cluster| async move {
        cluster.create_tablet(1).await;
        let copied = || cluster.world.reached().get(failpoints::COPIED).copied().unwrap_or(0);
        let write = async |numbers: std::ops::Range<u64>| {
            for number in numbers {
                put(&cluster.node(number % 2 + 1), number, "x").await.expect("committed");
                cluster.node(1).env().sleep(Duration::from_millis(500)).await;
            }
        };
        write(0..5).await;
        cluster.crash(3, 7).await;
        write(5..10).await;
        cluster.restart(3).await;
        equal(&cluster).await;
        assert_eq!(copied(), 0, "what it has missed is still there");
        cluster.crash(3, 7).await;
        write(10..80).await;
        let kept = cluster.content(1, "calvin/sequencer/00000/epoch/").1;
        assert!((20..60).contains(&kept), "{kept} of 70 inputs are kept for those who are away");
        cluster.restart(3).await;
        assert_eq!(all(&cluster.node(3)).await.len(), 80);
        assert_eq!(copied(), 1);
        cluster.replace_disk(4).await;
        write(80..90).await;
        cluster.restart(4).await;
        assert_eq!(all(&cluster.node(4)).await.len(), 90);
        assert_eq!(copied(), 2);
        put(&cluster.node(4), 90, "after").await.expect("committed");
        equal(&cluster).await;
        let content = [1, 2, 3, 4].map(|node| cluster.content(node, "").0);
        assert!(content[0].len() > 90 && content.iter().all(|other| *other == content[0]));
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_new_node_takes_a_copy_and_executes_the_rest() {
    run_setup(Setup { log_keep: Some(50), ..setup("metro-3") }, |cluster| async move {
        cluster.create_tablet(1).await;
        for number in 0..20 {
            if number == 10 {
                cluster.grow().await;
            }
            put(&cluster.node(1), number, "x").await.expect("committed");
            cluster.node(1).env().sleep(Duration::from_secs(1)).await;
        }
        put(&cluster.node(4), 20, "its own").await.expect("committed");
        assert_eq!(all(&cluster.node(1)).await.len(), 21);
        assert_eq!(cluster.world.reached()[failpoints::COPIED], 1);
        assert_eq!(cluster.content(4, "").0, cluster.content(1, "").0);
    });
}

#[test]
fn a_copy_that_diverges_stops_and_says_so_and_the_others_go_on() {
    run_setup(setup("metro-3"), |cluster| async move {
        cluster.create_tablet(1).await;
        let wait = || cluster.node(1).env().sleep(Duration::from_secs(5));
        cluster.stop(2).await;
        cluster.slip_in(3, key(1));
        let txn = begin(&cluster.node(1));
        txn.insert(key(1), b"new".to_vec()).expect("new");
        txn.commit().await.expect("it is a duplicate on the third only");
        wait().await;
        put(&cluster.node(1), 2, "x").await.expect("one against one: nobody can tell yet");
        cluster.restart(2).await;
        wait().await;
        let stopped = put(&cluster.node(3), 3, "x").await.expect_err("it has stopped");
        assert!(stopped.to_string().contains("has diverged"), "{stopped}");
        put(&cluster.node(1), 3, "x").await.expect("committed");
        assert_eq!(all(&cluster.node(2)).await, ["new", "x", "x"]);
    });
}

/// The short form of the benchmark `latency`.
#[test]
#[ignore = "long: .ci/full runs it"]
fn commits_and_reads_take_what_their_epochs_and_messages_do() {
    for (topology, epoch) in [("metro-3", 1), ("metro-3", 20), ("us-eu-3", 1), ("us-eu-3", 10)] {
        for sample in epochs::measure(topology, Duration::from_millis(epoch)) {
            assert!(sample.is_close(), "{topology}, epochs of {epoch} ms: {sample:?}");
        }
    }
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_large_transaction_goes_in_pieces_and_happens_at_once_or_not_at_all() {
    const ROWS: u64 = 10_000;
    let (retention, sync) = (Duration::from_secs(20), Duration::from_millis(1));
    run_setup(Setup { piece: 10_000, retention, sync, ..halves() }, |cluster| async move {
        cluster.create_tablet(1).await;
        let node = cluster.node(1);
        node.split(key(ROWS / 2)).await.expect("split");
        let large = |rows: u64| {
            let txn = begin(&node);
            (0..rows).for_each(|number| txn.insert(key(number), vec![b'x'; 20]).expect("new"));
            txn
        };
        let rows = |node| cluster.versions(node, &KeyRange::new(key(0), Some(key(ROWS)))) as u64;
        put(&node, ROWS, "in the way").await.expect("committed");
        assert_eq!(large(ROWS + 1).commit().await, Err(TxnError::DuplicateKey { key: key(ROWS) }));
        assert_eq!([1, 4].map(rows), [0, 0]);
        let crashes = async {
            node.env().sleep(Duration::from_millis(40)).await;
            cluster.crash(5, 7).await;
        };
        join(large(ROWS).commit(), crashes).await.0.expect("committed");
        cluster.restart(5).await;
        equal(&cluster).await;
        assert_eq!([1, 2, 3, 4, 5, 6].map(rows), [ROWS / 2; 6]);
        let pieces = || cluster.versions(5, &KeyRange::new([0xff; 10], None));
        assert!(pieces() > 20, "{}", pieces());
        node.env().sleep(3 * retention).await;
        assert_eq!(pieces(), 0);
    });
}

/// Two nodes in each of three regions, with half of the rows each.
fn halves() -> Setup {
    Setup { nodes: 6, partitions: 2, ..setup("metro-3") }
}

#[test]
fn partitions_agree_on_each_transaction() {
    run_setup(halves(), |cluster| async move {
        cluster.create_tablet(1).await;
        let nodes: Vec<_> = (1..=6).map(|node| cluster.node(node)).collect();
        for number in 0..20 {
            let node = &nodes[usize::try_from(number % 6).expect("small")];
            put(node, number, "old").await.expect("committed");
        }
        let second = nodes[0].split(key(10)).await.expect("split");
        for node in &nodes {
            assert_eq!(all(node).await.len(), 20);
        }
        // Each reads what lies in one partition, and writes into the other.
        let [a, b] = [&nodes[0], &nodes[4]].map(begin);
        a.get(vec![key(1)], Mode::Shared, Wait::Forever).await.expect("read");
        b.get(vec![key(11)], Mode::Shared, Wait::Forever).await.expect("read");
        a.put(key(11), b"a".to_vec());
        b.put(key(1), b"b".to_vec());
        let ended = join(a.commit(), b.commit()).await;
        let ended = [ended.0, ended.1];
        assert_eq!(ended.iter().filter(|end| end.is_ok()).count(), 1, "{ended:?}");
        assert!(ended.contains(&Err(TxnError::Conflict)), "{ended:?}");
        // One that writes into both, from where there is neither.
        let both = begin(&nodes[2]);
        both.put(key(2), b"both".to_vec());
        both.put(key(12), b"both".to_vec());
        both.commit().await.expect("committed");
        for node in &nodes {
            assert_eq!(all(node).await.iter().filter(|row| *row == "both").count(), 2);
        }
        equal(&cluster).await;
        // What has come into another partition is removed once all have executed that.
        cluster.node(1).env().sleep(Duration::from_secs(5)).await;
        let rows = KeyRange::new(key(0), Some(key(100)));
        let here = [1, 2, 3, 4, 5, 6].map(|node| cluster.versions(node, &rows));
        assert!(here.iter().all(|rows| (10..=13).contains(rows)), "{here:?}: half of them each");
        // A read that was routed before its gateway learned of the split is routed again at once.
        let (first, now) = (TabletId::new(2), ReadAt::Unconfirmed);
        let (took, read) = cluster.time(nodes[0].get(first, vec![key(11)], now)).await;
        assert!(
            matches!(read, Err(TxnError::Moved { .. })) && took < EPOCH,
            "{read:?} after {took:?}"
        );
        nodes[3].merge(first).await.expect("merged");
        assert!(second > TabletId::new(2));
        for node in &nodes {
            assert_eq!(all(node).await.len(), 20);
        }
        equal(&cluster).await;
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_partition_that_was_away_asks_how_others_have_voted() {
    let (retention, log_keep) = (Duration::from_secs(20), Some(50));
    run_setup(Setup { log_keep, retention, ..halves() }, |cluster| async move {
        cluster.create_tablet(1).await;
        cluster.node(1).split(key(50)).await.expect("split");
        let write = async |numbers: std::ops::Range<u64>| {
            for number in numbers {
                let txn = begin(&cluster.node(number % 2 + 1));
                txn.put(key(number), b"x".to_vec());
                txn.put(key(number + 50), b"x".to_vec());
                txn.commit().await.expect("committed");
                cluster.node(1).env().sleep(Duration::from_millis(500)).await;
            }
        };
        write(0..3).await;
        for (node, numbers) in [(4, 3..8), (5, 8..13)] {
            cluster.crash(node, 7).await;
            write(numbers).await;
            cluster.restart(node).await;
        }
        equal(&cluster).await;
        let copied = || cluster.world.reached().get(failpoints::COPIED).copied().unwrap_or(0);
        assert_eq!(copied(), 0);
        cluster.crash(6, 7).await;
        write(13..50).await;
        write(0..50).await;
        cluster.restart(6).await;
        assert_eq!(all(&cluster.node(6)).await.len(), 100);
        assert_eq!(copied(), 1);
        equal(&cluster).await;
    });
}

#[test]
#[ignore = "long: .ci/full runs it"]
fn a_whole_partition_returns_after_longer_than_the_retention() {
    let retention = Duration::from_secs(5);
    let setup = Setup { log_keep: Some(10), retention, ..halves() };
    run_setup(setup, |cluster| async move {
        // Tablet 2 lies in the partition of nodes 1 to 3, which are also the sequencers' voters.
        cluster.create_tablet(1).await;
        for node in 4..=6 {
            cluster.crash(node, 7).await;
        }
        for number in 0..40 {
            put(&cluster.node(1), number, "x").await.expect("committed");
            cluster.node(1).env().sleep(Duration::from_millis(500)).await;
        }
        for node in 4..=6 {
            cluster.restart(node).await;
        }
        equal(&cluster).await;
        assert_eq!(all(&cluster.node(6)).await.len(), 40);
    });
}

/// The requests that one node sends in four seconds of an outage of the two others, while `readers`
/// reads wait for different epochs. The reads must succeed after the outage.
fn requests_without_a_leader(readers: u32) -> usize {
    run_setup(setup("metro-3"), move |cluster| async move {
        cluster.create_tablet(1).await;
        let node = &cluster.node(1);
        put(node, 1, "before").await.expect("committed");
        cluster.crash(2, 7).await;
        cluster.crash(3, 7).await;
        node.env().sleep(Duration::from_secs(5)).await;
        let reads = (0..readers).map(async |reader| {
            node.env().sleep(EPOCH * reader).await;
            let at = ReadAt::Exact(node.clock().now().earliest);
            let read = || node.get(TabletId::new(2), vec![key(1)], at);
            // A read waits for five seconds, which may end before the elections do.
            let (_, rows) = read().or_else(|_| read()).await.expect("readable");
            assert_eq!(rows[0].as_ref().expect("present").value, b"before");
        });
        let outage = async {
            cluster.network.listen();
            node.env().sleep(Duration::from_secs(4)).await;
            let sent = cluster.network.overheard();
            cluster.restart(2).await;
            cluster.restart(3).await;
            sent.iter().filter(|sent| sent.service == "sequencer" && !sent.answers).count()
        };
        join(join_all(reads), outage).await.1
    })
}

#[test]
fn requests_to_close_an_epoch_share_one_search_for_each_leader() {
    let (one, many) = (requests_without_a_leader(1), requests_without_a_leader(20));
    // Each of at most three searches asks the two other nodes in up to 17 rounds. Up to 16 more
    // requests ask those nodes to relay epochs.
    assert!((1..=3 * 2 * 17 + 16).contains(&one), "{one} requests");
    assert_eq!(many, one);
}
