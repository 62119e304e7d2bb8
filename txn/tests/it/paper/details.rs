//! What section 4.2 adds, and what 4.1.3 says of prepared transactions.

use std::future::Future;

use futures::future::{join, join3};
use meridian_storage::{KeyRange, NodeId};
use meridian_truetime::Timestamp;
use meridian_txn::{Mode, ReadAt, TxnError};

use super::{TABLET, get_at, millis, near, rest};
use crate::cluster::{Cluster, Setup, key, run_setup};
use crate::crashes::sent;
use crate::kv::{get, put};
use crate::transactions::{LEFT, RIGHT, begin, number, set, two_tablets};

/// Sets both keys to 7 through node 2. Node 1 coordinates; node 3 leads the right tablet, and its
/// vote is held up until `meanwhile` is over. So long the transaction is prepared there.
async fn while_prepared<T>(
    cluster: &Cluster,
    meanwhile: impl Future<Output = T>,
) -> (Timestamp, T) {
    let (participant, coordinator) = (NodeId::new(3), NodeId::new(1));
    let node = cluster.node(2);
    rest(&node, 1_000).await;
    cluster.network.clog(participant, coordinator);
    let txn = begin(&node);
    set(&txn, LEFT, 7);
    set(&txn, RIGHT, 7);
    let then = async {
        rest(&node, 50).await;
        let result = meanwhile.await;
        cluster.network.drain(participant, coordinator);
        result
    };
    let (at, result) = join(txn.commit(), then).await;
    (at.expect("nobody is older"), result)
}

/// 4.1.3: while a transaction is prepared, replicas don't know whether it will commit. So `t_safe`
/// stays below its prepare timestamp.
#[test]
fn what_is_prepared_holds_back_the_safe_time() {
    run_setup(near(10), |cluster| async move {
        let right = two_tablets(&cluster, 3).await;
        let node = cluster.node(2);
        let safe = || [TABLET, right].map(|tablet| node.safe_time(tablet).expect("a replica"));
        let looks = async {
            rest(&node, 300).await;
            let before = safe();
            rest(&node, 400).await;
            (before, safe())
        };
        let (at, (before, after)) = while_prepared(&cluster, looks).await;
        assert!(after[0] > before[0], "there it isn't prepared");
        assert!(after[1] == before[1] && after[1] < at, "{after:?}, {at}");
        rest(&node, 1_000).await;
        assert!(safe()[1] > at);
    });
}

/// 4.2.4: what is prepared delays only those reads that conflict with it, at or above its prepare
/// timestamp. (4.2.2: they wait for safe time.)
#[test]
fn what_is_prepared_delays_only_who_reads_the_same() {
    run_setup(near(10), |cluster| async move {
        let right = two_tablets(&cluster, 3).await;
        let node = cluster.node(3);
        put(&node, RIGHT + 1, 1).await.expect("written");
        let before = node.clock().now().latest;
        let latest = || node.clock().now().latest;
        let at_once = async {
            let reads = async {
                assert_eq!(get_at(&node, right, RIGHT + 1, latest()).await, Ok(Some(1)));
                assert_eq!(get(&node, RIGHT + 1).await, Ok(Some(1)));
                assert_eq!(get_at(&node, right, RIGHT, before).await, Ok(Some(100)));
            };
            assert_eq!(cluster.time(reads).await, (millis(0), ()));
            rest(&node, 500).await;
        };
        let later = async {
            rest(&node, 1_100).await;
            let at = latest();
            let (waited, read) = cluster.time(get_at(&node, right, RIGHT, at)).await;
            (at, waited, read)
        };
        let strong = async {
            rest(&node, 1_100).await;
            cluster.time(get(&node, RIGHT)).await
        };
        let ((committed, ()), (at, waited, read), (also, strong)) =
            join3(while_prepared(&cluster, at_once), later, strong).await;
        assert!(waited > millis(400) && also > millis(400), "{waited:?}, {also:?}");
        assert_eq!(read, Ok(Some(if committed <= at { 7 } else { 100 })));
        assert_eq!(strong, Ok(Some(7)));
    });
}

