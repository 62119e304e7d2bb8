//! A load into an empty tablet, whose replicas store its chunks as hidden rows.

use std::sync::Arc;
use std::time::Duration;

use meridian_storage::{KeyRange, NodeId, TabletId};
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::{CommitProtocol, SplitOptions, Transaction, TxnError, Wait, table_range};

use crate::checks::settle;
use crate::cluster::{Cluster, Setup, TABLE, key, run_setup};
use crate::kv::{put, scan, scan_at};
use crate::large::{CHUNK_BYTES, KEYS, spill_after, write_all};

/// All but the last of the keys. That one shares its chunk with a deletion, so it is staged.
const ROWS: usize = 39;

fn with_empty_tablet<T: Future<Output = ()>>(setup: Setup, test: impl FnOnce(Arc<Cluster>) -> T) {
    run_setup(Setup { piece: CHUNK_BYTES, ..setup }, |cluster| async move {
        cluster.create_tablet(1).await;
        cluster.node(1).refresh_directory().await.expect("read");
        test(Arc::clone(&cluster)).await;
        // It compares the replicas' versions, and fails if hidden rows are left.
        settle(&cluster).await;
    });
}

/// Returns when the replicas have the chunks.
async fn load(cluster: &Cluster, number: u64) -> Transaction {
    let node = cluster.node(1);
    let txn = node.begin(None, CommitProtocol::CommitWait, Timestamp::MIN);
    txn.lock(&table_range(TABLE), Wait::Forever).await.expect("locked");
    write_all(&txn, number);
    spill_after(&txn, KEYS);
    pause(cluster, 1).await;
    txn
}

async fn pause(cluster: &Cluster, seconds: u64) {
    cluster.node(1).env().sleep(Duration::from_secs(seconds)).await;
}

fn hidden_rows(cluster: &Cluster, node: u64) -> usize {
    let (view, range) = (cluster.snapshot(node), table_range(TABLE));
    view.versions_with_hidden(&range).expect("readable").count() - cluster.versions(node, &range)
}

async fn commit_and_check(cluster: &Cluster, txn: Transaction, number: u64) {
    let node = cluster.node(1);
    let before = scan(&node).await.expect("serves");
    let at = txn.commit().await.expect("committed");
    assert_eq!(scan_at(&node, at.prev()).await, Ok(before));
    assert_eq!(scan_at(&node, at).await, Ok((0..KEYS).map(|k| (k, number)).collect()));
    assert_eq!(cluster.snapshot(1).newest(&key(0)).expect("readable"), Some(at));
}

#[test]
fn rows_are_written_once_and_appear_at_the_commit_timestamp() {
    with_empty_tablet(Setup::default(), |cluster| async move {
        let txn = load(&cluster, 7).await;
        assert_eq!([1, 2, 3].map(|node| hidden_rows(&cluster, node)), [ROWS; 3]);
        assert_eq!(scan(&cluster.node(1)).await, Ok(Vec::new()));
        // Only the chunk with the deletion needs a copy in its record.
        let records = cluster.snapshot(1).records(b"tablet/").expect("readable").flatten();
        let chunks = records.filter(|(name, _)| name.windows(6).any(|it| it == b"piece/"));
        assert_eq!(chunks.filter(|(_, chunk)| !chunk.is_empty()).count(), 1);
        commit_and_check(&cluster, txn, 7).await;
    });
}

#[test]
fn a_tablet_with_a_row_stages_its_chunks() {
    with_empty_tablet(Setup::default(), |cluster| async move {
        put(&cluster.node(1), 5, 1).await.expect("written");
        let txn = load(&cluster, 7).await;
        assert_eq!(hidden_rows(&cluster, 1), 0);
        commit_and_check(&cluster, txn, 7).await;
    });
}

#[test]
fn a_rollback_leaves_the_tablet_empty_for_the_next_load() {
    with_empty_tablet(Setup::default(), |cluster| async move {
        drop(load(&cluster, 7).await);
        pause(&cluster, 2).await;
        assert_eq!(hidden_rows(&cluster, 1), 0);
        let txn = load(&cluster, 8).await;
        assert_eq!(hidden_rows(&cluster, 1), ROWS);
        commit_and_check(&cluster, txn, 8).await;
    });
}

