//! Which old versions garbage collection removes, and what reads of them return.

use std::time::Duration;

use meridian_storage::{KeyRange, NodeId};
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::{CommitProtocol, Mutation, ReadAt, ReadSet, TxnError};

use crate::checks::settle;
use crate::cluster::{Cluster, Setup, key, run_setup, write};
use crate::kv::{put, scan_at};
use crate::stale::{TABLET, get_at, get_here, know_the_tablets, millis};

fn with_retention(retention: Duration) -> Setup {
    Setup { topology: "us-eu-3", epsilon: millis(4), retention, ..Setup::default() }
}

/// How many versions of a key each running node has.
fn versions(cluster: &Cluster, k: u64) -> Vec<usize> {
    let range = KeyRange::point(key(k));
    cluster.running().into_iter().map(|number| cluster.versions(number, &range)).collect()
}

#[test]
fn only_versions_older_than_the_retention_period_are_removed() {
    run_setup(with_retention(Duration::from_secs(4)), |cluster| async move {
        cluster.create_tablet(1).await;
        know_the_tablets(&cluster).await;
        let [leader, far] = [1, 3].map(|number| cluster.node(number));
        let mut written = Vec::new();
        for value in 1..=60 {
            written.push((put(&leader, 1, value).await.expect("written"), value));
            if value == 10 {
                put(&leader, 2, 7).await.expect("written");
            }
            leader.env().sleep(millis(100)).await;
        }
        // Recent versions are served. The error for an older one names the horizon.
        let (mut served, mut refused) = (0, 0);
        for (at, value) in &written {
            let age = far.clock().now().latest.since(*at);
            match get_at(&far, 1, *at).await {
                Ok(found) => {
                    assert_eq!(found, Some(*value));
                    served += 1;
                }
                Err(TxnError::TooOld { horizon, .. }) => {
                    assert!(horizon > *at && age > Duration::from_secs(4), "{age:?}");
                    assert_eq!(
                        get_at(&far, 1, horizon).await.map(|found| found >= Some(*value)),
                        Ok(true)
                    );
                    refused += 1;
                }
                Err(error) => panic!("{error}"),
            }
        }
        println!("{served} were served, {refused} were too old");
        assert!(served >= 20 && refused >= 10, "{served} were served, {refused} were too old");
        let (first, _) = written[0];
        let at = ReadAt::Exact(first);
        let at_leader = leader.get(TABLET, vec![key(1)], at).await;
        assert!(matches!(at_leader, Err(TxnError::TooOld { .. })), "{at_leader:?}");
        for number in 1..=3 {
            let here = get_here(&cluster.node(number), 1, first).await;
            assert!(matches!(here, Err(TxnError::TooOld { .. })), "{here:?}");
        }
        leader.env().sleep(Duration::from_secs(6)).await;
        assert_eq!(versions(&cluster, 1), [1, 1, 1], "on every replica");
        assert_eq!(versions(&cluster, 2), [1, 1, 1]);
        // The horizon of an idle tablet does not pass its last write.
        leader.env().sleep(Duration::from_secs(20)).await;
        let (last, value) = written[59];
        assert_eq!(get_at(&far, 1, last).await, Ok(Some(value)));
        assert_eq!(get_at(&far, 2, last).await, Ok(Some(7)));
    });
}

#[test]
fn a_long_read_delays_collection_for_a_limited_time() {
    let retention = Duration::from_secs(4);
    run_setup(with_retention(retention), |cluster| async move {
        cluster.create_tablet(1).await;
        know_the_tablets(&cluster).await;
        let [leader, far] = [1, 3].map(|number| cluster.node(number));
        let then = put(&leader, 1, 1).await.expect("written");
        let reading = far.readers().read_at(then);
        for value in 2..=20 {
            put(&leader, 1, value).await.expect("written");
            leader.env().sleep(retention / 4).await;
        }
        assert_eq!(get_at(&far, 1, then).await, Ok(Some(1)), "it goes on");
        drop(reading);
        leader.env().sleep(retention * 3).await;
        let over = get_at(&far, 1, then).await;
        assert!(matches!(over, Err(TxnError::TooOld { .. })), "{over:?}");
        assert_eq!(versions(&cluster, 1), [1, 1, 1]);
        // This read never ends.
        let then = put(&leader, 1, 21).await.expect("written");
        let _forgotten = far.readers().read_at(then);
        put(&leader, 1, 22).await.expect("written");
        leader.env().sleep(retention * 22).await;
        assert_eq!(get_at(&far, 1, then).await, Ok(Some(21)));
        leader.env().sleep(retention * 5).await;
        let over = get_at(&far, 1, then).await;
        assert!(matches!(over, Err(TxnError::TooOld { .. })), "{over:?}");
    });
}