/// 4.2.1: a participant chooses a prepare timestamp above all that it has assigned, and the commit
/// timestamp is no lower than any of them; so it is above whatever a participant has promised to
/// readers, although the coordinator knows nothing of that.
#[test]
fn a_commit_timestamp_is_above_all_that_a_participant_has_promised() {
    run_setup(near(10), |cluster| async move {
        let right = two_tablets(&cluster, 3).await;
        let (node, participant) = (cluster.node(1), cluster.node(3));
        let promised = participant.clock().now().latest.plus(millis(600));
        assert_eq!(get_at(&participant, right, RIGHT, promised).await, Ok(Some(100)));
        let txn = begin(&node);
        set(&txn, LEFT, 7);
        set(&txn, RIGHT, 7);
        let at = txn.commit().await.expect("nobody else is about");
        assert!(at > promised, "{at}, {promised}");
        assert_eq!(get_at(&participant, right, RIGHT, promised).await, Ok(Some(100)));
    });
}

/// 4.2.1: because the client drives two-phase commit, data isn't sent twice across wide-area links.
/// Node 4 is the client, node 1 coordinates; both leaders also send their part to their followers.
#[test]
fn what_is_written_crosses_no_link_twice() {
    const SIZE: u64 = 300_000;
    run_setup(Setup { topology: "us-eu-3", nodes: 4, ..Setup::default() }, |cluster| async move {
        two_tablets(&cluster, 3).await;
        let node = cluster.node(4);
        for k in [LEFT, RIGHT] {
            put(&node, k, 1).await.expect("written");
        }
        let links = [(4, 1), (4, 2), (4, 3), (1, 2), (1, 3), (3, 1), (3, 2)];
        let all_sent = || links.map(|(from, to)| sent(&cluster, from, to));
        let before = all_sent();
        let txn = begin(&node);
        for k in [LEFT, RIGHT] {
            // Random bytes, because staged writes are compressed.
            txn.put(
                key(k),
                (0..SIZE / 8).flat_map(|_| node.env().random().to_le_bytes()).collect(),
            );
        }
        txn.commit().await.expect("nobody else is about");
        rest(&node, 1_000).await;
        let parts: Vec<u64> =
            all_sent().iter().zip(before).map(|(now, before)| (now - before) / SIZE).collect();
        assert_eq!(parts, [1, 0, 1, 1, 1, 1, 1], "{links:?}");
    });
}

/// 4.2.1: a participant logs a prepare record before it answers. Here its leader is gone before it
/// hears of the outcome; the next one knows what is prepared, and lets nobody read what was there
/// before.
#[test]
fn what_is_prepared_outlives_the_leader_that_prepared_it() {
    run_setup(near(10), |cluster| async move {
        two_tablets(&cluster, 3).await;
        let node = cluster.node(2);
        rest(&node, 1_000).await;
        cluster.network.clog(NodeId::new(1), NodeId::new(3));
        let txn = begin(&node);
        set(&txn, LEFT, 7);
        set(&txn, RIGHT, 7);
        txn.commit().await.expect("nobody else is about");
        cluster.crash(3, 1).await;
        assert_eq!(get(&node, RIGHT).await, Ok(Some(7)));
    });
}

/// 4.2.1: the coordinator logs an abort if it has waited for the participants for too long.
#[test]
fn a_coordinator_that_waits_for_a_vote_in_vain_aborts() {
    run_setup(near(10), |cluster| async move {
        two_tablets(&cluster, 3).await;
        let node = cluster.node(2);
        rest(&node, 1_000).await;
        cluster.network.cut_one_way(NodeId::new(3), NodeId::new(1));
        let txn = begin(&node);
        set(&txn, LEFT, 7);
        set(&txn, RIGHT, 7);
        let (took, outcome) = cluster.time(txn.commit()).await;
        assert_eq!(outcome, Err(TxnError::Conflict));
        assert!(took > millis(10_000) && took < millis(12_000), "{took:?}");
        cluster.network.heal();
        for k in [LEFT, RIGHT] {
            assert_eq!(get(&node, k).await, Ok(Some(100)));
            put(&node, k, 8).await.expect("its locks are gone");
        }
    });
}

/// 4.2.1: all participants apply a transaction at the same timestamp. (4.1.2: at that of the write
/// which is its commit.)
#[test]
fn all_that_a_transaction_writes_has_its_timestamp_on_every_replica() {
    run_setup(near(100), |cluster| async move {
        let right = two_tablets(&cluster, 2).await;
        let txn = begin(&cluster.node(3));
        set(&txn, LEFT, 7);
        set(&txn, RIGHT, 7);
        let at = txn.commit().await.expect("nobody else is about");
        rest(&cluster.node(3), 1_000).await;
        for number in 1..=3 {
            for (tablet, k) in [(TABLET, LEFT), (right, RIGHT)] {
                let (node, range) = (cluster.node(number), KeyRange::point(key(k)));
                let read = node.open_stale(tablet, at, &range).await.expect("closed");
                let version = read.snapshot.get(&key(k), at);
                assert_eq!(version.expect("readable").map(|version| version.ts), Some(at));
            }
        }
    });
}