#[test]
fn a_write_over_an_abandoned_row_does_not_reveal_it() {
    with_empty_tablet(Setup::default(), |cluster| async move {
        drop(load(&cluster, 7).await);
        let node = cluster.node(1);
        let at = put(&node, 5, 1).await.expect("written");
        pause(&cluster, 2).await;
        assert_eq!(scan_at(&node, at.prev()).await, Ok(Vec::new()));
        assert_eq!(scan(&node).await, Ok(vec![(5, 1)]));
    });
}

#[test]
fn a_snapshot_carries_hidden_rows_and_published_ones() {
    for (restarts_first, commits) in [(true, true), (true, false), (false, true)] {
        with_empty_tablet(Setup { log_keep: Some(4), ..Setup::default() }, |cluster| async move {
            cluster.stop(3).await;
            let txn = load(&cluster, 7).await;
            pause(&cluster, 40).await;
            assert!(cluster.purged(1, TabletId::new(2)) > Some(10), "node 3 needs a snapshot");
            if restarts_first {
                cluster.restart(3).await;
                pause(&cluster, 10).await;
                assert_eq!(hidden_rows(&cluster, 3), ROWS);
            }
            match commits {
                true => commit_and_check(&cluster, txn, 7).await,
                false => drop(txn),
            }
            if !restarts_first {
                cluster.restart(3).await;
            }
        });
    }
}

#[test]
fn a_split_aborts_the_load_and_neither_part_keeps_its_rows() {
    with_empty_tablet(Setup::default(), |cluster| async move {
        let (txn, node) = (load(&cluster, 7).await, cluster.node(1));
        node.split(key(KEYS / 2)).await.expect("split");
        assert_eq!(txn.commit().await, Err(TxnError::Conflict));
        assert_eq!(scan(&node).await, Ok(Vec::new()));
    });
}

#[test]
fn loaded_rows_keep_their_timestamp_through_splits_merges_and_restarts() {
    with_empty_tablet(Setup::default(), |cluster| async move {
        let at = load(&cluster, 7).await.commit().await.expect("committed");
        cluster.crash(2, 0).await;
        cluster.restart(2).await;
        let node = cluster.node(1);
        node.split(key(KEYS / 2)).await.expect("split");
        node.merge(TabletId::new(2)).await.expect("merged");
        node.transfer_leader(TabletId::new(2), NodeId::new(2)).await.expect("transferred");
        for k in [0, KEYS - 1] {
            assert_eq!(cluster.snapshot(2).newest(&key(k)).expect("readable"), Some(at));
        }
    });
}

#[test]
fn hidden_rows_cause_no_automatic_split() {
    let splits = SplitOptions { split_size: Some(200), ..SplitOptions::virtual_time() };
    with_empty_tablet(Setup { splits, ..Setup::default() }, |cluster| async move {
        let txn = load(&cluster, 7).await;
        pause(&cluster, 60).await;
        assert_eq!(hidden_rows(&cluster, 1), ROWS);
        txn.commit().await.expect("committed");
        pause(&cluster, 60).await;
        assert!(cluster.node(1).tablets(&table_range(TABLE)).await.expect("listed").len() > 1);
    });
}

/// A merge brings the garbage, because the loader has locked its whole tablet.
#[test]
fn garbage_collection_waits_for_the_end_of_a_load() {
    let setup = Setup { retention: Duration::from_secs(8), ..Setup::default() };
    with_empty_tablet(setup, |cluster| async move {
        let (node, beside) = (cluster.node(1), KEYS * 2);
        node.split(key(beside)).await.expect("split");
        for number in 1..=3 {
            put(&node, beside, number).await.expect("written");
        }
        let txn = node.begin(None, CommitProtocol::CommitWait, Timestamp::MIN);
        let loaded = KeyRange::new(table_range(TABLE).start, Some(key(beside)));
        txn.lock(&loaded, Wait::Forever).await.expect("locked");
        write_all(&txn, 7);
        spill_after(&txn, KEYS);
        pause(&cluster, 1).await;
        node.merge(TabletId::new(2)).await.expect("merged");
        let versions = || cluster.versions(1, &KeyRange::point(key(beside)));
        pause(&cluster, 30).await;
        assert_eq!((hidden_rows(&cluster, 1), versions()), (ROWS, 3));
        drop(txn);
        pause(&cluster, 30).await;
        assert_eq!((hidden_rows(&cluster, 1), versions()), (0, 1));
    });
}
