//! How often garbage collection reads the rows.

use std::ops::Range;
use std::time::Duration;

use meridian_storage::KeyRange;
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::CommitProtocol;

use crate::cluster::{Setup, key, run_setup};

const ROWS: u64 = 1_000;

#[test]
fn rows_are_scanned_again_only_when_a_version_can_have_become_obsolete() {
    // Under Calvin every replica scans its own rows.
    for (protocol, scanners) in [(CommitProtocol::CommitWait, 1), (CommitProtocol::Calvin, 3)] {
        let retention = Duration::from_secs(8);
        let epoch = (protocol == CommitProtocol::Calvin).then_some(Duration::from_millis(10));
        run_setup(Setup { retention, epoch, ..Setup::default() }, |cluster| async move {
            cluster.create_tablet(1).await;
            let node = cluster.node(1);
            let commit = async |rows: Range<u64>, value: Option<u8>| {
                let txn = node.begin(None, protocol, Timestamp::MIN);
                for k in rows {
                    match value {
                        Some(value) => txn.put(key(k), vec![value]),
                        None => txn.delete(key(k)),
                    }
                }
                txn.commit().await.expect("committed");
            };
            let scans_in_two_periods = async || {
                let before = cluster.world.worked().rows_read;
                node.env().sleep(2 * retention).await;
                (cluster.world.worked().rows_read - before) / ROWS / scanners
            };
            let versions = |k| [1, 2, 3].map(|at| cluster.versions(at, &KeyRange::point(key(k))));

            commit(0..ROWS, Some(1)).await;
            assert_eq!(scans_in_two_periods().await, 1, "{protocol:?}");

            for (k, value, kept) in [(1, Some(2), 1), (2, None, 0)] {
                commit(k..k + 1, value).await;
                assert_eq!(versions(k)[0], 2, "{protocol:?}");
                let scans = scans_in_two_periods().await;
                assert!(scans <= 2, "{protocol:?}: {scans}");
                assert_eq!(versions(k), [kept; 3], "{protocol:?}");
            }
        });
    }
}