/// 4.2.2: a read of one tablet does better than `TT.now().latest`: it is as of the last write, and
/// needn't wait.
#[test]
fn a_read_of_one_tablet_is_as_of_its_last_write() {
    run_setup(near(100), |cluster| async move {
        cluster.create_tablet(1).await;
        let node = cluster.node(1);
        for pause in [0, 5_000] {
            let last = put(&node, 1, pause).await.expect("written");
            rest(&node, pause).await;
            let strong = ReadAt::strong(node.clock().now());
            let (took, read) = cluster.time(node.get(TABLET, vec![key(1)], strong)).await;
            assert_eq!((took, read.expect("read").0), (millis(0), last));
        }
    });
}

/// 4.2.2: what was acknowledged before a read began comes before it; so what the read misses has to
/// come after that, wherever it was. Here a write is held up, by one link or another; then another one
/// is acknowledged in another tablet, and then the first one's key is read.
#[test]
fn what_a_read_misses_comes_after_all_that_was_over_when_it_began() {
    const ELSEWHERE: u64 = 700;
    let both: &[u64] = &[LEFT, RIGHT];
    let cases: [(&[u64], &[(u64, u64)], u64, u64); 3] = [
        // It has a timestamp and isn't replicated.
        (&[LEFT], &[(1, 2), (1, 3)], 1, LEFT),
        // The participant hasn't heard of it.
        (both, &[(2, 3)], 3, RIGHT),
        // The coordinator waits for the participant's vote.
        (both, &[(3, 1)], 1, LEFT),
    ];
    for ((writes, links, reader, read), locks) in
        cases.into_iter().flat_map(|c| [(c, false), (c, true)])
    {
        run_setup(near(1), |cluster| async move {
            two_tablets(&cluster, 3).await;
            let (two, reader) = (cluster.node(2), cluster.node(reader));
            let third = two.split(key(600)).await.expect("split");
            two.transfer_leader(third, two.id()).await.expect("transferred");
            for node in [&two, &reader] {
                node.refresh_directory().await.expect("read");
                put(node, ELSEWHERE, 100).await.expect("written");
            }
            rest(&two, 1_000).await;
            let links = links.iter().map(|(from, to)| (NodeId::new(*from), NodeId::new(*to)));
            links.clone().for_each(|(from, to)| cluster.network.clog(from, to));
            let txn = begin(&two);
            writes.iter().for_each(|k| set(&txn, *k, 7));
            let meanwhile = async {
                rest(&two, 10).await;
                let over = put(&two, ELSEWHERE, 7).await.expect("written");
                let reads = async {
                    if !locks {
                        return get(&reader, read).await.expect("read");
                    }
                    let txn = begin(&reader);
                    let found = number(&txn, read, Mode::Shared).await.expect("read");
                    txn.commit().await.expect("nobody is older");
                    Some(found)
                };
                let drains = async {
                    // Before the next timestamp is closed, which a late commit has to be above anyway.
                    rest(&two, 5).await;
                    links.for_each(|(from, to)| cluster.network.drain(from, to));
                };
                (over, join(reads, drains).await.0)
            };
            let (held_up, (over, found)) = join(txn.commit(), meanwhile).await;
            let held_up = held_up.expect("nobody is older");
            assert!(found == Some(7) || held_up > over, "{writes:?}, {read}: {held_up}, {over}");
        });
    }
}

/// 4.2.4: if a leader wants to promise that it writes only above a timestamp beyond the end of its
/// lease, it has to extend the lease first. Then the next leader keeps the promise, too.
#[test]
fn what_lies_beyond_the_lease_is_promised_when_the_lease_has_come_so_far() {
    run_setup(near(10), |cluster| async move {
        cluster.create_tablet(1).await;
        let [one, two] = [1, 2].map(|number| cluster.node(number));
        put(&one, 1, 1).await.expect("written");
        let lease = one.timing().lease;
        let far = one.clock().now().latest.plus(lease * 2);
        let (took, read) = cluster.time(get_at(&one, TABLET, 1, far)).await;
        assert_eq!(read, Ok(Some(1)));
        assert!(took > lease && took < lease * 2, "{took:?}");
        cluster.crash(1, 1).await;
        assert!(put(&two, 1, 2).await.expect("written") > far);
        assert_eq!(get_at(&two, TABLET, 1, far).await, Ok(Some(1)));
    });
}