/// In both cases the leader cannot ask the gateway for the timestamps of its reads.
#[test]
fn a_partitioned_reader_delays_collection_and_a_crashed_one_does_not() {
    let retention = Duration::from_secs(40);
    run_setup(with_retention(retention), |cluster| async move {
        cluster.create_tablet(1).await;
        know_the_tablets(&cluster).await;
        let [leader, far] = [1, 3].map(|number| cluster.node(number));
        let then = put(&leader, 1, 1).await.expect("written");
        let _reading = far.readers().read_at(then);
        put(&leader, 1, 2).await.expect("written");
        leader.env().sleep(retention - Duration::from_secs(2)).await;
        // One collection is due during the partition.
        cluster.network.cut_one_way(NodeId::new(3), NodeId::new(1));
        leader.env().sleep(retention / 4).await;
        cluster.network.heal();
        leader.env().sleep(retention).await;
        assert_eq!(get_at(&far, 1, then).await, Ok(Some(1)));
        cluster.crash(3, 1).await;
        leader.env().sleep(retention).await;
        let over = get_at(&leader, 1, then).await;
        assert!(matches!(over, Err(TxnError::TooOld { .. })), "{over:?}");
    });
}

#[test]
fn deleted_rows_are_removed_and_an_idle_tablet_logs_nothing() {
    run_setup(with_retention(Duration::from_secs(4)), |cluster| async move {
        cluster.create_tablet(1).await;
        know_the_tablets(&cluster).await;
        let node = cluster.node(1);
        for k in 0..10 {
            put(&node, k, 1).await.expect("written");
        }
        let logged = || cluster.replicas()[&TABLET][0].last_index;
        let before = logged();
        node.env().sleep(Duration::from_secs(20)).await;
        assert_eq!(logged(), before, "there is nothing to collect");
        let txn = node.begin(None, CommitProtocol::CommitWait, Timestamp::MIN);
        for k in 5..10 {
            txn.delete(key(k));
        }
        let deleted = txn.commit().await.expect("committed");
        assert_eq!(scan_at(&node, deleted.prev()).await.map(|rows| rows.len()), Ok(10));
        node.env().sleep(Duration::from_secs(12)).await;
        for k in 0..10 {
            assert_eq!(versions(&cluster, k), [usize::from(k < 5); 3], "key {k}");
        }
        assert_eq!(scan_at(&node, deleted).await.map(|rows| rows.len()), Ok(5));
        let before = scan_at(&node, deleted.prev()).await;
        assert!(matches!(before, Err(TxnError::TooOld { .. })), "{before:?}");
        let before = logged();
        node.env().sleep(Duration::from_secs(20)).await;
        assert_eq!(logged(), before, "nobody has written to it since");
    });
}

#[test]
fn splits_inherit_the_horizon_and_merges_take_the_later_one() {
    run_setup(with_retention(Duration::from_secs(4)), |cluster| async move {
        cluster.create_tablet(1).await;
        let node = cluster.node(1);
        let mut written = Vec::new();
        for value in 1..=20 {
            written.push(put(&node, 1, value).await.expect("written"));
            put(&node, 9, value).await.expect("written");
        }
        node.env().sleep(Duration::from_secs(12)).await;
        let right = node.split(key(5)).await.expect("split");
        know_the_tablets(&cluster).await;
        let read =
            async |tablet, k| node.get(tablet, vec![key(k)], ReadAt::Exact(written[10])).await;
        for (tablet, k) in [(TABLET, 1), (right, 9)] {
            let read = read(tablet, k).await;
            assert!(matches!(read, Err(TxnError::TooOld { .. })), "{read:?}");
        }
        // Only the right tablet gets further writes.
        let at = put(&node, 9, 21).await.expect("written");
        for value in 22..=25 {
            put(&node, 9, value).await.expect("written");
        }
        node.env().sleep(Duration::from_secs(12)).await;
        node.merge(TABLET).await.expect("merged");
        know_the_tablets(&cluster).await;
        let read = node.get(TABLET, vec![key(1), key(9)], ReadAt::Exact(at)).await;
        assert!(matches!(read, Err(TxnError::TooOld { .. })), "{read:?}");
        let now = scan_at(&node, node.clock().now().earliest).await;
        assert_eq!(now, Ok(vec![(1, 20), (9, 25)]));
        settle(&cluster).await;
    });
}

/// The deletion that would invalidate the read has itself been collected.
#[test]
fn a_write_that_depends_on_a_read_below_the_horizon_conflicts() {
    run_setup(with_retention(Duration::from_secs(2)), |cluster| async move {
        cluster.create_tablet(1).await;
        let node = cluster.node(1);
        put(&node, 1, 1).await.expect("written");
        let before = put(&node, 9, 1).await.expect("written");
        let txn = node.begin(None, CommitProtocol::CommitWait, Timestamp::MIN);
        txn.delete(key(9));
        txn.commit().await.expect("committed");
        put(&node, 1, 2).await.expect("written");
        node.env().sleep(Duration::from_secs(8)).await;
        assert_eq!(versions(&cluster, 9), [0, 0, 0]);
        let range = KeyRange { start: key(5), end: Some(key(20)) };
        let write = |at| {
            let reads = ReadSet { at, keys: Vec::new(), ranges: vec![range.clone()] };
            write(reads, vec![Mutation::Put { key: key(2), value: vec![0; 8] }])
        };
        assert_eq!(node.write(write(before)).await, Err(TxnError::Conflict));
        let now = ReadAt::strong(node.clock().now());
        let (at, _) = node.get(TABLET, vec![key(9)], now).await.expect("read");
        node.write(write(at)).await.expect("written");
    });
}
