//! Commits over tablets that one node leads.

use std::time::Duration;

use meridian_storage::TabletId;
use meridian_truetime::EnvironmentExt;
use meridian_txn::{Mode, Node, TxnError};

use crate::cluster::{key, run};
use crate::kv::{get, scan};
use crate::transactions::{LEFT, RIGHT, begin, number, set, two_tablets};

pub fn entries(node: &Node, tablet: TabletId) -> u64 {
    let replicas = node.replicas().expect("listed");
    replicas.iter().find(|it| it.descriptor.id == tablet).expect("a replica").last_index
}

#[test]
fn a_participant_logs_one_entry_for_each_commit_of_a_series() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        let participant = two_tablets(&cluster, 1).await;
        let node = cluster.node(1);
        let before = entries(&node, participant);
        for _ in 0..20 {
            let txn = begin(&node);
            for k in [LEFT, RIGHT] {
                set(&txn, k, number(&txn, k, Mode::Update).await.expect("read") + 1);
            }
            txn.commit().await.expect("committed");
            assert_eq!(txn.report().participants, 2);
        }
        assert_eq!(get(&node, RIGHT).await, Ok(Some(120)));
        assert_eq!(entries(&node, participant) - before, 20);
        // The last outcome has nothing to travel with.
        node.env().sleep(Duration::from_secs(1)).await;
        assert_eq!(entries(&node, participant) - before, 21);
        assert_eq!(cluster.content(2, "").0, cluster.content(1, "").0);
    });
}

#[test]
fn an_insert_is_validated_against_the_commit_just_before_it() {
    run(1, "local", Duration::ZERO, |cluster| async move {
        two_tablets(&cluster, 1).await;
        let node = cluster.node(1);
        let insert = async |k| {
            let txn = begin(&node);
            set(&txn, LEFT, 0);
            txn.insert(key(k), 1_u64.to_be_bytes().to_vec()).expect("not its own");
            txn.commit().await.map(drop)
        };
        let deletes = begin(&node);
        set(&deletes, LEFT, 0);
        deletes.delete(key(RIGHT));
        deletes.commit().await.expect("committed");
        assert_eq!(insert(RIGHT).await, Ok(()));
        assert_eq!(insert(RIGHT).await, Err(TxnError::DuplicateKey { key: key(RIGHT) }));
    });
}

#[test]
fn a_commit_survives_a_leader_that_has_not_logged_its_outcome() {
    for seed in 0..4 {
        run(seed, "local", Duration::ZERO, |cluster| async move {
            let participant = two_tablets(&cluster, 1).await;
            let node = cluster.node(1);
            let (before, txn) = (entries(&node, participant), begin(&node));
            set(&txn, LEFT, 70);
            set(&txn, RIGHT, 130);
            txn.commit().await.expect("committed");
            assert_eq!(get(&node, RIGHT).await, Ok(Some(130)));
            assert_eq!(entries(&node, participant) - before, 1);
            drop((txn, node));
            cluster.crash(1, seed).await;
            assert_eq!(scan(&cluster.node(2)).await, Ok(vec![(LEFT, 70), (RIGHT, 130)]));
        });
    }
}
