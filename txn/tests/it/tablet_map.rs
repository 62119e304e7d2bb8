//! Refreshes of a tablet map that has many tombstones.

use std::time::Duration;

use meridian_storage::TabletId;
use meridian_truetime::{EnvironmentExt, Timestamp};
use meridian_txn::{
    DirectoryRow, Mutation, Node, PlacementChange, ReadSet, SYSTEM_TABLET, WriteRequest,
    directory_key, directory_put, new_table, table_range,
};

use crate::cluster::{Setup, run_setup};
use crate::crashes::sent;

async fn write_map(node: &Node, mutations: Vec<Mutation>) {
    let (schema, reads, after) = (Vec::new(), ReadSet::default(), Timestamp::MIN);
    let request =
        WriteRequest { tablet: SYSTEM_TABLET, schema, reads, mutations, after, txn: None };
    node.write(request).await.expect("written");
}

async fn add_tombstones(node: &Node, ids: impl Iterator<Item = u64>) {
    let tombstones = ids.map(TabletId::new).map(|tablet| {
        let value = postcard::to_vec(&DirectoryRow::Gone { tablet, into: None });
        Mutation::Put { key: directory_key(tablet), value: value.expect("encodes") }
    });
    write_map(node, tombstones.collect()).await;
}

#[test]
fn a_refresh_does_not_read_old_tombstones_again() {
    run_setup(Setup::default(), |cluster| async move {
        let (leader, other) = (cluster.node(1), cluster.node(2));
        let mut costs = Vec::new();
        for ids in [1_000..1_500, 1_500..6_000] {
            add_tombstones(&leader, ids).await;
            leader.env().sleep(Duration::from_secs(5)).await;
            let before = sent(&cluster, 1, 2);
            for _ in 0..20 {
                other.refresh_directory().await.expect("refreshed");
            }
            costs.push(sent(&cluster, 1, 2) - before);
        }
        assert!(0 < costs[0] && costs[1] < 2 * costs[0], "bytes: {costs:?}");
    });
}

#[test]
fn ids_of_other_objects_do_not_end_a_run_of_tombstones() {
    run_setup(Setup::default(), |cluster| async move {
        let (leader, other) = (cluster.node(1), cluster.node(2));
        for _ in 0..150 {
            leader.new_object_id(None).await.expect("an id");
            let table = leader.new_tablet_id().await.expect("an id");
            add_tombstones(&leader, [table.get()].into_iter()).await;
        }
        other.refresh_directory().await.expect("refreshed");
        leader.env().sleep(Duration::from_millis(100)).await;
        let before = sent(&cluster, 1, 2);
        other.refresh_directory().await.expect("refreshed");
        let bytes = sent(&cluster, 1, 2) - before;
        assert!((1..1_500).contains(&bytes), "{bytes} bytes");
    });
}

#[test]
fn tablets_between_runs_of_tombstones_are_found() {
    for epoch in [None, Some(Duration::from_millis(10))] {
        run_setup(Setup { epoch, ..Setup::default() }, |cluster| async move {
            let (one, two) = (cluster.node(1), cluster.node(2));
            add_tombstones(&one, (1_000..2_000).filter(|id| *id != 1_500)).await;
            one.env().sleep(Duration::from_secs(5)).await;
            for id in [999, 1_500, 2_000].map(TabletId::new) {
                let range = table_range(new_table(id));
                let new = one.new_tablet(id, range.clone(), Vec::new(), PlacementChange::default());
                write_map(&one, vec![directory_put(&new.expect("placed")).expect("encodes")]).await;
                one.env().sleep(Duration::from_millis(100)).await;
                assert!(two.known_tablets().iter().any(|it| it.id == id));
                assert_eq!(two.tablets(&range).await.expect("listed")[0].id, id);
            }
        });
    }
}
